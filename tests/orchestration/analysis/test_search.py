"""The search for the highest rate, on simulated stores with a known capacity."""

import random
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis import search as search_rules
from orchestration.analysis.search import Answer, Attempt, Finding, Next, Search, next_step
from orchestration.config.thresholds import parse_threshold
from orchestration.engines.interface.replica_check import Parity
from orchestration.latency.records.run import OperationRow, TrialLatency, TrialRow
from orchestration.latency.results.slo import check_slo

SEARCH = Search(
    precision=0.05,
    confirm=3,
    first_rate_per_s=100.0,
    lowest_rate_per_s=25.0,
    highest_rate_per_s=20_000.0,
)
# Within what the first rate may be, and beyond both of its ends.
rates = st.floats(5, 80_000)
searches = st.builds(
    Search,
    precision=st.floats(0.01, 0.5),
    confirm=st.integers(1, 6),
    first_rate_per_s=st.floats(30, 10_000),
    lowest_rate_per_s=st.floats(1, 30),
    highest_rate_per_s=st.floats(10_000, 100_000),
)


def find(search, store):
    attempts: list[Attempt] = []
    while isinstance(step := next_step(search, attempts), Next):
        assert len(attempts) < search.most_trials
        assert search.lowest <= step.rung <= search.highest
        answer = store(search.rate_per_s(step.rung))
        attempts.append(Attempt(step.rung, step.purpose, answer))
    return step, attempts


def answered(search, answers):
    """The attempts of a search that gets these answers, whatever it asks."""
    attempts: list[Attempt] = []
    for answer in answers:
        step = next_step(search, attempts)
        assert isinstance(step, Next)
        attempts.append(Attempt(step.rung, step.purpose, answer))
    return attempts


def exact(sustained_per_s, generator_per_s=1e9):
    """A store without noise, behind a generator with a limit."""

    def answer(rate_per_s):
        if rate_per_s > generator_per_s:
            return "generator-bound"
        return "met" if rate_per_s <= sustained_per_s else "missed"

    return answer


def highest_by_walking(search, store):
    """The reference: try each rung from the lowest until one is not met."""
    best = None
    for rung in range(search.lowest, search.highest + 1):
        if store(search.rate_per_s(rung)) != "met":
            break
        best = rung
    return best


@given(searches)
def test_rungs_rise_by_no_more_than_the_precision(search):
    """Each rate is above the one below it, and the doubling doubles."""
    steps = range(search.lowest, search.highest)
    for rung in steps:
        low, high = search.rate_per_s(rung), search.rate_per_s(rung + 1)
        assert 1 < high / low <= 1 + search.precision + 0.001
    assert search.rate_per_s(search.doubling) == pytest.approx(
        2 * search.first_rate_per_s, rel=2e-3
    )
    assert search.rate_per_s(search.lowest) >= search.lowest_rate_per_s * 0.999
    assert search.rate_per_s(search.highest) <= search.highest_rate_per_s * 1.001


@given(searches, rates)
def test_search_without_noise_finds_what_walking_finds(search, sustained):
    """The highest rung that is met, confirmed by all trials, and the one above it is not."""
    store = exact(sustained)
    finding, attempts = find(search, store)
    expected = highest_by_walking(search, store)
    assert finding.rung == expected
    if expected is None:
        assert (finding.kind, finding.above) == ("none", search.lowest)
    elif expected == search.highest:
        assert (finding.kind, finding.above) == ("at-least", None)
    else:
        assert (finding.kind, finding.above, finding.why_above) == (
            "sustained",
            expected + 1,
            "missed",
        )
    if expected is not None:
        assert finding.votes == (search.confirm, search.confirm)
    assert len(attempts) == search_rules.trials_to_find(search, sustained)
    # One confirmation, and a halving for each bit of the gap.
    halvings = search_rules.AGREEING * (search.doubling - 1).bit_length()
    spared = (search_rules.CONFIRMATIONS - 1) * (halvings + search.confirm)
    assert len(attempts) <= search.most_trials - spared


