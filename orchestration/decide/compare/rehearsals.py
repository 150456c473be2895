"""Compares two rehearsals, fault by fault.

A failure to recover need not repeat to count. A downtime was measured only once, so a large
difference in it is unclear, as in `drill_results`.
"""

from itertools import product
from pathlib import Path
from typing import Final

import msgspec

from orchestration.config.fault_names import shown_name
from orchestration.config.rehearsal import MEANINGS, Fault
from orchestration.decide.compare.drill_results import Margin, Verdict
from orchestration.decide.compare.drills import DEFAULT_MARGIN_PERCENT, TONES, names_of
from orchestration.decide.compare.report import NAME
from orchestration.decide.conditions import of_rehearsal
from orchestration.errors import ExitCode
from orchestration.failover.rehearsal import records, results, sentences, write_sentences
from orchestration.failover.rehearsal.summary import FaultResult, Outcome, RehearsalSummary
from orchestration.report.document import Caution, Document, Result, Table, words
from orchestration.report.markup import literal
from orchestration.text import count, series

# A client repeats an unanswered connection request only after 1 or 2 s.
RESOLUTION_S: Final = 2.0
# These conditions may differ. The application is what is tested, and each fault has its own row.
FREE: Final = frozenset({"app", "host", "faults"})


class FaultComparison(msgspec.Struct, frozen=True, kw_only=True):
    """One fault in two rehearsals.

    Attributes:
        base, new: its outcome in each.
    """

    fault: Fault
    base: Outcome
    new: Outcome
    verdict: Verdict

    @property
    def name(self) -> str:
        """The fault's name in text for users."""
        return shown_name(self.fault)


class RehearsalComparison(msgspec.Struct, frozen=True, kw_only=True):
    """What changed between two rehearsals; written as ``comparison.json``.

    Attributes:
        kind: ``rehearsal``.
        base, new, sentence, margin_percent, differences: as for two sweeps.
    """

    schema: int = 1
    kind: str = "rehearsal"
    base: str
    new: str
    sentence: str
    margin_percent: float
    faults: list[FaultComparison]
    differences: list[str]

    @property
    def exit_code(self) -> ExitCode:
        verdicts = {fault.verdict for fault in self.faults}
        if "worse" in verdicts:
            return ExitCode.BREACHED
        return ExitCode.UNKNOWN if verdicts & {"unclear", "unknown"} else ExitCode.OK


def compare(
    base_dir: Path, new_dir: Path, margin_percent: float | None
) -> tuple[RehearsalComparison, Document]:
    runs = {"BASE": records.read(base_dir), "NEW": records.read(new_dir)}
    base, new = map(results.summarise, runs.values())
    margin_percent = DEFAULT_MARGIN_PERCENT if margin_percent is None else margin_percent
    pairs = [
        (_result(base, fault), _result(new, fault))
        for fault in MEANINGS
        if base.of(fault) or new.of(fault)
    ]
    faults = [
        FaultComparison(
            fault=before.fault,
            base=before.outcome,
            new=after.outcome,
            verdict=judge(before, after, Margin(margin_percent, RESOLUTION_S)),
        )
        for before, after in pairs
    ]
    of_base, of_new = (of_rehearsal(run.manifest) for run in runs.values())
    differences = of_base.differences(of_new, FREE)
    comparison = RehearsalComparison(
        base=base.run,
        new=new.run,
        sentence=_headline(faults, new),
        margin_percent=margin_percent,
        faults=faults,
        differences=names_of(differences),
    )
    labels = series(difference.label for difference in differences)
    warning = Caution(f"The rehearsals differ in their {labels}.")
    return comparison, Document(
        name=NAME,
        sentence=comparison.sentence,
        results=[
            Result(side, literal(run.manifest.label or run.manifest.run))
            for side, run in runs.items()
        ],
        table=Table(
            look="words",
            columns=[
                words("fault", [fault.name for fault in faults], is_key=True),
                words("down in BASE", [_text(before) for before, _ in pairs]),
                words("down in NEW", [_text(after) for _, after in pairs]),
                words("verdict", [fault.verdict for fault in faults], tones=TONES),
            ],
        ),
        warnings=[warning] if comparison.differences else [],
        footnote=f"BASE: {base.run}\nNEW: {new.run}",
    )


