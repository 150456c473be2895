"""`SqlUser` and `--init`, on real PostgreSQL, MariaDB and MySQL."""
# ruff: noqa: S608 - the statements contain only the tests' own text

import json
import os
import re
import subprocess
import sys
import textwrap
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.scenario import Scenario
from orchestration.errors import UsageError
from orchestration.load.connections.mysql.url import database_of, with_database
from orchestration.load.contract.results import read_trial
from orchestration.load.drivers.base import client_of
from orchestration.load.drivers.postgres_sql import number_placeholders
from orchestration.load.drivers.sql import session_opener
from orchestration.system.network import free_ports
from orchestration.system.polling import wait_until
from orchestration.workload.sql import try_tasks
from tests.orchestration.clusters import cluster_of

SECRET = "not-to-be-seen"
CHECKOUT = Path(__file__).parents[3] / "locustfiles" / "checkout.py"
OUTCOMES = Path(__file__).with_name("programs") / "sql_outcomes.py"
HEADER = """\
import gevent
from locust import task
from orchestration.load.sql import SqlUser
"""
ALL_DATABASES = pytest.mark.parametrize("database", ["postgres", "mariadb", "mysql"], indirect=True)
POSTGRES = pytest.mark.parametrize("database", ["postgres"], indirect=True)


class Database:
    """A primary with one follower, and the tables of checkout.sql."""

    def __init__(self, cluster, folder):
        self.cluster, self.folder = cluster, folder
        self.name = cluster.engine.name
        self.url = cluster.engine.sql_url(cluster.spec, cluster.leader_url)

    def query(self, sql):
        return self.cluster._ask(self.cluster.leader_url, sql)

    def driver(self, url):
        return closing(client_of("postgres" if self.name == "postgres" else "mariadb")(url, SECRET))

    def table(self, name):
        return name if self.name == "postgres" else f"quorumeter.{name}"

    def items(self):
        return sorted(item for (item,) in self.query(f"SELECT item FROM {self.table('orders')}"))

    def run_script(self, text):
        path = self.folder / "schema.sql"
        path.write_text(textwrap.dedent(text), encoding="utf-8")
        self.cluster.run_script(path)

    def locustfile(self, text):
        path = self.folder / "shop.py"
        path.write_text(HEADER + textwrap.dedent(text), encoding="utf-8")
        return path

    @contextmanager
    def locust(self, path, *options):
        """Runs plain Locust during the block."""
        command = [sys.executable, "-m", "locust", "-f", path, "--headless", "--host", self.url]
        command += ["--warmup=0", f"--results-dir={self.folder}", "--exit-code-on-error=0"]
        with (
            (self.folder / "log").open("wb") as log,
            subprocess.Popen(
                [*command, *options], env=os.environ | {"CLUSTER_TOKEN": SECRET}, stderr=log
            ) as process,
        ):
            try:
                yield process
                process.wait(60)
            finally:
                process.kill()

    @property
    def log(self):
        return (self.folder / "log").read_text(encoding="utf-8")

    def measure(self, path, *options, processes=1):
        with self.locust(path, *options) as process:
            pass
        assert process.returncode == 0, self.log
        return read_trial(self.folder, processes)

    def try_tasks(self, path):
        custom = CustomWorkload(kind="sql", path=str(path))
        load = {"trials": 1, "warmup_s": 0.0, "duration_s": 1.0, "rate_per_s": 1.0, "seed": 1}
        scenario = Scenario(
            cluster=self.cluster.spec,
            workload="custom",
            custom=custom,
            quorums=(0,),
            users=None,
            total_requests=None,
            **load,
        )
        try_tasks(scenario, self.cluster, SECRET)


@pytest.fixture(scope="module")
def started(tmp_path_factory, require_server):
    """Returns the running cluster of an engine, which all tests share."""
    clusters = {}

    def start(name):
        if name not in clusters:
            require_server(name)
            folder = tmp_path_factory.mktemp(name)
            options = {"log_dir": folder / "nodes", "data_dir": folder / "data", "secret": SECRET}
            cluster = clusters[name] = cluster_of(name, followers=1, **options)
            cluster.start()
            cluster.run_script(CHECKOUT.with_suffix(".sql"))
        return clusters[name]

    yield start
    for cluster in clusters.values():
        cluster.stop()


@pytest.fixture
def database(request, started, tmp_path):
    database = Database(started(request.param), tmp_path)
    database.query(f"DELETE FROM {database.table('orders')}")
    return database


def outcomes_of(result):
    return {name: (part.ok, part.errors) for name, part in result.operations.items()}


