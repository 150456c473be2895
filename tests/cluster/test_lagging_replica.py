"""`parity` and `status` on a background cluster whose writes go to the user's own table."""

import json
from contextlib import closing
from urllib.parse import urlsplit

import psycopg
import pymysql
import pytest

from orchestration.engines.background import lookup
from tests.cluster.background import execute, state, succeed
from tests.cluster.nodes import wait_until

__all__ = ["state"]
pytestmark = pytest.mark.usefixtures("state")

CREATE = "CREATE TABLE quorumeter.orders (id int PRIMARY KEY)"
INSERT = "INSERT INTO quorumeter.orders VALUES (%s)"
COUNT = "SELECT count(*) FROM quorumeter.orders"


def connect(url):
    password, address = lookup.current().secret, urlsplit(url)
    if address.scheme == "postgresql":
        return closing(psycopg.connect(url, password=password, autocommit=True))
    login = {"host": address.hostname, "port": address.port, "user": address.username}
    return closing(pymysql.connect(**login, password=password, autocommit=True))


def sql(url, statement, *values):
    """Return the first value of the result, if there is one."""
    with connect(url) as connection, connection.cursor() as cursor:
        cursor.execute(statement, values or None)
        return cursor.fetchone()[0] if cursor.description else None


def start(tool, engine):
    """Return the URLs of a primary and two replicas that all have the table."""
    up = succeed(tool, "up", "--engine", engine, "--followers=2", "--k=0", "--delay=20", "--json")
    sql(up["leader_url"], CREATE)
    succeed(tool, "parity")
    return up["leader_url"], *up["follower_urls"]


def parity(tool):
    """Return the exit code and the state of each replica."""
    done = execute(tool, ("parity", "--json"), {})
    replicas = json.loads(done.stdout)["replicas"]
    return done.returncode, [replica.get("cause", replica["status"]) for replica in replicas]


def assert_status_reports_first_replica(tool):
    done = execute(tool, ("status", "--json"), {})
    states = [node["state"] for node in json.loads(done.stdout)["nodes"]]
    assert (done.returncode, states) == (2, ["up", "unreachable", "up"])
    assert "it is not replicating from the leader" in done.stderr


@pytest.mark.parametrize("engine", ["postgres", "mariadb", "mysql"])
def test_isolated_replica_matches_only_once_it_has_the_write(tool, require_server, engine):
    require_server(engine)
    primary, replica, _ = start(tool, engine)
    succeed(tool, "node", "isolate", "follower1")
    sql(primary, INSERT, 1)
    assert parity(tool) == (2, ["behind", "match"])

    succeed(tool, "node", "reconnect", "follower1")
    assert parity(tool) == (0, ["match", "match"])
    assert sql(replica, COUNT) == 1


def test_postgres_standby_whose_replay_is_paused_is_reported(tool, require_server):
    require_server("postgres")
    primary, standby, _ = start(tool, "postgres")
    sql(standby, "SELECT pg_wal_replay_pause()")
    assert_status_reports_first_replica(tool)

    sql(primary, INSERT, 1)
    sql(standby, "SELECT pg_wal_replay_resume()")
    assert parity(tool) == (0, ["match", "match"])
    assert sql(standby, COUNT) == 1
    succeed(tool, "status")


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_replica_whose_replication_has_stopped_is_reported(tool, require_server, engine):
    require_server(engine)
    primary, replica, _ = start(tool, engine)
    for thread in ("IO_THREAD", "SQL_THREAD"):
        sql(replica, f"STOP REPLICA {thread}")
        assert_status_reports_first_replica(tool)
        sql(replica, "START REPLICA")
        succeed(tool, "status")

    # The conflict stops the applier, with as many transactions as the primary has.
    sql(replica, INSERT, 1)
    sql(primary, INSERT, 1)
    wait_until(lambda: execute(tool, ("status",), {}).returncode, "the applier has stopped", 60)
    assert_status_reports_first_replica(tool)
    assert parity(tool) == (2, ["behind", "match"])


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_own_write_of_a_replica_does_not_make_up_for_a_missing_one(tool, require_server, engine):
    require_server(engine)
    primary, replica, _ = start(tool, engine)
    succeed(tool, "node", "isolate", "follower1")
    sql(replica, INSERT, 1)
    sql(primary, INSERT, 2)
    assert parity(tool) == (2, ["behind", "match"])
