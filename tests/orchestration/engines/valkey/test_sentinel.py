"""Attaching through real Sentinels, which do not start a failover unless a test asks for one."""

import os
import re
import shlex
import socket
import subprocess
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestration.engines.base.programs import version_of
from orchestration.engines.valkey.address import SENTINEL_PASSWORD_VARIABLE
from orchestration.engines.valkey.client import ask, ask_all
from orchestration.engines.valkey.probe import ValkeyProbe
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.contract.workload import PREFIX
from orchestration.system.network import HOST, free_ports
from tests.cluster.nodes import wait_until
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.attaching import attach_and_be_killed, sweep
from tests.orchestration.engines.owners import RIGHTS

SECRET, SENTINEL_SECRET = "secret-of-the-servers", "secret-of-the-sentinels"
SENTINELS = {
    "open": "",
    "same_password": f"requirepass {SECRET}",
    "own_password": f"requirepass {SENTINEL_SECRET}",
    "own_user": (
        f"user default off\nuser watcher on >{SENTINEL_SECRET} +sentinel|masters\n"
        "sentinel sentinel-user watcher"
    ),
}


@dataclass
class Deployment:
    """A primary, a replica, and Sentinels that monitor them as the service "shop"."""

    engine: str
    ports: dict[str, int]

    def url(self, server):
        return f"{self.engine}://{HOST}:{self.ports[server]}/15"

    def address(self, *sentinels, path="shop"):
        hosts = ",".join(f"{HOST}:{self.ports[name]}" for name in sentinels)
        return f"{self.engine}+sentinel://{hosts}/{path}"

    def attach(self, *sentinels, path="shop", secret=SECRET, **options):
        url = self.address(*sentinels, path=path)
        return cluster_of(self.engine, url=url, secret=secret, **options)

    def ask(self, server, *words):
        return ask(self.url(server), *words, secret=SECRET)

    def ask_sentinel(self, name, *words):
        return ask(f"{self.engine}://{HOST}:{self.ports[name]}", "SENTINEL", *words)

    def monitor(self, server):
        """Have the open Sentinel name this server, as it does after a failover."""
        self.ask_sentinel("open", "REMOVE", "shop")
        self.ask_sentinel("open", "MONITOR", "shop", HOST, str(self.ports[server]), "9")
        self.ask_sentinel("open", "SET", "shop", "auth-pass", SECRET)

    def switch_over(self, old, new):
        self.ask(old, "FAILOVER")
        wait_until(lambda: self.replicates(new, old), "the servers have changed roles", 30)
        self.monitor(new)

    def replicates(self, primary, replica):
        with suppress(ClusterError):
            return (
                self.ask(primary, "ROLE")[0] == b"master"
                and self.ask(replica, "ROLE")[3:4] == [b"connected"]
                and b"state=online" in self.ask(primary, "INFO", "replication")
            )
        return False


