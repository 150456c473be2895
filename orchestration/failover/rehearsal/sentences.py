"""What a rehearsal has shown, in words."""

from collections.abc import Iterator, Sequence
from typing import Final

from orchestration.engines.interface.engine import Engine
from orchestration.failover.drill import application_sentences
from orchestration.failover.drill.sentences import near_losses
from orchestration.failover.drill.summary import ApplicationResult
from orchestration.failover.rehearsal import write_sentences
from orchestration.failover.rehearsal.records import LINGER_S, Connections
from orchestration.failover.rehearsal.summary import FaultResult
from orchestration.report.document import Caution
from orchestration.report.markup import code
from orchestration.text import ABSENT, count, seconds, series, share

_READS: Final = {
    None: "",
    "stopped": ", and reads stopped too",
    "continued": ", but reads continued",
    "unknown": "; effect on reads unknown",
}


def headline(faults: Sequence[FaultResult]) -> str:
    drills = [fault.drill for fault in faults if fault.drill]
    sentences = [*dict.fromkeys(text for drill in drills for text in near_losses(drill))]
    sentences.append(_recovery(faults))
    if lost := sum(fault.lost for fault in faults):
        sentences.insert(0, f"The database lost {count(lost, 'acknowledged write')}.")
    if wrong_writes := write_sentences.headline(faults):
        sentences.insert(0, wrong_writes)
    for result, problem in (("breached", "was not met"), ("unknown", "could not be decided")):
        names = [
            fault.name
            for fault in faults
            if fault.drill and any(test.result == result for test in fault.requirements)
        ]
        if names:
            sentences.append(f"A requirement {problem} in {series(names)}.")
    return " ".join(sentences)


def finding(result: FaultResult) -> str:
    """Return the result of one fault, for its chart."""
    sentences = [
        f"Database down: {database_downtime(result)}.",
        f"Application down: {application_downtime(result)}.",
        f"The application's writes: {write_sentences.outcome(result)}.",
    ]
    if result.lost:
        sentences.insert(0, f"The database lost {count(result.lost, 'acknowledged write')}.")
    return " ".join(sentences)


def _recovery(faults: Sequence[FaultResult]) -> str:
    total = count(len(faults), "fault")
    undecided = [fault.name for fault in faults if fault.is_undecided]
    if len(undecided) == len(faults):
        return "The rehearsal is inconclusive."
    text = f"The application recovered from {len(faults) - len(undecided)} of {total}."
    if failed := sum(fault.has_failed for fault in faults):
        text = f"The application did not recover from {failed} of {total}."
    return f"{text} There is no result for {series(undecided)}." if undecided else text


def database_downtime(result: FaultResult) -> str:
    if result.downtime_s is None:
        return ABSENT
    return seconds(result.downtime_s) if result.downtime_s else "none"


def application_downtime(result: FaultResult) -> str:
    app = result.application
    if result.outcome == "not-tested":
        return "not tested"
    if result.outcome == "exited":
        if result.exited_processes:
            return f"{count(len(result.exited_processes), 'process')} exited"
        return f"exited with code {result.app_exit_code}"
    if result.outcome == "not-recovered":
        within = f" in the {result.waited_s:.0f} s after the outage" if result.waited_s else ""
        return f"did not recover{within}: {_remaining_trouble(result)}"
    if app is None or result.outcome == "inconclusive":
        least_s = app.downtime_at_least_s if app and not app.is_recovered else 0
        seen = f" (at least {seconds(least_s)})" if least_s else ""
        return f"inconclusive{seen}{_READS[result.reads]}"
    return _duration(app) + _READS[result.reads]


def _duration(app: ApplicationResult) -> str:
    """A frequent request shows its gap exactly, while a cold start lowers the interval's end."""
    most_s = app.downtime_at_most_s
    if most_s == 0:
        return "none"
    if most_s is not None and not (app.downtime_s or app.errors or app.unknown_responses):
        return f"none seen (at most {seconds(most_s)})"
    if most_s is None or not _is_one_gap(app):
        return application_sentences.downtime(app)
    if most_s - app.downtime_s > application_sentences.NOTICEABLE_S:
        return f"{seconds(app.downtime_s)} (at most {seconds(most_s)})"
    return seconds(app.downtime_s)


