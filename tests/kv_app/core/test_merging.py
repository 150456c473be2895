"""What a new epoch begins with, and who has it."""

from hypothesis import given
from hypothesis import strategies as st

from kv_app.core.calls import Sealed
from kv_app.core.log import HeldPositions, to_ranges
from kv_app.core.messages import SeqRange
from kv_app.core.new_epoch import MergePlan, plan_merge, positions_of

LAST = 12


def source(held, settled=0, start=0):
    """A sealed node that holds some positions, and what is settled on it."""
    positions = HeldPositions(settled)
    for seq in sorted(held):
        positions.add(seq)
    above = positions.ranges_above()
    return Sealed("n", "life", None, None, 0, 0, settled, start, positions.contiguous, above)


def held_of(seqs):
    """Held positions."""
    held = HeldPositions()
    for seq in sorted(seqs):
        held.add(seq)
    return held


def seqs_of(plan):
    """All that is fetched."""
    return {
        seq
        for ranges in plan.fetches.values()
        for span in ranges
        for seq in range(span.first, span.last + 1)
    }


def test_who_holds_all_fetches_nothing():
    """The usual case: the most advanced follower is promoted."""
    plan = plan_merge({"a": source({1, 2, 3}), "b": source({1, 2})}, held_of({1, 2, 3}))
    assert plan == MergePlan(position=3, stable=0)


def test_holes_are_filled_from_whoever_has_them_and_else_with_no_ops():
    """No single node need have all."""
    sources = {"a": source({1, 2, 5}), "b": source({1, 3, 5})}
    plan = plan_merge(sources, held_of({1, 2, 5}))
    assert (plan.position, plan.noops) == (5, (SeqRange(4, 4),))
    assert seqs_of(plan) == {3}


def test_entries_that_the_logs_have_between_them_are_not_fetched_as_a_whole():
    """Above holes too, of others and of the promoter's own: there may be little to fetch."""
    sources = {"a": source({1, 2, 4}), "b": source({5, 6}, settled=4, start=4)}
    plan = plan_merge(sources, held_of({1, 3}))
    assert (plan.snapshot_from, plan.noops) == (None, ())
    assert seqs_of(plan) == {2, 4, 5, 6}


def test_a_long_history_is_not_listed_position_by_position():
    """Of what all have dropped, a list would freeze the node and take its memory."""
    long_ago, now = 1 << 50, (1 << 50) + 100
    ahead = source({now + 2}, settled=now, start=long_ago)
    for behind in ({}, {"b": source({1, 2})}):
        plan = plan_merge({"a": ahead, **behind}, held_of({1}))
        assert (plan.snapshot_from, plan.snapshot_upto, plan.holes) == ("a", now, 1)
        assert seqs_of(plan) == {now + 2}


def test_what_nobody_has_an_entry_of_any_more_comes_as_a_whole():
    """It is settled, and in the versions of who dropped it."""
    sources = {"a": source({9}, settled=8, start=6), "b": source({1, 2})}
    plan = plan_merge(sources, held_of({1, 2}))
    assert (plan.snapshot_from, plan.snapshot_upto) == ("a", 8)
    assert seqs_of(plan) == {9}
    assert plan.noops == ()


nodes = st.builds(
    lambda settled, more, drop: source(
        {seq for seq in more if seq > settled}, settled, min(settled, drop)
    ),
    st.integers(0, LAST),
    st.sets(st.integers(1, LAST)),
    st.integers(0, LAST),
)


@given(st.lists(nodes, min_size=1, max_size=5), st.integers(0, 5))
def test_merged_log_is_the_union_without_a_hole(some, own):
    """Against the obvious model; what is fetched, somebody has as an entry."""
    sources = {str(number): replica for number, replica in enumerate(some)}
    unions = {
        seq for replica in some for seq in range(1, LAST + 1) if positions_of(replica).holds(seq)
    }
    promoter = some[own % len(some)]
    held = positions_of(promoter)
    plan = plan_merge(sources, held)
    assert plan.position == max(unions, default=0)
    assert plan.stable == max(replica.settled for replica in some)
    wanted = set(range(1, plan.position + 1))
    if plan.snapshot_from is not None:
        assert plan.snapshot_upto == max(replica.settled for replica in some)
        wanted = {seq for seq in wanted if seq > plan.snapshot_upto}
    has = {seq for seq in wanted if held.holds(seq)}
    noops = {seq for span in plan.noops for seq in range(span.first, span.last + 1)}
    assert len(noops) == plan.holes
    assert has | seqs_of(plan) | noops == wanted
    assert not seqs_of(plan) & noops
    assert not unions & noops
    for url, ranges in plan.fetches.items():
        assert ranges == to_ranges(
            [seq for span in ranges for seq in range(span.first, span.last + 1)]
        )
        for span in ranges:
            for seq in range(span.first, span.last + 1):
                assert positions_of(sources[url]).holds(seq)
                assert seq > sources[url].start
