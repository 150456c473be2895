"""The results of a custom workload by request name."""

from collections import Counter
from collections.abc import Sequence
from copy import replace
from typing import Final

from orchestration.analysis.stats import STATISTICS, merge_histograms
from orchestration.latency.records.run import OperationRow, Run, TrialRow, response_histogram
from orchestration.latency.results import blocks
from orchestration.latency.results.configurations import (
    Configuration,
    configurations_of,
    measured_ms,
)
from orchestration.latency.results.figure import text_of
from orchestration.latency.results.marks import LEGEND
from orchestration.latency.results.ranking import names_by_cost
from orchestration.latency.results.wording import labeled
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.report import sections
from orchestration.report.document import Column, Table, words
from orchestration.text import ABSENT, fixed, latency_decimals

MOST_RARE_NAMES: Final = 3


def with_rare_names_pooled(
    run: Run, configurations: Sequence[Configuration]
) -> Sequence[Configuration]:
    """Merge the names that are too rare to compare at any k, such as URLs that contain an ID."""
    measured = Counter(
        name
        for configuration in configurations
        for name, operation in configuration.operations.items()
        if operation.ok >= configuration.trials
    )
    needed = min(2, sum(configuration.status != "invalid" for configuration in configurations))
    rare = {name for name in _succeeded(configurations) if measured[name] < needed}
    if len(rare) <= MOST_RARE_NAMES:
        return configurations
    rows = [_pooled(row, rare | {OTHER_REQUESTS}) for row in run.rows]
    return configurations_of(rows, run.manifest.ack)


def _pooled(row: TrialRow, names: set[str]) -> TrialRow:
    other_operations = {name: part for name, part in row.operations.items() if name not in names}
    parts = [part for name, part in row.operations.items() if name in names]
    histogram = merge_histograms(response_histogram(part) for part in parts if part.ok)
    other_operations[OTHER_REQUESTS] = OperationRow(
        ok=sum(part.ok for part in parts),
        errors=sum((Counter(part.errors) for part in parts), Counter()),
        histograms={"response": histogram.encode()},
    )
    return replace(row, operations=other_operations)


def _succeeded(configurations: Sequence[Configuration]) -> set[str]:
    """Return the names with a latency. The others appear only in the table of failures."""
    return {
        name
        for configuration in configurations
        for name, operation in configuration.operations.items()
        if operation.ok
    }


def overview(
    configurations: Sequence[Configuration], main: Configuration | None, noun: str
) -> Table:
    """Return a row per name: its mean latency at the smallest k, and what each other k adds."""
    timed = _succeeded(configurations)
    names = [name for name in names_by_cost(configurations, main) if name in timed]
    decimals = [decimals_of(configurations, name) for name in names]
    columns = [sections.name_column(f"mean {noun} latency (ms)", names)]
    base_k = min(configuration.k for configuration in configurations)
    for label, configuration in labeled(configurations):
        is_added = configuration.k != base_k
        requests = [configuration.operations.get(name) for name in names]
        if is_added:
            values = [request.shown_cost_ms if request else None for request in requests]
        else:
            values = [request.shown_ms.get("mean") if request else None for request in requests]
        cells = list(zip(values, decimals, strict=True))
        columns.append(
            Column(
                label,
                [text_of(*cell, sign=is_added, margin=is_added) for cell in cells],
                short=[text_of(*cell, sign=is_added) for cell in cells],
                rank=int(is_added and configuration is not main),
                spares_at=2,
            )
        )
    if main:
        rates = [_rate(main, name) for name in names]
        heading = f"sent/s at k={main.k}"
        columns.append(Column(heading, rates, rank=1, short_heading="sent/s", spares_at=1))
    caption = (
        f"Values with a sign are added to the latency at k={base_k}.{blocks.margin_note(columns)}"
    )
    return Table(columns=columns, caption=caption, look="named")


def _rate(configuration: Configuration, name: str) -> str:
    """Return how many requests of a name were sent per second."""
    if not configuration.measured_s:
        return ABSENT
    request = configuration.operations.get(name)
    sent = request.ok + sum(request.errors.values()) if request else 0
    return fixed(sent / configuration.measured_s, 1)


def decimals_of(configurations: Sequence[Configuration], name: str) -> int:
    """Return the decimals of one name, because one can take 1,000 times as long as another."""
    requests = (
        configuration.operations[name]
        for configuration in configurations
        if name in configuration.operations
    )
    return latency_decimals(
        request.shown_ms["mean"].value for request in requests if request.shown_ms
    )


def percentiles(
    configurations: Sequence[Configuration], main: Configuration | None, noun: str
) -> Table:
    """Return a row for each request name, or each further operation, at each k."""
    rows = [
        (name, label, configuration.operations[name])
        for name in names_by_cost(configurations, main)
        for label, configuration in labeled(configurations)
        if name in configuration.operations
    ]
    results = [(result, decimals_of(configurations, name)) for name, _, result in rows]
    columns = [
        sections.name_column(noun, [name for name, _, _ in rows]),
        words("quorum", [label for _, label, _ in rows]),
        *(
            Column(
                name,
                [
                    text_of(measured_ms(result).get(name), places, margin=True)
                    for result, places in results
                ],
            )
            for name in STATISTICS
        ),
        Column("succeeded", [f"{result.ok:,}" for result, _ in results]),
        words("errors", [blocks.counted(result.errors) for result, _ in results]),
    ]
    return Table(
        heading=f"Latency and errors by {noun}", columns=columns, caption=LEGEND, look="named"
    )
