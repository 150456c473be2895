"""pgbench as the load generator, against a real PostgreSQL."""

import re
import shlex
import subprocess
from copy import replace

import psutil
import pytest

from orchestration.analysis.stats import describe_ms
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.request import to_scenario
from orchestration.config.scenario import PlannedTrial
from orchestration.config.target import parse_target
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import Attached
from orchestration.errors import ClusterError, UsageError
from orchestration.load.contract.results import TimelineTail, timeline_path
from orchestration.system.cores import Cores
from orchestration.workload import pgbench
from orchestration.workload.locust import LoadgenError
from tests.orchestration.clusters import cluster_of
from tests.orchestration.requests import sweep_request

SECRET = "not-to-be-seen"


def scenario_of(*scripts, options="", scale=None, url=None, **load):
    custom = CustomWorkload(
        kind="pgbench",
        path=str(scripts[0]),
        scripts=tuple(map(str, scripts)),
        scale=scale,
        arguments=tuple(options.split()),
    )
    load = {"warmup_s": 0.1, "duration_s": 0.4} | (load or {"users": 2})
    request = sweep_request(engine="postgres", followers=1, **load)
    scenario = to_scenario(request, fresh_seed=1, custom=custom)
    if url is None:
        return scenario
    return replace(scenario, cluster=replace(scenario.cluster, location=Attached(url)))


@pytest.fixture(scope="module")
def program(require_server):
    require_server("postgres")
    return pgbench.find_pgbench(find("postgres"))[0]


@pytest.fixture(scope="module")
def cluster(require_server, tmp_path_factory):
    """A primary with pgbench's tables, and one standby."""
    require_server("postgres")
    folder = tmp_path_factory.mktemp("pgbench")
    cluster = cluster_of(
        "postgres",
        followers=1,
        ack="memory",
        log_dir=folder / "nodes",
        data_dir=folder / "data",
        secret=SECRET,
    )
    try:
        cluster.start()
        pgbench.create_tables(scenario_of("tpcb-like"), cluster, SECRET)
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def script(tmp_path):
    def write(text, name="script.sql"):
        path = tmp_path / name
        path.write_text(text, encoding="utf-8")
        return path

    return write


@pytest.fixture
def run_trial(cluster, tmp_path):
    """Runs a trial in the folder "trial", and checks that neither a process nor a log is left."""
    pids = set()

    def run(scenario, on_row=lambda _: None, on_poll=lambda _: None, **of_trial):
        def poll(load_pids):
            pids.update(load_pids)
            on_poll(load_pids)

        runner = pgbench.make_runner(scenario, Cores(), secret=SECRET)
        trial = PlannedTrial(block=0, k=0, seed=7, **of_trial)
        return runner(trial, cluster.leader_url, tmp_path / "trial", on_row, poll)

    yield run
    assert pids
    assert not any(map(psutil.pid_exists, pids))
    assert not [*tmp_path.glob("trial/pgbench_log*")]


def history_rows(cluster):
    return cluster._ask(cluster.leader_url, "SELECT count(*) FROM pgbench_history")[0][0]


def test_every_commit_is_recorded_and_nothing_is_truncated(cluster, run_trial, tmp_path):
    pgbench.try_scripts(scenario_of("tpcb-like"), cluster, SECRET)
    before, rows, commands = history_rows(cluster), [], []
    result = run_trial(
        scenario_of("tpcb-like", users=4, processes=2, duration_s=1.4),
        rows.append,
        lambda pids: commands.append(" ".join(psutil.Process(pids[0]).cmdline())),
    )
    assert before > 0
    assert result.recorded == history_rows(cluster) - before
    assert 0 < result.operations["tpcb-like"].ok == result.offered < result.recorded
    assert 0 < result.generator_cpu_share <= 1
    assert any("--client=4 --jobs=2" in line for line in commands)
    assert not any(SECRET in line for line in commands)
    timeline = TimelineTail(timeline_path(tmp_path / "trial", 0)).new_rows()
    assert (rows[0].t_s, rows[0].ok) == (timeline[0].t_s, timeline[0].ok)


