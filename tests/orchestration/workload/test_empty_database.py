"""The database that a workload gets, also with SQL that was written for a released version."""

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomWorkload
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.errors import UsageError
from orchestration.workload.init_objects import used_objects
from orchestration.workload.preparation import initialize_database, make_room_for

ORDERS = "CREATE TABLE orders (id int);\n"
TABLES = """
SELECT concat(table_schema, '.', table_name) FROM information_schema.tables
WHERE table_schema IN ('public', 'quorumeter') ORDER BY 1
"""


@pytest.mark.parametrize(
    ("engine", "script", "tables"),
    [
        ("postgres", "CREATE TABLE kv (id int);", ["public.kv"]),
        ("postgres", f"{ORDERS}CREATE INDEX ON quorumeter.orders (id);", ["quorumeter.orders"]),
        ("postgres", "INSERT INTO kv VALUES ('a', 'b');", ["quorumeter.kv"]),
        ("postgres", f"CREATE SCHEMA IF NOT EXISTS quorumeter;{ORDERS}", ["quorumeter.orders"]),
        ("patroni", ORDERS, ["public.orders"]),
        ("mariadb", f"USE quorumeter; {ORDERS}", ["quorumeter.orders"]),
        ("mysql", "", []),
    ],
)
def test_database_has_only_what_the_script_names(engine, script, tables, require_server, tmp_path):
    require_server(engine)
    (init := tmp_path / "init.sql").write_text(script)
    spec = ClusterRequest(engine=engine, followers=1).to_spec()
    context = ClusterContext(log_dir=tmp_path / "logs", data_dir=tmp_path / "data")
    with open_cluster(spec, context) as cluster:
        initialize_database(cluster, str(init), print, is_for_application=True)
        cluster.set_quorum(1)
        cluster.written()  # each trial asks for this
        assert [name for (name,) in cluster._ask(cluster.leader_url, TABLES)] == tables


OWN_KV = "CREATE TABLE IF NOT EXISTS kv (id int);\n"
OWN_PATH = "CREATE SCHEMA s CREATE TABLE kv (id int); ALTER {} SET search_path = s;"
NEW_SESSION = "CREATE SCHEMA s; ALTER DATABASE postgres SET search_path = s;\n\\connect postgres\n"
PUBLIC_PATH = "ALTER DATABASE postgres SET search_path = public, extensions;"
ROLE_IN_DATABASE = "ROLE quorumeter IN DATABASE postgres"
RELOAD = "SELECT pg_reload_conf();"
PUT_OWN = "INSERT INTO kv (id) VALUES (1);"
PUT_OURS = "INSERT INTO kv VALUES ('a', 'b');"


