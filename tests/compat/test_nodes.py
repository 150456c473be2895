"""The data of every released version opens, and nodes since 7f12491 replicate to this one.

``FOLDER/kv_app.zip`` is a version's code (``git archive --format=zip -9 COMMIT kv_app``), and
``data.zip`` what its nodes left on their disks (``write_data.py``).
"""

import contextlib
import getpass
import json
import secrets
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import cycle, pairwise
from pathlib import Path
from zipfile import ZipFile

import httpx
import pytest
from filelock import FileLock

from orchestration.system.network import free_ports
from tests.cluster.nodes import POLL_S, ROOT, http_client, plan_cluster, wait_until
from tests.compat.mixed_nodes import HERE, led_by, wait_equal
from tests.features import needs_disk

WRITERS = 2
THINK_S = 0.01  # between two writes of one client: nodes that start need the processor, too
LOG_ENTRIES = 20


def promote(cluster, node, **body):
    """Has a node lead, and returns the cluster that it leads, once all others count."""
    cluster.promote(node, **body)
    led = led_by(cluster, node)
    led.wait_connected()
    return led


# --- what was stored ------------------------------------------------------------------------------


@pytest.fixture
def fixed_ports():
    """The ports that are in stored data: one session at a time has them."""
    name = f"quorumeter-fixed-ports-{getpass.getuser()}.lock"  # another user's is not writable
    with FileLock(Path(tempfile.gettempdir()) / name, timeout=120):
        yield


@pytest.mark.usefixtures("fixed_ports")
@pytest.mark.parametrize("commit", ["b25db94", "7f12491", "af77791e", "f160bd3e"])
@pytest.mark.smoke
@needs_disk
def test_data_folders_of_a_whole_cluster_open(commit, xprocess, tmp_path):
    """With the settings of then: keys, versions, deletions, retries, k, and who can lead."""
    with ZipFile(HERE / commit / "data.zip") as archive:
        archive.extractall(tmp_path)
    shown = json.loads((tmp_path / "shown.json").read_text("utf-8"))
    urls = shown["urls"]
    cluster = plan_cluster(xprocess, [int(url.rpartition(":")[2]) for url in urls], 1)
    for node, url in zip(cluster.nodes.values(), urls, strict=True):
        node.url = url
        node.environment |= {"DATA_DIR": str(tmp_path / node.name), "ADVERTISE_URL": url}
    cluster.leader.environment["FOLLOWER_URLS"] = ",".join(urls[1:])
    try:
        cluster.start(*cluster.nodes)
        led = led_by(cluster, cluster.nodes["follower1"])  # which led when they were stopped
        led.wait_ready()
        led.wait_connected()
        wait_equal(led)
        assert led.versions(led.leader, list(shown["keys"])) == {
            key: tuple(version) for key, version in shown["keys"].items()
        }
        quorum = led.client.get(f"{led.leader.url}/admin/quorum").json()
        assert quorum["write_quorum"] == shown["write_quorum"]
        for idempotency_key, (key, value, seq) in shown["retries"].items():
            assert led.put(key, value, **{"Idempotency-Key": idempotency_key}).json()["seq"] == seq
        led = promote(cluster, cluster.leader, members=urls)
        assert led.put("later", "x").status_code == 200
        wait_equal(led)
    finally:
        cluster.stop()


# --- nodes of two versions in one cluster ---------------------------------------------------------


