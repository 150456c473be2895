"""Real nodes, and what a test asks of them.

pytest-xprocess starts a node in about a second. Where the system allows it, nodes of this version
are forked instead, which takes milliseconds, unless their cluster has `may_fork=False`.
"""

import contextlib
import os
import secrets
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any, ClassVar

import httpx
import psutil
import pytest
from xprocess import ProcessStarter

from orchestration.engines.kv.local import CAN_FORK, NODE_VARIABLES, PRELOAD
from orchestration.system.forking import ForkServer
from orchestration.system.network import free_ports
from orchestration.system.processes import _bypass_venv_launcher

ROOT = Path(__file__).parents[2]
START_TIMEOUT_S = 60.0
WAIT_TIMEOUT_S = 15.0
PROMOTION_TIMEOUT_S = 60.0
POLL_S = 0.02
# Retry interval for an absent node; shorter than the default, because tests wait for it.
RECONNECT_MAX_S = 0.1
STORE_VARIABLES = NODE_VARIABLES | {"CLUSTER_TOKEN"}

# As sitecustomize.py, this runs at the start of every process. One node then stores a wrong value.
CORRUPTION = """
import os
from kv_app.core.messages import Version
from kv_app.replica.state import State

def put(state, key, version, put_correctly=State._put):
    if (os.environ["NODE_ID"], key) == ("follower2", "key-1"):
        version = Version("corrupt", version.epoch, version.seq)
    return put_correctly(state, key, version)

State._put = put
"""


def clean_environment(**variables: str) -> dict[str, str]:
    """The environment of this process without settings of the store, and with the given ones."""
    inherited = {name: value for name, value in os.environ.items() if name not in STORE_VARIABLES}
    return {**inherited, **variables}


def python_path(code: Path) -> str:
    """The PYTHONPATH of a node that runs the ``kv_app`` in this folder or zip."""
    if code == ROOT:
        return str(code)
    return os.pathsep.join([str(code), str(ROOT / "tests/compat/old_uvicorn")])


def wait_until(condition: Callable[..., Any], what: str, timeout_s: float = WAIT_TIMEOUT_S) -> Any:
    """Returns the condition's first true value; fails with ``what`` if there is none in time."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline_s:
            pytest.fail(f"not within {timeout_s:g} s: {what}")
        time.sleep(POLL_S)


def http_client(timeout_s: float) -> httpx.Client:
    """An HTTP client for nodes. It skips loading certificates, which is slower than a request."""
    return httpx.Client(
        timeout=timeout_s,
        trust_env=False,
        limits=httpx.Limits(max_connections=200),
        verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
    )


@dataclass
class Node:
    """One node of a test's cluster, and the process that runs it, if it does.

    ``code`` is the folder, or the zip, with the ``kv_app`` that it runs.
    """

    name: str
    url: str
    environment: dict[str, str]
    code: Path = ROOT
    start_id: str = ""
    process: subprocess.Popen[bytes] | None = None
    log: Path | None = None

    @property
    def pid(self) -> int:
        assert self.process is not None, f"{self.name} does not run"
        return self.process.pid

    def kill(self) -> None:
        """Kill the node immediately, as in a crash."""
        psutil.Process(self.pid).kill()
        self.reap()

    def stop(self) -> int:
        """Asks it to end, and returns its exit code."""
        psutil.Process(self.pid).terminate()
        return self.reap()

    def reap(self) -> int:
        """Waits for its end, and returns its exit code."""
        assert self.process is not None
        code = self.process.wait(timeout=10)
        self.process = None
        return code

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Freezes it for as long as the block lasts."""
        process = psutil.Process(self.pid)
        process.suspend()
        try:
            yield
        finally:
            process.resume()

    def is_up(self, client: httpx.Client) -> bool:
        """Whether this process of the node responds, not an earlier or unrelated one."""
        assert self.process is not None
        assert self.process.poll() is None, f"{self.name} ended with {self.process.returncode}"
        with contextlib.suppress(httpx.HTTPError):
            health = client.get(f"{self.url}/health", timeout=2).json()
            return (health["node_id"], health["start_id"]) == (self.name, self.start_id)
        return False


