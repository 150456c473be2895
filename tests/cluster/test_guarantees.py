"""What the commands guarantee for an existing PostgreSQL cluster is what its servers do."""

import html
import itertools
import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from orchestration.analysis.links import same_links
from orchestration.cluster.web.controller import Controller
from orchestration.cluster.web.wording import status_of
from orchestration.engines.interface.registry import find
from orchestration.engines.lifecycle import open_cluster
from orchestration.system.polling import wait_until
from tests.orchestration.clusters import cluster_of, described
from tests.orchestration.engines.runbooks.stock import SECRET, StockPostgres

STANDBYS = {"s1": 1, "s2": 2, "s3": 3}
SHORT = ("--yes", "--trials", "1", "--warmup", "0", "--duration", "1")


class Servers(StockPostgres):
    def name_of(self, index):
        return f"s{index}"

    @property
    def monitor_url(self):
        """The address for a role that cannot change k."""
        return re.sub(r"//\w+@", "//monitor@", self.url(0))

    def query(self, statement):
        return self._ask(self.url(0), statement)

    def wait_for(self, names, condition="flush_lsn IS NOT NULL"):
        query = f"SELECT application_name FROM pg_stat_replication WHERE {condition}"  # noqa: S608
        wait_until(lambda: {name for (name,) in self.query(query)} == {*names}, condition, 60)

    def configure(self, setting, synchronous):
        self._set(f"SET synchronous_standby_names = '{setting}'")
        shown = "SHOW synchronous_standby_names"
        wait_until(lambda: self.query(shown) == [(setting,)], setting, 60)
        self.wait_for(synchronous, "sync_state <> 'async'")

    def stop_only(self, names):
        for name, index in STANDBYS.items():
            is_running = self._children[index].poll() is None
            if is_running and name in names:
                self.shut_down(index)
            elif not is_running and name not in names:
                self.boot(index)
        self.wait_for(STANDBYS.keys() - names)

    def commits(self):
        """Whether a commit returns. It is blocked if it waits although every standby has it."""
        is_stuck = (
            "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND now() - query_start > "
            "'200 ms' AND NOT EXISTS (SELECT FROM pg_stat_replication "
            "WHERE flush_lsn < pg_current_wal_flush_lsn())"
        )
        warnings = []
        with (
            psycopg.connect(self.url(0), password=SECRET, autocommit=True) as client,
            ThreadPoolExecutor(1) as pool,
        ):
            client.add_notice_handler(warnings.append)
            write = pool.submit(client.execute, "INSERT INTO orders DEFAULT VALUES")
            wait_until(lambda: write.done() or bool(self.query(is_stuck)), "the commit", 60)
            client.cancel()  # PostgreSQL warns if this ends a wait for standbys
            write.result()
        return not warnings


@pytest.fixture(scope="module")
def servers(tmp_path_factory, require_server):
    require_server("postgres")
    folder = tmp_path_factory.mktemp("servers")
    folders = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    cluster = Servers(
        find("postgres"), *described("postgres", followers=3, secret=SECRET, **folders)
    )
    try:
        cluster.start()
        cluster.query(
            "DROP SCHEMA quorumeter CASCADE; CREATE TABLE orders (); "
            f"CREATE ROLE monitor LOGIN PASSWORD '{SECRET}' IN ROLE pg_monitor; "
            "GRANT CREATE ON DATABASE postgres TO monitor"
        )
        yield cluster
    finally:
        cluster.stop()


def sweep(tool, url, *options):
    """Return the summary of a sweep, whose guarantees are also in its report."""
    arguments = ("--attach", url, *SHORT, "--out", tool.home, *options)
    done = tool.run("sweep", *arguments, QUORUMETER_PASSWORD=SECRET)
    assert done.returncode in {0, 2}, done.stderr
    summary = json.loads((tool.home / "latest" / "summary.json").read_bytes())
    page = html.unescape((tool.home / "latest" / "report.html").read_text())
    assert all(text in page for text in summary["guarantees"])
    return summary


