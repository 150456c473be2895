"""The commands that a sweep of the built-in store prints, on a cluster with a token."""

import os
import subprocess

from orchestration.engines.kv.original import Original

TOKEN = "hush-4711-hush-4711"


def test_commands_fail_without_the_token(make_cluster, require_program, monkeypatch):
    require_program("curl")
    cluster = make_cluster(0, 0, CLUSTER_TOKEN=TOKEN)
    cluster.wait_ready()
    cluster.put_many([("tagged-1", "1"), ("other", "1")])
    monkeypatch.setenv("CLUSTER_TOKEN", TOKEN)
    original = Original(k=0, tag="tagged", has_plain_keys=False, isolates=False, delays={})
    restore, delete, _ = original.by_hand([cluster.leader.url]).splitlines()

    def succeeds(command, token):
        variables = os.environ | {"CLUSTER_TOKEN": token, "no_proxy": "*"}
        return subprocess.run(["sh", "-c", command], env=variables, check=False).returncode == 0

    assert [succeeds(restore, token) for token in ("", TOKEN)] == [False, True]
    assert [succeeds(delete, token) for token in ("", "wrong", TOKEN)] == [False, False, True]
    assert [cluster.get(key).status_code for key in ("tagged-1", "other")] == [404, 200]
