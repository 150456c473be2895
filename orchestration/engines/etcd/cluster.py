"""etcd: a local cluster, or an existing one. Its members elect their leader.

A write is acknowledged once a majority has it on disk. A sweep therefore varies the number of
members, not the write quorum.
"""

import weakref
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx

from orchestration import shell
from orchestration.analysis.guarantees import majority_quorum
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.cluster import BaseCluster, by_location
from orchestration.engines.base.local import ElectingCluster
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.server import Role, Server
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum, Written
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.contract.workload import PREFIX
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until

ANSWER_TIMEOUT_S = 5.0
# The range of all keys with our prefix: "0" is the character after "/".
OURS = {
    name: b64encode(key).decode()
    for name, key in (
        ("key", b"quorumeter/"),
        ("range_end", b"quorumeter0"),
    )
}
_STATUS = "/v3/maintenance/status"


class EtcdServers(BaseCluster):
    """Requests that local and existing etcd clusters share."""

    secret: str  # the token of a user

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)
        # HTTP_PROXY and the like are ignored, as members are on this machine or in its network.
        self._client = httpx.Client(timeout=ANSWER_TIMEOUT_S, trust_env=False)
        # Not closed by `stop`, because members may still be queried afterward.
        weakref.finalize(self, self._client.close)

    def positions(self) -> Positions:
        """The revision of each member, which every write increments."""
        followers = [FollowerPosition(url, self._revision(url)) for url in self.follower_urls]
        return Positions(self._revision(self.leader_url) or 0, tuple(followers))

    def written(self) -> Written:
        header = self._status(self.leader_url)["header"]
        return Written(header["cluster_id"], int(header["revision"]))

    def check(self) -> None:
        self._status(self.leader_url)

    def contents(self, url: str) -> Mapping[str, str]:
        response = self._ask(url, "/v3/kv/range", {**OURS, "serializable": True})
        return {
            _text(entry["key"]).removeprefix(PREFIX): _text(entry.get("value", ""))
            for entry in response.get("kvs", ())
        }

    def _revision(self, url: str) -> int | None:
        try:
            return int(self._status(url)["header"]["revision"])
        except ClusterError:
            return None

    def _status(self, url: str) -> dict[str, Any]:
        return self._ask(url, _STATUS, {})

    def _ask(self, url: str, path: str, document: dict[str, Any]) -> dict[str, Any]:
        self.refuse_if_frozen(url)
        try:
            headers = {"Authorization": self.secret} if self.secret else {}
            answer = self._client.post(url + path, json=document, headers=headers)
            if answer.is_error:
                raise RefusedError(f"{url} rejected {path}: {answer.text.strip()}{_advice(answer)}")
            return dict(answer.json())
        except httpx.LocalProtocolError, UnicodeEncodeError:  # these quote the header
            raise RefusedError(
                "The password is not an etcd token. Remove any whitespace around it, and any "
                "character outside ASCII."
            ) from None
        except httpx.HTTPError as problem:
            raise ClusterError(f"The connection to {url} failed: {problem}") from problem
        except ValueError as problem:
            raise RefusedError(
                f"{url} sent a response to {path} that is not JSON. Check that it runs etcd."
            ) from problem


class EtcdCluster(EtcdServers, ElectingCluster):
    """Members on this machine."""

    unset = ("ETCD_",)

    def launch(self, ports: Sequence[int]) -> None:
        peer_ports = free_ports(len(ports))
        peers = {
            self.name_of(index): f"http://{self.address_of(index, port)}"
            for index, port in enumerate(peer_ports)
        }
        for name, port, peer_port in zip(peers, ports, peer_ports, strict=True):
            options = options_of(self.home / name, port, peer_port, peers)
            self.spawn([self.program, *options], f"http://{HOST}:{port}")

    def is_ready(self) -> bool:
        """Whether all members have the same leader."""
        statuses = {node.url: self._status(node.url) for node in self.nodes}
        leaders = {status.get("leader") for status in statuses.values()}
        for url, status in statuses.items():
            if leaders == {status["header"]["member_id"]}:
                self.lead(url)
                return True
        return False

    def leads(self, url: str) -> bool:
        status = self._status(url)
        return bool(status.get("leader") == status["header"]["member_id"])

    def set_quorum(self, k: int) -> None:
        """Also find the current leader, because the members may have elected a new one."""
        super().set_quorum(k)
        wait_until(self.is_ready, "the etcd members do not agree on a leader")

    def quorum(self) -> Quorum:
        """With 4 followers, k=2: a majority is the leader and two of them."""
        return Quorum(majority_quorum(self.spec.followers), self.spec.followers)


def options_of(folder: Path, port: int, peer_port: int, peers: Mapping[str, str]) -> list[str]:
    """The options of a member that is named after its folder; ``peers`` has all members' URLs."""
    options = {
        "name": folder.name,
        "data-dir": folder,
        "listen-client-urls": f"http://{HOST}:{port}",
        "advertise-client-urls": f"http://{HOST}:{port}",
        "listen-peer-urls": f"http://{HOST}:{peer_port}",
        "initial-advertise-peer-urls": peers[folder.name],
        "initial-cluster": ",".join(f"{name}={peer}" for name, peer in peers.items()),
        "initial-cluster-state": "new",
        "pre-vote": "true",  # the default since 3.5: a partitioned member starts no election
        "logger": "zap",
        "log-level": "warn",
    }
    return [f"--{name}={value}" for name, value in options.items()]


