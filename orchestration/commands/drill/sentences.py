"""The results of a drill in words."""

import re
import statistics
from collections.abc import Iterator
from typing import Final

from orchestration.commands.drill.delays import LOGINS, OPEN_CONNECTIONS
from orchestration.commands.drill.records import NS_PER_S, DrillPlan
from orchestration.commands.drill.summary import (
    UNOBSERVED,
    ApplicationResult,
    DrillSummary,
    OutageResult,
    ReaderResult,
    RequirementResult,
)
from orchestration.commands.drill.writers import MAX_SPLIT_BRAIN_NS
from orchestration.engines.probe import Symptom
from orchestration.report.document import Caution
from orchestration.report.markup import code
from orchestration.text import ABSENT, count, fixed, ms, share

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


def seconds(value: float) -> str:
    return f"{fixed(value, 2 if value < 10 else 1)} s"  # noqa: PLR2004 - three digits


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
        return ABSENT
    if test.quantity in {"lost", "rpo"} and not summary.is_verified:
        return f"{text(test.value)} so far"
    if test.at_most is None:
        return f"at least {text(test.value)}"
    return text(test.value) + f" to {text(test.at_most)}" * test.is_lower_bound


def is_split_brain_open(outage: OutageResult, duration_s: float) -> bool:
    """Whether the old server still acknowledged writes when the drill stopped following it."""
    watched_s = min(MAX_SPLIT_BRAIN_NS / NS_PER_S, duration_s - outage.end_s)
    return outage.split_brain_s > max(watched_s - 1, 0)


def headline(summary: DrillSummary) -> str:
    outages, reader = summary.outages, summary.reader
    application = _application_headline(summary)
    if summary.lost:
        lead = (
            "The database lost" if summary.is_verified else "A check during the drill did not find"
        )
        return f"{lead} {count(summary.lost, 'acknowledged write')}. {application}".rstrip()
    if outages and not outages[-1].is_over:
        return f"Writes had not resumed after {seconds(outages[-1].downtime_s)}."
    if application:
        return application + " No writes were lost." * summary.is_verified
    if outages and not summary.doubts:
        longest = "up to " * (len(outages) > 1) + seconds(
            max(outage.downtime_s for outage in outages)
        )
        return (
            f"Writes were down for {longest}, and none was lost. "
            "Your application may take longer to recover."
        )
    if summary.doubts or not reader:
        return "The drill is inconclusive."
    return _reader_headline(reader)


def _reader_headline(reader: ReaderResult) -> str:
    if reader.p50_ms is None:
        return "The reader never saw most writes."
    return f"The reader saw half of the writes within {ms(reader.p50_ms)}."


def _application_headline(summary: DrillSummary) -> str:
    if not (app := summary.application) or not summary.outages:
        return ""
    database_s = max(outage.downtime_s for outage in summary.outages)
    database = f"the database's {seconds(database_s)}"
    if not app.is_recovered and summary.status != "complete":
        return f"The drill ended before it saw the application recover from {database} outage."
    if not app.is_recovered:
        return f"The application did not recover from {database} outage."
    if not app.is_settled:
        return f"Some requests still failed or hung at the end, after {database} outage."
    if not app.downtime_s:
        return f"No request was seen to be down during {database} outage."
    extra_s = app.downtime_s - database_s
    relation = f"{seconds(extra_s)} longer than" if extra_s >= 1 else "compared with"
    longest = "up to " * (len(summary.outages) > 1) + seconds(app.downtime_s)
    return f"The application was down for {longest}, {relation} {database}."


def main_results(summary: DrillSummary, plan: DrillPlan) -> dict[str, str]:
    results = {}
    if summary.outages or summary.lost or summary.doubts or not plan.is_about_reads:
        results = {DOWNTIME: _downtime(summary), LOSS: _loss(summary)}
    if (app := summary.application) and summary.outages:
        results |= {
            NAMES["app_downtime"]: "at least " * (not app.is_recovered) + seconds(app.downtime_s),
            NAMES["app_errors"]: "at least " * (not app.is_settled) + f"{app.errors:,}",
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
        return "not measured"
    median = f" (longest; median: {seconds(statistics.median(times_s))})" * (len(times_s) > 1)
    return f"{'at least ' * (not summary.outages[-1].is_over)}{seconds(max(times_s))}{median}"


def _loss(summary: DrillSummary) -> str:
    text = f"{summary.lost:,}" if summary.lost else "none"
    text += f" of {count(summary.acknowledged, 'write')}"
    if not summary.is_verified:
        return "unknown" + f" ({text} missing so far)" * bool(summary.lost)
    if not summary.outages and not summary.lost:
        return "not measured"
    spans_s = [outage.lost_span_s for outage in summary.outages if outage.lost]
    if summary.unattributed or not any(spans_s):
        return text
    bound = "at least " * any(outage.lost_span_at_most_s is None for outage in summary.outages)
    return f"{text}, spanning {bound}{seconds(max(spans_s))}{' (longest)' * (len(spans_s) > 1)}"


def warnings(summary: DrillSummary) -> Iterator[Caution]:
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
    if summary.application and summary.outages:
        yield from _application_warnings(summary.application)
    if summary.reader:
        yield from _reader_warnings(summary.reader, summary.failovers)


def _application_warnings(app: ApplicationResult) -> Iterator[Caution]:
    if failing := [request for request in app.requests if request.usual_errors]:
        others = f" and {count(len(failing) - 1, 'other request')}" * (len(failing) > 1)
        yield Caution(
            f"{code(failing[0].name)}{others} already failed before the outage.",
            "Errors of the same kind count only while a frequent request is down.",
        )
    if app.silence_s > app.downtime_s + 1:
        yield Caution(
            f"Requests were too rare to show whether the application was down for up to "
            f"{seconds(app.silence_s)}.",
            "Raise `--users`.",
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
