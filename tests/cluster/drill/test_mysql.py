"""Drills and their probe on real MySQL and MariaDB servers."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from urllib.parse import urlsplit

import psutil
import pytest

from orchestration.engines.base.local import LocalCluster
from orchestration.engines.interface.probe import (
    MissingTableError,
    ProbeError,
    Symptom,
    probe_class,
)
from orchestration.engines.mysql.dialect import dialect_of
from orchestration.engines.mysql.local import ACCOUNTS_FILE
from orchestration.engines.mysql.runbook import LONGEST_TIMEOUT_MS
from orchestration.failover.drill.command import new_table_name
from orchestration.histories.operation import Outcome
from orchestration.system.network import HOST, free_ports
from tests.certificates import temporary_certificates
from tests.cluster.drill import advice
from tests.cluster.drill.drills import TIMEOUT_S, running_drill, wait_for
from tests.cluster.drill.proxies import HAPROXY, running_haproxy
from tests.orchestration.clusters import cluster_of

SECRET = "the-applications-secret"
ADMINISTRATOR = "quorumeter"
PRIMARY, REPLICA = 0, 1


class Servers:
    """A primary and an asynchronous replica, with TLS. The user app has the guide's privileges."""

    def __init__(self, engine, folder, certificates):
        self.certificates = certificates
        self.cluster = cluster_of(
            engine,
            followers=1,
            ack="memory",
            log_dir=folder / "nodes",
            data_dir=folder / "data",
            secret=SECRET,
        )
        pem = certificates.server.combined
        options = {"ssl-ca": certificates.ca, "ssl-cert": pem, "ssl-key": pem}
        options |= self.cluster._own_options() | {"binlog-ignore-db": "scratch"}
        self.cluster._own_options = lambda: options

    def start(self):
        self.cluster.start()
        (self.cluster.home / ACCOUNTS_FILE).write_text("DO 0;\n")  # a restart runs it again
        self.ports = [urlsplit(node.url).port for node in self.cluster.nodes]
        self.sql("CREATE DATABASE shop")
        self.sql(f"CREATE USER app IDENTIFIED BY '{SECRET}'")
        self.sql(advice.MYSQL_PRIVILEGES)
        self.sql("SET GLOBAL read_only = ON", REPLICA)
        self.wait_for_replica()

    def sql(self, statement, index=PRIMARY):
        return self.cluster._ask(self.cluster.nodes[index].url, statement)

    def numbers(self, table, index):
        return {number for (number,) in self.sql(f"SELECT n FROM shop.{table}", index)}  # noqa: S608

    def probe(self, query="", *, user="app", ports=None, table=None, secret=SECRET):
        hosts = ",".join(f"{HOST}:{port}" for port in ports or self.ports[:1])
        url = f"mysql://{user}@{hosts}/shop?{query.format_map(vars(self.certificates))}"
        return probe_class(self.cluster.engine)(url, secret, table or new_table_name())

    def process(self, index):
        return psutil.Process(self.cluster.nodes[index].process.pid)

    def wait_for_replica(self):
        primary, replica = (node.url for node in self.cluster.nodes)
        position = self.cluster.position(primary)
        wait_for(lambda: (self.cluster.position(replica) or 0) >= position, "the replica")

    def restart_primary(self):
        """With its data, once it has exited."""
        url = self.cluster.nodes[PRIMARY].url
        self.cluster._children[PRIMARY].wait(TIMEOUT_S)
        self.cluster._forget(url)
        LocalCluster.rejoin(self.cluster, PRIMARY)
        wait_for(lambda: self.cluster.position(url), "the restarted primary")

    def promote_replica(self):
        keyword = self.cluster.replica
        for statement in (f"STOP {keyword}", f"RESET {keyword} ALL", "SET GLOBAL read_only = OFF"):
            self.sql(statement, REPLICA)

    @contextmanager
    def setting(self, name, value="ON"):
        ((before,),) = self.sql(f"SELECT @@global.{name}")
        self.sql(f"SET GLOBAL {name} = {value}")
        try:
            yield
        finally:
            self.sql(f"SET GLOBAL {name} = {before!r}")


