"""No server outlives a command that is killed."""

import json
import shutil
import subprocess
import sys

import pytest

from orchestration.system import processes
from tests.cluster.nodes import wait_until

# Prints the IDs of all processes of its cluster, once the leader is frozen.
RUN = """
import json, sys
from pathlib import Path
from orchestration.engines.base.faults import injection
from orchestration.system import processes
from tests.orchestration.clusters import cluster_of
engine, folder = sys.argv[1], Path(sys.argv[2])
cluster = cluster_of(engine, followers=1, log_dir=folder / "nodes", data_dir=folder / "data")
cluster.start()
leader, follower = cluster.nodes
injection.begin("crash", cluster, follower)
processes.wait_for_exit([follower.process])
cluster.restart(follower.node_id)
injection.begin("pause", cluster, leader)
marks = processes.descendants()
marks += processes.marks_of(processes.family(processes.find(leader.server)))
print(json.dumps([str(cluster.home), [(mark.pid, mark.started) for mark in marks]]), flush=True)
input()
"""


@pytest.mark.skipif(sys.platform == "win32", reason="Patroni and PostgreSQL are not tested there")
@pytest.mark.parametrize("engine", ["kv", "postgres", "patroni"])
def test_frozen_and_restarted_nodes_end_with_a_killed_run(engine, tmp_path, require_server):
    if engine != "kv":
        require_server(engine)
    command = [sys.executable, "-c", RUN, engine, tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as run:
        home, identities = json.loads(run.stdout.readline())
        marks = [processes.ProcessMark(*identity) for identity in identities]
        run.kill()
    try:
        assert len(marks) > 2
        wait_until(lambda: not any(map(processes.find_own, marks)), "all have exited", 60)
    finally:
        processes.stop(marks)
        if engine != "kv":
            shutil.rmtree(home, ignore_errors=True)