@pytest.mark.parametrize(
    ("engine", "kind", "script", "statement", "tables"),
    [
        ("postgres", "pgbench", OWN_KV, PUT_OWN, ["public.kv", "quorumeter.kv"]),
        ("postgres", "sql", f"DROP TABLE kv; {OWN_KV}", PUT_OWN, ["public.kv"]),
        ("postgres", "sql", ORDERS, PUT_OURS, ["public.orders", "quorumeter.kv"]),
        (
            "postgres",
            "pgbench",
            OWN_KV + PUT_OURS.replace("kv", "quorumeter.kv"),
            PUT_OWN,
            ["public.kv", "quorumeter.kv"],
        ),
        ("postgres", "sql", OWN_PATH.format("DATABASE postgres"), PUT_OWN, ["quorumeter.kv"]),
        ("postgres", "sql", OWN_PATH.format("ROLE quorumeter"), PUT_OWN, ["quorumeter.kv"]),
        ("postgres", "sql", OWN_PATH.format("ROLE ALL"), PUT_OWN, ["quorumeter.kv"]),
        ("postgres", "sql", OWN_PATH.format(ROLE_IN_DATABASE), PUT_OWN, ["quorumeter.kv"]),
        ("postgres", "sql", OWN_PATH.format("SYSTEM\n") + RELOAD, PUT_OWN, ["quorumeter.kv"]),
        ("postgres", "sql", PUBLIC_PATH + OWN_KV, PUT_OWN, ["public.kv", "quorumeter.kv"]),
        ("postgres", "sql", NEW_SESSION + OWN_KV, PUT_OWN, ["quorumeter.kv"]),
        (
            "postgres",
            "key-value",
            "DROP TABLE IF EXISTS kv; CREATE TABLE kv (key text PRIMARY KEY, value text);",
            PUT_OURS,
            ["quorumeter.kv"],
        ),
        ("patroni", "sql", f"DROP TABLE kv; {OWN_KV}", PUT_OWN, ["public.kv"]),
        ("patroni", "sql", OWN_KV, PUT_OWN, ["public.kv", "quorumeter.kv"]),
        ("mariadb", "sql", OWN_KV, PUT_OWN, ["quorumeter.kv"]),
        ("mariadb", "sql", ORDERS, PUT_OURS, ["quorumeter.kv", "quorumeter.orders"]),
    ],
)
def test_sql_finds_its_tables(engine, kind, script, statement, tables, require_server, tmp_path):
    require_server(engine)
    (init := tmp_path / "init.sql").write_text(script)
    (load := tmp_path / "load.sql").write_text(statement)
    custom = CustomWorkload(kind=kind, path=str(load), scripts=(str(load),))
    spec = ClusterRequest(engine=engine, followers=1).to_spec()
    context = ClusterContext(log_dir=tmp_path / "logs", data_dir=tmp_path / "data")
    with open_cluster(spec, context) as cluster:
        make_room_for(custom, str(init), cluster)
        cluster.run_script(init)
        cluster.set_quorum(1)
        cluster.written()  # each trial asks for this
        cluster.run_script(load)
        assert [name for (name,) in cluster._ask(cluster.leader_url, TABLES)] == tables


def test_own_table_comes_before_the_test_table_without_init(require_server, tmp_path):
    """As on the cluster of `up`, which users fill themselves."""
    require_server("postgres")
    (script := tmp_path / "own.sql").write_text(f"CREATE TABLE kv (id int); {PUT_OWN}")
    (typo := tmp_path / "typo.sql").write_text("CRATE TABLE t ();")
    spec = ClusterRequest(engine="postgres", followers=1).to_spec()
    context = ClusterContext(log_dir=tmp_path / "logs", data_dir=tmp_path / "data")
    with open_cluster(spec, context) as cluster:
        with pytest.raises(UsageError, match="line 1"):
            cluster.run_script(typo)
        cluster.run_script(script)
        assert cluster._ask(cluster.leader_url, "SELECT id FROM public.kv") == [(1,)]
        assert cluster.compare().status == "match"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    ("statements", "schema", "table"),
    [
        ("ALTER TABLE orders OWNER TO quorumeter; -- for quorumeter.kv", False, False),
        ("INSERT INTO users (kv) VALUES ('me@quorumeter.example');", False, False),
        ('CREATE TABLE "quorumeter"."orders" (id int);', True, False),
        ("SET search_path TO quorumeter, public;", True, False),
        ("DROP SCHEMA quorumeter CASCADE;", True, False),
        ("DROP TABLE `kv`;", False, True),
        ("CREATE TABLE IF NOT EXISTS kv (id int);\nINSERT INTO kv VALUES (1);", False, False),
        ("DROP TABLE IF EXISTS kv;\nCREATE TABLE kv (id int);\nTRUNCATE kv;", False, False),
        ("\\ir other.sql", True, True),
        ("\\i missing.sql\n\\i init.sql\nsource text NOT NULL,", False, False),
    ],
)
def test_objects_that_a_script_uses(tmp_path, statements, schema, table, encoding):
    (tmp_path / "other.sql").write_text("TRUNCATE quorumeter.kv;")
    (init := tmp_path / "init.sql").write_text(ORDERS + statements, encoding)
    used = used_objects(init)
    assert (used.schema, used.table) == (schema, table)
