"""The results of a drill in words."""

import re
import statistics
from collections.abc import Collection, Iterator, Mapping
from enum import Enum
from typing import Final

from orchestration.engines.interface.probe import Symptom
from orchestration.failover.drill import application_sentences
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.analysis.delays import LOGINS, OPEN_CONNECTIONS
from orchestration.failover.drill.records import NS_PER_S, DrillPlan
from orchestration.failover.drill.summary import (
    UNOBSERVED,
    DrillSummary,
    OutageResult,
    ReaderResult,
    RequirementResult,
)
from orchestration.failover.drill.timing import MAX_SPLIT_BRAIN_NS
from orchestration.report.document import Caution
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, fixed, ms, seconds, share

SYMPTOMS: Final[dict[str, str]] = {
    Symptom.REFUSED: "refused",
    Symptom.TIMED_OUT: "timed out",
    Symptom.READ_ONLY: "read-only",
    Symptom.NO_REPLICAS: "NOREPLICAS errors",
    Symptom.ERROR: "other errors",
    UNOBSERVED: "not observed",
}
_DELAYS: Final[dict[str, str]] = {
    LOGINS: "New connections failed",
    OPEN_CONNECTIONS: "Open connections stayed on a read-only or silent server",
}


class Topic(Enum):
    """A line of the results. The value is its label."""

    DOWNTIME = "Downtime (RTO)"
    LOSS = "Data loss (RPO)"
    APP_DOWNTIME = "App downtime"
    APP_ERRORS = "App errors"
    STALE = "Stale reads"
    VISIBLE = "Visible after"


TOPIC_OF_QUANTITY: Final = {
    "downtime": Topic.DOWNTIME,
    "lost": Topic.LOSS,
    "rpo": Topic.LOSS,
    "app_downtime": Topic.APP_DOWNTIME,
    "app_errors": Topic.APP_ERRORS,
    "stale": Topic.STALE,
    "visible": Topic.VISIBLE,
}


def short_name(server: str, other: str, addresses: Mapping[str, str]) -> str:
    """Return a server's address, or its whole name if ``other`` has the same address."""
    address, of_other = (addresses.get(name) or _abbreviated(name) for name in (server, other))
    return server if address == of_other else address


def _abbreviated(name: str) -> str:
    """Shorten "ADDRESS started TIME" and "ADDRESS, server_id ID", for display only."""
    return re.split(r" started |, server_id ", name)[0]


def measured_value(test: RequirementResult, summary: DrillSummary) -> str:
    def text(value: float) -> str:
        match test.quantity:
            case "stale":
                return share(value / 100)
            case "visible":
                return ms(value)
            case "lost" | "app_errors" | "app_lost" | "app_duplicates":
                return fixed(value, 0)
            case _:
                return seconds(value / 1_000)

    if test.value is None:
        return "nothing"
    if test.quantity in {"lost", "rpo"} and not summary.is_verified:
        return f"{text(test.value)} so far"
    least = text(test.value if test.at_least is None else test.at_least)
    if test.at_most is None:
        return f"at least {least}"
    most = text(test.at_most)
    return least if least == most else f"{least} to {most}"


def is_split_brain_open(outage: OutageResult, duration_s: float) -> bool:
    """Whether the old server still acknowledged writes when the drill stopped following it."""
    watched_s = min(MAX_SPLIT_BRAIN_NS / NS_PER_S, duration_s - outage.end_s)
    return outage.split_brain_s > max(watched_s - 1, 0)


def headline(summary: DrillSummary) -> str:
    return " ".join([*near_losses(summary), _main_headline(summary)])


def near_losses(summary: DrillSummary) -> Iterator[str]:
    """Yield what violates the database's promise, although the final check does not show it."""
    if summary.has_split_brain and not summary.lost:
        yield "Two servers acknowledged writes at the same time."
    if summary.reappeared:
        yield f"The database lacked {count(summary.reappeared, 'acknowledged write')} for a time."


def _main_headline(summary: DrillSummary) -> str:
    outages = summary.outages
    application = ""
    if summary.application and summary.has_fault:
        application = application_sentences.headline(summary.application, summary)
    if summary.lost:
        lead = (
            "The database lost" if summary.is_verified else "A check during the drill did not find"
        )
        lost = count(summary.lost, "acknowledged write")
        return (
            f"{lead} {lost}{_client_setting(summary)}{_lost_span(summary)}. {application}".rstrip()
        )
    if outages and not outages[-1].is_over:
        return f"Writes had not resumed after {seconds(outages[-1].downtime_s)}."
    if not application:
        return _database_headline(summary)
    if summary.is_verified:
        return f"{application} {_none_lost(summary)}; the application's writes were not checked."
    return application


