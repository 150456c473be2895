"""The results of a drill in words."""

import statistics
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Final

from orchestration.commands.drill.delays import LOGINS, OPEN_CONNECTIONS
from orchestration.commands.drill.outages import MIN_STALL_NS
from orchestration.commands.drill.records import NS_PER_S, DrillPlan
from orchestration.commands.drill.summary import (
    UNOBSERVED,
    DrillSummary,
    OutageResult,
    ReaderResult,
    RequirementResult,
)
from orchestration.commands.drill.writers import MAX_SPLIT_BRAIN_NS, PROBE_NS
from orchestration.engines.probe import CONNECT_TIMEOUT_S, Symptom
from orchestration.text import ABSENT, count, exact, fixed, ms, share

SYMPTOMS: Final[dict[str, str]] = {
    Symptom.REFUSED: "refused",
    Symptom.TIMED_OUT: "timed out",
    Symptom.READ_ONLY: "read-only",
    Symptom.ERROR: "other errors",
    UNOBSERVED: "not observed",
}
_DELAYS: Final = {
    LOGINS: "New connections failed for {}, while open ones worked for some of that time.",
    OPEN_CONNECTIONS: "Open connections stayed on a read-only or silent server, such as the old "
    "primary, for {}. An application that keeps them is down for that long.",
}
_SKIPS: Final[dict[str, str]] = {
    Symptom.TIMED_OUT: f"The drill skipped a silent host after {CONNECT_TIMEOUT_S} s. The URL sets "
    "no timeout, so an application can wait much longer.",
    Symptom.READ_ONLY: "The drill skipped a read-only host. The URL does not ask for that, so an "
    "application can connect to that host and fail.",
}
SMALLEST_SHARE: Final = 0.0001


def seconds(value: float) -> str:
    return f"{fixed(value, 2 if value < 10 else 1)} s"  # noqa: PLR2004 - three digits


def resolution(plan: DrillPlan) -> str:
    error_s = (plan.interval_ns + PROBE_NS) / NS_PER_S
    return (
        f"While writes fail, a new connection is tried every {PROBE_NS / NS_PER_S:g} s. "
        "Downtime is usually overstated by at most "
        f"{error_s:.2f} s plus one login, but a paused pooler or a silent host in a list can add "
        f"more. A stall shorter than {MIN_STALL_NS / NS_PER_S:g} s without errors or a change of "
        "server is not reported."
    )


def measured_value(test: RequirementResult, summary: DrillSummary) -> str:
    def text(value: float) -> str:
        texts = {"lost": fixed(value, 0), "stale": share(value / 100), "visible": ms(value)}
        return texts.get(test.quantity, seconds(value / 1_000))

    if test.value is None:
        return ABSENT
    if test.quantity in {"lost", "rpo"} and not summary.is_verified:
        return f"{text(test.value)} so far"
    if test.at_most is None:
        return f"at least {text(test.value)}"
    return text(test.value) + f" to {text(test.at_most)}" * test.is_lower_bound


def why_unverified(summary: DrillSummary) -> str:
    if summary.is_check_misdirected:
        return "the final check read a server that had been replaced"
    return "the final check has not been made"


def replication_note(summary: DrillSummary) -> str:
    text = " The drill's table was not replicated to the new server; your own tables may have been."
    return text if any(outage.is_unreplicated for outage in summary.outages) else ""


def is_split_brain_open(outage: OutageResult, duration_s: float) -> bool:
    """Whether the old server still acknowledged writes when the drill stopped following it."""
    watched_s = min(MAX_SPLIT_BRAIN_NS / NS_PER_S, duration_s - outage.end_s)
    return outage.split_brain_s > max(watched_s - 1, 0)


