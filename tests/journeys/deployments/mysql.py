"""Three MySQL servers with GTIDs and no plugins, behind HAProxy, with a failover script."""

import getpass
import shutil
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import ClassVar

import pymysql

from orchestration.system.network import HOST, free_ports
from tests.cluster.drill.drills import TIMEOUT_S, wait_for
from tests.cluster.drill.proxies import HAPROXY, running_haproxy
from tests.journeys.links import Links
from tests.journeys.user import User
from tests.journeys.witness import unacknowledged_write
from tests.orchestration.engines.runbooks.semisync import Operator, pastes_of_error
from tests.orchestration.engines.runbooks.stock import SECRET, run_client

SERVERS = range(3)
DETECTION_S = 3.0
OPTIONS = """[mysqld]
user = {user}
datadir = {home}
tmpdir = {home}
socket = {home}.sock
bind_address = {host}
port = {port}
server_id = {port}
mysqlx = OFF
gtid_mode = ON
enforce_gtid_consistency = ON
super_read_only = ON
"""
SETUP = f"""SET GLOBAL read_only = OFF;
CREATE USER copier IDENTIFIED BY '{SECRET}', app IDENTIFIED BY '{SECRET}';
CREATE USER tester IDENTIFIED BY '{SECRET}';
GRANT REPLICATION SLAVE ON *.* TO copier;
CREATE DATABASE shop;
CREATE TABLE shop.orders (number INT PRIMARY KEY);
GRANT ALL ON shop.* TO app;
"""
CATCH_UP = """STOP REPLICA IO_THREAD;
SELECT WAIT_FOR_EXECUTED_GTID_SET(RECEIVED_TRANSACTION_SET)
  FROM performance_schema.replication_connection_status;
SELECT @@gtid_executed;
"""
ERASE = """SET GLOBAL super_read_only = OFF;
SET sql_log_bin = 0;
DROP DATABASE shop;
RESET BINARY LOGS AND GTIDS;
"""
SETTINGS = "SHOW GLOBAL VARIABLES WHERE Variable_name RLIKE 'sync_|read_only|flush_log';"
ALWAYS = {
    "After a failover": "^Your failover tool must turn on `rpl_semi_sync_source_enabled` [^.]+.$",
    "New risk": "^If no replica is reachable, commits block for up to 10 s, and then succeed",
}


