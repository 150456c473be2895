"""The tables of a sweep's report."""

import math
from collections.abc import Sequence
from copy import replace

from orchestration.analysis.links import links_per_follower, nearest_first
from orchestration.analysis.stats import SAMPLES_BEYOND, STATISTICS
from orchestration.config.thresholds import nouns_of
from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results import blocks, wording
from orchestration.latency.results.configurations import Configuration, measured_ms, valid_among
from orchestration.latency.results.figure import text_of
from orchestration.latency.sweep.cautions import METHOD_NOTES
from orchestration.latency.sweep.derived import is_derived
from orchestration.latency.sweep.headline import page_decimals
from orchestration.report.bars import Bar, Bars
from orchestration.report.document import Column, Table, words
from orchestration.runs.engines import recorded_engine
from orchestration.text import ABSENT, exact, fixed, plural, series

# More would push the headline off the screen, together with as many rows of the table.
MOST_BARS = 12


def latency_table(run: Run, configurations: Sequence[Configuration]) -> Table:
    """Return latency and requests at each k, and the throughput if the cluster determined it."""
    decimals, columns = page_decimals(configurations), key_columns(configurations)
    for name, rank in {"mean": 0, "p50": 1, "p95": 3, "p99": 2, "max": 2}.items():
        values = [measured_ms(configuration).get(name) for configuration in configurations]
        if name == "mean" or any(values):
            texts = [text_of(value, decimals) for value in values]
            columns.append(Column(name if rank else "mean (ms)", texts, rank=rank))
    if any(costs := [configuration.shown_cost_ms for configuration in configurations]):
        texts = [text_of(cost, decimals, sign=True, margin=True) for cost in costs]
        short = [text_of(cost, decimals, sign=True) for cost in costs]
        columns.append(Column("added (ms)", texts, short=short, short_heading="added", spares_at=3))
    if any(catch_ups := [configuration.catch_up_ms for configuration in configurations]):
        texts = [text_of(catch_up, decimals) for catch_up in catch_ups]
        columns.append(Column("catch-up (ms)", texts, rank=1))
        columns = [*map(_with_unit_below, columns)]
    nouns = plural(wording.request_noun(run.manifest))
    columns += _count_columns(run, configurations, nouns)
    if any(
        configuration.users or configuration.tasks or configuration.status == "saturated"
        for configuration in configurations
    ):
        rates = [fixed(configuration.achieved_rate, 0) for configuration in configurations]
        if any(configuration.errors for configuration in configurations):
            columns.append(Column("succeeded/s", rates, rank=1, short_heading="ok/s"))
        else:
            columns.append(Column(f"{nouns}/s", rates, rank=1, short_heading="per s"))
    followers = plural(wording.engine_of(run.manifest).follower_noun)
    caption = (
        f"Each write waits for k {followers}. The added latency is the mean minus that of the "
        f"smallest k.{blocks.margin_note(columns)}"
    )
    if any(configuration.rough_ms for configuration in configurations):
        caption += f" A percentile with fewer than {SAMPLES_BEYOND} {nouns} beyond it is rough."
    if wording.hidden_quorum(run.manifest):
        columns[0], caption = Column("k", ["unknown"] * len(configurations), is_key=True), ""
    return Table(columns=columns, caption=caption, look="main")


def latency_bars(run: Run, configurations: Sequence[Configuration]) -> Bars | None:
    """Return the mean latency at each k, if there are several and they fit on a screen."""
    decimals = page_decimals(configurations)
    bars = []
    for label, configuration in wording.labeled(configurations):
        if mean := configuration.shown_ms.get("mean"):
            is_certain = mean.is_valid and mean.origin == "measured"
            bars.append(Bar(label, mean.value, f"{mean.text(decimals)} ms", is_certain))
    if not 1 < len(bars) <= MOST_BARS:
        return None
    return Bars(f"Mean latency of {samples_noun(run, configurations)}", bars)


def _with_unit_below(column: Column) -> Column:
    """Headings on two lines let all columns fit a terminal of 80 characters."""
    return replace(column, heading=column.heading.replace(" (ms)", "\n(ms)"))