def test_scripts_are_weighted_and_failures_counted_by_kind(run_trial, script):
    if pgbench.find_pgbench(find("postgres"))[1] < pgbench.COUNTS_FAILURES_SINCE:
        pytest.skip("needs pgbench 15")
    failing = "DO $$ BEGIN RAISE SQLSTATE '{}'; END $$;"
    scripts = (
        f"{script('SELECT :x, :scale;', 'a@b.sql')}@8",
        script(failing.format("40P01"), "deadlock.sql"),
        script(failing.format("40001"), "conflict.sql"),
        "select-only@0",
    )
    scenario = scenario_of(*scripts, options="-D x=1 --max-tries 2 -c 2", rate_per_s=500.0)
    operations = run_trial(scenario).operations
    assert {name: set(operation.errors) for name, operation in operations.items()} == {
        "a@b.sql": set(),
        "deadlock.sql": {"deadlock"},
        "conflict.sql": {"serialization"},
    }
    assert operations["a@b.sql"].ok > 2 * operations["deadlock.sql"].completed


def test_waiting_for_a_client_is_latency_and_leaves_a_backlog(run_trial, script):
    slow = script("SELECT pg_sleep(0.05);")
    scenario = scenario_of(slow, options="-c 1", rate_per_s=1.0, warmup_s=0.0, duration_s=10.0)
    # As in `saturate`, the trial has its own rate and duration.
    result = run_trial(scenario, rate_per_s=200.0, duration_s=0.4)
    assert result.measured_s < 5
    histograms = result.operations["script.sql"].histograms
    assert histograms["service"].upper_percentiles_ns([100])[0] > 200e6
    assert (
        describe_ms(histograms["send_delay"])["mean"]
        < describe_ms(histograms["service"])["mean"] / 4
    )
    assert result.unfinished > 0
    assert result.offered == pytest.approx(200 * result.measured_s, rel=0.4)


def test_aborted_client_ends_the_trial_with_the_message_and_line(run_trial, script):
    path = script("SELECT 1;\n\nSELECT 1 / :client_id;\n")
    with pytest.raises(LoadgenError) as raised:
        run_trial(scenario_of("select-only", path, users=2, duration_s=600.0))
    assert re.fullmatch(
        rf"pgbench failed in {re.escape(str(path))}:3: client 0 .*division by zero",
        raised.value.reason,
    )


@pytest.mark.parametrize(
    ("before", "line"),
    [
        ("WITH x AS (\n  SELECT\n    1\n) TABLE x;\n\n", ":6"),
        ("SELECT\n1 UNION\nSELECT\n2; -- both\n-- next\n", ":6"),
        ("SELECT\n1 AS a \\gset\n\\set b 1 + \\\n  2\n", ":5"),
        ("VALUES (1) \\; VALUES (2);\nVALUES (3)\n\\set a 1\n", ":4"),
        ("/* a\n b */ VALUES (1); VALUES (2) -- c\r\n;\r\n", ":4"),
        ("-- first\n", ":2"),
        ("VALUES (';\nSELECT\n');\n", ""),
    ],
    ids=["subquery", "union", "meta-commands", "compound", "block", "comment", "ambiguous"],
)
def test_error_has_its_own_line_or_none(cluster, script, before, line):
    path = script(f"{before}SELECT\n  nope;\nSELECT\n  1;\n")
    with pytest.raises(UsageError, match=re.escape(f"{path}{line}: ")):
        pgbench.try_scripts(scenario_of(path), cluster, SECRET)


def test_trials_with_one_seed_insert_different_keys(cluster, run_trial, script):
    cluster.run_script(script("CREATE TABLE tickets (id bigint PRIMARY KEY);"))
    path = script(f"\\set id random(1, {2**60})\nINSERT INTO tickets VALUES (:id);")
    recorded = sum(run_trial(scenario_of(path)).recorded for _ in range(2))
    assert cluster._ask(cluster.leader_url, "SELECT count(*) FROM tickets")[0][0] == recorded


def test_check_of_scripts_finds_keys_that_repeat_in_each_trial(cluster, script):
    cluster.run_script(script("CREATE TABLE seats (id serial PRIMARY KEY);"))
    pgbench.try_scripts(scenario_of(script("INSERT INTO seats DEFAULT VALUES;")), cluster, SECRET)
    path = script("\\set id :id + 1\nINSERT INTO seats VALUES (:id);")
    with pytest.raises(UsageError, match=r"(?s)duplicate key.*sequence"):
        pgbench.try_scripts(scenario_of(path, options="-D id=100"), cluster, SECRET)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_scripts_may_have_any_unicode_encoding(cluster, run_trial, tmp_path, encoding):
    path = tmp_path / "script.sql"
    path.write_text("SELECT 1 / ('é' = chr(233))::int;\r\n", encoding=encoding)
    cluster.run_script(path)
    assert run_trial(scenario_of(path)).recorded > 0
    assert not [*tmp_path.glob("trial/*.sql")]
    path.write_text("SELECT 1;\r\nSELEC 1;\r\n", encoding=encoding)
    with pytest.raises(UsageError, match=re.escape(f"{path}:2: ")):
        pgbench.try_scripts(scenario_of(path), cluster, SECRET)
    path.write_text("SELECT 1;\r\n\\nonsense\r\n", encoding=encoding)
    with pytest.raises(UsageError, match=re.escape(f"{path}:2: ")):
        pgbench.check(scenario_of(path))


