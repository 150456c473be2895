"""Each snippet of docs/reference/pools.md fixes an application, and cancels no commit."""

import json
import re
import shlex
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import holds_within, wait_until
from orchestration.workload.application import running_application
from tests.cluster.tool import Tool
from tests.docs.pages import ROOT, code_after

PAGE = ROOT / "docs/reference/pools.md"
LONGER_THAN_ALL_TIMEOUTS_S = 15
PASSWORD = "password-of-the-test"
GUNICORN = f"gunicorn --threads 8 --bind {HOST}:{{port}}"
UVICORN = f"uvicorn --lifespan off --host {HOST} --port {{port}}"
NODE_SHOP = "node shop.js {port}"
DEBIAN_RUNNER = ROOT / ".nox/debian/run"  # from .ci/pool-packages.sh
ON_DEBIAN = shlex.quote(str(DEBIAN_RUNNER))
PUMA_SHOP = f"{ON_DEBIAN} puma --environment production --bind tcp://{HOST}:{{port}} shop.ru"
PHP_SHOP = f"{ON_DEBIAN} env PHP_CLI_SERVER_WORKERS=4 php -S {HOST}:{{port}} shop.php"
GO_VARIABLES = "GO111MODULE=off GOPATH=/usr/share/gocode CGO_ENABLED=0"
GO_BUILD = f"{ON_DEBIAN} env {GO_VARIABLES} go build shop.go database.go"
JARS = ("HikariCP", "slf4j-api", "postgresql", "mariadb-java-client")
CLASS_PATH = ":".join([".", *(f"/usr/share/java/{name}.jar" for name in JARS)])
SUFFIXES = {"python": "py", "javascript": "js", "yaml": "yml"}
DIAGNOSES = {
    "read-only": "stayed-read-only",
    "dead-host": "stayed-on-dead-host",
    "switchover": "stayed-read-only",
}
FAULTS = {
    "postgres": ("read-only", "dead-host"),
    "mariadb": ("read-only", "dead-host", "switchover"),
}

PLAIN_SQLALCHEMY = """
import os, sqlalchemy
url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:")
engine = sqlalchemy.create_engine(url, pool_pre_ping=True)
"""
PLAIN_PSYCOPG2 = PLAIN_SQLALCHEMY.replace("+psycopg", "+psycopg2")
PLAIN_PYMYSQL = """
import os, sqlalchemy
url = os.environ["DATABASE_URL"].replace("mysql:", "mysql+pymysql:")
engine = sqlalchemy.create_engine(url, pool_pre_ping=True)
"""
PLAIN_ASYNCPG = """
import os, sqlalchemy.ext.asyncio
url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+asyncpg:")
engine = sqlalchemy.ext.asyncio.create_async_engine(url, pool_pre_ping=True)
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
PLAIN_KNEX = """
exports.knex = require("knex")({ client: "pg", connection: process.env.DATABASE_URL });
"""
PLAIN_TYPEORM = """
const { DataSource } = require("typeorm");
exports.dataSource = new DataSource({ type: "postgres", url: process.env.DATABASE_URL });
"""
PLAIN_PRISMA = """
import postgres from "@prisma/orm-postgres/runtime";
import { contract } from "./contract.mjs";
export const db = postgres({ contract, url: process.env.DATABASE_URL });
"""
PLAIN_MYSQL2 = """
const pool = require("mysql2/promise").createPool(process.env.DATABASE_URL);
exports.transaction = async (work) => {
  const connection = await pool.getConnection();
  try {
    await connection.beginTransaction();
    await work(connection);
    await connection.commit();
  } catch (error) {
    await connection.rollback();
    throw error;
  } finally {
    connection.release();
  }
};
"""
PLAIN_PGX = """
package main
import ("context"; "os"; "github.com/jackc/pgx/v5/pgxpool")
func openPool(ctx context.Context) (*pgxpool.Pool, error) {
    return pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
}
"""
PLAIN_ACTIVERECORD = """
production:
  url: <%= ENV["DATABASE_URL"] %>
