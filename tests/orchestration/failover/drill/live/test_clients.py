"""The writers and the reader of a drill, on a database in memory that fails on demand."""

import io
import itertools
import sys
import threading
import time
from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from rich.console import Console

from orchestration.engines.interface.probe import (
    MissingTableError,
    Probe,
    ProbeError,
    ServerInfo,
    Symptom,
)
from orchestration.engines.interface.server import Server
from orchestration.errors import QuorumeterError
from orchestration.failover.drill.analysis.outages import OutageTracker
from orchestration.failover.drill.live import monitor, pool, reader, table, writers
from orchestration.failover.drill.records import DrillPlan, DrillRun, Reads
from orchestration.histories.operation import Outcome
from tests.cluster.drill.drills import wait_for


class Database(Probe):
    """A probe. Its hooks run before each login, write and read, and may wait or raise."""

    def __init__(self):
        super().__init__("", "hunter2", "")
        self.server, self.rows, self.sessions = "a", set(), set()
        self.logins = 0
        self.on_login = self.on_write = self.on_read = lambda _session: None
        self.released = threading.Event()

    def hang(self, _session):
        self.released.wait()

    def connect(self, *, for_writes):
        del for_writes
        self.logins += 1
        self.on_login(session := Session(self))
        self.sessions.add(session)
        return session


class Session:
    def __init__(self, database):
        self._database, self.server = database, database.server

    @property
    def identity(self):
        return Server(name=self.server, node=self.server, incarnation="1")

    def describe(self):
        return ServerInfo("postgres", "", "")

    def create(self):
        self._database.rows = self._database.rows or set()

    def write(self, number):
        self._database.on_write(self)
        if self._database.rows is None:
            raise MissingTableError("no such table")
        self._database.rows.add(number)

    def read(self, first, end):
        self._database.on_read(self)
        return self._database.rows.intersection(range(first, end))

    def close(self):
        self._database.sessions.discard(self)


def refuse(_session):
    raise ProbeError(Symptom.REFUSED, "connection closed", is_definite=False)


@pytest.fixture
def database():
    database = Database()
    yield database
    database.released.set()


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(writers, "DRAIN_S", 0.1)
    monkeypatch.setattr(reader, "DRAIN_NS", 10**8)


@pytest.fixture
def fast_probes(monkeypatch):
    monkeypatch.setattr(writers, "PROBE_NS", 10**7)
    monkeypatch.setattr(writers, "STEADY_PROBE_NS", 2 * 10**7)


@pytest.fixture
def drill(database, tmp_path):
    @contextmanager
    def start(rate_per_s=50, replica=None):
        plan = DrillPlan(
            engine="",
            url="",
            table="",
            rate_per_s=rate_per_s,
            duration_s=60,
            timeout_s=60,
            settle_s=1,
        )
        run = DrillRun(tmp_path, SimpleNamespace(plan=plan, service="", began_at=datetime.now(UTC)))
        output = io.StringIO()
        with monitor.Monitor(run, database, replica, Console(file=output)) as running:

            def until(condition):
                assert running.wait(condition, 60), output.getvalue()

            def more_writes(more):
                wanted = running._writers.history.acknowledged + more
                until(lambda: running._writers.history.acknowledged >= wanted)

            yield SimpleNamespace(
                run=run,
                writers=running._writers,
                output=output.getvalue,
                until=until,
                more_writes=more_writes,
                wait=running.wait,
                wait_until_up=running.wait_until_up,
            )

    return start


def reads_of(run):
    events = [*run.events(Reads)]
    names = ("writes", "stale", "never_visible", "errors", "unanswered")
    totals = {name: sum(getattr(reads, name) for reads in events) for name in names}
    delays_ms = [delay for reads in events for delay in Counter(reads.visible_ms).elements()]
    return SimpleNamespace(**totals, delays_ms=delays_ms, longest_ms=max(delays_ms, default=None))