def test_another_encoding_is_named_unless_the_script_declares_it(cluster, tmp_path):
    path = tmp_path / "script.sql"
    path.write_text("SELECT 'é';", encoding="cp1252")
    with pytest.raises(UsageError, match="Save it as UTF-8"):
        cluster.run_script(path)
    with pytest.raises(UsageError, match="Save it as UTF-8"):
        pgbench.try_scripts(scenario_of(path), cluster, SECRET)
    path.write_text("SET client_encoding = WIN1252;\nSELECT 'é';", encoding="cp1252")
    cluster.run_script(path)


def test_init_stops_at_an_error_or_at_damage_in_a_large_script(cluster, tmp_path):
    path = tmp_path / "script.sql"
    path.write_bytes(b"SELEC 1;\n" + b"SELECT 1;\n" * 500_000 + b"SELECT '\xff';")
    with pytest.raises(UsageError, match="line 1: ") as failure:
        cluster.run_script(path)
    assert "UTF-8" not in str(failure.value)
    path.write_bytes(("-- a comment\n" * 10_000).encode("utf-16")[:-1])
    with pytest.raises(UsageError, match="Save it as UTF-8"):
        cluster.run_script(path)


def test_init_passes_on_what_psql_says_about_an_archive(cluster, script):
    with pytest.raises(ClusterError, match="pg_restore"):
        cluster.run_script(script("PGDMP\x01\x0e\n"))


def test_interrupt_stops_pgbench(run_trial):
    def interrupt(_):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run_trial(scenario_of("select-only", users=1, duration_s=600.0), on_poll=interrupt)


def test_killed_pgbench_is_reported(run_trial):
    with pytest.raises(LoadgenError, match="pgbench was killed by signal 9"):
        run_trial(scenario_of("select-only"), on_poll=lambda pids: psutil.Process(pids[0]).kill())


def test_logs_are_limited(run_trial, monkeypatch):
    monkeypatch.setattr(pgbench, "MAX_LOG_BYTES", 1_000)
    with pytest.raises(LoadgenError, match=r"its logs exceeded .* Use a shorter --duration"):
        run_trial(scenario_of("select-only", users=1, duration_s=600.0))


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        (
            "-- SELECT\n\\set id random(1, 9)\nSELECT\n  1 AS n \\gset\n\nSELECT\n  * FROM nope;",
            6,
            'relation "nope" does not exist',
        ),
        ("SELECT 1; SELECT 1;\r\n\\set x 1 / 0\r\n", 2, "division by zero"),
        ("\\if 0\nSELEC 1;\n\\else\n  SELEC 1;\n\\endif\n", 4, "syntax error"),
    ],
)
def test_check_of_scripts_names_the_file_and_line(cluster, script, text, line, message):
    path = script(text)
    with pytest.raises(
        UsageError, match=f"{re.escape(str(path))}:{line}: .*{message}(?s:.*)database postgres"
    ):
        pgbench.try_scripts(scenario_of("select-only", path), cluster, SECRET)


def test_script_without_the_standard_tables_is_told_of_scale(cluster, script):
    cluster._ask(cluster.leader_url, "CREATE DATABASE bare")
    url = cluster.leader_url.removesuffix("/postgres") + "/bare"
    bare = cluster_of("postgres", url=url, secret=SECRET)
    path = script("UPDATE pgbench_tellers SET tbalance = 1;")
    with pytest.raises(UsageError, match=r"Pass --scale 1 "):
        pgbench.try_scripts(scenario_of(path), bare, SECRET)
    pgbench.create_tables(scenario_of(path, scale=1), bare, SECRET)
    pgbench.try_scripts(scenario_of(path, scale=1), bare, SECRET)


