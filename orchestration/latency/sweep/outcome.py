"""Decides the outcome of a sweep. Pure, and without wording.

`outcome_of` applies a list of rules in order. The first that applies gives the `Status`, which is
the reason for one of the four outcomes. `Outcome.cause` adds the thresholds and ``--strict``, and
gives the exit code.

The rules read one *configuration* per k and acknowledgment level, and use these terms:

- The *baseline* is the smallest k. The *cost* of another k is the latency that it adds to that.
- The *main* k is ceil(followers / 2) if that was planned, and otherwise the largest k.
- The *headline's request* is the one that the main k slows most, if a user's own workload has
  several. Otherwise all requests count together.
- A figure is *valid* if it has no mark. It is *bounded* if it is valid, or has a range ``within``.
- A k *shows its cost* if the added mean is valid, or if it is marked but its ``within`` lies above
  zero. If only the median shows an increase, that counts instead.

A run that was interrupted has an outcome too, but its badge adds "incomplete", and the command that
measured it exits with the code of the signal.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestration.config.thresholds import permitted_errors
from orchestration.errors import ExitCode
from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results.configurations import (
    Configuration,
    Operation,
    RunVerdict,
    configurations_of,
    latency_effect,
)
from orchestration.latency.results.incidents import often_failing
from orchestration.latency.results.keeping_up import KeptUp, kept_up
from orchestration.latency.results.outcomes import Conclusion
from orchestration.latency.results.slo import has_failed
from orchestration.latency.results.threshold_results import (
    ThresholdResult,
    evaluate_all,
    result_of,
    without_pass,
)
from orchestration.latency.results.validity import mostly_failing
from orchestration.latency.results.waiting import Doubt, doubt_about_wait
from orchestration.latency.sweep import costs
from orchestration.latency.sweep.requests import with_rare_names_pooled
from orchestration.runs.truncation import clause


class Status(Enum):
    """The reasons for an outcome, in the order of the rules."""

    REPLICAS_DIFFER = auto()
    TRUNCATED = auto()
    FOLLOWER_MISSING = auto()
    OVERLOAD = auto()
    REQUESTS_FAILED = auto()
    NO_RESULT = auto()
    NO_WAIT = auto()
    BACKLOG = auto()
    FULL_MACHINE = auto()
    INVALID_TRIAL = auto()
    OWN_CHECK = auto()
    TOO_FEW_REQUESTS = auto()
    ERROR = auto()
    UNCLEAR_WAIT = auto()
    NOISY = auto()
    MARKED = auto()
    BUSY_MACHINE = auto()
    VALID = auto()


CONCLUSIONS: Final[Mapping[Status, Conclusion]] = {
    Status.REPLICAS_DIFFER: "violated",
    Status.TRUNCATED: "inconclusive",
    Status.FOLLOWER_MISSING: "inconclusive",
    Status.OVERLOAD: "overload",
    Status.REQUESTS_FAILED: "inconclusive",
    Status.NO_RESULT: "inconclusive",
    Status.NO_WAIT: "inconclusive",
    Status.BACKLOG: "inconclusive",
    Status.FULL_MACHINE: "inconclusive",
    Status.INVALID_TRIAL: "inconclusive",
    Status.OWN_CHECK: "inconclusive",
    Status.TOO_FEW_REQUESTS: "inconclusive",
    Status.ERROR: "inconclusive",
    Status.UNCLEAR_WAIT: "valid",
    Status.NOISY: "valid",
    Status.MARKED: "valid",
    Status.BUSY_MACHINE: "valid",
    Status.VALID: "valid",
}


class Cause(Enum):
    """Why a sweep exits with its code."""

    REPLICAS_DIFFER = auto()
    THRESHOLD_BREACHED = auto()
    OVERLOAD = auto()
    THRESHOLD_UNDECIDED = auto()
    INCONCLUSIVE = auto()
    STRICT = auto()
    SUCCESS = auto()


EXIT_CODES: Final = {
    Cause.REPLICAS_DIFFER: ExitCode.VIOLATED,  # 1
    Cause.THRESHOLD_BREACHED: ExitCode.BREACHED,  # 99
    Cause.OVERLOAD: ExitCode.BREACHED,
    Cause.THRESHOLD_UNDECIDED: ExitCode.UNKNOWN,  # 2
    Cause.INCONCLUSIVE: ExitCode.UNKNOWN,
    Cause.STRICT: ExitCode.UNKNOWN,
    Cause.SUCCESS: ExitCode.OK,  # 0
}


class Problem(Enum):
    """Why the test case of one k does not pass."""

    REPLICAS_DIFFER = auto()
    STORE_FAILED = auto()
    REQUESTS_FAILED = auto()
    TRIAL_DISTORTED = auto()
    REPLICAS_UNCHECKED = auto()
    NO_RESULT = auto()


class Finding(NamedTuple):
    """A rule that applies, and the configurations at which it does, if it is about some."""

    status: Status
    at: Sequence[Configuration] = ()


class Sweep(NamedTuple):
    """What the rules read.

    Attributes:
        measured: one configuration per k and acknowledgment level.
        configurations: the same as the report shows them. Rare request names are pooled, and costs
            that the machine has hidden are marked.
        main: the one that the headline is about, or None if the run stopped before it.
        request: the request that the headline is about, or "" for all requests together.
    """

    run: Run
    measured: Sequence[Configuration]
    configurations: Sequence[Configuration]
    main: Configuration | None
    request: str
    thresholds: list[ThresholdResult]
    doubt_about_wait: Doubt | None

    @property
    def are_thresholds_decided(self) -> bool:
        return result_of(self.thresholds) in {"passed", "failed"}

    def trials_of(self, configuration: Configuration) -> list[TrialRow]:
        return [row for row in self.run.rows if configuration.has(row)]

    def baseline_of(self, configuration: Configuration) -> Configuration:
        return costs.same_except_k(self.configurations, configuration)[0]

    def result_at(self, configuration: Configuration) -> Configuration | Operation:
        """Return the latencies of the headline's request at one k."""
        return configuration.operations.get(self.request, configuration)

    def shows_cost_at(self, configuration: Configuration) -> bool:
        return costs.shows_cost(self.result_at(configuration))