@given(searches, rates, rates)
def test_generator_limit_is_not_attributed_to_the_store(search, sustained, generator):
    """Below the generator's limit the store is blamed, at it the result is "at least"."""
    finding, _ = find(search, exact(sustained, generator))
    limited = highest_by_walking(search, exact(generator))
    if finding.kind == "at-least":
        assert finding.rung == limited
        assert sustained >= search.rate_per_s(finding.rung or 0)
        assert finding.why_above in {"generator-bound", None}
    if finding.kind in {"sustained", "none"}:
        assert generator >= search.rate_per_s(finding.above or 0)
    if finding.kind == "void":
        assert generator < search.rate_per_s(search.lowest)


@given(searches, rates, st.floats(0, 0.3), st.randoms(use_true_random=False))
def test_noise_within_a_band_moves_the_result_within_that_band(search, sustained, width, chance):
    """Latency grows with the rate and is off by a bounded share, in the worst order.

    A rate that is always met is never rejected, and one that is always missed is never the result.
    """
    always_met, always_missed = sustained / (1 + width), sustained * (1 + width)

    def store(rate_per_s):
        if always_met < rate_per_s < always_missed:
            return "met" if chance.random() < 0.5 else "missed"
        return "met" if rate_per_s <= always_met else "missed"

    finding, _ = find(search, store)
    low = highest_by_walking(search, exact(always_met))
    if finding.rung is None:
        assert low is None
    else:
        assert low is None or finding.rung >= low
        assert search.rate_per_s(finding.rung) < always_missed * 1.001
    if finding.kind == "unsettled":
        fuzzy = [
            rung
            for rung in range(search.lowest, search.highest + 1)
            if always_met < search.rate_per_s(rung) < always_missed
        ]
        assert len(fuzzy) >= search_rules.CONFIRMATIONS / 2


def queue(chance, capacity_per_s):
    """A store that queues, held against p99 < 50 ms; its p99 is off by 10% each time."""

    def answer(rate_per_s):
        busy = rate_per_s / capacity_per_s
        # Past its capacity, a backlog grows for as long as the trial lasts.
        true_ms = 5.0 / (1 - busy) if busy < 0.999 else 5_000.0 * busy
        return "met" if true_ms * chance.lognormvariate(0, 0.1) < 50 else "missed"

    return answer


def disturbed(chance, bad, store):
    """Return the store with one trial in twenty disturbed."""
    return lambda rate_per_s: bad if chance.random() < 0.05 else store(rate_per_s)


def test_knee_of_a_noisy_queue_is_found_within_the_precision():
    """With 10% noise on each p99, 95 of 100 searches end within two rungs of the truth."""
    chance = random.Random(7)
    errors = []
    for _ in range(100):
        capacity_per_s = chance.uniform(80, 15_000)
        finding, _ = find(SEARCH, queue(chance, capacity_per_s))
        # 5 / (1 - busy) = 50 at 90% of the capacity.
        truth = highest_by_walking(SEARCH, exact(0.9 * capacity_per_s))
        assert finding.kind == "sustained"
        errors.append(abs((finding.rung or 0) - (truth or 0)))
    assert sum(error <= 2 for error in errors) >= 95
    assert max(errors) <= 3


@pytest.mark.parametrize("bad", ["missed", "generator-bound", "void"])
def test_occasional_disturbed_trials_do_not_change_the_result(bad):
    """With one trial in twenty disturbed, 95% of 200 searches find the exact rung."""
    chance = random.Random(11)
    right = 0
    for _ in range(200):
        sustained = chance.uniform(100, 15_000)
        truth = exact(sustained)
        finding, _ = find(SEARCH, disturbed(chance, bad, truth))
        right += finding.rung == highest_by_walking(SEARCH, truth) and finding.kind == "sustained"
    assert right >= 190


