"""Clusters on db1 (the primary), db2 and db3, built with the servers' own programs and clients.

All replicate asynchronously. Each has:

- ``url``, which lists db1 first;
- ``connect(host)``, which yields a function that stores a number or raises an error, and the
  ``read_only_errors`` after which that connection is still of use;
- ``numbers(host)``, the stored ones, and ``drill_rows(host, table)``, those of a drill;
- ``fail_over()``, which does what an operator must do once db1 is cut off from the others.
"""
# ruff: noqa: S608 - the names and numbers in the queries are our own

import shutil
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
import pymongo
import pymysql
import redis

from tests.cluster.drill.drills import wait_for
from tests.hosts.network import ADDRESSES, DATABASES

PASSWORD = "secret-of-the-hosts"
TIMEOUT_S = 2
AS_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
FOLLOWERS = DATABASES[1:]


def wait_until_it_works(action, what):
    def works():
        with suppress(psycopg.Error, pymysql.Error, pymongo.errors.PyMongoError, redis.RedisError):
            return action() is not False

    wait_for(works, what)


def _listed(port):
    return ",".join(f"{host}.test:{port}" for host in DATABASES)


class Postgres:
    read_only_errors = (psycopg.errors.ReadOnlySqlTransaction,)
    url = (
        f"postgresql://postgres@{_listed(5432)}/postgres"
        "?target_session_attrs=read-write&connect_timeout=2"
    )

    def __init__(self, hosts, require_server):
        self._hosts, programs = hosts, Path(require_server("postgres")).resolve().parent
        (hosts.folder / "password").write_text(PASSWORD)
        options = ("--username=postgres", "--pwfile=password", "--auth=scram-sha-256", "--no-sync")
        hosts.run("db1", *AS_NOBODY, programs / "initdb", *options, "db1")
        with (hosts.folder / "db1/pg_hba.conf").open("a") as rules:
            rules.write("host all all all scram-sha-256\nhost replication all all scram-sha-256\n")
        for host in DATABASES:
            if host in FOLLOWERS:
                copy = (programs / "pg_basebackup", "-R", "--no-sync", "--checkpoint=fast")
                source = f"--dbname=host=db1.test user=postgres application_name={host}"
                hosts.run(host, *AS_NOBODY, *copy, source, "-D", host, PGPASSWORD=PASSWORD)
            hosts.start(host, *AS_NOBODY, programs / "postgres", "-D", host, "-h", "*", "-k", "")
            wait_until_it_works(lambda host=host: self.ask(host, "SELECT 1"), host)
        self.ask("db1", "CREATE TABLE witness (n bigint)")

    @staticmethod
    def _connection(host):
        timeouts = {"connect_timeout": TIMEOUT_S, "tcp_user_timeout": 1_000 * TIMEOUT_S}
        return psycopg.connect(
            host=host, user="postgres", password=PASSWORD, autocommit=True, **timeouts
        )

    def ask(self, host, query):
        with self._connection(host) as connection:
            cursor = connection.execute(query)
            return {row[0] for row in cursor} if cursor.description else None

    @contextmanager
    def connect(self, host):
        with self._connection(host) as connection:
            yield lambda number: connection.execute("INSERT INTO witness VALUES (%s)", [number])

    def numbers(self, host):
        return self.ask(host, "SELECT n FROM witness")

    def drill_rows(self, host, table):
        return self.ask(host, f"SELECT n FROM {table}")

    def fail_over(self):
        self.ask("db2", "SELECT pg_promote()")


class Mariadb:
    read_only_errors = ()
    url = (
        f"mysql://app@{_listed(3306)}/shop?read_default_file="
        "&target_session_attrs=read-write&connect_timeout=2"
    )

    def __init__(self, hosts, require_server):
        self._hosts, self._program = hosts, Path(require_server("mariadb"))
        install = shutil.which("mariadb-install-db") or self._program.with_name("mysql_install_db")
        options = ("--no-defaults", "--skip-test-db", "--force", "--datadir=./db1")
        hosts.run("db1", *AS_NOBODY, install, *options)
        server = self._start("db1")
        for user, privileges in (("admin", "ALL ON *.*"), ("app", "ALL ON shop.*")):
            self.ask("db1", f"GRANT {privileges} TO {user} IDENTIFIED BY '{PASSWORD}'")
        self.ask("db1", "CREATE DATABASE shop")
        self.ask("db1", "CREATE TABLE shop.witness (n bigint PRIMARY KEY)")
        server.terminate()
        server.wait()
        for host in FOLLOWERS:
            hosts.run(host, *AS_NOBODY, "cp", "-a", "db1", host)
        self._replicate()

    def _replicate(self):
        self._start("db1", "--log-bin")
        for host in FOLLOWERS:
            self._start(host, "--log-bin", "--read-only")
            login = f"MASTER_USER='admin', MASTER_PASSWORD='{PASSWORD}'"
            self.ask(host, f"CHANGE MASTER TO MASTER_HOST='db1.test', {login}")
            self.ask(host, "START SLAVE")

    def _start(self, host, *options):
        data = self._hosts.folder / host
        server = self._hosts.start(
            *(host, *AS_NOBODY, self._program, "--no-defaults", f"--datadir={data}"),
            *(f"--socket={data}.sock", f"--server-id={host[-1]}", "--skip-name-resolve", *options),
        )
        wait_for(data.with_suffix(".sock").exists, f"the socket of {host}")
        wait_until_it_works(lambda: self.ask(host, "SELECT 1"), host)
        return server

    def ask(self, host, query):
        """Use the socket, which also works while the host is cut off."""
        socket = f"{self._hosts.folder / host}.sock"
        with pymysql.connect(unix_socket=socket, user="root", autocommit=True) as connection:
            cursor = connection.cursor()
            cursor.execute(query)
            return {row[-1] for row in cursor}

    @contextmanager
    def connect(self, host):
        timeouts = {"connect_timeout": TIMEOUT_S, "read_timeout": TIMEOUT_S}
        with pymysql.connect(
            host=host, user="app", password=PASSWORD, autocommit=True, **timeouts
        ) as connection:
            yield lambda number: connection.query(f"INSERT INTO shop.witness VALUES ({number})")

    def numbers(self, host):
        return self.ask(host, "SELECT n FROM shop.witness")

    def drill_rows(self, host, table):
        return self.ask(host, f"SELECT n FROM shop.{table}")

    def fail_over(self):
        self.ask("db2", "STOP SLAVE")
        self.ask("db2", "SET GLOBAL read_only = OFF")


