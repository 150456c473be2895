"""The results of a sweep: ``summary.json``, its headline, and its exit code.

docs/reports.md explains each field of the file.
"""

from __future__ import annotations

import math
import shlex
from collections import Counter
from statistics import fmean
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from orchestration.analysis.links import same_links
from orchestration.engines.registry import ENGINES, KV, keeps_acknowledged, known
from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.findings import wording
from orchestration.findings.cells import Cell, RunVerdict, cells_of
from orchestration.findings.threshold_results import (
    RunResult,
    ThresholdResult,
    evaluate_all,
    finding,
    result_of,
)
from orchestration.findings.threshold_results import exit_code as of_thresholds
from orchestration.findings.validity import why_missing
from orchestration.findings.wording import listed, merge_similar
from orchestration.runs.records import WRITE
from orchestration.spec.limits import format_quorums
from orchestration.spec.links import as_option
from orchestration.text import count, decimals_for, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from orchestration.analysis.stats import Estimate
    from orchestration.runs.records import Manifest, Run, Stamp, TrialRow


SCHEMA = 2
NEXT = "On idle cores, this would show it:"


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a sweep; written as ``summary.json``."""

    schema: int = SCHEMA
    run: str
    engine: str
    followers: int
    seed: int | None
    ack: str
    verdict: RunVerdict
    result: RunResult | None
    status: str
    planned_trials: int | None
    trials_done: int
    missing: str | None
    title: str
    sentence: str
    next_command: str | None
    cells: list[Cell]
    thresholds: list[ThresholdResult]


def summarise(run: Run) -> Summary:
    manifest, rows = run.manifest, run.rows
    cells = cells_of(rows, manifest.ack)
    outcomes = evaluate_all(manifest.scenario.get("thresholds") or [], cells, rows)
    found = headline(run, cells)
    command = quiet_sweep(run, cells) if found.was_busy else None
    return Summary(
        run=manifest.run,
        engine=manifest.engine,
        followers=manifest.followers,
        seed=manifest.seed,
        ack=manifest.ack,
        verdict=_verdict(cells),
        result=result_of(outcomes),
        status=manifest.status,
        planned_trials=manifest.planned_trials,
        trials_done=len(rows),
        missing=wording.missing(run, _behind(rows)),
        title=found.title,
        sentence=f"{found.sentence} {NEXT} {command}" if command else found.sentence,
        next_command=command,
        cells=[replace(cell, cost_ms=None, disk_cost_ms=None) for cell in cells]
        if found.has_no_costs
        else cells,
        thresholds=outcomes,
    )


def _verdict(cells: Sequence[Cell]) -> RunVerdict:
    if any(cell.parity == "mismatch" for cell in cells):
        return "violated"
    return "valid" if any(cell.is_quotable for cell in cells) else "unknown"


def _behind(rows: Sequence[TrialRow]) -> str:
    """Return which ks have fewer trials than others, as a clause."""
    trials = Counter(row.k for row in rows)
    behind = [f"k={k}" for k in sorted(trials) if trials[k] < max(trials.values())]
    return f"with fewer of {', '.join(behind)} than of the others" if behind else ""


# --------------------------------------------------------------------------------------------------
# The headline of a sweep: what the main k costs, and what it protects against.

BUSY: Final[Mapping[Stamp, str]] = {
    "saturated": "the store fell behind the offered rate",
    "machine-bound": "nodes and load generator waited for a core",
    "generator-bound": "the load generator fell behind its schedule",
}


class Headline(NamedTuple):
    """The result of a sweep as the title of its chart, and as a sentence.

    Attributes:
        was_busy: Whether the same sweep on idle cores would show more.
        has_no_costs: Whether differences between the ks are due to the machine, not the quorum.
    """

    title: str
    sentence: str
    was_busy: bool = False
    has_no_costs: bool = False


def main_cell(cells: Sequence[Cell], manifest: Manifest) -> Cell | int | None:
    """Return the cell that the headline is about, or its k if that was not measured.

    This is k = ceil(n/2), which puts a write on a majority of the n + 1 nodes, else the largest k;
    with fsync, if that was measured. Its figures may be invalid: a headline about another k would
    answer another question.
    """
    planned = [] if manifest.status == "complete" else manifest.scenario.get("quorums") or []
    ks = {*planned, *(cell.k for cell in cells)}
    if not cells:
        return None
    majority = (manifest.followers + 1) // 2
    k = majority if majority in ks else max(ks)
    # Cells are sorted, with those of fsync last.
    return next((cell for cell in cells if (cell.k, cell.ack) == (k, cells[-1].ack)), k)


def headline(run: Run, cells: Sequence[Cell]) -> Headline:
    """Return what the main k costs over the smallest k, and what it protects against."""
    cell = main_cell(cells, run.manifest)
    if cell is None:
        title = "No trial was finished"
        return Headline(title, f"{title}, so the cost of a quorum is unknown.")
    if isinstance(cell, int):
        title = f"k={cell} was not measured"
        rest = "`quorumeter sweep --resume FOLDER` measures the rest"
        return Headline(title, f"{title} before the run ended: {rest}.")
    if hidden := hidden_cost(run.rows, cells, cell):
        return hidden
    if not cell.is_quotable:
        title = f"k={cell.k} has no valid response time"
        rest = "" if _was_busy(cell) else " Fix that, then run the sweep again."
        return Headline(title, f"{title}: {why_not(cell)}.{rest}", _was_busy(cell))
    title = _cost_in_words(cell)
    followers = next(row.followers for row in run.rows if cell.has(row))
    sentences = [f"{title}.", _protection(cell, followers, run.manifest.engine)]
    if disk := cell.disk_cost_ms and cell.disk_cost_ms.estimate("mean"):
        sentences.append(f"{_difference(f'At k={cell.k} the disk', disk, 'memory')}.")
    smallest = same_except_k(cells, cell)[0]
    if smallest.is_quotable or cell.cost_ms:
        return Headline(title, " ".join(sentences))
    sentences.insert(1, f"What it costs over k={smallest.k} is unknown: {why_not(smallest)}.")
    return Headline(title, " ".join(sentences), _was_busy(smallest))


def _was_busy(cell: Cell) -> bool:
    """Whether idle cores would have given the missing figures."""
    return cell.stamp != "invalid" and cell.headline_ok > 0


def why_not(cell: Cell) -> str:
    """Return why a cell has no valid mean, as a clause."""
    if cell.stamp != "ok":
        return BUSY.get(cell.stamp, cell.reason)
    return why_missing(cell.notes, "mean").details


def _cost_in_words(cell: Cell) -> str:
    """Return "k=3 costs +33.4 ms on average over k=0"."""
    found = cell.cost_ms and cell.cost_ms.estimate("mean")
    if not cell.cost_ms or not found:
        return f"k={cell.k} answers in {ms(cell.response_ms.mean or 0.0)} on average"
    return _difference(f"k={cell.k}", found, f"k={cell.cost_ms.against}")


def _difference(what: str, found: Estimate, base: str) -> str:
    """Return a cost as a clause; both ends of its interval if that includes zero."""
    size = ms(found.value, sign=True)
    if found.interval is None:
        return f"{what} took {size} on average over {base} in one trial, so without an interval"
    low, high = found.interval
    if low > 0:
        return f"{what} costs {size} on average over {base}"
    if high < 0:
        return f"{what} is {ms(-found.value)} quicker on average than {base}"
    decimals = decimals_for(found.interval)
    span = f"{fixed(low, decimals, sign=True)} and {fixed(high, decimals, sign=True)} ms"
    return f"{what} costs between {span} on average over {base}: not resolved"


def _protection(cell: Cell, followers: int, engine: str) -> str:
    """Return what a quorum protects against, and how many followers may be down."""
    if cell.k == 0:
        kept = "A write may be lost with the leader"
    elif not keeps_acknowledged(engine):
        kept = (
            f"Each write is on the leader and {count(cell.k, 'follower')}: it survives the loss of "
            "the leader if a node that has it leads next"
        )
    else:
        others = f" and {count(cell.k - 1, 'follower')}" if cell.k > 1 else ""
        while_ = "" if cell.ack == "fsync" else " while the others' memory lasts"
        kept = f"A write survives the loss of the leader{others}{while_}"
    if not followers:
        return f"{kept}."
    if spare := (known(engine) or KV).tolerated_failures(followers, cell.k):
        return f"{kept}; writes go on with up to {count(spare, 'follower')} down."
    return f"{kept}; writes stop while any follower is down."


# --------------------------------------------------------------------------------------------------
# The exit code of a sweep that was not stopped, and the reason if it is not 0.


def exit_code(summary: Summary, *, is_strict: bool = False) -> ExitCode:
    """Return the exit code for the findings.

    A violation comes before a breached threshold, and that before unknown results. With
    ``is_strict`` a cell that is not ok counts as unknown.
    """
    objectives = of_thresholds(summary.thresholds)
    if summary.verdict != "violated" and objectives is ExitCode.BREACHED:
        return ExitCode.BREACHED
    if is_strict and any(cell.stamp != "ok" for cell in summary.cells):
        objectives = ExitCode.UNKNOWN
    return OF_VERDICT[summary.verdict] or objectives


def conclude(summary: Summary, *, is_strict: bool = False) -> tuple[ExitCode, str]:
    code = exit_code(summary, is_strict=is_strict)
    return code, why_not_good(summary) if code is not ExitCode.OK else ""


def why_not_good(summary: Summary) -> str:
    """Return the worst reason why a run does not end with 0, in one sentence."""
    keys = [cell.key for cell in summary.cells]
    if differing := [cell.key for cell in summary.cells if cell.parity == "mismatch"]:
        return f"Replicas differ from the leader at {listed(differing, among=keys)}."
    for status in ("breached", "unknown", "unclear"):
        if found := [outcome for outcome in summary.thresholds if outcome.status == status]:
            joint = ", measured " if status == "breached" else ": "
            texts = "; ".join(f"{outcome.text}{joint}{finding(outcome)}" for outcome in found)
            return f"{count(len(found), 'threshold')} {status}: {texts}."
    reasons = merge_similar(
        (why_not(cell) if cell.stamp == "ok" else f"{cell.stamp}, {cell.reason}", cell.key)
        for cell in summary.cells
        if not cell.is_quotable
    )
    if not reasons:
        return summary.sentence
    texts = "; ".join(f"{listed(cells, among=keys)} ({why})" for why, cells in reasons.items())
    return f"No valid response time at {texts}."


# --------------------------------------------------------------------------------------------------
# Whether the machine hides what a quorum costs, and the sweep that would show it.
#
# A write takes the wait for its quorum plus the time that the machine needs. While cores are idle,
# the machine needs about the same time at every k, so two k differ by the wait for the quorum. But
# clients that send back to back keep the machine busy: then their number and the rate decide how
# long a write takes (Little's law), and two k differ in how busy the machine was.

# The share of the machine's highest rate that leaves cores idle. It is low, since a single request
# needs more processor time than one of many.
QUIET_SHARE: Final = 0.1
LEAST_RATE: Final = 30.0  # three MongoDB members keep two cores busy at 100/s
TRIALS: Final = 5
# A trial's p99 needs this many writes.
WRITES: Final = 1_000
LEAST_S: Final = 3


def same_except_k(cells: Sequence[Cell], about: Cell) -> list[Cell]:
    """Return the cells that differ from this one in nothing but k, by k."""
    return [cell for cell in cells if cell.key.at(about.k) == about.key]


def hidden_cost(rows: Sequence[TrialRow], cells: Sequence[Cell], about: Cell) -> Headline | None:
    """Return the headline if the machine hides the cost of this cell's k."""
    compared = same_except_k(cells, about)
    if len(compared) == 1:
        return None
    title = f"The machine hides what k={about.k} costs"
    has_waited = "machine-bound" in {compared[0].stamp, about.stamp}
    theory_ms, machine_ms = _parts(rows, compared)
    cost = about.cost_ms.estimate("mean") if about.cost_ms else None
    # The cost from a single trial has no interval, and is reported without one.
    low, high = (cost and cost.interval) or (math.inf, math.inf)
    # The machine made the difference if clients that send back to back waited for each other, or if
    # the larger k was quicker: waiting for more followers answers no write sooner.
    is_machines = (about.users or 0) > 1 or high < 0
    # Without link delays theory predicts no difference that could be hidden.
    is_unclear = low <= 0 < theory_ms
    if machine_ms <= theory_ms or not (has_waited or is_machines or is_unclear):
        is_unknown = has_waited and cost is None
        sentence = f"{title}: {BUSY['machine-bound']}."
        return Headline(title, sentence, was_busy=True) if is_unknown else None
    cause = f", as {count(about.users, 'client')} kept it busy" if about.users else ""
    cause = ", as no core was free" if has_waited else cause
    most = "at most " if any(cell.theory_ms.mean is None for cell in compared) else ""
    apart = f"{most}{ms(theory_ms)}" if theory_ms else "no difference"
    sentence = (
        f"{title}: theory predicts {apart} between k={compared[0].k} and k={compared[-1].k}, and a "
        f"write took {ms(machine_ms)} more than theory{cause}."
    )
    return Headline(title, sentence, was_busy=True, has_no_costs=is_machines)