def _count_columns(run: Run, configurations: Sequence[Configuration], nouns: str) -> list[Column]:
    """Return how many requests ended in all trials of each k, and how many of them failed."""
    ended, failed = [], []
    for configuration in configurations:
        failures = sum(configuration.errors.values())
        was_run = not is_derived(run, configuration.k)
        ended.append(f"{configuration.samples + failures:,}" if was_run else ABSENT)
        failed.append(f"{failures:,}" if was_run else ABSENT)
    has_failures = any(configuration.errors for configuration in configurations)
    return [Column(nouns, ended, rank=1), Column("failed", failed, rank=0 if has_failures else 1)]


def trials_table(run: Run) -> Table:
    table = blocks.every_trial(run)
    sources = _source_columns(run, [row.k for row in run.rows])
    return replace(table, columns=[*sources, *table.columns])


def _source_columns(run: Run, ks: Sequence[int]) -> list[Column]:
    """Return the column that tells derived rows from measured ones, if any are derived."""
    if not any(is_derived(run, k) for k in ks):
        return []
    return [words("source", ["derived" if is_derived(run, k) else "measured" for k in ks], rank=1)]


def intervals_table(configurations: Sequence[Configuration]) -> Table:
    """Return the valid latencies and differences with their confidence intervals."""
    decimals = page_decimals(configurations)
    rows = [
        (name, quantity, valid)
        for name, configuration in wording.labeled(configurations)
        for quantity, figures in {
            "latency": configuration.shown_ms,
            "added by k": configuration.added_ms,
            "added by the disk": configuration.disk_added_ms,
        }.items()
        if (valid := valid_among(figures)) and configuration.trials > 1
    ]
    columns = [
        words("quorum", [name for name, _, _ in rows]),
        words("quantity (ms)", [quantity for _, quantity, _ in rows]),
        *(
            Column(name, [text_of(valid.get(name), decimals, margin=True) for *_, valid in rows])
            for name in STATISTICS
        ),
    ]
    return Table(heading="Confidence intervals of the valid results", columns=columns)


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


def key_columns(configurations: Sequence[Configuration]) -> list[Column]:
    settings = [
        words("ack", [configuration.ack for configuration in configurations]),
        Column("offered/s", [exact(configuration.rate or 0) for configuration in configurations]),
    ]
    varied = [column for column in settings if len({*column.texts}) > 1]
    return [
        *varied,
        Column("k", [str(configuration.k) for configuration in configurations], is_key=True),
    ]


def diagnostics_table(run: Run, configurations: Sequence[Configuration]) -> Table:
    """Return the checks of the measurement."""

    def if_run(configuration: Configuration, text: str) -> str:
        return ABSENT if is_derived(run, configuration.k) else text

    decimals = page_decimals(configurations)
    latencies = {
        "predicted mean (ms)": [configuration.theory_ms.mean for configuration in configurations],
        "overhead (ms)": [configuration.residual_ms.mean for configuration in configurations],
        "predicted catch-up (ms)": [each.theory_catch_up_ms for each in configurations],
        "uncorrected p99 (ms)": [
            configuration.uncorrected_ms.p99 for configuration in configurations
        ],
    }
    if run.manifest.custom and any(row.users for row in run.rows):
        latencies = {}  # in a closed loop, every latency is uncorrected
    columns = [
        *key_columns(configurations),
        *_source_columns(run, [configuration.k for configuration in configurations]),
        words(
            "status",
            [configuration.status for configuration in configurations],
            tones=blocks.STATUS_TONES,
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
        Column("trials", [if_run(each, str(each.trials)) for each in configurations]),
        Column("samples", [f"{configuration.headline_ok:,}" for configuration in configurations]),
        words(
            "replica check",
            [if_run(each, each.parity) for each in configurations],
            tones=blocks.STATUS_TONES,
        ),
        words("errors", [blocks.errors(configuration) for configuration in configurations]),
    ]
    notes = (note for configuration in configurations for note in configuration.remarks)
    texts = {note.reason.code: note.text for note in notes if note.reason.code in METHOD_NOTES}
    return Table(heading="Diagnostics", columns=columns, caption=" ".join(texts.values()))
