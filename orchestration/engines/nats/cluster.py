"""A local NATS JetStream cluster, in which every server has a replica of one stream.

The stream keeps the last message of each subject, as a key-value store does. A write is
acknowledged by a majority of the replicas, so a sweep varies their number, not the write quorum.
"""

import json
import secrets
import socket
from base64 import b64decode, urlsafe_b64decode
from collections.abc import Mapping, Sequence
from typing import Any, BinaryIO
from urllib.parse import urlsplit

from orchestration.analysis.guarantees import majority_quorum
from orchestration.engines.base.local import ElectingCluster
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum, Written
from orchestration.errors import ClusterError, RefusedError
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until

ANSWER_TIMEOUT_S = 5.0
ELECTION_POLL_S = 0.25
# Requests sent before the replies are read. A server closes connections that read too slowly.
ASKED_AT_ONCE = 500
STREAM = "quorumeter"
API = "$JS.API"
# The default is two minutes. Servers before 2.10 do not have the setting.
SYNC_INTERVAL = {"memory": "", "fsync": ", sync_interval: always"}
CONFIG = """
server_name: {name}
listen: "{host}:{port}"
jetstream {{ store_dir: {folder}{sync_interval} }}
"""
# Omitted for a single server, which would otherwise wait for peers.
CLUSTER = """
cluster {{ name: quorumeter, listen: "{host}:{port}", advertise: "{address}", routes: {routes} }}
"""


class NatsCluster(ElectingCluster):
    """Servers on this machine; the leader is the stream's leader."""

    def launch(self, ports: Sequence[int]) -> None:
        routes = free_ports(len(ports))
        addresses = [self.address_of(index, route) for index, route in enumerate(routes)]
        for index, (port, route) in enumerate(zip(ports, routes, strict=True)):
            name = self.name_of(index)
            config = CONFIG.format(
                name=name,
                host=HOST,
                port=port,
                # NATS does not know JSON's escapes for characters outside ASCII.
                folder=json.dumps(str(self.home / name), ensure_ascii=False),
                sync_interval=SYNC_INTERVAL[self.spec.ack],
            )
            if len(ports) > 1:
                urls = json.dumps([f"nats://{address}" for address in addresses])
                advertised = addresses[index]
                config += CLUSTER.format(host=HOST, port=route, address=advertised, routes=urls)
            path = self.home / f"{name}.conf"
            path.write_text(config, encoding="utf-8")
            self.spawn([self.program, "--config", path], f"nats://{HOST}:{port}")

    def is_ready(self) -> bool:
        """Whether the stream has a leader and all its replicas."""
        url = self.nodes[0].url
        settings = {
            "name": STREAM,
            "subjects": [f"{STREAM}.>"],
            "max_msgs_per_subject": 1,
            "num_replicas": self.spec.followers + 1,
            "allow_direct": True,
        }
        # Creating a stream again with the same settings has no effect.
        self._ask(url, f"{API}.STREAM.CREATE.{STREAM}", settings)
        return self._has_leader()

    def leads(self, url: str) -> bool:
        """Use a short timeout, because no server responds during an election."""
        (answer,) = _ask_all(url, [(f"{API}.STREAM.INFO.{STREAM}", b"")], ELECTION_POLL_S)
        names = {node.url: node.node_id for node in self.nodes}
        leader = (json.loads(answer).get("cluster") or {}).get("leader")
        return not self.spec.followers or leader == names[url]  # a single server names no leader

    def set_quorum(self, k: int) -> None:
        """Also find the current leader, because the servers may have elected a new one."""
        super().set_quorum(k)
        wait_until(self._has_leader, "the stream has no leader, or a replica is not up to date")

    def quorum(self) -> Quorum:
        """With 4 followers, k=2: a majority is the leader and two of them."""
        return Quorum(majority_quorum(self.spec.followers), self.spec.followers)

    def positions(self) -> Positions:
        """Sequence numbers in the stream; the leader reports by how much each replica lags.

        The lag also counts entries of the Raft log that are not messages, so it can be larger.
        """
        info = self._info()
        last = int(info["state"]["last_seq"])
        replicas = (info.get("cluster") or {}).get("replicas") or ()
        followers = [
            FollowerPosition(
                replica["name"],
                None if replica.get("offline") else max(last - int(replica.get("lag", 0)), 0),
            )
            for replica in replicas
        ]
        return Positions(last, tuple(followers))

    def written(self) -> Written:
        """The last sequence number, which every write increments."""
        info = self._info()
        return Written(info["created"], int(info["state"]["last_seq"]))

    def check(self) -> None:
        self._info()

    def contents(self, url: str) -> Mapping[str, str]:
        """All keys with their last messages.

        The leader answers for itself. A request to a follower may be answered by another replica.
        """
        subjects: list[str] = []
        while True:  # an answer has at most 100,000 subjects
            query = {"subjects_filter": f"{STREAM}.>", "offset": len(subjects)}
            info = self._ask(self.leader_url, f"{API}.STREAM.INFO.{STREAM}", query)
            subjects += (page := info["state"].get("subjects") or ())
            if not page or len(subjects) >= info.get("total", 0):
                break
        if url == self.leader_url:
            request = f"{API}.STREAM.MSG.GET.{STREAM}"
            requests = [
                (request, json.dumps({"last_by_subj": subject}).encode()) for subject in subjects
            ]
            messages = [json.loads(reply).get("message", {}) for reply in _ask_all(url, requests)]
            values = [b64decode(message.get("data", "")) for message in messages]
        else:
            values = _ask_all(
                url, [(f"{API}.DIRECT.GET.{STREAM}.{subject}", b"") for subject in subjects]
            )
        return {
            key_of(subject): value.decode(errors="replace")
            for subject, value in zip(subjects, values, strict=True)
        }

    def _has_leader(self) -> bool:
        """Note the stream's leader; return whether there is one and all replicas are up to date."""
        cluster = self._info().get("cluster") or {}
        if not self.spec.followers:
            return True
        names = {node.node_id: node.url for node in self.nodes}
        if cluster.get("leader") not in names:
            return False
        self.lead(names[cluster["leader"]])
        return all(replica.get("current") for replica in cluster.get("replicas", ()))

    def _info(self) -> dict[str, Any]:
        return self._ask(self.leader_url, f"{API}.STREAM.INFO.{STREAM}")

    def _ask(
        self, url: str, subject: str, document: dict[str, Any] | None = None
    ) -> dict[str, Any]:
        self.refuse_if_frozen(url)
        body = b"" if document is None else json.dumps(document).encode()
        (answer,) = _ask_all(url, [(subject, body)])
        response: dict[str, Any] = json.loads(answer)
        if error := response.get("error"):
            raise RefusedError(f"{url} rejected {subject}: {error.get('description')}")
        return response


