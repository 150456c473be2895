"""The scripts of ``quorumeter reproduce`` that send an engine's own commands to a small cluster."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from copy import replace
from pathlib import Path
from typing import Any, NamedTuple

from orchestration.analysis.links import same_links
from orchestration.engines.base.cleanup import journal
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.capabilities import CountsUnconfirmed
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.protocol import Cluster, FailoverCluster
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import Node
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.engines.valkey import client as valkey
from orchestration.system.polling import wait_until
from orchestration.text import count, fixed, ms


class Observation(NamedTuple):
    """Whether a failure occurred, and what was seen, in sentences."""

    has_occurred: bool
    seen: list[str]


# Links with a delay go through a relay, which can also cut them.
DELAY_MS = (0.0, 1.0)
WAIT_MS = 400
KEY, VALUE = "order-17", "paid"
INSERT = "INSERT INTO quorumeter.kv (key, value) VALUES (%s, %s)"


@contextmanager
def _cluster(
    engine: str, context: ClusterContext, followers: int = 1, k: int = 1, **settings: str
) -> Iterator[FailoverCluster]:
    spec = ClusterSpec(
        engine=engine,
        followers=followers,
        ack=find(engine).usual_ack,
        links=same_links(1, DELAY_MS),
        settings=settings,
    )
    if not find(engine).needs_disk:
        context = replace(context, data_dir=None)
    try:
        with open_cluster(spec, context) as started:
            cluster = for_failovers(started)
            journal.record_nodes(spec.engine, cluster.nodes)
            cluster.set_quorum(k)
            yield cluster
    finally:
        journal.forget_nodes()


def _leader(cluster: Cluster) -> Node:
    return next(node for node in cluster.nodes if node.url == cluster.leader_url)


def _has(value: str | None) -> str:
    return "does not have the write" if value is None else f"has the write ({value!r})"


def any_replica(context: ClusterContext) -> Observation:
    """Valkey: one of two replicas has the write, and the other one is promoted."""
    with _cluster("valkey", context, followers=2) as cluster:
        old = _leader(cluster)
        behind = next(node for node in cluster.nodes if node.url != old.url)
        cluster.isolate(behind.node_id, is_on=True)
        acks = valkey.ask_all(old.url, [("SET", KEY, VALUE), ("WAIT", "1", str(WAIT_MS))])[-1]
        injection.begin("crash", cluster, old)
        new = cluster.promote("first").leader_url
        left = cluster.contents(new).get(KEY)
    return Observation(
        acks == 1 and new == behind.url and left is None,
        [
            "One of the two replicas is partitioned from the primary.",
            f"After a SET, WAIT 1 reports that the write reached {count(acks, 'replica')}.",
            "The primary crashes, and the first reachable replica is promoted.",
            f"The new primary {_has(left)}.",
        ],
    )


def wait_in_multi(context: ClusterContext) -> Observation:
    """Valkey: WAIT waits, but not inside a transaction."""
    with _cluster("valkey", context) as cluster:
        url = cluster.leader_url
        cluster.isolate(_leader(cluster).node_id, is_on=True)
        began_s = time.perf_counter()
        outside = valkey.ask_all(url, [("SET", KEY, VALUE), ("WAIT", "1", str(WAIT_MS))])
        outside_ms = 1_000 * (time.perf_counter() - began_s)
        began_s = time.perf_counter()
        inside = valkey.ask_all(
            url, [("MULTI",), ("SET", KEY, VALUE), ("WAIT", "1", str(WAIT_MS)), ("EXEC",)]
        )[-1]
        inside_ms = 1_000 * (time.perf_counter() - began_s)
    return Observation(
        inside_ms < WAIT_MS / 4 < outside_ms and inside[-1] == 0,
        [
            "The primary is partitioned from its replica.",
            f"After a SET, WAIT 1 {WAIT_MS} returns {outside[-1]} after {ms(outside_ms)}.",
            f"Between MULTI and EXEC, the same WAIT returns {inside[-1]} after {ms(inside_ms)}.",
        ],
    )


def cancelled_wait(context: ClusterContext) -> Observation:
    """PostgreSQL: a commit whose wait is cancelled is visible, and lost with the primary."""
    import psycopg  # noqa: PLC0415 - slow to import

    with _cluster("postgres", context) as cluster:
        old = _leader(cluster)
        cluster.isolate(old.node_id, is_on=True)
        with psycopg.connect(old.url, password=context.secret, autocommit=True) as writer:
            warnings: list[str] = []
            writer.add_notice_handler(lambda notice: warnings.append(str(notice.message_primary)))
            cancel = threading.Timer(WAIT_MS / 1_000, writer.cancel_safe)
            cancel.start()
            status = writer.execute(INSERT, (KEY, VALUE)).statusmessage
            cancel.join()
        stored_value = cluster.contents(old.url).get(KEY)
        injection.begin("crash", cluster, old)
        new = cluster.promote("most-received").leader_url
        left = cluster.contents(new).get(KEY)
    return Observation(
        (status, stored_value, left) == ("INSERT 0 1", VALUE, None),
        [
            "The primary is partitioned from its standby, so a commit waits.",
            f"The client cancels the wait after {WAIT_MS} ms.",
            f"The server returns {status!r} with the warning {' '.join(warnings)!r}.",
            f"Another session finds that the primary {_has(stored_value)}.",
            f"The primary crashes, and the standby is promoted. It {_has(left)}.",
        ],
    )


def promoted_without(context: ClusterContext) -> Observation:
    """Patroni: the primary's machine is lost just after a commit, and the standby is promoted."""
    import psycopg  # noqa: PLC0415 - slow to import

    with _cluster("patroni", context, k=0) as cluster:
        old = _leader(cluster)
        with psycopg.connect(old.url, password=context.secret, autocommit=True) as writer:
            cluster.isolate(old.node_id, is_on=True)
            status = writer.execute(INSERT, (KEY, VALUE)).statusmessage
        injection.begin("crash", cluster, old)
        began_s = time.perf_counter()
        new = cluster.promote(OWN_RULE).leader_url
        took_s = time.perf_counter() - began_s
        left = cluster.contents(new).get(KEY)
    return Observation(
        (status, left) == ("INSERT 0 1", None),
        [
            f"The primary is partitioned, commits a row ({status!r}), and crashes.",
            f"Patroni promotes the standby after {took_s:.0f} s. It {_has(left)}.",
        ],
    )


