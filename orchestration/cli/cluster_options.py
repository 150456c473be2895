"""The option group that describes the cluster under test, and its decorator.

A command that runs or models a cluster lists `cluster_group` among its groups, and is decorated
with `with_cluster`. It then receives a `ClusterRequest`, whose `to_spec` returns the `ClusterSpec`.
"""

from collections.abc import Callable, Iterable, Mapping
from copy import replace
from functools import wraps
from typing import Any

import click

from orchestration.analysis.links import Link, leaders_zone
from orchestration.cli.command import Option, warn
from orchestration.cli.options import FILE, FOLLOWER_URL, FOLLOWERS, TARGET, Choice, Parsed
from orchestration.config import limits, rehearsal
from orchestration.config.cluster import (
    ACKS,
    FIELDS,
    ClusterRequest,
    parse_acks,
    parse_engine,
)
from orchestration.config.custom_workload import CustomRequest
from orchestration.config.links import (
    check_zones,
    describe_layout,
    layout_warnings,
    parse_links,
    parse_zone,
    with_leader_zone,
)
from orchestration.config.request import SweepRequest
from orchestration.config.thresholds import Threshold
from orchestration.engines.interface.registry import ENGINE_ALIASES, ENGINES
from orchestration.engines.interface.spec import DELAY_MODELS
from orchestration.system.terminal import one_line, print_note
from orchestration.text import series

SIZED_ENGINES = series(name for name, engine in ENGINES.items() if engine.axis == "size")
USUAL_DELAY = "0:100 for kv, 0 for other engines"
USUAL_FOLLOWERS = f"5 for kv, and 2 for other engines (see --size for {SIZED_ENGINES})"
_FSYNC_ENGINES = series(name for name, engine in ENGINES.items() if engine.usual_ack == "fsync")
_PLACE_HELP = (
    "Run the nodes as processes or in Docker Compose. Compose is for kv only. Default: local."
)
_K_NAMES = ("--k", "-k", "--quorum")


def cluster_group(
    quorum_option: Option,
    *,
    delay: str = USUAL_DELAY,
    sizes: str = "5",
    place: str = _PLACE_HELP,
) -> tuple[Option, ...]:
    """Return the options that describe a cluster.

    Args:
        quorum_option: the command's --k, which takes one value or a list.
        delay: the command's default for --delay, as text.
        sizes: its default for --size.
        place: its help for --in.
    """
    _, *others = ENGINES
    return (
        Option(
            "--engine",
            type=Parsed("NAME", parse_engine, choices=[*ENGINES, *ENGINE_ALIASES]),
            help="Database, such as kv (built in) or postgres. The choices are kv, "
            f"{series(others)}. `quorumeter engines` shows which are installed, including those of "
            "other packages. Default: kv.",
        ),
        quorum_option,
        *layout(followers=USUAL_FOLLOWERS, delay=delay),
        Option(
            "--ack",
            "acks",
            type=Parsed("LEVEL", parse_acks, choices=ACKS),
            help="When followers acknowledge a write: memory (on receipt) or fsync (once it is on "
            "disk). postgres also has apply, valkey has waitaof, and mongodb has majority. "
            "PostgreSQL's names work too: remote_write (memory), on (fsync) and remote_apply "
            "(apply). On kv, fsync needs Python 3.14. "
            f"Default: fsync for {_FSYNC_ENGINES}, and memory for other engines.",
        ),
        Option(
            "--scenario",
            metavar="FILE",
            help="Read settings from a TOML file, or from a bundled scenario: zones, wan, disks or "
            "sessions. Options override the scenario.",
        ),
        Option(
            "--size",
            "sizes",
            metavar="LIST" if "," in sizes else "N",
            help=f"Number of members. Replaces --k and --followers for {SIZED_ENGINES}, whose "
            f"quorum is always a majority. Default: {sizes}.",
        ),
        Option(
            "--set",
            "settings",
            multiple=True,
            metavar="NAME=VALUE",
            help="Engine setting, such as synchronous_standbys=FIRST for postgres. "
            "docs/reference/engines.md lists the settings. Can be repeated.",
        ),
        delay_model(),
        Option(
            "--in",
            "place",
            type=Choice(["local", "compose"]),
            help=place,
        ),
    )


def with_notes(group: Iterable[Option], notes: Mapping[str, str]) -> tuple[Option, ...]:
    """Return a group in which some options, by name, have more help for one command."""
    return tuple(
        option.with_note(notes[option.opts[0]]) if option.opts[0] in notes else option
        for option in group
    )


def with_cluster(function: Callable[..., int]) -> Callable[..., int]:
    """Decorate a command, which then receives its cluster options as ``cluster``.

    The options are completed by the scenario file. A command that takes other settings from that
    file gets them from `scenario_request`. The layout that was understood is reported on stderr.
    """

    @wraps(function)
    def run(leader_zone: str | None, scenario: str | None = None, **chosen: Any) -> int:
        from orchestration.config.scenario_file import read_scenario  # noqa: PLC0415

        can_attach = "attach_url" in chosen
        cluster = ClusterRequest(**{name: chosen.pop(name) for name in FIELDS & chosen.keys()})
        if scenario is not None:
            in_file = read_scenario(scenario)
            click.get_current_context().meta[_SCENARIO] = replace(in_file, cluster=ClusterRequest())
            base = in_file.cluster
            if base.attach_url is not None and not can_attach:
                warn("This command uses no existing cluster, so the scenario's attach is ignored.")
                base = replace(base, attach_url=None, engine=base.selected_engine.name)
            cluster = cluster.over(base)
            if in_file.custom.app is not None:
                quorums = (*base.named_quorums, chosen.get("quorum") or 0)
                cluster = rehearsal.for_application(cluster, quorums)
            if not leader_zone and in_file.cluster.links and cluster.links:
                leader_zone = in_file.cluster.links[0].leader_zone or None
        cluster = replace(cluster, links=with_leader_zone(cluster.links, leader_zone))
        _report_layout(cluster.links, is_quiet=bool(chosen.get("is_quiet")))
        return function(cluster=cluster, **chosen)

    return run


