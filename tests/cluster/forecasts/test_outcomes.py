"""After the memo's change, an outcome is within its figures, or its first screen had the cause."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster.drill.proxies import PGBOUNCER, running_pgbouncer
from tests.cluster.forecasts.production import NAMES, ORDER, Workload, cost_ms, figure
from tests.cluster.nodes import wait_until
from tests.orchestration.engines.runbooks.stock import SECRET, blocked, frozen

pytestmark = pytest.mark.alone

HOT_ROW = "UPDATE pgbench_accounts SET abalance = 1 - abalance WHERE aid = 1;\n"
LIGHT = Workload("-c 12 -R 20", ORDER)
SHORTAGE = r"^. At k=1, .* would need # connections"
LIMIT = r"one row can commit at most # times per second"


def transaction(*statements, level="READ COMMITTED"):
    return f"BEGIN ISOLATION LEVEL {level};\n{''.join(statements)}COMMIT;\n"


def about(milliseconds):
    return pytest.approx(milliseconds, rel=0.2, abs=8)


@pytest.fixture
def site(start):
    site = start(near=60, far=80)
    assert site.client("pgbench", "--initialize", "--quiet", site.servers.url(0)).wait() == 0
    return site


HARMLESS = {
    "simple": Workload("-N -c 16 -R 30"),
    "low": Workload("-N -c 2 -R 2"),
    "savepoints": Workload("-c 4 -R 8", transaction(f"SAVEPOINT s;\n{ORDER}RELEASE s;\n" * 10)),
    "reads": Workload("-b simple-update@1 -b select-only@9 -c 10 -R 60"),
    "no_pool": Workload("--connect -c 8 -R 5", ORDER),
}


@pytest.mark.parametrize("name", HARMLESS)
def test_harmless_workload_gets_no_warning_and_pays_the_cost(site, name):
    memo, before = site.follow_memo(HARMLESS[name], duration_s=20 if name == "low" else 12)
    assert memo.answer.startswith("# Use synchronous replication to 1 of 2 standbys (k=1)")
    assert "may queue" not in memo.answer
    assert "synchronous_commit = off" not in memo.answer.replace("\\", "")
    commits_per_s = before.per_s / 10 if name == "reads" else before.per_s
    assert figure(memo, "At # commits/s") == pytest.approx(commits_per_s, rel=0.35)
    added_ms = site.measure(HARMLESS[name]).median_ms - before.median_ms
    assert added_ms == about(0 if name == "reads" else cost_ms(memo))


@pytest.mark.parametrize(
    ("workload", "cause"),
    [
        (Workload("-c 16 -R 30"), "one row"),
        (Workload("-c 16 -R 30", HOT_ROW), "one row"),
        (Workload("-c 16 -R 30", transaction(ORDER, "NOTIFY orders;\n")), "NOTIFY"),
        (Workload("-c 16 -R 7", transaction(HOT_ROW, "\\sleep 90 ms\n")), "wait for row locks"),
    ],
    ids=["tpcb", "big_table_row", "notify", "held_lock"],
)
def test_shared_lock_stays_within_the_stated_limit(site, workload, cause):
    memo, before = site.follow_memo(workload)
    after = site.measure(workload)
    assert cause in memo.answer
    assert after.median_ms > before.median_ms + 2 * cost_ms(memo)
    assert after.per_s <= 1.1 * figure(memo, LIMIT)


def test_repeatable_read_has_conflicts_below_the_limit(site):
    workload = Workload("-c 16 -R 6.5", transaction(HOT_ROW, level="REPEATABLE READ"))
    memo, before = site.follow_memo(workload)
    assert before.per_s < figure(memo, f"{LIMIT}; queues and serialization failures begin")
    assert site.measure(workload).failed > before.failed + 0.1


def test_request_pays_for_each_of_its_commits(site):
    workload = Workload("-c 4 -R 0.6", ORDER * 20)
    memo, before = site.follow_memo(workload, duration_s=25)
    assert site.measure(workload).median_ms - before.median_ms == about(20 * cost_ms(memo))


def test_small_pool_needs_the_stated_connections(site):
    memo, _ = site.follow_memo(Workload("-c 4 -R 100", ORDER))
    assert 5 < figure(memo, SHORTAGE) < 8
    assert site.measure(Workload("-c 4 -R 100", ORDER), duration_s=5).per_s < 70
    assert site.measure(Workload("-c 8 -R 100", ORDER), duration_s=5).per_s > 85


def test_batch_job_is_named_among_other_clients(site):
    workloads = Workload("-c 1", ORDER + "\\sleep 4 ms\n"), Workload("-N -c 8 -R 10")
    memo, before = site.follow_memo(*workloads)
    rate = figure(memo, r"^. At k=1, `app0`.* for its # commits/s, but has 1 open")
    assert rate == pytest.approx(before.per_s, rel=0.25)
    assert site.measure(*workloads).per_s <= 1.1 * figure(memo, LIMIT)


def test_pgbouncers_pool_is_in_the_headline_and_delays_reads(site, require_program):
    require_program(*PGBOUNCER)
    port = site.servers.port(0)
    with running_pgbouncer(port, "quorumeter", SECRET, default_pool_size=5) as pooler:
        url = site.servers.url(0).replace(str(port), str(pooler.port))
        workloads = Workload("-S -c 10 -R 30", url=url), Workload("-c 40 -R 110", ORDER, url)
        memo, _ = site.follow_memo(*workloads)
        assert figure(memo, SHORTAGE) > 5
        assert site.measure(*workloads).median_ms > 2 * cost_ms(memo)


def test_pool_that_carries_todays_wait_gets_no_warning(site):
    site.configure(NAMES, "ANY 1 (*)")
    memo, before = site.follow_memo(Workload("-c 4 -R 45", ORDER))
    assert memo.answer.startswith("# Keep")
    assert "more connections" not in memo.answer
    assert before.per_s == pytest.approx(45, rel=0.2)


def test_cost_without_the_near_standby_is_stated(start):
    site = start(near=10, far=80)
    memo, _ = site.follow_memo(LIGHT)
    assert site.measure(LIGHT, duration_s=4).median_ms == about(cost_ms(memo))
    site.servers.shut_down(1)
    degraded_ms = figure(memo, "If `near` fails, it is at least # ms")
    assert site.measure(LIGHT, duration_s=4).median_ms == about(degraded_ms)


def test_standby_on_the_primarys_site_gives_no_protection(start):
    site = start(near=0.1, far=60)
    memo, _ = site.follow_memo(LIGHT, duration_s=6)
    assert "gives no protection" in memo.answer
    assert "`--replica NAME`" in memo["Data loss (RPO)"]
    assert site.lost_with_site() > 0


@pytest.mark.parametrize("setting", ["", "ANY 1 (*)"])
def test_replica_option_leaves_that_standby_out(start, setting):
    site = start(near=0.1, far=60)
    site.configure(NAMES, setting)
    memo, _ = site.follow_memo(LIGHT, duration_s=6, options=("--replica", "far"))
    assert site.measure(LIGHT, duration_s=4).median_ms == about(cost_ms(memo)) == 60
    assert site.lost_with_site() == 0


@pytest.mark.parametrize("setting", ["ANY 1 (far)", "far", "FIRST 1 (far, near)"])
def test_setting_in_force_is_priced_with_its_own_standbys(start, setting):
    site = start(near=10, far=80)
    site.configure(NAMES, setting)
    memo, before = site.follow_memo(LIGHT, duration_s=6)
    assert site.value(f"SHOW {NAMES};") == setting
    assert before.median_ms == about(cost_ms(memo)) == 80


def test_delayed_standby_is_neither_priced_nor_listed(start):
    site = start(delayed=10, near=60, far=80)
    site.configure("recovery_min_apply_delay", "1h", index=1)
    memo, _ = site.follow_memo(LIGHT)
    assert site.value(f"SHOW {NAMES};") == 'ANY 1 ("far", "near")'
    assert site.measure(LIGHT, duration_s=4).median_ms == about(cost_ms(memo)) == 60


def test_subscriber_that_returns_acknowledges_no_commit(site):
    servers = site.servers
    servers.sql(0, "ALTER SYSTEM SET wal_level = logical;")
    servers.reboot(0)
    servers.sql(0, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding');")
    streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming';"
    wait_until(lambda: site.value(streaming) == "2", "the standbys", 60)
    site.follow_memo(LIGHT, duration_s=6)
    options = ("--start", "--slot=feed", "--fsync-interval=1", "--status-interval=1", "--file=-")
    with site.client("pg_recvlogical", *options, "-d", servers.url(0)) as subscriber:
        try:
            wait_until(lambda: site.value(streaming) == "3", "the subscriber")
            with frozen(servers, 1, 2), blocked(servers.sql, 0, ORDER):
                site.configure(NAMES, "ANY 1 (*)")
        finally:
            subscriber.kill()


def test_stalls_are_stated(site):
    """Both standbys pause for 2 s in every 6, as behind a link that a bulk load fills."""
    is_over = threading.Event()

    def stall():
        while not is_over.wait(4):
            with frozen(site.servers, 1, 2):
                is_over.wait(2)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(stall)
        try:
            memo, _ = site.follow_memo(LIGHT)
            after = site.measure(LIGHT)
        finally:
            is_over.set()
    assert max(after.latencies_ms) == about(1_000 * figure(memo, "stalls of up to # s"))