def outages_of(run):
    tracker = OutageTracker(run.manifest.plan.interval_ns)
    for attempt in run.attempts():
        tracker.add(attempt)
    tracker.finish(attempt.end_ns)
    return tracker.outages


def block_commits(running, database):
    """Return the sessions whose writes hang, once the drill holds further writes back."""
    blocked = []
    database.on_write = lambda session: (blocked.append(session), database.hang(session))
    running.until(lambda: len(blocked) >= pool.MAX_UNANSWERED)
    more_logins(running, database, 3)
    return blocked


def more_logins(running, database, more):
    wanted = database.logins + more
    running.until(lambda: database.logins >= wanted)


def refuse_some_logins(running, database):
    database.on_login = refuse
    more_logins(running, database, 3)
    database.on_login = lambda _: None


@pytest.mark.alone
@pytest.mark.parametrize(("rate_per_s", "commit_s"), [(1, 0), (50, 0), (500, 0), (50, 0.12)])
def test_writes_are_sent_at_the_rate(drill, database, rate_per_s, commit_s):
    database.on_write = lambda _: time.sleep(commit_s)
    with drill(rate_per_s) as running:
        time.sleep(3.3 if rate_per_s == 1 else 2.3)
    # The first second is for opening the pool.
    times_s = [write.end_ns / 1e9 for write in running.run.attempts() if write.end_ns > 0.9e9]
    assert (len(times_s) - 1) / (times_s[-1] - times_s[0]) == pytest.approx(rate_per_s, rel=0.1)


def test_rate_that_slow_commits_prevent_is_reported(drill, database, monkeypatch):
    monkeypatch.setattr(monitor, "RATE_WINDOW_S", 0.3)
    database.on_write = lambda _: time.sleep(0.05)
    with drill(500) as running:
        running.until(lambda: "of 500 writes/s are achieved" in running.output())


@pytest.mark.usefixtures("fast_probes")
def test_logins_that_hang_are_limited(drill, database, monkeypatch):
    monkeypatch.setattr(writers, "MAX_LOGINS", 20)
    database.on_login = database.hang
    with drill() as running:
        running.until(lambda: database.logins >= 20)
        assert not running.wait(lambda: database.logins > 20, 0.2)


@pytest.mark.usefixtures("fast_probes")
def test_few_writes_follow_those_that_timed_out_until_one_succeeds(drill, database):
    timeout, sent = threading.Event(), []

    def block(session):
        sent.append(session)
        if timeout.is_set():
            return database.hang(session)
        timeout.wait()
        raise ProbeError(Symptom.TIMED_OUT, "no response", is_definite=False)

    with drill() as running:
        running.more_writes(1)
        database.on_write = block
        running.until(lambda: running.writers.history.last_failure)
        assert len(sent) == pool.MAX_UNANSWERED
        timeout.set()
        logins = database.logins
        running.until(lambda: database.logins > logins + 20)
        assert len(sent) == pool.MAX_UNANSWERED + 1
        database.released.set()
        running.more_writes(10)


@pytest.mark.usefixtures("fast_probes")
@pytest.mark.parametrize("meanwhile", ["logins fail", "another server leads"])
def test_blocked_server_that_restarts_without_a_reset_gets_writes(drill, database, meanwhile):
    with drill() as running:
        running.more_writes(1)
        block_commits(running, database)
        if meanwhile == "logins fail":
            database.on_write = lambda _: None
            refuse_some_logins(running, database)
        else:
            database.server = "b"
            database.on_write = lambda session: (
                session.server != database.server and refuse(session)
            )
            running.more_writes(5)
            database.server = "a"
            running.until(lambda: running.writers.tracker.server == "a")
        running.more_writes(10)


@pytest.mark.usefixtures("fast_probes")
def test_blocked_server_keeps_its_connections_although_some_logins_fail(drill, database):
    with drill() as running:
        running.more_writes(1)
        blocked = block_commits(running, database)
        assert len(blocked) == pool.MAX_UNANSWERED
        for _ in range(8):
            refuse_some_logins(running, database)
            more_logins(running, database, 3)
        assert len(blocked) <= 16


