"""The failed requests, stalls and absent followers of a run, which every report on it mentions."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.records.run import ConfigurationKey, Run
from orchestration.latency.results import blocks, wording
from orchestration.latency.results.configurations import Configuration, valid_among
from orchestration.latency.results.settling import is_long_enough, remaining_shift, silent_tasks
from orchestration.latency.results.waiting import Doubt
from orchestration.latency.trials.evidence import has_many_errors
from orchestration.load.contract.behavior import merged_mix, merged_runs
from orchestration.load.contract.first_failures import BACKGROUND
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.load.contract.tasks import merged_tasks
from orchestration.report.document import Block, Caution, Passage, Section
from orchestration.report.markup import code, literal
from orchestration.report.names import short_names
from orchestration.text import count, ms, seconds, series, shortened

MOST_NAMED: Final = 3
NAME_CHARACTERS: Final = 60
# A stall that was not recorded shows as a p99 of this many times the uncorrected p99.
STALL_RATIO: Final = 2.0
MOST_UNMEASURED: Final = 10
MIX_TOLERANCE: Final = 0.05
# Even a check of a healthy application can take this long.
SLOW_RECOVERY_S: Final = 15.0


def incidents(run: Run, configurations: Sequence[Configuration], name: str = "") -> list[Caution]:
    """Return the warnings. A report on several runs passes its ``name`` for this one."""
    warnings = [
        *_failures(run, configurations),
        *_stalls(run, configurations),
        *_absences(run, configurations),
    ]
    if not name:
        return warnings
    return [Caution(f"{literal(name)}: {warning.cause}") for warning in warnings]


def _absences(run: Run, configurations: Sequence[Configuration]) -> Iterator[Caution]:
    """Say which followers took part. With fewer of them, the same k waits longer."""
    noun = wording.engine_of(run.manifest).follower_noun
    places: dict[str, list[ConfigurationKey]] = {}
    for configuration in configurations:
        trials = [row for row in run.rows if configuration.has(row) and row.parity.absent]
        if not trials:
            continue
        absent = {row.name_of(replica) for row in trials for replica in row.parity.absent}
        names = [*map(trials[0].name_of, trials[0].parity.replicas)]
        present = [literal(name) for name in names if name not in absent]
        clause = f"no {noun} kept up"
        if present:
            share = f"{len(present)} of {count(len(names), noun)}"
            clause = f"only {share} took part throughout: {series(present)}"
        places.setdefault(clause, []).append(configuration.key)
    keys = [configuration.key for configuration in configurations]
    for clause, named in places.items():
        where = wording.as_seen(run.manifest, wording.listed(named, among=keys))
        yield Caution(f"At {where}, {clause}.")


def wait_doubts(doubt: Doubt | None, name: str) -> list[Caution]:
    """For reports on several runs. That of the sweep, and the memo, begin with this doubt."""
    return (
        [Caution(f"{literal(name)}: {wording.WAIT_DOUBTS[doubt].capitalize()}.")] if doubt else []
    )


def application_warnings(run: Run) -> Iterator[Caution]:
    """Yield what only an ordinary locustfile can have."""
    if run.rows and all(row.has_ignored_leader for row in run.rows):
        reason = Reason(Code.LEADER_IGNORED)
        yield Caution(f"In every trial, {reason.describe(run.manifest.engine)}.", reason.remedy)
    yield from _unmeasured_failures(run)
    yield from _unmeasured_requests(run)
    yield from _unsettled_mix(run)
    yield from _mix_of_classes(run)
    yield from _slow_recoveries(run)


def why_stopped(run: Run) -> list[Block]:
    """Return a section on the error that ended a run. A terminal gets that with the exit code."""
    if run.manifest.status != "failed" or not run.manifest.message:
        return []
    first_line, _, other_lines = run.manifest.message.partition("\n")
    return [
        Section(heading="Why the run stopped", passages=[Passage(literal(first_line), other_lines)])
    ]


def uncounted_trial(run: Run) -> Iterator[Caution]:
    """If no trial counts, say what the last discarded one has measured."""
    if not run.rows and run.set_aside and (row := run.set_aside[-1]).samples:
        where = wording.as_seen(run.manifest, f"k={row.k}")
        yield Caution(
            f"In a trial at {where} that does not count, {row.samples:,} of "
            f"{count(row.offered, 'request')} succeeded, in {ms(row.response_ms.mean or 0.0)} on "
            "average."
        )


def failed_starts(run: Run) -> Iterator[Caution]:
    """A sweep's own report has these among the causes of its marks."""
    failed = [(row.cause, row) for row in run.rows if row.cause.code == Code.START_FAILED]
    for reason, rows in merge_reasons(failed):
        trials = f"{len(rows)} of {count(len(run.rows), 'trial')}"
        yield Caution(f"In {trials}, {literal(reason.describe())}.", reason.remedy)


