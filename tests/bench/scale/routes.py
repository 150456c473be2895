"""Times each route of the store, each command on its cluster, and its recovery, as keys are added.

The cluster is one that a user would start: three durable nodes, from ``quorumeter up``.
"""

import contextlib
import random
import shutil
import statistics
import string
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import NamedTuple

import httpx
import msgspec
import psutil

from orchestration.system.polling import wait_until
from orchestration.text import fixed
from tests.bench.part import Bench, new_table
from tests.bench.tree import ROOT, Tree

SIZES = (10_000, 100_000, 1_000_000)
BATCH_OPERATIONS = 1_000
NODES = ("leader", "follower1", "follower2")
TIMEOUT_S = 300.0
PING_EVERY_S = 0.005
MS_PER_S = 1_000
KIB_PER_MIB = 1_024
# A promotion waits this long for a node's response.
MAX_PAUSE_MS = 1_000
MAX_MEMORY_RATIO = 1.5

FILL = "Write all keys"
RESTART = "Kill all nodes; `up`, until a write succeeds"
RUNNING_MEMORY = "Peak memory while running (MiB)"
RESTART_MEMORY = "Peak memory of the restart (MiB)"
PAUSE = "Longest pause of the leader (ms)"


class Route(NamedTuple):
    method: str
    path: str
    body: object = None


ROUTES = (
    Route("PUT", "/kv/{key}", {"value": "hello"}),
    Route("GET", "/kv/{key}"),
    Route("GET", "/kv/{key}?consistency=linearizable"),
    Route("DELETE", "/kv/{key}"),
    Route("POST", "/kv", {"operations": [{"op": "put", "key": "greeting", "value": "hello"}]}),
    Route("GET", "/health"),
    Route("GET", "/ready"),
    Route("GET", "/metrics"),
    Route("GET", "/docs"),
    Route("GET", "/openapi.json"),
    Route("GET", "/dump"),
    Route("GET", "/digest"),
    Route("GET", "/digest?bucket=7"),
    Route("GET", "/admin/status"),
    Route("GET", "/admin/quorum"),
    Route("POST", "/admin/quorum", {"write_quorum": 1}),
    Route("GET", "/admin/waits"),
    Route("GET", "/admin/delays"),
    Route("POST", "/admin/delays", {"min_delay_ms": 0, "max_delay_ms": 0}),
    Route("GET", "/admin/links"),
    Route("POST", "/admin/links/{node_id}", {"state": "up"}),
    Route("GET", "/admin/digests"),
    Route("GET", "/admin/replica-status"),
    Route("POST", "/admin/promote", {"dry_run": True}),
    Route("POST", "/admin/isolation", {"isolated": False}),
    Route("POST", "/admin/disk", {"sync_delay_ms": 0}),
)


