"""Checks the data loss and downtime that ``quorumeter drill`` reports against ground truth.

Each failover cuts the replication link of a PostgreSQL primary, kills the primary, and promotes its
standby. The lost writes must be exactly the rows that only the old primary has, except for the few
whose response never arrived. The downtime must be within 0.25 s of what a separate prober saw.
Half of the failovers have an asynchronous standby, and half have ANY 1 and must lose nothing.
"""

import io
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from orchestration.system import processes
from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.stock_postgres import failovers, reported_lost, running_chain, unanswered
from tests.orchestration.engines.runbooks.stock import SECRET

FAILOVERS, SHORT_FAILOVERS = 20, 2
CUT_S, DEAD_S = (0.3, 1.2), (0.1, 1.5)
TOLERANCE_S = 0.25
# The primary can commit one write per connection without responding.
MAX_UNANSWERED = 12
HEADING = (
    "  #  standby  address     cut s  dead s   lost: true  reported   "
    "downtime s: true  reported   error"
)


class Failover(NamedTuple):
    """The primary runs without its link for ``cut_s``, and is dead for ``dead_s`` unreplaced."""

    is_synchronous: bool
    is_multi_host: bool
    cut_s: float
    dead_s: float


class Result(NamedTuple):
    """What happened in a failover, what the drill reported, and each way in which they differ."""

    lost: int
    reported_lost: int
    downtime_s: float
    reported_downtime_s: float
    misses: list[str]

    @property
    def error_s(self) -> float:
        return self.reported_downtime_s - self.downtime_s


@contextmanager
def running_prober(address: str, log: Path) -> Iterator[Callable[[], list[float]]]:
    """Yields a function that returns the times of the prober's acknowledgments."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("drill_prober.py")), address]
    prober = processes.spawn(command, os.environ | {"PGPASSWORD": SECRET}, log)
    try:
        yield lambda: [*map(float, log.read_text().split("\n")[:-1])]
    finally:
        prober.kill()
        prober.wait()


def try_failover(folder: Path, failover: Failover) -> Result:
    with running_chain(folder) as servers:
        servers.query(0, "CREATE TABLE prober (at timestamptz)")
        if failover.is_synchronous:
            servers.make_synchronous()
        address = servers.multi_host_address if failover.is_multi_host else servers.address
        with servers.drill(address) as drill:
            with running_prober(address, folder / "prober.log") as probed:
                wait_for(probed, "the prober's first write")
                servers.wait_for_replication(drill)
                servers.links[1].cut()
                time.sleep(failover.cut_s)
                servers.crash(0)
                time.sleep(failover.dead_s)
                servers.promote_standby(1)
                promoted_s = time.monotonic()
                drill.wait_for_writes(10)
                wait_for(lambda: probed()[-1] > promoted_s, "the prober's recovery")
                downtime_s = max(later - earlier for earlier, later in pairwise(probed()))
            new_rows = servers.rows(1, drill.table)
            exit_code = drill.finish()
            # Not earlier, because a list of hosts would lead to it again.
            servers.boot(0)
            only_old = servers.rows(0, drill.table) - new_rows
            lost, summary = only_old - unanswered(drill), drill.summary
            outages = failovers(drill)
            reported_s = sum(outage["downtime_s"] for outage in outages)
            expectations = {
                f"it reported {len(outages)} failovers": len(outages) == 1,
                f"it was wrong about the writes {sorted(lost ^ reported_lost(drill))}": (
                    lost == reported_lost(drill)
                ),
                "its counts of lost writes are wrong": (
                    len(lost) == summary["lost"] == sum(outage["lost"] for outage in outages)
                ),
                f"{len(only_old - lost)} commits had no response": (
                    len(only_old - lost) <= MAX_UNANSWERED
                ),
                f"{len(lost)} writes were really lost": bool(lost) != failover.is_synchronous,
                "its downtime is wrong": abs(reported_s - downtime_s) <= TOLERANCE_S,
                f"it exited with code {exit_code}": exit_code == int(bool(lost)),
                "it left its table": not servers.has(1, drill.table),
            }
    misses = [miss for miss, is_met in expectations.items() if not is_met]
    return Result(len(lost), summary["lost"], downtime_s, reported_s, misses)


def row(number: int, failover: Failover, result: Result) -> str:
    return (
        f"{number:3}  {'ANY 1' if failover.is_synchronous else 'async':7}  "
        f"{'multi-host' if failover.is_multi_host else 'forwarder':10}  "
        f"{failover.cut_s:5.2f}  {failover.dead_s:6.2f}   {result.lost:10}  "
        f"{result.reported_lost:8}   {result.downtime_s:16.3f}  {result.reported_downtime_s:8.3f}  "
        f"{result.error_s:+.3f}{'  MISS' if result.misses else ''}"
    )


def campaign(stage: Stage) -> str:
    """Runs all failovers, and prints a row for each.

    Raises:
        Violation: A drill was wrong.
    """
    each = SHORT_FAILOVERS if stage.options.short else FAILOVERS
    uniform = stage.random.uniform
    plan = [
        Failover(is_synchronous, bool(index % 2), uniform(*CUT_S), uniform(*DEAD_S))
        for is_synchronous in (False, True)
        for index in range(each)
    ]
    stage.say(HEADING)
    results, misses = [], []
    for number, failover in enumerate(plan, 1):
        folder = stage.room(str(number))
        with redirect_stdout(io.StringIO()):  # the drill's output is in its folder
            results.append(result := try_failover(folder, failover))
        stage.say(row(number, failover, result))
        misses += [f"failover {number}: {miss}" for miss in result.misses]
        if not result.misses:
            shutil.rmtree(folder)
    if misses:
        raise Violation("A drill differed from the ground truth.", misses)
    return (
        f"The lost writes were exact in {each} of {each} asynchronous failovers "
        f"({sum(result.lost for result in results):,} writes), and none was lost in {each} of "
        f"{each} with ANY 1. The largest error of a downtime was "
        f"{max(abs(result.error_s) for result in results):.3f} s."
    )


def main() -> None:
    """Runs the campaign."""
    run_campaign(parser_of("drills", __doc__ or ""), campaign)


if __name__ == "__main__":
    main()