class Outcome(NamedTuple):
    """The findings of all rules that apply, in their order."""

    sweep: Sweep
    findings: Sequence[Finding]

    @property
    def status(self) -> Status:
        return self.findings[0].status if self.findings else Status.VALID

    def has(self, *statuses: Status) -> bool:
        return any(finding.status in statuses for finding in self.findings)

    def at(self, *statuses: Status) -> list[Configuration]:
        return [each for found in self.findings if found.status in statuses for each in found.at]

    @property
    def conclusion(self) -> Conclusion:
        return CONCLUSIONS[self.status]

    @property
    def verdict(self) -> RunVerdict:
        """Whether the sweep has any valid result, even if it is no pass."""
        if self.has(Status.REPLICAS_DIFFER):
            return "violated"
        is_unknown = self.has(Status.TRUNCATED, Status.FOLLOWER_MISSING, Status.NO_RESULT)
        return "unknown" if is_unknown else "valid"

    @property
    def doubt_about_wait(self) -> Doubt | None:
        return self.sweep.doubt_about_wait

    def is_inconclusive(self, *, needs_cost: bool) -> bool:
        """Whether `advise` must not rest on this sweep. Noise hides only the cost of k."""
        if self.verdict != "valid" or self.doubt_about_wait:
            return True
        if self.has(Status.TOO_FEW_REQUESTS, Status.ERROR):
            return True
        # At any other k, failures speak only against that k.
        failing = self.at(Status.REQUESTS_FAILED)
        if any(each.k == self.sweep.baseline_of(each).k for each in failing):
            return True
        return needs_cost and self.has(Status.NOISY)

    def cause(self, *, is_strict: bool = False) -> Cause:
        thresholds = result_of(self.sweep.thresholds)
        if self.conclusion == "violated":
            return Cause.REPLICAS_DIFFER
        if thresholds == "failed":
            return Cause.THRESHOLD_BREACHED
        if self.conclusion == "overload":
            return Cause.OVERLOAD
        if thresholds in {"unknown", "unclear"}:
            return Cause.THRESHOLD_UNDECIDED
        if self.conclusion == "inconclusive":
            return Cause.INCONCLUSIVE
        if is_strict and _has_distortion(self.sweep):
            return Cause.STRICT
        return Cause.SUCCESS

    def problem_at(self, configuration: Configuration) -> Problem | None:
        """Return None in a valid sweep, whatever the marks of its values."""
        if self.conclusion == "valid":
            return None
        if configuration.parity == "mismatch":
            return Problem.REPLICAS_DIFFER
        if configuration.status == "saturated" or _has_failed_trial(self.sweep, configuration):
            return Problem.STORE_FAILED
        failing = [each.key for each in self.at(Status.REQUESTS_FAILED)]
        if configuration.key in failing and configuration.status != "invalid":
            return Problem.REQUESTS_FAILED
        if configuration.status != "ok":
            return Problem.TRIAL_DISTORTED
        if configuration.parity == "error":
            return Problem.REPLICAS_UNCHECKED
        if self.has(Status.NO_RESULT) and not configuration.is_quotable:
            return Problem.NO_RESULT
        return None


