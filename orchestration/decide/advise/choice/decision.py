"""The one decision that the headline, the badge and the exit code express; pure.

`_find_cause` and `_find_gap` list the causes of each exit code in order, and ``headline.py`` words
those with which a k is still recommended. `Outcome.is_inconclusive` decides whether the memo can
rest on the sweep.

Only bad news that the memo was not asked about leaves the exit code at 0: a limit that was given to
another run, a rehearsal at k=0, and a loss that the requirements permit.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestration.decide.advise.choice.in_force import is_open
from orchestration.decide.advise.evidence import Ending, Observation
from orchestration.decide.advise.observations.facts import facts_of
from orchestration.decide.advise.observations.load import overloaded_quorums
from orchestration.decide.advise.summary import MISSED, Advice, Option
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.errors import ExitCode
from orchestration.report.document import Tone


class Cause(Enum):
    """Why the command exits with its code."""

    OVERLOAD = auto()
    NOT_WAITING = auto()
    NONE_QUALIFIES = auto()
    RUN_MISSING = auto()
    UNDECIDED_IN_REHEARSAL = auto()
    REQUESTS_FAILED = auto()
    SWEEP_INCONCLUSIVE = auto()
    COST_UNKNOWN = auto()
    NOT_RECOVERED = auto()
    LOSS_AFTER_FAILOVER = auto()
    ANSWER_IS_NO = auto()
    REHEARSAL_FAILED = auto()
    REHEARSAL_INCONCLUSIVE = auto()
    UNEXPLAINED_LOSS = auto()
    TOO_FEW_CONNECTIONS = auto()
    SUCCESS = auto()


class Status(Enum):
    """A badge and its tone, from the worst to the best."""

    NONE_QUALIFIES = "no k qualifies", "bad"
    NOT_WAITING = "commits do not wait", "bad"
    INCONCLUSIVE = "inconclusive", "doubtful"
    CAN_LOSE_DATA = "can lose data", "bad"
    NOT_RESUMED = "writes did not resume", "bad"
    UNEXPLAINED_LOSS = "a run lost data", "bad"
    NOT_RECOVERED = "application not recovered", "bad"
    REHEARSAL_FAILED = "a rehearsal failed", "bad"
    REQUESTS_FAILED = "requests failed", "bad"
    TOO_FEW_CONNECTIONS = "too few connections", "bad"
    LIMIT_BREACHED = "a run breached a limit", "bad"
    QUORUM_UNKNOWN = "k unknown", "doubtful"
    COST_UNKNOWN = "cost unknown", "doubtful"
    SWEEP_INCONCLUSIVE = "sweep inconclusive", "doubtful"
    UNPROTECTED_AFTERWARD = "a failover lowered k", "doubtful"
    REHEARSAL_INCONCLUSIVE = "rehearsal inconclusive", "doubtful"
    UNTESTED = "no failover tested", "doubtful"
    FEW_FAILOVERS = "few failovers tested", "doubtful"
    RECOMMENDED = "recommended", "good"

    def __init__(self, badge: str, tone: Tone) -> None:
        self.badge, self.tone = badge, tone


_FAILURES: Final = frozenset({Cause.OVERLOAD, Cause.NONE_QUALIFIES, Cause.ANSWER_IS_NO})
# What the memo reports against a k that qualifies, whatever the requirements are.
_BAD_NEWS: Final = {
    Status.NOT_RESUMED: Cause.NOT_RECOVERED,
    Status.UNEXPLAINED_LOSS: Cause.UNEXPLAINED_LOSS,
    Status.NOT_RECOVERED: Cause.NOT_RECOVERED,
    Status.REHEARSAL_FAILED: Cause.REHEARSAL_FAILED,
    Status.TOO_FEW_CONNECTIONS: Cause.TOO_FEW_CONNECTIONS,
    Status.REHEARSAL_INCONCLUSIVE: Cause.REHEARSAL_INCONCLUSIVE,
}


class Decision(NamedTuple):
    cause: Cause
    status: Status

    @property
    def exit_code(self) -> ExitCode:
        if self.cause in _FAILURES:
            return ExitCode.BREACHED
        return ExitCode.OK if self.cause is Cause.SUCCESS else ExitCode.UNKNOWN


def decide(advice: Advice) -> Decision:
    cause = _find_cause(advice)
    return Decision(cause, _find_status(advice, cause))


def _find_cause(advice: Advice) -> Cause:
    """The first rule that applies decides."""
    conditions, recommended = advice.conditions, advice.recommended
    if not recommended and _is_every_quorum_overloaded(advice):
        return Cause.OVERLOAD
    if not recommended and not is_open(advice):
        return Cause.NONE_QUALIFIES
    if _is_answer_no(advice):  # that fails the memo, but rules out no k
        return Cause.ANSWER_IS_NO
    if not recommended:
        return Cause.NOT_WAITING if advice.not_waiting else Cause.RUN_MISSING
    if conditions.undecided_in_rehearsal:
        return Cause.UNDECIDED_IN_REHEARSAL
    return _find_gap(recommended, advice)


def _find_gap(option: Option, advice: Advice) -> Cause:
    """Return what is still open about a k that qualifies."""
    facts = facts_of(option, advice)
    if facts.has_new_failures:
        return Cause.REQUESTS_FAILED
    if facts.is_sweep_inconclusive:
        return Cause.SWEEP_INCONCLUSIVE
    # Requirements say what the user needs to know. Without them, that includes the cost.
    if not advice.conditions.requirements and not facts.is_cost_known:
        return Cause.COST_UNKNOWN
    doubts = _doubts(option, advice)
    if advice.conditions.requirements and can_lose_data(option):
        doubts.discard(Status.UNEXPLAINED_LOSS)
    elif facts.has_lost_after_failover:
        return Cause.LOSS_AFTER_FAILOVER
    return next((cause for doubt, cause in _BAD_NEWS.items() if doubt in doubts), Cause.SUCCESS)


def _is_answer_no(advice: Advice) -> bool:
    """Another k may carry the load, but an application usually fails in the same way at each."""
    if (answers := advice.answers) is None:
        return False
    is_recommended = advice.recommended is not None and advice.recommended.k == answers.k
    return answers.failover.answer == MISSED or (is_recommended and answers.load.answer == MISSED)


def has_application_failed(advice: Advice) -> bool:
    """Whether it does not survive a failover, although the database kept its writes."""
    answers = advice.answers
    if answers is None or answers.failover.answer != MISSED:
        return False
    option = advice.option_at(answers.k)
    return option is None or not any(each.is_loss for each in option.observations)


def _is_every_quorum_overloaded(advice: Advice) -> bool:
    """k=0 is no way out if data loss must be prevented, because no run could show that it does."""
    if advice.conditions.requirements and not advice.conditions.needs_protection:
        return False
    return bool(overloaded_quorums(advice))


def _find_status(advice: Advice, cause: Cause) -> Status:
    if cause is Cause.ANSWER_IS_NO and advice.answers and advice.answers.failover.failed:
        return Status.REHEARSAL_FAILED
    if cause is Cause.NOT_WAITING:
        return Status.NOT_WAITING
    if advice.recommended:
        return _worst_doubt([advice.recommended], advice)
    if cause is Cause.ANSWER_IS_NO and has_application_failed(advice):
        return Status.NOT_RECOVERED
    if cause is Cause.NONE_QUALIFIES and advice.conditions.requirements:
        return Status.NONE_QUALIFIES
    if is_every_quorum_hidden(advice):
        return _worst_doubt(advice.options, advice)
    return Status.INCONCLUSIVE if cause is Cause.RUN_MISSING else Status.NONE_QUALIFIES


def is_every_quorum_hidden(advice: Advice) -> bool:
    """Whether there is no k to choose, so that the memo describes the cluster as it is."""
    return bool(advice.options) and all(option.hidden for option in advice.options)


def _worst_doubt(options: Iterable[Option], advice: Advice) -> Status:
    doubts = {doubt for option in options for doubt in _doubts(option, advice)}
    return next((status for status in Status if status in doubts), Status.RECOMMENDED)


def _doubts(option: Option, advice: Advice) -> set[Status]:
    facts = facts_of(option, advice)
    has_lost = any(observation.is_loss for observation in _drilled_at(option, advice))
    is_enough = advice.conditions.requirements or facts.is_loss_bound_tight
    applies = {
        Status.CAN_LOSE_DATA: can_lose_data(option),
        Status.NOT_RESUMED: has_unfinished_outage(option, advice),
        Status.UNEXPLAINED_LOSS: has_lost
        or facts.has_lost_after_failover
        or facts.has_skipped_loss,
        Status.NOT_RECOVERED: not facts.is_recovered,
        Status.REHEARSAL_FAILED: facts.has_failed_rehearsal,
        Status.REQUESTS_FAILED: facts.has_new_failures,
        Status.TOO_FEW_CONNECTIONS: bool(facts.shortage),
        Status.LIMIT_BREACHED: bool(facts.breached),
        Status.QUORUM_UNKNOWN: isinstance(option.quorum, HiddenQuorum),
        Status.COST_UNKNOWN: not facts.is_cost_known,
        Status.SWEEP_INCONCLUSIVE: facts.is_sweep_inconclusive,
        Status.UNPROTECTED_AFTERWARD: facts.is_lowered_by_failover,
        Status.REHEARSAL_INCONCLUSIVE: facts.has_inconclusive_rehearsal,
        Status.UNTESTED: not (option.is_tested or option.is_rehearsed),
        Status.FEW_FAILOVERS: not (is_enough and option.is_tested),
    }
    return {status for status, does_apply in applies.items() if does_apply}


def _drilled_at(option: Option, advice: Advice) -> list[Observation]:
    """What happened at an unknown k may have happened at this one.

    A failure with other settings stands until a drill has tested those of the memo.
    """
    drilled = advice.existing.observations if advice.existing else []
    if option.k and option.is_drilled:
        drilled = [each for each in drilled if each.run not in advice.other_settings]
    return [observation for observation in drilled if observation.k in {option.k, None}]


def has_unfinished_outage(option: Option, advice: Advice) -> bool:
    return any(each.ending is Ending.UNFINISHED for each in _drilled_at(option, advice))


def can_lose_data(option: Option) -> bool:
    return option.quorum == 0 or option.protection == MISSED