@pytest.mark.usefixtures("fast_probes")
def test_timeout_on_a_dead_connection_does_not_hold_writes_back(drill, database):
    timeout, dead = threading.Event(), []

    def time_out_once(session):
        database.on_write = lambda _: None
        dead.append(session)
        timeout.wait()
        raise ProbeError(Symptom.TIMED_OUT, "no response", is_definite=False)

    with drill() as running:
        database.on_write = time_out_once
        running.until(lambda: dead)
        running.more_writes(15)
        block_commits(running, database)
        timeout.set()
        running.until(lambda: not database.sessions.intersection(dead))
        database.on_write = lambda _: None
        refuse_some_logins(running, database)
        running.more_writes(10)


@pytest.mark.usefixtures("fast_probes")
def test_pool_stays_on_a_former_leader_that_is_slower_on_new_connections(drill, database):
    thawed = threading.Event()
    with drill() as running:
        running.more_writes(1)
        running.until(lambda: running.writers._pool.idle)

        def freeze(session):
            if session.server == "a":
                (thawed if session in pooled else database.released).wait()

        pooled = set(database.sessions)
        database.on_write = freeze
        running.until(lambda: running.writers._pool.writes_in_flight >= pool.MAX_UNANSWERED)
        database.server = "b"
        running.until(lambda: running.writers.tracker.server == "b")
        servers = set()
        database.on_write = lambda session: servers.add(session.server)
        thawed.set()
        running.until(lambda: "a" in servers)


def vanish(running, database, servers):
    for server in servers:
        block_commits(running, database)
        database.server = server
        database.on_write = lambda session: session.server != database.server and database.hang(0)
        running.until(lambda: running.writers.tracker.server == database.server)


@pytest.mark.usefixtures("fast_probes")
def test_writes_to_vanished_leaders_leave_room_for_logins(drill, database):
    with drill(200) as running:
        running.more_writes(1)
        vanish(running, database, "bcdefghijk")
        assert len(database.sessions) > 120


@pytest.mark.usefixtures("fast_probes")
def test_drill_ends_at_its_limit_of_open_connections(drill, database, monkeypatch):
    monkeypatch.setattr(writers, "MAX_OPEN", 20)
    with drill(200) as running:
        running.more_writes(1)
        with pytest.raises(QuorumeterError, match="limit of 20 open connections"):
            vanish(running, database, "bc")


def test_low_limit_on_open_files_is_raised(drill):
    resource = pytest.importorskip("resource", reason="Windows has no limit on open files")
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
    try:
        with drill():
            assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == writers.OPEN_FILES
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.skipif(sys.platform != "linux", reason="simulates the clocks of Linux")
def test_sleep_of_the_machine_is_a_pause(drill, monkeypatch):
    clock_ns, slept_ns = time.clock_gettime_ns, Counter()
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: clock_ns(clock) + slept_ns[clock])
    with drill() as running:
        running.more_writes(1)
        slept_ns[time.CLOCK_BOOTTIME] = 600 * 10**9
        running.more_writes(5)
    assert sum(write.paused_ns for write in running.run.attempts()) >= 600 * 10**9


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize("leader", ["a", "b"])
def test_late_acknowledgment_after_the_end_is_no_outage(drill, database, monkeypatch, leader):
    def answer_late(_session):
        database.on_write = lambda _: None
        wait_for(lambda: running.writers._is_stopping, "the end of the drill")
        time.sleep(1.2)

    monkeypatch.setattr(writers, "DRAIN_S", 30)
    with drill() as running:
        running.more_writes(1)
        database.on_write = answer_late
        running.until(lambda: database.on_write is not answer_late)
        database.server = leader
        running.until(lambda: running.writers.tracker.server == leader)
        running.more_writes(5)
        before = [outage.gaps[:] for outage in running.writers.outages]
    assert all(write.is_ok for write in running.run.attempts() if write.node)
    assert [outage.gaps for outage in outages_of(running.run)] == before


