"""Sends a follower a snapshot while its leader writes as fast as it can.

Measures the memory use and event loop latency of both nodes. Also finds the highest write rate and
the shortest log with which the follower becomes a voter again in time.
"""

import json
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.campaigns import timed_node
from tests.campaigns.campaign import Stage, Violation
from tests.campaigns.memory import MIB, MemorySampler
from tests.campaigns.nodes import Cluster, Node, wait_until

VALUE_BYTES = 100
RATE_PER_S = 20_000
SPARE_MIB = 100
TURN_LIMIT_MS = 50.0
COUNTS_AGAIN_LIMIT_S = 120.0
# A disk may stall briefly while 20,000 writes/s fill the log. A client waits this long for a
# response.
HELD_UP_LIMIT_S = 5.0
STEADY_S = 2.0
SAMPLE_S = 0.05
TIMED = (str(Path(timed_node.__file__)),)
# Tried in order until a follower fails to catch up in time: first increasing rates with the default
# log (the last ones exceed what a leader can write), then shorter logs.
RATES_PER_S = (5_000, 10_000, 15_000, 30_000)
LOG_RATE_PER_S, LOGS = 5_000, (50_000, 25_000, 12_500, 6_000, 3_000, 1_500, 750)


@dataclass(frozen=True, slots=True)
class Form:
    """The size of the test.

    Attributes:
        keys: The number of keys in the store.
        log_mib: The log's size limit.
    """

    keys: int
    log_mib: int


@dataclass(frozen=True, slots=True)
class Cost:
    """A node's resource use.

    Attributes:
        peak_mib: Peak resident memory.
        turns: Its event loop iterations, as ``timed_node`` reports them.
    """

    peak_mib: float
    turns: dict[str, Any]

    def __str__(self) -> str:
        turns = self.turns
        return (
            f"{self.peak_mib:.0f} MiB at most; {turns['turns']:,.0f} turns, of which none used "
            f"more than {turns['cpu_max_ms']:.1f} ms ({turns.get('where', '')}); wall p99.9 "
            f"{turns['wall_p999_ms']:.1f} and at most {turns['wall_max_ms']:.1f} ms"
        )


class Watch:
    """Measures a node's resource use from now until ``cost`` is called."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._sampler = MemorySampler([node], SAMPLE_S)
        self._sampler.__enter__()
        self._start_s = time.monotonic()
        self._turns()

    def cost(self) -> Cost:
        """Ends the watch."""
        turns = self._turns()
        self._sampler.__exit__(None, None, None)
        return Cost(self._sampler.peak_bytes(self._node, self._start_s) / MIB, turns)

    def _turns(self) -> dict[str, Any]:
        """Returns the node's report on its loop iterations since the previous report."""
        return _ask(self._node, signal.SIGURG, "TURNS_FILE")


def _ask(node: Node, number: signal.Signals, variable: str) -> dict[str, Any]:
    """Signals a timed node, and returns the line that it appends to a file."""
    path = Path(node.environment[variable])

    def lines() -> list[str]:
        return path.read_text(encoding="utf-8").splitlines() if path.exists() else []

    before = len(lines())
    node.process.send_signal(number)
    wait_until(lambda: len(lines()) > before, f"{node.name} adds a line to {path.name}")
    return dict(json.loads(lines()[-1]))


class OwnWrites:
    """Writes that a timed leader generates itself, faster than any client could.

    Attributes:
        rate_per_s: The achieved rate, set once stopped. A busy leader may miss the target.
    """

    def __init__(self, leader: Node) -> None:
        self._leader = leader
        self.rate_per_s = 0.0
        leader.process.send_signal(signal.SIGUSR2)

    def stop(self) -> str:
        """Stops the writes and returns a summary.

        Raises:
            Violation: The leader accepted no writes for too long.
        """
        report = _ask(self._leader, signal.SIGUSR2, "WRITES_FILE")
        held_up_s = report["held_up_s"]
        if held_up_s > HELD_UP_LIMIT_S:
            raise Violation(
                f"No write was taken for {held_up_s:.1f} s, though none waits for a follower."
            )
        self.rate_per_s = report["written"] / report["seconds"]
        return f"the leader wrote {self.rate_per_s:,.0f} entries/s, {held_up_s:.1f} s late at most"


@contextmanager
def timed_pair(
    stage: Stage,
    name: str,
    form: Form,
    load: Callable[[str], None],
    rate_per_s: int = RATE_PER_S,
    *,
    is_durable: bool = True,
    **settings: str,
) -> Iterator[Cluster]:
    """A leader and a follower that hold all keys and time their loop iterations."""
    with Cluster(stage, name, 1, 0, program=TIMED, is_durable=is_durable, **settings) as cluster:
        for node in cluster.nodes:
            node.environment["TURNS_FILE"] = str(node.folder / "turns.jsonl")
        cluster.leader.environment |= {
            "WRITES_FILE": str(cluster.leader.folder / "writes.jsonl"),
            "WRITES_PER_S": str(rate_per_s),
            "WRITES_KEYS": str(form.keys),
            "WRITES_BYTES": str(VALUE_BYTES),
        }
        cluster.start()
        cluster.wait_counting()
        load(cluster.leader.url)
        cluster.wait_converged()
        yield cluster