_SCENARIO = f"{__name__}.scenario"


def scenario_request() -> SweepRequest:
    """Return the settings of --scenario other than the cluster's; all unset without that option."""
    request: SweepRequest = click.get_current_context().meta.get(_SCENARIO, SweepRequest())
    return request


def warn_of_ignored(unchecked: Iterable[Threshold], **settings: object) -> None:
    """Name the scenario's limits and settings that this command does not use; None is unset."""
    names = [f"{name}={value}" for name, value in settings.items() if value is not None]
    names += [f"limit `{limit.text}`" for limit in unchecked]
    if names:
        warn(one_line(f"This command does not use the scenario's {series(names)}."))


def warn_of_replaced_init(given: CustomRequest, in_file: CustomRequest) -> None:
    """A user may expect both files to run, such as one with the tables and one with their rows."""
    if given.init_file is None or in_file.init_file is None:
        return
    if given.init_file.resolve() != in_file.init_file.resolve():
        warn(
            one_line(f"--init replaces the scenario's {in_file.init_file.name}, which is not run.")
        )


def announce_application(custom: CustomRequest) -> None:
    """Show a shell command that the user has not typed, also in a dry run."""
    if custom.app and custom.app_folder and not click.get_current_context().params["is_quiet"]:
        print_note(f"The scenario starts the application with:\n  {one_line(custom.app)}")


def _report_layout(links: tuple[Link, ...] | None, *, is_quiet: bool) -> None:
    if links and (len(links) > 1 or leaders_zone(links)[0]):
        check_zones(links)
        if not is_quiet:
            print_note(one_line(describe_layout(links)))
        for warning in layout_warnings(links):
            warn(one_line(warning))


def one_cluster(cluster: ClusterRequest) -> ClusterRequest:
    """Narrow a request to one cluster, and warn about whatever has no effect then."""
    return warned(*warned(*cluster.with_one_ack()).with_one_size())


def warned[T](request: T, warnings: list[str]) -> T:
    for warning in warnings:
        warn(warning)
    return request


def quorum(help_text: str) -> Option:
    """Return --k for a command that takes a single write quorum."""
    return Option(*_K_NAMES, "quorum", type=Parsed("K", limits.FOLLOWERS.parse), help=help_text)


def quorums(default: str = "every k that the engine supports") -> Option:
    return Option(
        *_K_NAMES,
        "quorums",
        metavar="LIST",
        help="Write quorums, such as 2, 0-3 or 0-2,5. k is the number of followers that must "
        f"acknowledge a write. Default: {default}.",
    )


def layout(*, followers: str = "5", delay: str = USUAL_DELAY) -> tuple[Option, ...]:
    """Return the options that describe the followers and their links, with these defaults."""
    return (
        Option("--followers", type=FOLLOWERS, help=f"Number of followers. Default: {followers}."),
        Option(
            "--delay",
            "links",
            type=Parsed("MS:MS", parse_links),
            help="Round-trip time to the followers in ms, such as 1:2. A value is a range, or a "
            "file with the output of ping. Pass one value for all followers, or a list with one "
            "per follower, such as 1:2,30:40. A value can name its zone, as in a=0.3:0.6,b=1:2. "
            f"Default: {delay}.",
        ),
        Option(
            "--leader-zone",
            type=Parsed("ZONE", parse_zone),
            help="Zone of the leader. It need not contain a follower. Default: the first zone "
            "named in --delay.",
        ),
    )


def delay_model(default: str = "independent for kv; other engines support only fifo") -> Option:
    return Option(
        "--delay-model",
        type=Choice(DELAY_MODELS),
        help="With independent, each write has its own link delay and can overtake others. With "
        f"fifo, writes arrive in order, as in a WAL or binlog stream. Default: {default}.",
    )


confirmed = Option(
    "--yes",
    "is_confirmed",
    is_flag=True,
    help="Change the existing cluster without asking for confirmation.",
)


password = Option(
    "--password-file",
    type=FILE,
    help="File that contains the database password. Default: the password in the environment "
    "variable QUORUMETER_PASSWORD.",
)


EXISTING_CLUSTER = (
    Option(
        "--attach",
        "attach_url",
        type=TARGET,
        help="Use an existing cluster instead of starting one. Pass the URL of its leader, such "
        "as postgresql://user@host/db. The command sends writes to the cluster and may change "
        "its write quorum. It restores the settings afterward.",
    ),
    Option(
        "--set-quorum",
        "quorum_command",
        metavar="COMMAND",
        help="Shell command that sets k to the variable QUORUMETER_K, if a manager such as Patroni "
        "owns the setting. Quorumeter waits until the server shows that k, and restores the "
        "original k in the same way.",
    ),
    password,
    confirmed,
    Option(
        "--follower",
        "follower_urls",
        multiple=True,
        type=FOLLOWER_URL,
        help="URL of a follower, so that the replica check can compare its data with the "
        "leader's. Can be repeated.",
    ),
    Option(
        "--replica",
        "replica_names",
        multiple=True,
        metavar="NAME",
        help="Count only the named replicas toward k. The confirmation prompt shows their names. "
        "Can be repeated. Default: all replicas except delayed and non-promotable ones.",
    ),
)