def rolled_back(context: ClusterContext) -> Observation:
    """MongoDB: a write with w=1 is acknowledged, and ends up in a file."""
    import bson  # noqa: PLC0415 - slow to import
    import pymongo  # noqa: PLC0415 - as above

    with _cluster("mongodb", context, followers=2, k=0, electionTimeoutMillis="1000") as cluster:
        old = _leader(cluster)
        client: pymongo.MongoClient[Any] = pymongo.MongoClient(
            old.url, password=context.secret, directConnection=True, w=1
        )
        with client:
            client.admin.command("ping")  # logs in: the write has to come within a second
            cluster.isolate(old.node_id, is_on=True)
            done = client.quorumeter.kv.insert_one({"_id": KEY, "value": VALUE})
        cluster.promote(OWN_RULE)
        cluster.restart(old.node_id)
        wait_until(cluster.is_whole, "the old primary has not rejoined as a secondary")
        left = [cluster.contents(node.url).get(KEY) for node in cluster.nodes]
        folder = (context.data_dir or Path()) / "servers"
        files = {
            path.relative_to(folder): bson.decode_all(path.read_bytes())
            for path in folder.glob("*/rollback/*-*/*.bson")  # by the UUID of a collection
        }
    return Observation(
        done.acknowledged and not any(left) and bool(files),
        [
            "The primary is partitioned from both secondaries. It acknowledges a write with w=1.",
            "The secondaries elect a new primary, and the old primary rejoins.",
            f"The write is now on {sum(map(bool, left))} of the {len(left)} members.",
            *(f"The rollback file {path} contains {saved}." for path, saved in files.items()),
        ],
    )


def silent_fallback(context: ClusterContext, engine: str = "mariadb") -> Observation:
    """MariaDB and MySQL: after a timeout commits stop waiting, without an error."""
    import pymysql  # noqa: PLC0415 - slow to import

    with _cluster(engine, context) as cluster:
        old, (replica,) = _leader(cluster), cluster.follower_urls.values()
        port = int(old.url.rpartition(":")[2])
        cluster.isolate(old.node_id, is_on=True)
        with pymysql.connect(
            host="127.0.0.1", port=port, user="quorumeter", password=context.secret, autocommit=True
        ) as client:
            times_s = [_insert(client, f"{KEY}-{number}") for number in range(2)]
            warnings = client.show_warnings()  # type: ignore[no-untyped-call] # of pymysql
        assert isinstance(cluster, CountsUnconfirmed)  # noqa: S101 - as all that fall back
        unconfirmed = cluster.unconfirmed() or 0
        injection.begin("crash", cluster, old)
        wait_until(lambda: cluster.contents(replica) is not None, f"{replica} is unreachable")
        left = cluster.contents(replica)
    leader = find(engine).leader_noun
    return Observation(
        times_s[1] < times_s[0] / 4 and not warnings and unconfirmed > 0 and not left,
        [
            f"The {leader} is partitioned from its replica.",
            (
                f"The first commit takes {fixed(times_s[0], 1)} s, and the second takes "
                f"{ms(1_000 * times_s[1])}. The client receives {count(len(warnings), 'warning')}."
            ),
            f"Only a status variable shows the {count(unconfirmed, 'unreplicated commit')}.",
            f"The {leader} crashes. The replica has {len(left)} of the 2 rows.",
        ],
    )


def _insert(client: Any, key: str) -> float:
    """Write a row; returns how long that took, in s."""
    began_s = time.perf_counter()
    with client.cursor() as cursor:
        cursor.execute("INSERT INTO quorumeter.kv (name, value) VALUES (%s, %s)", (key, VALUE))
    return time.perf_counter() - began_s