class Galera(Mariadb):
    def _replicate(self):
        (library,) = self._program.parents[1].glob("lib/galera/libgalera_smm.so")
        options = (
            *("--wsrep-on", f"--wsrep-provider={library}", "--binlog-format=ROW"),
            f"--wsrep-cluster-address=gcomm://{_listed(4567)}",
        )
        for host in DATABASES:
            first = ["--wsrep-new-cluster"] if host == "db1" else []
            self._start(host, *options, f"--wsrep-node-address={ADDRESSES[host]}", *first)
            wait_for(lambda host=host: self.is_synced(host), f"{host} to join")

    def is_synced(self, host):
        return self.ask(host, "SHOW STATUS LIKE 'wsrep_local_state_comment'") == {"Synced"}


class Mongodb:
    read_only_errors = (pymongo.errors.NotPrimaryError,)
    url = f"mongodb://{_listed(27017)}/shop?replicaSet=shop&w=1"

    def __init__(self, hosts, require_server):
        for host in DATABASES:
            (hosts.folder / host).mkdir()
            options = ("--replSet=shop", f"--dbpath={host}", "--bind_ip_all", "--nounixsocket")
            hosts.start(host, require_server("mongodb"), *options)
        members = [
            {"_id": number, "host": f"{host}.test", "priority": priority}
            for number, (host, priority) in enumerate(zip(DATABASES, (2, 1, 0), strict=True))
        ]
        replica_set = {
            "_id": "shop",
            "members": members,
            "settings": {"electionTimeoutMillis": 5000},
        }
        with self._client("db1") as client:
            wait_until_it_works(
                lambda: client.admin.command("replSetInitiate", replica_set), "a set"
            )
            everywhere = pymongo.WriteConcern(w=len(DATABASES))
            ready = client.shop.get_collection("ready", write_concern=everywhere)
            wait_until_it_works(lambda: ready.insert_one({}), "db1 to lead")

    @staticmethod
    def _client(host):
        return pymongo.MongoClient(
            host, directConnection=True, w=1, retryWrites=False, timeoutMS=1_000 * TIMEOUT_S
        )

    @contextmanager
    def connect(self, host):
        with self._client(host) as client:
            yield lambda number: client.shop.witness.insert_one({"_id": number})

    def numbers(self, host):
        return self.drill_rows(host, "witness")

    def drill_rows(self, host, table):
        with self._client(host) as client, pymongo.timeout(30):
            return set(client.shop[table].distinct("_id"))

    def fail_over(self):
        """The members elect db2."""


class Redis:
    read_only_errors = (redis.ReadOnlyError,)
    url = f"redis+sentinel://{_listed(26379)}/shop"

    def __init__(self, hosts, require_server):
        program = require_server("redis")
        for host in DATABASES:
            options = ["--requirepass", PASSWORD, "--masterauth", PASSWORD, "--save", ""]
            options += ["--dbfilename", f"{host}.rdb", "--repl-diskless-sync-delay", 0]
            if host in FOLLOWERS:
                options += ["--replicaof", ADDRESSES["db1"], 6379]
                options += ["--replica-priority", int(host == "db2")]
            hosts.start(host, program, *options)
        with self.client("db1") as primary:
            wait_until_it_works(lambda: primary.wait(len(FOLLOWERS), 100) == 2, "the replicas")
        for host in DATABASES:
            (configuration := hosts.folder / f"{host}.conf").write_text(
                f"requirepass {PASSWORD}\nsentinel monitor shop {ADDRESSES['db1']} 6379 2\n"
                f"sentinel auth-pass shop {PASSWORD}\nsentinel down-after-milliseconds shop 3000\n"
                "sentinel failover-timeout shop 3000\n"
            )
            hosts.start(host, program, configuration, "--sentinel")
        for host in DATABASES:
            wait_until_it_works(lambda host=host: self._knows_all(host), "the Sentinels")

    def _knows_all(self, host):
        with self.client(host, 26379) as sentinel:
            service = sentinel.sentinel_master("shop")
        return (service["num-slaves"], service["num-other-sentinels"]) == (2, 2)

    @staticmethod
    def client(host, port=6379):
        return redis.Redis(host, port, password=PASSWORD, socket_timeout=TIMEOUT_S, retry=None)

    @contextmanager
    def connect(self, host):
        with self.client(host) as client:
            yield lambda number: client.sadd("witness", number)

    def numbers(self, host):
        with self.client(host) as client:
            return set(map(int, client.smembers("witness")))

    def drill_rows(self, host, table):
        with self.client(host) as client:
            bits = "".join(f"{byte:08b}" for byte in client.get(table))
        return {number for number, bit in enumerate(bits) if bit == "1"}

    def fail_over(self):
        """The Sentinels promote db2."""