@pytest.fixture(scope="module")
def shared(require_server, tmp_path_factory):
    """Returns an engine's servers. Those that a test takes for a failover are not shared again."""
    started = {}
    with ExitStack() as stack:
        certificates = stack.enter_context(temporary_certificates())

        def servers_of(engine, *, for_failover=False):
            require_server(engine)
            if engine not in started:
                servers = Servers(engine, tmp_path_factory.mktemp(engine), certificates)
                stack.callback(servers.cluster.stop)
                servers.start()
                started[engine] = servers
            return started.pop(engine) if for_failover else started[engine]

        yield servers_of


@pytest.fixture(params=["mariadb", "mysql"])
def servers(shared, request):
    return shared(request.param)


@pytest.fixture(autouse=True)
def _home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))  # without the developer's option file
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)


@contextmanager
def writer(probe):
    """A session that has created the table, which is removed afterward."""
    with closing(probe.connect(for_writes=True)) as session:
        session.create()
        yield session
    with closing(probe.connect(for_writes=True)) as session:
        session.drop()


def failure_of(function, *arguments, **options):
    with pytest.raises(ProbeError) as failure:
        function(*arguments, **options)
    assert SECRET not in str(failure.value)
    return failure.value


# --- the probe ------------------------------------------------------------------------------------


def test_drill_refuses_a_database_that_is_not_logged(servers, tmp_path):
    servers.sql("CREATE DATABASE IF NOT EXISTS scratch")
    url = f"mysql://{ADMINISTRATOR}@{HOST}:{servers.ports[PRIMARY]}/scratch"
    with running_drill(tmp_path, url, "--duration", "1") as drill:
        assert drill.wait() == 2
        assert "binlog-ignore-db" in drill.output
    with closing(servers.probe(user=ADMINISTRATOR).connect(for_writes=True)) as session:
        assert not session.why_unsafe(0)


def test_drill_does_not_start_on_a_replica_that_would_accept_its_writes(servers, tmp_path):
    url = f"mysql://{ADMINISTRATOR}@{HOST}:{servers.ports[REPLICA]}/shop"
    with running_drill(tmp_path, url, "--duration", "1") as drill:
        assert drill.wait() == 2
        assert "read-only" in drill.output
        assert not drill.acknowledged()


def test_drill_refuses_a_writable_replica(servers, tmp_path):
    url = servers.probe(user=ADMINISTRATOR, ports=[servers.ports[REPLICA]]).url
    servers.sql("SET GLOBAL read_only = OFF", REPLICA)
    try:
        with running_drill(tmp_path, url, "--duration", "1") as drill:
            assert drill.wait() == 2
            assert "it is a replica" in " ".join(drill.output.split())
            assert not drill.acknowledged()
    finally:
        servers.sql("SET GLOBAL read_only = ON", REPLICA)


def test_privileges_of_the_guide_are_each_needed_and_only_on_the_table(servers):
    table = new_table_name()
    privileges = re.match("GRANT (.*) ON", advice.MYSQL_PRIVILEGES)[1].split(", ")
    servers.sql(f"CREATE USER narrow IDENTIFIED BY '{SECRET}'")

    def use_table():
        with writer(servers.probe(user="narrow", table=table)) as session:
            session.describe()
            for number in (0, 1, 2, 3, 1):
                session.write(number)
            assert session.read(1, 3) == {1, 2}

    for privilege in privileges:
        servers.sql(f"GRANT {', '.join(privileges)} ON shop.{table} TO narrow")
        servers.sql(f"REVOKE {privilege} ON shop.{table} FROM narrow")
        denial = failure_of(use_table)
        assert f"{privilege} command denied" in str(denial)
        assert (denial.symptom, denial.is_definite) == (Symptom.ERROR, True)
    servers.sql(f"GRANT {privileges[-1]} ON shop.{table} TO narrow")
    use_table()
    assert not servers.sql(f"SHOW TABLES FROM shop LIKE '{table}'")


def test_session_survives_a_missing_table_and_a_rewrite_is_replicated(servers):
    with writer(servers.probe()) as session:
        session.drop()
        assert isinstance(failure_of(session.read, 0, 1), MissingTableError)
        assert isinstance(failure_of(session.write, 0), MissingTableError)
        session.create()
        session.write(0)
        position = servers.cluster.positions().leader
        session.write(0)
        assert servers.cluster.positions().leader == position + 1


