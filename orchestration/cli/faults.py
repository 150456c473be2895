"""The commands that inject faults: `chaos`, `node` and `reproduce`."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Any

import click

from orchestration.cli import options
from orchestration.cli.options import TARGET, Command, Parsed
from orchestration.engines.registry import ENGINES
from orchestration.errors import UsageError
from orchestration.spec import limits
from orchestration.spec.request import DEFAULT_OUT


@click.command(cls=Command, example="quorumeter chaos --k 1,3 --kills 30")
@click.option(
    "--engine",
    type=click.Choice([name for name, engine in ENGINES.items() if engine.promotes]),
    help="Store to run (kv).",
)
@click.option(
    "--promoter",
    type=click.Choice([name for name, engine in ENGINES.items() if engine.agent_of]),
    help="Program that notices a lost leader and promotes another node; without one, chaos does.",
)
@options.settings
@options.followers
@click.option(
    "--k",
    "quorums",
    metavar="LIST",
    help="Write quorums, one after the other, such as 0-3 or 1,3 (0-3).",
)
@click.option(
    "--kills",
    type=Parsed("N", limits.KILLS.parse),
    help="Number of leaders to lose at each k (10).",
)
@click.option(
    "--faults",
    metavar="LIST",
    help="Faults to inject, in turn: crash, isolate, long-isolate, pause, wipe, full-disk, zone, "
    "crash-server, silent-follower (crash,isolate).",
)
@click.option(
    "--further",
    type=Parsed("N", limits.FOLLOWERS.parse),
    help="Number of followers that crash with each leader (0); a k up to it loses writes.",
)
@click.option(
    "--lagging",
    type=Parsed("N", limits.FOLLOWERS.parse),
    help="Number of followers to cut off before each fault, so that they lack the latest writes "
    "(0).",
)
@click.option(
    "--aimed",
    "is_aimed",
    is_flag=True,
    default=None,
    help="Strike just after an acknowledgment, the worst moment.",
)
@click.option(
    "--rule",
    help="Which node leads next. quorum (default): the one that has received most, if enough nodes "
    "answer; most-received: the same without that condition; most-applied: the one that has "
    "applied most; first: the first that answers. Some engines elect their leader themselves.",
)
@click.option(
    "--ack",
    help="When nodes acknowledge, such as memory or fsync (the engine's first).",
)
@options.delay
@click.option(
    "--rate",
    "rate_per_s",
    type=Parsed("PER_S", limits.RATE.parse),
    help="Operations per second of all clients (1,000).",
)
@click.option(
    "--attach",
    "attach_url",
    type=TARGET,
    help="URL of a node of a running cluster (kv), whose leaders are then cut off, not killed.",
)
@click.option(
    "--allow-faults",
    "allowed",
    metavar="LIST",
    help="With --attach: names of all nodes of that cluster, since any may lead after a fault.",
)
@click.option(
    "--follower",
    "reached_urls",
    multiple=True,
    type=TARGET,
    help="With --attach: URL of a follower that works from here, if the leader's URL for it does "
    "not. Repeatable.",
)
@options.confirmed
@click.option("--seed", type=Parsed("N", limits.SEED.parse), help="Random seed (drawn).")
@click.option(
    "--resume",
    "folder",
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder of a finished or stopped run: add further faults to it, and report on all.",
)
@options.out
@options.label
@options.dry_run
@options.quiet
@options.json
def chaos(
    kills: int | None,
    folder: Path | None,
    out: Path | None,
    *,
    label: str,
    is_confirmed: bool,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Lose the leader under load, again and again, and count the acknowledged writes that are gone.

    For each write quorum it starts a cluster, takes the leader away, promotes another node, and
    reads all acknowledged writes again. With --attach it uses a running cluster with its k. Reads
    are judged too. The exit code is 0 if nothing was lost, 1 if something was, and 2 if there were
    too few faults to tell. Values in parentheses are the defaults.
    """
    from orchestration.experiments.chaos import command as chaos_command
    from orchestration.experiments.chaos.plan import ChaosRequest

    if folder is not None:
        if out or label or any(value not in {None, ()} for value in chosen.values()):
            raise UsageError("--resume keeps the run's own settings: give only --kills.")
        return chaos_command.resume(
            folder,
            kills=kills,
            is_confirmed=is_confirmed,
            is_dry_run=is_dry_run,
            is_quiet=is_quiet,
            is_json=is_json,
        )
    fresh_seed = secrets.randbelow(limits.SEED.high + 1)
    plan = chaos_command.plan_of(ChaosRequest(kills=kills, **chosen), fresh_seed=fresh_seed)
    if is_dry_run:
        return chaos_command.dry_run(plan, is_json=is_json)
    return chaos_command.chaos(
        plan,
        out or DEFAULT_OUT,
        label=label,
        is_confirmed=is_confirmed,
        is_quiet=is_quiet,
        is_json=is_json,
    )


_ACTIONS = (
    *("freeze", "thaw"),
    *("kill", "start"),
    *("isolate", "reconnect"),
    *("slow-disk", "mend-disk"),
)


@click.command(cls=Command, example="quorumeter node freeze follower1")
@click.argument("action", type=click.Choice(_ACTIONS))
@click.argument("name")
def node(action: str, name: str) -> int:
    """Inject a fault into a node of the cluster that `quorumeter up` started, or end the fault.

    NAME is the node's NODE_ID, as `quorumeter status` shows it. freeze: the node does not answer
    until thaw, but its connections stay open. kill: it loses what is only in memory; start starts
    it again. isolate: clients reach the node, but no other node does until reconnect. slow-disk:
    each sync takes 100 ms longer until mend-disk; the cluster needs a --data-dir.
    """
    from orchestration.engines.kv import kept
    from orchestration.system.terminal import make_console

    make_console().print(kept.act(action, name), soft_wrap=True)
    return 0


@click.command(cls=Command, example="quorumeter reproduce wait-in-multi")
@click.argument("names", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Show all failures, one after the other.")
@options.out
@options.quiet
@options.json
def reproduce(
    names: tuple[str, ...], out: Path | None, *, is_all: bool, is_quiet: bool, is_json: bool
) -> int:
    """Show known failures of replicated stores, each on a small cluster of its own.

    Without NAMES it lists the failures; docs/choosing.md has their sources. The exit code is 0 if
    all occur, 1 if one does not, and 2 if one cannot be tried, such as without its engine.
    """
    from orchestration.experiments import gallery

    if not names and not is_all:
        return gallery.show(is_json=is_json)
    return gallery.reproduce(
        gallery.STORIES if is_all else names,
        out or DEFAULT_OUT,
        is_quiet=is_quiet,
        is_json=is_json,
    )
