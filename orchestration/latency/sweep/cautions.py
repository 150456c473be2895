"""The warnings of a sweep, one for each cause, and its status."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestration.analysis.stats import STATISTICS
from orchestration.engines.base.local_target import is_on_this_machine
from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.records.run import Run
from orchestration.latency.results import blocks, causes, marks, wording
from orchestration.latency.results.configurations import Configuration, measured_ms
from orchestration.latency.results.figure import TOO_HIGH, TOO_LOW, UNRELIABLE, Figure
from orchestration.latency.results.incidents import (
    application_warnings,
    incidents,
    often_failing,
    uncounted_trial,
)
from orchestration.latency.results.wording import labeled
from orchestration.latency.sweep.headline import where_found
from orchestration.latency.sweep.next_command import has_fault, suggest
from orchestration.latency.sweep.outcome import Outcome, Status
from orchestration.latency.sweep.results import Summary, protection_in
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.load.contract.silences import SHORTEST_STALL_MS
from orchestration.report.document import Caution, Judgement
from orchestration.report.markup import literal
from orchestration.report.suggestion import Suggestion
from orchestration.text import count, series

# These notes describe the method, not a problem, so they appear only in the diagnostics.
METHOD_NOTES: Final = frozenset({Code.NO_MODEL, Code.CONTENTION_UNKNOWN})
# The parity line has these.
REPLICA_NOTES: Final = frozenset(
    {Code.KEYS_DIFFER, Code.REPLICA_DIFFERS, Code.REPLICA_BEHIND, Code.REPLICA_UNCHECKED}
)
# The usual remedies of these reasons are guesses, which give way to that of the measured cause.
GUESSED: Final = (
    Code.CPU_CONTENTION,
    Code.BACKLOG,
    Code.LAG_SHARE,
    Code.GENERATOR_CPU,
    Code.LOAD_NOT_DELIVERED,
)
# A read that takes more than this share of the longest catch-up time misses many stale copies.
LATE_SHARE: Final = 0.25
REASONS: Final[Mapping[Status, str]] = {
    Status.REPLICAS_DIFFER: "the replicas differ",
    Status.TRUNCATED: "truncated records",
    Status.FOLLOWER_MISSING: "a {follower} was missing",
    Status.OVERLOAD: "rate not sustained at {where}",
    Status.REQUESTS_FAILED: "requests failed at {where}",
    Status.NO_RESULT: "no valid result",
    Status.NO_WAIT: "no wait for the quorum",
    Status.BACKLOG: "growing backlog at {where}",
    Status.FULL_MACHINE: "overloaded CPUs at {where}",
    Status.INVALID_TRIAL: "invalid trial at {where}",
    Status.OWN_CHECK: "a check of the locustfile failed at {where}",
    Status.TOO_FEW_REQUESTS: "too few requests",
    Status.ERROR: "stopped by an error",
    Status.UNCLEAR_WAIT: "noise hides the wait for the quorum",
    Status.NOISY: "noise between trials",
    Status.MARKED: "marked mean at {where}",
    Status.BUSY_MACHINE: "busy machine",
    Status.VALID: "",
}


def badge(outcome: Outcome) -> Judgement:
    manifest = outcome.sweep.run.manifest
    follower = wording.engine_of(manifest).follower_noun
    reason = REASONS[outcome.status].format(where=where_found(outcome), follower=follower)
    return blocks.badge(outcome.conclusion, reason, manifest.status)


def cautions(run: Run, summary: Summary, configurations: Sequence[Configuration]) -> list[Caution]:
    """Return the warnings; the last one introduces the next command, if there is one."""
    warnings = [
        *_risks(run, summary),
        *_notes(run, configurations, summary),
        *_conditions(run, configurations, summary),
        *_marks(run, configurations, summary),
    ]
    if summary.missing:
        warnings = [Caution(summary.missing), *uncounted_trial(run), *warnings]
    return Suggestion(summary.advice).after(warnings)


def _risks(run: Run, summary: Summary) -> Iterator[Caution]:
    """Yield those parts of the guarantees that warn of data loss or of blocked writes."""
    if (protection := protection_in(summary.outcome)) is None:
        return
    has_others = run.manifest.left_out_names or any(
        row.quorum_setting and row.quorum_setting.others for row in run.rows
    )
    if has_others or not summary.main_k:
        yield Caution(protection.durability, mark="Durability:")
    if protection.has_too_few_followers:
        yield Caution(protection.availability, mark="Availability:")
    for text in protection.zone_warnings:
        yield Caution(text, mark="Warning:")


def causes_of_marks(
    run: Run, configurations: Sequence[Configuration], summary: Summary
) -> list[Caution]:
    """Return one note per cause, whether or not it affects the answer."""
    values: list[tuple[str, Figure | None]] = []
    for label, configuration in labeled(configurations):
        values += [(label, figure) for figure in measured_ms(configuration).values()]
        if run.manifest.custom or configuration.k == summary.main_k:
            requests = configuration.operations.values()
            values += [(label, request.shown_ms.get("mean")) for request in requests]
    return marks.cautions(values, run.manifest.engine, remedied=GUESSED)


def _marks(
    run: Run, configurations: Sequence[Configuration], summary: Summary
) -> Iterator[Caution]:
    warnings = causes_of_marks(run, configurations, summary)
    undecided = {
        check.k
        for outcome in summary.thresholds
        for check in outcome.checks
        if check.status == "unknown" and check.figure and check.figure.mark not in {"", TOO_LOW}
    }
    doubtful = summary.outcome.at(Status.MARKED)
    doubtful += [each for each in configurations if each.k in undecided]
    if warnings and doubtful:
        if causes.were_others_running(run.rows, run.manifest.machine):
            yield Caution("Other programs used much of the CPU time.")
        yield from warnings
        # The main result needs no remedy then, so the report does not end with a command.
        curable = [
            each for each in doubtful if each.status != "invalid" and not often_failing(each)
        ]
        if curable and not summary.advice and not has_fault(run):
            yield Caution(suggest(run, configurations).as_sentences(), mark="Note:")
    else:
        yield from dict.fromkeys(
            marks.BUSY_MACHINE if each.mark == TOO_HIGH else each for each in warnings
        )
    if summary.outcome.has(Status.BUSY_MACHINE):
        yield Caution("These differences reflect a busy machine, not the quorum.", mark=UNRELIABLE)


def _notes(
    run: Run, configurations: Sequence[Configuration], summary: Summary
) -> Iterator[Caution]:
    """Yield the problems that no mark explains, such as a configuration without any latency."""
    keys = [configuration.key for configuration in configurations]
    for reason, named in merge_reasons(
        (note.reason, configuration.key)
        for configuration in configurations
        for note in configuration.remarks
        if note.reason.code not in METHOD_NOTES | REPLICA_NOTES
        and not (note.missing and configuration.shown_ms)
    ):
        why = literal(reason.describe(run.manifest.engine).removesuffix("."))
        yield Caution(f"At {wording.listed(named, among=keys)}, {why}.", reason.remedy)
    measured = [
        measured_ms(configuration)
        for configuration in configurations
        if configuration.shown_ms and configuration.status != "invalid"
    ]
    lacking = [name for name in STATISTICS if any(name not in shown for shown in measured)]
    if lacking and not summary.advice:  # longer trials of a distorted run would not help
        length = "TOTAL_WRITES" if run.manifest.settings.workload == "seed" else "--duration"
        yield Caution(f"There are too few samples for {lacking[0]}.", f"Increase {length}.")


def _unseen_stalls(summary: Summary) -> Iterator[Caution]:
    """Explain a withheld pass if no stall was long enough to be reported."""
    if any(each.stalls_ms for each in summary.configurations):
        return
    reason = Reason(Code.STALL_LEFT_OUT)
    checks = [check for threshold in summary.thresholds for check in threshold.checks]
    if any(check.figure and reason in check.figure.reasons for check in checks):
        yield Caution(
            "Some requests took far longer than usual. If those were stalls, the closed loop has "
            "left out requests that could breach the limit.",
            "To decide the limit, pass --rate.",
        )


def _slow_catch_up(configurations: Sequence[Configuration]) -> Iterator[Caution]:
    """A follower that recovers before the replica check leaves no other trace."""
    slow = [
        each.key
        for each in configurations
        if each.catch_up_ms
        and each.catch_up_ms.is_valid
        and each.theory_catch_up_ms is not None
        and each.catch_up_ms.value > 2 * each.theory_catch_up_ms + SHORTEST_STALL_MS
    ]
    if slow:
        where = wording.listed(slow, among=[each.key for each in configurations])
        yield Caution(
            f"At {where}, the catch-up time is far longer than the link delays explain. A follower "
            "was slow, or briefly partitioned."
        )


def _late_read(run: Run) -> Iterator[Caution]:
    read_ms = max((row.last_write.after_ms for row in run.rows if row.last_write), default=0.0)
    catch_up_ms = max((row.catch_up_ms or 0.0 for row in run.rows), default=0.0)
    if catch_up_ms and read_ms > LATE_SHARE * catch_up_ms:
        yield Caution(
            "Followers were catching up while they were read, so more copies may have differed "
            "right after the last write.",
            "Use a longer --delay.",
        )


def _conditions(
    run: Run, configurations: Sequence[Configuration], summary: Summary
) -> Iterator[Caution]:
    manifest = run.manifest
    is_attached = wording.is_attached(run.manifest)
    yield from marks.origin_notes(each.shown_ms.get("mean") for each in configurations)
    yield from map(Caution, wording.server_warnings(run))
    yield from incidents(run, configurations)
    yield from _unseen_stalls(summary)
    yield from _slow_catch_up(configurations)
    yield from _late_read(run)
    yield from application_warnings(run)
    if exit_codes := sorted({row.own_exit_code for row in run.rows} - {0}):
        trials = count(sum(bool(row.own_exit_code) for row in run.rows), "trial")
        yield Caution(
            f"The locustfile set exit code {series([*map(str, exit_codes)], 'or')} in {trials}.",
            'To test a limit without the warm-up, use --threshold instead, such as "errors<1%".',
        )
    if any(OTHER_REQUESTS in configuration.operations for configuration in configurations):
        yield Caution(f"Rare names count as {OTHER_REQUESTS}.", "Group them with Locust's `name=`.")
    codes = {note.reason.code for configuration in configurations for note in configuration.remarks}
    if is_attached and Code.CONTENTION_UNKNOWN in codes and is_on_this_machine(manifest.leader_url):
        yield Caution(
            "The cluster is on this machine, so unmeasured CPU contention may add latency.",
            "To rule that out, measure a cluster on another machine.",
        )
    has_quorum = any(configuration.k for configuration in configurations)
    if has_quorum and not is_attached and all(row.delay_ms == (0, 0) for row in run.rows):
        yield Caution("No network delay was simulated.", "" if summary.advice else "Try --delay.")
