"""What a drill has seen of the application, in words."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from orchestration.analysis.stats import greatest_share
from orchestration.failover.drill.analysis.series import FULL_STREAK, MIN_STREAK
from orchestration.failover.drill.summary import ApplicationResult, DrillSummary, RequestResult
from orchestration.report.document import Caution
from orchestration.report.markup import code
from orchestration.text import count, seconds, seconds_span, share

# The ends of a narrower interval are shown as one figure, unless a limit lies between them.
NOTICEABLE_S: Final = 0.5
_MORE_REQUESTS: Final = "Raise `--users`, and give URLs that do the same work one `name=`."


def downtime(result: ApplicationResult | RequestResult) -> str:
    """Return "5.10 s", "6.21 to 12.4 s", "at least 30.0 s" or "unknown"."""
    least_s, most_s = result.downtime_at_least_s, result.downtime_at_most_s
    if most_s is None:
        return f"at least {seconds(least_s)}" if least_s else "unknown"
    if most_s - least_s <= NOTICEABLE_S:
        return seconds(result.downtime_s)
    return seconds_span([least_s, most_s]) if least_s else f"at most {seconds(most_s)}"


def is_range(result: ApplicationResult) -> bool:
    """Whether `downtime` shows both ends of the interval."""
    least_s, most_s = result.downtime_at_least_s, result.downtime_at_most_s
    return least_s > 0 and most_s is not None and most_s - least_s > NOTICEABLE_S


def errors(app: ApplicationResult) -> str:
    if app.downtime_at_most_s is None:
        return f"at least {app.errors:,}" if app.errors else "none seen"
    if app.errors_at_most > app.errors:
        return f"{app.errors:,} to {app.errors_at_most:,}"
    return f"{app.errors:,}"


def headline(app: ApplicationResult, summary: DrillSummary) -> str:
    database_s = max((outage.downtime_s for outage in summary.outages), default=0.0)
    fault = f"the database's {seconds(database_s)} outage" if summary.outages else "the fault"
    if app.is_broken and summary.status == "complete" and not summary.truncated:
        return f"The application did not recover from {fault}. {_remaining_trouble(app, summary)}"
    if not app.is_recovered:
        return f"The application was not seen to recover from {fault}."
    if not app.is_observed:
        return f"The application's downtime is unknown, because no request showed {fault}."
    if not summary.outages:
        return f"The database had no outage, and the application's downtime was {downtime(app)}."
    longest = "longest " if len(summary.outages) > 1 else ""
    return (
        f"The application's {longest}downtime was {downtime(app)}, compared with the database's "
        f"{seconds(database_s)}."
    )


def _remaining_trouble(app: ApplicationResult, summary: DrillSummary) -> str:
    if not app.kinds_in("failing", "hanging"):
        return f"{_names(app.kinds_in('stuck'))} had not recovered when the next round began."
    if not (failing := app.kinds_in("failing")):
        longest = max(app.kinds_in("hanging"), key=lambda kind: kind.slowest_s)
        return f"{code(longest.name)} still hung after {seconds(longest.slowest_s)}."
    worst = max(failing, key=lambda kind: kind.failing_share or 0.0)
    verb = "failed" if worst.errors else "hung"
    when = "at the end"
    if summary.outages:
        when = f"after {seconds(summary.duration_s - summary.outages[-1].start_s)}"
    return f"{share(worst.failing_share)} of {code(worst.name)} still {verb} {when}."


def warnings(app: ApplicationResult) -> Iterator[Caution]:
    """Yield what limits the evidence, each with its remedy."""
    if not app.is_observed:
        yield Caution(
            "No request failed or slowed while the database was down.",
            "Check that `--host` uses this database, detect errors in responses with "
            "`catch_response`, or raise `--users`.",
        )
    elif unchecked := app.kinds_in("unchecked"):
        yield Caution(
            f"{_names(unchecked)} succeeded while the database was down, so errors may be hidden.",
            "Check the content of the responses with `catch_response`.",
        )
    yield from unusual_redirects(app)
    if app.stopped_users:
        yield Caution(
            f"{count(app.stopped_users, 'user')} of the locustfile stopped during the drill.",
            "Let their tasks return instead of raising `StopUser`.",
        )
    if ambiguous := app.kinds_in("ambiguous"):
        yield Caution(
            f"{_names(ambiguous)} often failed before the fault too, which can hide new failures.",
            "Fix those errors, or accept only the expected ones with `catch_response`.",
        )
    elif failed_before := [kind for kind in app.kinds if kind.usual_errors]:
        yield Caution(
            f"{_names(failed_before)} already failed before the fault.",
            "Such errors count only while they are clearly more common, so fix their cause.",
        )
    if little_known := [kind for kind in app.kinds_in("failing") if _may_be_normal(kind)]:
        yield Caution(
            f"{_names(little_known)} had too few responses before the fault to show that these "
            "errors are new.",
            "Raise `--users`, and accept expected errors with `catch_response`.",
        )
    if not app.is_broken:
        yield from _too_few_requests(app)


def unusual_redirects(app: ApplicationResult) -> Iterator[Caution]:
    kinds = defaultdict[str, list[RequestResult]](list)
    for kind in app.kinds:
        if kind.unknown_responses:
            kinds[kind.unusual_redirect].append(kind)
    for destination, diverted in kinds.items():
        change = f"a redirect to {code(destination)}" if destination else "no redirect"
        responses = count(sum(kind.unknown_responses for kind in diverted), "response")
        yield Caution(
            f"{_names(diverted)} got {change}, unlike before the fault, so the outcome of "
            f"{responses} is unknown.",
            "To decide it, use `catch_response`, and call `success()` or `failure()`.",
        )


def _may_be_normal(kind: RequestResult) -> bool:
    """Whether the baseline could have missed errors that are this common."""
    if not kind.baseline_requests:
        return True
    return (kind.failing_share or 0.0) <= greatest_share(0, kind.baseline_requests)


def _too_few_requests(app: ApplicationResult) -> Iterator[Caution]:
    if unconfirmed := [kind for kind in app.kinds_in("unconfirmed") if not kind.unknown_responses]:
        remedy = f"{_MORE_REQUESTS} The drill waits up to `--timeout`."
        if unconfirmed[0].relapses:
            error = (
                code(unconfirmed[0].last_error) if unconfirmed[0].last_error else "a slow response"
            )
            remedy = (
                f"It failed again after successes, with {error}. Raise `--timeout`, or accept "
                "expected errors with `catch_response`."
            )
        yield Caution(
            f"{_names(unconfirmed)} did not succeed often or long enough after the fault to show "
            "a recovery.",
            "" if app.stopped_users else remedy,
        )
    else:
        yield from rarely_confirmed(app.kinds)


def rarely_confirmed(kinds: Iterable[RequestResult]) -> Iterator[Caution]:
    rare = [kind for kind in kinds if kind.errors and MIN_STREAK <= kind.streak < FULL_STREAK]
    if rare:
        rarest = min(rare, key=lambda kind: kind.streak)
        yield Caution(
            f"{code(rarest.name)} was sent only {rarest.streak} times after its last error, so up "
            f"to {share(greatest_share(0, rarest.streak))} could still fail (95% confidence).",
            "Raise `--users`.",
        )


def undecided_limit(app: ApplicationResult) -> Caution:
    """Say why the upper bound on the downtime of a recovered application is so high."""
    longest = max(app.kinds, key=lambda kind: kind.downtime_at_most_s or 0.0)
    if longest.unknown_responses:
        return Caution(f"The upper end includes the unknown responses to {code(longest.name)}.")
    if longest.relapses:
        return Caution(
            f"Some {code(longest.name)} requests still failed or hung while others succeeded.",
            "The upper end includes that time. Check the application's pool for dead connections.",
        )
    return Caution(f"{code(longest.name)} was sent too rarely to decide the limit.", _MORE_REQUESTS)


def _names(kinds: Sequence[RequestResult]) -> str:
    first, *others = kinds
    if not others:
        return code(first.name)
    return f"{code(first.name)} and {count(len(others), 'other request')}"
