"""The commands that run or inspect a cluster: `up`, `status`, `failover`, `web` and more."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from dataclasses import replace
from typing import Any

import click

from orchestration.cli import cluster_options, options
from orchestration.cli.cluster_options import cluster_group, one_cluster, warned
from orchestration.cli.command import Option, command
from orchestration.cli.options import URL, Choice, Parsed
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.target import engine_of, parse_target
from orchestration.engines.postgres import POSTGRES
from orchestration.errors import UsageError


@command(
    examples={
        "quorumeter up --followers 2 --delay 0": "Start three nodes without link delays.",
        "quorumeter up --k 2 --port 8000 --data-dir data": (
            "Start a cluster on fixed ports that stores its data on disk."
        ),
    },
    groups={
        "Cluster": cluster_group(
            cluster_options.quorum(
                "Initial write quorum: the number of followers that must acknowledge a write. "
                "Default: 1 (3 in Docker Compose)."
            )
        ),
        "Options": (
            Option(
                "--port",
                type=Parsed("PORT", limits.PORT.parse),
                help="Port of the leader. The followers use the ports after it. Default: any free "
                "ports.",
            ),
            Option(
                "--data-dir",
                type=options.FOLDER,
                metavar="DIR",
                help="Store the data in DIR, in one subfolder per node. By default, data is kept "
                "only in memory.",
            ),
            options.json,
        ),
    },
)
@cluster_options.with_cluster
def up(cluster: ClusterRequest, **chosen: Any) -> int:
    """Start a cluster of the built-in store in the background.

    The command prints the URLs of the nodes. The cluster runs until you stop it with `quorumeter
    down`.
    """
    from orchestration.cli import cluster_view

    return cluster_view.up(one_cluster(cluster), **chosen)


@command(examples={"quorumeter down": "Stop the cluster."})
def down() -> int:
    """Stop the background cluster.

    The command stops only the nodes that `quorumeter up` started.
    """
    from orchestration.cli import cluster_view

    return cluster_view.down()


@command(
    examples={
        "quorumeter status": "Show the background cluster.",
        "quorumeter status --attach http://127.0.0.1:8000": "Show an existing cluster.",
    },
    groups={"Options": (options.attach, options.json)},
)
def status(attach_url: str | None, *, is_json: bool) -> int:
    """Show the role and replication state of each node.

    The output includes the epochs, log positions, link delays and write quorum of a cluster of the
    built-in store. The command exits with code 2 if a node is unreachable, or if the link from the
    leader to a follower is down.
    """
    from orchestration.cli import cluster_view

    return cluster_view.status(attach_url, is_json=is_json)


@command(
    examples={
        "quorumeter parity": "Check the background cluster.",
        "quorumeter parity --attach http://127.0.0.1:8000": "Check an existing cluster.",
    },
    groups={"Options": (options.attach, options.json)},
)
def parity(attach_url: str | None, *, is_json: bool) -> int:
    """Check that every follower has the leader's data.

    The command runs the replica check on a cluster of the built-in store. It exits with code 1 if a
    follower's data differs, and with code 2 if a follower could not be checked.
    """
    from orchestration.cli import cluster_view

    return cluster_view.parity(attach_url, is_json=is_json)


def _primary_url(text: str, name: str) -> str:
    if engine_of(text) is not POSTGRES:  # not repeated: it may hold a password
        raise UsageError(
            f"{name} must point to a PostgreSQL primary, such as "
            "postgresql://app@db1.example/shop. `estimate` supports only PostgreSQL."
        )
    return parse_target(text, name)


@command(
    examples={
        "quorumeter estimate postgresql://app@db1.example/shop": (
            "Observe a production primary for one minute."
        )
    },
    groups={
        "Options": (
            Option(
                "--duration",
                "duration_s",
                type=Parsed("TIME", limits.WATCHED.parse),
                default="1m",
                help="How long to observe commits, such as 30s or 5m. Default: 1m.",
            ),
            Option(
                "--ack",
                type=Choice(POSTGRES.acks),
                metavar="LEVEL",
                help="The synchronous_commit level to estimate: remote_write (or memory), on (or "
                "fsync), or remote_apply (or apply). Default: the server's level.",
            ),
            cluster_options.password,
            options.json,
        )
    },
)
@click.argument("url", type=Parsed("URL", _primary_url))
def estimate(url: str, **chosen: Any) -> int:
    """Estimate the cost of each k on a live PostgreSQL cluster.

    The command only reads: it sends no load and changes nothing. It shows the replication settings
    of the primary at URL, and measures how long the standbys take to receive your application's
    commits. From that it estimates the latency that each write quorum would add. The database user
    needs the pg_monitor role.

    The command exits with code 2 if commits are blocked, or if there were too few to measure.
    """
    from orchestration.commands.estimate import command as estimate_command

    return estimate_command.run(url, **chosen)


@command(
    examples={
        "quorumeter predict --followers 2 --delay 1:2": (
            "Two followers, each with a round-trip time of 1 to 2 ms."
        ),
        "quorumeter predict --delay a=0.3:0.6,b=1:2,c=70:90": (
            "A leader in zone a, and one follower in each of zones a, b and c."
        ),
    },
    groups={
        "Cluster": cluster_group(cluster_options.quorums("all"), delay="0:100"),
        "Assumptions": (
            Option(
                "--writes-per-s",
                type=options.RATE,
                default="1000",
                help="Write rate of your application, used to calculate the number of lost writes. "
                "Default: 1000.",
            ),
            Option(
                "--outages",
                type=Parsed("N", limits.FAILURES.parse),
                default="12",
                help="How many times per year each follower fails or restarts. Default: 12.",
            ),
            Option(
                "--outage",
                "outage_s",
                type=Parsed("TIME", limits.DURATION.parse),
                default="5m",
                help="How long a follower is down each time. Default: 5m.",
            ),
        ),
        "Output": (options.json,),
    },
)
@cluster_options.with_cluster
def predict(cluster: ClusterRequest, **chosen: Any) -> int:
    """Predict latency and data loss from round-trip times.

    The command calculates its results from a model, and needs no cluster. It shows what each k
    guarantees if nodes or whole zones fail. If no two nodes share a zone, you need not name zones.
    """
    from orchestration.commands import predict as predict_command

    # The model covers every k, so the scenario's k and its existing cluster do not apply.
    if cluster.quorums_name != "--k":
        cluster = replace(cluster, quorums=None, quorums_name="--k")
    engine = cluster.selected_engine.name
    cluster = warned(*replace(cluster, engine=engine, attach_url=None, place=None).with_one_size())
    spec = cluster.to_spec(default_delay_ms=(0.0, 100.0))
    return predict_command.run(
        spec.link_per_follower,
        cluster.select_quorums(spec),
        delay_model=spec.delay_model or "independent",
        **chosen,
    )


node_option = Option(
    "--node",
    "urls",
    type=URL,
    multiple=True,
    help="URL of any node of the cluster. The other nodes are discovered from it. Can be repeated. "
    "Default: the background cluster that `quorumeter up` started.",
)


@command(
    examples={
        "quorumeter failover --dry-run": "Show which node would be promoted.",
        "quorumeter failover --to follower2": "Make follower2 the leader.",
    },
    groups={
        "Options": (
            Option(
                "--to",
                metavar="NODE",
                help="Name or URL of the node to promote. Required to replace a working leader. "
                "Default: the node with the most data.",
            ),
            Option(
                "--dry-run",
                "is_dry_run",
                is_flag=True,
                help="Print the plan without changing anything.",
            ),
            Option(
                "--yes", "is_agreed", is_flag=True, help="Promote without asking for confirmation."
            ),
            Option(
                "--force",
                is_flag=True,
                help="Promote even if too few nodes are reachable. Use this only if the other "
                "nodes are permanently lost. Writes that exist only on those nodes are lost.",
            ),
            Option(
                "--k",
                "-k",
                "quorum",
                type=Parsed("K", limits.FOLLOWERS.parse),
                help="Write quorum under the new leader. Default: unchanged.",
            ),
            node_option,
            options.json,
        )
    },
)
def failover(**chosen: Any) -> int:
    """Promote a follower to leader.

    The command checks all nodes of a cluster of the built-in store, prints its plan, and asks for
    confirmation. After the promotion it sends one write to verify that the cluster accepts
    writes.
    """
    from orchestration.cli import cluster_view

    return cluster_view.failover(**chosen)


@command(
    examples={
        "quorumeter watch --after 5s": "Fail over whenever there has been no leader for 5 s."
    },
    groups={
        "Options": (
            Option(
                "--after",
                "after_s",
                type=Parsed("TIME", limits.WATCH_AFTER.parse),
                default="3s",
                help="How long the cluster must be without a leader before a follower is promoted. "
                "Default: 3s.",
            ),
            Option("--once", "is_once", is_flag=True, help="Exit after the first promotion."),
            node_option,
        )
    },
)
def watch(urls: tuple[str, ...], after_s: float, *, is_once: bool) -> int:
    """Fail over automatically whenever the leader is down.

    The command monitors a cluster of the built-in store until you press Ctrl-C. It is safe to run
    several watchers for one cluster: simultaneous promotions never result in two leaders that both
    acknowledge writes.
    """
    from orchestration.cli import cluster_view

    return cluster_view.watch(urls, after_s, is_once=is_once)


@command(
    examples={
        "quorumeter web --followers 3": "Explore the built-in store.",
        "quorumeter web --engine postgres --followers 2 --delay 1:20": (
            "Explore a local PostgreSQL cluster with two standbys."
        ),
    },
    groups={
        "Cluster": cluster_group(
            cluster_options.quorum(
                "Initial write quorum: the number of followers that must acknowledge a write. You "
                "can change it on the page."
            )
        ),
        "Existing cluster": cluster_options.EXISTING_CLUSTER,
        "Web server": (
            Option(
                "--web-port",
                type=Parsed("PORT", limits.PORT.parse),
                help="Port to listen on. Default: any free port.",
            ),
            Option(
                "--web-host",
                metavar="ADDRESS",
                help="Address to listen on, such as 0.0.0.0, so that other people can watch. The "
                "controls then require the secret in the printed URL. Default: 127.0.0.1, without "
                "a secret.",
            ),
        ),
    },
)
@cluster_options.with_cluster
def web(
    cluster: ClusterRequest, web_host: str | None, web_port: int | None, quorum: int | None
) -> int:
    """Watch a cluster under load in the browser.

    The command serves a live page on which you can change k, inject faults and promote followers.
    The page is part of Locust's web UI, and is available until you press Ctrl-C.

    If `quorumeter up` has started a background cluster, the page uses it, unless your options
    describe a different cluster.
    """
    from orchestration.commands.web.command import serve

    return serve(one_cluster(warned(*cluster.without_unused())), web_host, web_port, quorum=quorum)
