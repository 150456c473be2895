"""Each snippet of docs/reference/pools.md fixes an application, and cancels no commit."""

import json
import shutil
import socket
import subprocess
from pathlib import Path
from typing import NamedTuple

import psycopg
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.polling import holds_within, wait_until
from orchestration.engines.lifecycle import open_cluster
from orchestration.runner.application import running_application
from orchestration.system.network import HOST, free_ports
from tests.cluster.tool import Tool
from tests.docs.pages import ROOT, code_after

PAGE = ROOT / "docs/reference/pools.md"
LONGER_THAN_ALL_TIMEOUTS_S = 15
PASSWORD = "password-of-the-test"
GUNICORN = f"gunicorn --threads 8 --bind {HOST}:{{port}}"
JARS = [f"/usr/share/java/{name}.jar" for name in ("HikariCP", "postgresql", "slf4j-api")]

PLAIN_SQLALCHEMY = """
import os, sqlalchemy
url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:")
engine = sqlalchemy.create_engine(url, pool_pre_ping=True)
"""
PLAIN_DJANGO = code_after(PAGE, "Django", "python") + 'del DATABASES["default"]["OPTIONS"]'
PLAIN_PSYCOPG = """
import os, psycopg_pool
connection = psycopg_pool.ConnectionPool(os.environ["DATABASE_URL"], open=True).connection
"""
PLAIN_NODE = """
const pool = new (require("pg").Pool)({ connectionString: process.env.DATABASE_URL });
exports.transaction = async (work) => {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
  } catch (error) {
    await client.query("ROLLBACK");
    throw error;
  } finally {
    client.release();
  }
};
"""
LISTENERS = 'pool.on("error", () => {}).on("connect", (client) => client.on("error", () => {}));'


class Pool(NamedTuple):
    heading: str
    language: str
    command: str
    without_snippet: str

    @property
    def snippet(self):
        return code_after(PAGE, self.heading, self.language)

    def configure(self, folder, source):
        suffix = {"python": "py", "javascript": "js", "properties": "properties"}[self.language]
        (folder / f"database.{suffix}").write_text(source)


NODE = Pool("node-postgres", "javascript", "node shop.js {port}", PLAIN_NODE + LISTENERS)
POOLS = (
    Pool("SQLAlchemy", "python", f"{GUNICORN} shops:on_sqlalchemy", PLAIN_SQLALCHEMY),
    Pool("Django", "python", f"{GUNICORN} 'shops:on_django()'", PLAIN_DJANGO),
    Pool("psycopg", "python", f"{GUNICORN} shops:on_psycopg", PLAIN_PSYCOPG),
    NODE,
    Pool("HikariCP", "properties", f"java -cp {':'.join(JARS)} Shop.java {{port}}", ""),
)
each_pool = pytest.mark.parametrize("pool", POOLS, ids=lambda pool: pool.heading)


@pytest.fixture
def folder(pool, tmp_path, require_server, require_program):
    require_server("postgres")
    require_program(pool.command.split()[0])
    shutil.copytree(Path(__file__).with_name("apps"), tmp_path, dirs_exist_ok=True)
    if pool is NODE:
        subprocess.run(["npm", "ci", "--no-audit", "--ignore-scripts"], cwd=tmp_path, check=True)
    return tmp_path


def rehearse(pool, folder, source, faults):
    """Returns the outcome and the diagnosis of each fault."""
    pool.configure(folder, source)
    tool, (port,) = Tool(folder), free_ports(1)
    command = tool.command("drill", "--engine=postgres", "--init=schema.sql", f"--faults={faults}")
    command += ["--app", pool.command.format(port=port), f"--host=http://{HOST}:{port}"]
    command += ["-f", "locustfile.py", "--users=5", "--rate=20", "--settle=2s", "--timeout=20s"]
    done = subprocess.run(command, cwd=folder, env=tool.environment, check=False)
    tool.assert_nothing_left()
    assert done.returncode in {0, 99}
    summary = json.loads((folder / "reports/latest/summary.json").read_bytes())
    return [(fault["outcome"], fault["diagnosis"]) for fault in summary["faults"]]


def test_every_snippet_of_the_page_is_tested():
    assert PAGE.read_text().count("```") == 2 * len(POOLS)


@each_pool
def test_the_application_fails_without_the_snippet(pool, folder):
    assert rehearse(pool, folder, pool.without_snippet, "read-only,dead-host") == [
        ("not-recovered", "stayed-read-only"),
        ("not-recovered", "stayed-on-dead-host"),
    ]


@each_pool
def test_the_application_recovers_with_the_snippet(pool, folder):
    """The fault read-only begins with a crash, and so covers that too."""
    results = rehearse(pool, folder, pool.snippet, "read-only,dead-host")
    assert [outcome for outcome, _ in results] == ["recovered", "recovered"]


@pytest.mark.parametrize("pool", [NODE], ids=[NODE.heading])
def test_the_application_exits_without_error_listeners(pool, folder):
    assert rehearse(pool, folder, PLAIN_NODE, "crash") == [("exited", "exited")]


@each_pool
def test_the_snippet_cancels_no_waiting_commit(pool, folder):
    pool.configure(folder, pool.snippet)
    (port,) = free_ports(1)
    spec = ClusterRequest(engine="postgres", followers=1).to_spec()
    context = ClusterContext(log_dir=folder / "logs", data_dir=folder / "data", secret=PASSWORD)
    with (
        open_cluster(spec, context) as cluster,
        psycopg.connect(cluster.leader_url, password=PASSWORD, autocommit=True) as db,
    ):

        def waiting():
            query = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            return db.execute(query).fetchone()

        def is_visible():
            return db.execute("SELECT id FROM orders").fetchone() is not None

        cluster.run_script(folder / "schema.sql")
        db.execute("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        db.execute("SELECT pg_reload_conf()")
        with (
            running_application(
                pool.command.format(port=port),
                host=f"http://{HOST}:{port}",
                database_url=cluster.leader_url,
                password=PASSWORD,
                log_path=folder / "app.log",
                folder=folder,
            ),
            socket.create_connection((HOST, port)) as client,
        ):
            client.sendall(b"POST /orders HTTP/1.0\r\nContent-Length: 0\r\n\r\n")
            wait_until(waiting, "no commit waits")
            assert not holds_within(LONGER_THAN_ALL_TIMEOUTS_S, is_visible)
            # The commit still waits, and a cancel request does the harm that the page describes.
            db.execute("SELECT pg_cancel_backend(%s)", waiting())
            wait_until(is_visible, "the canceled commit is not visible")