def test_description_has_the_product_and_what_a_commit_waits_for(servers):
    engine = servers.cluster.engine
    source = dialect_of(engine).source
    with closing(servers.probe().connect(for_writes=True)) as session:
        asynchronous = session.describe()
        with servers.setting(f"{source}_enabled"), servers.setting("sync_binlog", 7):
            semi_synchronous = session.describe()
    assert asynchronous.replication == "asynchronous"
    assert semi_synchronous.replication == "semi-synchronous"
    assert (asynchronous.revealed.quorum, semi_synchronous.revealed.quorum) == (0, 1)
    assert asynchronous.engine == engine.name
    assert re.fullmatch(rf"{engine.name} \d+\.\d+\.\d+", asynchronous.version.lower())
    assert asynchronous.durability == (
        "semi-synchronous replication = OFF, innodb_flush_log_at_trx_commit = 2, sync_binlog = 0"
    )
    assert set(semi_synchronous.durability.split(", ")) >= {
        f"{source}_enabled = ON",
        f"{source}_timeout = 5000",
        f"{source}_wait_point = AFTER_SYNC",
        f"{source.capitalize()}_status = ON",
        "sync_binlog = 7",
    }


@pytest.mark.parametrize(
    ("engine", "variable"),
    [("mariadb", "read_only"), ("mysql", "read_only"), ("mysql", "super_read_only")],
)
def test_check_avoids_a_read_only_server_even_as_an_administrator(shared, engine, variable):
    servers = shared(engine)
    probe = servers.probe(user=ADMINISTRATOR)
    with writer(probe) as session, servers.setting("read_only"), servers.setting(variable):
        for failure in (failure_of(session.write, 1), failure_of(probe.connect, for_writes=True)):
            assert (failure.symptom, failure.is_definite) == (Symptom.READ_ONLY, True)
        with closing(probe.connect(for_writes=False)) as reader:
            assert (reader.identity.name, reader.read(0, 2)) == (session.identity.name, set())


@pytest.mark.parametrize("user", ["app", ADMINISTRATOR])
def test_no_account_changes_a_read_only_server(servers, user):
    probe = servers.probe(user=user)
    with writer(probe), closing(probe.connect_as_application()) as earlier:
        with servers.setting("read_only"), closing(probe.connect_as_application()) as later:
            for session in (earlier, later):
                for change in (partial(session.write, 1), session.create, session.drop):
                    failure = failure_of(change)
                    assert (failure.symptom, failure.is_definite) == (Symptom.READ_ONLY, True)
        earlier.write(2)
        assert servers.numbers(probe.table, PRIMARY) == {2}


def test_reader_of_a_replication_url_uses_a_replica(servers):
    hosts = ",".join(f"{HOST}:{port}" for port in servers.ports)
    url = f"jdbc:mysql:replication://{hosts}/shop?user=app"
    probe = probe_class(servers.cluster.engine)(url, SECRET, new_table_name())
    with closing(probe.connect(for_writes=False)) as session:
        assert f":{servers.ports[REPLICA]}," in session.identity.name


def test_only_a_reader_sends_queries_that_a_proxy_could_route_to_a_replica(servers):
    def queries_outside_transactions(*, for_writes):
        servers.sql("TRUNCATE mysql.general_log")
        with (
            servers.setting("general_log"),
            closing(probe.connect(for_writes=for_writes)) as session,
        ):
            session.describe()
            session.read(0, 1)
        rows = servers.sql(
            "SELECT CAST(argument AS CHAR) FROM mysql.general_log WHERE user_host LIKE 'app[%'"
        )
        outside = re.sub("START TRANSACTION.*?COMMIT", "", " ".join(text for (text,) in rows))
        return set(re.findall("SELECT n|SELECT|SHOW", outside))

    probe = servers.probe()
    with writer(probe), servers.setting("log_output", "'TABLE'"):
        assert queries_outside_transactions(for_writes=True) == set()
        assert queries_outside_transactions(for_writes=False) == {"SELECT n", "SELECT", "SHOW"}