def test_search_that_trusted_each_trial_would_often_be_wrong():
    """The control for the previous test: without retries, a tenth of the searches fail."""
    chance = random.Random(11)
    right = 0
    for _ in range(200):
        sustained = chance.uniform(100, 15_000)
        low, high = SEARCH.lowest, SEARCH.highest
        while high - low > 1:
            middle = (low + high) // 2
            is_met = chance.random() >= 0.05 and SEARCH.rate_per_s(middle) <= sustained
            low, high = (middle, high) if is_met else (low, middle)
        right += low == highest_by_walking(SEARCH, exact(sustained))
    assert right < 180


answers: st.SearchStrategy[Answer] = st.sampled_from(["met", "missed", "generator-bound", "void"])


@given(searches, st.data())
def test_any_answers_lead_to_an_end_within_the_stated_number(search, data):
    """For any answers, the search ends, and a report can replay it."""
    finding, attempts = find(search, lambda _: data.draw(answers))
    assert len(attempts) <= search.most_trials
    tried = [(attempt.rung, attempt.answer) for attempt in attempts]
    assert search_rules.follow(search, tried) == attempts
    if finding.kind in {"sustained", "at-least"}:
        met, votes = finding.votes
        assert votes == search.confirm
        assert 2 * met > votes
        assert finding.above is None or finding.above == (finding.rung or 0) + 1


def test_confirmation_that_fails_sends_the_search_down():
    """A rate that was met once by luck is rejected, and the next lower one is confirmed."""
    luck: Iterator[Answer] = iter(["met"])

    def store(rate_per_s):
        if 1_000 < rate_per_s < 1_100:
            return next(luck, "missed")
        return "met" if rate_per_s <= 1_000 else "missed"

    finding, attempts = find(SEARCH, store)
    assert finding.kind == "sustained"
    assert (
        SEARCH.rate_per_s(finding.rung or 0) <= 1_000 < SEARCH.rate_per_s((finding.rung or 0) + 1)
    )
    confirmed = dict.fromkeys(a.rung for a in attempts if a.purpose == "confirm")
    assert list(confirmed) == [(finding.rung or 0) + 1, finding.rung]


def test_store_that_breaks_each_confirmation_leaves_the_search_unsettled():
    """The search gives up after the stated number of trials and says so."""
    attempts: list[Attempt] = []
    while isinstance(step := next_step(SEARCH, attempts), Next):
        answer: Answer = "met" if step.purpose == "search" else "missed"
        attempts.append(Attempt(step.rung, step.purpose, answer))
    assert step.kind == "unsettled"
    assert len(attempts) == SEARCH.most_trials


def test_majority_confirmation_reports_its_votes():
    """One of three confirming trials may be disturbed; the report says 2 of 3."""
    attempts = answered(SEARCH, _climb_to_confirmation())
    for answer in ("met", "missed", "met"):
        step = next_step(SEARCH, attempts)
        assert isinstance(step, Next)
        assert step.purpose == "confirm"
        attempts.append(Attempt(step.rung, step.purpose, answer))
    finding = next_step(SEARCH, attempts)
    assert isinstance(finding, Finding)
    assert (finding.kind, finding.votes) == ("sustained", (2, 3))


def test_void_trials_above_leave_a_lower_bound():
    finding, _ = find(SEARCH, lambda rate_per_s: "met" if rate_per_s <= 400 else "void")
    assert (finding.kind, SEARCH.rate_per_s(finding.rung), finding.votes) == (
        "at-least",
        400,
        (3, 3),
    )


def test_void_confirming_trial_is_repeated():
    """It is neither for nor against the rate, and two in a row end the search."""
    base = _climb_to_confirmation()
    attempts = answered(SEARCH, [*base, "void", "met", "met", "met"])
    finding = next_step(SEARCH, attempts)
    assert isinstance(finding, Finding)
    assert (finding.kind, finding.votes) == ("sustained", (3, 3))
    finding = next_step(SEARCH, answered(SEARCH, [*base, "met", "void", "void"]))
    assert isinstance(finding, Finding)
    assert finding.kind == "void"