def number_in(pattern, text):
    return int(match[1]) if (match := re.search(pattern, text)) else 0


def statements(tool, servers):
    """By command, which standbys matter, and how many of those can be down."""
    swept = sweep(tool, servers.monitor_url, "--rate", "20")["guarantees"][1]
    options = (servers.monitor_url, "--duration", "2")
    done = tool.run("estimate", *options, QUORUMETER_PASSWORD=SECRET)
    assert "synchronous_standby_names" in done.stdout + done.stderr, done.stderr
    estimated = " ".join((done.stdout + done.stderr).split())
    return {
        "sweep": ({*re.findall(r"\bs\d", swept)}, number_in(r"up to (\d)", swept)),
        "estimate": (
            {*re.findall(r"(s\d) \((?:sync|potential|quorum)\)", estimated)},
            number_in(r"continue if (\d)", estimated),
        ),
    }


def test_writes_block_exactly_when_the_commands_say_so(tool, servers):
    settings = {
        "s1": ["s1"],
        "FIRST 2 (s3, s1, s2)": STANDBYS,
        "ANY 1 (s1, S2)": ["s1", "s2"],
        "ANY 2 (s2, s3, absent)": ["s2", "s3"],
        "*": STANDBYS,
    }
    stated = {}
    for setting, synchronous in settings.items():
        servers.configure(setting, synchronous)
        stated[setting] = statements(tool, servers)
    # The last set is the empty one, so all standbys run again afterward.
    for size in (3, 2, 1, 0):
        for down in map(set, itertools.combinations(STANDBYS, size)):
            servers.stop_only(down)
            for setting, synchronous in settings.items():
                servers.configure(setting, {*synchronous} - down)
                has_committed = servers.commits()
                for command, (names, spare) in stated[setting].items():
                    assert (len(down & names) <= spare) == has_committed, (command, setting, down)


@pytest.mark.parametrize(("names", "has_spare"), [(["s1"], False), (["s1", "s2"], True)])
def test_live_page_counts_only_listed_standbys(servers, names, has_spare):
    servers.configure(", ".join(names), names)
    cluster = cluster_of("postgres", url=servers.monitor_url, secret=SECRET)
    view = Controller(cluster, cluster.engine, ()).poll()
    assert view.quorum_setting.names == (*names,)
    assert ("keep" in status_of(view, cluster.engine).notes["Availability"]) is has_spare


def test_spare_wal_receiver_lowers_the_guarantee_but_not_k(tool, servers, tmp_path):
    url = f"{servers.url(0)}?application_name=spare"
    (wal := tmp_path / "wal").mkdir()
    command = [servers._program("pg_receivewal"), "--synchronous", "-D", wal, "-d", url]
    with subprocess.Popen(command, env={"PGPASSWORD": SECRET}) as receiver:
        try:
            servers.configure("FIRST 1 (s1, spare)", ["s1", "spare"])
            summary = sweep(tool, servers.monitor_url, "--rate", "20")
        finally:
            receiver.kill()
    assert summary["main_k"] == 1
    assert "spare" in summary["guarantees"][0]
    assert "survive" not in summary["guarantees"][0]


def test_only_commits_that_wait_get_a_guarantee(tool, tmp_path, require_server):
    require_server("postgres")
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}
    links, script = same_links(1, (600, 600)), tmp_path / "order.sql"
    spec, context = described("postgres", followers=1, secret=SECRET, links=links, **folders)
    with open_cluster(spec, context) as cluster:
        cluster._ask(cluster.leader_url, "DROP SCHEMA quorumeter CASCADE; CREATE TABLE orders ()")
        for level, doubt in (("off", "no-wait"), ("on", None)):
            script.write_text(
                f"SET synchronous_commit = {level};\nINSERT INTO orders DEFAULT VALUES;\n"
                "\\sleep 20 ms\n"
            )
            load = ("--pgbench", script, "--users", "1", "--duration", "2")
            summary = sweep(tool, cluster.leader_url, *load)
            assert (summary["doubt"], not summary["guarantees"]) == (doubt, bool(doubt))