@ALL_DATABASES
def test_each_checkout_is_one_request_and_one_order(database):
    result = database.measure(CHECKOUT, "--rate=200", "--total-requests=20")

    assert outcomes_of(result) == {"checkout": (20, {})}
    assert database.items() == ["tea"] * 20


@ALL_DATABASES
def test_each_failure_has_its_own_code_is_not_retried_and_leaves_no_row(database):
    result = database.measure(OUTCOMES, "--rate=0", "-u2", "-r2", "--total-requests=2")

    duplicate = "23505" if database.name == "postgres" else "mysql_1062"
    serialization = {"serialization": (0, {"serialization": 1})} if database.name != "mysql" else {}
    assert outcomes_of(result) == serialization | {
        "deadlock": (1, {"deadlock": 1}),
        "rows": (2, {}),
        "exception": (0, {"rolled_back": 1}),
        "caught_error": (0, {duplicate: 1}),
        "lock_timeout": (0, {"lock_timeout": 1}),
        "lost": (0, {"connection_lost": 1}),
        "lost_commit": (0, {"commit_unknown": 1}),
        "timeout": (0, {"timeout": 1}),
        "frozen": (0, {"timeout": 1}),
    }
    assert database.items() == ["rows", "rows", "stop", "stop"]


@pytest.mark.parametrize("database", ["postgres", "mariadb"], indirect=True)
def test_a_stopped_run_leaves_no_locks(database):
    is_postgres = database.name == "postgres"
    sleep = "SELECT pg_sleep(60)" if is_postgres else "SELECT sleep(60)"
    path = database.locustfile(f"""
        class Shop(SqlUser):
            @task
            def hold(self):
                with self.transaction("hold") as db:
                    db.execute("UPDATE stock SET n = 0 WHERE id = 9")
                    db.execute("{sleep}")
    """)
    sessions = (
        "query FROM pg_stat_activity" if is_postgres else "info FROM information_schema.processlist"
    )

    with database.locust(path, "--rate=50") as process:
        wait_until(lambda: (sleep,) in database.query(f"SELECT {sessions}"), "no lock is held")
        process.terminate()

    limit = "lock_timeout = '2s'" if is_postgres else "innodb_lock_wait_timeout = 2"
    database.run_script(f"SET {limit}; UPDATE stock SET n = n - 1 WHERE id = 9;")
    assert database.query(f"SELECT n FROM {database.table('stock')} WHERE id = 9")[0][0] > 0


@POSTGRES
def test_a_commit_that_no_standby_acknowledges_is_not_a_success(database):
    path = database.locustfile("""
        from orchestration.load.sending import sql_client

        class Shop(SqlUser):
            @task
            def checkout(self):
                with self.transaction("checkout") as db:
                    db.execute("INSERT INTO orders (item) VALUES ('tea')")
                    sql_client.CANCEL_AFTER_NS = 1_000_000_000
    """)
    database.cluster.apply_quorum("ANY 1 (absent)")
    try:
        result = database.measure(path, "--total-requests=1")
    finally:
        database.cluster.set_quorum(0)

    assert outcomes_of(result) == {"checkout": (0, {"under_acknowledged": 1})}
    assert database.items() == ["tea"]


@POSTGRES
@pytest.mark.parametrize("level", ["notice", "error"])
def test_a_commit_whose_wait_someone_else_cancels_is_not_a_success(database, level):
    """The only sign is a warning, which client_min_messages can suppress."""
    path = database.locustfile("""
        class Shop(SqlUser):
            @task
            def checkout(self):
                with self.transaction("checkout") as db:
                    db.execute("INSERT INTO orders (item) VALUES ('tea')")
    """)
    database.url += f"?options=-cclient_min_messages%3D{level}"
    cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    database.cluster.apply_quorum("ANY 1 (absent)")
    try:
        with database.locust(path, "--total-requests=1"):
            wait_until(lambda: database.query(cancel) or database.items(), "no commit waits")
    finally:
        database.cluster.set_quorum(0)

    assert outcomes_of(read_trial(database.folder, 1)) == {
        "checkout": (0, {"under_acknowledged": 1})
    }


