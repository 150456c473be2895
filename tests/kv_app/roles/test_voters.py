"""Which followers a leader admits as voters, and which can confirm its leadership."""

import asyncio
from collections.abc import Sequence
from typing import cast

import pytest

from kv_app.core.bootstrap import Condition, Readiness
from kv_app.core.quorum import QuorumTracker
from kv_app.core.reconfiguration import Quorums
from kv_app.errors import NotConfirmedError
from kv_app.replication.link import Link
from kv_app.replication.progress import Progress
from kv_app.roles.leader_view import LeaderView
from kv_app.roles.voters import Voters
from kv_app.settings import Settings
from tests.kv_app.support.fake_leader import base
from tests.kv_app.support.roles import make_replica


class FakeLink:
    """A follower, as far as its leader's voters look at it."""

    def __init__(self, index, *, is_learner):
        self.index = index
        self.progress = Progress()
        self.progress.is_learner = is_learner
        self.asked: list[int] = []

    @property
    def url(self):
        """Where it is: no founder was there."""
        return f"http://f{self.index}:1"

    def ask(self, number):
        self.asked.append(number)

    def offer_base(self):
        """Is told to look again whether it may have the base."""


def voters_of(links, floor, condition=Condition.OPEN):
    """Returns the voters of a leader whose epoch is open, or is to be."""
    leader = LeaderView(1, base(), Quorums(floor, floor, floor))
    leader.links = cast("Sequence[Link]", links)
    leader.decision, leader.is_open = Readiness(condition), condition is Condition.OPEN
    replica = make_replica(Settings())
    own_url, tracker = replica.settings.advertise_url, cast("QuorumTracker", None)
    return Voters(leader, replica, tracker, own_url=own_url, is_blank=False, needed=None)


# n, f, the followers that are learners, those that confirm; whether the first one is let in.
ADMISSIONS = [
    (3, 1, {0}, {1}, True),
    (3, 1, {0}, {0}, False),
    (3, 1, {0, 1}, {0, 1}, False),
    (3, 2, {0}, {1}, False),
    (3, 2, {0}, {0, 1}, False),
    (3, 2, {0}, {1, 2}, True),
    (3, 3, {0}, {1, 2}, True),
    (5, 5, {0}, {1, 2}, False),
    (5, 5, {0}, {1, 2, 3}, True),
    (5, 2, {0}, {1, 2}, True),
    (2, 2, {0}, {1}, True),
    (3, 2, {0, 1}, {0, 1, 2}, True),
    (3, 2, {0, 1, 2}, {0, 1}, False),
    (3, 2, {0, 1, 2}, {0, 1, 2}, True),
]


@pytest.mark.parametrize(("followers", "floor", "learners", "confirm", "is_let_in"), ADMISSIONS)
async def test_learner_is_let_in_once_min_of_f_and_half_of_n_voters_or_all_members_have_confirmed(
    followers, floor, learners, confirm, *, is_let_in
):
    """A learner's word is none: it may have forgotten what it promised, unless all were asked."""
    links = [FakeLink(number, is_learner=number in learners) for number in range(followers)]
    voters = voters_of(links, floor)
    learner = cast("Link", links[0])
    assert not voters.may_admit(learner)  # nobody was asked since it connected
    voters.on_connected(learner)
    await asyncio.sleep(0)
    for link in links:
        [number] = link.asked
        if link.index in confirm:
            voters.on_confirmed(cast("Link", link), number)
    assert voters.may_admit(learner) is is_let_in


@pytest.mark.parametrize(
    ("condition", "confirm", "is_let_in"),
    [
        (Condition.FORMING, {0, 1, 2}, True),
        (Condition.FORMING, {1, 2}, False),
        (Condition.FORMING, {0, 1}, False),
        (Condition.RECOVERING, {0, 1, 2}, False),
    ],
)
async def test_before_the_first_epoch_opens_a_learner_is_let_in_by_the_word_of_all(
    condition, confirm, *, is_let_in
):
    """A founder may be lost while the cluster is made, and too few be left to open it."""
    links = [FakeLink(number, is_learner=number < 2) for number in range(3)]
    voters = voters_of(links, 1, condition)
    learner = cast("Link", links[0])
    voters.on_connected(learner)
    await asyncio.sleep(0)
    for link in links:
        for number in link.asked:
            if link.index in confirm:
                voters.on_confirmed(cast("Link", link), number)
    assert voters.may_admit(learner) is is_let_in


async def test_word_from_before_a_learner_connected_does_not_let_it_in():
    """It may have promised newer, and lost that with its data, just before it connected."""
    links = [FakeLink(number, is_learner=number < 2) for number in range(3)]
    voters = voters_of(links, floor=1)
    early, late, voter = (cast("Link", link) for link in links)
    voters.on_connected(early)
    await asyncio.sleep(0)
    [first] = links[2].asked
    voters.on_connected(late)
    voters.on_confirmed(voter, first)
    assert voters.may_admit(early)
    assert not voters.may_admit(late)
    await asyncio.sleep(0)
    voters.on_confirmed(voter, links[2].asked[-1])
    assert voters.may_admit(late)


async def test_leader_whose_write_quorum_is_0_cannot_confirm_that_it_leads(make_network):
    """A newer epoch may have acknowledged writes that none of its followers had to know of."""
    leader = await make_network(2).start_leader(write_quorum=0)
    with pytest.raises(NotConfirmedError, match="not possible with k=0"):
        await leader.voters.confirm()
    await leader.stop()


async def test_leader_without_followers_needs_no_confirmation(make_network):
    """Nobody else could lead."""
    leader = await make_network(0).start_leader(write_quorum=0)
    await leader.voters.confirm()
    await leader.stop()
