"""Part ``growth``: how performance scales with followers, value size, connections and keys.

All clusters run at once and take turns, so that a machine that becomes slower meets all of them.
"""

import contextlib
import statistics
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import httpx
import psutil
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, LogLocator, NullLocator
from rich.table import Table

from orchestration.engines.kv.local import LocalKvCluster
from orchestration.report import charts as report_charts
from orchestration.report.chart_frame import add_note, frame
from orchestration.text import exact
from tests.bench.part import Bench
from tests.bench.store import require_replicas, run_store
from tests.bench.workload import fill, spread_puts, write_requests
from tests.bench.wrk import run_wrk

CHART = Path("docs/store/growth.png")
# A larger deviation from linear growth is highlighted.
MOST_OFF = 0.2


class Load(NamedTuple):
    """The load on the store. Each series varies one of these parameters."""

    followers: int = 5
    value_bytes: int = 16
    connections: int = 64
    keys: int = 1_000

    @property
    def write_quorum(self) -> int:
        """As many followers as make a majority with the leader."""
        return (self.followers + 1) // 2


AXES: Mapping[str, Sequence[int]] = {
    "followers": (1, 3, 5, 10, 15),
    "value_bytes": (16, 256, 4_096, 16_384, 65_536),
    "connections": (1, 4, 16, 64, 256),
    "keys": (1_000, 10_000, 100_000, 1_000_000),
}
TITLES = {
    "followers": "followers",
    "value_bytes": "bytes per value",
    "connections": "connections",
    "keys": "keys",
}


class Turn(NamedTuple):
    """One turn.

    Attributes:
        rate_per_s: writes per second.
        p50_ms: median latency.
        leader_us: processor time of the leader for each write.
        follower_us: that of each follower.
    """

    rate_per_s: float
    p50_ms: float
    leader_us: float
    follower_us: float

    @classmethod
    def median(cls, turns: Sequence[Turn]) -> Turn:
        return cls(*map(statistics.median, zip(*turns, strict=True)))


NAMES = {"leader_us": "CPU of the leader", "follower_us": "CPU of each follower"}
# What is drawn in each row, and in which colour.
FIGURES = {
    "Writes/s": {"rate_per_s": report_charts.BLUE},
    "p50 latency (ms)": {"p50_ms": report_charts.BLUE},
    "CPU per write (µs)": {
        "leader_us": report_charts.GREEN,
        "follower_us": report_charts.VERMILLION,
    },
}


def measure_growth(bench: Bench) -> None:
    """Prints a table for each axis, and draws them all."""
    loads = {load: None for axis in AXES for load in _loads(axis)}
    turns: dict[Load, list[Turn]] = defaultdict(list)
    with bench.fresh_folder() as folder, contextlib.ExitStack() as stack:
        clusters: dict[tuple[int, int], LocalKvCluster] = {}
        counted: dict[tuple[int, int], int] = defaultdict(int)
        for load in loads:
            where = load.followers, load.keys
            if where not in clusters:
                clusters[where] = stack.enter_context(_cluster(folder / str(len(clusters)), load))
        files = {load: _requests(folder, load) for load in loads}
        for number in range(bench.rounds + 1):
            for load in loads:
                where = load.followers, load.keys
                turn, succeeded = _take_turn(clusters[where], files[load], load, bench.seconds)
                counted[where] += succeeded
                # In the first round, nodes touch memory that no process has touched before.
                if number:
                    turns[load].append(turn)
        for where, cluster in clusters.items():
            require_replicas(cluster, counted[where])
    medians = {load: Turn.median(load_turns) for load, load_turns in turns.items()}
    for axis in AXES:
        _print_axis(bench, axis, medians)
    with report_charts.style():
        CHART.write_bytes(report_charts.to_png(draw(medians)))
    bench.console.print(f"Saved the chart to {CHART}.")


def _loads(axis: str) -> list[Load]:
    return [Load()._replace(**{axis: value}) for value in AXES[axis]]


@contextlib.contextmanager
def _cluster(folder: Path, load: Load) -> Iterator[LocalKvCluster]:
    """A cluster that holds all keys of a load."""
    with run_store(
        folder, followers=load.followers, write_quorum=load.write_quorum, is_durable=False
    ) as cluster:
        with httpx.Client(base_url=cluster.leader_url, timeout=30) as client:
            for batch in fill(load.keys):
                client.post("/kv", json=batch).raise_for_status()
        yield cluster


def _requests(folder: Path, load: Load) -> Path:
    """The writes of a load, over all keys."""
    name = f"puts-{load.keys}-{load.value_bytes}"
    return write_requests(folder / name, spread_puts(load.keys, load.value_bytes))


