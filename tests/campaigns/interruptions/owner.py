"""The owner of a cluster: sets it up, looks at all of it, and pastes what Quorumeter prints."""

import os
import re
import shlex
import subprocess
from contextlib import contextmanager
from urllib.parse import urlsplit

import httpx

from orchestration.engines.etcd.cluster import OURS
from orchestration.engines.interface import registry
from orchestration.engines.kv.client import newest_leader
from orchestration.engines.valkey.client import ask
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines import owners

SECRET = "their-own-secret"


@contextmanager
def owned_cluster(name, folder):
    engine = registry.find(name)
    ack = "memory" if name == "kv" else next(iter(engine.acks))
    data_dir = folder / "data" if engine.uses_disk(ack) else None
    cluster = cluster_of(
        name, followers=2, log_dir=folder / "nodes", data_dir=data_dir, ack=ack, secret=SECRET
    )
    try:
        cluster.start()
        if name == "kv":
            cluster.set_quorum(1)
            keys = [{"op": "put", "key": f"key-{n}", "value": "the owner's"} for n in range(500)]
            cluster._control._call("POST", cluster.leader_url, "/kv", json={"operations": keys})
        else:
            owners.move_in(cluster)
        yield cluster
    finally:
        cluster.stop()


def plain_url(cluster, *, for_drill):
    """The leader's address, without encryption or the discovery of other members."""
    url = urlsplit(cluster.leader_url)
    if cluster.engine.name in {"mysql", "mariadb"}:
        url = url._replace(query="ssl-mode=DISABLED", path="/own" if for_drill else url.path)
    elif cluster.engine.name == "mongodb":
        url = url._replace(query="directConnection=true&authSource=admin", path="/own")
    return url.geturl()


def snapshot(cluster):
    """All settings and objects, as the server reports them."""
    if cluster.engine.name != "kv":
        return owners.seen(cluster)
    control, urls = cluster._control, [node.url for node in cluster.nodes if not node.process_state]
    if not (leader := newest_leader(control.healths(urls))):
        return "no leader"
    cluster.lead(leader)  # `chaos` announces that it may leave another leader
    isolated = [url for url in urls if control.status(url).get("isolated")]
    return control.dump(leader), control.status(leader)["wanted"], control.delays(leader), isolated


def sql_client(cluster):
    """A shell command that runs its input, and stops at an error."""
    if cluster.engine.name == "postgres":
        return shlex.join([str(cluster._program("psql")), "-XvON_ERROR_STOP=1", cluster.leader_url])
    url = urlsplit(cluster.leader_url)
    login = [f"-h{url.hostname}", f"-P{url.port}", f"-u{url.username}"]
    return shlex.join([cluster.client_program, "--no-defaults", *login])


def quorum_command(cluster):
    """A ``--set-quorum`` command for the highest k and for the owner's."""
    statement = {
        "postgres": "ALTER SYSTEM SET synchronous_standby_names = "
        """'ANY $QUORUMETER_K (\\"follower1\\", \\"follower2\\")'; SELECT pg_reload_conf();""",
        "mysql": "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = $QUORUMETER_K",
        "mariadb": "SET GLOBAL rpl_semi_sync_master_enabled = $QUORUMETER_K",
    }[cluster.engine.name]
    return f'echo "{statement}" | {sql_client(cluster)}'


def passwords(cluster):
    names = ("QUORUMETER_PASSWORD", "PGPASSWORD", "MYSQL_PWD")
    return dict.fromkeys(names, SECRET) if cluster.engine.has_password else {}


def steps_after(heading, output):
    """The indented lines below each line that matches, without comments."""
    blocks = re.findall(rf"(?m){heading}.*:\n((?:  .*\n)+)", f"{output}\n")
    lines = [line.strip() for block in blocks for line in block.splitlines()]
    return [line for line in lines if not line.startswith("--")]


def paste(cluster, steps):
    """Neither mongosh nor etcdctl is installed, so their two commands are interpreted."""
    for step in steps:
        if dropped := re.fullmatch(r'db\.getSiblingDB\("(\w+)"\)\.(\w+)\.drop\(\)', step):
            cluster._ask(cluster.leader_url, {"drop": dropped[2]}, dropped[1])
        elif re.fullmatch(r"etcdctl \S+ del --prefix quorumeter/", step):
            httpx.post(f"{cluster.leader_url}/v3/kv/deleterange", json=OURS, trust_env=False)
        elif step.startswith("DEL "):
            ask(cluster.leader_url, *step.split())
        else:
            subprocess.run(  # noqa: S602 - as a user pastes it
                sql_client(cluster) if step[0].isupper() else step,
                shell=True,
                input=step.encode(),
                env=os.environ | passwords(cluster) | {"no_proxy": "*"},
                stdout=subprocess.DEVNULL,
                check=True,
                timeout=60,
            )
