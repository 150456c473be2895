"""The commands that inject faults: `chaos`, `node` and `reproduce`."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from copy import replace
from pathlib import Path
from typing import Any, override

import click
from click.shell_completion import CompletionItem

from orchestration.cli import cluster_options, options
from orchestration.cli.cluster_options import cluster_group, one_cluster, scenario_request, warned
from orchestration.cli.command import Option, command, refuse_beside_resume
from orchestration.cli.options import TARGET, Choice, Parsed
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.fault_names import find_own_name, with_shown_names
from orchestration.config.request import DEFAULT_OUT
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.registry import ENGINES
from orchestration.errors import UsageError
from orchestration.text import series

_FAULTS = {
    "crash": "Kill the leader's process.",
    "isolate": "Partition the leader from the other nodes. Clients can still reach it.",
    "long-isolate": "Like isolate, but clients keep writing to the old leader for 12 s.",
    "pause": "Freeze the leader's process, and resume it later.",
    "zone": "Partition and kill the leader and the followers in its zone.",
    "silent-follower": "Freeze one follower. This causes no failover.",
    "wipe": "Kill the leader and delete its data (kv with --ack fsync).",
    "full-disk": "Simulate a full disk on the leader (kv with --ack fsync, on Linux).",
    "crash-server": "Kill the leader's database server, but not the Patroni that manages it.",
}
_RULES = {
    "quorum": "Like most-received, but only if enough nodes are reachable to guarantee that one "
    "of them has every acknowledged write.",
    "most-received": "Promote the reachable follower that has received the most data.",
    "most-applied": "Promote the reachable follower that has applied the most data (not for kv).",
    "first": "Promote the first reachable follower (valkey and redis).",
}
_ELECTING = series(name for name, engine in ENGINES.items() if OWN_RULE in engine.promotes)


@command(
    examples={
        "quorumeter chaos --k 1,3 --kills 30": (
            "Run 30 failovers of the built-in store at k=1, and 30 at k=3."
        ),
        "quorumeter chaos --engine postgres --faults crash": (
            "Crash the primary of a local PostgreSQL cluster with two standbys."
        ),
    },
    usual=(
        "--k",
        "--kills",
        "--faults",
        "--rate",
        "--followers",
        "--delay",
        "--engine",
        "--dry-run",
    ),
    groups={
        "Cluster": cluster_group(
            cluster_options.quorums("0-3, as far as the engine supports them after a failover"),
            delay="0:100 for kv, 0:5 for other engines",
            place="Where the nodes run. Faults can be injected only into local processes. "
            "Default: local.",
        ),
        "Faults": (
            Option(
                "--kills",
                type=Parsed("N", limits.KILLS.parse),
                help="Number of faults to inject at each k. Default: 10.",
            ),
            Option(
                "--faults",
                metavar="LIST",
                help="Fault types to inject in turn, such as crash,pause. See the list below. "
                "Default: crash,isolate.",
            ),
            Option(
                "--follower-failures",
                "further",
                type=options.FOLLOWERS,
                help="Number of followers that crash together with the leader. Acknowledged writes "
                "can be lost unless k is greater than N. Default: 0.",
            ),
            Option(
                "--lagging",
                type=options.FOLLOWERS,
                help="Number of followers to partition before each fault, so that they are missing "
                "the latest writes. Default: 0.",
            ),
            Option(
                "--after-ack",
                "is_aimed",
                is_flag=True,
                default=None,
                help="Inject each fault right after a write is acknowledged, when data loss is "
                "most likely.",
            ),
        ),
        "Failover": (
            Option(
                "--rule",
                metavar="NAME",
                help="How to choose the new leader; see the list below. Does not apply to "
                f"{_ELECTING}, which choose their own. Default: quorum.",
            ),
            Option(
                "--promoter",
                type=Choice(name for name, engine in ENGINES.items() if engine.agent_of),
                help="Let this program detect leader failures and promote a follower. By default, "
                "Quorumeter promotes one.",
            ),
        ),
        "Run": (
            Option(
                "--rate",
                "rate_per_s",
                type=options.RATE,
                help="Operations per second, summed over all clients. Default: 1000, or less if a "
                "pilot finds that too high.",
            ),
            Option(
                "--resume",
                "folder",
                type=options.FOLDER,
                metavar="DIR",
                help="Add --kills more faults at each k to the finished or interrupted run in DIR. "
                "The machine and the software versions must be the same as in that run.",
            ),
            options.seed,
        ),
        "Existing cluster (built-in store only)": (
            Option(
                "--attach",
                "attach_url",
                type=TARGET,
                help="URL of any node of an existing cluster. Its leaders are partitioned, never "
                "killed. The cluster keeps its k unless you pass --k.",
            ),
            Option(
                "--allow-faults",
                "allowed",
                metavar="LIST",
                help="Names of the nodes that may be partitioned. List all nodes, because any of "
                "them can become the leader.",
            ),
            cluster_options.confirmed,
            Option(
                "--follower",
                "follower_urls",
                multiple=True,
                type=options.FOLLOWER_URL,
                help="URL of a follower, if this machine cannot reach it at the URL that the "
                "leader uses. Can be repeated.",
            ),
        ),
        "Output": (options.dry_run, options.out, options.label, options.json, options.quiet),
    },
    terms={"Fault types": _FAULTS, "Promotion rules": _RULES},
)
@cluster_options.with_cluster
def chaos(
    cluster: ClusterRequest,
    kills: int | None,
    folder: Path | None,
    out: Path | None,
    *,
    label: str,
    is_dry_run: bool,
    is_quiet: bool,
    is_json: bool,
    **chosen: Any,
) -> int:
    """Measure data loss and downtime during failovers.

    For each k, the command starts a cluster and repeatedly makes its leader fail under load. After
    each failover it checks whether acknowledged writes were lost. It also checks that reads were
    consistent.

    The command exits with code 0 if all checks passed, 1 if acknowledged writes were lost or a
    consistency check failed, 99 if writes did not resume, and 2 if there were too few faults to
    tell.
    """
    from orchestration.failover.chaos import command as chaos_command
    from orchestration.failover.chaos.pilot import planned_pilot
    from orchestration.failover.chaos.plan import ChaosRequest, notes_on_defaults
    from orchestration.system.terminal import print_note

    if folder is not None:
        refuse_beside_resume(
            {"folder", "kills", "is_confirmed", "is_dry_run", "is_json", "is_quiet"}
        )
        return chaos_command.resume(
            folder,
            kills=kills,
            is_confirmed=cluster.is_confirmed,
            is_dry_run=is_dry_run,
            is_quiet=is_quiet,
            is_json=is_json,
        )
    in_file = scenario_request()
    cluster_options.warn_of_ignored(in_file.all_limits, users=in_file.users)
    for name in ("rate_per_s", "seed"):
        if chosen[name] is None:
            chosen[name] = getattr(in_file, name)
    cluster = one_cluster(_with_promoter(cluster, chosen.pop("promoter")))
    if cluster.attach_url is not None:
        cluster = warned(*cluster.without_unused())
    request = ChaosRequest(cluster=cluster, kills=kills, **chosen)
    plan = chaos_command.plan_of(request, fresh_seed=limits.random_seed())
    if not is_dry_run:
        chaos_command.check_engine(plan)
    if not is_quiet and (notes := notes_on_defaults(cluster, plan)):
        print_note(" ".join(notes))
    pilot = planned_pilot(request, plan)
    if is_dry_run:
        return chaos_command.dry_run(plan, is_json=is_json, pilot=pilot)
    return chaos_command.chaos(
        plan,
        out or DEFAULT_OUT,
        label=label,
        pilot=pilot,
        is_confirmed=cluster.is_confirmed,
        is_quiet=is_quiet,
        is_json=is_json,
    )


def _with_promoter(cluster: ClusterRequest, promoter: str | None) -> ClusterRequest:
    """Apply --promoter, which is another way to name an engine that manages another's servers."""
    if promoter is None:
        return cluster
    managed = ENGINES[promoter].agent_of
    if cluster.engine not in {None, managed, promoter}:
        raise UsageError(
            f"--promoter {promoter} works only with {managed}. Pass --engine {managed}, or omit "
            "--promoter."
        )
    return replace(cluster, engine=promoter)