class Store:
    """A background cluster that is recorded in a folder of its own."""

    def __init__(self, folder: Path, http: httpx.Client) -> None:
        self.data_dir = folder / "data"
        self._folder = folder
        self._http = http

    def run(self, arguments: str) -> None:
        """Run a command of ``quorumeter``; exit if it fails."""
        environment = Tree("", (ROOT,)).environment()
        done = subprocess.run(
            [sys.executable, "-m", "orchestration", *arguments.split()],
            cwd=self._folder,
            env={**environment, "QUORUMETER_STATE_DIR": str(self._folder / "state")},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise SystemExit(
                f"quorumeter {arguments} exited with code {done.returncode}:\n"
                f"{done.stdout}{done.stderr}"
            )

    def up(self) -> None:
        self.run(f"up --followers 2 --k 1 --delay 0:0 --data-dir {self.data_dir.name}")

    def processes(self) -> dict[str, psutil.Process]:
        """Return the running nodes, by name."""
        found = {}
        for process in psutil.process_iter(["environ"]):
            data_dir = Path((process.info["environ"] or {}).get("DATA_DIR", ""))
            if data_dir.parent == self.data_dir:
                found[data_dir.name] = process
        return found

    def url_of(self, name: str) -> str:
        return f"http://127.0.0.1:{self.processes()[name].environ()['PORT']}"

    def peak_mib(self) -> float:
        """Return the highest peak memory of any node."""
        statuses = [Path(f"/proc/{node.pid}/status") for node in self.processes().values()]
        peaks = [status.read_text().partition("VmHWM:")[2].split()[0] for status in statuses]
        return max(map(int, peaks)) / KIB_PER_MIB

    def send(self, url: str, route: Route) -> None:
        """Send a request, and read its response as fast as possible."""
        path = route.path.format(key="greeting", node_id=NODES[1])
        body = None if route.body is None else msgspec.json.encode(route.body)
        with self._http.stream(route.method, url + path, content=body) as response:
            response.raise_for_status()
            for _ in response.iter_raw():
                pass

    def wait_ready(self, name: str) -> None:
        url = self.url_of(name)
        wait_until(lambda: self._http.get(f"{url}/ready").is_success, f"{name} is late", TIMEOUT_S)

    def longest_pause_ms(self, url: str, work: Callable[[], object]) -> float:
        """Do some work, and return the longest time that a node took to respond meanwhile."""
        longest_s = 0.0
        with ThreadPoolExecutor(1) as thread:
            working = thread.submit(work)
            while not wait([working], PING_EVERY_S).done:
                longest_s = max(longest_s, seconds_of(self.send, url, Route("GET", "/health")))
            working.result()
        return longest_s * MS_PER_S


def measure_routes(bench: Bench, sizes: Sequence[int] = SIZES) -> None:
    """Print a table with one column per size, and the targets at the largest size."""
    columns = []
    for keys in sizes:
        with bench.fresh_folder() as folder, _store_in(folder) as store:
            columns.append(_measure(store, keys, bench.rounds))
    title = "Three durable nodes: elapsed time in ms, by number of keys"
    table = new_table(title, "Route or command", *(f"{keys:,}" for keys in sizes))
    for name in columns[0]:
        table.add_row(name, *(fixed(column[name], 1) for column in columns))
    bench.console.print(table)
    last = columns[-1]
    bench.print_maximum("Time of a restart, relative to writing", last[RESTART] / last[FILL], 1)
    memory_ratio = last[RESTART_MEMORY] / last[RUNNING_MEMORY]
    bench.print_maximum("Memory of a restart, relative to running", memory_ratio, MAX_MEMORY_RATIO)
    bench.print_maximum(PAUSE, last[PAUSE], MAX_PAUSE_MS, decimals=0)


@contextlib.contextmanager
def _store_in(folder: Path) -> Iterator[Store]:
    with httpx.Client(timeout=TIMEOUT_S, trust_env=False) as http:
        store = Store(folder, http)
        try:
            store.up()
            yield store
        finally:
            store.run("down")


def _measure(store: Store, keys: int, rounds: int) -> dict[str, float]:
    figures: dict[str, float] = {}

    def note(name: str, work: Callable[[], object], times: int = 1) -> None:
        figures[name] = statistics.median(seconds_of(work) for _ in range(times)) * MS_PER_S

    def note_routes() -> None:
        for route in ROUTES:
            note(f"{route.method} {route.path}", partial(store.send, url, route), rounds)

    def restart() -> None:
        store.up()
        store.send(url, ROUTES[0])

    def replace_follower() -> None:
        store.run(f"node start {NODES[2]}")
        store.wait_ready(NODES[2])

    url = store.url_of(NODES[0])
    figures[FILL] = sum(seconds_of(store.send, url, each) for each in _batches(keys)) * MS_PER_S
    running_mib = store.peak_mib()
    _kill_all(store)
    note(RESTART, restart)
    for name in NODES:
        store.wait_ready(name)
    restart_mib = store.peak_mib()
    pauses_ms = [store.longest_pause_ms(url, note_routes)]
    for command in ("status", "parity", "failover --dry-run", f"node kill {NODES[2]}"):
        note(f"`{command}`", partial(store.run, command))
    shutil.rmtree(store.data_dir / NODES[2])
    replace = partial(note, "`node start` with an empty disk, until ready", replace_follower)
    pauses_ms.append(store.longest_pause_ms(url, replace))
    note("`failover`", partial(store.run, f"failover --to {NODES[1]} --yes"))
    store.wait_ready(NODES[0])
    store.run(f"node kill {NODES[1]}")
    note("`watch --once --after 1s`", partial(store.run, "watch --once --after 1s"))
    note("`down`", partial(store.run, "down"))
    return figures | {
        PAUSE: max(pauses_ms),
        RUNNING_MEMORY: running_mib,
        RESTART_MEMORY: restart_mib,
    }


def _batches(keys: int) -> Iterator[Route]:
    """Yield writes of distinct keys in random order, with values of 10 to 100 characters."""
    source = random.Random(keys)
    letters = "".join(source.choices(string.ascii_letters, k=1_000))
    numbers = source.sample(range(100 * keys), keys)
    for first in range(0, keys, BATCH_OPERATIONS):
        operations = [
            {"op": "put", "key": f"user/{n}", "value": letters[n % 900 :][: 10 + n % 91]}
            for n in numbers[first : first + BATCH_OPERATIONS]
        ]
        yield Route("POST", "/kv", {"operations": operations})


def _kill_all(store: Store) -> None:
    for process in store.processes().values():
        process.kill()
    wait_until(lambda: not store.processes(), "the nodes have not exited", TIMEOUT_S)
    store.run("down")


def seconds_of(work: Callable[..., object], *arguments: object) -> float:
    began_s = time.perf_counter()
    work(*arguments)
    return time.perf_counter() - began_s