def test_tls_and_the_option_file_apply(servers, tmp_path):
    servers.sql(f"CREATE USER certified IDENTIFIED BY '{SECRET}' REQUIRE X509")
    servers.sql("GRANT SELECT ON shop.* TO certified")
    for query, remedy in {
        "ssl-mode=VERIFY_CA&ssl-ca={other_ca}": "Set ssl-ca",
        "ssl-mode=VERIFY_CA&ssl-ca={ca}": "add ssl-cert=FILE",
        "ssl-mode=DISABLED": "add ssl-mode=VERIFY_IDENTITY",
    }.items():
        failure = failure_of(servers.probe(query, user="certified").connect, for_writes=True)
        assert (failure.symptom, remedy in str(failure)) == (Symptom.ERROR, True), failure
    (tmp_path / ".my.cnf").write_text(
        f"[client]\nuser=certified\nssl-mode=VERIFY_IDENTITY\nssl-ca={servers.certificates.ca}\n"
        f"ssl-cert={servers.certificates.client.combined}\n"
    )
    servers.probe(user="").connect(for_writes=True).close()


def test_host_list_skips_servers_that_are_down_or_read_only(servers):
    ports = [*free_ports(1), *reversed(servers.ports)]
    probe = servers.probe(ports=ports)
    for for_writes, port in ((True, servers.ports[PRIMARY]), (False, servers.ports[REPLICA])):
        with closing(probe.connect(for_writes=for_writes)) as session:
            assert f":{port}, server_id" in session.identity.name
    failure = failure_of(servers.probe(ports=ports[:2]).connect, for_writes=True)
    assert failure.symptom is Symptom.REFUSED
    assert re.search(f"{ports[0]}: .*refused.*; .*{ports[1]}.* is read-only", str(failure))


def test_login_times_out_on_a_frozen_server_but_a_write_waits(shared):
    servers = shared("mariadb")
    probe = servers.probe()
    with writer(probe) as session, ThreadPoolExecutor() as pool:
        servers.process(PRIMARY).suspend()
        try:
            write = pool.submit(session.write, 1)
            time.sleep(0.5)  # so that it would time out before the login does
            failure = failure_of(probe.connect, for_writes=True)
            assert not write.done()
        finally:
            servers.process(PRIMARY).resume()
        assert (failure.symptom, failure.is_definite) == (Symptom.TIMED_OUT, True)
        write.result()
        assert session.read(0, 2) == {1}


def interrupt_commit(servers, statement):
    """Runs a statement while a write waits for the replica, and returns the write's outcome."""
    source, keyword = dialect_of(servers.cluster.engine).source, servers.cluster.replica
    waiting = "SELECT id FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%'"
    probe = servers.probe()
    with writer(probe) as session, ThreadPoolExecutor() as pool, ExitStack() as stack:
        servers.sql(f"STOP {keyword} IO_THREAD", REPLICA)
        stack.callback(servers.sql, f"START {keyword} IO_THREAD", REPLICA)
        stack.enter_context(servers.setting(f"{source}_timeout", LONGEST_TIMEOUT_MS))
        with servers.setting(f"{source}_enabled"):
            write = pool.submit(session.write, 1)
            ((connection,),) = wait_for(lambda: servers.sql(waiting), "the commit to wait")
            servers.sql(statement.format(connection))
            error = write.exception(TIMEOUT_S)
            if statement == "SHUTDOWN":
                servers.restart_primary()
        wait_for(lambda: servers.numbers(probe.table, PRIMARY) == {1}, "the write to take effect")
    if error is None:
        return "acknowledged"
    return "failed" if error.is_definite else "unknown"


def test_commit_whose_connection_is_killed_has_an_unknown_outcome(servers):
    assert interrupt_commit(servers, "KILL CONNECTION {}") == "unknown"


def test_commit_during_a_shutdown_has_not_failed(servers):
    """MySQL stops waiting, and can report success before it closes the connection."""
    assert interrupt_commit(servers, "SHUTDOWN") in {"unknown", "acknowledged"}


def test_mariadb_acknowledges_a_commit_whose_wait_is_canceled(shared):
    """It sends no warning, so an application would rely on this write."""
    assert interrupt_commit(shared("mariadb"), "KILL QUERY {}") == "acknowledged"


