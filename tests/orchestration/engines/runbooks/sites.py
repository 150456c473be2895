"""A user's cluster of any engine, as it is before the memo. Only Patroni is a real manager.

The others are imitated by what their servers show to an application's role: a parameter, the names
of the standbys, a role, or a version. That role cannot change k.
"""

import os
import re
import shlex
import subprocess
from collections.abc import Callable, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import pymongo
import redis

from orchestration.engines.base.programs import find_program
from orchestration.engines.interface.registry import find
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.mysql.dialect import dialect_of
from tests.cluster.nodes import wait_until
from tests.orchestration.clusters import described
from tests.orchestration.engines.runbooks.clients import mongosh
from tests.orchestration.engines.runbooks.semisync import PROMOTABLE, operator_of
from tests.orchestration.engines.runbooks.stock import HOST, SECRET, run_client, stock_servers
from tests.suites import TESTS

PREFIXES = {"pg_auto_failover": "pgautofailover_standby_", "stolon": "stolon_"}
ROLES = {
    "rds": "rds_superuser",
    "aurora": "rds_superuser",
    "alloydb": "alloydbsuperuser",
    "cloudsql": "cloudsqlsuperuser",
    "azure": "azure_pg_admin",
}
SET_QUORUM = """\
case $QUORUMETER_K in 0) names= ;; *) names="ANY $QUORUMETER_K ({names})" ;; esac
PGPASSWORD=$QUORUMETER_PASSWORD {psql} -Xq {url} \\
  -c "ALTER SYSTEM SET synchronous_standby_names = '$names'" -c 'SELECT pg_reload_conf()'
"""


def no_code(paste):
    raise AssertionError(f"This cluster's owner cannot run {paste.code}")


@dataclass
class Site:
    """
    Attributes:
        url: the application's address; empty if the engine can only be started locally.
        paste: runs a block of the memo where it says, and raises if that is not accepted.
        set_quorum: the command that stands in for the manager's own setting.
        servers: the stock servers, if a test may freeze them.
    """

    url: str
    paste: Callable = no_code
    sweep_options: Sequence[str] = ()
    set_quorum: str = ""
    variables: dict = field(default_factory=lambda: {"QUORUMETER_PASSWORD": SECRET})
    servers: object = None


