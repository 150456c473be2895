"""The results of a drill in words."""

import re
import statistics
from collections.abc import Iterator
from typing import Final

from orchestration.commands.drill import application_sentences
from orchestration.commands.drill.delays import LOGINS, OPEN_CONNECTIONS
from orchestration.commands.drill.records import NS_PER_S, DrillPlan
from orchestration.commands.drill.summary import (
    UNOBSERVED,
    DrillSummary,
    OutageResult,
    ReaderResult,
    RequirementResult,
)
from orchestration.commands.drill.writers import MAX_SPLIT_BRAIN_NS
from orchestration.engines.probe import Symptom
from orchestration.report.document import Caution
from orchestration.report.markup import literal
from orchestration.text import count, fixed, ms, seconds, share

SYMPTOMS: Final[dict[str, str]] = {
    Symptom.REFUSED: "refused",
    Symptom.TIMED_OUT: "timed out",
    Symptom.READ_ONLY: "read-only",
    Symptom.ERROR: "other errors",
    UNOBSERVED: "not observed",
}
_DELAYS: Final = {
    LOGINS: "New connections failed",
    OPEN_CONNECTIONS: "Open connections stayed on a read-only or silent server",
}
DOWNTIME: Final = "Downtime (RTO)"
LOSS: Final = "Data loss (RPO)"
# The result that each quantity of a requirement concerns.
NAMES: Final = {
    "downtime": DOWNTIME,
    "lost": LOSS,
    "rpo": LOSS,
    "app_downtime": "App downtime",
    "app_errors": "App errors",
    "stale": "Stale reads",
    "visible": "Visible after",
}


def short_name(server: str, other: str = "") -> str:
    """Return a server's address, or its whole name if ``other`` has the same address."""
    address, other_address = (
        re.split(r" started |, server_id ", name)[0] for name in (server, other)
    )
    return server if address == other_address else address


def measured_value(test: RequirementResult, summary: DrillSummary) -> str:
    def text(value: float) -> str:
        texts = {"stale": share(value / 100), "visible": ms(value)}
        texts |= dict.fromkeys(("lost", "app_errors"), fixed(value, 0))
        return texts.get(test.quantity, seconds(value / 1_000))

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
        return _reader_headline(summary.reader)
    if not summary.outages:
        return f"Writes continued without an outage. {_none_lost(summary)}."
    longest = seconds(max(outage.downtime_s for outage in summary.outages))
    if len(summary.outages) > 1:
        longest = f"up to {longest}"
    change = "" if summary.failovers else ", without a failover"
    return (
        f"Writes were down for {longest}{change}. {_none_lost(summary)}. "
        "Your application may take longer to recover."
    )


def _none_lost(summary: DrillSummary) -> str:
    return f"None of the drill's writes{_client_setting(summary)} was lost"


def _reader_headline(reader: ReaderResult) -> str:
    if reader.p50_ms is None:
        return "The reader never saw most writes."
    return f"The reader saw half of the writes within {ms(reader.p50_ms)}."


def _client_setting(summary: DrillSummary) -> str:
    return f" ({literal(summary.client_setting)})" if summary.client_setting else ""


def main_results(summary: DrillSummary, plan: DrillPlan) -> dict[str, str]:
    results = {}
    if summary.outages or summary.lost or summary.doubts or not plan.is_about_reads:
        results = {DOWNTIME: _downtime(summary), LOSS: _loss(summary)}
    if (app := summary.application) and summary.has_fault:
        results |= {
            NAMES["app_downtime"]: application_sentences.downtime(app),
            NAMES["app_errors"]: application_sentences.errors(app),
        }
    if (reader := summary.reader) and reader.writes:
        p50, p99 = (
            "unknown" if time is None else ms(time) for time in (reader.p50_ms, reader.p99_ms)
        )
        results |= {
            NAMES["stale"]: f"{reader.stale:,} of {reader.writes:,}"
            + f" ({share(reader.stale / reader.writes)})" * (100 * reader.stale >= reader.writes),
            NAMES["visible"]: f"{p50} (median), {p99} (p99)",
        }
    return results