def test_outage_that_ends_just_after_the_drill_is_over(drill, database, monkeypatch):
    monkeypatch.setattr(writers, "DRAIN_S", 30)
    with drill() as running:
        running.more_writes(1)
        database.on_write = lambda _: wait_for(lambda: running.writers._is_stopping, "the end")
        running.until(lambda: running.writers.is_down)
    assert outages_of(running.run)[-1].is_over


def test_flapping_is_announced_once_and_the_end_waits_for_steady_writes(drill, database):
    with drill() as running:
        for _ in range(3):
            database.on_write = lambda _: None
            running.more_writes(1)
            database.on_write = refuse
            running.until(lambda: running.writers.is_down)
        database.on_write = lambda _: None
        running.wait_until_up()
        steady_ns = running.writers.tracker.last_ack_ns - running.writers.outages[-1].end_ns
    assert steady_ns >= monitor.CHECK_AFTER_NS
    # On a busy machine, writes can succeed for long enough to be announced in between.
    assert running.output().count("Writes are failing") <= 1 + running.output().count("resumed on")


def test_connections_that_outlast_a_demotion_are_no_split_brain_after_a_failback(drill, database):
    def reject_unless_leader(session):
        if session.server != database.server:
            raise ProbeError(Symptom.READ_ONLY, "read-only", is_definite=True)

    database.on_write = reject_unless_leader
    with drill() as running:
        running.more_writes(5)
        for server in "ba":
            database.server = server
            running.until(lambda: running.writers.tracker.server == database.server)
            running.more_writes(20)
            assert {session.server for session in [*database.sessions]} == {"a", "b"}
    failovers = [outage for outage in outages_of(running.run) if outage.new_server]
    assert [outage.split_brain_ns for outage in failovers] == [0, 0]


def test_failback_behind_a_transaction_pooler_is_no_split_brain(drill, database):
    database.on_write = lambda session: setattr(session, "server", database.server)
    with drill() as running:
        running.more_writes(5)
        for server in "ba":
            database.server = server
            running.until(lambda: running.writers.tracker.server == database.server)
            running.more_writes(20)
    failovers = [outage for outage in outages_of(running.run) if outage.new_server]
    assert [(outage.new_server, outage.split_brain_ns) for outage in failovers] == [
        ("b", 0),
        ("a", 0),
    ]


@pytest.mark.usefixtures("fast_probes")
def test_pool_is_replaced_if_its_connections_go_silent(drill, database):
    with drill(200) as running:
        running.until(lambda: len(running.writers._pool.idle) == pool.MAX_POOL)
        silent = {*database.sessions}
        database.on_write = lambda session: session in silent and database.hang(session)
        running.more_writes(pool.MAX_POOL + 1)
        since_ns = running.writers.tracker.last_ack_ns
        running.until(
            lambda: any(
                write.start_ns > since_ns and not write.is_fresh for write in running.run.attempts()
            )
        )


def test_wait_for_a_silent_old_leader_at_the_end_is_no_outage(drill, database, monkeypatch):
    monkeypatch.setattr(writers, "DRAIN_S", 1.2)
    with drill() as running:
        running.more_writes(1)
        database.on_write = lambda session: session.server == "a" and database.hang(session)
        running.until(lambda: any(pending.number for pending in [*running.writers._pool.pending]))
        database.server = "b"
        running.more_writes(5)
    assert [*running.run.attempts()][-1].outcome is Outcome.UNKNOWN
    assert outages_of(running.run)[-1].is_over


def test_write_that_outlasts_the_drill_does_not_bring_the_table_back(drill, database):
    with drill() as running:
        running.more_writes(1)
        database.on_write = database.hang
        running.until(lambda: any(pending.number for pending in [*running.writers._pool.pending]))
    database.rows = None
    database.released.set()
    wait_for(lambda: not database.sessions, "all connections are closed")
    assert database.rows is None