def test_script_reaches_the_schema_of_the_address(cluster, script):
    tables = (f"CREATE TABLE {name}.visits (n int)" for name in ("public", "tenant"))
    cluster._ask(cluster.leader_url, "; ".join(["CREATE SCHEMA tenant", *tables]))
    url = parse_target(f"jdbc:{cluster.leader_url}?currentSchema=tenant", "--attach")
    scenario = scenario_of(script("INSERT INTO visits VALUES (1);"), url=url)
    pgbench.try_scripts(scenario, cluster_of("postgres", url=url, secret=SECRET), SECRET)
    counts = "SELECT (SELECT count(*) FROM public.visits), (SELECT count(*) FROM tenant.visits)"
    assert cluster._ask(cluster.leader_url, counts) == [(0, 2)]


def test_existing_cluster_gets_no_tables_but_a_command(cluster, program, monkeypatch):
    cluster._ask(cluster.leader_url, "CREATE DATABASE shop")
    url = cluster.leader_url.removesuffix("/postgres") + "/shop"
    scenario = scenario_of("simple-update", scale=1, url=url)
    existing = cluster_of("postgres", url=url, secret=SECRET)
    pgbench.create_tables(scenario, existing, SECRET)
    with pytest.raises(UsageError, match="pgbench_branches") as raised:
        pgbench.try_scripts(scenario, existing, SECRET)
    name, *arguments = shlex.split(str(raised.value).partition("create them with:\n")[2])
    assert name == "pgbench"
    monkeypatch.setenv("PGPASSWORD", SECRET)
    subprocess.run([program, *arguments], check=True, capture_output=True)
    pgbench.try_scripts(scenario, existing, SECRET)


@pytest.mark.usefixtures("program")
def test_syntax_error_needs_no_server(script):
    path = script("SELECT 1;\n\\set x random(1,\n")
    with pytest.raises(UsageError, match=f"{re.escape(str(path))}:2: syntax error"):
        pgbench.check(scenario_of(path))


@pytest.mark.parametrize(
    ("scripts", "settings", "message"),
    [
        (["tpcb"], {}, "neither a file nor a built-in script.*tpcb-like"),
        (["/no/such/script.sql"], {}, "/no/such/script.sql is neither"),
        (["tpcb-like@0"], {}, "weight 0"),
        (["tpcb-like"] * 33, {}, "at most 32"),
        (["tpcb-like"], {"scale": 101}, "at most 100"),
        (["tpcb-like"], {"options": "-c 3"}, "--users already sets"),
        (["tpcb-like"], {"options": "-c 0", "rate_per_s": 9.0}, "must be at least 1"),
        (["tpcb-like"], {"options": "-D x"}, "invalid variable definition"),
        (["tpcb-like"], {"total_requests": 9, "users": 1}, "Use --duration"),
    ],
)
@pytest.mark.usefixtures("program")
def test_check_refuses(scripts, settings, message):
    with pytest.raises(UsageError, match=message):
        pgbench.check(scenario_of(*scripts, **settings))


@pytest.mark.parametrize("options", ["-i", "--init", "-v", "--sampling-rate=0.1", "-M x", "shop"])
def test_options_that_change_tables_or_logs_are_refused(options):
    with pytest.raises(UsageError, match="It supports --protocol"):
        pgbench.parse_options(options.split())


def test_engine_without_pgbench_is_refused():
    with pytest.raises(UsageError, match="pgbench is a client of PostgreSQL"):
        pgbench.find_pgbench(find("mysql"))


def test_missing_pgbench_says_how_to_install_it():
    engine = find("postgres")
    missing = replace(engine.pgbench, name="no-such-pgbench", places=())
    with pytest.raises(ClusterError, match=r"was not found.*apt install postgresql.*conda install"):
        pgbench.find_pgbench(replace(engine, pgbench=missing))


def test_pgbench_is_found_beside_the_server(require_server, monkeypatch, tmp_path):
    (tmp_path / "postgres").symlink_to(require_server("postgres"))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(tmp_path))
    engine = find("postgres")
    program, _ = pgbench.find_pgbench(replace(engine, pgbench=replace(engine.pgbench, places=())))
    assert program == (tmp_path / "postgres").resolve().with_name("pgbench")


@pytest.mark.parametrize(
    ("rate_per_s", "free", "threads", "clients"),
    [(1, 97, 1, 4), (100, 97, 1, 25), (9_000, 97, 1, 48), (9_000, 297, 3, 63), (100, 1, 2, 2)],
)
def test_clients_of_an_open_loop(rate_per_s, free, threads, clients):
    assert pgbench.clients_for(rate_per_s, free, threads) == clients
