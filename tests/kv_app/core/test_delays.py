"""Link delays: in range, reproducible, uniform, independent; and a schedule that is never early."""

import math

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from scipy import stats

from kv_app.core.delays import (
    MAX_DELAY_LIMIT_MS,
    NS_PER_MS,
    DelayKind,
    DelayModel,
    LinkDelay,
    LinkSchedule,
)

DRAWS = 5_000
NO_LIMIT = 1000
FOLLOWERS = [f"follower{number}" for number in range(1, 6)]
# The seeds are fixed, so a test below either always passes or always fails; 0.001 leaves a fair
# generator a chance of 1 in 1000 to be refused when a seed or the generator changes.
ALPHA = 0.001


def uniform(low_ms, high_ms, seed=0):
    return DelayModel(LinkDelay.of([low_ms, high_ms]), seed)


@st.composite
def quantiles(draw):
    """Points of a link as a measurement gives them: steep, flat, or only two."""
    inner = draw(st.lists(st.floats(0.001, 0.999), unique=True, max_size=5))
    times = draw(
        st.lists(st.floats(0, 1000), min_size=len(inner) + 2, max_size=len(inner) + 2).map(sorted)
    )
    return [list(point) for point in zip([0.0, *sorted(inner), 1.0], times, strict=True)]


seeds = st.integers(min_value=0, max_value=2**63 - 1)
models = st.builds(lambda points, seed: DelayModel(LinkDelay.of(points), seed), quantiles(), seeds)
arguments = st.tuples(
    st.text(max_size=10),
    st.integers(min_value=1, max_value=2**40),
    st.integers(min_value=1, max_value=2**40),
)


@given(models, arguments)
def test_draw_of_any_model_lies_in_its_range(model, where):
    """No delay is shorter than the least or longer than the most that was asked for."""
    delay_ns = model.draw_ns(*where)
    assert isinstance(delay_ns, int)
    assert math.floor(model.link.min_ms * NS_PER_MS) <= delay_ns
    assert delay_ns <= math.ceil(model.link.max_ms * NS_PER_MS)


@given(models, arguments)
def test_draw_made_again_is_the_same(model, where):
    """Whoever knows the arguments can compute the delay again, whatever was drawn in between."""
    first = model.draw_ns(*where)
    model.draw_ns("another", 1, 1)
    again = DelayModel(model.link, model.seed, DelayKind.FIFO)
    assert again.draw_ns(*where) == first


def test_draw_of_known_arguments_never_changes():
    """The draws are a promise across versions: a recorded run can be computed again."""
    model = uniform(0.0, 100.0, 7)
    drawn = [model.draw_ns(follower, 1, seq) for follower in ("a", "b") for seq in (1, 2)]
    assert drawn == [32_437_928, 18_697_101, 17_639_468, 25_855_697]


def test_draw_without_spread_is_the_constant_itself():
    """Equal bounds give that delay; only bounds of 0 make the model a zero one."""
    assert uniform(2.5, 2.5, 1).draw_ns("a", 1, 1) == 2_500_000
    assert not uniform(2.5, 2.5, 1).is_zero
    assert DelayModel().draw_ns("a", 1, 1) == 0
    assert DelayModel().is_zero


def fractions(seed, follower, epoch=1):
    """Returns the draws of many entries as parts of their range."""
    model = uniform(0.0, 100.0, seed)
    drawn_ns = [model.draw_ns(follower, epoch, seq) for seq in range(1, DRAWS + 1)]
    return np.array(drawn_ns) / (100 * NS_PER_MS)


@pytest.mark.parametrize("seed", [0, 1, 2**32 - 1])
def test_draws_of_one_link_are_uniform(seed):
    """Kolmogorov and Smirnov find no difference from the uniform distribution."""
    assert stats.kstest(fractions(seed, "follower1"), "uniform").pvalue > ALPHA


def test_draws_of_different_links_epochs_and_seqs_are_not_correlated():
    """Each entry's delay on each link is a draw of its own."""
    columns = [fractions(3, follower) for follower in FOLLOWERS]
    columns += [fractions(3, "follower1", epoch=2), fractions(4, "follower1")]
    columns += [np.roll(columns[0], lag) for lag in (1, 2, 3)]
    correlations = np.corrcoef(columns)[np.triu_indices(len(columns), k=1)]
    # Of independent columns a correlation is about normal with a deviation of 1/sqrt(draws).
    bound = stats.norm.isf(ALPHA / 2 / len(correlations)) / math.sqrt(DRAWS)
    assert np.abs(correlations).max() < bound


def test_draws_of_the_kth_link_are_the_order_statistic_of_independent_ones():
    """The k-th smallest of five delays is distributed as Beta(k, 6 - k), which theory builds on."""
    ordered = np.sort([fractions(11, follower) for follower in FOLLOWERS], axis=0)
    for k, values in enumerate(ordered, start=1):
        assert stats.kstest(values, stats.beta(k, 6 - k).cdf).pvalue > ALPHA


# --- links that differ ------------------------------------------------------------------------


