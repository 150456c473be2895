"""Searches for the highest rate that meets an SLO, one trial at a time. Does no I/O.

The candidate rates are the numbered rungs of a ladder, each slightly above the previous one. The
search climbs until a rung is not met, bisects until two adjacent rungs remain, and confirms the
lower one. Its only state is the list of attempts so far, and the result does not depend on why a
rung was tried. A report can therefore replay the search from the run's files, even if the version
that ran it took larger or smaller steps.

Other activity on the machine sometimes disturbs a trial. A search that trusted every trial would
end far too low, or slightly too high. Two rules prevent that:

- A missed rung is trusted only until the search has climbed up to it. It is then retried until two
  trials have missed it for the same reason. If a trial meets it, the climb continues.
- The final rung must be met by a majority of `confirm` additional trials. The trial that led there
  does not count, because it may have been lucky.

A majority is required rather than all trials. If three of three had to meet the rung, the search
would find the rate that is met in four of five trials, and each additional confirmation would lower
the result. A majority finds the rate that is met more often than not, for any number of trials.

A void (invalid) trial is repeated. If the repetition is void too, the rung ends the climb like a
missed rung, but is no evidence about the store. If no rung was met yet, or a confirmation was void,
the search ends. If a confirmation fails, and equally many trials blame the store and the load
generator, one more trial decides. After a second tie, the load generator is blamed.

If a rung's attempts are *rough*, the result will only be a lower bound, and a noisy one. The search
then stops bisecting within half a doubling of that rung.
"""

import math
from collections import Counter
from collections.abc import Container, Iterable, Sequence
from copy import replace
from dataclasses import dataclass
from typing import Final, Literal

# The result of a trial: the store met the SLO or missed it, the load generator could not offer the
# rate, or the trial is invalid.
Answer = Literal["met", "missed", "generator-bound", "void"]
Purpose = Literal["search", "confirm"]
FindingKind = Literal["sustained", "at-least", "none", "void", "unsettled", "unfinished"]

# The rung above the result counts as not met once this many trials agree on the reason. After as
# many void trials in a row, the search stops trying a rung.
AGREEING: Final = 2
# The first step away from a guess is a quarter of a doubling; each further one is twice as long.
SMALLEST_STEP: Final = 4
# Each failed confirmation sends the search further down. The limit on trials leaves room for this
# many: a store that fails them all has no steady rate.
CONFIRMATIONS: Final = 4
NOT_MET: Final = ("missed", "generator-bound", "void")
SIGNIFICANT_DIGITS: Final = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class Search:
    precision: float  # adjacent rates differ by at most this fraction, such as 0.05
    confirm: int  # additional trials at the final rate, at least 1
    first_rate_per_s: float  # where the climb begins, within the range
    lowest_rate_per_s: float
    highest_rate_per_s: float

    @property
    def doubling(self) -> int:
        """The number of rungs over which the rate doubles."""
        return math.ceil(math.log(2) / math.log1p(self.precision))

    @property
    def lowest(self) -> int:
        return math.ceil(self._position(self.lowest_rate_per_s))

    @property
    def highest(self) -> int:
        return math.floor(self._position(self.highest_rate_per_s))

    @property
    def most_trials(self) -> int:
        """The number of trials after which the search gives up."""
        climb = math.ceil(max(self.highest, -self.lowest) / self.doubling) + 1
        halvings = math.ceil(math.log2(self.doubling))
        return AGREEING * climb + CONFIRMATIONS * (AGREEING * halvings + self.confirm)

    def rate_per_s(self, rung: int) -> float:
        """Return the rounded rate of a rung. The first rate is rung 0."""
        exact = self.first_rate_per_s * 2 ** (rung / self.doubling)
        return float(f"{exact:.{SIGNIFICANT_DIGITS}g}")

    def rung_of(self, rate_per_s: float) -> int | None:
        """The rung with exactly this rate, if there is one."""
        rung = round(self._position(rate_per_s))
        return rung if self.rate_per_s(rung) == rate_per_s else None

    def _position(self, rate_per_s: float) -> float:
        # Rounded, since a rounding error could put the last rung outside the range.
        return round(self.doubling * math.log2(rate_per_s / self.first_rate_per_s), 6)


