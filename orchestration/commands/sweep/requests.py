"""The results of a custom workload by request name: tables, notes and a sentence."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from orchestration.analysis.stats import SAMPLES_NEEDED, STATISTICS, merge_histograms
from orchestration.findings.configurations import configurations_of
from orchestration.findings.wording import labels, listed, with_ends, with_interval
from orchestration.load.contract.results import MAX_REQUEST_NAMES, OTHER_REQUESTS
from orchestration.report import sections
from orchestration.report.document import Column, Table, words
from orchestration.report.markup import code, literal
from orchestration.runs.records import OperationRow, Run, TrialRow, response_histogram
from orchestration.text import ABSENT, count, fixed, latency_decimals, ms, plural, series

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.analysis.stats import Estimate
    from orchestration.findings.configurations import Configuration, Operation

TOO_FEW: Final = "too few"
# The errors that contention causes, which a longer wait for the quorum makes more likely.
CONFLICTS: Final = {"deadlock": "deadlock", "serialization": "serialization failure"}
# A table with a row for each name and k is folded on a page if it is longer.
MOST_ROWS: Final = 30
NAMES_IN_NOTE: Final = 3


def with_rare_names_pooled(
    run: Run, configurations: Sequence[Configuration]
) -> Sequence[Configuration]:
    """Merge the names that are too rare to compare at any k, such as URLs that contain an ID."""
    measured = Counter(
        name
        for configuration in configurations
        for name, operation in configuration.operations.items()
        if "mean" not in operation.too_few_for
    )
    needed = min(2, sum(configuration.stamp != "invalid" for configuration in configurations))
    rare = {name for name in _succeeded(configurations) if measured[name] < needed}
    if len(rare) <= NAMES_IN_NOTE:
        return configurations
    rows = [_pooled(row, rare | {OTHER_REQUESTS}) for row in run.rows]
    return configurations_of(rows, run.manifest.ack)


def _pooled(row: TrialRow, names: set[str]) -> TrialRow:
    kept = {name: part for name, part in row.operations.items() if name not in names}
    parts = [part for name, part in row.operations.items() if name in names]
    histogram = merge_histograms(response_histogram(part) for part in parts if part.ok)
    kept[OTHER_REQUESTS] = OperationRow(
        ok=sum(part.ok for part in parts),
        errors=sum((Counter(part.errors) for part in parts), Counter()),
        histograms={"response": histogram.encode().decode()},
    )
    return replace(row, operations=kept)


def names_by_cost(configurations: Sequence[Configuration], main: Configuration | None) -> list[str]:
    """Return all request names, beginning with the one to which the main k adds most."""
    operations = main.operations if main else {}

    def added_ms(name: str) -> float:
        added = _added(operations.get(name), "mean")
        return added.value if added else -math.inf

    names = sorted({name for configuration in configurations for name in configuration.operations})
    return sorted(names, key=added_ms, reverse=True)


def most_affected(configuration: Configuration, noun: str) -> str:
    """Return a sentence on the request to which a k adds most; "" if there is only one name."""
    if len(configuration.operations) < 2:  # noqa: PLR2004 - the headline is about a single name
        return ""
    name = names_by_cost([configuration], configuration)[0]
    added = _added(configuration.operations[name], "mean")
    if added is None or (added.interval or (added.value,))[0] <= 0:
        return ""
    decimals = latency_decimals([added.value])
    ends = " to ".join(fixed(end, decimals) for end in added.interval or ())
    interval = f" (95% CI: {ends} ms)" * bool(ends)
    return (
        f"The {noun} that slows down most is {code(sections.shortened(name, 80))}: "
        f"{ms(added.value, sign=True)} at k={configuration.k}{interval}."
    )


def _succeeded(configurations: Sequence[Configuration]) -> set[str]:
    """Return the names with a latency. The others appear only in the table of failures."""
    return {
        name
        for configuration in configurations
        for name, operation in configuration.operations.items()
        if operation.ok
    }


def _added(operation: Operation | None, statistic: str) -> Estimate | None:
    return operation.cost_ms.estimate(statistic) if operation and operation.cost_ms else None


def _absence(operation: Operation | None, statistic: str) -> str:
    return TOO_FEW if operation is None or statistic in operation.too_few_for else ABSENT


def _labeled(configurations: Sequence[Configuration]) -> list[tuple[str, Configuration]]:
    keys = [configuration.key for configuration in configurations]
    return list(zip(labels(keys), configurations, strict=True))


def _decimals(configurations: Sequence[Configuration]) -> dict[str, int]:
    """Return the decimals for each name, because one can take 1,000 times as long as another."""
    means: dict[str, list[float | None]] = {}
    for configuration in configurations:
        for name, operation in configuration.operations.items():
            means.setdefault(name, []).append(operation.response_ms.mean)
    return {name: latency_decimals(values) for name, values in means.items()}


def overview(
    configurations: Sequence[Configuration], main: Configuration | None, noun: str
) -> Table:
    """Return a row per name. What k adds comes first, because a phone shows only a few columns."""
    timed, decimals = _succeeded(configurations), _decimals(configurations)
    names = [name for name in names_by_cost(configurations, main) if name in timed]
    baselines = {
        configuration.key.at(min(other.k for other in configurations))
        for configuration in configurations
    }
    added_columns, mean_columns = [], []
    for label, configuration in _labeled(configurations):
        added, short, means = [], [], []
        for name in names:
            operation, places = configuration.operations.get(name), decimals[name]
            cost, absent = _added(operation, "mean"), _absence(operation, "mean")
            mean = operation.response_ms.mean if operation else None
            added.append(with_interval(cost, places, sign=True) if cost else absent)
            short.append(fixed(cost.value, places, sign=True) if cost else absent)
            means.append(absent if mean is None else fixed(mean, places))
        is_baseline, is_main = configuration.key in baselines, configuration is main
        rank = 0 if is_baseline else 2
        mean_columns.append(Column(f"mean {label}", means, rank=rank))
        if not is_baseline:
            added_columns.append(
                Column(
                    f"added {label}",
                    added,
                    rank=0 if is_main else 1,
                    short=None if is_main else short,
                    spares_at=3,
                )
            )

    def caption(shown: Sequence[Column]) -> str:
        texts = [text for column in shown[1:] for text in column.texts]
        sentences = [f"Mean latency of each {noun} in ms."]
        if added_columns:
            sentences.append(
                f"The added latency is the difference from k={min(key.k for key in baselines)} "
                "within each block."
            )
        if any("±" in text for text in texts):
            sentences.append(sections.MARGIN)
        if TOO_FEW in texts:
            sentences.append(f'"Too few" means that a trial had no successful {noun} of that name.')
        if ABSENT in texts:
            sentences.append("A dash means that there is no valid result.")
        return " ".join(sentences)

    columns = [*added_columns, *mean_columns]
    has_results = any(text != ABSENT for column in columns for text in column.texts)
    return Table(
        heading=f"Latency by {noun}",
        columns=[sections.name_column(noun, names), *columns] if has_results else [],
        caption=caption,
        look="named",
    )


def _rows(
    configurations: Sequence[Configuration], main: Configuration | None
) -> list[tuple[str, str, Operation]]:
    labeled = _labeled(configurations)
    return [
        (name, label, configuration.operations[name])
        for name in names_by_cost(configurations, main)
        for label, configuration in labeled
        if name in configuration.operations
    ]


def percentiles(
    configurations: Sequence[Configuration], main: Configuration | None, noun: str
) -> Table:
    """Return a row for each name at each k."""
    timed, decimals = _succeeded(configurations), _decimals(configurations)
    rows = [row for row in _rows(configurations, main) if row[0] in timed]

    def measured(statistic: str) -> list[str]:
        return [
            with_interval(estimate, decimals[name])
            if (estimate := operation.response_ms.estimate(statistic))
            else _absence(operation, statistic)
            for name, _, operation in rows
        ]

    def added(statistic: str) -> list[str]:
        return [with_ends(_added(result, statistic), decimals[name]) for name, _, result in rows]

    columns = [
        sections.name_column(noun, [name for name, _, _ in rows]),
        words("quorum", [label for _, label, _ in rows]),
        *(Column(statistic, measured(statistic)) for statistic in STATISTICS),
        *(
            Column(f"added {statistic}", texts)
            for statistic in ("p50", "p99")
            if {*(texts := added(statistic))} != {ABSENT}
        ),
        Column("succeeded", [f"{operation.ok:,}" for _, _, operation in rows]),
    ]
    needed = series(f"{SAMPLES_NEEDED[name]:,} for {name}" for name in STATISTICS[1:])
    caption = (
        f"Latency in ms, averaged over trials. {sections.MARGIN} Parentheses contain the whole "
        f'interval. "Too few" means that a trial had fewer {plural(noun)} of that name than the '
        f"statistic requires: {needed}."
    )
    return Table(
        heading=f"Percentiles by {noun}",
        columns=columns,
        caption=lambda _: caption,
        look="named",
        is_detail=True,
        folded=f"Show {count(len(rows), 'row')}" * (len(rows) > MOST_ROWS),
    )


def failures(
    configurations: Sequence[Configuration], main: Configuration | None, noun: str
) -> Table:
    """Return a row for each name and k with errors."""
    rows = [row for row in _rows(configurations, main) if row[2].errors]
    errors = [operation.errors for _, _, operation in rows]
    conflicts = [
        Column(plural(conflict), [f"{counts.get(error, 0):,}" for counts in errors])
        for error, conflict in CONFLICTS.items()
        if any(CONFLICTS.keys() & counts.keys() for counts in errors)
    ]
    others = [
        {error: number for error, number in counts.items() if error not in CONFLICTS}
        for counts in errors
    ]
    other_column = words(
        "other errors" if conflicts else "errors", [sections.counted(counts) for counts in others]
    )
    columns = [
        sections.name_column(noun, [name for name, _, _ in rows]),
        words("quorum", [label for _, label, _ in rows]),
        *conflicts,
        *[other_column] * any(others),
        Column("succeeded", [f"{operation.ok:,}" for _, _, operation in rows], rank=1),
    ]
    return Table(
        heading=f"Failed {plural(noun)}",
        columns=columns,
        caption=lambda _: f"Failed {plural(noun)} in all trials. Latencies do not include them.",
        look="named",
        is_detail=len(rows) > MOST_ROWS,
    )


def notes(configurations: Sequence[Configuration], noun: str) -> list[str]:
    pooled = (
        f"Rare names, and all but the {MAX_REQUEST_NAMES} most frequent names of a trial, count as "
        f"{OTHER_REQUESTS}. Give similar {plural(noun)} one name, such as with Locust's `name=`."
    )
    is_pooled = any(OTHER_REQUESTS in configuration.operations for configuration in configurations)
    return [*_conflicts(configurations), *[pooled] * is_pooled, *_too_few(configurations, noun)]


def _conflicts(configurations: Sequence[Configuration]) -> list[str]:
    keys = [configuration.key for configuration in configurations]
    totals = {
        listed([configuration.key], among=keys): series(
            count(configuration.errors[error], conflict)
            for error, conflict in CONFLICTS.items()
            if configuration.errors.get(error)
        )
        for configuration in configurations
    }
    parts = [f"{total} at {where}" for where, total in totals.items() if total]
    return [f"The database reported {'; '.join(parts)}."] if parts else []


def _too_few(configurations: Sequence[Configuration], noun: str) -> list[str]:
    """Return a note on the names that lack a statistic which all requests together have."""
    lacking: dict[str, set[str]] = {statistic: set() for statistic in STATISTICS}
    for configuration in configurations:
        for name, operation in configuration.operations.items():
            for statistic in operation.too_few_for:
                if getattr(configuration.response_ms, statistic) is not None:
                    lacking[statistic].add(name)
    sentences, mentioned = [], set[str]()
    for statistic, names in lacking.items():
        if new := sorted((names & _succeeded(configurations)) - mentioned):
            mentioned.update(new)
            shown = [literal(sections.shortened(name)) for name in new[:NAMES_IN_NOTE]]
            if rest := len(new) - len(shown):
                shown.append(count(rest, "other name"))
            needed = count(SAMPLES_NEEDED[statistic], noun)
            sentences.append(f"{statistic} ({needed} per trial) of {series(shown)}")
    remedy = "Higher percentiles require even more. Increase --duration to collect them."
    return [f"There are too few samples for the {'; the '.join(sentences)}. {remedy}"] * bool(
        sentences
    )
