"""Causes the faults of a rehearsal."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from typing import cast
from urllib.parse import urlsplit

from orchestration.config.rehearsal import CRASHES, Fault
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.capabilities import (
    HasWritableFollowers,
    ShowsApplication,
    SwitchesOver,
)
from orchestration.engines.interface.protocol import FailoverCluster
from orchestration.failover.rehearsal.address import StableAddress


@dataclass(slots=True)
class Deployment:
    """A local cluster behind the application's address.

    Attributes:
        probe_address: for the drill's own writes. It leads to a working leader for just as long as
            ``address`` does, but strands no connection, so it shows what a perfect pool would get.
    """

    cluster: FailoverCluster
    address: StableAddress
    probe_address: StableAddress
    _read_only_url: str = ""

    @property
    def servers(self) -> ShowsApplication:
        return cast("ShowsApplication", self.cluster)

    def rejected_writes(self) -> int:
        return self.servers.rejected_writes(self._read_only_url) if self._read_only_url else 0

    def prepare(self, fault: Fault) -> None:
        """Call it before the application connects."""
        if fault == "switchover":
            cast("SwitchesOver", self.cluster).prepare_demotion()

    def under(self, fault: Fault) -> AbstractContextManager[None]:
        """Return a context in which the fault is in effect. Afterward, the database works."""
        if fault == "switchover":
            return self._switching_over()
        if fault in CRASHES:
            return self._failing_over(fault)
        quorum = self.cluster.quorum()
        return self._frozen(1 if fault == "one-standby" else quorum.followers - quorum.k + 1)

    @contextmanager
    def _failing_over(self, fault: Fault) -> Iterator[None]:
        cluster = self.cluster
        leader = next(node for node in cluster.nodes if node.url == cluster.leader_url)
        kill = injection.prepare("crash", cluster, leader)
        self.probe_address.lead_to(None)
        if fault == "dead-host":
            self.address.go_silent()
        else:
            self.address.lead_to(None)
        kill()
        cluster.promote("most-received")
        if fault == "read-only":
            follower_url = next(url for url in cluster.follower_urls if url != leader.url)
            if isinstance(cluster, HasWritableFollowers):
                cluster.make_read_only(follower_url)
            self.address.lead_to(port_of(follower_url))
            self._read_only_url = follower_url
        yield
        self._lead_to_leader()

    @contextmanager
    def _switching_over(self) -> Iterator[None]:
        self._read_only_url = self.cluster.leader_url
        cast("SwitchesOver", self.cluster).demote()
        self.probe_address.lead_to(None)
        self.probe_address.disconnect()
        self.cluster.promote("most-received")
        yield
        self._lead_to_leader()

    def _lead_to_leader(self) -> None:
        for address in (self.address, self.probe_address):
            address.lead_to(port_of(self.cluster.leader_url))

    @contextmanager
    def _frozen(self, followers: int) -> Iterator[None]:
        cluster = self.cluster
        nodes = [node for node in cluster.nodes if node.url != cluster.leader_url]
        with ExitStack() as stack:
            for node in nodes[:followers]:
                stack.callback(injection.end, injection.SILENT_FOLLOWER, cluster, node)
                injection.begin(injection.SILENT_FOLLOWER, cluster, node)
            yield


def port_of(url: str) -> int:
    return urlsplit(url).port or 0