@dataclass
class Cluster:
    """A leader and its followers; every call that fails to answer in time raises."""

    xprocess: Any
    nodes: dict[str, Node]
    client: httpx.Client = field(default_factory=lambda: http_client(timeout_s=20))
    may_fork: bool = True

    @property
    def leader(self) -> Node:
        return self.nodes["leader"]

    @property
    def followers(self) -> list[Node]:
        """The others, in the order of their numbers."""
        return [node for name, node in self.nodes.items() if name != "leader"]

    def start(self, *names: str) -> None:
        """Start nodes concurrently, and wait until each responds."""
        for name in names:
            self._launch(self.nodes[name])
        for node in (self.nodes[name] for name in names):
            wait_until(partial(node.is_up, self.client), f"{node.name} answers", START_TIMEOUT_S)

    def _launch(self, node: Node) -> None:
        node.start_id = secrets.token_hex(8)
        environment = clean_environment(
            **node.environment, START_ID=node.start_id, PYTHONPATH=python_path(node.code)
        )
        # The start id keeps the name, and so the file with the pid, this session's own.
        name = f"{node.name}-{node.start_id}"
        command = (sys.executable, "-P", "-m", "kv_app")
        if node.code == ROOT and CAN_FORK and self.may_fork:
            node.log = self.xprocess.config.cache.mkdir("forked-nodes") / f"{name}.log"
            node.process = fork_server().spawn(command, environment, node.log, name=node.name)
            return
        command, environment = _bypass_venv_launcher(command, environment)
        started = run(self.xprocess, name, command, env=environment)
        node.process, node.log = started.popen, Path(started.info[0].logpath)

    def stop(self) -> None:
        """Stop every running node, including paused ones."""
        running = [node for node in self.nodes.values() if node.process is not None]
        for node in running:
            with contextlib.suppress(psutil.NoSuchProcess):
                psutil.Process(node.pid).resume()
                psutil.Process(node.pid).kill()
        for node in running:
            node.reap()
        self.client.close()

    # --- what a client does -------------------------------------------------------------------

    def put(self, key: str, value: str, **headers: str) -> httpx.Response:
        return self.client.put(
            f"{self.leader.url}/kv/{key}", json={"value": value}, headers=headers
        )

    def get(self, key: str, node: Node | None = None) -> httpx.Response:
        """Reads a key from a node, the leader if none is named."""
        return self.client.get(f"{(node or self.leader).url}/kv/{key}")

    def put_many(self, writes: list[tuple[str, str]], workers: int = 16) -> list[httpx.Response]:
        """Write with concurrent clients, and return the responses in the order of the writes."""
        with ThreadPoolExecutor(workers) as pool:
            return list(pool.map(lambda write: self.put(*write), writes))

    def admin(self, path: str, **body: Any) -> httpx.Response:
        """Posts to a path under ``/admin``."""
        return self.client.post(f"{self.leader.url}/admin/{path}", json=body)

    def promote(self, node: Node, **body: Any) -> dict[str, Any]:
        """Promotes a node and returns its answer. A refusal is retried, because nodes on a busy
        machine can miss the deadlines of a promotion."""
        deadline_s = time.monotonic() + PROMOTION_TIMEOUT_S
        while True:
            answer = self.client.post(f"{node.url}/admin/promote", json=body)
            if answer.status_code != 409 or time.monotonic() > deadline_s:
                break
        assert answer.status_code == 200, answer.text
        return dict(answer.json())

    def links(self) -> dict[str, Any]:
        """Return each follower's position by name."""
        answer: dict[str, Any] = self.client.get(f"{self.leader.url}/admin/links").json()
        by_url = {node.url: node.name for node in self.followers}
        answer["links"] = {by_url[url]: link for url, link in answer["links"].items()}
        return answer

    def wait_ready(self) -> None:
        """Wait until the leader accepts writes."""
        wait_until(
            lambda: self.client.get(f"{self.leader.url}/ready").status_code == 200,
            "the leader is ready",
        )

    def wait_connected(self) -> None:
        """Waits until every follower counts."""
        wait_until(
            lambda: all(
                link["connected"] and not link["learner"] for link in self.links()["links"].values()
            ),
            "every follower counts",
        )

    def wait_converged(self) -> None:
        """Waits until every follower holds the whole log."""

        def converged() -> bool:
            status = self.links()
            return all(
                link["contiguous"] == status["last_seq"] for link in status["links"].values()
            )

        wait_until(converged, "every follower holds the whole log")

    def versions(self, node: Node, keys: list[str]) -> dict[str, tuple[Any, ...]]:
        """Return a node's view of some keys, including versions and deletions."""
        shown = {}
        for key in keys:
            body = self.get(key, node).json()
            held = body.get("error", body)
            shown[key] = (body.get("value"), held.get("epoch"), held.get("seq"))
        return shown


MakeCluster = Callable[..., Cluster]


def run(xprocess, name, command, **options):
    """Have xprocess start a program, which is stopped when the test ends."""

    class Starter(ProcessStarter):
        args = command
        env = options.pop("env", None)
        timeout = START_TIMEOUT_S
        terminate_on_interrupt = True
        popen_kwargs: ClassVar[dict[str, Any]] = {"cwd": str(ROOT), **options}

        def wait(self, log_file):
            """All are started before the first is waited for; xprocess waits 0.1 s for each."""
            del log_file
            return True

    xprocess.ensure(name, Starter, restart=True)
    return xprocess.resources[-1]


@cache
def fork_server():
    return ForkServer(PRELOAD, clean_environment(PYTHONPATH=str(ROOT)))


def plan_cluster(
    xprocess: Any, ports: list[int], write_quorum: int, code: Path = ROOT, **settings: str
) -> Cluster:
    """Makes a cluster whose nodes do not run yet; ``settings`` go to every node."""
    common = {"RECONNECT_MAX_S": str(RECONNECT_MAX_S), **settings}
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    nodes = {
        name: Node(
            name, url, {"NODE_ID": name, "PORT": str(port), "ROLE": "follower", **common}, code
        )
        for name, url, port in zip(
            ["leader", *(f"follower{i}" for i in range(1, len(ports)))], urls, ports, strict=True
        )
    }
    nodes["leader"].environment.update(
        ROLE="leader", FOLLOWER_URLS=",".join(urls[1:]), WRITE_QUORUM=str(write_quorum)
    )
    return Cluster(xprocess, nodes)


def build_cluster(
    xprocess: Any, followers: int, write_quorum: int, *, may_fork: bool = True, **settings: str
) -> Cluster:
    """Makes and starts a cluster; ``settings`` go to every node."""
    cluster = plan_cluster(xprocess, free_ports(followers + 1), write_quorum, **settings)
    cluster.may_fork = may_fork
    try:
        cluster.start(*cluster.nodes)
    except BaseException:
        cluster.stop()
        raise
    return cluster
