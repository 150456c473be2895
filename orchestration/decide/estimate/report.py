"""The stored run of ``quorumeter estimate``, and its report."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from orchestration.decide.capacity import not_measured, staging_command
from orchestration.decide.estimate import sentences
from orchestration.decide.estimate.results import Prices, Wait, main_quorum
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ExitCode
from orchestration.latency.records.run import UnreadableRunError
from orchestration.report.document import Caution, Column, Document, Judgement, Result, Table, words
from orchestration.report.markup import literal
from orchestration.runner.run_types import RunType
from orchestration.runs.engines import recorded_engine
from orchestration.runs.folder import to_json
from orchestration.runs.manifest import RunHeader, read_manifest
from orchestration.text import count, fixed, latency_decimals

NOT_WAITING = Judgement("Protection", "failed", "bad")


class EstimateRun(RunHeader, kw_only=True):
    """``manifest.json``, which holds the whole run.

    Attributes:
        quorum_in_force: as in `ReplicationState`.
        notes: the notes and the warnings of that state.
        assumed: the settings to which the estimate applies.
        follower_names: the standbys that a sweep would count toward k.
    """

    clusters: tuple[ClusterSpec]
    revealed: Revealed
    estimate: Prices
    quorum_in_force: int
    assumed: str
    notes: list[str]
    follower_names: tuple[str, ...] = ()

    @property
    def replica_names(self) -> Sequence[str]:
        attached = self.clusters[0].attached
        return attached.replica_names if attached else ()


def read(folder: Path) -> EstimateRun:
    try:
        return msgspec.convert(read_manifest(folder), EstimateRun)
    except (OSError, msgspec.MsgspecError) as problem:
        raise UnreadableRunError(f"{folder} cannot be read as an estimate: {problem}") from problem


def document(run: EstimateRun, estimate: Prices) -> Document:
    rows: list[tuple[str, Wait, str]] = []
    for quorum in estimate.quorums:
        label = f"k={quorum.k}"
        effects = quorum.consequences
        if effects.is_current or (not effects.among and quorum.k == run.quorum_in_force):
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
            rank=0 if name in {"p50", "max"} else 1,
        )
        for name in ("p50", "mean", "p99", "max")
    )
    behind = count(min(wait.waiting_most for _, wait, _ in rows), "commit")
    main = main_quorum(estimate.quorums)
    headline = [
        sentences.not_waiting(estimate),
        literal(estimate.sentence),
        *sentences.slower_commits(main.wait_ms, main.consequences),
        sentences.shortage(main.k, main.consequences.demand),
    ]
    engine = recorded_engine(run.clusters[0].engine)
    capacity = [
        not_measured(staging_command(engine, run.revealed.manager, run.replica_names)),
        *sentences.capacity(main.wait_ms, main.consequences, estimate.commits_per_s),
    ]
    return Document(
        name=run.run,
        sentence=" ".join(filter(None, headline)),
        judgements=[NOT_WAITING] if estimate.commits_wait is False else [],
        results=[
            *_protection(estimate),
            Result("Capacity", " ".join(capacity)),
            Result("Assumes", f"{run.assumed}."),
            Result("Lag", f"Up to {behind}. Promoting a lagging standby can lose far more."),
        ],
        table=Table(
            columns=[
                words("waiting for", [name for name, _, _ in rows]),
                *latencies,
                words("usually last", [last for _, _, last in rows], rank=2),
            ]
        ),
        warnings=[Caution(literal(text)) for text in (*run.notes, *estimate.warnings)],
    )


def _protection(estimate: Prices) -> Iterator[Result]:
    if estimate.commits_wait is False:
        yield Result(
            "Protection",
            "A failover can lose those commits. Look for `synchronous_commit = local` or `off` in "
            "the application, its connection options, its role and its database.",
        )
    elif estimate.commits_wait is None and main_quorum(estimate.quorums).consequences.is_current:
        yield Result("Protection", "Configured, but not observed.")


def conclude(estimate: Prices, **_: bool) -> tuple[ExitCode, str]:
    if estimate.commits_wait is False:
        return ExitCode.BREACHED, "Commits do not wait for the configured standbys."
    return ExitCode.OK, ""


RUN_TYPE: RunType[EstimateRun, Prices] = RunType(
    read=read,
    summarise=lambda run: run.estimate,
    document=document,
    files=lambda _, estimate: {"summary.json": to_json(estimate)},
    conclude=conclude,
    why_incomparable="an estimate, which has no trials to compare",
    why_unresumable="an estimate. To repeat it, use `quorumeter estimate`",
)