def lose_data(cluster: Cluster) -> None:
    """Ends the follower, and starts it without its data."""
    (victim,) = cluster.followers
    cluster.kill(victim)
    if victim.data.exists():
        cluster.wipe(victim)
    cluster.start(victim)


def wait_until_voter(cluster: Cluster) -> tuple[float, bool]:
    """Waits for the follower, which must be running, to become a voter again.

    Returns:
        The seconds that this took, and whether that was within the limit.
    """
    (follower,) = cluster.followers
    began_s = time.monotonic()
    while (took_s := time.monotonic() - began_s) < COUNTS_AGAIN_LIMIT_S:
        link = cluster.links()["links"][follower.name]
        follower.check_alive()
        if link["connected"] and not link["learner"]:
            return took_s, True
        time.sleep(SAMPLE_S)
    return took_s, False


def costs_beside_writes(
    stage: Stage, form: Form, load: Callable[[str], None], *, is_durable: bool
) -> list[str]:
    """Wipes a follower, first while idle and then under load, and returns exceeded limits."""
    kind = "on disk" if is_durable else "in memory"
    stage.say(f"[bold]A leader and a follower {kind}[/], {form.keys:,} keys")
    log = {"LOG_BYTES": str(form.log_mib * MIB)}
    costs: list[list[Cost]] = []
    wrong: list[str] = []
    with timed_pair(stage, f"both {kind}", form, load, is_durable=is_durable, **log) as cluster:
        for is_beside in (False, True):
            writes = OwnWrites(cluster.leader) if is_beside else None
            time.sleep(STEADY_S)
            leader = Watch(cluster.leader)
            lose_data(cluster)
            watches = [leader, *map(Watch, cluster.followers)]
            took_s, is_back = wait_until_voter(cluster)
            if not is_back:
                wrong.append(f"did not count within {took_s:.0f} s")
            time.sleep(STEADY_S)
            costs.append([watch.cost() for watch in watches])
            written = f"; {writes.stop()}" if writes else ""
            stage.say(f"  counted again after {took_s:.1f} s{written}")
        cluster.wait_converged()
        cluster.check_logs()
    for name, alone, beside in zip(("leader", "follower"), *costs, strict=True):
        stage.say(f"  {name}: with the state alone {alone}")
        stage.say(f"  {name}: with writes beside it {beside}")
        limit_mib = alone.peak_mib + 2 * form.log_mib + SPARE_MIB
        if beside.peak_mib > limit_mib:
            wrong.append(f"{name}: {beside.peak_mib:.0f} MiB of memory, {limit_mib:.0f} at most")
        if beside.turns["cpu_max_ms"] > TURN_LIMIT_MS:
            wrong.append(f"{name}: a turn of {beside.turns['cpu_max_ms']:.1f} ms of processor time")
    return wrong


def find_limits(stage: Stage, form: Form, load: Callable[[str], None]) -> str:
    """Finds the highest rate and shortest log with which a wiped follower catches up in time."""

    def try_catch_up(rate_per_s: int, log: dict[str, str]) -> tuple[float, bool]:
        """Returns the entries written per second, and whether the follower caught up in time."""
        name = f"{rate_per_s} {log.get('LOG_ENTRIES', '')}"
        with timed_pair(stage, name, form, load, rate_per_s, **log) as cluster:
            writes = OwnWrites(cluster.leader)
            time.sleep(STEADY_S)
            lose_data(cluster)
            took_s, is_back = wait_until_voter(cluster)
            written = writes.stop()
        lasts = f", a log of {log['LOG_ENTRIES']} entries" if log else ""
        stage.say(f"  {'after' if is_back else 'not within'} {took_s:.1f} s; {written}{lasts}")
        return writes.rate_per_s, is_back

    stage.say(f"[bold]Up to which rate[/] a follower of {form.keys:,} keys catches up")
    highest = 0.0
    for rate_per_s in RATES_PER_S:
        written_per_s, is_back = try_catch_up(rate_per_s, {})
        if not is_back:
            break
        highest = max(highest, written_per_s)
    stage.say(f"[bold]With how short a log[/] at {LOG_RATE_PER_S:,} entries/s")
    shortest_s = 0.0
    for entries in LOGS:
        log = {"LOG_ENTRIES": str(entries), "MAX_IN_FLIGHT": str(entries)}
        written_per_s, is_back = try_catch_up(LOG_RATE_PER_S, log)
        if not is_back:
            break
        shortest_s = entries / written_per_s
    return f"up to {highest:,.0f} entries/s, or with a log that lasts for {shortest_s:.1f} s"
