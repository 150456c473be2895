"""Servers with default settings and hyphenated names, which replicate asynchronously."""

import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.parse import urlsplit

import pytest

from orchestration.engines.base.faults import injection
from orchestration.engines.interface.registry import find
from orchestration.engines.mongodb.cluster import MongoCluster
from orchestration.engines.mysql.local import ACCOUNTS_FILE
from orchestration.engines.mysql.mariadb import MariadbCluster
from orchestration.engines.mysql.mysql import MysqlCluster
from orchestration.engines.postgres.local import PostgresCluster
from orchestration.engines.valkey.cluster import ValkeyCluster
from orchestration.system.polling import wait_until
from tests.orchestration.clusters import described

SECRET = "stock-secret"
HOST = "127.0.0.1"
# A write that has not returned after this long counts as blocked.
BLOCKED_S = 2.0
INSERT = "INSERT INTO quorumeter.kv VALUES ('{}', '');"


class Stock:
    """What an operator does to a server; a mixin for the tool's own cluster classes."""

    def name_of(self, index):
        return f"db-{index + 1}"

    def url(self, index):
        return self.nodes[index].url

    def port(self, index):
        return urlsplit(self.url(index)).port

    def crash(self, index):
        injection.begin("crash", self, self.nodes[index])
        self._children[index].wait()

    def shut_down(self, index):
        self._children[index].terminate()
        self._children[index].wait(60)

    def boot(self, index):
        """Starts a stopped server on its own data, and waits until it answers."""
        self.spawn(self._commands[index], self.url(index), index, PGPASSWORD=SECRET)
        wait_until(lambda: self.answers(index), f"server {index} does not start", 60)

    def reboot(self, index):
        self.shut_down(index)
        self.boot(index)


def run_client(command, script, **variables):
    """Feeds a script to a server's own client, and returns its output as rows of words."""
    done = subprocess.run(
        command,
        input=script,
        env=variables,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return [line.split("\t") for line in done.stdout.splitlines()]


class StockSql(Stock):
    def answers(self, index):
        return bool(self._ask(self.url(index), "SELECT 1"))

    def write(self, index, *keys):
        self.sql(index, "".join(INSERT.format(key) for key in keys))


class SqlOnPostgres(StockSql):
    def sql(self, index, script):
        options = ("--no-psqlrc", "-qAt", "--field-separator=\t", "--set=ON_ERROR_STOP=1")
        return run_client([self.psql, *options, self.url(index)], script, PGPASSWORD=SECRET)

    def error_of(self, index, script):
        try:
            self.sql(index, script)
        except AssertionError as error:
            return str(error)
        return ""


class StockPostgres(SqlOnPostgres, PostgresCluster):
    @property
    def psql(self):
        return self._program("psql")

    def _command(self, index, port):
        return [self.program, "-D", self.home / str(index), "-p", str(port), "-h", HOST, "-k", ""]

    def shut_down(self, index):
        self._children[index].send_signal(signal.SIGINT)  # it does not wait for clients
        self._children[index].wait(60)


class SqlOnMysql(StockSql):
    options = ()

    def option_file(self, index):
        return self.home / f"{index}.cnf"

    def _command(self, index, port):
        lines = [
            "[mysqld]",
            f"datadir = {self.home / str(index)}",
            f"tmpdir = {self.home / str(index)}",
            f"socket = {self.home / f'{index}.sock'}",
            f"pid_file = {self.home / f'{index}.pid'}",
            f"bind_address = {HOST}",
            f"port = {port}",
            f"server_id = {index + 1}",
            *(["log_bin = binlog"] if index == 0 else []),
            "skip_name_resolve = 1",
            *self.needs,
            *self.options,
        ]
        self.option_file(index).write_text("\n".join([*lines, ""]))
        first_start = f"--init-file={self.home / ACCOUNTS_FILE}"
        return [self.program, f"--defaults-file={self.option_file(index)}", first_start]

    def boot(self, index):
        self._commands[index] = self._commands[index][:2]
        super().boot(index)

    def sql(self, index, script):
        command = [*self._client(self.engine.name, self.url(index)), "--batch", "-N"]
        return run_client(command, script, MYSQL_PWD=SECRET)


class StockMariadb(SqlOnMysql, MariadbCluster):
    needs = ()

    def _copy_data(self, url):
        """By default a replica has no binary log, whose state the tool's own clusters set here."""
        self._dump_and_load(url, "--master-data", "--gtid")


class StockMysql(SqlOnMysql, MysqlCluster):
    needs = ("gtid_mode = ON", "enforce_gtid_consistency = ON", "mysqlx = OFF")


class StockValkey(Stock, ValkeyCluster):
    def _command(self, index, port):
        folder = self.home / str(index)
        folder.mkdir()
        (folder / "server.conf").write_text(f"bind {HOST}\nport {port}\ndir {folder}\n")
        return [self.program, folder / "server.conf"]

    def answers(self, index):
        return self._ask(self.url(index), "PING") == b"PONG"


class StockMongo(Stock, MongoCluster):
    def _config(self, addresses):
        members = [{"_id": index, "host": host} for index, host in enumerate(addresses)]
        return {"_id": "quorumeter", "members": members}

    def answers(self, index):
        return bool(self._ask(self.url(index), {"ping": 1}))


CLASSES = {
    "postgres": StockPostgres,
    "mariadb": StockMariadb,
    "mysql": StockMysql,
    "mongodb": StockMongo,
}


@contextmanager
def stock_servers(engine, folder, followers=2, links=(), **attributes):
    spec, context = described(
        engine,
        followers=followers,
        links=links,
        log_dir=folder / "nodes",
        data_dir=folder / "data",
        ack="fsync",
        secret=SECRET,
    )
    servers = CLASSES.get(engine, StockValkey)(find(engine), spec, context)
    vars(servers).update(attributes)
    try:
        servers.start()
        yield servers
    finally:
        servers.stop()


@contextmanager
def blocked(write, *arguments):
    """Asserts that a write blocks, and that it succeeds after what the block does."""
    pool = ThreadPoolExecutor(1)
    try:
        outcome = pool.submit(write, *arguments)
        with pytest.raises(TimeoutError):
            outcome.result(BLOCKED_S)
        yield
        outcome.result(60)
    finally:
        pool.shutdown(wait=False)


@contextmanager
def frozen(servers, *indexes):
    try:
        for index in indexes:
            injection.begin("pause", servers, servers.nodes[index])
        yield
    finally:
        for index in indexes:
            injection.end("pause", servers, servers.nodes[index])
