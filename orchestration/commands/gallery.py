"""Known failure modes of replicated databases, each reproduced by one command."""

from __future__ import annotations

import secrets
import shutil
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from difflib import get_close_matches
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from rich.table import Table

from orchestration.analysis.links import same_links
from orchestration.commands.chaos import results as chaos_results
from orchestration.commands.chaos.command import lose_leaders, make_manifest
from orchestration.commands.chaos.plan import ChaosRequest, make_plan
from orchestration.commands.chaos.results import summarise
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.engines import faults
from orchestration.engines.base.programs import availability
from orchestration.engines.capabilities import CountsUnconfirmed
from orchestration.engines.context import ClusterContext
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.engines.polling import wait_until
from orchestration.engines.registry import find
from orchestration.engines.spec import ClusterSpec
from orchestration.engines.valkey import cluster as valkey
from orchestration.errors import ClusterError, ExitCode, UsageError
from orchestration.runner.session import worst
from orchestration.runs.folder import create_run_folder, to_json
from orchestration.system import processes
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import make_console, print_json, print_whole, tell
from orchestration.text import count, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from pathlib import Path

    from orchestration.engines.protocol import Cluster, FailoverCluster
    from orchestration.engines.status import Node
    from orchestration.runs.folder import RunFolder


GALLERY = "gallery"


def show(*, is_json: bool) -> int:
    if is_json:
        shown = [
            {"name": one.name, "engine": one.engine, "title": one.title, "source": one.source}
            for one in STORIES.values()
        ]
        print_json(to_json(shown).decode())
        return ExitCode.OK
    table = Table("name", "engine", "what happens", box=None, pad_edge=False)
    for one in STORIES.values():
        table.add_row(one.name, one.engine, one.title)
    print_whole(make_console(), table)
    return ExitCode.OK


def reproduce(names: Iterable[str], out: Path, *, is_quiet: bool, is_json: bool) -> int:
    """Show failures one after the other, and return the worst exit code.

    A failure that cannot be shown here, such as without its engine, is skipped with a message.
    """
    stories = [_find(name) for name in names]
    codes: list[int] = []
    with SignalGuard(watch_parent=True) as guard:
        for story in stories:
            try:
                codes.append(_reproduce(story, out, guard, is_quiet=is_quiet, is_json=is_json))
            except ClusterError as problem:
                tell(f"Could not reproduce {story.name}. {problem}")
                codes.append(problem.exit_code)
    return worst(codes)


def _find(name: str) -> Story:
    if name in STORIES:
        return STORIES[name]
    close = get_close_matches(name, STORIES, n=1)
    hint = f"Did you mean {close[0]!r}?" if close else "Run `quorumeter reproduce` to list them."
    raise UsageError(f"{name!r} is not one of the known failures. {hint}")


def _reproduce(
    story: Story, out: Path, guard: SignalGuard, *, is_quiet: bool, is_json: bool
) -> ExitCode:
    if why_not := availability(find(story.engine)).why_not:
        raise ClusterError(why_not)
    run = create_run_folder(out.resolve(), GALLERY, datetime.now(UTC))
    with processes.no_child_left():
        found = story.play(Scene(run, guard, secrets.token_hex(16), is_quiet=is_quiet))
    if found.has_occurred:
        shutil.rmtree(run.path)
    if is_json:
        shown = {"name": story.name, "as_told": found.has_occurred, "seen": found.seen}
        print_json(to_json(shown).decode())
    else:
        for text in (
            story.title,
            *(f"  {one}" for one in found.seen),
            f"Documented behavior: {story.promise}",
            f"Source: {story.source}",
            f"How to avoid it: {story.instead}",
        ):
            make_console().print(text, soft_wrap=True)
    if found.has_occurred:
        return ExitCode.OK
    tell(f"The failure did not occur this time. The logs are in {run.path}.")
    return ExitCode.VIOLATED


class Observation(NamedTuple):
    """Whether a failure occurred, and what was seen, in sentences."""

    has_occurred: bool
    seen: list[str]


@dataclass(frozen=True, slots=True)
class Scene:
    """What a story gets to play in: a run folder, and a password for the servers."""

    run: RunFolder
    guard: SignalGuard
    secret: str
    is_quiet: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Story:
    """A known failure, and what to do ``instead``.

    ``promise`` is what the makers of the store say on the page ``source``. ``play`` starts a
    cluster, and reproduces the failure.
    """

    name: str
    title: str
    promise: str
    source: str
    engine: str
    play: Callable[[Scene], Observation]
    instead: str


