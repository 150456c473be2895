"""The commands on a running cluster: `up`, `status`, `failover`, `down` and more."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from pathlib import Path
from typing import Any

import click

from orchestration.analysis.links import Link, each_of, same_links
from orchestration.cli import options
from orchestration.cli.options import URL, Command, Parsed
from orchestration.engines import registry
from orchestration.errors import UsageError
from orchestration.spec import limits
from orchestration.spec.links import followers_of
from orchestration.spec.request import SweepRequest
from orchestration.spec.target import engine_of, parse_target


@click.command(cls=Command, example="quorumeter up --followers 2 --delay 0:100")
@click.option(
    "--engine",
    type=click.Choice(registry.choices()),  # other engines are refused with advice
    metavar=f"[{'|'.join(name for name in registry.choices() if registry.find(name).is_kept)}]",
    help="Store to run (kv). local and compose are short for kv with --in.",
)
@options.place
@options.followers
@options.delay
@options.delay_model
@click.option(
    "--k",
    "quorum",
    type=Parsed("K", limits.FOLLOWERS.parse),
    help="Write quorum at the start (1, with Compose 3).",
)
@click.option(
    "--port",
    type=Parsed("PORT", limits.PORT.parse),
    help="Port of the leader; followers take the next ones (any free ports).",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder for the nodes' data, one subfolder per node (none: data is only in memory).",
)
@options.json
def up(**chosen: Any) -> int:
    """Start a cluster and keep it running until `quorumeter down`."""
    from orchestration.cli import cluster_view

    return cluster_view.up(**chosen)


@click.command(cls=Command, example="quorumeter down")
def down() -> int:
    """Stop the cluster that `quorumeter up` started, and nothing else."""
    from orchestration.cli import cluster_view

    return cluster_view.down()


@click.command(cls=Command, example="quorumeter status --attach http://127.0.0.1:8000")
@options.attach
@options.json
def status(attach_url: str | None, *, is_json: bool) -> int:
    """Show the nodes of a cluster: roles, epochs, positions, write quorum, delays.

    The exit code is 2 if a node does not answer, or if a link of the leader is down.
    """
    from orchestration.cli import cluster_view

    return cluster_view.status(attach_url, is_json=is_json)


@click.command(cls=Command, example="quorumeter parity --attach http://127.0.0.1:8000")
@options.attach
@options.json
def parity(attach_url: str | None, *, is_json: bool) -> int:
    """Compare the data of all replicas of a cluster with the leader's.

    The exit code is 1 if a replica differs, and 2 if one could not be compared.
    """
    from orchestration.cli import cluster_view

    return cluster_view.parity(attach_url, is_json=is_json)


def _primary_url(text: str, name: str) -> str:
    if engine_of(text) is not registry.POSTGRES:  # not repeated: it may hold a password
        raise UsageError(
            f"{name.upper()} must be a PostgreSQL primary's: postgresql://app@db1.example/shop."
        )
    return parse_target(text, name)


@click.command(cls=Command, example="quorumeter estimate postgresql://app@db1.example/shop")
@click.argument("url", type=Parsed("URL", _primary_url))
@click.option(
    "--duration",
    "duration_s",
    type=Parsed("TIME", limits.WATCHED.parse),
    default="1m",
    help="How long to watch the commits of other clients (1m).",
)
@click.option(
    "--ack",
    type=click.Choice([*registry.POSTGRES.acks]),
    help="The synchronous_commit level to estimate: memory is remote_write, fsync is on, and apply "
    "is remote_apply (default: the server's level).",
)
@options.password
@options.json
def estimate(url: str, **chosen: Any) -> int:
    """Say what each write quorum would cost on the PostgreSQL cluster at URL, by reading alone.

    The command sends no load and changes nothing. It shows the replication settings in force, then
    times how long the standbys take to receive the commits of other clients. Its user needs
    pg_monitor. The exit code is 2 if commits are blocked, or if there is too little to measure.
    """
    from orchestration.experiments.estimate import command

    return command.run(url, **chosen)


@click.command(cls=Command, example="quorumeter predict --delay a=0.3:0.6,b=1:2,c=70:90")
@options.scenario
@options.followers
@options.quorums
@options.delay
@options.delay_model
@click.option(
    "--writes-per-s",
    type=Parsed("PER_S", limits.RATE.parse),
    default="1000",
    help="Your own rate, to which lost writes are scaled (1,000).",
)
@click.option(
    "--outages",
    type=Parsed("N", limits.FAILURES.parse),
    default="12",
    help="How often a follower is down or restarts, a year (12).",
)
@click.option(
    "--outage",
    "outage_s",
    type=Parsed("TIME", limits.DURATION.parse),
    default="5m",
    help="How long a follower is then down (5m).",
)
@options.json
def predict(
    scenario_name: str | None,
    followers: int | None,
    quorums: str | None,
    links: tuple[Link, ...] | None,
    delay_model: str | None,
    **chosen: Any,
) -> int:
    """Say what each write quorum will cost and lose, from the links alone; nothing is started.

    If each node has a zone to itself, name no zones: a lost zone is then a lost leader.
    """
    from orchestration.experiments import predict as command
    from orchestration.spec.scenario_file import read_scenario

    if scenario_name is not None:
        scenario = read_scenario(scenario_name)
        links, delay_model = links or scenario.links, delay_model or scenario.delay_model
    links = links or same_links(1, registry.KV.delay_ms or (0.0, 0.0))
    number = followers_of(links, followers, registry.DEFAULT_FOLLOWERS)
    ks = limits.parse_quorums(quorums or "all", "--k", number)
    return command.run(
        each_of(links, number), ks, delay_model=delay_model or "independent", **chosen
    )


node_option = click.option(
    "--node",
    "urls",
    type=URL,
    multiple=True,
    metavar="URL",
    help="URL of a node, from which the others are found; repeatable (the cluster that `up` "
    "started).",
)


@click.command(cls=Command, example="quorumeter failover --dry-run")
@node_option
@click.option(
    "--to", metavar="NODE", help="New leader, by NODE_ID or URL (the node with the most data)."
)
@click.option(
    "--k",
    "quorum",
    type=Parsed("K", limits.FOLLOWERS.parse),
    help="Write quorum under the new leader (unchanged).",
)
@click.option(
    "--force",
    is_flag=True,
    help="Promote with too few nodes, when the others are gone for good. Writes that only those "
    "had are lost.",
)
@click.option("--yes", "is_agreed", is_flag=True, help="Promote without asking for confirmation.")
@click.option(
    "--dry-run", "is_dry_run", is_flag=True, help="Print what would be done; change nothing."
)
@options.json
def failover(**chosen: Any) -> int:
    """Make another node the leader.

    The command asks all nodes for their status, explains what it will do, and asks you. Then it
    promotes the node, and tests with one write that the cluster takes writes again.
    """
    from orchestration.cli import cluster_view

    return cluster_view.failover(**chosen)


@click.command(cls=Command, example="quorumeter watch --once")
@node_option
@click.option(
    "--after",
    "after_s",
    type=Parsed("TIME", limits.WATCH_AFTER.parse),
    default="3s",
    show_default=True,
    help="Time without a leader after which another node is promoted.",
)
@click.option("--once", "is_once", is_flag=True, help="Stop after the first promotion.")
def watch(urls: tuple[str, ...], after_s: float, *, is_once: bool) -> int:
    """Promote another node whenever the leader has been gone for a while, until Ctrl-C.

    Several watchers may run for one cluster. Each epoch belongs to one attempt to lead it, so two
    promotions at once never make two leaders that acknowledge writes.
    """
    from orchestration.cli import cluster_view

    return cluster_view.watch(urls, after_s, is_once=is_once)


@click.command(cls=Command, example="quorumeter web --followers 3 --delay 0:100")
@click.option("--engine", type=click.Choice([*registry.ENGINES]), help="Store to run (kv).")
@options.followers
@click.option("--size", "sizes", metavar="N", help="Number of members, for etcd and NATS (5).")
@options.delay
@options.delay_model
@options.deployment
@click.option(
    "--web-host",
    metavar="ADDRESS",
    help="Address at which others can watch, such as 0.0.0.0; acting then takes the secret in the "
    "printed address (127.0.0.1, without a secret).",
)
@click.option(
    "--web-port", type=Parsed("PORT", limits.PORT.parse), help="Port of the web UI (any free port)."
)
def web(web_host: str | None, web_port: int | None, **chosen: Any) -> int:
    """Show a cluster under load in the browser, to change its k and break it, until Ctrl-C.

    The page is part of Locust's web UI. A cluster that `quorumeter up` keeps is used, unless you
    give options for another.
    """
    from orchestration.experiments.web.command import serve

    return serve(SweepRequest(**chosen), web_host, web_port)