def test_confirmation_that_cannot_succeed_any_more_is_cut_short():
    """Two of three against it are enough."""
    attempts = answered(SEARCH, [*_climb_to_confirmation(), "missed", "missed"])
    step = next_step(SEARCH, attempts)
    assert isinstance(step, Next)
    assert step.rung < attempts[-1].rung


@pytest.mark.parametrize(
    ("votes", "kind"),
    [
        (["missed", "missed"], "sustained"),
        (["missed", "generator-bound", "missed"], "sustained"),
        (["generator-bound", "missed", "generator-bound"], "at-least"),
        (["missed", "generator-bound", "void", "missed"], "sustained"),
        (["missed", "generator-bound", "met"], "at-least"),
        (["met", "missed", "generator-bound", "missed"], "sustained"),
        (["void", "missed", "missed"], "sustained"),
        (["void", "missed", "void", "missed"], "sustained"),
        (["missed", "void", "void"], "void"),
    ],
)
def test_failed_confirmation_is_attributed_by_majority(votes, kind):
    """A tie gets one more trial, and a second tie blames the generator. Void is not a vote."""
    base = _climb_to_confirmation()
    rung = answered(SEARCH, [*base, "met"])[-1].rung
    scripted = iter([*base, *votes])
    sustained = SEARCH.rate_per_s(rung - 1)
    finding, attempts = find(
        SEARCH, lambda rate: next(scripted, "met" if rate <= sustained else "missed")
    )
    assert finding.kind == kind
    rung_answers = [
        attempt.answer
        for attempt in attempts
        if (attempt.rung, attempt.purpose) == (rung, "confirm")
    ]
    assert rung_answers == votes