def _database_headline(summary: DrillSummary) -> str:
    if summary.doubts:
        return "The drill is inconclusive."
    if summary.reader and not summary.has_fault:
        return reader_headline(summary.reader)
    if not summary.outages:
        return f"Writes continued without an outage. {_none_lost(summary)}."
    longest = seconds(max(outage.downtime_s for outage in summary.outages))
    if len(summary.outages) > 1:
        longest = f"up to {longest}"
    change = "" if summary.failovers or summary.possible_failovers else ", without a failover"
    return (
        f"Writes were down for {longest}{change}. {_none_lost(summary)}. "
        "Your application may take longer to recover."
    )


def _none_lost(summary: DrillSummary) -> str:
    return f"None of the drill's writes{_client_setting(summary)} was lost"


def reader_headline(reader: ReaderResult) -> str:
    if reader.p50_ms is None:
        return "The reader never saw most writes."
    return f"The reader saw half of the writes within {ms(reader.p50_ms)}."


def _client_setting(summary: DrillSummary) -> str:
    return f" ({literal(summary.client_setting)})" if summary.client_setting else ""


def main_results(summary: DrillSummary, plan: DrillPlan) -> dict[Topic, str]:
    results = {}
    if summary.outages or summary.lost or summary.doubts or not plan.is_about_reads:
        results = {Topic.DOWNTIME: _downtime(summary), Topic.LOSS: _loss(summary)}
    if (app := summary.application) and summary.has_fault:
        results[Topic.APP_DOWNTIME] = application_sentences.downtime(app)
        results[Topic.APP_ERRORS] = application_sentences.errors(app)
    if (reader := summary.reader) and reader.writes:
        p50, p99 = (
            "unknown" if time is None else ms(time) for time in (reader.p50_ms, reader.p99_ms)
        )
        results[Topic.STALE] = f"{reader.stale:,} of {reader.writes:,}"
        if 100 * reader.stale >= reader.writes:
            results[Topic.STALE] += f" ({share(reader.stale / reader.writes)})"
        results[Topic.VISIBLE] = f"{p50} (median), {p99} (p99)"
    return results


def _downtime(summary: DrillSummary) -> str:
    if not (times_s := [outage.downtime_s for outage in summary.outages]):
        if summary.has_fault:
            return f"none (longest wait: {seconds(summary.longest_gap_s)})"
        return "not measured"
    text = seconds(max(times_s))
    if not summary.outages[-1].is_over:
        text = f"at least {text}"
    if len(times_s) > 1:
        text += f" (longest; median: {seconds(statistics.median(times_s))})"
    return text


def _loss(summary: DrillSummary) -> str:
    text = f"{summary.lost:,}" if summary.lost else "none"
    text += f" of {count(summary.acknowledged, 'write')}"
    if not summary.is_verified:
        return f"unknown ({text} missing so far)" if summary.lost else "unknown"
    if not summary.has_fault and not summary.lost:
        return "not measured"
    return text + _lost_span(summary)


def _lost_span(summary: DrillSummary) -> str:
    """Return ", spanning 1.20 s". Unlike a count of writes, this does not depend on ``--rate``."""
    losing = [outage for outage in summary.outages if outage.lost]
    if summary.unattributed or not losing:
        return ""
    span_s = max(outage.lost_span_s for outage in losing)
    limits_s = [outage.lost_span_at_most_s for outage in losing]
    if None in limits_s:
        span = f"at least {seconds(span_s)}"
    elif span_s:
        span = seconds(span_s)
    else:  # a single write
        span = f"at most {seconds(max(filter(None, limits_s), default=0))}"
    return f", spanning {span} (longest)" if len(losing) > 1 else f", spanning {span}"


def warnings(summary: DrillSummary, *, is_users_address: bool = True) -> Iterator[Caution]:
    for warning in _database_warnings(summary):
        # The remedies are changes to the cluster or its URL.
        yield warning if is_users_address else Caution(warning.cause)
    if (app := summary.application) and summary.has_fault:
        yield from application_sentences.warnings(app)
        undecided = [test.quantity for test in summary.requirements if test.result == "unknown"]
        if "app_downtime" in undecided and app.downtime_at_most_s is not None:
            yield application_sentences.undecided_limit(app)
    if summary.reader:
        yield from _reader_warnings(summary.reader, summary.failovers)
    yield from exception_warnings(summary)


def exception_warnings(summary: DrillSummary) -> Iterator[Caution]:
    for sentence in summary.background_exceptions:
        yield Caution(literal(sentence), "Correct the locustfile.")