def shell(code, folder, **variables):
    done = subprocess.run(
        ["sh", "-ec", code],
        cwd=folder,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def _psql(program, url, code):
    run_client([program, "-Xq", "--set=ON_ERROR_STOP=1", url], code, PGPASSWORD=SECRET)


def _local(engine, followers, folder):
    place = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    secret = SECRET if find(engine).has_password else ""
    return open_cluster(
        *described(engine, followers=followers, ack="fsync", secret=secret, **place)
    )


def paste_on(servers):
    def paste(block):
        indexes = range(len(servers.nodes))
        if not re.search("every server|primary and on every", block.instruction):
            indexes = indexes[1:] if "every standby" in block.instruction else [0]
        for index in indexes:
            servers.sql(index, block.code)

    return paste


@contextmanager
def postgres(engine, manager, followers, folder):
    names = [f"{PREFIXES.get(manager, 'db')}{index}" for index in range(followers + 1)]
    with stock_servers(engine, folder, followers, name_of=names.__getitem__) as servers:
        servers.sql(0, "DROP SCHEMA quorumeter CASCADE;")
        if not manager:
            yield Site(servers.url(0), paste_on(servers), servers=servers)
            return
        servers.sql(0, f"CREATE ROLE app LOGIN PASSWORD '{SECRET}' IN ROLE pg_monitor;")
        servers.sql(0, "ALTER DATABASE postgres OWNER TO app;")
        url = servers.url(0).replace("quorumeter@", "app@")
        site = Site(url, lambda block: _psql(servers.psql, url, block.code), servers=servers)
        # Azure shows the one standby that it waits for. Any other is a read replica.
        listed = names[1:2] if manager == "azure" else names
        script = SET_QUORUM.format(names=", ".join(listed), psql=servers.psql, url=servers.url(0))
        (folder / "set-quorum.sh").write_text(script)
        site.set_quorum = shlex.join(["sh", str(folder / "set-quorum.sh")])
        if manager in ROLES:
            servers.sql(0, f"CREATE ROLE {ROLES[manager]};")
        else:
            site.sweep_options = ("--set-quorum", site.set_quorum)
        if manager == "cloudnativepg":
            servers.sql(0, "ALTER ROLE app SET cnpg.config_sha256 = '3cfa';")
        elif manager == "aurora":
            functions = "pg_current_wal_lsn, pg_current_wal_flush_lsn, pg_walfile_name"
            servers.sql(0, f"REVOKE EXECUTE ON FUNCTION {functions} FROM PUBLIC;")
        elif manager == "azure":
            shell(site.set_quorum, folder, QUORUMETER_K="1", **site.variables)
        yield site


@contextmanager
def patroni(engine, _manager, followers, folder):
    with _local(engine, followers, folder) as cluster:
        cluster._ask(cluster.leader_url, "DROP SCHEMA quorumeter CASCADE")
        variables = {
            "QUORUMETER_PASSWORD": SECRET,
            "PATRONICTL_CONFIG_FILE": str(cluster.home / "member1.yml"),
            "PATH": os.pathsep.join([str(cluster.program.parent), *os.get_exec_path()]),
        }

        def paste(block):
            if "patronictl" in block.code:
                shell(block.code, folder, **variables)
            else:
                _psql(cluster._server.with_name("psql"), cluster.leader_url, block.code)

        script = str(TESTS.parent / "docs" / "examples" / "patroni-set-quorum.sh")
        yield Site(cluster.leader_url, paste, ("--set-quorum", script), variables=variables)


def _marks_of_service(engine, manager, folder):
    """Only MariaDB lets an option set its version."""
    if manager == "rds":
        (folder / "rdsdbbin").symlink_to(find_program(find(engine).program).parents[1])
        return [f"basedir = {folder / 'rdsdbbin'}/"]
    suffix = {"cloudsql": "google", "azure": "azure"}.get(manager)
    return [f"version = 10.11.0-MariaDB-{suffix}"] if suffix else []


@contextmanager
def semisync(engine, manager, followers, folder):
    options = (*PROMOTABLE, *_marks_of_service(engine, manager, folder))
    with stock_servers(engine, folder, followers, options=options) as servers:
        servers.sql(0, "DROP DATABASE quorumeter; CREATE DATABASE shop;")
        servers.sql(0, f"CREATE USER app IDENTIFIED BY '{SECRET}'; GRANT ALL ON shop.* TO app;")
        if manager:
            yield Site(f"mysql://app@{HOST}:{servers.port(0)}/shop")
            return
        operator, dialect = operator_of(servers), dialect_of(servers.engine)
        operator.apply([("On every server", dialect.prepare()), ("On each", dialect.reconnect)])
        clients = f"SHOW GLOBAL STATUS LIKE '{dialect.clients}';"
        wait_until(lambda: servers.sql(0, clients)[0][1] == str(followers), "the replicas", 60)

        def paste(block):
            if "run this on a new" in block.instruction:
                servers.sql(0, block.code)
            elif "run this on a former" in block.instruction:
                servers.sql(1, block.code)
            else:
                operator.apply([block])

        yield Site(f"mysql://quorumeter@{HOST}:{servers.port(0)}/shop", paste)


@contextmanager
def valkey(engine, _manager, followers, folder):
    with stock_servers(engine, folder, followers) as servers:

        def paste(block):
            with redis.Redis(HOST, servers.port(0), single_connection_client=True) as client:
                for line in block.code.splitlines():
                    client.execute_command(*line.split())

        yield Site(f"{engine}://{HOST}:{servers.port(0)}", paste, variables={})


@contextmanager
def mongodb(engine, _manager, followers, folder):
    with stock_servers(engine, folder, followers) as servers:
        url = f"mongodb://quorumeter@{HOST}:{servers.port(0)}/shop?authSource=admin"
        with pymongo.MongoClient(url, password=SECRET) as client:
            client.drop_database("quorumeter")

        def paste(block):
            is_command = block.code.startswith("db.")
            address = url if is_command else f"{url}&{block.code}"
            with pymongo.MongoClient(address, password=SECRET) as client:
                if is_command:
                    assert "writeConcernError" not in str(mongosh(client, block.code))
                else:
                    client.shop.orders.insert_one({})

        yield Site(f"{url}&w=1", paste, ("--ack", "majority"))


@contextmanager
def built_in(engine, _manager, followers, folder):
    with _local(engine, followers, folder) as cluster:

        def paste(block):
            code = block.code.replace("NODE_URL", f"--fail --noproxy '*' {cluster.leader_url}")
            shell(code, folder)

        yield Site(cluster.leader_url, paste, variables={})


@contextmanager
def majority(engine, _manager, followers, folder):
    def paste(block):
        """The setting is a number of members, and no command."""
        assert re.match(r"(members|num_replicas): 3\b", block.code)

    if "attached" not in find(engine).places:
        yield Site("", paste, ("--engine", engine, "--size", f"1,{followers + 1}"), variables={})
        return
    with _local(engine, followers, folder) as cluster:
        url = f"http://{urlsplit(cluster.leader_url).netloc}"
        yield Site(url, paste, ("--engine", engine), variables={})


SITES = {
    "kv": built_in,
    "postgres": postgres,
    "patroni": patroni,
    "mariadb": semisync,
    "mysql": semisync,
    "mongodb": mongodb,
    "valkey": valkey,
    "redis": valkey,
    "etcd": majority,
    "nats": majority,
}
