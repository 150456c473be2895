"""A wait for one of the load generator's connections is not reported as the store's latency."""

import pytest

from tests.cluster.tool import ROOT, rows_of

CHECKOUT = ROOT / "locustfiles" / "checkout"
# The engine, a rate that needs more connections than its client opens, and the workload.
CLIENTS = {
    "sockets": ("kv", 600, ()),
    "pool": ("postgres", 200, ()),
    "library": ("mongodb", 130, ()),
    "SqlUser": ("postgres", 300, ("-f", f"{CHECKOUT}.py", "--init", f"{CHECKOUT}.sql")),
    "pgbench": ("postgres", 20, ("--pgbench", "simple-update")),
}


@pytest.mark.parametrize("client", CLIENTS)
def test_slow_link_that_exhausts_the_connections_is_marked(client, require_server, tool, tmp_path):
    engine, rate, workload = CLIENTS[client]
    require_server(engine)
    done = tool.run("sweep", "--engine", engine, "--followers", "1", "--k", "1", "--delay", "1000",
                    "--rate", rate, "--trials", "1", "--warmup", "0", "--duration", "3s",
                    *workload, "--out", tmp_path)  # fmt: skip
    (row,) = rows_of(tmp_path)
    assert (row["stamp"], row["reason_code"]) == ("generator-bound", "connection_limit")
    assert "waited in the load generator" in " ".join(done.stdout.split())
    assert done.returncode == 2