def test_table_exists_although_its_marker_was_lost(database):
    database.rows = {7}
    assert table.exists(database)


def test_errors_are_short_and_hide_the_password(drill, database):
    def fail(_session):
        raise ProbeError(Symptom.ERROR, f"bad {database.secret} {'word ' * 99}", is_definite=True)

    database.on_login = fail
    with drill() as running:
        running.until(lambda: "failing: other errors (bad *** word" in running.output())
    assert database.secret not in (running.run.folder / "history.jsonl").read_text("utf-8")
    assert max(map(len, running.output().splitlines())) < 140


def test_bug_in_a_thread_ends_the_drill(drill, database):
    database.on_write = lambda _: 1 / 0
    with drill() as running, pytest.raises(ZeroDivisionError):
        running.until(lambda: False)


@pytest.mark.parametrize("fault", ["hangs", "dies"])
def test_writes_that_the_replica_does_not_answer_for_count_as_missed(drill, database, fault):
    replica = Database()
    replica.rows = database.rows
    with drill(replica=replica) as running:
        running.more_writes(5)
        has_failed = threading.Event()

        def fail(session):
            has_failed.set()
            (database.hang if fault == "hangs" else refuse)(session)

        replica.on_login = replica.on_read = fail
        running.until(has_failed.is_set)
        running.more_writes(20)
    reads = reads_of(running.run)
    assert reads.writes >= reads.stale >= reads.never_visible >= 20
    assert reads.stale >= reads.unanswered >= 20


def test_time_in_which_a_read_hangs_is_a_delay(drill, database, monkeypatch):
    monkeypatch.setattr(reader, "MAX_READ_NS", 10**8)
    replica, has_hung = Database(), threading.Event()
    replica.rows = database.rows
    replica.on_read = lambda session: (has_hung.set(), database.hang(session))
    with drill(replica=replica) as running:
        running.until(has_hung.is_set)
        running.more_writes(20)
        database.released.set()
        running.more_writes(5)
    reads = reads_of(running.run)
    assert reads.stale >= 20
    assert reads.longest_ms >= 200


def test_time_until_a_write_is_visible_excludes_its_own_latency(drill, database):
    replica = Database()
    replica.rows = database.rows
    database.on_write = lambda _session: time.sleep(0.3)
    with drill(replica=replica) as running:
        running.until(lambda: replica.sessions)
        running.more_writes(15)
    assert min(reads_of(running.run).delays_ms) < 300


def test_each_read_counts_once_however_often_the_counts_are_saved(drill, database, monkeypatch):
    monkeypatch.setattr(reader, "SAVE_NS", 0)
    replica = Database()
    replica.rows = database.rows
    with drill(replica=replica) as running:
        running.until(lambda: replica.sessions)
        running.more_writes(20)
    assert len([*running.run.events(Reads)]) > 2
    assert 0 < reads_of(running.run).writes <= len(database.rows)


def test_slow_read_that_finds_its_write_counts_and_drops_no_other(drill, database):
    replica = Database()
    replica.rows = database.rows
    with drill(replica=replica) as running:
        running.until(lambda: replica.sessions)
        running.more_writes(5)
        has_hung = threading.Event()
        replica.on_read = lambda session: (has_hung.set(), database.hang(session))
        running.until(has_hung.is_set)
        running.more_writes(20)
        time.sleep(0.1)
        database.released.set()
        running.more_writes(5)
    assert sum(delay_ms >= 100 for delay_ms in reads_of(running.run).delays_ms) >= 20


