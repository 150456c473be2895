"""Runs the store's real code in simulated clusters, and checks its guarantees.

Each run is one cluster in one thread, with a simulated clock, network and disks. Its seed
determines every event: writes, retries, linearizable reads, promotions, crashes, disk losses,
partitions and write quorum changes. A run that violates a guarantee prints its seed, and ``--replay
SEED`` shows its events.
"""

import logging
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from itertools import islice

from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.simulation.cluster import Cluster

STEPS = 200
RUNS = 20_000
SHORT_S = 60.0
PER_TASK = 20
TRACE_LINES = 60
# It determines the iteration order of sets of strings, on which a run depends.
HASH_SEED = "0"


def simulate(seed: int) -> tuple[str, dict[str, int]]:
    """Runs a cluster, and returns its violation, if any, and its event counts."""
    logging.disable(logging.CRITICAL)
    cluster = Cluster(seed)
    try:
        cluster.run(STEPS)
    except Exception as error:  # noqa: BLE001  whatever it is, it is a find
        return f"{type(error).__name__}: {error}", cluster.counts
    return "", cluster.counts


def simulate_some(seeds: list[int]) -> list[tuple[int, str, dict[str, int]]]:
    """Runs some clusters, one after the other."""
    return [(seed, *simulate(seed)) for seed in seeds]


def campaign(stage: Stage) -> str:
    """Runs many clusters, or shows one."""
    if stage.options.replay is not None:
        return replay(stage, stage.options.replay)
    deadline_s = time.monotonic() + SHORT_S if stage.options.short else None
    runs = stage.options.runs
    violations: list[str] = []
    totals: Counter[str] = Counter()
    with ProcessPoolExecutor(stage.options.processes) as pool:
        for outcome in results(pool, seeds_from(stage.options.seed), runs, deadline_s):
            for seed, violation, counts in outcome:
                totals.update(counts, runs=1)
                if violation:
                    violations.append(f"--replay {seed}: {violation}")
                    stage.console.print(violations[-1], markup=False)
            if len(violations) >= stage.options.most:
                pool.shutdown(cancel_futures=True)
                break
    summary = ", ".join(f"{totals[name]:,} {name}" for name in sorted(totals))
    if violations:
        raise Violation(
            f"{len(violations)} of {totals['runs']} runs broke a promise ({summary}).", violations
        )
    return f"no promise broken in {totals['runs']:,} runs of {STEPS} steps ({summary})."


def seeds_from(first: int) -> Iterator[list[int]]:
    """Yields lists of seeds, for ever."""
    while True:
        yield list(range(first, first + PER_TASK))
        first += PER_TASK


def results(
    pool: ProcessPoolExecutor, seeds: Iterator[list[int]], runs: int, deadline_s: float | None
) -> Iterator[list[tuple[int, str, dict[str, int]]]]:
    """Yields the results of runs in seed order, until the run count or time limit is reached."""
    width = 2 * (os.cpu_count() or 1)
    left = max(1, runs // PER_TASK)
    while left > 0 and (deadline_s is None or time.monotonic() < deadline_s):
        some = list(islice(seeds, min(width, left)))
        left -= len(some)
        yield from pool.map(simulate_some, some)


def replay(stage: Stage, seed: int) -> str:
    """Runs one cluster and shows what happened."""
    if stage.options.verbose:
        logging.basicConfig(level=logging.INFO, format="          %(name)s: %(message)s")
    cluster = Cluster(seed)
    stage.say(f"{cluster.shape}")
    try:
        cluster.run(STEPS)
    except Exception as error:
        raise Violation(f"{type(error).__name__}: {error}", cluster.trace[-TRACE_LINES:]) from error
    return f"seed {seed} breaks no promise ({cluster.counts})."


def main() -> None:
    """Runs the campaign."""
    parser = parser_of("simulate", __doc__ or "")
    parser.add_argument("--replay", type=int, metavar="SEED", help="show the run of one seed")
    parser.add_argument("--verbose", action="store_true", help="with what the nodes log")
    parser.add_argument("--runs", type=int, default=RUNS, help=f"how many ({RUNS})")
    parser.add_argument("--most", type=int, default=5, help="stop after so many finds (5)")
    parser.add_argument("--processes", type=int, default=os.cpu_count(), help="side by side")
    if os.environ.get("PYTHONHASHSEED") != HASH_SEED:
        environment = {**os.environ, "PYTHONHASHSEED": HASH_SEED}
        command = [sys.executable, "-m", "tests.campaigns.simulate", *sys.argv[1:]]
        sys.exit(subprocess.run(command, env=environment, check=False).returncode)
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