def outcome_of(run: Run) -> Outcome:
    rules = (
        _find_differing_replicas,
        _find_truncation,
        _find_missing_follower,
        _find_overload,
        _find_failed_requests,
        _find_no_result,
        _find_no_wait,
        _find_backlog,
        _find_full_machine,
        _find_invalid_trial,
        _find_failed_own_check,
        _find_too_few_requests,
        _find_error,
        _find_unclear_wait,
        _find_noise,
        _find_marks,
        _find_busy_machine,
    )
    sweep = _sweep_of(run)
    return Outcome(sweep, [finding for rule in rules if (finding := rule(sweep))])


def _sweep_of(run: Run) -> Sweep:
    settings = run.manifest.settings
    measured = configurations_of(run.rows, run.manifest.ack)
    pooled = with_rare_names_pooled(run, measured) if run.manifest.custom else measured
    configurations = costs.as_reported(run, pooled)
    main = costs.main_configuration(configurations, run.manifest)
    thresholds = evaluate_all(settings.thresholds, measured, run.rows, settings.quorums)
    if run.truncated:
        thresholds = [without_pass(result, clause(run.truncated)) for result in thresholds]
    return Sweep(
        run=run,
        measured=measured,
        configurations=configurations,
        main=main,
        request=costs.main_request(main) if main else "",
        thresholds=thresholds,
        doubt_about_wait=doubt_about_wait(run.rows),
    )


def _find_differing_replicas(sweep: Sweep) -> Finding | None:
    """A discarded trial counts too."""
    if not sweep.run.has_mismatch:
        return None
    differing = [each for each in sweep.configurations if each.parity == "mismatch"]
    return Finding(Status.REPLICAS_DIFFER, differing)


def _find_truncation(sweep: Sweep) -> Finding | None:
    return Finding(Status.TRUNCATED) if sweep.run.truncated else None


def _find_missing_follower(sweep: Sweep) -> Finding | None:
    """A follower was behind or unreachable after a trial, or a k was skipped for that reason."""
    return Finding(Status.FOLLOWER_MISSING) if sweep.run.lacks_followers else None


def _find_overload(sweep: Sweep) -> Finding | None:
    """Most trials of a k were saturated."""
    overloaded = _that_kept_up(sweep, "no")
    return Finding(Status.OVERLOAD, overloaded) if overloaded else None


def _that_kept_up(sweep: Sweep, answer: KeptUp) -> list[Configuration]:
    """Only a user's own workload can fall behind without a saturated trial."""
    return [
        each
        for each in sweep.configurations
        if each.kept_up == answer
        or (_has_saturated_trial(sweep, each) and kept_up(sweep.trials_of(each)) == answer)
    ]


def _has_saturated_trial(sweep: Sweep, configuration: Configuration) -> bool:
    return any(row.rate and row.status == "saturated" for row in sweep.trials_of(configuration))


def _find_failed_requests(sweep: Sweep) -> Finding | None:
    failing = [each for each in sweep.measured if _has_failed_requests(sweep, each)]
    return Finding(Status.REQUESTS_FAILED, failing) if failing else None


def _has_failed_requests(sweep: Sweep, configuration: Configuration) -> bool:
    """Whether over 1% of any request failed, apart from the errors of an overload.

    A threshold on ``errors`` replaces that rule, but excuses no request that mostly fails.
    """
    if configuration.status == "saturated":
        return False
    if _has_failed_trial(sweep, configuration):
        return True
    if permitted_errors(sweep.run.manifest.settings.thresholds, configuration.k) is None:
        return bool(often_failing(configuration))
    return bool(mostly_failing(sweep.trials_of(configuration)))


def _has_failed_trial(sweep: Sweep, configuration: Configuration) -> bool:
    trials = sweep.trials_of(configuration)
    return any(row.status == "invalid" and has_failed(row) for row in trials)


def _find_no_result(sweep: Sweep) -> Finding | None:
    """The sweep has no result unless one of these conditions holds."""
    for configuration in sweep.measured:
        mean = configuration.shown_ms.get("mean")
        if sweep.baseline_of(configuration).is_quotable:  # the smallest k has a valid mean
            return None
        if costs.shows_cost(configuration):  # for all requests together
            return None
        if configuration.throughput:  # only a user's own workload in a closed loop has one
            return None
        if sweep.thresholds and mean and mean.is_bounded:  # thresholds need no baseline
            return None
    if any(map(sweep.shows_cost_at, sweep.configurations)):  # for the headline's request
        return None
    return Finding(Status.NO_RESULT)