def _parts(rows: Sequence[TrialRow], cells: Sequence[Cell]) -> tuple[float, float]:
    """Return the largest cost that theory allows, and the least that writes took beyond theory.

    Both are in ms, and 0 if nothing can be compared. Trials with invalid latencies count, too: they
    show that the machine was too busy.
    """
    lows, highs, beyond = [], [], []
    for cell in cells:
        trials = [row for row in rows if cell.has(row)]
        if (expected := _expected_ms(cell, trials[0])) is None:
            continue
        lows.append(expected[0])
        highs.append(expected[1])
        known = [mean for row in trials if (mean := row.response_ms.mean) is not None]
        if cell.stamp != "invalid" and known:
            beyond.append(fmean(known) - expected[1])
    return (max(highs) - min(lows), min(beyond)) if beyond else (0.0, 0.0)


def _expected_ms(cell: Cell, row: TrialRow) -> tuple[float, float] | None:
    """Return bounds of the mean wait for a quorum; None if unknown.

    Both are the theoretical mean if there is one, else the shortest and the longest link delay.
    """
    if (mean := cell.theory_ms.mean) is not None:
        return mean, mean
    if row.operation != WRITE or row.delay_ms is None:
        return None
    return row.delay_ms if cell.k else (0.0, 0.0)