def _downtime(summary: DrillSummary) -> str:
    if not (times_s := [outage.downtime_s for outage in summary.outages]):
        if summary.has_fault:
            return f"none (longest pause: {seconds(summary.longest_gap_s)})"
        return "not measured"
    median = f" (longest; median: {seconds(statistics.median(times_s))})" * (len(times_s) > 1)
    return f"{'at least ' * (not summary.outages[-1].is_over)}{seconds(max(times_s))}{median}"


def _loss(summary: DrillSummary) -> str:
    text = f"{summary.lost:,}" if summary.lost else "none"
    text += f" of {count(summary.acknowledged, 'write')}"
    if not summary.is_verified:
        return "unknown" + f" ({text} missing so far)" * bool(summary.lost)
    if not summary.has_fault and not summary.lost:
        return "not measured"
    return text + _lost_span(summary)


def _lost_span(summary: DrillSummary) -> str:
    """Unlike the number of lost writes, their time span does not depend on ``--rate``."""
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


def warnings(summary: DrillSummary) -> Iterator[Caution]:
    yield from _database_warnings(summary)
    if (app := summary.application) and summary.has_fault:
        yield from application_sentences.warnings(app)
        undecided = [test.quantity for test in summary.requirements if test.result == "unknown"]
        if "app_downtime" in undecided and app.downtime_at_most_s is not None:
            yield application_sentences.undecided_limit(app)
    if summary.reader:
        yield from _reader_warnings(summary.reader, summary.failovers)


def _database_warnings(summary: DrillSummary) -> Iterator[Caution]:
    for outage in summary.outages:
        if outage.k is not None and outage.k_after is not None and outage.k_after < outage.k:
            yield Caution(
                f"After outage {outage.number}, the primary protected writes less: "
                f"k={outage.k_after} instead of k={outage.k}.",
                "The next failover can lose data. Make the failover restore the setting, and "
                "check that enough replicas remain.",
            )
            break
    if split := [outage for outage in summary.outages if outage.split_brain_s]:
        is_open = any(is_split_brain_open(outage, summary.duration_s) for outage in split)
        yield Caution(
            f"Split brain after {count(len(split), 'outage')}: the old server kept acknowledging "
            f"writes for {'at least ' * is_open}"
            f"{seconds(max(outage.split_brain_s for outage in split))}.",
            "It may still have the drill's table.",
        )
    for delay in summary.delays:
        bound = "up to" if delay.is_over else "at least"
        yield Caution(
            f"{_DELAYS[delay.cause]} for {bound} {seconds(delay.duration_s)}.",
            "An application can be down for that long.",
        )
    for symptom in summary.skipped_hosts:
        yield Caution(
            f"The drill skipped a host ({SYMPTOMS[symptom]}), which the URL does not ask for.",
            "An application can be down for longer.",
        )
    if any(outage.is_unreplicated for outage in summary.outages):
        yield Caution(
            "The drill's table was not replicated to the new server; your own tables may have been."
        )
    if summary.unattributed:
        yield Caution(f"No outage explains the loss of {count(summary.unattributed, 'write')}.")
    if summary.reappeared:
        yield Caution(
            f"{count(summary.reappeared, 'acknowledged write')} went missing after an outage, and "
            "reappeared later."
        )
    if summary.paused_s:
        yield Caution(
            f"The drill was suspended or starved of CPU time for {seconds(summary.paused_s)}."
        )


def _reader_warnings(reader: ReaderResult, failovers: int) -> Iterator[Caution]:
    # The right address also leads to the leader for a while, if its replica is promoted.
    if reader.on_leader and (not failovers or reader.on_leader == reader.writes):
        yield Caution(
            f"{count(reader.on_leader, 'read')} went to the primary.",
            "Check that `--reader` leads to a replica.",
        )
    if reader.never_visible:
        yield Caution(f"The reader gave up waiting for {count(reader.never_visible, 'write')}.")
    if reader.errors:
        yield Caution(f"{count(reader.errors, 'read')} failed, which counts as stale.")