def _take_turn(
    cluster: LocalKvCluster, requests: Path, load: Load, seconds: int
) -> tuple[Turn, int]:
    """Loads a cluster; returns what was measured, and how many writes succeeded."""
    # The values of the turn before had another size: nodes get and return memory at first.
    warmup = run_wrk(cluster.leader_url, requests, connections=load.connections, duration_s=1)
    leader, *followers = [psutil.Process(node.process.pid) for node in cluster.nodes]
    before = _cpu_us(leader), sum(map(_cpu_us, followers))
    run = run_wrk(cluster.leader_url, requests, connections=load.connections, duration_s=seconds)
    writes = max(run.succeeded, 1)
    leader_us = (_cpu_us(leader) - before[0]) / writes
    follower_us = (sum(map(_cpu_us, followers)) - before[1]) / writes / len(followers)
    return Turn(
        run.rate_per_s, run.p50_ms, leader_us, follower_us
    ), warmup.succeeded + run.succeeded


def _cpu_us(process: psutil.Process) -> float:
    used = process.cpu_times()
    return (used.user + used.system) * 1e6


def _print_axis(bench: Bench, axis: str, medians: Mapping[Load, Turn]) -> None:
    """Its table, and whether cost grows along a straight line."""
    table = Table(title=f"Varying the number of {TITLES[axis]}, with {_rest(axis)}")
    cpu_columns = (
        "Leader CPU per write (µs)",
        "Follower CPU per write (µs)",
        "Total CPU vs. linear",
    )
    for column in (TITLES[axis].capitalize(), "Writes/s", "p50 (ms)", *cpu_columns):
        table.add_column(column, justify="right")
    loads = _loads(axis)
    turns = [medians[load] for load in loads]
    places = [getattr(load, axis) for load in loads]
    off = off_line(places, [_all_us(load, medians) for load in loads])
    for load, turn, share in zip(loads, turns, off, strict=True):
        table.add_row(
            f"{getattr(load, axis):,}",
            f"{turn.rate_per_s:,.0f}",
            f"{turn.p50_ms:.3f}",
            f"{turn.leader_us:.0f}",
            f"{turn.follower_us:.0f}",
            f"[red]{share:+.0%}[/]" if abs(share) > MOST_OFF else f"{share:+.0%}",
        )
    bench.console.print(table)


def _all_us(load: Load, medians: Mapping[Load, Turn]) -> float:
    """CPU time per write, summed over all nodes."""
    turn = medians[load]
    return turn.leader_us + load.followers * turn.follower_us


def _rest(axis: str) -> str:
    base = Load()
    return ", ".join(f"{getattr(base, other):,} {TITLES[other]}" for other in AXES if other != axis)


def off_line(at: Sequence[float], values: Sequence[float]) -> list[float]:
    """The relative deviation of each value from the line between the first and the last."""
    rise = (values[-1] - values[0]) / (at[-1] - at[0])
    return [
        value / (values[0] + rise * (place - at[0])) - 1
        for place, value in zip(at, values, strict=True)
    ]


def draw(medians: Mapping[Load, Turn]) -> Figure:
    """Return the chart: one column per axis, and one row per metric with a shared scale."""
    figure = report_charts.new_figure(5.2)
    grid = figure.add_gridspec(3, len(AXES))
    for row, (title, lines) in enumerate(FIGURES.items()):
        first: Axes | None = None
        for column, axis in enumerate(AXES):
            axes = figure.add_subplot(grid[row, column], sharey=first)
            first = first or axes
            _draw_lines(axes, axis, lines, medians)
            is_last = row == len(FIGURES) - 1
            axes.tick_params(labelleft=axes is first, labelbottom=is_last, labelsize=8)
            axes.tick_params(axis="x", labelrotation=45)
            if axes is first:
                axes.set_ylabel(title, size=9)
            if is_last:
                axes.set_xlabel(TITLES[axis].capitalize(), size=9)
    figure.align_labels()
    add_note(figure.axes[0], "All scales are logarithmic.")
    frame(
        figure,
        title="How the built-in store scales",
        finding="Each column varies one parameter. The leader and k followers form a majority.",
        caption=[f"Baseline: {_rest('')}.", "In-memory writes from wrk in a closed loop."],
    )
    return figure


def _draw_lines(
    axes: Axes, axis: str, lines: Mapping[str, str], medians: Mapping[Load, Turn]
) -> None:
    """Draw metrics along an axis, on logarithmic scales."""
    loads = _loads(axis)
    places = [getattr(load, axis) for load in loads]
    for field, colour in lines.items():
        values = [getattr(medians[load], field) for load in loads]
        axes.plot(
            places, values, marker="o", markersize=5, lw=2, color=colour, label=NAMES.get(field)
        )
    axes.set_xscale("log")
    axes.set_yscale("log")
    size = 1_024 if axis == "value_bytes" else 1_000
    axes.set_xticks(places, [_short(place, size) for place in places])
    axes.yaxis.set_major_locator(LogLocator(10, subs=(1.0, 2.0, 5.0)))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: exact(value)))
    for each in (axes.xaxis, axes.yaxis):
        each.set_minor_locator(NullLocator())


def _short(number: int, size: int) -> str:
    """A number of few characters: 10k, 1M."""
    for power, unit in ((2, "M"), (1, "k")):
        if number >= size**power:
            return f"{number // size**power}{unit}"
    return str(number)
