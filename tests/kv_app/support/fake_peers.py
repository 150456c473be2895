"""Cluster members that call each other without a network, for promotion tests."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, cast

import httpx

from kv_app.core.calls import Answer, FetchSnapshot, Question
from kv_app.core.membership import BaseRecord, Config, Member, Promise
from kv_app.core.messages import Entry
from kv_app.failover.responder import Responder
from kv_app.replication.peers import HttpPeers, PeerError
from kv_app.roles.leader import Leader
from kv_app.settings import Settings
from tests.kv_app.support.roles import make_replica

CLUSTER_ID = "c1"


def url_of(number: int) -> str:
    return f"http://n{number}:1"


def base_of(epoch: int, members: int, position: int = 0) -> BaseRecord:
    """The base of an epoch led by n0, in a cluster with k = f = 1."""
    some = tuple(Member(f"n{number}", url_of(number)) for number in range(members))
    return BaseRecord(epoch, "n0", "its life", Config(some, 1, 1, 1), position)


class FakeMember:
    """A node that currently has no leader: its data and its responses."""

    def __init__(self, number: int, members: int) -> None:
        """Makes a voter of epoch 1 whose log is empty."""
        self.url = url_of(number)
        self.leader: Leader | None = None
        self.leader_url: str | None = None
        self.replica = make_replica(Settings(node_id=f"n{number}", advertise_url=self.url))
        self.responder = Responder(cast("Any", self))
        self.begin(base_of(1, members))

    def begin(self, base: BaseRecord) -> None:
        """Makes it a voter of an epoch that it followed."""
        promise = Promise(base.epoch, base.leader_id, "it led")
        self.replica.save(cluster_id=CLUSTER_ID, base=base, promise=promise)

    def hold(self, *entries: Entry) -> None:
        """Appends entries of its epoch that it does not know to be committed."""
        self.replica.take(entries)

    @property
    def held(self) -> list[tuple[int, int]]:
        """The epoch and the position of each entry of its log."""
        return [(entry.epoch, entry.seq) for entry in self.replica.log.above(0)]

    @property
    def promised(self) -> int:
        return self.replica.promised

    def position(self) -> tuple[int, int, int]:
        held = self.replica.held
        return self.promised, held.contiguous, held.max_seq

    def step_down(self, promised: int, cluster_id: str) -> None:
        """Does nothing, since the member has no channel and is not a leader."""


class PeersOver(HttpPeers):
    """Peers whose requests go to an application or a test instead of a socket."""

    def __init__(self, transport: httpx.AsyncBaseTransport, token: str | None = None) -> None:
        super().__init__(token, 1.0)
        self._transport = transport

    def _client(self, timeout_s: float) -> httpx.AsyncClient:
        return httpx.AsyncClient(
            transport=self._transport, headers=self._headers, timeout=timeout_s
        )


class FakePeers:
    """All members by URL. Replaces ``HttpPeers``.

    Attributes:
        asked: The calls made so far.
        before: A hook that runs before each response. If it raises, the call fails with that error.
        lie: A hook that returns a replacement for a response.
    """

    def __init__(self, members: Iterable[FakeMember]) -> None:
        self.members = {member.url: member for member in members}
        self.asked: list[tuple[str, Question]] = []
        self.before: Callable[[str, Question], Awaitable[None]] | None = None
        self.lie: Callable[[str, Answer], Answer] = lambda _, answer: answer

    def asked_for(self, kind: type) -> list[str]:
        return [url for url, question in self.asked if isinstance(question, kind)]

    async def call(self, url: str, question: Question, timeout_s: float) -> Answer:
        """Asks a member."""
        del timeout_s
        self.asked.append((url, question))
        if self.before is not None:
            await self.before(url, question)
        return self.lie(url, await self.members[url].responder.answer(question))

    async def fetch_snapshot(self, url: str, question: FetchSnapshot) -> AsyncIterator[bytes]:
        """Yields the messages of a member's snapshot."""
        if url not in self.members:
            raise PeerError(f"there is no {url}")
        for frame in self.members[url].responder.snapshot(question):
            yield frame


def make_cluster(members: int) -> tuple[list[FakeMember], FakePeers]:
    """Returns voters of epoch 1 with empty logs, and the peers object that connects them."""
    some = [FakeMember(number, members) for number in range(members)]
    return some, FakePeers(some)
