"""The commands that run or inspect a cluster: `up`, `status`, `failover`, `web` and more."""
# ruff: noqa: PLC0415 - late imports keep --help fast, as in main

from copy import replace
from typing import Any

import click

from orchestration.cli import cluster_options, options
from orchestration.cli.cluster_options import cluster_group, one_cluster, warned
from orchestration.cli.command import Option, command, warn, warn_of_unused_locustfile
from orchestration.cli.options import URL, Choice, Parsed
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest, parse_engine
from orchestration.config.target import engine_at, engine_of, parse_target
from orchestration.engines.interface import registry
from orchestration.errors import UsageError
from orchestration.system import network
from orchestration.text import series


@command(
    examples={
        "quorumeter up --engine postgres --delay 1:3": (
            "Start a PostgreSQL primary with two standbys."
        ),
        "quorumeter up --k 2 --port 8000": "Start the built-in store on fixed ports.",
    },
    usual=("--k", "--followers", "--delay", "--engine", "--in", "--port", "--data-dir"),
    groups={
        "Cluster": cluster_group(
            cluster_options.quorum(
                "Initial write quorum. It is the number of followers that must acknowledge a "
                "write. Default: 1 (3 in Docker Compose)."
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
                help="For kv only: store the data in DIR, in one subfolder per node, where it "
                "remains after `quorumeter down`. Implies --ack fsync, and needs Python 3.14.",
            ),
            options.json,
        ),
    },
)
@cluster_options.with_cluster
def up(cluster: ClusterRequest, **chosen: Any) -> int:
    """Start a cluster in the background.

    The command prints the URLs of the nodes. The cluster runs until you stop it with `quorumeter
    down`. If the database requires a password, the command generates one and stores it in a file
    that only you can read. Other commands find it there.
    """
    from orchestration.cluster import up as up_command

    return up_command.up(one_cluster(cluster), **chosen)


@command(examples={"quorumeter down": "Stop the cluster."})
def down() -> int:
    """Stop the background cluster.

    The command stops only the nodes that `quorumeter up` started. It deletes their data, unless
    the cluster was started with `quorumeter up --data-dir`.
    """
    from orchestration.cluster import up as up_command

    return up_command.down()


def _any_address(text: str, name: str) -> str:
    if text.lower().startswith(("http://", "https://")):  # no load is sent, so https works too
        return network.parse_url(text, name)
    return parse_target(text, name)


_INSPECTED_CLUSTER = (
    Option(
        "--attach",
        "attach_url",
        type=Parsed("URL", _any_address),
        help="URL of the leader of an existing cluster of any engine. Default: the background "
        "cluster that `quorumeter up` started.",
    ),
    Option(
        "--engine",
        type=Parsed("NAME", parse_engine),
        help="Database at the URL of --attach, such as etcd for an http URL. Default: the engine "
        "that the URL implies.",
    ),
    cluster_options.password,
    options.json,
)


@command(
    examples={
        "quorumeter status": "Show the background cluster.",
        "quorumeter status --attach http://127.0.0.1:8000": "Show an existing cluster.",
    },
    groups={"Options": _INSPECTED_CLUSTER},
)
def status(attach_url: str | None, **chosen: Any) -> int:
    """Show the role and replication state of each node.

    The output includes the write quorum and each node's log position. The command exits with code
    2 if a node is unreachable, if the link from the leader to a follower is down, or if a
    follower has stopped replicating. On a real database, it also does so if a follower's position
    stays behind.
    """
    from orchestration.cluster import status as status_command

    return status_command.status(attach_url, **chosen)


@command(
    examples={
        "quorumeter parity": "Check the background cluster.",
        "quorumeter parity --attach http://127.0.0.1:8000": "Check an existing cluster.",
    },
    groups={"Options": _INSPECTED_CLUSTER},
)
def parity(attach_url: str | None, **chosen: Any) -> int:
    """Check that every follower has the leader's data.

    The command waits for the followers to apply the leader's earlier writes, including those to
    your own tables. It then compares Quorumeter's keys, and names those that differ. It exits with
    code 1 if a follower differs although it has caught up, and with code 2 if one stays behind or
    cannot be checked. In an existing cluster of an engine other than kv, it compares only the log
    positions.
    """
    from orchestration.cluster import status as status_command

    return status_command.parity(attach_url, **chosen)


