"""The tool's image, run as the example Kubernetes Job would run it."""

import json
import secrets
import subprocess
from contextlib import ExitStack
from urllib.parse import urlsplit

import kubernetes_validate
import pytest
import yaml

from tests.cluster.drill import advice
from tests.cluster.drill.drills import wait_for
from tests.cluster.tool import ROOT
from tests.compose.engine import PROJECT, docker

IMAGE = f"{PROJECT}-tool"
PASSWORD = "the-applications-secret"
JOB, CLAIM = yaml.safe_load_all((ROOT / "docs/examples/drill-job.yaml").read_bytes())
POD = JOB["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
SERVICE = urlsplit(CONTAINER["args"][1]).hostname
PRIMARY = """
initdb --no-sync --username postgres
printf 'host replication all all trust\\nhost all all all scram-sha-256\\n' >>$PGDATA/pg_hba.conf
"""
STANDBY = f"pg_basebackup -h {SERVICE} -U postgres -D $PGDATA -R --checkpoint fast --no-sync"
# What the node's image of 0.3.0 added to its base image.
RELEASED_NODE_BYTES = 57_000_000


@pytest.fixture(scope="module")
def image():
    docker("build", "--target", "tool", "--tag", IMAGE, str(ROOT))
    return IMAGE


class Site:
    """Containers of the tool's image on a closed network, and a volume for reports."""

    def __init__(self, stack):
        self._stack = stack
        self.network = self.volume = f"{PROJECT}-{secrets.token_hex(4)}"
        docker("network", "create", "--internal", self.network)
        stack.callback(docker, "network", "rm", self.network)
        docker("volume", "create", self.volume)
        stack.callback(docker, "volume", "rm", self.volume)

    def start(self, *arguments):
        # While the Service's name leads nowhere, no other name server is asked for it.
        options = ("--detach", f"--network={self.network}", "--dns=127.0.0.1")
        container = docker("run", *options, *arguments).strip()
        self._stack.callback(docker, "rm", "--force", "--volumes", container)
        return container

    def start_postgres(self, preparation, *options):
        script = f"""
            export PGDATA=/tmp/data PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
            {preparation}
            exec postgres -h '*' -k /tmp
        """
        server = self.start(*options, "--entrypoint=sh", IMAGE, "-ec", script)
        wait_for(lambda: "ready to accept" in log_of(server), "PostgreSQL")
        return server

    def start_job(self, *options):
        (secret,) = CONTAINER["env"]
        paths = {mount["name"]: mount["mountPath"] for mount in CONTAINER["volumeMounts"]}
        return self.start(
            *("--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges"),
            f"--stop-timeout={POD['terminationGracePeriodSeconds']}",
            f"--env={secret['name']}={PASSWORD}",
            f"--volume={self.volume}:{paths['reports']}",
            f"--tmpfs={paths['tmp']}",
            *(*options, IMAGE, *CONTAINER["args"]),
        )

    def shell(self, line):
        volume = f"--volume={self.volume}:/reports"
        return docker(
            "run", "--rm", "--network=none", volume, "--entrypoint=sh", IMAGE, "-ec", line
        )


@pytest.fixture
def site(image):
    assert image
    with ExitStack() as stack:
        yield Site(stack)


def log_of(container):
    return subprocess.check_output(
        ["docker", "logs", container], stderr=subprocess.STDOUT, text=True
    )


def sql(server, statement, database="shop"):
    psql = ("psql", "-h", "/tmp", "-U", "postgres", "-At", database)  # noqa: S108 - the container's
    return docker("exec", server, *psql, "-c", statement).strip()


def drill_table(server):
    return sql(server, "SELECT tablename FROM pg_tables WHERE tableowner = 'app'")


@pytest.mark.parametrize("resource", [JOB, CLAIM], ids=["job", "claim"])
def test_example_matches_the_kubernetes_schema(resource):
    kubernetes_validate.validate(resource, "1.37", strict=True)
    misspelled = resource | {"spec": resource["spec"] | {"backofLimit": 0}}
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(misspelled, "1.37", strict=True)


def test_job_never_retries():
    assert (JOB["spec"]["backoffLimit"], POD["restartPolicy"]) == (0, "Never")


def test_image_has_pgbench_and_is_not_root(site):
    user, pgbench = site.shell("id -u; pgbench --version").splitlines()
    assert int(user) == POD["securityContext"]["fsGroup"] != 0
    assert pgbench.startswith("pgbench (PostgreSQL)")


@pytest.mark.parametrize("options", [(), ("--entrypoint=quorumeter",)], ids=["job", "process-1"])
def test_drill_follows_a_failover_and_finishes_on_sigterm(site, options):
    primary = site.start_postgres(PRIMARY, f"--network-alias={SERVICE}")
    sql(primary, "CREATE DATABASE shop", "postgres")
    sql(primary, f"CREATE USER app PASSWORD '{PASSWORD}'; {advice.POSTGRES_PRIVILEGES}")
    standby = site.start_postgres(STANDBY)
    sql(primary, "ALTER SYSTEM SET synchronous_standby_names = '*'")
    sql(primary, "SELECT pg_reload_conf()")
    job = site.start_job(*options)
    table = wait_for(lambda: drill_table(standby), "the drill's table")
    wait_for(lambda: sql(standby, f"TABLE {table} OFFSET 25"), "writes")

    docker("kill", primary)
    sql(standby, "SELECT pg_promote()")
    docker("network", "disconnect", site.network, standby)
    docker("network", "connect", f"--alias={SERVICE}", site.network, standby)
    wait_for(lambda: "Writes resumed" in log_of(job), "the end of the outage")
    # The requirement is unknown while a client is still in a login that began during the outage.
    rows = len(sql(standby, f"TABLE {table}").split())
    wait_for(lambda: sql(standby, f"TABLE {table} OFFSET {rows + 400}"), "further writes")
    docker("stop", job)

    exit_code, log = int(docker("wait", job)), log_of(job)
    print(log)  # noqa: T201 - pytest shows it if the test fails
    assert exit_code == 0
    assert {"(RTO):", "(RPO):"} <= set(log.split())
    assert PASSWORD not in log
    summary = json.loads(site.shell("cd /reports/latest; test -s report.html; cat summary.json"))
    assert (summary["verdict"], summary["failovers"], summary["lost"]) == ("valid", 1, 0)
    assert not drill_table(standby)


@pytest.mark.usefixtures("image")
def test_build_without_a_target_is_still_the_small_node():
    built = docker("build", "--quiet", str(ROOT)).strip()
    node, base = json.loads(docker("image", "inspect", built, "python:3.14-slim"))
    assert node["Config"]["Cmd"] == ["python", "-m", "kv_app"]
    assert node["Size"] <= 1.05 * (base["Size"] + RELEASED_NODE_BYTES)
