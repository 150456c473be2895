"""Which response of a real server is taken for that of a commit."""

from contextlib import contextmanager, suppress
from urllib.parse import urlsplit
from uuid import UUID, uuid4

import psycopg
import pymysql
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.rehearsal import ENGINES
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.failover.rehearsal.address import StableAddress
from orchestration.failover.rehearsal.commits import Commits
from orchestration.failover.rehearsal.search import occurrences, search
from orchestration.system.network import HOST

SECRET = "password-of-the-test"
INSERT, LOOK = "INSERT INTO notes VALUES (%s)", "SELECT 1 FROM notes WHERE note = %s"
INSERT_LONG = "INSERT INTO notes VALUES (concat(lower(%s), repeat(' tea', 900)))"
STORE_LONG = "SELECT store(%s) AS long_note"
# The last statement of each is the first to commit the value.
SCRIPTS = [
    ["SELECT 1", LOOK, "INSERT INTO notes VALUES ('another')", INSERT],
    ["BEGIN", LOOK, "COMMIT", "BEGIN", INSERT, LOOK, "SELECT 1", "COMMIT"],
    ["SELECT store(%s)"],
    # PostgreSQL compresses these rows, so its log does not show the value.
    [LOOK, INSERT_LONG],
    ["BEGIN", INSERT_LONG, LOOK, "COMMIT"],
    ["BEGIN", INSERT_LONG, "ROLLBACK", LOOK, STORE_LONG],
    ["BEGIN", LOOK, STORE_LONG, "COMMIT"],
]
ON_POSTGRES = (
    "CREATE FUNCTION store(text) RETURNS void AS 'INSERT INTO notes VALUES ($1)' LANGUAGE sql"
)
ON_MYSQL = (
    "CREATE FUNCTION store(note text) RETURNS int DETERMINISTIC "
    "BEGIN INSERT INTO notes VALUES (note); RETURN 1; END"
)


@contextmanager
def cursor_at(engine, port):
    login = {"host": HOST, "port": port, "user": "quorumeter", "password": SECRET}
    if engine == "postgres":
        connection = psycopg.connect(
            **login, dbname="postgres", autocommit=True, prepare_threshold=0
        )
    else:
        connection = pymysql.connect(**login, database="quorumeter", autocommit=True)
    with connection:
        yield connection.cursor()


@pytest.mark.parametrize("engine", ENGINES)
def test_only_the_commit_of_a_value_is_found(engine, require_server, tmp_path):
    require_server(engine)
    spec = ClusterRequest(engine=engine, followers=1).to_spec()
    context = ClusterContext(log_dir=tmp_path / "logs", data_dir=tmp_path / "data", secret=SECRET)
    with (
        open_cluster(spec, context) as cluster,
        StableAddress(urlsplit(cluster.leader_url).port) as address,
        cursor_at(engine, address.port) as cursor,
        cursor_at(engine, address.port) as other,
    ):

        def finds(script, value):
            """Yield the number of commits after each statement."""
            sent = iter([("POST /notes", value)])
            commits = Commits(lambda: sent, cluster.end_of_log, cluster.engine)
            address.cut_commits(commits)
            for statement in script:
                note = value + " tea" * 900 if statement == STORE_LONG else value
                with suppress(psycopg.DataError):
                    cursor.execute(statement, [note] * statement.count("%s"))
                # On PostgreSQL, this also flushes the log of the open transaction.
                other.execute("INSERT INTO notes VALUES ('other')")
                yield commits.counts[value]

        cursor.execute("CREATE TABLE notes (note text)")
        cursor.execute(ON_POSTGRES if engine == "postgres" else ON_MYSQL)
        for script in SCRIPTS:
            value = uuid4().hex
            assert [*finds(script, value)] == [0] * (len(script) - 1) + [1], script
            assert [*finds([LOOK, INSERT, LOOK, INSERT], value)] == [0, 1, 1, 2]
        assert not any(finds(["BEGIN", INSERT, "SELECT 1 / 0", "ROLLBACK", LOOK], uuid4().hex))
        if engine == "mysql":
            cursor.execute("CREATE TABLE ids (id binary(16))")
            value = str(uuid4())
            assert [*finds(["INSERT INTO ids VALUES (UUID_TO_BIN(%s, 1))"], value)] == [1]
            assert [*search([value], cluster.dump()).rows.values()] == [{value: 1}]


def test_value_is_found_as_text_and_in_binary():
    value, other = "0123456789abcdef" * 2, "f" * 32
    for form in (value.encode(), str(UUID(value)).upper().encode(), UUID(value).bytes):
        assert occurrences(b"\x07" + form + b"\0", [value, other]).keys() == {value}


@pytest.mark.parametrize(
    ("value", "stored"),
    [
        ("01234567-89ab-cdef-0011-223344556677", "CDEF89AB012345670011223344556677"),
        ("00000000-0000-0000-0011-223344556677", "00000000000000000011223344556677"),
    ],
)
def test_uuid_with_swapped_time_fields_is_found_once(value, stored):
    assert occurrences(bytes.fromhex(stored), [value]) == {value: 1}
    assert search([value], [("ids", f"(0x{stored});".encode())]).rows == {"ids": {value: 1}}
