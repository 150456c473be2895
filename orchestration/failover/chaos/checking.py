"""Checks the history of one cluster: its faults, its reads, and its final contents."""

from collections.abc import Mapping, Sequence
from copy import replace
from itertools import pairwise
from pathlib import Path

import numpy as np
from msgspec.structs import asdict

from orchestration.analysis.stats import NS_PER_MS
from orchestration.failover.chaos.campaign import (
    ClusterRun,
    FinalState,
    is_linearizability_guaranteed,
)
from orchestration.failover.chaos.results import (
    HISTORIES,
    SHOWN_AFTER_S,
    SHOWN_S,
    STEP_S,
    Contradiction,
    Part,
    Round,
)
from orchestration.histories.files import read_history, write_history
from orchestration.histories.judgment import Judgment, Model, judge, window
from orchestration.histories.operation import Kind, Operation, Outcome, Verdict
from orchestration.histories.sessions import SessionFindings, first_loss
from orchestration.load.contract.clients import ONCE
from orchestration.load.contract.plan import NS_PER_S

# At k = 0 a write that was acknowledged up to 50 ms ago may have reached no follower yet.
REPLICATION_NS = 50_000_000


class Writes:
    """The writes of a history as arrays; ``acked_ns`` is when they were acknowledged, ascending."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        writes = [operation for operation in operations if operation.is_write]
        self.start_ns = np.array([operation.start_ns for operation in writes], np.int64)
        self.end_ns = np.array([operation.end_ns or 0 for operation in writes], np.int64)
        is_ok = np.array([operation.is_ok for operation in writes], np.bool_)
        order = np.argsort(self.end_ns[is_ok])
        self.acked_ns = self.end_ns[is_ok][order]
        self._once_ns = {
            operation.key: operation.end_ns or 0
            for operation in writes
            if operation.is_ok and _is_written_once(operation)
        }
        self._took_ms = (self.acked_ns - self.start_ns[is_ok][order]) / NS_PER_MS

    def measure(self, round_: Round, healthy_since_ns: int = 0) -> Round:
        """Fill in the round's downtime, and the writes in flight and just before the fault.

        The rate is measured since the previous fault ended, often less than a second earlier.
        """
        began_ns = round_.began_ns
        until_ns = began_ns if round_.fault in {"crash", "wipe"} else round_.led_ns
        since_ns = began_ns if round_.k else began_ns - REPLICATION_NS
        acked = self.acked_ns
        first, last = np.searchsorted(acked, (began_ns, round_.whole_ns))
        gaps_ns = np.diff(acked[max(first - 1, 0) : last + 1])
        calm = acked[np.searchsorted(acked, healthy_since_ns) : first]
        return replace(
            round_,
            writes_per_s=round((calm.size - 1) * NS_PER_S / int(began_ns - calm[0]), 1)
            if calm.size
            else None,
            lost_late=sum(self._once_ns.get(key, 0) > round_.led_ns for key in round_.lost),
            in_flight=int(((self.start_ns < until_ns) & (self.end_ns > since_ns)).sum()),
            recent=int(first - np.searchsorted(acked, began_ns - NS_PER_S)),
            outage_ms=float(gaps_ns.max(initial=0) / NS_PER_MS),
        )

    def timeline(self, rounds: Sequence[Round], fault: str) -> list[float | None]:
        """Return the mean acknowledged writes/s around one type of fault, per `STEP_S`."""
        return [
            round(sum(map(len, step)) / len(step) / STEP_S, 1) if step else None
            for step in self._steps(rounds, fault)
        ]

    def response_ms(self, rounds: Sequence[Round], fault: str) -> dict[str, list[float | None]]:
        """Percentiles of the response times of the writes in `timeline`."""
        steps = [[ms for times in step for ms in times] for step in self._steps(rounds, fault)]
        return {
            f"p{percent}": [
                round(float(np.percentile(step, percent)), 2) if step else None for step in steps
            ]
            for percent in (50, 95, 99)
        }

    def _steps(self, rounds: Sequence[Round], fault: str) -> list[list[list[float]]]:
        """For each step and each fault of a type, the latencies of the writes acknowledged then.

        A fault counts until the next one: if all are followed within 4 s, later steps are empty.
        """
        shown = [round_ for round_ in rounds if round_.fault == fault and not round_.is_interrupted]
        promotion_s = max(round_.led_ns - round_.began_ns for round_ in shown) / NS_PER_S
        until_s = max(SHOWN_S[1], promotion_s + SHOWN_AFTER_S)
        edges = np.round(np.arange(SHOWN_S[0], until_s, STEP_S) * NS_PER_S).astype(np.int64)
        last_ns = int(self.acked_ns[-1]) if self.acked_ns.size else 0
        ends_ns = [round_.began_ns for round_ in rounds[1:]] + [last_ns]
        return [
            [
                self._took_ms[slice(*self.acked_ns.searchsorted(round_.began_ns + step))].tolist()
                for round_, end_ns in zip(rounds, ends_ns, strict=True)
                if round_.fault == fault
                and not round_.is_interrupted
                and round_.began_ns + step[1] <= end_ns
            ]
            for step in map(np.array, pairwise(edges))
        ]


def judge_part(
    cluster_run: ClusterRun,
    rounds: Sequence[Round],
    histories: Sequence[str],
    state: FinalState | None,
) -> tuple[list[Round], Part]:
    """Check the history of one cluster, and merge it into one file.

    Args:
        histories: the files that its clients wrote; they are removed.
        state: after the last write; None if the clients were killed before they finished.
    """
    operations = [operation for path in histories for operation in read_history(Path(path))]
    operations.sort(key=lambda operation: operation.start_ns)
    final = [] if state is None else _final_reads(operations, state.contents)
    is_linearizable = is_linearizability_guaranteed(cluster_run.plan, cluster_run.k)
    judgment = judge(
        [*operations, *final], Model.LINEARIZABLE if is_linearizable else Model.SESSION
    )
    writes = Writes(operations)
    rounds = _with_final_losses(rounds, judgment.endings.lost)
    rounds = [
        *map(writes.measure, rounds, [0, *(round_.whole_ns for round_ in rounds)], strict=False)
    ]
    name = f"{HISTORIES}/{cluster_run.name}.jsonl.gz"
    write_history(cluster_run.run.path / name, [*operations, *final])
    for path in histories:
        Path(path).unlink()
    attributed = {key for round_ in rounds for key in round_.lost}
    findings = judgment.findings
    witness = judgment.contradiction
    verdict = Verdict.VIOLATED if witness else findings.verdict
    reason = witness.sentence if witness else ""
    if state is None:
        # Killed clients did not record all writes, so a correct read could look like a violation.
        verdict, reason, witness = Verdict.UNKNOWN, "the history is incomplete", None
    fault_types = dict.fromkeys(round_.fault for round_ in rounds if not round_.is_interrupted)
    part = Part(
        part=cluster_run.part,
        k=cluster_run.k,
        seed=cluster_run.plan.seed,
        history=name,
        operations=len(operations),
        acknowledged=sum(
            operation.is_ok and operation.is_write and _is_written_once(operation)
            for operation in operations
        ),
        lost_unseen=[
            str(operation.key)
            for operation in judgment.endings.lost
            if operation.key not in attributed
        ],
        model="linearizable" if is_linearizable else "session",
        verdict=verdict,
        reason=reason,
        witness=[asdict(operation) for operation in witness.operations] if witness else [],
        reads=findings.reads,
        stale=findings.stale if isinstance(findings, SessionFindings) else None,
        contradiction=_contradiction([*operations, *final], judgment)
        if state is not None
        else None,
        replicas=state.replicas if state is not None else "error",
        unknown=sum(
            operation.is_write and operation.outcome is Outcome.UNKNOWN for operation in operations
        ),
        timeline={fault: writes.timeline(rounds, fault) for fault in fault_types},
        response_ms={fault: writes.response_ms(rounds, fault) for fault in fault_types},
    )
    return rounds, part


def _with_final_losses(rounds: Sequence[Round], lost: Sequence[Operation]) -> Sequence[Round]:
    """Attribute to an interrupted fault the losses that only the final reads have found.

    A write that was acknowledged before the previous fault may have been lost by any later one,
    and so stays unattributed.
    """
    if not rounds or not rounds[-1].is_interrupted:
        return rounds
    *complete, interrupted = rounds
    attributed = {key for earlier in complete for key in earlier.lost}
    since_ns = complete[-1].began_ns if complete else 0
    keys = [str(op.key) for op in lost if op.key not in attributed and op.done_by_ns > since_ns]
    return [*complete, replace(interrupted, lost=keys)]


def _contradiction(operations: Sequence[Operation], judgment: Judgment) -> Contradiction | None:
    """Return the operations that show the first lost write, or else a contradiction of reads."""
    witness = first_loss(operations, judgment.endings) or judgment.contradiction
    if witness is None:
        return None
    return Contradiction(
        sentence=witness.sentence,
        witness=list(witness.operations),
        operations=window(operations, witness.operations),
    )


def _is_written_once(operation: Operation) -> bool:
    """Whether its key is written only once: then no later write hides a loss."""
    return str(operation.key).startswith(ONCE)


def _final_reads(operations: Sequence[Operation], contents: Mapping[str, str]) -> list[Operation]:
    """A read of each key that is written once, as if a client had made it at the end."""
    end_ns = (
        max((operation.end_ns or operation.start_ns for operation in operations), default=0) + 1
    )
    keys = dict.fromkeys(
        str(operation.key)
        for operation in operations
        if operation.is_write and _is_written_once(operation)
    )
    return [
        Operation(
            process="final",
            kind=Kind.READ,
            outcome=Outcome.OK,
            start_ns=end_ns,
            end_ns=end_ns,
            key=key,
            value=contents.get(key),
            is_final=True,
        )
        for key in keys
    ]