def _observable_address(address: str, name: str) -> str:
    """No error repeats the address, which may contain a password."""
    engine = engine_of(address)
    if engine is not None and engine.observer:
        return parse_target(address, name)
    engines = registry.all_engines().values()
    supported = series(other.display_name for other in engines if other.observer)
    if engine is None and "://" not in address:
        raise UsageError(
            f"{name} must be the address of a cluster, such as postgresql://app@db1.example/shop. "
            f"`estimate` supports only {supported}."
        )
    raise UsageError(
        f"`estimate` supports only {supported}, at a postgresql:// address. To measure the cost on "
        "another database, run `quorumeter sweep --attach URL` on a staging cluster, because a "
        "sweep writes and changes settings."
    )


_OBSERVABLE_ACKS = {
    ack: None for engine in registry.ENGINES.values() if engine.observer for ack in engine.acks
}


@command(
    examples={
        "quorumeter estimate postgresql://app@db1.example/shop": (
            "Observe a production primary for one minute."
        )
    },
    groups={
        "Options": (
            Option(
                *options.DURATION_NAMES,
                "duration_s",
                type=Parsed("TIME", limits.WATCHED.parse),
                default="1m",
                help="How long to observe commits, such as 30s or 5m. Default: 1m.",
            ),
            Option(
                "--ack",
                type=Choice(_OBSERVABLE_ACKS),
                metavar="LEVEL",
                help="The synchronous_commit level to estimate: remote_write (or memory), on (or "
                "fsync), or remote_apply (or apply). Default: the server's level.",
            ),
            Option(
                "--replica",
                "replica_names",
                multiple=True,
                metavar="NAME",
                help="Count only the named standbys toward k, such as those outside the primary's "
                "site. Can be repeated. Default: those that the current setting lists, or else all "
                "but delayed ones.",
            ),
            cluster_options.password,
            options.out,
            options.json,
        )
    },
)
@click.argument("url", type=Parsed("URL", _observable_address))
def estimate(url: str, **chosen: Any) -> int:
    """Estimate the cost of each k on a live PostgreSQL cluster.

    The command only reads: it sends no load and changes nothing. It shows the replication settings
    of the primary at URL, and measures how long the standbys take to receive your application's
    commits. From that it estimates the latency that each write quorum would add. The database user
    needs the pg_monitor role. URL can be any libpq address, such as a list of hosts or
    service=NAME. The result is saved for `quorumeter advise`.

    The command exits with code 99 if a write quorum is configured but commits do not wait for it.
    It exits with 2 if commits are blocked, if there were too few to measure, or if a listed standby
    is not connected.
    """
    from orchestration.decide.estimate import command as estimate_command

    return estimate_command.run(engine_at(url), url, **chosen)


