"""Variables that are meant for the user's own servers do not affect a local cluster."""

import os

import pytest

from orchestration.engines.lifecycle import open_cluster
from tests.cluster.tool import rows_of
from tests.orchestration.clusters import described

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

# Each of these alone makes a login, a write or replication fail.
VARIABLES = {
    "PGSERVICE": "missing",
    "PGSSLMODE": "require",
    "PGOPTIONS": "-c default_transaction_read_only=on",
    "PGTARGETSESSIONATTRS": "standby",
    "PGTZ": "nowhere",
}
SHORT = ("--k", "1", "--trials", "1", "--rate", "50", "--duration", "0.5", "--warmup", "0")


def assert_measured(tool, out, *options):
    sweep = tool.run("sweep", *options, *SHORT, "--out", out, **VARIABLES)
    assert out.exists(), sweep.stderr
    outcomes = [(row["errors"], row["parity"]["status"]) for row in rows_of(out)]
    assert outcomes[-1:] == [({}, "match")], sweep.stderr


@pytest.mark.parametrize(
    ("engine", "workload"),
    [
        ("postgres", ("--pgbench", "simple-update")),
        ("postgres", ("--workers", "1")),
        ("patroni", ()),
    ],
)
def test_sweep_ignores_them(tool, require_server, tmp_path, engine, workload):
    require_server(engine)
    assert_measured(tool, tmp_path / "out", "--engine", engine, "--followers", "1", *workload)


def test_they_are_restored_and_others_are_kept(require_server, tmp_path, monkeypatch):
    require_server("postgres")
    for name, value in (VARIABLES | {"PGVECTOR_SIZE": "3"}).items():
        monkeypatch.setenv(name, value)
    folders = {"log_dir": tmp_path / "logs", "data_dir": tmp_path / "data"}
    with open_cluster(*described("postgres", followers=1, **folders)):
        assert os.environ.keys() & {*VARIABLES, "PGVECTOR_SIZE"} == {"PGVECTOR_SIZE"}
    assert VARIABLES.items() <= os.environ.items()