@given(quantiles(), st.floats(0, 1, exclude_max=True))
def test_delay_between_two_quantiles_lies_on_the_line_between_them(points, share):
    """What numpy reads off the same points."""
    shares, times = zip(*points, strict=True)
    assert LinkDelay.of(points).at(share) == pytest.approx(np.interp(share, shares, times))


def test_followers_without_a_link_of_their_own_have_the_common_one():
    """Draws of one follower are those of its own link."""
    far = LinkDelay.of([70, 90])
    model = DelayModel(LinkDelay.of([1]), seed=3, links={"http://far:1": far})
    assert model.draw_ns("a", 1, 1, "http://near:1") == NS_PER_MS
    assert 70 * NS_PER_MS <= model.draw_ns("a", 1, 1, "http://far:1") <= 90 * NS_PER_MS


@pytest.mark.parametrize(
    ("delay_ms", "why"),
    [
        ([], "a delay must be \\[ms\\]"),
        ([1, 2, 3], "a delay must be \\[ms\\]"),
        ([[0, 1]], "a delay must be \\[ms\\]"),
        ([[0, 1], 2], "a delay must be \\[ms\\]"),
        ([[0, 1], [1]], "a delay must be \\[ms\\]"),
        ([[0, 1], [0.5, 2]], "must increase from 0 to 1"),
        ([[0, 1], [0.5, 2], [0.5, 3], [1, 4]], "must increase from 0 to 1"),
        ([[0, 1], [math.nan, 2], [1, 4]], "must increase from 0 to 1"),
        ([5, 4], "delays must be in ascending order"),
        ([-1], "delays must be in ascending order"),
        ([0, MAX_DELAY_LIMIT_MS + 1], "delays must be in ascending order"),
        ([[0, 1], [0.5, math.nan], [1, 4]], "delays must be in ascending order"),
    ],
)
def test_delay_that_cannot_be_is_refused_with_the_reason(delay_ms, why):
    """Nothing is guessed of quantiles that are none."""
    with pytest.raises(ValueError, match=why):
        LinkDelay.of(delay_ms)


# --- the schedule of one link -----------------------------------------------------------------

due_times = st.lists(st.integers(min_value=0, max_value=50), max_size=30)


@given(
    due_times,
    st.lists(st.integers(min_value=0, max_value=60), max_size=8),
    st.integers(min_value=1, max_value=35),
)
def test_schedule_hands_out_what_sorting_would_and_never_early(due_ns, looks_ns, limit):
    """By due time, equal ones in the order in which they came, each once it is due and not before.

    No look gets more than its limit; the rest comes with the next. The items that are
    handed out are their places in the list.
    """
    schedule: LinkSchedule[int] = LinkSchedule()
    for item, due in enumerate(due_ns):
        schedule.push(item, due)
    remaining = sorted(range(len(due_ns)), key=lambda item: (due_ns[item], item))
    for now_ns in sorted(looks_ns):
        expected = [item for item in remaining if due_ns[item] <= now_ns][:limit]
        assert schedule.pop_due(now_ns, limit) == expected
        remaining = remaining[len(expected) :]
        assert len(schedule) == len(remaining)
        assert schedule.next_due_ns() == (due_ns[remaining[0]] if remaining else None)


pushes = st.lists(
    st.one_of(
        st.tuples(st.integers(min_value=0, max_value=10), st.booleans()),
        st.none(),  # a look at the schedule, a little later each time
    ),
    max_size=40,
)


@example([(10, False), (0, True), None])
@given(pushes)
def test_schedule_of_a_fifo_link_never_lets_an_entry_overtake(steps):
    """An item that is to come after all before it is due no earlier than any of them was."""
    schedule: LinkSchedule[int] = LinkSchedule()
    due_ns: list[int] = []
    sent: list[tuple[int, int]] = []  # item, when
    for now_ns, step in enumerate(steps):
        if step is None:
            sent += [(item, now_ns) for item in schedule.pop_due(now_ns, NO_LIMIT)]
            continue
        due, is_ordered = step
        schedule.push(len(due_ns), due, after_all_before=is_ordered)
        due_ns.append(max([due, *due_ns]) if is_ordered else due)
    sent += [(item, 1000) for item in schedule.pop_due(1000, NO_LIMIT)]
    assert sorted(item for item, _ in sent) == list(range(len(due_ns)))
    assert all(now_ns >= due_ns[item] for item, now_ns in sent)


@given(due_times)
def test_schedule_of_a_fifo_link_keeps_the_order_of_the_pushes(due_ns):
    """An ordered link sends in order, whenever each would have been due alone."""
    schedule: LinkSchedule[int] = LinkSchedule()
    for item, due in enumerate(due_ns):
        schedule.push(item, due, after_all_before=True)
    assert schedule.pop_due(1000, NO_LIMIT) == list(range(len(due_ns)))


def test_schedule_cleared_forgets_its_items_and_its_order():
    """A new channel starts empty, so messages queued on the old one delay nothing."""
    schedule: LinkSchedule[str] = LinkSchedule()
    schedule.push("old", 100, after_all_before=True)
    schedule.clear()
    assert len(schedule) == 0
    assert schedule.next_due_ns() is None
    schedule.push("new", 5, after_all_before=True)
    assert schedule.pop_due(5, NO_LIMIT) == ["new"]