def _unmeasured_failures(run: Run) -> Iterator[Caution]:
    reported = {error for row in run.rows for error in row.errors}
    for row in run.rows:
        logins = row.behavior.start_errors if row.behavior else {}
        reported.update(error for errors in logins.values() for error in errors)
    short = short_names((failure.name for failure in run.manifest.first_failures), NAME_CHARACTERS)
    clauses = [
        f"{code(short[failure.name])} with {literal(failure.error)}"
        for failure in run.manifest.first_failures
        if failure.error not in reported and failure.name != BACKGROUND
    ]
    if clauses:
        yield Caution(f"Requests that do not count in the results failed: {series(clauses)}.")
    exceptions = {
        each.error: each for each in run.manifest.first_failures if each.name == BACKGROUND
    }
    for failure in exceptions.values():
        yield Caution(f"{literal(failure.sentence)}.", "Correct the locustfile.")


def _unmeasured_requests(run: Run) -> Iterator[Caution]:
    measured = {run.grouped(name) for row in run.rows for name in row.operations}
    if not measured or OTHER_REQUESTS in measured:  # that pool can have any request
        return
    behaviors = [row.behavior for row in (*run.rows, *run.set_aside) if row.behavior]
    seen = {name for behavior in behaviors for name in behavior.names}
    seen.update(merged_runs(merged_mix(run.manifest.survey or []).values()).requests)
    if names := sorted(seen - measured - {OTHER_REQUESTS}):
        short = short_names(seen | measured, NAME_CHARACTERS)
        shown = [code(short[name]) for name in names[:MOST_UNMEASURED]]
        if others := names[MOST_UNMEASURED:]:
            shown.append(count(len(others), "other request"))
        yield Caution(
            f"The users sent {series(shown)}, but never in a measured period.",
            "If a request is rare, increase --duration.",
        )


def _unsettled_mix(run: Run) -> Iterator[Caution]:
    remedy = "Give users the state of a long run in `on_start`, or raise --warmup."
    stages = run.manifest.survey
    if run.manifest.has_new_users:
        yield Caution(
            "The users were new in each trial. In a long run, they may send other requests.",
            "" if stages else remedy,
        )
    if stages is None:
        return
    if not is_long_enough(stages):
        yield Caution(
            "The mix of requests may not have settled, because the survey of long-lived users was "
            "too slow, or failed (see `trials/survey/locust.log`).",
            remedy,
        )
        return
    # An overload cuts tasks short, and draws on users that are rarely needed.
    rows = [row for row in run.rows if row.status not in {"invalid", "saturated"}]
    measured = [
        merged_mix([row.behavior.mix for row in rows if row.behavior and row.k == k])
        for k in sorted({row.k for row in rows})
    ]
    if shift := remaining_shift(stages, measured):
        yield Caution(
            "The mix of requests has not settled, so the results may not hold for a long run. As "
            f"users run longer, {code(shortened(shift.name, NAME_CHARACTERS))} goes from "
            f"{100 * shift.young:.0f} to {100 * shift.old:.0f} requests per 100 tasks.",
            remedy,
        )
    elif silent := silent_tasks(merged_mix([*stages, *measured])):
        yield Caution(
            f"{series([*map(code, silent[:MOST_NAMED])])} never sent a request. Unless that is "
            "intended, the mix of requests has not settled.",
            remedy,
        )


def _slow_recoveries(run: Run) -> Iterator[Caution]:
    times_s = [
        each.within_s
        for each in run.manifest.recoveries
        if each.failed_checks and each.within_s is not None and each.within_s > SLOW_RECOVERY_S
    ]
    if any(each.within_s is None for each in run.manifest.recoveries):
        yield Caution("After an overload or a fault, the application did not recover.")
    elif times_s:
        longest_s = math.ceil(max(times_s))
        yield Caution(
            f"After an overload, the application took up to {longest_s} s to recover.",
            "The trials waited for that, but its users would see an outage.",
        )


def _mix_of_classes(run: Run) -> Iterator[Caution]:
    """Warn if response times, and not only pauses, decide the mix of classes in Locust itself."""
    usable = [row for row in run.rows if row.tasks and row.status != "saturated"]
    base_k = min((row.k for row in usable), default=0)
    tasks = merged_tasks([row.tasks for row in usable if row.tasks and row.k == base_k])
    if tasks is None or not tasks.total or not (pace := sum(tasks.plain_pace.values())):
        return
    shares = {
        name: (due / tasks.total, tasks.plain_pace.get(name, 0.0) / pace)
        for name, due in tasks.due.items()
    }
    name = max(shares, key=lambda name: shares[name][0] - shares[name][1])
    ours, plain = shares[name]
    if ours - plain > max(MIX_TOLERANCE, 1.5 / math.sqrt(tasks.total)):  # 3 standard deviations
        where = wording.as_seen(run.manifest, f"k={base_k}")
        yield Caution(
            f"{literal(name)} ran {ours:.0%} of the tasks. In Locust itself, it would run "
            f"{plain:.0%} at {where}, because slow responses hold its users back.",
            "To change the mix, change the weights of the user classes.",
        )