# --------------------------------------------------------------------------------------------------
# Failures that need no load, each on a small cluster of its own.

# Links with a delay go through a relay, which can also cut them.
DELAY_MS = (0.0, 1.0)
WAIT_MS = 400
KEY, VALUE = "order-17", "paid"
INSERT = "INSERT INTO quorumeter.kv (key, value) VALUES (%s, %s)"


@contextmanager
def _cluster(
    engine: str, scene: Scene, followers: int = 1, k: int = 1, **settings: str
) -> Iterator[FailoverCluster]:
    spec = ClusterSpec(
        engine=engine,
        followers=followers,
        ack=next(iter(find(engine).acks)),
        links=same_links(1, DELAY_MS),
        settings=settings,
    )
    context = ClusterContext(
        log_dir=scene.run.path / "nodes",
        data_dir=scene.run.path / "data" if find(engine).needs_disk else None,
        secret=scene.secret,
        held=scene.guard.held,
        say=tell,
    )
    try:
        with open_cluster(spec, context) as started:
            cluster = for_failovers(started)
            faults.note_fault(cluster.nodes)
            cluster.set_quorum(k)
            yield cluster
    finally:
        faults.forget_fault()


def _leader(cluster: Cluster) -> Node:
    return next(node for node in cluster.nodes if node.url == cluster.leader_url)


def _has(value: str | None) -> str:
    return "does not have the write" if value is None else f"has the write ({value!r})"


def any_replica(scene: Scene) -> Observation:
    """Valkey: one of two replicas has the write, and the other one is promoted."""
    with _cluster("valkey", scene, followers=2) as cluster:
        old = _leader(cluster)
        behind = next(node for node in cluster.nodes if node.url != old.url)
        cluster.isolate(behind.node_id, is_on=True)
        acks = valkey.ask_all(old.url, [("SET", KEY, VALUE), ("WAIT", "1", str(WAIT_MS))])[-1]
        faults.begin("crash", cluster, old)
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


def wait_in_multi(scene: Scene) -> Observation:
    """Valkey: WAIT waits, but not inside a transaction."""
    with _cluster("valkey", scene) as cluster:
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


def cancelled_wait(scene: Scene) -> Observation:
    """PostgreSQL: a commit whose wait is cancelled is visible, and lost with the primary."""
    import psycopg  # noqa: PLC0415 - an extra brings it

    with _cluster("postgres", scene) as cluster:
        old = _leader(cluster)
        cluster.isolate(old.node_id, is_on=True)
        with psycopg.connect(old.url, password=scene.secret, autocommit=True) as writer:
            warnings: list[str] = []
            writer.add_notice_handler(lambda notice: warnings.append(str(notice.message_primary)))
            cancel = threading.Timer(WAIT_MS / 1_000, writer.cancel_safe)
            cancel.start()
            status = writer.execute(INSERT, (KEY, VALUE)).statusmessage
            cancel.join()
        seen = cluster.contents(old.url).get(KEY)
        faults.begin("crash", cluster, old)
        new = cluster.promote("most-received").leader_url
        left = cluster.contents(new).get(KEY)
    return Observation(
        (status, seen, left) == ("INSERT 0 1", VALUE, None),
        [
            "The primary is partitioned from its standby, so a commit waits.",
            f"The client cancels the wait after {WAIT_MS} ms.",
            f"The server returns {status!r} with the warning {' '.join(warnings)!r}.",
            f"Another session finds that the primary {_has(seen)}.",
            f"The primary crashes, and the standby is promoted. It {_has(left)}.",
        ],
    )


def promoted_without(scene: Scene) -> Observation:
    """Patroni: the primary's machine is lost just after a commit, and the standby is promoted."""
    import psycopg  # noqa: PLC0415 - an extra brings it

    with _cluster("patroni", scene, k=0) as cluster:
        old = _leader(cluster)
        with psycopg.connect(old.url, password=scene.secret, autocommit=True) as writer:
            cluster.isolate(old.node_id, is_on=True)
            status = writer.execute(INSERT, (KEY, VALUE)).statusmessage
        faults.begin("crash", cluster, old)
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