def judge(base: FaultResult, new: FaultResult, margin: Margin) -> Verdict:
    """Return the verdict on one fault. A failure that only NEW had comes first.

    The verdict is ``unknown`` if a rehearsal has no result, or if their counts of lost or
    duplicated writes cannot be compared. It is ``unclear`` in these cases:

    - The downtime rose by more than ``--margin`` plus 2 s.
    - The number of lost or duplicated writes rose by more than ``--margin`` plus 2.
    - Reads continued in BASE, but NEW did not show whether they continue.
    - Only NEW kept connections to an old server.
    """
    if _has_new_failure(new, base):
        return "worse"
    if base.is_undecided or new.is_undecided or _has_incomparable_writes(base, new):
        return "unknown"
    is_much_worse = _is_slower(new, base, margin) or _has_more_wrong_writes(new, base, margin)
    if is_much_worse or (base.reads, new.reads) == ("continued", "unknown"):
        return "unclear"
    if base.outcome == "recovered" and _keeps_old_server(new) and not _keeps_old_server(base):
        return "unclear"
    return "better" if _has_new_failure(base, new) else "similar"


def _has_incomparable_writes(base: FaultResult, new: FaultResult) -> bool:
    """Whether only BASE has counted lost or duplicated writes, or only NEW has and found some."""
    counts = _write_counts(base, new)
    return any(in_new if in_base is None else in_new is None for in_base, in_new in counts)


def _write_counts(first: FaultResult, second: FaultResult) -> list[tuple[int | None, int | None]]:
    """Pair the sums, and the counts of each kind, because a sum can be unknown or partial."""
    counts = [(first.app_lost, second.app_lost), (first.app_duplicates, second.app_duplicates)]
    for one, other in product(first.writes, second.writes):
        if one.request == other.request:
            counts.append((one.lost, other.lost))
            counts.append((one.wholly_lost, other.wholly_lost))
            counts.append((first.duplicates_of(one), second.duplicates_of(other)))
    return counts


def _has_new_failure(result: FaultResult, other: FaultResult) -> bool:
    if any(number and others == 0 for number, others in _write_counts(result, other)):
        return True
    if result.unprotected_writes and not other.unprotected_writes:
        return other.outcome == "recovered"
    if result.lost and not other.lost:
        return other.outcome != "not-tested"
    if other.outcome != "recovered":
        return False
    return result.has_failed or (result.reads == "stopped" and other.reads in {None, "continued"})


def _has_more_wrong_writes(new: FaultResult, base: FaultResult, margin: Margin) -> bool:
    counts = [
        (base.lost, new.lost),
        (base.app_lost, new.app_lost),
        (base.app_duplicates, new.app_duplicates),
    ]
    return any(before and after and after > margin.above(before) for before, after in counts)


def _keeps_old_server(result: FaultResult) -> bool:
    connections = result.connections
    return connections is not None and bool(connections.lingering or connections.stranded)


def _is_slower(new: FaultResult, base: FaultResult, margin: Margin) -> bool:
    before, after = base.application, new.application
    if before is None or after is None or before.downtime_at_most_s is None:
        return False
    return after.downtime_at_most_s is None or after.downtime_s > margin.above(
        before.downtime_at_most_s
    )


def _result(summary: RehearsalSummary, fault: Fault) -> FaultResult:
    return summary.of(fault) or FaultResult(fault=fault, outcome="not-tested")


def _text(result: FaultResult) -> str:
    text = sentences.application_downtime(result)
    if result.outcome == "not-recovered":
        text = "did not recover"
    if result.has_wrong_writes or result.unprotected_writes:
        text += f"; {write_sentences.outcome(result)}"
    return f"{text}; {count(result.lost, 'write')} lost" if result.lost else text


def _headline(faults: list[FaultComparison], new: RehearsalSummary) -> str:
    openings = {
        "worse": "NEW is worse in",
        "better": "NEW is better in",
        "unclear": "NEW may be worse in",
        "unknown": "The rehearsals cannot be compared in",
    }
    parts = [
        f"{opening} {series(names)}."
        for verdict, opening in openings.items()
        if (names := [fault.name for fault in faults if fault.verdict == verdict])
    ]
    if not parts:
        parts.append("NEW is no worse than BASE in any fault.")
    if failed := [fault.name for fault in new.faults if fault.has_failed]:
        parts.append(f"In NEW, the application did not recover from {series(failed)}.")
    if wrong := [
        fault.name for fault in new.faults if fault.app_wholly_lost or fault.app_duplicates
    ]:
        parts.append(f"In NEW, the application lost or duplicated writes in {series(wrong)}.")
    if partly := [fault.name for fault in new.faults if fault.app_partly_stored]:
        parts.append(f"In NEW, writes were only partly stored in {series(partly)}.")
    if unprotected := [fault.name for fault in new.faults if fault.unprotected_writes]:
        parts.append(f"In NEW, writes were acknowledged without a quorum in {series(unprotected)}.")
    if losing := [fault.name for fault in new.faults if fault.lost]:
        parts.append(f"In NEW, the database lost writes in {series(losing)}.")
    return " ".join(parts)
