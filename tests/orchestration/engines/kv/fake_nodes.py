"""Fake nodes of the built-in store to attach to."""

import json
from typing import Any

import httpx

from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import NodeClient
from tests.orchestration.clusters import described

LEADER = "http://leader"


class FakeNodes:
    """A leader that knows two followers by names of an inner network."""

    def __init__(self, *, unready_answers=0):
        self.known_leader: str | None = None
        self.leader = "leader"
        self.start_id = "s"
        self.cluster_ids: dict[str, str] = {}
        self.refused: set[str] = set()
        self.unready_answers = unready_answers
        self.quorum = 2
        self.isolated: set[str] = set()
        self.disconnected: set[str] = set()
        self.learners: set[str] = set()
        self.contents = {"theirs": "1"}
        self.wanted: int | None = None
        self.delays = [5.0, 7.0]
        self.authorizations: set[str | None] = set()

    def answer(self, request):
        """Respond as the node at the request's URL."""
        self.authorizations.add(request.headers.get("authorization"))
        name, path = request.url.host, request.url.path
        sent: dict[str, Any] = json.loads(request.content) if request.content else {}
        if (name in self.refused) or (sent and path in self.refused):
            raise httpx.ConnectError("refused", request=request)
        if path.startswith(("/kv", "/dump")):
            return self._answer_on_data(request.method, path, sent)
        return self._answer_on_state(name, path, sent)

    def _answer_on_data(self, method, path, sent):
        key = path.removeprefix("/kv/")
        if method == "GET" and path != "/dump":
            status = 200 if key in self.contents else 404
            return httpx.Response(status, json={"value": self.contents.get(key)})
        if method == "PUT":
            self.contents[key] = sent["value"]
        for deleted in [{"key": key}] if method == "DELETE" else sent.get("operations", ()):
            self.contents.pop(deleted["key"], None)
        return httpx.Response(200, json=self.contents)

    def _answer_on_state(self, name, path, sent):
        if path == "/admin/isolation":
            (self.isolated.add if sent["isolated"] else self.isolated.discard)(name)
        if path == "/health":
            role = "leader" if name == self.leader else "follower"
            body = {"node_id": name, "role": role, "epoch": 1, "start_id": self.start_id}
            return httpx.Response(200, json=body)
        if path == "/ready" and self.unready_answers > 0:
            self.unready_answers -= 1
            error = {"code": "not_ready", "message": "The leader is not ready: 0 of 2 count."}
            return httpx.Response(503, json={"error": error})
        if path == "/admin/status":
            url = f"http://inner-{name}"
            cluster_id = self.cluster_ids.get(name, "c")
            body = {"leader_url": self.known_leader, "cluster_id": cluster_id, "url": url}
            return httpx.Response(
                200, json=body | {"wanted": self.wanted, "isolated": name in self.isolated}
            )
        if path == "/admin/quorum":
            self.quorum = sent.get("write_quorum", self.quorum)
            self.wanted = None if sent else self.wanted
            return httpx.Response(200, json={"write_quorum": self.quorum, "followers": 2})
        if path == "/admin/delays":
            if sent:
                self.delays = [sent["min_delay_ms"], sent["max_delay_ms"]]
            low, high = self.delays
            return httpx.Response(200, json={"min_delay_ms": low, "max_delay_ms": high})
        link = {
            "epoch": 1,
            "contiguous": 0,
            "holes": 0,
            "connected": True,
            "learner": False,
        }
        links = {f"http://inner-{f}": {"node_id": f, **link} for f in ("f1", "f2")}
        for follower in self.disconnected:
            links[f"http://inner-{follower}"]["connected"] = False
        for follower in self.learners:
            links[f"http://inner-{follower}"]["learner"] = True
        body = {"epoch": 1, "last_seq": 0, "stable_seq": 0, "links": links}
        return httpx.Response(200, json=body)

    def control(self, token=None):
        return NodeClient(token=token, transport=httpx.MockTransport(self.answer))


def attached(url, control, **settings):
    """The cluster at a URL."""
    return AttachedKvCluster(*described(url=url, **settings), control)