class AttachedEtcd(EtcdServers, AttachedCluster):
    """An existing cluster."""

    place = "the keys with the prefix quorumeter/"

    def server_at(self, url: str) -> Server:
        status = self._status(url)
        member_id = status["header"]["member_id"]
        role = Role.LEADER if status.get("leader") == member_id else Role.FOLLOWER
        return Server(name=url, node=member_id, role=role)

    def has_place(self) -> bool:
        return bool(self.contents(self.leader_url))

    def make_place(self) -> None: ...

    def remove_place(self) -> None:
        self._ask(self.leader_url, "/v3/kv/deleterange", OURS)

    def examine(self) -> None:
        """Check that we may write and delete our keys, and that there is space.

        The transaction has a condition that no key satisfies, so it deletes nothing.
        """
        never = {"key": OURS["key"], "target": "VERSION", "result": "LESS", "version": "0"}
        delete = {"requestDeleteRange": OURS}
        self._ask(self.leader_url, "/v3/kv/txn", {"compare": [never], "success": [delete]})
        status = self._status(self.leader_url)
        if alarms := status.get("errors"):
            raise ClusterError(
                f"{self.leader_url} has an active alarm: {', '.join(alarms)}. Resolve it before "
                "measuring."
            )
        used = int(status.get("dbSize", 0))
        quota = self._quota()
        if quota and used + self.context.planned_bytes > quota:
            raise ClusterError(
                f"{self.leader_url} uses {used:,} of {quota:,} bytes (quota-backend-bytes), "
                f"and the load would add about {self.context.planned_bytes:,} bytes until the "
                "next compaction. Above the quota, etcd rejects all writes. Reduce the load, "
                "or compact and defragment the database."
            )

    def by_hand(self, setting: Mapping[str, str]) -> str:
        del setting
        return f"etcdctl --endpoints={shell.quote(self.leader_url)} del --prefix {PREFIX}"

    def quorum(self) -> Quorum:
        """The followers that a majority needs besides the leader; learners have no vote."""
        status = self._status(self.leader_url)
        members = self._members()
        if (leader := status.get("leader")) != status["header"]["member_id"]:
            urls = [
                url for member in members if member["ID"] == leader for url in member["clientURLs"]
            ]
            advice = "The cluster has no leader. Try again after it has elected one."
            if urls:
                advice = f"Use the URL of the leader, {' or '.join(urls)}."
            raise ClusterError(f"{self.leader_url} is not the leader. {advice}")
        followers = sum(not member.get("isLearner") for member in members) - 1
        return Quorum(majority_quorum(followers), followers, is_fixed=True)

    def ack(self) -> str:
        return "fsync"

    @property
    def follower_urls(self) -> Mapping[str, str]:
        """The URLs of ``--follower``, and those of the remaining voting members."""
        urls = [url for member in self._others() for url in member.get("clientURLs", ())[:1]]
        return {url: url for url in (*self.location.follower_urls, *urls)}

    def positions(self) -> Positions:
        """The revision of each member; None if another member answers at its URL."""
        followers = []
        for member in self._others():
            position = None
            with suppress(ClusterError, LookupError):  # a member that has yet to start has no URL
                header = self._status(member["clientURLs"][0])["header"]
                position = int(header["revision"]) if header["member_id"] == member["ID"] else None
            followers.append(
                FollowerPosition(member.get("name") or member["peerURLs"][0], position)
            )
        return Positions(self._revision(self.leader_url) or 0, tuple(followers))

    def _others(self) -> list[dict[str, Any]]:
        """All voting members except the leader. ``--follower`` replaces a member's own URLs."""
        leader = self._status(self.leader_url)["header"]["member_id"]
        named = {}
        for url in self.location.follower_urls:
            with suppress(ClusterError):  # the replica check reports it
                named[self._status(url)["header"]["member_id"]] = {"clientURLs": [url]}
        return [
            member | named.get(member["ID"], {})
            for member in self._members()
            if member["ID"] != leader and not member.get("isLearner")
        ]

    def _members(self) -> list[dict[str, Any]]:
        return list(self._ask(self.leader_url, "/v3/cluster/member/list", {})["members"])

    def _quota(self) -> int:
        """The size limit of the database in bytes; 0 if the member does not report it."""
        with suppress(httpx.HTTPError):
            for line in self._client.get(f"{self.leader_url}/metrics").text.splitlines():
                if line.startswith("etcd_server_quota_backend_bytes "):
                    return int(float(line.split()[1]))
        return 0


def _advice(answer: httpx.Response) -> str:
    if answer.status_code == httpx.codes.NOT_FOUND:
        return ". If etcd has a config file, add this line to it: enable-grpc-gateway: true"
    if answer.status_code == httpx.codes.FORBIDDEN and answer.url.path.endswith(_STATUS):
        return (
            ". etcd 3.4.42 to 3.4.45, 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 allow this request only "
            "to the role root. Use the token of a user with that role, or upgrade etcd"
        )
    if answer.status_code != httpx.codes.UNAUTHORIZED and "user name is empty" not in answer.text:
        return ""
    return (
        ". Use an etcd token as the password. To get one, send your user name and password "
        "to /v3/auth/authenticate"
    )


def _text(encoded: str) -> str:
    return b64decode(encoded).decode(errors="replace")


create_cluster = by_location(EtcdCluster, AttachedEtcd)
