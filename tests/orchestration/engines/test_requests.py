"""Replies of etcd and NATS that their engines must not mistake."""

import socket
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from orchestration.engines.etcd.cluster import AttachedEtcd
from orchestration.engines.interface.registry import find
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.nats.cluster import _ask_all
from orchestration.errors import ClusterError, RefusedError
from tests.orchestration.clusters import described


def test_etcd_that_restricts_its_status_to_root_gets_that_advice():
    """This is the reply of 3.6.0 to 3.6.11. The version in Debian does not check."""
    denied = httpx.Response(403, json={"code": 7, "message": "etcdserver: permission denied"})
    url = "http://127.0.0.1:1"
    cluster = AttachedEtcd(find("etcd"), *described("etcd", url=url))
    with httpx.Client(transport=httpx.MockTransport(lambda _: denied)) as cluster._client:
        with pytest.raises(RefusedError, match=r"3\.6\.0 to 3\.6\.11 .* the role root"):
            cluster._status(url)
        with pytest.raises(RefusedError, match=r'denied"}$'):
            cluster.contents(url)


def answer_late(service, lines, count):
    """Like a server that was paused, it answers all requests at the end, with their subjects."""
    requests = []
    while len(requests) < count:
        if (words := lines.readline().split())[:1] == [b"MSG"]:
            requests.append((words[3], words[1]))
    for inbox, subject in requests:
        service.sendall(b"PUB %b %d\r\n%b\r\n" % (inbox, len(subject), subject))


def test_late_reply_of_nats_is_not_taken_for_the_next_one(require_server, tmp_path):
    require_server("nats")
    folders = {"log_dir": tmp_path / "logs", "data_dir": tmp_path / "data"}
    with open_cluster(*described("nats", followers=2, ack="memory", **folders)) as cluster:
        url = httpx.URL(cluster.leader_url)
        with (
            socket.create_connection((url.host, url.port), 60) as service,
            service.makefile("rb") as lines,
            ThreadPoolExecutor() as pool,
        ):
            service.sendall(b'CONNECT {"verbose":false}\r\nSUB ask.* 1\r\nPING\r\n')
            while not lines.readline().startswith(b"PONG"):
                pass
            pool.submit(answer_late, service, lines, 2)
            with pytest.raises(ClusterError):
                _ask_all(cluster.leader_url, [("ask.first", b"")], 1.0)
            assert _ask_all(cluster.leader_url, [("ask.second", b"")], 60.0) == [b"ask.second"]
