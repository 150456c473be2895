"""The database that an application gets, also with a script that was written for version 0.6.0."""

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.runner.custom import initialize_database
from orchestration.runner.released_init import used_objects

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
    assert used_objects(init) == (schema, table)