# --- whole drills ---------------------------------------------------------------------------------


def test_mysql_crash_behind_haproxy_loses_what_the_replica_lacks(shared, require_program, tmp_path):
    require_program(*HAPROXY)
    servers = shared("mysql", for_failover=True)
    servers.wait_for_replica()
    tls = f"ssl-mode=VERIFY_IDENTITY&ssl-ca={servers.certificates.ca}"
    with (
        running_haproxy(servers.ports) as proxy,
        running_drill(tmp_path, f"mysql://app@{HOST}:{proxy.port}/shop?{tls}") as drill,
    ):
        drill.wait_for_writes()
        servers.wait_for_replica()
        servers.sql("STOP REPLICA", REPLICA)
        drill.wait_for_writes()
        servers.process(PRIMARY).kill()
        drill.wait_for_output("Writes are failing")
        inherited = servers.numbers(drill.table, REPLICA)
        servers.promote_replica()
        proxy.switch_to(servers.ports[REPLICA])
        servers.restart_primary()
        drill.wait_for_writes()
        assert drill.finish() == 1
    only_on_old = servers.numbers(drill.table, PRIMARY) - inherited
    outcomes = {write["key"]: write["outcome"] for write in drill.lines("history.jsonl")}
    lost = [number for number in only_on_old if outcomes[number] == "ok"]
    assert {outcomes[number] for number in only_on_old} <= {"ok", "unknown"}
    summary = drill.summary
    (failover,) = (outage for outage in summary["outages"] if outage["new_server"])
    assert summary["lost"] == failover["lost"] == len(lost) >= 20
    assert f":{servers.ports[PRIMARY]}," in failover["old_server"]
    assert f":{servers.ports[REPLICA]}," in failover["new_server"]
    assert failover["seconds_by_symptom"]["refused"] > 0
    assert (summary["engine"], summary["is_verified"]) == ("mysql", True)
    assert not servers.sql(f"SHOW TABLES FROM shop LIKE '{drill.table}'", REPLICA)


def test_mariadb_switchover_by_host_list_leaves_the_read_only_primary(shared, tmp_path):
    servers = shared("mariadb", for_failover=True)
    hosts = ",".join(f"{HOST}:{port}" for port in servers.ports)
    with running_drill(tmp_path, f"jdbc:mariadb:sequential://{hosts}/shop?user=app") as drill:
        drill.wait_for_writes()
        servers.sql("SET GLOBAL read_only = ON")
        drill.wait_for_output("Writes are failing: read-only")
        servers.wait_for_replica()
        servers.promote_replica()
        drill.wait_for_writes()
        on_old, on_new = (servers.numbers(drill.table, index) for index in (PRIMARY, REPLICA))
        assert drill.finish() == 0
    assert on_old < on_new
    assert drill.summary["skipped_hosts"] == ["read_only"]
    summary = drill.summary
    (failover,) = (outage for outage in summary["outages"] if outage["new_server"])
    assert failover["seconds_by_symptom"]["read_only"] > 0
    assert (summary["lost"], summary["engine"]) == (0, "mariadb")
    rejected = [
        write for write in drill.lines("history.jsonl") if write.get("symptom") == "read_only"
    ]
    assert {write["outcome"] for write in rejected} == {Outcome.FAILED}
    assert not servers.sql(f"SHOW TABLES FROM shop LIKE '{drill.table}'", REPLICA)
    assert SECRET not in drill.output


def test_administrator_leaves_a_read_only_primary_without_a_loss(shared, tmp_path):
    servers = shared("mariadb", for_failover=True)
    url = servers.probe(user=ADMINISTRATOR, ports=servers.ports).url
    with running_drill(tmp_path, url, "--require", "lost=0") as drill:
        drill.wait_for_writes()
        servers.sql("SET GLOBAL read_only = ON")
        drill.wait_for_output("Writes are failing: read-only")
        servers.wait_for_replica()
        servers.promote_replica()
        drill.wait_for_writes()
        on_old, on_new = (servers.numbers(drill.table, index) for index in (PRIMARY, REPLICA))
        assert drill.finish() == 0
    assert on_old < on_new
