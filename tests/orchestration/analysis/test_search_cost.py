"""How long the search for the highest rate takes, and replays of older versions' searches."""

import itertools
import math
import random
import statistics

import pytest

from orchestration.analysis import search as search_rules
from orchestration.analysis.search import Answer, Attempt, Finding, Next, Search, next_step

SEARCH = Search(
    precision=0.05,
    confirm=3,
    first_rate_per_s=1_000.0,
    lowest_rate_per_s=260.0,
    highest_rate_per_s=100_000.0,
)
OLD = Search(
    precision=0.05,
    confirm=3,
    first_rate_per_s=100.0,
    lowest_rate_per_s=26.25,
    highest_rate_per_s=100_000.0,
)
# Warm-up, and what a trial takes beside its window.
BESIDE_S = 2.2
WINDOW_S = {"search": 2.0, "confirm": 4.0}
BUDGET_S = 170
ANSWERS: dict[str, Answer] = {
    "+": "met",
    "-": "missed",
    "g": "generator-bound",
    "v": "void",
}


class NoisyStore:
    """A store on a busy machine: its p99 is off by 10%, and one trial in twenty is disturbed."""

    def __init__(self, chance, capacity_per_s):
        self._chance = chance
        self.capacity_per_s = capacity_per_s

    @property
    def highest(self):
        """The rung at which p99 is just below 50 ms: 5 / (1 - busy) is 50 at 90%."""
        rungs = range(SEARCH.lowest, SEARCH.highest + 1)
        return max(rung for rung in rungs if SEARCH.rate_per_s(rung) <= 0.9 * self.capacity_per_s)

    def answer(self, rate_per_s):
        if self._chance.random() < 0.05:
            return self._chance.choice(["missed", "generator-bound", "void"])
        busy = rate_per_s / self.capacity_per_s
        p99_ms = 5 / (1 - busy) if busy < 0.999 else 5_000 * busy
        return "met" if p99_ms * self._chance.lognormvariate(0, 0.1) < 50 else "missed"


def find(store, guess):
    attempts: list[Attempt] = []
    took_s = 0.0
    while isinstance(step := next_step(SEARCH, attempts, guess), Next):
        rate_per_s = SEARCH.rate_per_s(step.rung)
        attempts.append(Attempt(step.rung, step.purpose, store.answer(rate_per_s)))
        took_s += BESIDE_S + WINDOW_S[step.purpose]
    return step, took_s


def test_two_k_take_less_than_three_minutes_and_are_found_within_the_precision():
    """This holds in 19 of 20 runs, with a mean under two minutes and no loss of accuracy."""
    chance = random.Random(17)
    times_s, errors = [], []
    for _ in range(300):
        capacity_per_s = math.exp(chance.uniform(math.log(1_500), math.log(15_000)))
        stores = [
            NoisyStore(chance, capacity_per_s * share) for share in (1, chance.uniform(0.6, 1))
        ]
        guess, took_s = None, 0.0
        for store in stores:
            finding, search_s = find(store, guess)
            guess, took_s = finding.rung, took_s + search_s
            errors.append(abs((finding.rung or 0) - store.highest))
        times_s.append(took_s)
    assert statistics.quantiles(times_s, n=20)[-1] < BUDGET_S
    assert statistics.mean(times_s) < 120
    assert sum(error <= 1 for error in errors) >= 0.98 * len(errors)


@pytest.mark.parametrize("guess", [-20, 0, 3, 200])
def test_bad_guess_costs_trials_and_changes_nothing(guess):
    """The result is the same as without the guess."""
    store = NoisyStore(random.Random(1), 4_000)
    truth = store.highest
    attempts: list[Attempt] = []
    while isinstance(step := next_step(SEARCH, attempts, guess), Next):
        answer: Answer = "met" if step.rung <= truth else "missed"
        attempts.append(Attempt(step.rung, step.purpose, answer))
    assert (step.kind, step.rung, step.votes) == ("sustained", truth, (3, 3))
    assert len(attempts) <= 2 * search_rules.trials_to_find(SEARCH, SEARCH.rate_per_s(truth))


def test_climb_begins_at_a_guess_and_never_more_than_doubles_the_rate():
    """Far above the store's capacity, the load generator has no CPU left to measure it."""
    attempts: list[Attempt] = []
    while isinstance(step := next_step(SEARCH, attempts, 10), Next) and len(attempts) < 8:
        attempts.append(Attempt(step.rung, step.purpose, "met"))
    rungs = [attempt.rung for attempt in attempts]
    steps = [after - before for before, after in itertools.pairwise(rungs)]
    assert rungs[0] == 10
    assert steps[0] < SEARCH.doubling / 2
    assert steps == sorted(steps)
    assert steps[-1] == SEARCH.doubling


# Runs of a version that tried each missed rate twice at once, and doubled from 100/s.
DOUBLINGS = [(rate, "+") for rate in (100.0, 200.0, 400.0)]


@pytest.mark.parametrize(
    ("trials", "kind", "rates", "votes"),
    [
        (
            [*DOUBLINGS, (800, "+"), (1_600, "+"), (3_200, "--"), (2_211, "--"), (1_838, "--"),
             (1_676, "+"), (1_755, "++++")],
            "sustained", (1_755, 1_838), (3, 3),
        ),
        (
            [*DOUBLINGS, (800, "-+"), (1_600, "+"), (3_200, "gg"), (2_211, "+"), (2_660, "+"),
             (2_918, "+"), (3_055, "gg"), (2_918, "g+g"), (2_786, "+++v+")],
            "at-least", (2_786, 2_918), (3, 3),
        ),
        (
            [*DOUBLINGS, (800, "-v-"), (552.8, "+"), (665, "--"), (606.3, "g-+"), (635, "+++g")],
            "sustained", (635, 665), (2, 3),
        ),
        ([(100, "--"), (50, "--"), (27.42, "--")], "none", (None, 27.42), (0, 0)),
    ],
)  # fmt: skip
def test_search_with_other_steps_keeps_its_result(trials, kind, rates, votes):
    """A run of an earlier version keeps its result, though today's search would go another way."""
    tried = [(OLD.rung_of(rate) or 0, ANSWERS[sign]) for rate, signs in trials for sign in signs]
    attempts = search_rules.follow(OLD, tried)
    assert len(attempts) == len(tried)
    finding = next_step(OLD, attempts)
    assert isinstance(finding, Finding)
    assert (finding.kind, finding.votes) == (kind, votes)
    rungs = (finding.rung, finding.above)
    assert tuple(None if rung is None else OLD.rate_per_s(rung) for rung in rungs) == rates
