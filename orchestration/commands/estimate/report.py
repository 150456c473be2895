"""The stored run of ``quorumeter estimate``, and its report."""

from pathlib import Path

import msgspec

from orchestration.commands.estimate.results import Prices, Wait
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ExitCode
from orchestration.report.document import Caution, Column, Document, Result, Table, words
from orchestration.report.markup import literal
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import to_json
from orchestration.runs.records import RunHeader, UnreadableRunError, read_manifest
from orchestration.text import count, fixed, latency_decimals


class EstimateRun(RunHeader, kw_only=True):
    """``manifest.json``, which holds the whole run.

    Attributes:
        quorum_in_force: as in `ReplicationState`.
        notes: the notes and the warnings of that state.
        assumed: the settings to which the estimate applies.
    """

    clusters: tuple[ClusterSpec]
    revealed: Revealed
    estimate: Prices
    quorum_in_force: int
    assumed: str
    notes: list[str]


def read(folder: Path) -> EstimateRun:
    try:
        return msgspec.convert(read_manifest(folder), EstimateRun)
    except (OSError, msgspec.MsgspecError) as problem:
        raise UnreadableRunError(f"{folder} cannot be read as an estimate: {problem}") from problem


def document(run: EstimateRun, estimate: Prices) -> Document:
    rows: list[tuple[str, Wait, str]] = []
    for quorum in estimate.quorums:
        label = f"k={quorum.k}"
        if quorum.k == run.quorum_in_force:
            label += " (current)"
        rows.append((label, quorum, f"{literal(quorum.last)} ({quorum.last_share:.0%})"))
    rows += [(f"only {literal(standby.name)}", standby, "") for standby in estimate.standbys]
    decimals = latency_decimals(wait.wait_ms["p50"] for _, wait, _ in rows)
    latencies = (
        Column(
            f"added\n{name} (ms)",
            [
                "blocks" if wait.hangs else fixed(wait.wait_ms[name], decimals)
                for _, wait, _ in rows
            ],
        )
        for name in ("p50", "p99")
    )
    behind = count(estimate.quorums[0].waiting_most, "commit")
    return Document(
        name=run.run,
        sentence=literal(estimate.sentence),
        results=[
            Result("Assumes", f"{run.assumed}."),
            Result("Lag", f"Up to {behind}. Promoting a lagging standby can lose far more."),
        ],
        table=Table(
            columns=[
                words("waiting for", [name for name, _, _ in rows]),
                *latencies,
                words("usually last", [last for _, _, last in rows], rank=1),
            ]
        ),
        warnings=[Caution(literal(text)) for text in (*run.notes, *estimate.warnings)],
    )


RUN_TYPE: RunType[EstimateRun, Prices] = RunType(
    read=read,
    summarise=lambda run: run.estimate,
    document=document,
    files=lambda _, estimate: {"summary.json": to_json(estimate)},
    conclude=lambda *_, **__: (ExitCode.OK, ""),
    why_incomparable="an estimate, which has no trials to compare",
    why_unresumable="an estimate. To repeat it, use `quorumeter estimate`",
)