_ACTIONS = {
    "freeze": "Freeze the node. Its connections stay open, but it does not respond.",
    "thaw": "Resume a frozen node.",
    "kill": "Kill the node. It loses all data that is only in memory.",
    "start": "Start a killed node again.",
    "isolate": "Partition the node from the other nodes. Clients can still reach it.",
    "reconnect": "End the network partition.",
    "slow-disk": "Add 100 ms to each disk sync. Requires kv from `quorumeter up --ack fsync`.",
    "restore-disk": "Return the disk to its normal speed.",
}
_SHOWN_ACTIONS = with_shown_names(_ACTIONS)


class _ActionChoice(Choice):
    """Accepts both names of an action, but offers only the one that the help shows."""

    def __init__(self) -> None:
        super().__init__(_SHOWN_ACTIONS)
        self.choices = tuple(_SHOWN_ACTIONS | _ACTIONS)  # to Click, these are all valid values

    @override
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        action = find_own_name(value.lower(), _ACTIONS)
        if action is None:
            return super().convert(value, param, ctx)  # raises the error that lists the choices
        return action

    @override
    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        items = super().shell_complete(ctx, param, incomplete)
        return [item for item in items if item.value in _SHOWN_ACTIONS]


@command(
    examples={
        "quorumeter node pause follower1": "Make a follower unresponsive.",
        "quorumeter node thaw follower1": "Let it continue.",
    },
    terms={"Actions": _SHOWN_ACTIONS},
)
@click.argument("action", metavar="ACTION", type=_ActionChoice())
@click.argument("name")
def node(action: str, name: str) -> int:
    """Inject a fault into a node, or undo the fault.

    The command acts on the background cluster that `quorumeter up` started. NAME is the name of a
    node, as `quorumeter status` shows it.
    """
    from orchestration.cluster import up as up_command

    return up_command.node(action, name)


@command(
    examples={
        "quorumeter reproduce": "List the known failures.",
        "quorumeter reproduce wait-in-multi": "Reproduce one of them.",
    },
    groups={
        "Options": (
            Option("--all", "is_all", is_flag=True, help="Reproduce all known failures in turn."),
            options.out,
            options.json,
            options.quiet,
        )
    },
)
@click.argument("names", nargs=-1)
def reproduce(
    names: tuple[str, ...], out: Path | None, *, is_all: bool, is_quiet: bool, is_json: bool
) -> int:
    """Reproduce known failures of replicated databases.

    Each failure in NAMES runs on its own small local cluster. Without NAMES, the command lists the
    failures. docs/reference/known-failures.md cites their sources. With --json, each failure that
    was tested prints its own JSON object.

    The command exits with code 0 if every failure occurred, 1 if one did not occur, and 2 if one
    could not be tested, for example because its database is not installed.
    """
    from orchestration.failover import reproduce as reproduce_command

    if not names and not is_all:
        return reproduce_command.show(is_json=is_json)
    return reproduce_command.reproduce(
        reproduce_command.STORIES if is_all else names,
        out or DEFAULT_OUT,
        is_quiet=is_quiet,
        is_json=is_json,
    )
