"""How a node that led tries to lead again: until it does, and never in step with another one."""

import asyncio
import itertools
import random
from typing import Any, cast

from kv_app.core.membership import Role
from kv_app.errors import OutbidError, StorageError
from kv_app.failover import self_promotion as module
from kv_app.failover.self_promotion import SelfPromotion
from kv_app.failover.survey import NobodyHoldsDataError
from kv_app.settings import Settings
from tests.kv_app.support.roles import make_replica
from tests.simulation.virtual_loop import Clock, VirtualLoop

ATTEMPTS = 8


class FakeNode:
    """A node whose attempts all fail, by default since they are outbid, and which stops after some.

    Attributes:
        errors: With what the next attempts fail instead.
        forms: Whether it makes a new cluster, each time that it is asked to.
    """

    def __init__(self, role=Role.LEADER):
        self.replica = make_replica(Settings(role=role))
        self.errors: list[Exception] = []
        self.forms: list[bool] = []
        self.leader = None
        self.is_draining = self.has_leader = False
        self.tried_s: list[float] = []
        self.asked: list[tuple[str, ...]] = []

    async def promote(self, wish):
        """Notes when, and leads nothing."""
        assert wish.is_own
        self.asked.append(wish.urls)
        self.tried_s.append(asyncio.get_running_loop().time())
        self.is_draining = len(self.tried_s) == ATTEMPTS
        raise self.errors.pop(0) if self.errors else OutbidError("another one goes on")

    def bootstrap_if_empty(self):
        return self.forms.pop(0)

    @property
    def pauses_s(self):
        return [after - before for before, after in itertools.pairwise(self.tried_s)]


def run_simulated(check):
    """Runs a test's coroutine function on a clock that jumps to what is next."""
    loop = VirtualLoop(Clock())
    try:
        loop.run_until_complete(check())
    finally:
        loop.close()


async def promote_itself(node):
    """Has a node try until it does no more."""
    comeback = SelfPromotion(cast("Any", node), cast("Any", node))
    comeback.begin(after_s=0)
    assert comeback._task is not None
    await comeback._task
    return comeback


def test_pauses_between_attempts_grow_and_are_never_those_of_another_node():
    """Two concurrent attempts supersede each other, and would do so forever in lockstep."""
    first, other = FakeNode(), FakeNode()

    async def check():
        comebacks = [SelfPromotion(cast("Any", node), cast("Any", node)) for node in (first, other)]
        for comeback in comebacks:
            comeback.begin(after_s=0)
        for comeback in comebacks:
            assert comeback._task is not None
            await comeback._task

    random.seed(1)  # that no two pauses are equal by chance
    run_simulated(check)
    assert len(first.pauses_s) == len(other.pauses_s) == ATTEMPTS - 1
    for number, (pause_s, other_s) in enumerate(zip(first.pauses_s, other.pauses_s, strict=True)):
        mean_s = min(module.FIRST_PAUSE_S * 2**number, module.MAX_PAUSE_S)
        for taken_s in (pause_s, other_s):
            assert 0.49 * mean_s <= taken_s <= 1.51 * mean_s
        assert abs(pause_s - other_s) > 1e-6


def test_who_begins_anew_asks_whom_it_was_told_to_ask():
    """A node that was called back knows no others."""
    node = FakeNode()

    async def check():
        comeback = SelfPromotion(cast("Any", node), cast("Any", node))
        comeback.begin(after_s=1.0, urls=("http://n1:1",))
        waits = comeback._task
        assert waits is not None
        comeback.restart()
        began_s = asyncio.get_running_loop().time()
        assert comeback._task is not None
        await comeback._task
        assert waits.cancelled()  # two would outbid each other
        assert node.tried_s[0] == began_s

    run_simulated(check)
    assert set(node.asked) == {("http://n1:1",)}


def test_attempts_go_on_after_what_nobody_foresaw(caplog):
    """The cluster would have no leader. The bug is logged and reported to the caller."""
    node = FakeNode()
    node.errors = [ValueError("a bug of the tests")]

    async def check():
        await promote_itself(node)
        assert len(node.tried_s) == ATTEMPTS

    run_simulated(check)
    assert "a bug of the tests" in caplog.text


def nobody_holds_data():
    """Returns the error of a node that finds no data anywhere."""
    return NobodyHoldsDataError("No data.", required=1, sealed=0, missing=[])


def test_leader_without_data_tries_on_until_it_may_make_a_new_cluster():
    """That its followers are busy the first time must not end it for ever."""
    node = FakeNode()
    node.errors = [nobody_holds_data(), nobody_holds_data(), nobody_holds_data()]
    node.forms = [False, False, True]

    async def check():
        await promote_itself(node)
        assert (len(node.tried_s), node.forms) == (3, [])

    run_simulated(check)


def test_follower_without_data_makes_no_new_cluster_and_tries_on():
    """Only a node configured as the leader may found a cluster."""
    node = FakeNode(Role.FOLLOWER)
    node.errors = [nobody_holds_data()]

    async def check():
        assert (await promote_itself(node)).last_failure == "another one goes on"
        assert len(node.tried_s) == ATTEMPTS

    run_simulated(check)


def test_disk_that_fails_ends_the_attempts():
    """The process ends: what the disk holds is not known any more."""
    node = FakeNode()
    node.errors = [StorageError("no space")]

    async def check():
        await promote_itself(node)
        assert len(node.tried_s) == 1

    run_simulated(check)