def _find_no_wait(sweep: Sweep) -> Finding | None:
    """The user's own workload did not wait for the quorum.

    It did not if the leader logged nothing, or if the largest k added less than half a round trip
    to every request.
    """
    return Finding(Status.NO_WAIT) if sweep.doubt_about_wait == "no-wait" else None


def _find_unclear_wait(sweep: Sweep) -> Finding | None:
    """Only its slowest requests seem to have waited, and noise can explain that."""
    return Finding(Status.UNCLEAR_WAIT) if sweep.doubt_about_wait == "noisy" else None


def _find_backlog(sweep: Sweep) -> Finding | None:
    """Some trials of a k were saturated, or all together show a growing backlog."""
    behind = _that_kept_up(sweep, "doubtful")
    return Finding(Status.BACKLOG, behind) if behind else None


def _find_full_machine(sweep: Sweep) -> Finding | None:
    """Scheduled tasks fell behind while this machine had no CPU time to spare."""
    starved = _that_kept_up(sweep, "machine")
    return Finding(Status.FULL_MACHINE, starved) if starved else None


def _find_invalid_trial(sweep: Sweep) -> Finding | None:
    """The load or the data of a trial was not as planned, which no busy machine explains."""
    invalid = [each for each in sweep.configurations if _has_invalid_trial(sweep, each)]
    return Finding(Status.INVALID_TRIAL, invalid) if invalid else None


def _has_invalid_trial(sweep: Sweep, configuration: Configuration) -> bool:
    """A closed loop has no rate to sustain, so it is saturated only if its requests hang."""
    trials = sweep.trials_of(configuration)
    if any(row.status == "saturated" and not row.rate for row in trials):
        return True
    return configuration.status == "invalid" or configuration.parity == "error"


def _find_failed_own_check(sweep: Sweep) -> Finding | None:
    """The locustfile set an exit code. It is no breach, because Locust also counts the warm-up."""
    failed = [
        each
        for each in sweep.configurations
        if any(row.own_exit_code for row in sweep.trials_of(each))
    ]
    return Finding(Status.OWN_CHECK, failed) if failed else None


def _find_too_few_requests(sweep: Sweep) -> Finding | None:
    """The main k was not reached, or only one to nine of its requests succeeded."""
    main = sweep.main
    if main is None or (main.headline_ok and main.is_handful):
        return Finding(Status.TOO_FEW_REQUESTS)
    return None


def _find_error(sweep: Sweep) -> Finding | None:
    return Finding(Status.ERROR) if sweep.run.manifest.status == "failed" else None


def _find_noise(sweep: Sweep) -> Finding | None:
    """The main k's cost is valid but noisy, and neither a throughput nor a request shows an effect.

    A noisy interval includes zero, and reaches beyond both 10% of the baseline and 0.5 ms.
    """
    main = sweep.main
    if main is None:
        return None
    if "noisy" not in {latency_effect(main, "mean"), latency_effect(sweep.result_at(main), "mean")}:
        return None
    if main.throughput and main.throughput.is_significant:
        return None
    results: list[Configuration | Operation] = [main, *main.operations.values()]
    if any(latency_effect(each, costs.leading_statistic(each)) == "higher" for each in results):
        return None
    return Finding(Status.NOISY)


def _find_marks(sweep: Sweep) -> Finding | None:
    marked = [each for each in sweep.configurations if _is_left_open(sweep, each)]
    return Finding(Status.MARKED, marked) if marked else None


def _is_left_open(sweep: Sweep, configuration: Configuration) -> bool:
    """Whether a marked or missing mean leaves a question open: a threshold, or the cost of k."""
    mean = sweep.result_at(configuration).shown_ms.get("mean")
    if mean and mean.is_valid:
        return False
    if mean and mean.is_bounded and sweep.are_thresholds_decided:
        return False
    baseline, *others = costs.same_except_k(sweep.configurations, configuration)
    if configuration is baseline and others:
        return not all(map(sweep.shows_cost_at, others))
    return not sweep.shows_cost_at(configuration)


def _find_busy_machine(sweep: Sweep) -> Finding | None:
    """Two latencies are valid, but the machine and not the quorum made their difference."""
    hidden = [
        each
        for each in sweep.configurations
        if each.is_quotable and sweep.baseline_of(each).is_quotable
        if each.shown_cost_ms and each.shown_cost_ms.mark
    ]
    return Finding(Status.BUSY_MACHINE, hidden) if hidden else None


def _has_distortion(sweep: Sweep) -> bool:
    """Whether a trial's status is not ``ok``, or a threshold tested a marked figure."""
    if any(each.status != "ok" for each in sweep.configurations):
        return True
    checks = [check for threshold in sweep.thresholds for check in threshold.checks]
    return any(check.figure and check.figure.mark for check in checks)
