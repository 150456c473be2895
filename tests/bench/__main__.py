"""Benchmark the built-in store, its storage engine and the load generator.

Absolute results apply only to the machine that measured them. Ratios between candidates are more
likely to hold on other machines.
"""

import argparse
import signal
from collections.abc import Callable, Mapping, Sequence
from types import FrameType
from typing import NamedTuple, NoReturn

from rich.console import Console

from orchestration.errors import QuorumeterError
from orchestration.system.processes import no_child_left
from orchestration.text import series
from tests.bench.against import COMPARABLE_PARTS, measure_against
from tests.bench.damage import measure_damage
from tests.bench.drivers import measure_drivers
from tests.bench.durability import measure_durability
from tests.bench.failover import measure_failover
from tests.bench.generator import measure_generator
from tests.bench.growth import measure_growth
from tests.bench.histories import measure_histories
from tests.bench.part import Bench, describe_machine, disk_folder, require
from tests.bench.peers import measure_peers
from tests.bench.predictions import DELAYED_ENGINES, measure_links, measure_theory
from tests.bench.reads import measure_reads
from tests.bench.recorder import measure_recorder
from tests.bench.saturate import measure_saturate
from tests.bench.scale.measure import measure_scale
from tests.bench.scale.routes import measure_routes
from tests.bench.speed import measure_speed, measure_start
from tests.bench.storage import measure_storage
from tests.bench.store import why_unavailable
from tests.bench.tree import find_commit
from tests.bench.versus import measure_etcd, measure_redis

LEAST_ROUNDS = 3
# --against computes confidence intervals, which need more rounds than a median does. Each of its
# rounds also applies five loads, so the measurements are shorter.
ROUNDS, SECONDS = 5, 4
ROUNDS_AGAINST, SECONDS_AGAINST = 10, 2
AGAINST_PROGRAMS = ("git", "wrk")
# The shell's convention for a program that was stopped by Ctrl-C.
EXIT_STOPPED = 130


class Part(NamedTuple):
    """One part of the benchmark.

    Attributes:
        measure: Runs the measurement and prints the results.
        programs: The external programs that it requires.
        engines: The database engines that it measures. At least one of them must be installed.
    """

    measure: Callable[[Bench], None]
    programs: tuple[str, ...] = ()
    engines: tuple[str, ...] = ()

    def missing_engines(self) -> str:
        """Return why none of the engines can start, or an empty string if the part can run."""
        reasons = [why_unavailable(engine) for engine in self.engines]
        return " ".join(reasons) if all(reasons) else ""


def measure_commands_and_routes(bench: Bench) -> None:
    measure_scale(bench)
    measure_routes(bench)


PARTS = {
    "start": Part(measure_start),
    "speed": Part(measure_speed, ("wrk",)),
    "reads": Part(measure_reads, ("wrk",)),
    "growth": Part(measure_growth, ("wrk",)),
    "failover": Part(measure_failover),
    "etcd": Part(measure_etcd, ("wrk",), ("etcd",)),
    "redis": Part(measure_redis, ("wrk",), ("redis",)),
    "durability": Part(measure_durability, ("strace",)),
    "storage": Part(measure_storage),
    "damage": Part(measure_damage),
    "generator": Part(measure_generator, ("wrk",)),
    "drivers": Part(measure_drivers, ("wrk",)),
    "peers": Part(measure_peers, ("wrk",)),
    "recorder": Part(measure_recorder),
    "theory": Part(measure_theory),
    "links": Part(measure_links, engines=DELAYED_ENGINES),
    "saturate": Part(measure_saturate, ("wrk",)),
    "histories": Part(measure_histories),
    "scale": Part(measure_commands_and_routes),
}


def main() -> None:
    """Run the selected parts in order, or compare the working tree with a revision."""
    options = parse_options()
    console = Console(width=100)
    parts = {} if options.against else select_parts(options.parts, console)
    programs = {program: None for part in parts.values() for program in part.programs}
    require(AGAINST_PROGRAMS if options.against else programs)
    if options.against:
        find_commit(options.against)
    signal.signal(signal.SIGTERM, _stop_like_ctrl_c)
    try:
        with disk_folder() as folder, no_child_left():
            bench = Bench(console, folder, options.rounds, options.seconds)
            describe(bench)
            if options.against:
                measure_against(bench, options.against, options.parts or COMPARABLE_PARTS)
            else:
                run_parts(parts, bench)
    except QuorumeterError as problem:
        raise SystemExit(str(problem)) from problem
    except KeyboardInterrupt:
        console.print("The benchmark was interrupted. All of its processes have been stopped.")
        raise SystemExit(EXIT_STOPPED) from None


def select_parts(requested: Sequence[str] | None, console: Console) -> dict[str, Part]:
    """Return the requested parts, or by default all parts whose database servers are installed.

    Raises:
        SystemExit: A requested part needs a server that is not installed.
    """
    selected = {}
    for name in requested or PARTS:
        if not (reason := PARTS[name].missing_engines()):
            selected[name] = PARTS[name]
        elif requested:
            raise SystemExit(f"Cannot run the part {name}. {reason}")
        else:
            console.print(f"Skipping the part {name}. {reason}", markup=False)
    return selected


def describe(bench: Bench) -> None:
    bench.console.print(f"Machine: {describe_machine(bench.folder)}")
    bench.console.print(
        f"Unless stated otherwise, results are medians of {bench.rounds} rounds of "
        f"{bench.seconds} s."
    )


def run_parts(parts: Mapping[str, Part], bench: Bench) -> None:
    for name, part in parts.items():
        bench.console.rule(name)
        part.measure(bench)


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="nox -s bench --", description=__doc__)
    parser.add_argument(
        "--rounds",
        type=_rounds,
        help="how many times to measure each candidate "
        f"(default: {ROUNDS}, or {ROUNDS_AGAINST} with --against)",
    )
    parser.add_argument(
        "--seconds",
        type=_seconds,
        help="the duration of each measurement "
        f"(default: {SECONDS}, or {SECONDS_AGAINST} with --against)",
    )
    parser.add_argument(
        "--against", metavar="REV", help="compare the working tree with this Git revision"
    )
    parser.add_argument(
        "--parts",
        type=_part_names,
        help=f"a comma-separated list of the parts to run (default: all): {', '.join(PARTS)}; "
        f"with --against: {', '.join(COMPARABLE_PARTS)}",
    )
    return parser


def parse_options() -> argparse.Namespace:
    parser = make_parser()
    options = parser.parse_args()
    is_against = options.against is not None
    if is_against and set(options.parts or ()).difference(COMPARABLE_PARTS):
        parser.error(f"--against compares only the parts {series(COMPARABLE_PARTS)}.")
    options.rounds = options.rounds or (ROUNDS_AGAINST if is_against else ROUNDS)
    options.seconds = options.seconds or (SECONDS_AGAINST if is_against else SECONDS)
    return options


def _part_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := [repr(name) for name in names if name not in PARTS]:
        raise argparse.ArgumentTypeError(
            f"There is no part named {series(unknown, 'or')}. Choose from: {', '.join(PARTS)}."
        )
    return names


def _rounds(text: str) -> int:
    if not text.isdecimal() or int(text) < LEAST_ROUNDS:
        raise argparse.ArgumentTypeError(
            f"The value must be a whole number of at least {LEAST_ROUNDS}, to compute a median."
        )
    return int(text)


def _seconds(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError("The value must be a whole number of at least 1.")
    return int(text)


def _stop_like_ctrl_c(_signal: int, _frame: FrameType | None) -> NoReturn:
    raise KeyboardInterrupt


if __name__ == "__main__":
    main()