@dataclass(frozen=True, slots=True)
class Attempt:
    rung: int
    purpose: Purpose
    answer: Answer
    is_rough: bool = False


@dataclass(frozen=True, slots=True)
class Next:
    rung: int
    purpose: Purpose


@dataclass(frozen=True, slots=True)
class Finding:
    # "sustained": `rung` is met, and the store misses the next one. "at-least": `rung` is met, and
    # the load generator, void trials or the range of rates ended the climb. "none": even the lowest
    # rate is missed. "void": the trials were invalid. "unsettled": the trials kept contradicting
    # each other. "unfinished": more trials are needed.
    kind: FindingKind
    rung: int | None  # the highest rung that is met
    above: int | None  # the lowest rung that is not met
    why_above: Answer | None
    votes: tuple[int, int]  # confirming trials that met `rung`, and all that were not void


def next_step(
    search: Search, attempts: Sequence[Attempt], guess: int | None = None
) -> Next | Finding:
    """Return the next trial to run after these attempts, or the final result.

    With a guess, the climb begins at that rung, in small steps. A good guess saves trials, a bad
    one costs a few; the result stays the same.
    """
    step = _step(search, attempts, guess)
    if isinstance(step, Next) and len(attempts) >= search.most_trials:
        return replace(partial_result(search, attempts), kind="unsettled")
    return step


def partial_result(search: Search, attempts: Sequence[Attempt]) -> Finding:
    """Return the result so far of an unfinished search."""
    answers = answers_of(search, attempts)
    above = min((rung for rung, answer in answers.items() if answer in NOT_MET), default=None)
    met = [rung for rung, answer in answers.items() if answer == "met"]
    rung = max((met_rung for met_rung in met if above is None or met_rung < above), default=None)
    votes = _answers(attempts, rung, "confirm")
    why_above = None if above is None else answers[above]
    return Finding("unfinished", rung, above, why_above, (votes.count("met"), len(votes)))


def answers_of(search: Search, attempts: Sequence[Attempt]) -> dict[int, Answer | None]:
    """The answer for each rung that was tried; None if it must be tried again at once."""
    rungs = dict.fromkeys(attempt.rung for attempt in attempts)
    return {rung: _answer(search, attempts, rung) for rung in rungs}


def follow(
    search: Search, tried: Iterable[tuple[int, Answer]], rough: Container[int] = ()
) -> list[Attempt]:
    """Replay a search that tried these rungs with these answers, and return its attempts.

    ``rough`` has the numbers of the rough attempts, from 0.

    Run files do not record the purpose of a trial. A trial confirms a rung if the search had
    nothing else to do at that point. Trials after the end of the search are ignored.
    """
    attempts: list[Attempt] = []
    for rung, answer in tried:
        step = next_step(search, attempts)
        if isinstance(step, Finding):
            break
        purpose = step.purpose if step.rung == rung else "search"
        attempts.append(Attempt(rung, purpose, answer, is_rough=len(attempts) in rough))
    return attempts


def trials_to_find(search: Search, rate_per_s: float) -> int:
    """The number of trials for a store that sustains exactly this rate, if none is disturbed."""
    attempts: list[Attempt] = []
    while isinstance(step := next_step(search, attempts), Next):
        answer: Answer = "met" if search.rate_per_s(step.rung) <= rate_per_s else "missed"
        attempts.append(Attempt(step.rung, step.purpose, answer))
    return len(attempts)