def _is_one_gap(app: ApplicationResult) -> bool:
    longest = app.kinds[0]
    has_relapses = any(kind.relapses for kind in app.kinds)
    return longest.is_frequent and longest.downtime_s > 0 and not has_relapses


def explain_ranges(faults: Sequence[FaultResult]) -> Iterator[Caution]:
    if any(map(_begins_below_outage, faults)):
        yield Caution(
            "The lower end of a range is how long requests were seen to fail. With few requests, "
            "that is less than the database's downtime.",
            mark="Note:",
        )


def _begins_below_outage(result: FaultResult) -> bool:
    """Whether the application's downtime is shown as a range that begins below the database's."""
    app = result.application
    if result.outcome != "recovered" or app is None or not application_sentences.is_range(app):
        return False
    return app.downtime_at_least_s < (result.downtime_s or 0) and not _is_one_gap(app)


def _remaining_trouble(result: FaultResult) -> str:
    if result.application and result.application.is_broken:
        return _troubled_requests(result.application)
    if result.is_still_rejected:
        return "the read-only server still rejects its writes"
    return "it no longer listens for notifications"


def _troubled_requests(app: ApplicationResult) -> str:
    if not (failing := app.kinds_in("failing")):
        first, *others = app.kinds_in("hanging")
        if app.hanging > 1:
            return f"{app.hanging:,} requests still hang"
        return "requests still hang" if others else f"{code(first.name)} still hangs"
    worst = max(failing, key=lambda kind: kind.failing_share or 0.0)
    verb = "fail" if worst.errors else "hang"
    name, affected = code(worst.name), share(worst.failing_share)
    if worst.failing_share == 1:
        text = f"every {name} {verb}s"
    elif down_s := worst.downtime_at_least_s:
        text = f"{name} was down for at least {seconds(down_s)}, and {affected} still {verb}"
    else:
        text = f"{affected} of {name} {verb}"
    others = [kind for kind in app.kinds_in("failing", "hanging") if kind is not worst]
    if len(others) == 1:
        text += f"; {code(others[0].name)} is affected too"
    elif others:
        text += f"; {len(others)} other requests are affected too"
    return text


def diagnosis(result: FaultResult, seen: Connections, engine: Engine, log: str) -> Caution:
    """Return what the address saw, and the likely fix. ``log`` has the application's output."""
    stranded = count(seen.stranded, "connection")
    if result.outcome == "recovered":
        stranded = f"Requests succeeded again, but {stranded}"
    old_server = "the read-only server"
    remedy = engine.read_only_remedy
    if result.fault == "dead-host":
        old_server, remedy = (
            "the dead host",
            f"Set {engine.dead_host_settings}. With a pooler, set it there.",
        )
    match result.diagnosis:
        case "exited":
            cause = "The application exited."
            if names := series(map(code, result.exited_processes)):
                cause = f"{names} exited, and nothing replaced it."
            remedy = f"Handle the errors of idle connections too. Its output is in {code(log)}."
        case "stayed-read-only" | "stayed-on-dead-host":
            cause = f"{stranded} stayed on {old_server}."
        case "left-late":
            cause = (
                f"{count(seen.lingering, 'connection')} stayed on {old_server} for more than "
                f"{LINGER_S:.0f} s after the failover."
            )
        case "no-reconnect":
            cause = f"The application opened no connection to the new {engine.leader_noun}."
            remedy = "Replace a connection after it has failed."
        case "reads-stopped":
            cause = (
                f"Reads stopped after {seconds(result.reads_stopped_after_s or 0)}, with "
                f"{count(seen.during, 'connection')} open."
            )
            remedy = (
                "Either waiting commits held all connections or workers, or the reads write too."
            )
        case _:
            cause = "No connection stayed on an old server."
            remedy = f"Look for the cause in {code(log)}."
    return Caution(cause, remedy, f"{result.name}:")