"""
PLAIN_LARAVEL = "<?php return ['connections' => ['pgsql' => ['url' => getenv('DATABASE_URL')]]];"
LISTENERS = 'pool.on("error", () => {}).on("connect", (client) => client.on("error", () => {}));'


class Pool(NamedTuple):
    heading: str
    language: str
    command: str
    without_snippet: str
    engine: str = "postgres"
    harmless_faults: tuple[str, ...] = ()  # even without the snippet
    build: str = ""

    @property
    def snippet(self):
        return code_after(PAGE, self.heading, self.language)

    def configure(self, folder, source):
        (folder / f"database.{SUFFIXES.get(self.language, self.language)}").write_text(source)
        if self.build:
            subprocess.run(shlex.split(self.build), cwd=folder, check=True)


def on_hikaricp(heading, engine):
    """Even without the remedies, the JDBC URL and the login are those of the page."""
    snippet, main = code_after(PAGE, heading, "java"), f"{engine.title()}Shop"
    plain = re.sub(r".*(addDataSourceProperty|evictConnection).*", "", snippet)
    build = f"{ON_DEBIAN} javac -cp {CLASS_PATH} {main}.java database.java"
    command = f"{ON_DEBIAN} java -cp {CLASS_PATH} {main} {{port}}"
    return Pool(heading, "java", command, plain, engine, build=build)


NODE = Pool("node-postgres", "javascript", NODE_SHOP, PLAIN_NODE + LISTENERS)
PGBOUNCER = Pool(
    "PgBouncer",
    "ini",
    f"sh pooler.sh {ON_DEBIAN} {GUNICORN} shops:on_psycopg",
    "",
    harmless_faults=("read-only",),
)
POOLS = (
    Pool("SQLAlchemy", "python", f"{GUNICORN} shops:on_sqlalchemy", PLAIN_SQLALCHEMY),
    Pool("psycopg2", "python", f"{GUNICORN} shops:on_sqlalchemy", PLAIN_PSYCOPG2),
    Pool("asyncpg", "python", f"{UVICORN} shops:on_async_sqlalchemy", PLAIN_ASYNCPG),
    Pool("Django", "python", f"{GUNICORN} 'shops:on_django()'", PLAIN_DJANGO),
    Pool("psycopg", "python", f"{GUNICORN} shops:on_psycopg", PLAIN_PSYCOPG),
    NODE,
    Pool("Knex", "javascript", NODE_SHOP, PLAIN_KNEX),
    Pool("TypeORM", "javascript", NODE_SHOP, PLAIN_TYPEORM),
    Pool("Prisma", "javascript", NODE_SHOP, PLAIN_PRISMA),
    on_hikaricp("HikariCP", "postgres"),
    Pool("pgx", "go", "./shop {port}", PLAIN_PGX, build=GO_BUILD),
    Pool("ActiveRecord", "yaml", PUMA_SHOP, PLAIN_ACTIVERECORD),
    Pool("Laravel", "php", PHP_SHOP, PLAIN_LARAVEL, harmless_faults=("read-only",)),
    PGBOUNCER,
    Pool("PyMySQL", "python", f"{GUNICORN} shops:on_sqlalchemy", PLAIN_PYMYSQL, "mariadb"),
    Pool("mysql2", "javascript", NODE_SHOP, PLAIN_MYSQL2, "mariadb"),
    on_hikaricp("MariaDB Connector/J", "mariadb"),
)


def each_pool(*engines):
    pools = [pool for pool in POOLS if pool.engine in engines]
    return pytest.mark.parametrize("pool", pools, ids=lambda pool: pool.heading)


@pytest.fixture
def folder(pool, tmp_path, require_server, require_program, request):
    require_server(pool.engine)
    if ON_DEBIAN in pool.build + pool.command:
        request.getfixturevalue("require_root")
        require_program(str(DEBIAN_RUNNER))
    else:
        require_program(pool.command.split()[0])
    shutil.copytree(Path(__file__).with_name("apps"), tmp_path, dirs_exist_ok=True)
    if pool.command == NODE_SHOP:
        install = ["npm", "ci", "--no-audit", "--ignore-scripts", "--prefer-offline"]
        subprocess.run(install, cwd=tmp_path, check=True)
    if pool is PGBOUNCER:
        (tmp_path / "database.py").write_text(code_after(PAGE, "psycopg", "python"))
    return tmp_path


def rehearse(pool, folder, source, faults):
    """Returns the outcome and the diagnosis of each fault."""
    pool.configure(folder, source)
    tool, (port,) = Tool(folder), free_ports(1)
    command = tool.command("drill", f"--engine={pool.engine}", "--init=schema.sql")
    command += [f"--faults={faults}"]
    command += ["--app", pool.command.format(port=port), f"--host=http://{HOST}:{port}"]
    command += ["-f", "locustfile.py", "--users=5", "--rate=20", "--settle=2s", "--timeout=20s"]
    done = subprocess.run(command, cwd=folder, env=tool.environment, check=False)
    tool.assert_nothing_left()
    assert done.returncode in {0, 99}
    summary = json.loads((folder / "reports/latest/summary.json").read_bytes())
    return [(fault["outcome"], fault["diagnosis"]) for fault in summary["faults"]]


@contextmanager
def pending_order(pool, folder, database_url):
    """Starts the application with its snippet, and sends a write without awaiting the response."""
    pool.configure(folder, pool.snippet)
    (port,) = free_ports(1)
    with (
        running_application(
            pool.command.format(port=port),
            host=f"http://{HOST}:{port}",
            database_url=database_url,
            password=PASSWORD,
            log_path=folder / "app.log",
            folder=folder,
        ),
        socket.create_connection((HOST, port)) as client,
    ):
        client.sendall(b"POST /orders HTTP/1.0\r\nContent-Length: 0\r\n\r\n")
        yield


def local_cluster(pool, folder):
    spec = ClusterRequest(engine=pool.engine, followers=1).to_spec()
    context = ClusterContext(log_dir=folder / "logs", data_dir=folder / "data", secret=PASSWORD)
    return open_cluster(spec, context)


def test_every_snippet_of_the_page_is_tested():
    assert PAGE.read_text().count("```") == 2 * len(POOLS)


@each_pool("postgres", "mariadb")
def test_the_application_fails_without_the_snippet(pool, folder):
    faults = [fault for fault in FAULTS[pool.engine] if fault not in pool.harmless_faults]
    results = rehearse(pool, folder, pool.without_snippet, ",".join(faults))
    assert results == [("not-recovered", DIAGNOSES[fault]) for fault in faults]


@each_pool("postgres", "mariadb")
def test_the_application_recovers_with_the_snippet(pool, folder):
    """The fault read-only begins with a crash, and so covers that too."""
    faults = FAULTS[pool.engine]
    results = rehearse(pool, folder, pool.snippet, ",".join(faults))
    assert [outcome for outcome, _ in results] == ["recovered"] * len(faults)
    logs = [log.read_text() for log in folder.glob("reports/latest/faults/*/app.log")]
    assert logs
    assert not any("DuplicatePreparedStatement" in log for log in logs)


@pytest.mark.parametrize("pool", [NODE], ids=[NODE.heading])
def test_the_application_exits_without_error_listeners(pool, folder):
    assert rehearse(pool, folder, PLAIN_NODE, "crash") == [("exited", "exited")]


@each_pool("postgres")
def test_the_snippet_cancels_no_waiting_commit(pool, folder):
    with (
        local_cluster(pool, folder) as cluster,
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
        with pending_order(pool, folder, cluster.leader_url):
            wait_until(waiting, "no commit waits")
            assert not holds_within(LONGER_THAN_ALL_TIMEOUTS_S, is_visible)
            # The commit still waits, and a cancel request does the harm that the page describes.
            db.execute("SELECT pg_cancel_backend(%s)", waiting())
            wait_until(is_visible, "the canceled commit is not visible")


@each_pool("mariadb")
def test_the_snippet_kills_no_waiting_commit(pool, folder):
    def ask(url, statement):
        address = urlsplit(url)
        login = {"user": address.username, "password": PASSWORD}
        with pymysql.connect(host=HOST, port=address.port, **login) as db, db.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall()

    with local_cluster(pool, folder) as cluster:
        primary, (replica,) = cluster.leader_url, cluster.follower_urls

        def is_waiting():
            return any("semi-sync ACK" in str(row) for row in ask(primary, "SHOW PROCESSLIST"))

        def is_visible():
            return bool(ask(primary, "SELECT id FROM quorumeter.orders"))

        cluster.run_script(folder / "schema.sql")
        cluster.set_quorum(1)
        ask(primary, "SET GLOBAL rpl_semi_sync_master_timeout = 600000")
        ask(replica, "STOP SLAVE")
        kills = ask(primary, "SHOW GLOBAL STATUS LIKE 'Com_kill'")  # a replica that stops sends one
        with pending_order(pool, folder, f"{primary}/quorumeter"):
            wait_until(is_waiting, "no commit waits")
            assert not holds_within(LONGER_THAN_ALL_TIMEOUTS_S, is_visible)
            assert ask(primary, "SHOW GLOBAL STATUS LIKE 'Com_kill'") == kills
            ask(replica, "START SLAVE")
            wait_until(is_visible, "the acknowledged commit is not visible")