def _step(search: Search, attempts: Sequence[Attempt], guess: int | None) -> Next | Finding:
    for rung, answer in answers_of(search, attempts).items():
        if answer is None:
            return Next(rung, "confirm" if _answers(attempts, rung, "confirm") else "search")
    finding = partial_result(search, attempts)
    is_confirmation_void = any(
        (attempt.purpose, attempt.answer) == ("confirm", "void") for attempt in attempts[-1:]
    )
    if finding.why_above == "void" and (finding.rung is None or is_confirmation_void):
        return replace(finding, kind="void")
    next_rung = _rung_to_try(search, attempts, finding, guess)
    if next_rung is not None:
        return Next(next_rung, "search")
    if finding.rung is None:
        # A generator that is too slow for the lowest rate says nothing about the store.
        return replace(finding, kind="none" if finding.why_above == "missed" else "void")
    if finding.votes[1] < search.confirm:
        return Next(finding.rung, "confirm")
    return replace(finding, kind="sustained" if finding.why_above == "missed" else "at-least")


def _rung_to_try(
    search: Search, attempts: Sequence[Attempt], finding: Finding, guess: int | None
) -> int | None:
    """The next rung to try; None if both neighbors are known, or no rung is left."""
    rung, above = finding.rung, finding.above
    tried = len({attempt.rung for attempt in attempts})
    step = max(1, search.doubling // SMALLEST_STEP) * 2 ** max(0, tried - 1)
    if rung is not None and above is not None:
        is_rough = any(attempt.is_rough for attempt in attempts if attempt.rung == above)
        if is_rough and 2 * (above - rung) <= search.doubling:
            return None
        next_rung = (rung + above) // 2
    elif rung is not None:
        # At most one doubling: far above the store's limit, the load generator runs out of CPU.
        next_rung = rung + (search.doubling if guess is None else min(step, search.doubling))
        next_rung = next_rung if guess is None else max(next_rung, guess)
    elif above is not None:
        next_rung = above - step
    else:
        next_rung = guess or 0
    next_rung = max(search.lowest, min(search.highest, next_rung))
    if next_rung not in {rung, above}:
        return next_rung
    return None if above is None or _needs_no_more_trials(search, attempts, above) else above


def _answer(search: Search, attempts: Sequence[Attempt], rung: int) -> Answer | None:
    tried = [attempt.answer for attempt in attempts if attempt.rung == rung]
    if tried[-AGREEING:] == ["void"] * AGREEING:
        return "void"
    votes = _answers(attempts, rung, "confirm")
    if _has_failed_confirmation(search, votes):
        return _failure_reason(search, votes)
    answers = _answers(attempts, rung, "search")
    if "met" in answers:
        return "met"
    return Counter(answers).most_common(1)[0][0] if answers else None


def _needs_no_more_trials(search: Search, attempts: Sequence[Attempt], rung: int) -> bool:
    """Whether to give up a rung that is not met: its trials agree, or they are void."""
    agreeing = max(Counter(_answers(attempts, rung, "search")).values(), default=0)
    is_void = _answer(search, attempts, rung) == "void"
    has_failed = _has_failed_confirmation(search, _answers(attempts, rung, "confirm"))
    return is_void or agreeing >= AGREEING or has_failed


def _answers(attempts: Sequence[Attempt], rung: int | None, purpose: Purpose) -> list[Answer]:
    """The answers of all trials at a rung that were not void."""
    tried = [
        attempt.answer
        for attempt in attempts
        if attempt.rung == rung and attempt.purpose == purpose
    ]
    return [answer for answer in tried if answer != "void"]


def _has_failed_confirmation(search: Search, votes: Sequence[Answer]) -> bool:
    return len(votes) - votes.count("met") >= _votes_to_reject(search)


def _votes_to_reject(search: Search) -> int:
    """Return how many confirming trials must fail to reject a rung."""
    return (search.confirm + 1) // 2


def _failure_reason(search: Search, votes: Sequence[Answer]) -> Answer | None:
    """Return the most common answer against a rung; None if a tie needs one more trial."""
    missed, bound = votes.count("missed"), votes.count("generator-bound")
    is_first_tie = (
        missed == bound and missed + bound == _votes_to_reject(search) and votes[-1] != "met"
    )
    if is_first_tie:
        return None
    return "missed" if missed > bound else "generator-bound"