@POSTGRES
def test_tasks_share_the_connections_and_only_their_first_transaction_has_a_schedule(database):
    path = database.locustfile("""
        from orchestration.load.sending import sql_client
        sql_client.MAX_CONNECTIONS = 1
        SESSIONS = set()

        class Shop(SqlUser):
            @task
            def twice(self):
                gevent.sleep(0.5)
                with self.transaction("first") as db:
                    SESSIONS.update(db.execute("SELECT pg_backend_pid(), pg_sleep(0.05)"))
                assert len(SESSIONS) == 1
                gevent.sleep(0.5)
                with self.transaction("second"):
                    pass
    """)

    result = database.measure(path, "--rate=1000", "--total-requests=5")

    assert outcomes_of(result) == {"first": (5, {}), "second": (5, {})}
    assert result.operations["first"].histograms["response"].percentiles_ns([0])[0] > 490_000_000
    assert result.operations["second"].histograms["send_delay"].upper_percentiles_ns([100])[0] == 0
    assert "All 1 connections of this process are in use" in database.log


@POSTGRES
def test_workers_run_all_classes_by_their_weights_and_record_only_transactions(database):
    path = database.locustfile("""
        class Buyer(SqlUser):
            weight = 3

            @task(4)
            def buy(self):
                with self.transaction("buy"):
                    pass

            @task
            def idle(self):
                pass

        class Clerk(SqlUser):
            @task
            def count(self):
                with self.transaction("count"):
                    pass
    """)
    (port,) = free_ports(1)
    workers = ["--processes=2", "--master-bind-host=127.0.0.1", f"--master-bind-port={port}"]
    options = [*workers, f"--master-port={port}", "-u2", "-r2", "--rate=800"]

    result = database.measure(path, *options, "--total-requests=400", processes=2)

    counts = {name: part.ok for name, part in result.operations.items()}
    assert counts == {"buy": pytest.approx(240, abs=30), "count": pytest.approx(100, abs=30)}


@POSTGRES
def test_an_exception_of_a_task_ends_the_run(database):
    path = database.locustfile("""
        class Shop(SqlUser):
            @task
            def nest(self):
                with self.transaction("outer"), self.transaction("inner"):
                    pass
    """)

    with database.locust(path) as process:
        pass

    assert process.returncode == 1
    assert "Transactions cannot be nested" in database.log
    assert "at shop.py:8" in database.log


@pytest.mark.parametrize(
    ("database", "statement", "message"),
    [
        ("postgres", "SELECT * FROM stok", r'shop\.py:12: relation "stok" does not exist'),
        ("mysql", "SELECT * FROM stok", r"shop\.py:12: Table 'quorumeter.stok' doesn't exist"),
        ("postgres", "INSERT INTO stock VALUES (1, 0)", r"shop\.py:12: duplicate key"),
    ],
    indirect=["database"],
)
def test_the_task_check_names_the_line_of_an_error_in_a_rare_task(database, statement, message):
    path = database.locustfile(f"""
        class Shop(SqlUser):
            @task(1000)
            def usual(self):
                pass
            @task
            def rare(self):
                with self.transaction("rare") as db:
                    db.execute("{statement}")
    """)

    with pytest.raises(UsageError, match=message):
        database.try_tasks(path)


@ALL_DATABASES
def test_init_runs_a_script_as_the_client_would_and_names_the_line_of_an_error(database):
    routine = "CREATE PROCEDURE fill() BEGIN INSERT INTO orders (item) VALUES ('a;b'); END"
    if database.name == "postgres":
        routine = f"{routine.replace('BEGIN', 'LANGUAGE plpgsql AS $$ BEGIN')} $$;\n\n"
    else:
        routine = f"DELIMITER //\n{routine} //\nDELIMITER ;"
    script = f"-- a comment; with a semicolon\n{routine}\nCALL fill();\nSELEC 1;\nCALL fill();\n"

    with pytest.raises(UsageError, match=r"schema\.sql, line 6: .*syntax"):
        database.run_script(script)

    assert database.items() == ["a;b"]


def test_a_sweep_of_the_example_has_a_result_per_transaction(require_server, tmp_path):
    require_server("postgres")
    command = [sys.executable, "-m", "orchestration", "sweep", "--engine=postgres", "-f", CHECKOUT]
    command += ["--init", CHECKOUT.with_suffix(".sql"), "--followers=1", "-k1", "--trials=1"]
    command += ["--warmup=0", "--duration=1", "--rate=20", "--arrivals=constant", "--out", tmp_path]

    sweep = subprocess.run(command, capture_output=True, text=True, check=False)

    paths = [*tmp_path.rglob("trials.jsonl")]
    assert paths, sweep.stderr
    row = json.loads(paths[0].read_text(encoding="utf-8"))
    assert {name: part["ok"] for name, part in row["operations"].items()} == {
        "checkout": 20,
        "all": 20,
    }