@command(
    examples={
        "quorumeter predict --followers 2 --delay 1:2": (
            "Two followers, each with a round-trip time of 1 to 2 ms."
        ),
        "quorumeter predict --delay a=0.3:0.6,b=1:2,c=70:90": (
            "A leader in zone a, and one follower in each of zones a, b and c."
        ),
    },
    usual=(
        "--k",
        "--followers",
        "--delay",
        "--leader-zone",
        "--engine",
        "--writes-per-s",
        "--json",
    ),
    groups={
        "Cluster": cluster_options.with_notes(
            cluster_group(
                cluster_options.quorums("all"),
                delay="0:100",
                place="Ignored, because the prediction does not depend on where the nodes run.",
            ),
            {"--ack": "Only majority changes the prediction."},
        ),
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
    is_batch=True,
)
@cluster_options.with_cluster
def predict(cluster: ClusterRequest, **chosen: Any) -> int:
    """Predict latency and data loss from round-trip times.

    The command calculates its results from a model, and needs no cluster. It shows what each k
    guarantees if nodes or whole zones fail. If no two nodes share a zone, you need not name zones.
    """
    from orchestration.decide import predict as predict_command

    typed = click.get_current_context().params
    if typed["place"]:
        warn("--in is ignored, because the prediction does not depend on where the nodes run.")
    if set(typed["acks"] or ()) - {"majority"}:
        warn(
            "--ack does not change the prediction, which includes only the time on the links. "
            "Measure the acknowledgment levels with `quorumeter sweep`."
        )
    spec, quorums = predict_command.modeled_cluster(cluster)
    return predict_command.run(spec, quorums, **chosen)


node_option = Option(
    "--node",
    "urls",
    type=URL,
    multiple=True,
    help="URL of any node of an existing cluster of the built-in store. The other nodes are "
    "discovered from it. Can be repeated. Default: the background cluster that "
    "`quorumeter up` started.",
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
                help="Promote even if too few nodes are reachable, which loses the writes that "
                "exist only on the others. Use this only if those nodes are permanently lost.",
            ),
            cluster_options.quorum("Write quorum under the new leader. Default: unchanged."),
            node_option,
            options.json,
        )
    },
)
def failover(**chosen: Any) -> int:
    """Promote a follower to leader.

    The command checks all nodes, prints its plan, and asks for confirmation. After the promotion it
    sends one write to verify that the cluster accepts writes. If the database elects its own
    leader, use `quorumeter node crash` to cause a failover.
    """
    from orchestration.cluster import failover as failover_command

    return failover_command.failover(**chosen)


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

    The command monitors a cluster until you press Ctrl-C. It is safe to run several watchers for
    one cluster: simultaneous promotions never result in two leaders that both acknowledge writes.
    It does not apply to databases that elect their own leader.
    """
    from orchestration.cluster import failover as failover_command

    return failover_command.watch(urls, after_s, is_once=is_once)


@command(
    examples={
        "quorumeter web -f locustfile.py -u 10 --followers 3": (
            "Run your locustfile on the built-in store. Without -f, the load is writes."
        ),
        "quorumeter web --engine postgres --delay 1:20": (
            "Explore a local PostgreSQL cluster with two standbys."
        ),
    },
    usual=(
        "--locustfile",
        "--host",
        "--users",
        "--k",
        "--followers",
        "--delay",
        "--engine",
        "--attach",
        "--web-port",
        "--web-host",
    ),
    groups={
        "Cluster": cluster_group(
            cluster_options.quorum(
                "Initial write quorum, which the page can change. It is the number of followers "
                "that must acknowledge a write."
            )
        ),
        "Existing cluster": cluster_options.EXISTING_CLUSTER,
        "Load": (
            options.locustfile,
            options.host,
            Option(
                "--users",
                "-u",
                type=options.users.type,
                help="Start the load with N users (closed loop). Default: 5 users of an "
                "ordinary locustfile, and otherwise 50 requests/s.",
            ),
            options.locust_options,
            options.init,
        ),
        "Web server": (
            Option(
                "--web-port",
                type=Parsed("PORT", limits.PORT.parse),
                help="Port to listen on. Default: any free port.",
            ),
            Option(
                "--web-host",
                metavar="ADDRESS",
                help="Address to listen on, such as 0.0.0.0. Other people can then watch, and the "
                "controls require the secret in the printed URL. Default: 127.0.0.1, without a "
                "secret.",
            ),
        ),
    },
)
@cluster_options.with_cluster
def web(
    cluster: ClusterRequest,
    web_host: str | None,
    web_port: int | None,
    quorum: int | None,
    users: int | None,
    **workload: Any,
) -> int:
    """Watch a cluster under load in the browser.

    The command serves a live page on which you can change k, inject faults and promote followers.
    The page is part of Locust's web UI, and is available until you press Ctrl-C. With -f, the load
    comes from your own locustfile, and the page has a row for each request name.

    If `quorumeter up` has started a background cluster, the page uses it, unless you pass
    --followers or --delay-model, or your other options describe a different cluster.
    """
    from orchestration.cluster.web.command import serve
    from orchestration.config.custom_workload import CustomRequest

    narrowed = one_cluster(warned(*cluster.without_unused()))
    in_file = cluster_options.scenario_request()
    cluster_options.warn_of_ignored(
        in_file.all_limits,
        k=cluster.quorums if quorum is None else None,
        users=None if users else in_file.users,
    )
    typed = click.get_current_context().params
    warn_of_unused_locustfile(workload["locustfile"])
    return serve(
        narrowed if cluster.sizes else replace(narrowed, sizes=None),
        web_host,
        web_port,
        quorum=quorum,
        users=users,
        may_borrow=typed["followers"] is None and typed["delay_model"] is None,
        workload=CustomRequest(**workload),
    )
