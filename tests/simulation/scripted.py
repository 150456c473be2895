"""Simulated clusters that follow a script, without random faults."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from kv_app.core.log import LogRecord
from kv_app.core.messages import Change, Operation
from kv_app.errors import StoreError
from kv_app.failover.outcome import PromotionRequest, PromotionResult
from kv_app.roles.leader import Leader
from kv_app.roles.node import Node
from tests.simulation.cluster import Cluster, Host, Shape
from tests.simulation.history import keys_of


class Script:
    """A cluster whose messages take one millisecond and are never lost at random."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.hosts = cluster.hosts

    def node(self, number: int) -> Node:
        node = self.hosts[number].node
        assert node is not None
        return node

    def host(self, number: int) -> Host:
        return self.hosts[number]

    @property
    def leader(self) -> Leader:
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    async def until(self, condition: Callable[[], object], limit_s: float = 20.0) -> None:
        """Waits for a condition. No invariant may be violated in the meantime."""
        assert await self.cluster._until(condition, limit_s), "it never came to it"

    async def moment(self, condition: Callable[[], object], limit_s: float = 20.0) -> None:
        """Waits for a condition, and returns before the next message is delivered."""
        end_s = self.cluster.clock.now_s + limit_s
        while not condition():
            assert self.cluster.clock.now_s < end_s, "it never came to it"
            await asyncio.sleep(0.0001)

    async def pause(self, s: float = 0.2) -> None:
        await asyncio.sleep(s)
        self.cluster.check()

    async def ready(self) -> None:
        """Waits until all followers count toward the quorum."""
        await self.until(
            lambda: self.cluster.leader() and all(link.counts for link in self.leader.links)
        )

    def part(self, *numbers: int) -> None:
        """Partitions some hosts from all others."""
        some = {self.hosts[number].url for number in numbers}
        urls = [host.url for host in self.hosts]
        self.cluster.network.blocked = {
            (a, b) for a in urls for b in urls if (a in some) != (b in some)
        }

    def cut(self, first: int, other: int) -> None:
        a, b = self.hosts[first].url, self.hosts[other].url
        self.cluster.network.blocked |= {(a, b), (b, a)}

    def join(self, first: int, other: int) -> None:
        a, b = self.hosts[first].url, self.hosts[other].url
        self.cluster.network.blocked -= {(a, b), (b, a)}

    def mend(self) -> None:
        self.cluster.network.blocked = set()

    def append(self, node: Node, key: str, value: str | None, name: str | None = None) -> LogRecord:
        """Starts a write on a leader without waiting for it."""
        assert node.leader is not None
        operation = Operation.DELETE if value is None else Operation.PUT
        return node.leader.writes.append(operation, key, value, name)

    async def put(
        self, node: Node, key: str, value: str | None, name: str | None = None
    ) -> LogRecord:
        """Writes, and waits for the quorum."""
        leader = node.require_leader()
        record = self.append(node, key, value, name)
        await leader.writes.wait_committed(record)
        self.cluster.history_of(node.replica).acknowledge(
            leader,
            record.entry,
            record.required,
            self.cluster.nodes(),
            [host.name for host in self.hosts],
        )
        return record

    async def batch(self, node: Node, changes: dict[str, str | None]) -> LogRecord:
        """Writes several keys at once, and waits."""
        leader = node.require_leader()
        some = tuple(Change(key, value) for key, value in changes.items())
        record = leader.writes.append(Operation.BATCH, "", None, None, some)
        await leader.writes.wait_committed(record)
        self.cluster.history_of(node.replica).acknowledge(
            leader,
            record.entry,
            record.required,
            self.cluster.nodes(),
            [host.name for host in self.hosts],
        )
        return record

    def give_up(self, *keys: str) -> None:
        """Accepts the loss of some keys' acknowledged writes, as a forced promotion does."""
        for history in self.cluster.histories.values():
            for position, write in list(history.acknowledged.items()):
                if set(keys_of(write.entry)) & set(keys):
                    del history.acknowledged[position]
                    history.settled.pop(position[1], None)

    async def promote(self, number: int, **wish: Any) -> PromotionResult | StoreError:
        """Promotes a node and returns the outcome."""
        try:
            return await self.node(number).promoter.promote(PromotionRequest(**wish))
        except StoreError as error:
            return error


def play(
    script: Callable[[Script], Awaitable[None]],
    followers: int,
    write_quorum: int,
    *,
    is_durable: bool = True,
    log_entries: int = 1000,
    max_delay_ms: float = 0.0,
    seed: int = 1,
    is_formed: bool = True,
) -> Cluster:
    """Runs a script on a formed cluster, with all the checks of a random run.

    If the cluster is not required to have formed, the script begins right after the nodes start.
    """
    shape = Shape(followers, write_quorum, is_durable, 0.0, log_entries, max_delay_ms, 1.0, 0.0)
    cluster = Cluster(seed, shape)

    async def main(_: int) -> None:
        for host in cluster.hosts:
            host.start()
        sim = Script(cluster)
        if is_formed:
            await sim.ready()
        await script(sim)
        await cluster.heal()

    cluster._main = main
    cluster.run(0)
    return cluster