@pytest.mark.parametrize(
    ("given", "kind", "above"),
    [
        ([], "unfinished", None),
        (["met", "met"], "unfinished", None),
        (["missed", "missed"], "unfinished", -(SEARCH.doubling // 4)),
    ],
)
def test_unfinished_search_has_a_partial_result(given, kind, above):
    """A search that was stopped reports how far it got."""
    finding = search_rules.partial_result(SEARCH, answered(SEARCH, given))
    assert (finding.kind, finding.above) == (kind, above)
    assert finding.rung == ({2: SEARCH.doubling}.get(len(given)) if "met" in given else None)


def test_answers_beyond_the_end_of_a_search_are_left_out():
    """More trials than a search asked for, as a changed manifest would have them, do no harm."""
    finding, attempts = find(SEARCH, exact(1_000))
    tried = [(attempt.rung, attempt.answer) for attempt in attempts]
    longer = search_rules.follow(SEARCH, [*tried, (0, "met"), (0, "met")])
    assert longer == attempts
    assert next_step(SEARCH, longer) == finding


SLOW = TrialLatency(10, 11, 30, 50, 80)


def row(**changes):
    """A trial of 1,000 writes with a p99 of 40 ms."""
    values = {
        "scenario": "saturate",
        "k": 1,
        "block": 0,
        "followers": 5,
        "samples": 1_000,
        "response_ms": TrialLatency(10, 11, 30, 40, 80),
        "parity": Parity("match"),
    }
    return TrialRow(**values | changes)


@pytest.mark.parametrize(
    ("changes", "answer"),
    [
        ({}, "met"),
        ({"response_ms": SLOW}, "missed"),
        ({"response_ms": TrialLatency()}, "void"),
        ({"errors": {"timeout": 16}}, "met"),
        ({"errors": {"timeout": 17}}, "missed"),
        ({"errors": {"timeout": 9}, "dropped": 4, "unfinished": 4}, "missed"),
        ({"status": "invalid", "reason": "errors", "errors": {"timeout": 500}}, "missed"),
        ({"status": "invalid", "reason": "it ended early", "samples": 0}, "void"),
        (
            {"status": "invalid", "reason_code": "ended_early", "errors": {"timeout": 500}},
            "void",
        ),
        (
            {"status": "invalid", "reason_code": "writes_missing", "errors": {"timeout": 500}},
            "void",
        ),
        ({"status": "invalid", "reason": "replicas differ"}, "void"),
        ({"status": "invalid", "errors": {"x": 500}, "parity": Parity("mismatch")}, "void"),
        ({"status": "generator-bound", "errors": {"timeout": 500}}, "generator-bound"),
        ({"samples": 999}, "void"),
        ({"samples": 1_000}, "met"),
        ({"operations": {"write": OperationRow(999), "read": OperationRow(901)}}, "void"),
        ({"samples": 999, "response_ms": SLOW}, "void"),
        ({"status": "saturated", "reason": "dropped"}, "missed"),
        # Scheduling lag only adds latency, so an SLO that was met despite it is met.
        ({"status": "generator-bound", "reason": "late"}, "met"),
        ({"status": "generator-bound", "response_ms": SLOW}, "generator-bound"),
        ({"status": "generator-bound", "samples": 999}, "void"),
        ({"status": "generator-bound", "unfinished": 1}, "generator-bound"),
        ({"status": "generator-bound", "dropped": 1}, "generator-bound"),
        ({"status": "generator-bound", "errors": {"timeout": 1}}, "generator-bound"),
        ({"status": "generator-bound", "offered": 1_000, "open_at_end": 50}, "met"),
        ({"status": "generator-bound", "offered": 1_000, "open_at_end": 51}, "generator-bound"),
        # CPU contention is attributed to the local store or to the load generator.
        ({"status": "machine-bound", "reason": "busy"}, "met"),
        ({"status": "machine-bound", "response_ms": SLOW}, "missed"),
        ({"status": "machine-bound", "response_ms": SLOW, "samples": 999}, "void"),
        ({"response_ms": SLOW, "service_ms": TrialLatency(p99=40.0)}, "missed"),
        ({"response_ms": SLOW, "service_ms": TrialLatency(p99=39.9)}, "generator-bound"),
        ({"service_ms": TrialLatency(p99=1.0)}, "met"),
        (
            {"status": "generator-bound", "response_ms": TrialLatency(1, 1, 1, 99, 99)},
            "generator-bound",
        ),
    ],
)
def test_answer_of_a_trial_depends_on_status_errors_and_slo(changes, answer):
    """Only a valid trial meets the SLO. The store is not blamed for the generator's problems."""
    assert check_slo(row(**changes), parse_threshold("p99 < 50ms", "--slo")) == answer


def _climb_to_confirmation():
    """The answers of a store of 1,000/s, up to the first confirming trial."""
    _, attempts = find(SEARCH, exact(1_000))
    return [attempt.answer for attempt in attempts if attempt.purpose == "search"]


@given(st.floats(150, 10_000))
def test_a_rough_limit_is_found_within_half_a_doubling_in_fewer_trials(limit):
    def store(rate):
        return "met" if rate <= limit else "missed"

    attempts: list[Attempt] = []
    while isinstance(step := next_step(SEARCH, attempts), Next):
        answer = store(SEARCH.rate_per_s(step.rung))
        attempts.append(Attempt(step.rung, step.purpose, answer, is_rough=answer == "missed"))
    assert limit / 2**0.5 < SEARCH.rate_per_s(step.rung) <= limit
    assert len(attempts) < len(find(SEARCH, store)[1])
    rough = {number for number, attempt in enumerate(attempts) if attempt.is_rough}
    tried = [(attempt.rung, attempt.answer) for attempt in attempts]
    assert search_rules.follow(SEARCH, tried, rough) == attempts