def key_of(subject: str) -> str:
    """The key that the load driver has encoded in a subject."""
    return urlsafe_b64decode(subject.rpartition(".")[2] + "==").decode(errors="replace")


def _ask_all(
    url: str, questions: Sequence[tuple[str, bytes]], timeout_s: float = ANSWER_TIMEOUT_S
) -> list[bytes]:
    """The server's reply to each request; ClusterError if one is missing."""
    parts = urlsplit(url)
    replies: dict[int, bytes] = {}
    # A late reply to an abandoned request goes to any connection that subscribes to its subject.
    inbox = f"_INBOX.quorumeter-{secrets.token_hex(8)}".encode()
    try:
        with (
            socket.create_connection((parts.hostname, parts.port), timeout_s) as connection,
            connection.makefile("rb") as answers,
        ):
            connection.sendall(
                b'CONNECT {"verbose":false,"headers":true}\r\nSUB %b.* 1\r\n' % inbox
            )
            for first in range(0, len(questions), ASKED_AT_ONCE):
                batch = questions[first : first + ASKED_AT_ONCE]
                lines = [
                    b"PUB %b %b.%d %d\r\n%b\r\n"
                    % (subject.encode(), inbox, number, len(body), body)
                    for number, (subject, body) in enumerate(batch, first)
                ]
                connection.sendall(b"".join(lines))
                while len(replies) < first + len(batch):
                    number, reply = _read_reply(answers)
                    replies[number] = reply
    except OSError as problem:
        raise ClusterError(f"The connection to {url} failed: {problem}") from problem
    except ValueError as problem:
        raise RefusedError(f"{url} reported an error: {problem}") from problem
    return [replies[number] for number in range(len(questions))]


def _read_reply(answers: BinaryIO) -> tuple[int, bytes]:
    """The next reply, with the number of its request."""
    while True:
        words = answers.readline().split()
        if not words:
            raise ConnectionError("the server closed the connection")
        if words[0] == b"-ERR":
            raise ValueError(b" ".join(words[1:]).decode())
        if words[0] in {b"MSG", b"HMSG"}:
            data = answers.read(int(words[-1]) + 2)[:-2]
            # The payload of an HMSG begins with headers.
            body = data[int(words[-2]) :] if words[0] == b"HMSG" else data
            return int(words[1].rpartition(b".")[2]), body


create_cluster = NatsCluster