def test_placeholders_are_numbered_for_postgresql():
    assert number_placeholders("%s %% %s", "utf-8") == (b"$1 % $2", (None, None))
    assert number_placeholders("%(a)s %(b)s %(a)s", "utf-8") == (b"$1 $2 $1", ("a", "b"))
    with pytest.raises(ValueError, match="%% for a percent sign"):
        number_placeholders("LIKE 'a%'", "utf-8")


def test_the_database_of_an_address_is_added_to_the_url_of_its_leader():
    database = database_of("jdbc:mysql://127.0.0.1:1,127.0.0.1:2/my%20shop?useSSL=true")

    url = with_database("mysql://me@127.0.0.1:2?ssl-mode=REQUIRED", database)

    assert url == "mysql://me@127.0.0.1:2/my%20shop?ssl-mode=REQUIRED"


@pytest.mark.parametrize(
    ("host", "message"),
    [
        ("http://127.0.0.1:1", "requires PostgreSQL, MySQL or MariaDB"),
        (f"mysql://me:{SECRET}@127.0.0.1:1", "contains a password"),
    ],
)
def test_an_unusable_host_is_refused(host, message):
    with pytest.raises(ValueError, match=message) as refusal:
        session_opener("kv", host, None)

    assert SECRET not in str(refusal.value)


@POSTGRES
def test_transactions_count_only_if_they_begin_in_the_window(database):
    path = database.locustfile("""
        class Shop(SqlUser):
            @task
            def order(self):
                with self.transaction("early") as db:
                    db.execute("SELECT 1")
                gevent.sleep(0.6)
                with self.transaction("late") as db:
                    db.execute("SELECT 1")
    """)
    result = database.measure(path, "--rate=20", "--duration=0.5")
    assert set(result.operations) == {"early"}
    assert result.open_at_end <= result.offered == result.operations["early"].ok
    assert "key-value store" not in database.log
    assert re.search(r"SQL +early ", database.log)


def assert_that_half_of_ten_connections_are_used(database, url):
    with closing(session_opener(database.name, url, SECRET)()) as session:
        assert session.free_connections() == 9
        with database.driver(url) as driver:
            driver.prepare(None)
            assert driver.connection_limit() == 5


@POSTGRES
@pytest.mark.parametrize("kind", ["role", "database"])
def test_the_connection_limit_of_a_role_or_database_is_shared(database, kind):
    name = f"limited_{kind}"
    database.run_script(f"""
        CREATE ROLE {name} LOGIN PASSWORD '{SECRET}';
        CREATE DATABASE {name};
        ALTER {kind} {name} CONNECTION LIMIT 10;
    """)
    url = f"{database.url}?user={name}&dbname={name}"
    assert_that_half_of_ten_connections_are_used(database, url)


@pytest.mark.parametrize("database", ["mariadb", "mysql"], indirect=True)
def test_the_connection_limit_of_an_account_is_shared(database):
    database.run_script(f"""
        CREATE USER limited IDENTIFIED BY '{SECRET}' WITH MAX_USER_CONNECTIONS 10;
        GRANT ALL ON *.* TO limited;
    """)
    url = re.sub("//[^@]*@", "//limited@", database.url)
    assert_that_half_of_ten_connections_are_used(database, url)


@POSTGRES
def test_text_is_decoded_in_a_database_without_an_encoding(database):
    database.run_script("CREATE DATABASE raw ENCODING SQL_ASCII LOCALE 'C' TEMPLATE template0;")
    url = f"{database.url}?dbname=raw"

    assert database.cluster._ask(url, "SELECT 'tea'") == [("tea",)]
    with closing(session_opener("postgres", url, SECRET)()) as session:
        assert session.execute("SELECT 'thé'", None) == [("thé",)]


@pytest.mark.parametrize("database", ["mariadb"], indirect=True)
def test_a_replica_with_a_named_source_is_refused(database):
    """MariaDB's SHOW REPLICA STATUS omits the sources that have a name."""
    port = free_ports(1)[0]
    database.query(f"CHANGE MASTER 'shop' TO master_host = '127.0.0.1', master_port = {port}")
    database.query("START SLAVE 'shop' SQL_THREAD")
    try:
        with database.driver(database.url) as driver, pytest.raises(ValueError, match="a replica"):
            driver.prepare(None)
        with closing(session_opener("mariadb", database.url, SECRET)()) as session:
            assert session.is_replica()
    finally:
        database.query("STOP SLAVE 'shop'")
        database.query("RESET SLAVE 'shop' ALL")