class Mysql:
    variables: ClassVar = {"QUORUMETER_PASSWORD": SECRET}
    before: ClassVar = {
        "Headline": r"^Turn on semi-synchronous replication \(k=1\)",
        "Now": "^Commits wait for no replica",
        **ALWAYS,
    }
    after: ClassVar = {
        "Headline": r"^Keep semi-synchronous replication \(k=1\)",
        "Now": r"^Commits wait for 1 semi-synchronous replica \(2 connected\)",
        **ALWAYS,
    }

    def __init__(self, program, folder, stack):
        self._program, self._folder, self._stack = program, folder, stack
        self._ports, self._processes = free_ports(len(SERVERS)), {}
        self._operator = Operator(self._sql, SERVERS, self._add_options)
        self._links = stack.enter_context(closing(Links()))
        self._create_servers()
        self._proxy = stack.enter_context(running_haproxy(self._ports))
        # The sweep and the drills share neither their address nor their user.
        self.url = f"mysql://app@{HOST}:{self._proxy.port}/shop"
        hosts = ",".join(f"{HOST}:{port}" for port in reversed(self._ports))
        self.sweep_options = ("--attach", f"mysql://tester@{hosts}")

    @contextmanager
    def connect(self):
        login = {"host": HOST, "port": self._proxy.port, "user": "app", "password": SECRET}
        with pymysql.connect(**login, autocommit=True) as connection, connection.cursor() as cursor:
            yield lambda number: cursor.execute("INSERT INTO shop.orders VALUES (%s)", [number])

    def stored(self):
        rows = self._sql(self._operator.source, "SELECT number FROM shop.orders;")
        return {int(number) for (number,) in rows}

    def fail_over(self):
        operator = self._operator
        old, (new, other) = operator.source, operator.replicas
        with self._links.cut():
            self._processes[old].kill()
            self._processes[old].wait()
        self._proxy.switch_to(None)
        time.sleep(DETECTION_S)
        gtids = {index: self._sql(index, CATCH_UP)[-1][0] for index in (new, other)}
        if self._sql(new, f"SELECT GTID_SUBSET('{gtids[other]}', '{gtids[new]}');") == [["0"]]:
            new, other = other, new
        operator.source = new
        self._sql(new, f"STOP REPLICA; RESET REPLICA ALL; {operator.on_promotion}")
        self._follow(other)
        self._sql(new, "SET GLOBAL read_only = OFF;")
        self._proxy.switch_to(self._ports[new])
        self._rebuild(old)

    def apply(self, pastes):
        self._operator.apply(pastes)

    def verify(self, pastes):
        return self._operator.verify(pastes)

    def state(self):
        by_role = (self._operator.source, *self._operator.replicas)
        return [self._sql(index, SETTINGS) for index in by_role]

    def check_risk(self, memo):
        release, resume = memo.pastes("If writes block")
        with self._links.held():
            with unacknowledged_write(self) as write:
                write.result(TIMEOUT_S)
            assert not self.verify(memo.pastes("Verify"))
            self.apply([resume])
            with unacknowledged_write(self) as write:
                self.apply([release])
                write.result(TIMEOUT_S)
        self.apply([resume])
        wait_for(lambda: self.verify(memo.pastes("Verify")), "commits to wait again")

    def meet_prerequisites(self):
        """One refused sweep must name them all."""
        user = User(self, self._folder / "refused")
        self.apply(pastes_of_error(user.run("sweep", *self.sweep_options, "--yes", exit_code=2)))
        clients = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_clients';"
        wait_for(lambda: self._sql(0, clients)[0][1] == "2", "both replicas to reconnect")

    def _create_servers(self):
        empty, user = self._folder / "empty", getpass.getuser()
        options = ("--no-defaults", "--initialize-insecure", f"--datadir={empty}", f"--user={user}")
        subprocess.run([self._program, *options], check=True)
        (empty / "auto.cnf").unlink()  # each server generates its own UUID
        for index, port in enumerate(self._ports):
            home = shutil.copytree(empty, self._folder / str(index))
            text = OPTIONS.format(user=user, home=home, host=HOST, port=port)
            self._add_options(index, text)
            self._start(index)
        self._sql(0, SETUP)
        for index in self._operator.replicas:
            self._follow(index)

    def _add_options(self, index, lines):
        with (self._folder / f"{index}.cnf").open("a") as file:
            file.write(lines)

    def _start(self, index):
        home = self._folder / str(index)
        command = [self._program, f"--defaults-file={home}.cnf", f"--log-error={home}.log"]
        self._processes[index] = self._stack.enter_context(subprocess.Popen(command))
        self._stack.callback(self._processes[index].kill)
        ping = [*self._client("mysql", index), "--execute=DO 0"]
        wait_for(lambda: subprocess.call(ping, stderr=subprocess.DEVNULL) == 0, f"server {index}")

    def _rebuild(self, index):
        """A former source has commits that no other server received."""
        self._start(index)
        options = ("--single-transaction", "--set-gtid-purged=ON", "--databases", "shop")
        command = [*self._client("mysqldump", self._operator.source), *options]
        dump = subprocess.check_output(command, text=True)
        self._sql(index, self._operator.on_demotion + ERASE + dump)
        self._sql(index, "SET GLOBAL super_read_only = ON;")
        self._follow(index)

    def _follow(self, index):
        port = self._links.to(self._ports[self._operator.source])
        self._sql(
            index,
            f"""STOP REPLICA;
            CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{HOST}', SOURCE_PORT = {port},
              SOURCE_USER = 'copier', SOURCE_PASSWORD = '{SECRET}', SOURCE_AUTO_POSITION = 1,
              SOURCE_SSL = 1;
            START REPLICA;""",
        )

    def _client(self, name, index):
        login = ("--user=root", f"--socket={self._folder / str(index)}.sock")
        return [self._program.with_name(name), "--no-defaults", *login]

    def _sql(self, index, script):
        return run_client([*self._client("mysql", index), "--batch", "-N"], script)


@contextmanager
def running(folder, require_server, require_program):
    require_program(*HAPROXY)
    with ExitStack() as stack:
        deployment = Mysql(Path(require_server("mysql")), folder, stack)
        deployment.meet_prerequisites()
        yield deployment
