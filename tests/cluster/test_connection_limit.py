"""A wait for one of the load generator's connections is not reported as the store's latency."""

from pathlib import Path

import pytest

from tests.cluster.tool import ROOT, rows_of

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

CHECKOUT = ROOT / "locustfiles" / "checkout"
# The engine, a rate that needs more connections than its client opens, and the workload.
# On a busy machine, logins delay the load, so PostgreSQL's pool fills only after many requests.
CLIENTS = {
    "sockets": ("kv", 600, ()),
    "pool": ("postgres", 400, ()),
    "mongodb-library": ("mongodb", 400, ()),
    "SqlUser": ("postgres", 300, ("-f", "checkout.py", "--init", f"{CHECKOUT}.sql")),
    "pgbench": ("postgres", 20, ("--pgbench", "simple-update")),
}


@pytest.fixture
def sweep(require_server, tool, tmp_path):
    # On only 20 rows, the backlog would take almost as long to clear as a trial may last.
    source = CHECKOUT.with_suffix(".py").read_text("utf-8")
    Path("checkout.py").write_text(source.replace("randint(1, 20)", "randint(1, 20_000)"))

    def sweep(engine, rate, workload):
        require_server(engine)
        delay_ms = 300 if engine == "mongodb" else 1_000  # its start takes many round trips
        done = tool.run("sweep", "--engine", engine, "--followers", "1", "--k", "1",
                        "--delay", delay_ms, "--rate", rate, "--trials", "1", "--warmup", "0",
                        "--duration", "3s", *workload, "--out", tmp_path)  # fmt: skip
        (row,) = rows_of(tmp_path)
        return row, " ".join(done.stdout.split()), done.returncode

    return sweep


@pytest.mark.parametrize("client", CLIENTS)
def test_slow_link_that_exhausts_the_connections_is_marked(client, sweep):
    row, output, exit_code = sweep(*CLIENTS[client])
    assert (row["stamp"], row["reason_code"]) == ("generator-bound", "connection_limit")
    assert "waited in the load generator" in output
    assert ("Add --client" in output) == (client == "pgbench")
    assert exit_code == 2


def test_more_clients_end_the_wait_in_pgbench(sweep):
    engine, rate, workload = CLIENTS["pgbench"]
    row, _, _ = sweep(engine, rate, (*workload, "--pgbench-options", "--client 100"))
    assert row["samples"] > 0
    assert row["queued"] == 0