def main_results(summary: DrillSummary, plan: DrillPlan) -> Iterator[str]:
    if not summary.acknowledged:
        yield f"No write was acknowledged in {seconds(summary.duration_s)}."
        return
    if summary.outages:
        yield _downtime(summary)
    elif not plan.is_about_reads:
        yield f"No outage was seen in {seconds(summary.duration_s)}."
    if summary.outages or summary.lost or not summary.is_verified:
        yield f"Data loss (RPO): {_loss(summary)}.{replication_note(summary)}"
    for delay in summary.delays:
        yield _DELAYS[delay.cause].format(
            ("up to " if delay.is_over else "at least ") + seconds(delay.duration_s)
        )
    yield from (text for symptom, text in _SKIPS.items() if symptom in summary.skipped_hosts)
    if split := [outage for outage in summary.outages if outage.split_brain_s]:
        yield _split_brain(split, summary.duration_s)
    if summary.reader is not None:
        yield _reads(summary.reader)


def _downtime(summary: DrillSummary) -> str:
    outages = summary.outages
    longest = max(outages, key=attrgetter("downtime_s"))
    is_over = outages[-1].is_over
    text = f"Downtime (RTO): {'at least ' * (not is_over)}{seconds(longest.downtime_s)}"
    if len(outages) > 1:
        median = seconds(statistics.median(outage.downtime_s for outage in outages))
        text += f" in the longest of {len(outages):,} outages (median: {median})"
    elif summary.paused_s and (unseen_s := longest.seconds_by_symptom.get(UNOBSERVED)):
        text += f", of which {seconds(unseen_s)} not observed"
    elif read_only_s := longest.seconds_by_symptom.get(Symptom.READ_ONLY):
        text += f", of which {seconds(read_only_s)} on a read-only server"
    return f"{text}." if is_over else f"{text}. Writes had not resumed at the end."


def _loss(summary: DrillSummary) -> str:
    text = f"{summary.lost:,} of {count(summary.acknowledged, 'acknowledged write')}"
    if not summary.is_verified:
        earlier = f". An earlier check did not find {text}, which can still reappear"
        return f"unknown, because {why_unverified(summary)}{earlier * bool(summary.lost)}"
    if not summary.lost:
        return f"none. All {summary.acknowledged:,} acknowledged writes are present"
    losing = [outage for outage in summary.outages if outage.lost]
    if summary.unattributed or not (span_s := max(outage.lost_span_s for outage in losing)):
        return text
    if any(outage.lost_span_at_most_s is None for outage in losing):
        return f"{text}, spanning at least {seconds(span_s)}{' in one outage' * (len(losing) > 1)}"
    if len(losing) > 1:
        return f"{text}, spanning up to {seconds(span_s)} per outage"
    return f"{text}, spanning {seconds(span_s)}"


def _split_brain(outages: Sequence[OutageResult], duration_s: float) -> str:
    longest = max(outages, key=attrgetter("split_brain_s"))
    others = f" and {count(len(outages) - 1, 'other')}" if outages[1:] else ""
    return (
        f"Split brain after outage {longest.number}{others}: the old server kept acknowledging "
        f"writes for {'at least ' * is_split_brain_open(longest, duration_s)}"
        f"{seconds(longest.split_brain_s)}."
    )


def _reads(reader: ReaderResult) -> str:
    if not reader.writes:
        return "The reader measured no write."
    text = f"All {reader.writes:,} reads right after a write saw it"
    if stale := reader.stale / reader.writes:
        text = f"{'Under ' * (stale < SMALLEST_SHARE)}{share(max(stale, SMALLEST_SHARE))}"
        text += " of reads right after a write missed it"
        if reader.p99_ms is not None:
            text += f"; 99% saw it within {exact(reader.p99_ms)} ms"
    if reader.on_leader == reader.writes:
        text += ", but none of them went to a replica"
    if reader.never_visible:
        text += f". The reader gave up waiting for {count(reader.never_visible, 'write')}"
    if reader.errors:
        text += f". {count(reader.errors, 'read')} failed, and a failure counts as a miss"
    return f"{text}."