def failure_in_words(configuration: Configuration, noun: str) -> str:
    """Return "12 of 400 `POST /pay` requests failed" for the worst request; "" if none failed."""
    failing = {name: counts for name, counts in _counts(configuration).items() if counts.failed}
    if not failing:
        return ""
    name = max(failing, key=lambda name: failing[name].failed / sum(failing[name]))
    if name:
        noun = f"{code(shortened(name, NAME_CHARACTERS))} {noun}"
    elif configuration.operation != ALL_REQUESTS:
        noun = configuration.operation.replace("_", "-")
    return f"{failing[name].failed:,} of {count(sum(failing[name]), noun)} failed"


def often_failing(configuration: Configuration) -> set[str]:
    """Return the requests of which significantly over 1% failed; "" is the main operation."""
    return {name for name, counts in _counts(configuration).items() if has_many_errors(*counts)}


class _Counts(NamedTuple):
    failed: int
    succeeded: int


def _counts(configuration: Configuration) -> dict[str, _Counts]:
    counts = {
        name: _Counts(sum(operation.errors.values()), operation.ok)
        for name, operation in configuration.operations.items()
    }
    failed = sum(configuration.errors.values())
    if configuration.operation != ALL_REQUESTS:
        failed = max(failed - sum(others.failed for others in counts.values()), 0)
    return counts | {"": _Counts(failed, configuration.headline_ok)}


def _failures(run: Run, configurations: Sequence[Configuration]) -> Iterator[Caution]:
    failing = [configuration for configuration in configurations if configuration.errors]
    if not failing:
        return
    errors = _errors_by_name(failing)
    if run.manifest.custom and errors:
        names = sorted(errors, key=lambda name: -errors[name].total())
        clauses = [
            _describe(run, name, errors[name], configurations) for name in names[:MOST_NAMED]
        ]
        if others := names[MOST_NAMED:]:
            clauses.append(f"the report has the failures of {count(len(others), 'other name')}")
        cause = f"{'; '.join(clauses)}. Latencies exclude failures."
    else:
        counts = [
            f"{blocks.errors(configuration)} at {wording.as_seen(run.manifest, label)}"
            for label, configuration in wording.labeled(configurations)
            if configuration.errors
        ]
        cause = f"Latencies exclude these errors: {'; '.join(counts)}."
    # Locust counts every status from 400 as a failure, even the 404 for a key that is not set yet.
    is_refused = any(error.startswith("http_4") for each in failing for error in each.errors)
    if is_refused and run.manifest.custom:
        yield Caution(cause, "If such a status is expected, accept it with `catch_response=True`.")
    else:
        yield Caution(cause)


def _errors_by_name(configurations: Sequence[Configuration]) -> dict[str, Counter[str]]:
    errors: dict[str, Counter[str]] = {}
    for configuration in configurations:
        for name, operation in configuration.operations.items():
            if operation.errors:
                errors.setdefault(name, Counter()).update(operation.errors)
    return errors


def _describe(
    run: Run, name: str, errors: Counter[str], configurations: Sequence[Configuration]
) -> str:
    """Return a clause such as: "GET /cart" failed at k=0, 1 (12 http_404)."""
    keys = [
        configuration.key
        for configuration in configurations
        if name in configuration.operations and configuration.operations[name].errors
    ]
    request = literal(shortened(name, NAME_CHARACTERS))
    where = _where(run, keys, configurations)
    return f'"{request}" failed at {where} ({blocks.counted(errors)})'


def _stalls(run: Run, configurations: Sequence[Configuration]) -> Iterator[Caution]:
    stalled = [each for each in configurations if each.stalls_ms or _seems_stalled(each)]
    if not stalled:
        return
    cause = f"Responses stalled at {_where(run, [each.key for each in stalled], configurations)}"
    if stalls_ms := [stall_ms for each in stalled for stall_ms in each.stalls_ms]:
        trials = count(sum(each.trials for each in stalled), "trial")
        cause += f", for up to {seconds(max(stalls_ms) / 1_000)}, in {len(stalls_ms)} of {trials}"
    if any(each.users for each in stalled):
        cause += ". A closed loop leaves most of that out of its latencies"
        yield Caution(f"{cause}.", "To measure it in full, pass --rate.")
    else:
        yield Caution(
            f"{cause}.", "The latencies include that. See the chart of latency over time."
        )


def _seems_stalled(configuration: Configuration) -> bool:
    corrected = valid_among(configuration.shown_ms).get("p99")
    uncorrected_ms = configuration.uncorrected_ms.p99
    return bool(corrected and uncorrected_ms and corrected.value > STALL_RATIO * uncorrected_ms)


def _where(
    run: Run, keys: Sequence[ConfigurationKey], configurations: Sequence[Configuration]
) -> str:
    label = wording.listed(keys, among=[configuration.key for configuration in configurations])
    return wording.as_seen(run.manifest, label)