@dataclass
class Writers:
    """Clients that retry each write until it is acknowledged, by whoever leads.

    Attributes:
        values: The last value of each key that was acknowledged.
        seqs: The position of each acknowledged write.
        times_s: When each was acknowledged.
        failures: What else was answered.
        pauses_s: The longest time without an acknowledged write, of each time that they worked.
    """

    urls: list[str]
    values: dict[str, str] = field(default_factory=dict)
    seqs: list[int] = field(default_factory=list)
    times_s: list[float] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    pauses_s: list[float] = field(default_factory=list)

    @contextlib.contextmanager
    def at_work(self):
        """Lets them write for as long as the block lasts."""
        stopped, before = threading.Event(), len(self.times_s)
        with ThreadPoolExecutor(WRITERS) as pool:
            futures = [
                pool.submit(self._run, f"load-{number}", stopped) for number in range(WRITERS)
            ]
            try:
                yield
            finally:
                stopped.set()
        for future in futures:
            future.result()
        times_s = sorted(self.times_s[before:])
        self.pauses_s.append(max(later - earlier for earlier, later in pairwise(times_s)))

    def _run(self, name, stopped):
        urls = cycle(self.urls)
        url = next(urls)
        with http_client(timeout_s=10) as client:
            while not stopped.wait(THINK_S):
                key, value = f"{name}-{len(self.seqs) % 50}", secrets.token_hex(8)
                while not self._write(client, f"{url}/kv/{key}", value):
                    url = next(urls)
                    stopped.wait(POLL_S)
                self.values[key] = value

    def _write(self, client, url, value):
        """Tries to write a value, which is its idempotency key as well."""
        try:
            answer = client.put(url, json={"value": value}, headers={"Idempotency-Key": value})
        except httpx.HTTPError as error:
            self.failures.append(repr(error))
            return False
        if answer.status_code != 200:
            self.failures.append(answer.text)
            return False
        self.times_s.append(time.monotonic())
        self.seqs.append(answer.json()["seq"])
        return True

    def wait_more(self):
        """Waits until more writes were acknowledged than a log holds."""
        goal = len(self.seqs) + 2 * LOG_ENTRIES
        wait_until(lambda: len(self.seqs) >= goal, "further writes are acknowledged")


def change_quorum(cluster):
    """Raises k and lowers it again, which takes an answer of each follower."""
    for k in (2, 1):
        answer = cluster.admin("quorum", write_quorum=k)
        assert (answer.status_code, answer.json()["write_quorum"]) == (200, k)


@pytest.mark.parametrize("commit", ["7f12491", "af77791e", "f160bd3e"])
def test_nodes_are_upgraded_one_at_a_time_under_load(commit, xprocess, tmp_path):
    """The leader comes last, after a promotion, and nothing else interrupts the writes.

    ``pytest -rP`` shows for how long that did.
    """
    log = {"LOG_ENTRIES": str(LOG_ENTRIES), "MAX_IN_FLIGHT": str(LOG_ENTRIES)}
    cluster = plan_cluster(xprocess, free_ports(3), 1, HERE / commit / "kv_app.zip", **log)
    old, new, other = cluster.nodes.values()
    for node in cluster.nodes.values():
        node.environment["DATA_DIR"] = str(tmp_path / node.name)
    writers = Writers([node.url for node in cluster.nodes.values()])

    def upgrade(node, led):
        node.stop()
        writers.wait_more()
        node.code = ROOT
        cluster.start(node.name)
        led.wait_connected()

    try:
        cluster.start(*cluster.nodes)
        cluster.wait_connected()
        with writers.at_work():
            upgrade(new, cluster)
            upgrade(other, cluster)
            change_quorum(cluster)
        assert not writers.failures
        wait_equal(cluster)

        with writers.at_work():
            writers.wait_more()
            led = promote(cluster, new)
            writers.wait_more()
        promotion_s = writers.pauses_s.pop()
        writers.failures.clear()
        writers.urls = [node.url for node in led.nodes.values()]  # the one that leads is the first
        with writers.at_work():
            # The old node is cut off for longer than the log reaches back: it gets the whole state.
            assert led.admin(f"links/{old.name}", state="down").status_code == 200
            writers.wait_more()
            assert led.admin(f"links/{old.name}", state="up").status_code == 200
            led.wait_connected()
            change_quorum(led)
        assert not writers.failures
        wait_equal(led)

        # The way back is open, too: the old node leads new ones again.
        led = promote(promote(cluster, old), new)
        with writers.at_work():
            upgrade(old, led)
        assert not writers.failures
        wait_equal(led)
        assert led.client.get(f"{old.url}/dump").json() == writers.values
        assert len(set(writers.seqs)) == len(writers.seqs)  # no retry became a second write
    finally:
        cluster.stop()
    sys.stdout.write(
        f"longest time without an acknowledged write: {promotion_s:.3f} s with the promotion, "
        f"{max(writers.pauses_s):.3f} s without\n"
    )