def rolled_back(scene: Scene) -> Observation:
    """MongoDB: a write with w=1 is acknowledged, and ends up in a file."""
    import bson  # noqa: PLC0415 - an extra brings it
    import pymongo  # noqa: PLC0415 - as above

    with _cluster("mongodb", scene, followers=2, k=0, electionTimeoutMillis="1000") as cluster:
        old = _leader(cluster)
        client: pymongo.MongoClient[Any] = pymongo.MongoClient(
            old.url, password=scene.secret, directConnection=True, w=1
        )
        with client:
            client.admin.command("ping")  # logs in: the write has to come within a second
            cluster.isolate(old.node_id, is_on=True)
            done = client.quorumeter.kv.insert_one({"_id": KEY, "value": VALUE})
        cluster.promote(OWN_RULE)
        cluster.restart(old.node_id)
        wait_until(cluster.is_whole, "the old primary has not rejoined as a secondary")
        left = [cluster.contents(node.url).get(KEY) for node in cluster.nodes]
        folder = scene.run.path / "data" / "servers"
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


def silent_fallback(scene: Scene, engine: str = "mariadb") -> Observation:
    """MariaDB and MySQL: after a timeout commits stop waiting, without an error."""
    import pymysql  # noqa: PLC0415 - an extra brings it

    with _cluster(engine, scene) as cluster:
        old, (replica,) = _leader(cluster), cluster.follower_urls.values()
        port = int(old.url.rpartition(":")[2])
        cluster.isolate(old.node_id, is_on=True)
        with pymysql.connect(
            host="127.0.0.1", port=port, user="quorumeter", password=scene.secret, autocommit=True
        ) as client:
            times_s = [_insert(client, f"{KEY}-{number}") for number in range(2)]
            warnings = client.show_warnings()  # type: ignore[no-untyped-call] # of pymysql
        assert isinstance(cluster, CountsUnconfirmed)  # noqa: S101 - as all that fall back
        unconfirmed = cluster.unconfirmed() or 0
        faults.begin("crash", cluster, old)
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


# --------------------------------------------------------------------------------------------------
# The gallery: failures that the makers of stores warn of, or that a common practice causes.

FAULTS = 4
_ASYNCHRONOUS = (
    "Use a write quorum of k=1 or more, so that a write is acknowledged only after another node "
    "has it. `quorumeter sweep` measures the added latency."
)


# Long enough for some writes to be under way to every replica when the leader dies.
SLOW_MS = (100.0, 400.0)


def _lose_leaders(
    scene: Scene,
    *,
    engine: str,
    k: int,
    rule: str,
    delay_ms: tuple[float, float],
    followers: int | None = None,
) -> Observation:
    """Fail over under load, and check for lost writes."""
    request = ChaosRequest(
        cluster=ClusterRequest(
            engine=engine, followers=followers, quorums=str(k), links=same_links(1, delay_ms)
        ),
        kills=FAULTS,
        faults="zone",  # else all that a leader had sent would arrive after its death
        rule=rule,
    )
    plan = make_plan(request, fresh_seed=secrets.randbelow(limits.SEED.high + 1))
    manifest = make_manifest(scene.run, plan)
    lose_leaders(scene.run, manifest, scene.guard, is_quiet=scene.is_quiet)
    (goods,) = summarise(chaos_results.read(scene.run.path)).goods
    seen = (
        f"At k={k}, {goods.losing} of {count(goods.faults, 'failover')} lost data "
        f"({goods.lost:,} of {count(goods.acknowledged, 'acknowledged write')})."
    )
    return Observation(goods.losing > 0, [seen])


def _asynchronous(engine: str, title: str, promise: str, source: str) -> Story:
    # One replica: of several, one would sometimes be quick enough to have all writes.
    play = partial(
        _lose_leaders, engine=engine, k=0, rule="most-received", delay_ms=SLOW_MS, followers=1
    )
    return Story(
        name=f"asynchronous-{engine}",
        title=f"{title} with asynchronous replication (k=0) loses data in a failover.",
        promise=promise,
        source=source,
        engine=engine,
        play=play,
        instead=_ASYNCHRONOUS,
    )