def _database_warnings(summary: DrillSummary) -> Iterator[Caution]:
    if lowering := next(protection.lowerings(summary.outages), None):
        yield _lowered_quorum_warning(*lowering)
    if split := [outage for outage in summary.outages if outage.split_brain_s]:
        yield _split_brain_warning(split, summary.duration_s)
    if summary.possible_failovers:
        yield _unknown_failover_warning(summary)
    for server in summary.suspects:
        yield Caution(
            f"A listed server ({literal(server)}) accepts writes, but was not receiving those of "
            "the primary.",
            "It may be a second primary. Make it read-only, or remove it from the URL.",
        )
    for delay in summary.delays:
        text = delay_in_words(delay.cause, delay.duration_s, is_over=delay.is_over)
        yield Caution(f"{text}.", delay_remedy({delay.cause}, summary.engine))
    yield from map(skip_warning, summary.skipped_hosts)
    if any(outage.is_unreplicated for outage in summary.outages):
        yield Caution(
            "The drill's table was not replicated to the new server; your own tables may have been."
        )
    if summary.unattributed:
        yield Caution(f"No outage explains the loss of {count(summary.unattributed, 'write')}.")
    if summary.reappeared:
        yield Caution(
            f"{count(summary.reappeared, 'acknowledged write')} went missing after an outage, and "
            "reappeared later.",
            "Let a replica apply all that it has received before it is promoted.",
        )
    if summary.paused_s:
        yield Caution(
            f"The drill was suspended or starved of CPU time for {seconds(summary.paused_s)}."
        )


def _unknown_failover_warning(summary: DrillSummary) -> Caution:
    reason, source = "the servers do not show it to this user", "the servers' logs"
    if summary.service:
        reason = f"on {summary.service}, a failover to a copy of the disk can look like a restart"
        source = "the service's event log"
    remedy = f"The downtime and the loss apply in either case. Look for the failover in {source}"
    if summary.expect:
        remedy += ", and run the drill without `--expect`; `--require` still checks your limits"
    outages = count(summary.possible_failovers, "outage")
    return Caution(
        f"It is unknown whether the primary changed in {outages}: {reason}.", f"{remedy}."
    )


def delay_in_words(cause: str, duration_s: float, *, is_over: bool) -> str:
    return f"{_DELAYS[cause]} for {'up to' if is_over else 'at least'} {seconds(duration_s)}"


def delay_remedy(causes: Collection[str], engine: str) -> str:
    remedy = "An application can be down for that long."
    if OPEN_CONNECTIONS not in causes:
        return remedy
    remedy += " Have a proxy close such connections"
    if timeout := recorded_engine(engine).timeout_parameters:
        remedy += (
            ". For a silent server, a timeout also works: set one in the application, and add "
            f"`{timeout}` to the drill's URL"
        )
    return f"{remedy}."


def skip_warning(symptom: str) -> Caution:
    return Caution(
        f"The drill skipped a host ({SYMPTOMS[symptom]}), which the URL does not ask for.",
        "An application can be down for longer. If yours skips such a host too, give the URL "
        "`target_session_attrs=read-write` and `connect_timeout`.",
    )


def _lowered_quorum_warning(outage: OutageResult, earlier_k: int) -> Caution:
    remedy = "Check whether the primary stopped waiting for its replicas after a timeout."
    if outage.new_server:
        remedy = "Make the failover restore the setting, and check that enough replicas remain."
    return Caution(
        f"After outage {outage.number}, the primary protected writes less: "
        f"k={outage.k_after} instead of k={earlier_k}.",
        f"The next failover can lose data. {remedy}",
    )


def _split_brain_warning(outages: list[OutageResult], duration_s: float) -> Caution:
    longest = seconds(max(outage.split_brain_s for outage in outages))
    if any(is_split_brain_open(outage, duration_s) for outage in outages):
        longest = f"at least {longest}"
    return Caution(
        f"Split brain after {count(len(outages), 'outage')}: the old server kept acknowledging "
        f"writes for {longest}.",
        "It may still have the drill's table.",
    )


def _reader_warnings(reader: ReaderResult, failovers: int) -> Iterator[Caution]:
    # The right address also leads to the leader for a while, if its replica is promoted.
    if reader.on_leader and (not failovers or reader.is_leader_only):
        yield Caution(
            f"{count(reader.on_leader, 'read')} went to the primary.",
            "Check that `--reader` leads to a replica.",
        )
    if reader.on_unknown and reader.is_leader_only:
        yield Caution(
            f"{count(reader.on_unknown, 'read')} went to a server whose role is unknown.",
            "Check that `--reader` leads to a read-only replica.",
        )
    if reader.never_visible:
        yield Caution(f"The reader gave up waiting for {count(reader.never_visible, 'write')}.")
    if reader.errors:
        yield Caution(f"{count(reader.errors, 'read')} failed, which counts as stale.")