def quiet_sweep(run: Run, cells: Sequence[Cell]) -> str:
    """Return a command that measures the same ks in an open loop with idle cores."""
    rate = _quiet_rate(run, cells)
    load = {"--rate": f"{rate:g}", "--duration": f"{max(LEAST_S, math.ceil(WRITES / rate))}"}
    options = [*_cluster(run, cells), *load.items(), ("--trials", str(TRIALS))]
    return shlex.join(["quorumeter", "sweep", *(word for option in options for word in option)])


def _cluster(run: Run, cells: Sequence[Cell]) -> Iterator[tuple[str, ...]]:
    """Yield the options for a cluster like the run's, with its ks."""
    row, kind = run.rows[0], run.manifest.engine
    engine = ENGINES.get(kind, KV)
    is_attached = wording.is_attached(run.manifest)
    if is_attached:
        yield "--attach", run.manifest.leader_url
    elif kind != "local":
        yield "--engine", kind
    if kind in {"local", engine.name} and engine.axis == "k" and not is_attached:
        yield "--followers", str(run.manifest.followers)
    if engine.axis == "size":
        yield "--size", ",".join(str(2 * k + 1) for k in sorted({cell.k for cell in cells}))
    else:
        yield "--k", format_quorums(cell.k for cell in cells)
    if engine.delay_ms and row.delay_ms and (row.delay_ms[1] or engine.is_own):
        yield "--delay", as_option(row.links or same_links(1, row.delay_ms))
        if row.delay_model != "independent" and not is_attached:
            yield "--delay-model", row.delay_model
    acks = list(dict.fromkeys(cell.ack for cell in cells))
    is_started = kind in {"local", engine.name} and not is_attached
    if is_started and acks != [next(iter(engine.acks))]:
        yield "--ack", ",".join(acks)
    for setting in run.manifest.scenario.get("settings") or ():
        yield "--set", setting
    if kind == "local" and run.manifest.scenario.get("is_pinned"):
        yield ("--pin",)


def _quiet_rate(run: Run, cells: Sequence[Cell]) -> float:
    """Return a tenth of the rate that would use all cores, at most the run's own.

    Without a record of processor time, it is a tenth of the highest achieved rate.
    """
    most = max((cell.achieved_rate or 0.0 for cell in cells), default=0.0)
    limits = [run.manifest.machine.get(name) for name in ("cores", "cpu_quota")]
    cores = min(filter(None, limits), default=None)
    used_us = [
        row.machine.store_cpu_us + row.machine.generator_cpu_us
        for row in run.rows
        if row.machine.store_cpu_us and row.machine.generator_cpu_us
    ]
    if cores and used_us:
        most = cores * 1e6 / fmean(used_us)
    quiet = max(LEAST_RATE, QUIET_SHARE * most // 10 * 10)
    return min([quiet, *(cell.rate for cell in cells if cell.rate)])