@pytest.fixture(autouse=True)
def _own_environment(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.delenv(SENTINEL_PASSWORD_VARIABLE, raising=False)


@pytest.fixture(scope="module", params=["valkey", "redis"])
def deployment(request, require_server, tmp_path_factory):
    program = require_server(request.param)
    names = ["primary", "replica", "down", *SENTINELS]
    deployment = Deployment(request.param, dict(zip(names, free_ports(len(names)), strict=True)))
    ports = deployment.ports

    def start(name, settings, *options):
        folder = tmp_path_factory.mktemp(name)
        file = folder / "server.conf"
        file.write_text(f"bind {HOST}\nport {ports[name]}\ndir {folder}\n{settings}\n")
        with (folder / "log").open("w") as log:
            server = stack.enter_context(subprocess.Popen([program, file, *options], stdout=log))
        stack.callback(server.kill)
        wait_until(lambda: listens(name), f"{name} listens; see {folder}", 30)

    def listens(name):
        try:
            deployment.ask(name, "PING")
        except ClusterError as error:
            return isinstance(error, RefusedError)
        return True

    with ExitStack() as stack:
        server = f'requirepass {SECRET}\nmasterauth {SECRET}\nsave ""\nrepl-diskless-sync-delay 0'
        start("primary", server)
        start("replica", f"{server}\nreplicaof {HOST} {ports['primary']}")
        for name, login in SENTINELS.items():
            # With a quorum of 9, the Sentinels never agree on a failover. Only the open one can
            # log in to the servers, so that no other one reverts a switchover.
            monitor = (
                f"sentinel monitor shop {HOST} {ports['primary']} 9\n"
                "sentinel down-after-milliseconds shop 3600000"
            )
            start(name, f"{monitor}\n{login}", "--sentinel")
        deployment.monitor("primary")
        wait_until(lambda: deployment.replicates("primary", "replica"), "it replicates", 30)
        yield deployment


@pytest.mark.parametrize("sentinels", [["open"], ["down", "open"], ["own_password", "open"]])
def test_first_usable_sentinel_names_the_primary(deployment, sentinels):
    cluster = deployment.attach(*sentinels)
    assert cluster.leader_url == deployment.url("primary")
    assert cluster.quorum().followers == 1
    assert f"{cluster.leader_url} is the current primary of the service shop" in cluster.warning()


def test_database_of_the_address_is_used(deployment):
    assert deployment.attach("open", path="shop/3").leader_url.endswith("/3")


@pytest.mark.parametrize(
    ("sentinel", "path", "password"),
    [
        ("same_password", "shop", ""),
        ("own_password", "shop", SENTINEL_SECRET),
        ("own_user", "shop?sentinel_user=watcher", SENTINEL_SECRET),
        ("open", "shop", SENTINEL_SECRET),
    ],
)
def test_sentinel_gets_a_password_if_it_requires_one(
    deployment, monkeypatch, sentinel, path, password
):
    monkeypatch.setenv(SENTINEL_PASSWORD_VARIABLE, password)
    assert deployment.attach(sentinel, path=path).leader_url == deployment.url("primary")


@pytest.mark.parametrize(
    ("sentinel", "options", "error_class", "reason"),
    [
        ("down", {}, ClusterError, "Connection refused"),
        ("open", {"path": "other"}, ClusterError, "it monitors shop instead"),
        ("primary", {}, ClusterError, "does not answer as a Sentinel"),
        ("own_password", {}, RefusedError, f"WRONGPASS .* Set {SENTINEL_PASSWORD_VARIABLE}"),
        ("own_password", {"secret": ""}, RefusedError, "no password is set"),
        ("open", {"secret": ""}, RefusedError, "set QUORUMETER_PASSWORD"),
        ("open", {"secret": SENTINEL_SECRET}, RefusedError, "WRONGPASS"),
    ],
)
def test_failure_has_its_reason(deployment, sentinel, options, error_class, reason):
    cluster = deployment.attach(sentinel, **options)
    with pytest.raises(ClusterError, match=reason) as failure:
        cluster.start()
    cluster.stop()
    assert type(failure.value) is error_class
    assert f"Sentinel {HOST}:{deployment.ports[sentinel]}: " in str(failure.value)
    assert "secret-of" not in str(failure.value)


def test_sentinel_that_names_a_replica_is_skipped(deployment):
    deployment.monitor("replica")
    try:
        with pytest.raises(ClusterError, match="which is a replica"):
            deployment.attach("open").quorum()
        assert deployment.attach("open", "same_password").leader_url == deployment.url("primary")
    finally:
        deployment.monitor("primary")


@pytest.mark.engines("valkey")
def test_sentinel_that_does_not_respond_is_skipped(deployment):
    with socket.create_server((HOST, 0)) as silent:
        deployment.ports["silent"] = silent.getsockname()[1]
        assert deployment.attach("silent", "open").leader_url == deployment.url("primary")


def test_primary_that_the_sentinel_considers_down_is_reported(deployment):
    def is_reported():
        with pytest.raises(ClusterError) as failure:
            deployment.attach("open").quorum()
        return "it reports that the primary is down" in str(failure.value)

    deployment.monitor("down")
    try:
        deployment.ask_sentinel("open", "SET", "shop", "down-after-milliseconds", "100")
        wait_until(is_reported, "the Sentinel has noticed", 30)
    finally:
        deployment.monitor("primary")


def test_user_of_the_address_logs_in_to_the_primary_with_the_documented_privileges(deployment):
    privileges = RIGHTS[deployment.engine]
    deployment.ask("primary", "ACL", "SETUSER", "app", "on", ">own", f"~{PREFIX}*", *privileges)
    address = deployment.address("open").replace("://", "://app@")
    cluster = cluster_of(deployment.engine, url=address, secret="own")
    cluster.start()
    cluster.stop()
    assert cluster.leader_url == deployment.url("primary").replace("://", "://app@")


def test_version_is_that_of_the_server_with_any_scheme(deployment, require_server):
    url = deployment.url("primary").replace("valkey:", "redis:")
    number = version_of(Path(require_server(deployment.engine)))
    cluster = cluster_of("redis", url=url, secret=SECRET)
    assert cluster.info().version == f"{deployment.engine} {number}"


def grant_in(refusal):
    (grant,) = re.findall(r"`(ACL SETUSER .*?)`", str(refusal.value))
    return shlex.split(grant)


@pytest.mark.parametrize("rules", ["~* +@all -@dangerous", "~shop:* +@all", "-@all"])
def test_printed_grant_is_all_that_a_sweep_needs(deployment, rules):
    for address in (deployment.address("open", "same_password"), deployment.url("primary")):
        deployment.ask("primary", "ACL", "SETUSER", "few", "reset", "on", ">own", *rules.split())
        url = address.replace("://", "://few@")
        with pytest.raises(ClusterError) as refusal:
            cluster_of(deployment.engine, url=url, secret="own").start()
        granted = grant_in(refusal)[3].strip("()").split()
        assert {*granted} == {f"~{PREFIX}*", *RIGHTS[deployment.engine]}
        deployment.ask("primary", *grant_in(refusal))
        cluster = cluster_of(deployment.engine, url=url, secret="own")
        cluster.start()
        cluster.stop()


def test_printed_grant_is_all_that_a_drill_and_its_cleanup_need(deployment):
    deployment.ask("primary", "ACL", "SETUSER", "few", "reset", "on", ">own")
    url = deployment.url("primary").replace("://", "://few@")
    probe = ValkeyProbe(f"{url}?replicas=1", "own", "quorumeter_drill_1")
    with pytest.raises(ClusterError) as refusal:
        probe.connect(for_writes=True)
    deployment.ask("primary", *grant_in(refusal))
    with closing(probe.connect(for_writes=True)) as session:
        session.write(3)
        assert session.read(0, 8) == {3}
    commands = [line.split() for line in probe.by_hand.splitlines()]
    assert ask_all(url, commands, secret="own")[-1] == 1


@pytest.mark.parametrize(("login", "secret"), [("", SECRET), ("app@", "pass word")])
def test_printed_cleanup_deletes_the_keys_or_fails(deployment, require_server, login, secret):
    rules = ["on", ">pass word", f"~{PREFIX}*", *RIGHTS[deployment.engine]]
    deployment.ask("primary", "ACL", "SETUSER", "app", *rules)
    url = deployment.url("primary").replace("://", f"://{login}")
    command = cluster_of(deployment.engine, url=url, secret=secret).by_hand({})
    path = f"{Path(require_server(deployment.engine)).parent}:{os.environ['PATH']}"

    def paste(**variables):
        variables["PATH"] = path
        result = subprocess.run(
            ["sh", "-c", command], env=variables, capture_output=True, text=True, check=False
        )
        assert secret not in command + result.stdout + result.stderr
        return result

    assert paste().returncode
    assert "REDISCLI_AUTH" in paste().stderr
    assert paste(REDISCLI_AUTH="wrong").returncode
    for variable in ("REDISCLI_AUTH", "QUORUMETER_PASSWORD"):
        deployment.ask("primary", "MSET", f"{PREFIX}a", "", f"{PREFIX}b", "", "theirs", "")
        for _ in range(2):  # the second time, nothing is left to delete
            assert paste(**{variable: secret}).returncode == 0
        assert deployment.ask("primary", "KEYS", f"{PREFIX}*") == []
        assert deployment.ask("primary", "DEL", "theirs") == 1
    if login:
        for rules in (["-del"], ["+del", "-scan"]):
            deployment.ask("primary", "ACL", "SETUSER", "app", *rules)
            assert paste(REDISCLI_AUTH=secret).returncode


@pytest.mark.engines("valkey")
def test_sweep_through_sentinels(deployment, tmp_path):
    output, manifest, report = sweep(
        deployment.address("down", "own_password"),
        tmp_path,
        QUORUMETER_PASSWORD=SECRET,
        QUORUMETER_SENTINEL_PASSWORD=SENTINEL_SECRET,
    )
    primary = deployment.url("primary")
    assert f"sends load to {primary}" in output
    assert manifest["leader_url"] == primary
    assert primary in report
    assert deployment.ask("primary", "DBSIZE") == 0


@pytest.mark.engines("valkey")
def test_keys_of_a_killed_run_are_removed_although_the_primary_changes(deployment):
    attach_and_be_killed(deployment.engine, deployment.address("down", "open"), SECRET)
    deployment.ask("primary", "SET", f"{PREFIX}left", "1")
    deployment.switch_over("primary", "replica")
    notes = []
    cluster = deployment.attach("open", "down", say=notes.append)
    try:
        cluster.start()
        assert "did not finish its cleanup" in notes[0]
        assert cluster.leader_url == deployment.url("replica")
        assert deployment.ask("replica", "DBSIZE") == 0
        deployment.ask("replica", "SET", f"{PREFIX}written", "1")
    finally:
        deployment.switch_over("replica", "primary")
        cluster.stop()
    assert deployment.ask("primary", "DBSIZE") == 0
