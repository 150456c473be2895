"""Drills through failures of PostgreSQL, compared with the rows that its servers have."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager, suppress

import psutil
import pytest

from tests.campaigns.drills import Failover, try_failover
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.history import attempts, wait_for_writes_on, writes_on
from tests.cluster.drill.stock_postgres import failovers, reported_lost, running_chain, unanswered
from tests.orchestration.engines.runbooks.stock import SECRET

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs SIGSTOP and terminals")

DRILL_CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '/*%INTO quorum%'"


@pytest.fixture
def start_chain(require_server, tmp_path):
    require_server("postgres")
    with ExitStack() as stack:
        yield lambda standbys=1: stack.enter_context(running_chain(tmp_path, standbys))


def seconds_of(drill, symptom):
    starts_ns = [write["start_ns"] for write in attempts(drill, symptom)]
    return (max(starts_ns) - min(starts_ns)) / 1e9 if starts_ns else 0


@pytest.mark.alone
def test_loss_and_downtime_match_the_ground_truth(require_server, tmp_path):
    require_server("postgres")
    failover = Failover(is_synchronous=False, is_multi_host=False, cut_s=0.5, dead_s=0.5)
    assert try_failover(tmp_path, failover).misses == []


def test_frozen_primary_is_down_until_its_standby_is_promoted(start_chain):
    servers = start_chain()
    with servers.drill(servers.multi_host_address) as drill:
        servers.wait_for_replication(drill)
        servers.freeze(0)
        drill.wait_for_output("Writes are failing: no response")
        drill.wait_until(lambda: attempts(drill, "timed_out"), "a login times out")
        servers.promote_standby(1)
        assert psutil.Process(drill.process.pid).num_fds() < 128
        # Each login waits for the frozen host first, and its own writes are still unanswered.
        wait_for_writes_on(drill, servers.port(1))
        present = servers.rows(1, drill.table)
        exit_code = drill.finish()
        lost = {write["key"] for write in writes_on(drill, servers.port(0))} - present
        assert (exit_code, reported_lost(drill)) == (int(bool(lost)), lost)
        (outage,) = failovers(drill)
        symptoms = outage["seconds_by_symptom"]
        assert symptoms["timed_out"] > 0.8 * outage["downtime_s"] > 2
        assert outage["unknown"] > 0
        assert drill.summary["skipped_hosts"] == ["timed_out"]
        assert drill.summary["outages"][-1]["is_over"]
        assert not servers.has(1, drill.table)


def test_thawed_primary_that_keeps_accepting_writes_is_a_split_brain(start_chain):
    servers = start_chain()
    with servers.drill(servers.address, "--rate", "20") as drill:
        servers.wait_for_replication(drill)
        servers.freeze(0)
        drill.wait_for_output("Writes are failing")
        servers.promote_standby(1)
        wait_for_writes_on(drill, servers.port(1))
        servers.thaw(0)
        drill.wait_for_output("Split brain")
        wait_for_writes_on(drill, servers.port(0))
        # A write can be replicated before the freeze and acknowledged after the thaw, so only the
        # rows tell what was lost.
        on_new = servers.rows(1, drill.table)
        # The old primary acknowledges writes until the end, so only the final check can be exact.
        assert drill.finish() == 1
        on_old = {write["key"] for write in writes_on(drill, servers.port(0))}
        (outage,) = failovers(drill)
        assert on_old <= servers.rows(0, drill.table)
        assert reported_lost(drill) == on_old - on_new
        assert outage["lost"] == len(reported_lost(drill)) >= 10
        assert outage["split_brain_s"] > 0


def test_split_brain_without_downtime_has_the_exact_loss(start_chain):
    servers = start_chain()
    with servers.drill(servers.address) as drill:
        servers.wait_for_replication(drill)
        servers.promote_standby(1)
        drill.wait_for_output("Split brain")
        drill.wait_for_output("lost so far")
        wait_for_writes_on(drill, servers.port(0))
        new_rows = servers.rows(1, drill.table)
        assert drill.finish() == 1
        lost = servers.rows(0, drill.table) - new_rows - unanswered(drill)
        assert reported_lost(drill) == lost
        (outage,) = failovers(drill)
        assert outage["lost"] == drill.summary["lost"] == len(lost)
        assert outage["split_brain_s"] > 0
        assert "split brain" in (drill.folder / "report.md").read_text().lower()


def test_two_failovers_have_their_own_loss_and_a_read_only_server_is_down(start_chain):
    servers = start_chain(2)
    with servers.drill(servers.address) as drill:
        servers.wait_for_replication(drill, 2)
        servers.links[1].cut()
        drill.wait_for_writes(10)
        servers.crash(0)
        servers.boot(0, as_standby=True)
        drill.wait_until(lambda: seconds_of(drill, "read_only") >= 1, "1 s of read-only errors")
        servers.promote_standby(1)
        wait_for_writes_on(drill, servers.port(1))
        servers.wait_for_replication(drill, 2)
        servers.links[2].cut()
        drill.wait_for_writes(30)
        servers.crash(1)
        servers.promote_standby(2)
        wait_for_writes_on(drill, servers.port(2))
        last_rows = servers.rows(2, drill.table)
        assert drill.finish() == 1
        servers.boot(1)
        rows = [servers.rows(index, drill.table) - unanswered(drill) for index in (0, 1)]
        losses = [rows[0] - rows[1], rows[1] - last_rows]
        assert reported_lost(drill) == losses[0] | losses[1]
        first, second = failovers(drill)
        assert [first["lost"], second["lost"]] == [*map(len, losses)]
        assert all(losses)
        assert not first["is_unreplicated"]
        assert first["seconds_by_symptom"]["read_only"] >= 0.3
        assert first["seconds_by_symptom"]["refused"] > 0
        assert "read_only" not in second["seconds_by_symptom"]


def test_database_that_stays_down_is_unknown_until_the_drill_is_resumed(start_chain):
    """Before that, a standby that never received the table is promoted."""
    servers = start_chain()
    servers.links[1].cut()
    with servers.drill(servers.address, "--timeout", "1s") as drill:
        drill.wait_for_writes(10)
        servers.crash(0)
        assert not servers.has(1, drill.table)
        servers.promote_standby(1)
        wait_for_writes_on(drill, servers.port(1))
        failures = len(attempts(drill, "refused"))
        servers.crash(1)
        drill.wait_until(lambda: len(attempts(drill, "refused")) > failures + 20, "an outage")
        drill.finish()
        assert not drill.summary["is_verified"]
        assert not drill.summary["outages"][-1]["is_over"]
        assert "--resume" in drill.output

        servers.boot(1)
        assert drill.run_later("drill", "--resume", drill.folder).returncode == 1
        assert reported_lost(drill) == {write["key"] for write in writes_on(drill, servers.port(0))}
        assert drill.summary["is_verified"]
        assert failovers(drill)[0]["is_unreplicated"]
        assert not servers.has(1, drill.table)


def test_blocked_commits_use_few_connections_and_end_as_unknown(start_chain):
    servers = start_chain()
    servers.make_synchronous()
    with servers.drill(servers.address, "--timeout", "1s", "--rate", "500") as drill:
        drill.wait_for_writes()
        servers.links[1].cut()
        drill.wait_until(lambda: len(attempts(drill, "timed_out")) >= 10, "writes are held back")
        assert 0 < servers.query(0, DRILL_CONNECTIONS)[0][0] <= 12
        servers.crash(0)
        assert drill.finish() == 2
        assert (drill.summary["verdict"], drill.summary["is_verified"]) == ("unknown", False)
        assert "Data loss (RPO): unknown" in drill.output
        history = (drill.folder / "history.jsonl").read_bytes()
        assert drill.run_later("drill", "--resume", drill.folder).returncode != 0

        servers.promote_standby(1)
        # The loss is now known, but the length of the outage is not.
        assert drill.run_later("drill", "--resume", drill.folder).returncode == 2
        assert (drill.summary["lost"], drill.summary["is_verified"]) == (0, True)
        assert 0 < drill.summary["unknown"] <= 12
        assert (drill.folder / "history.jsonl").read_bytes() == history
        assert not servers.has(1, drill.table)


@pytest.mark.alone
def test_reader_measures_the_apply_delay(start_chain):
    servers = start_chain()
    servers.configure(1, "recovery_min_apply_delay", "200ms")
    with servers.drill(servers.address, "--reader", servers.url(1), "--duration", "3s") as drill:
        assert drill.wait() == 0
        reader = drill.summary["reader"]
    assert reader["stale"] >= 0.99 * reader["writes"] > 100
    assert reader["p50_ms"] == pytest.approx(200, rel=0.1)
    assert reader["p99_ms"] >= reader["p50_ms"]
    assert (reader["never_visible"], reader["on_leader"]) == (0, 0)


def test_replica_that_is_stuck_and_then_dies_misses_the_later_writes(start_chain):
    servers = start_chain()
    arguments = ("--reader", servers.url(1), "--require", "visible<1s")
    with servers.drill(servers.address, *arguments) as drill:
        servers.wait_for_replication(drill)
        servers.query(1, "SELECT pg_wal_replay_pause()")
        drill.wait_for_writes()
        servers.crash(1)
        before = len(drill.acknowledged())
        drill.wait_for_writes(50)
        assert drill.finish() == 99
        reader = drill.summary["reader"]
        later_writes = len(drill.acknowledged()) - before
        assert min(reader["stale"], reader["never_visible"]) >= later_writes
        assert reader["errors"] > 0
        assert reader["p99_ms"] is None


@contextmanager
def drill_in_terminal(folder, *arguments):
    """Yields the process, and a function that returns its output without escape sequences."""
    screen, terminal = os.openpty()
    chunks = []

    def collect():
        with suppress(OSError):
            while chunk := os.read(screen, 65_536):
                chunks.append(chunk)

    variables = {"QUORUMETER_PASSWORD": SECRET, "TERM": "xterm", "COLUMNS": "100"}
    process = subprocess.Popen(
        [sys.executable, "-m", "orchestration", "drill", *arguments, "--yes", "--out", folder],
        env=os.environ | variables | {"QUORUMETER_STATE_DIR": str(folder / "state")},
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
    )
    os.close(terminal)
    (collector := threading.Thread(target=collect)).start()
    try:
        yield (
            process,
            lambda: re.sub(r"\x1b\[[\d;?]*\w", "", b"".join(chunks).decode(errors="replace")),
        )
    finally:
        process.kill()
        process.wait()
        collector.join()
        os.close(screen)
        sys.stdout.buffer.write(b"".join(chunks))


def test_live_view_follows_an_outage_but_a_suspended_drill_is_none(start_chain, tmp_path):
    servers = start_chain(0)
    with drill_in_terminal(tmp_path / "out", servers.url(0)) as (process, output):

        def wait_for_view(pattern):
            start = len(output())
            return wait_for(lambda: re.search(pattern, output()[start:]), pattern)

        writing = (
            rf"Writing to 127\.0\.0\.1:{servers.port(0)}\s+Last acknowledged write: "
            r"(\d\d:\d\d:\d\d) · (\d+) acknowledged · \d+ outages?"
        )
        first_view = wait_for_view(writing)
        process.send_signal(signal.SIGSTOP)
        time.sleep(3)
        process.send_signal(signal.SIGCONT)
        wait_for(lambda: int(wait_for_view(writing)[2]) > int(first_view[2]) + 40, "more writes")
        assert wait_for_view(writing)[1] != first_view[1]
        # On a busy machine, the server itself can stall for a second.
        assert not re.search(r"Down for ([3-9]|\d\d)\.|downtimes: ([3-9]|\d\d)\.", output())

        servers.crash(0)
        wait_for_view(r"Down for \d+\.\d s: refused \(.*refused\)\s+Last acknowledged write")
        (line,) = re.findall(r"Writes are failing: refused.*", output())
        assert len(line) < 125
        servers.boot(0)
        wait_for_view(r"[1-9] outages? · 0 lost\s+Latest downtimes: .*\d s")
        process.send_signal(signal.SIGINT)
        assert process.wait(90) == 0
    summary = json.loads((tmp_path / "out" / "latest" / "summary.json").read_bytes())
    assert summary["paused_s"] >= 2.9
    assert all(
        "refused" in outage["seconds_by_symptom"] or outage["downtime_s"] < 3
        for outage in summary["outages"]
    )


def test_reader_on_the_primary_sees_every_write_and_proves_nothing(start_chain):
    servers = start_chain(0)
    with servers.drill(
        servers.address, "--reader", servers.url(0), "--duration", "1s", "--require", "stale<1%"
    ) as drill:
        assert (drill.wait(), drill.summary["result"]) == (2, "unknown")
        reader = drill.summary["reader"]
    assert reader["on_leader"] == reader["writes"] > 0
    assert (reader["stale"], reader["never_visible"]) == (0, 0)
    assert reader["p99_ms"] > 0  # the round trip
