"""The tables of a sweep's report, and the notes below them."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from orchestration.analysis.links import links_per_follower, nearest_first
from orchestration.commands.sweep.headline import page_decimals
from orchestration.config.thresholds import nouns_of
from orchestration.findings import wording
from orchestration.findings.notes import merge_notes
from orchestration.findings.wording import labels, listed, with_ends, with_interval
from orchestration.report import sections
from orchestration.report.document import Column, Table, words
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.runs.reasons import Code
from orchestration.text import ABSENT, exact, fixed, latency_decimals, plural, series

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.analysis.stats import Estimate
    from orchestration.findings.configurations import Configuration, Difference
    from orchestration.runs.records import Run, TrialRow

# On a narrow terminal, the mean keeps its interval longest.
SPARES_INTERVAL_AT: Final = {"p95": 1, "p99": 1, "p50": 1, "mean": 3}
# If the p99 is this many times the uncorrected p99, the cluster stalled.
STALL_RATIO: Final = 2.0
# These notes describe the method, not a problem, so they appear only in the diagnostics.
METHOD_NOTES: Final = frozenset({Code.NO_MODEL, Code.CONTENTION_UNKNOWN})
THROUGHPUT_CHANGE: Final = "throughput change"
ZONES: Final = (
    " The k-th acknowledgment (ack) completes the quorum. If zones are equally far away, it can "
    "come from any of them."
)


def latency_table(run: Run, configurations: Sequence[Configuration]) -> Table:
    """Return the latency at each k. A diagnostic column appears only if it shows a problem."""
    decimals = page_decimals(configurations)
    zones = [zone_waited_for(_trial_of(run, configuration)) for configuration in configurations]
    columns = _key_columns(configurations)
    if any(configuration.stamp != "ok" for configuration in configurations):
        columns.append(
            words(
                "status",
                [configuration.stamp for configuration in configurations],
                tones=sections.STATUS_TONES,
            )
        )
    for name in sections.RESPONSE:
        estimates = [configuration.response_ms.estimate(name) for configuration in configurations]
        if name == "mean" or any(estimates):
            columns.append(_estimates(name, estimates, decimals, SPARES_INTERVAL_AT[name]))
    if baselines := {
        configuration.cost_ms.against for configuration in configurations if configuration.cost_ms
    }:
        costs = [
            configuration.cost_ms.estimate("mean") if configuration.cost_ms else None
            for configuration in configurations
        ]
        heading = f"added vs k={min(baselines)}" if len(baselines) == 1 else "added"
        columns.append(_estimates(heading, costs, decimals, spares_at=2, sign=True))
    names = [f"zone {literal(zone)}" if zone else ABSENT for zone in zones]
    zone_column = words("k-th ack from", names, rank=2)
    columns += [zone_column] * any(zones)
    if any(
        configuration.users or configuration.stamp == "saturated"
        for configuration in configurations
    ):
        columns.append(
            Column(
                f"{plural(wording.request_noun(run.manifest))}/s",
                [fixed(configuration.achieved_rate, 0) for configuration in configurations],
            )
        )
    if any(configuration.throughput for configuration in configurations):
        columns.append(_throughput_changes(configurations))
    if any(configuration.parity not in {"match", "none"} for configuration in configurations):
        checks: list[str] = [configuration.parity for configuration in configurations]
        columns.append(words("replica check", checks, tones=sections.PARITY_TONES))
    if any(configuration.errors or configuration.dropped for configuration in configurations):
        columns.append(
            words(
                "errors",
                [sections.errors(configuration) for configuration in configurations],
                rank=1,
            )
        )
    return Table(
        columns=columns,
        caption=lambda shown: _caption(run, configurations, shown) + ZONES * (zone_column in shown),
        look="main",
    )


def _throughput_changes(configurations: Sequence[Configuration]) -> Column:
    changes = [
        wording.percent_change(configuration.throughput)
        if configuration.throughput
        else (ABSENT, "")
        for configuration in configurations
    ]
    return Column(
        THROUGHPUT_CHANGE,
        [f"{percent} ({interval})" if interval else percent for percent, interval in changes],
        rank=1,
        short=[percent for percent, _ in changes],
    )


def samples_noun(run: Run, configurations: Sequence[Configuration]) -> str:
    """Return what the main latencies are of: "acknowledged writes", "all transactions"."""
    if run.manifest.custom:
        return f"all {plural(wording.request_noun(run.manifest))}"
    nouns = (nouns_of(configuration.operation).plural for configuration in configurations)
    return series(dict.fromkeys(nouns)) or "writes"


def zone_waited_for(trial: TrialRow) -> str:
    """Return the zone of the follower that usually completes the quorum: "b", "b or c", or ""."""
    links = recorded_engine(trial.engine).counting_links(
        links_per_follower(trial.links, trial.followers), trial.k, trial.engine_settings
    )
    if not 0 < trial.k <= len(links):
        return ""
    last_ms = links[nearest_first(links)[trial.k - 1]].median_ms
    equally_far = (link.zone for link in links if math.isclose(link.median_ms, last_ms))
    return series(filter(None, dict.fromkeys(equally_far)), "or")


def _trial_of(run: Run, configuration: Configuration) -> TrialRow:
    return next(row for row in run.rows if configuration.has(row))


def _key_columns(configurations: Sequence[Configuration]) -> list[Column]:
    settings = [
        words("ack", [configuration.ack for configuration in configurations]),
        Column("offered/s", [exact(configuration.rate or 0) for configuration in configurations]),
    ]
    varied = [column for column in settings if len({*column.texts}) > 1]
    return [
        *varied,
        Column("k", [str(configuration.k) for configuration in configurations], is_key=True),
    ]


def _estimates(
    heading: str,
    estimates: Sequence[Estimate | None],
    decimals: int,
    spares_at: int,
    *,
    sign: bool = False,
) -> Column:
    return Column(
        heading,
        [with_interval(estimate, decimals, sign=sign) for estimate in estimates],
        rank=1 if heading == "p95" else 0,
        short=[fixed(value.value if value else None, decimals, sign=sign) for value in estimates],
        spares_at=spares_at,
    )


def _caption(run: Run, configurations: Sequence[Configuration], shown: Sequence[Column]) -> str:
    operations = samples_noun(run, configurations)
    sentences = [f"Latency of {operations} in ms at each write quorum k, averaged over trials."]
    if any(configuration.cost_ms for configuration in configurations):
        sentences.append("The added latency is the difference between the means.")
    if changes := [column for column in shown if column.heading == THROUGHPUT_CHANGE]:
        interval = ", with its 95% confidence interval" * ("(" in "".join(changes[0].texts))
        sentences.append(f"The throughput change is relative to the smallest k{interval}.")
        shown = [column for column in shown if column.heading != THROUGHPUT_CHANGE]
    # A narrow terminal replaces a column with its short form, which has no interval.
    if any(column.short not in (None, column.texts) for column in shown):
        sentences.append(sections.MARGIN)
        estimates = (
            configuration.response_ms.estimate(n)
            for configuration in configurations
            for n in sections.RESPONSE
        )
        if any(value and value.interval and not value.interval[0] for value in estimates):
            sentences.append("An interval that is cut off at 0 is shown in parentheses.")
    return " ".join(sentences)


def configuration_notes(run: Run, configurations: Sequence[Configuration]) -> list[str]:
    """Return each problem once, with its remedy and the configurations that have it."""
    notes = merge_notes(
        (note, configuration.key)
        for configuration in configurations
        for note in configuration.remarks
        if note.reason.code not in METHOD_NOTES
    )
    baselines = {
        replace(configuration.key, k=configuration.cost_ms.against)
        for configuration in configurations
        if configuration.cost_ms
    }
    if invalid := baselines - {
        configuration.key for configuration in configurations if configuration.is_quotable
    }:
        text = (
            "the added latencies are still valid, because the error of this baseline is at most "
            "20% of each."
        )
        notes[text] = [*invalid]
    if stalled := [
        configuration.key for configuration in configurations if _has_stalled(configuration)
    ]:
        text = (
            "the cluster stalled. Clients that wait for each response would measure less than half "
            "of this p99 (coordinated omission). Look for peaks in the report's chart of latency "
            "over time."
        )
        notes[text] = stalled
    keys = [configuration.key for configuration in configurations]
    lines = [f"{listed(named, among=keys)}: {literal(text)}" for text, named in notes.items()]
    if any(configuration.k for configuration in configurations) and all(
        configuration.parity == "none" for configuration in configurations
    ):
        followers = plural(wording.engine_of(run.manifest).follower_noun)
        lines.append(f"No replica check was run. Name the {followers} with --follower to run it.")
    return lines


def _has_stalled(configuration: Configuration) -> bool:
    corrected, uncorrected = configuration.response_ms.p99, configuration.uncorrected_ms.p99
    return bool(corrected and uncorrected and corrected > STALL_RATIO * uncorrected)


def added_latency_table(configurations: Sequence[Configuration]) -> Table:
    """Return a row for each comparison of two configurations."""
    rows: list[tuple[str, str, Difference]] = []
    for label, configuration in zip(
        labels([configuration.key for configuration in configurations]), configurations, strict=True
    ):
        if configuration.cost_ms:
            rows.append((label, f"k={configuration.cost_ms.against}", configuration.cost_ms))
        if configuration.disk_cost_ms:
            rows.append((label, "memory", configuration.disk_cost_ms))
    decimals = page_decimals(configurations)
    columns = [
        words("configuration", [label for label, _, _ in rows]),
        words("baseline", [baseline for _, baseline, _ in rows]),
        *(
            Column(name, [with_ends(added.estimate(name), decimals) for _, _, added in rows])
            for name in sections.RESPONSE
        ),
        Column("blocks", [str(added.blocks) for _, _, added in rows]),
    ]
    caption = (
        "Added latency in ms, with its 95% confidence interval in parentheses. Each trial is "
        "compared with the baseline trial of the same block, and the differences are averaged. All "
        "values of k share the same baseline trials, so noise in those trials affects every row. "
        "About one in 20 such intervals does not contain the true value."
    )
    return Table(
        heading="Added latency", columns=columns, caption=lambda _: caption, is_detail=True
    )


def operations_table(configurations: Sequence[Configuration]) -> Table:
    """Return a row for each further operation of each configuration."""
    rows = [
        (label, name, operation)
        for label, configuration in zip(
            labels([configuration.key for configuration in configurations]),
            configurations,
            strict=True,
        )
        for name, operation in configuration.operations.items()
    ]
    latencies = [operation.response_ms for _, _, operation in rows]
    decimals = latency_decimals(latency.mean for latency in latencies)
    columns = [
        words("configuration", [label for label, _, _ in rows]),
        words("operation", [name.replace("_", "-") for _, name, _ in rows]),
        *(
            Column(name, [with_interval(value.estimate(name), decimals) for value in latencies])
            for name in ("mean", "p50", "p99")
        ),
        Column("succeeded", [f"{operation.ok:,}" for _, _, operation in rows]),
        words("errors", [sections.counted(operation.errors) for _, _, operation in rows]),
    ]
    return Table(
        heading="Other operations",
        columns=columns,
        caption=lambda _: f"Latency in ms, averaged over trials. {sections.MARGIN}",
        brief="latency in ms",
    )


def diagnostics_table(run: Run, configurations: Sequence[Configuration]) -> Table:
    """Return the checks of the measurement, which only a page shows if all is well."""
    decimals = page_decimals(configurations)
    latencies = {
        "predicted mean (ms)": [configuration.theory_ms.mean for configuration in configurations],
        "overhead (ms)": [configuration.residual_ms.mean for configuration in configurations],
        "uncorrected p99 (ms)": [
            configuration.uncorrected_ms.p99 for configuration in configurations
        ],
    }
    if run.manifest.custom and any(row.users for row in run.rows):
        latencies = {}  # in a closed loop, every latency is uncorrected
    columns = [
        *_key_columns(configurations),
        words(
            "status",
            [configuration.stamp for configuration in configurations],
            tones=sections.STATUS_TONES,
        ),
        *(
            Column(heading, [fixed(value, decimals) for value in values])
            for heading, values in latencies.items()
            if any(value is not None for value in values)
        ),
        Column(
            f"{plural(wording.request_noun(run.manifest))}/s",
            [fixed(configuration.achieved_rate, 1) for configuration in configurations],
        ),
        Column("samples", [f"{configuration.headline_ok:,}" for configuration in configurations]),
        words(
            "replica check",
            [configuration.parity for configuration in configurations],
            tones=sections.PARITY_TONES,
        ),
        words("errors", [sections.errors(configuration) for configuration in configurations]),
    ]
    sentences = ["The section on the method explains these columns."]
    if any(value is not None for value in latencies.get("uncorrected p99 (ms)", ())):
        sentences.append(
            "The uncorrected p99 omits requests, so it is missing where too few of them remain."
        )
    keys = [configuration.key for configuration in configurations]
    notes = merge_notes(
        (note, configuration.key)
        for configuration in configurations
        for note in configuration.remarks
        if note.reason.code in METHOD_NOTES
    )
    sentences += [f"{listed(named, among=keys)}: {text}" for text, named in notes.items()]
    return Table(
        heading="Diagnostics",
        columns=columns,
        caption=lambda _: " ".join(sentences),
        folded="Show the checks"
        if run.manifest.custom
        else "Show the predicted latency, the overhead and the checks",
    )
