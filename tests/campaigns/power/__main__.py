"""Simulates thousands of power failures, and restarts nodes after each.

Nodes run in a folder that records every write, sync and rename. One recording is called a life. It
determines what the disks could contain at any moment. Nodes are restarted from the state at random
moments, and must have everything that they acknowledged and nothing that they never wrote.

Most lives exercise a follower's storage, and the next begins with the disk that one power cut left.
Others run a complete node with clients, or three nodes with a promotion. Requires Linux, root and
FUSE (Debian's package fuse3).
"""

import os
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path

from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.campaigns.power import journal
from tests.campaigns.power.cuts import Cutter, again
from tests.campaigns.power.disk import PAGE_BYTES
from tests.campaigns.power.lives import Recording, cluster_life, storage_life
from tests.kv_app.support.disks import memory_folder

CUTS, SHORT_CUTS = 5000, 100
# Of ten lives, eight exercise storage, one a complete node, and one three nodes. The number of cuts
# per life differs because starting nodes is slow.
LIVES = ("storage",) * 4 + ("node",) + ("storage",) * 4 + ("cluster",)
CUTS_A_LIFE = {"storage": 200, "node": 50, "cluster": 10}
# In the short form each kind has one life or two.
SHORT_LIVES = ("storage", "node", "cluster", "storage")
SHORT_CUTS_A_LIFE = {"storage": 44, "node": 8, "cluster": 4}
# The mean number of consecutive storage lives on one disk.
GENERATIONS = 4


def campaign(stage: Stage) -> str:
    """Makes as many cuts as were asked for, or one again."""
    journal.shrink(stage.options.factor)
    if stage.options.again is not None:
        return again(stage, stage.options.again)
    with memory_folder() as work:
        cutter = Cutter(stage, work)
        try:
            for kind, cuts in lives(stage):
                cutter.cut(live(stage, work, kind, cutter), cuts)
                stage.say(f"  {kind}; {cutter.told()}")
                if cutter.failures.total() >= stage.options.most:
                    break
        finally:
            cutter.end()
    if cutter.failures:
        kinds = [f"{count} times {kind}" for kind, count in cutter.failures.most_common()]
        raise Violation("Nodes did not come back as they were.", kinds + cutter.evidence)
    return cutter.told()


def lives(stage: Stage) -> Iterator[tuple[str, int]]:
    """Yields whose lives to record, and how many cuts to make of each."""
    options = stage.options
    order, sizes = (SHORT_LIVES, SHORT_CUTS_A_LIFE) if options.short else (LIVES, CUTS_A_LIFE)
    left = options.cuts or (SHORT_CUTS if options.short else CUTS)
    for kind in cycle([options.only] if options.only else order):
        cuts = min(left, sizes[kind])
        if not cuts:
            return
        yield kind, cuts
        left -= cuts


def live(stage: Stage, work: Path, kind: str, cutter: Cutter) -> Recording:
    """Records a life."""
    if kind == "storage":
        is_new = stage.random.random() < 1 / GENERATIONS
        return storage_life(stage, work, None if is_new else cutter.heir)
    return cluster_life(stage, work, followers=2 if kind == "cluster" else 0)


def main() -> None:
    """Runs the campaign."""
    parser = parser_of("power", __doc__ or "")
    parser.add_argument("--cuts", type=int, help=f"how many ({CUTS:,}; {SHORT_CUTS} with --short)")
    parser.add_argument("--only", choices=list(CUTS_A_LIFE), help="cut only the power of these")
    parser.add_argument("--again", type=Path, metavar="FOLDER", help="make a cut that was kept")
    parser.add_argument("--most", type=int, default=5, help="stop after so many finds (5)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="side by side")
    parser.add_argument("--actions", type=int, default=200, help="what is done in a life (200)")
    parser.add_argument(
        "--factor", type=int, default=32, help="how much smaller the buffers are (32)"
    )
    parser.add_argument(
        "--page", type=int, default=PAGE_BYTES, help="bytes that are written whole or not (4096)"
    )
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