_STORIES = (
    Story(
        name="most-advanced-follower",
        title="Promoting the most advanced follower loses acknowledged writes.",
        promise="This common manual procedure comes with no guarantee. In this test, each write is "
        "delayed independently, so there may be no follower that has every acknowledged write.",
        source="docs/store/protocol.md",
        engine="kv",
        play=partial(_lose_leaders, engine="kv", k=1, rule="most-received", delay_ms=(0.0, 500.0)),
        instead="Merge the writes of enough nodes before you promote one, as `quorumeter failover` "
        "does.",
    ),
    Story(
        name="wait-and-any-replica",
        title="A write that WAIT 1 confirmed is lost when a different replica is promoted.",
        promise="WAIT does not make the store strongly consistent. A failover can promote a "
        "replica that is missing the write.",
        source="https://valkey.io/commands/wait/",
        engine="valkey",
        play=any_replica,
        instead="With n replicas and WAIT k, compare at least n - k + 1 replicas, and promote the "
        "one that has received the most writes.",
    ),
    Story(
        name="wait-in-multi",
        title="WAIT inside a transaction does not wait.",
        promise="Inside MULTI, WAIT returns immediately with the number of replicas that have "
        "acknowledged so far.",
        source="https://valkey.io/commands/wait/",
        engine="valkey",
        play=wait_in_multi,
        instead="Send WAIT after EXEC.",
    ),
    Story(
        name="cancelled-wait",
        title="A commit whose wait is canceled becomes visible, and is then lost in a failover.",
        promise="If the wait is canceled, the transaction is already committed on the primary but "
        "may not have been replicated. The server sends a warning.",
        source="https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION-HA",
        engine="postgres",
        play=cancelled_wait,
        instead="Check for the warning, and treat the outcome of that commit as unknown.",
    ),
    Story(
        name="silent-fallback",
        title="MariaDB silently falls back to asynchronous replication after a timeout.",
        promise="After rpl_semi_sync_master_timeout, the primary reverts to asynchronous "
        "replication.",
        source="https://mariadb.com/kb/en/semisynchronous-replication/",
        engine="mariadb",
        play=silent_fallback,
        instead="Monitor Rpl_semi_sync_master_no_tx, and raise the timeout.",
    ),
    Story(
        name="silent-fallback-mysql",
        title="MySQL silently falls back to asynchronous replication after a timeout.",
        promise="After rpl_semi_sync_source_timeout, the source reverts to asynchronous "
        "replication.",
        source="https://dev.mysql.com/doc/mysql-replication-excerpt/8.0/en/replication-semisync.html",
        engine="mysql",
        play=partial(silent_fallback, engine="mysql"),
        instead="Monitor Rpl_semi_sync_source_no_tx, and raise the timeout.",
    ),
    Story(
        name="patroni-as-it-comes",
        title="Patroni with default settings promotes a standby that is missing recent commits.",
        promise="By default, replication is asynchronous, and a failover may lose committed "
        "transactions.",
        source="https://patroni.readthedocs.io/en/latest/replication_modes.html",
        engine="patroni",
        play=promoted_without,
        instead="Enable synchronous_mode. Also enable synchronous_mode_strict if commits must wait "
        "even when no standby is available.",
    ),
    Story(
        name="rolled-back",
        title="MongoDB acknowledges a write with w=1, then rolls it back after an election.",
        promise="A write that has not reached the secondaries when the primary steps down is "
        "rolled back and saved in a rollback file.",
        source="https://www.mongodb.com/docs/manual/core/replica-set-rollbacks/",
        engine="mongodb",
        play=rolled_back,
        instead='Write with w: "majority", the default since version 5.0.',
    ),
    _asynchronous(
        "kv",
        "The built-in store",
        "With k=0, acknowledged writes can be lost when the leader fails.",
        "docs/store/semantics.md",
    ),
    _asynchronous(
        "valkey",
        "Valkey",
        "Replication is asynchronous, so acknowledged writes can be lost.",
        "https://valkey.io/topics/replication/",
    ),
    _asynchronous(
        "redis",
        "Redis",
        "Replication is asynchronous, so acknowledged writes can be lost.",
        "https://redis.io/docs/latest/operate/oss_and_stack/management/replication/",
    ),
    _asynchronous(
        "postgres",
        "PostgreSQL",
        "Streaming replication is asynchronous by default. If the primary crashes, transactions "
        "that were committed but not yet replicated can be lost.",
        "https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION",
    ),
    _asynchronous(
        "mariadb",
        "MariaDB",
        "Standard replication is asynchronous. The primary does not wait for a replica to "
        "acknowledge a transaction.",
        "https://mariadb.com/kb/en/semisynchronous-replication/",
    ),
)
STORIES: Final[Mapping[str, Story]] = {story.name: story for story in _STORIES}