def test_reader_samples_every_replica_and_a_fast_one_hides_no_delay(drill, database, monkeypatch):
    monkeypatch.setattr(reader, "TURN_S", 0.1)
    monkeypatch.setattr(reader, "MAX_CONNECTIONS", 5)
    replicas, is_stuck = Database(), itertools.cycle([False, True])
    replicas.rows = database.rows

    def balance(session):
        if next(is_stuck):
            session.read = lambda _first, _end: ()

    replicas.on_login = balance
    with drill(replica=replicas) as running:
        running.until(lambda: len(replicas.sessions) == 5)
        running.more_writes(30)
        assert len(replicas.sessions) <= 5
    reads = reads_of(running.run)
    assert reads.never_visible >= reads.stale > 0
    assert reads.delays_ms
    wait_for(lambda: not replicas.sessions, "all connections are closed")


def test_logins_of_the_reader_delay_no_read(drill, database, monkeypatch):
    monkeypatch.setattr(reader, "TURN_S", 0.05)
    monkeypatch.setattr(reader, "DRAIN_NS", 10 * 10**9)
    replica = Database()
    replica.rows = database.rows
    replica.on_login = lambda session: replica.logins > 2 and database.hang(session)
    with drill(replica=replica) as running:
        running.until(lambda: replica.logins > 2)
        running.more_writes(20)
    reads = reads_of(running.run)
    assert len(reads.delays_ms) >= 20
    assert reads.never_visible == 0


def test_writes_that_a_failover_lost_are_no_delay_of_the_replica(drill, database, monkeypatch):
    monkeypatch.setattr(reader, "TURN_S", 0.1)
    monkeypatch.setattr(reader, "DRAIN_NS", 10 * 10**9)
    replica = Database()
    with drill(replica=replica) as running:
        running.more_writes(15)
        database.on_write = lambda session: session.server == "a" and refuse(session)
        database.rows = replica.rows
        database.server = "b"
        running.more_writes(15)
    reads = reads_of(running.run)
    assert reads.stale > 0
    assert reads.never_visible == 0


def rows_by_server(database):
    """Give each server its own rows, unless the returned dictionary has one set for both."""
    rows = {"a": set(), "b": set()}

    class Separate(Session):
        def write(self, number):
            database.on_write(self)
            rows[self.server].add(number)

        def read(self, first, end):
            return rows[self.server].intersection(range(first, end))

    def log_in(server=""):
        session = Separate(database)
        session.server = server or database.server
        database.on_login(session)
        return session

    database.connect = lambda **_: log_in()
    return rows, log_in


@pytest.mark.extended  # it takes seconds
@pytest.mark.usefixtures("fast_probes")
@pytest.mark.parametrize("is_shared", [True, False])
def test_former_leader_is_split_only_if_its_writes_do_not_arrive(database, drill, is_shared):
    rows, _ = rows_by_server(database)
    if is_shared:
        rows["b"] = rows["a"]
    with drill() as running:
        tracker = running.writers.tracker
        running.more_writes(10)
        database.server = "b"
        if is_shared:
            running.until(lambda: tracker.is_peer("a"))
            database.server = "a"
            running.until(lambda: running.writers.steady_s > 1)
        else:
            running.until(lambda: "Split brain" in running.output())
    replayed = OutageTracker(tracker.interval_ns)
    for attempt in running.run.attempts():
        replayed.add(attempt)
    assert bool(replayed.replaced["a"].split_brain_ns) != is_shared
    assert replayed.was_replaced("a", attempt.end_ns) != is_shared


@pytest.mark.usefixtures("fast_probes")
@pytest.mark.parametrize("is_promoted", [True, False])
def test_later_host_gets_writes_only_after_its_promotion(database, drill, is_promoted):
    rows, log_in = rows_by_server(database)
    logins = itertools.count()

    def second_host():
        if next(logins) < 3 and is_promoted:
            raise ProbeError(Symptom.READ_ONLY, "read-only", is_definite=True)
        return log_in("b")

    database.logins_per_host = lambda: [lambda: log_in("a"), second_host]
    with drill() as running:
        running.until(lambda: rows["b"] or (not is_promoted and next(logins) > 30))
    assert bool(rows["b"]) == is_promoted
