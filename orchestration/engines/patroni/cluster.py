"""Local PostgreSQL servers, each managed by a Patroni agent, with one etcd for all of them.

Patroni starts the servers, writes ``synchronous_standby_names``, detects a primary failure, and
promotes a standby. k=0 is ``synchronous_mode: off``; any other k is ``synchronous_node_count``.
"""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import httpx

from orchestration.engines.base.local import ElectingCluster
from orchestration.engines.base.ownership import make_runnable, make_runnable_script, write_secret
from orchestration.engines.base.programs import find_program, version_of
from orchestration.engines.etcd import ETCD
from orchestration.engines.etcd import cluster as etcd
from orchestration.engines.interface.status import ClusterInfo
from orchestration.engines.patroni import SERVER, runbook
from orchestration.engines.postgres.local import (
    LOCALE,
    PARAMETERS,
    USER,
    free_shared_memory,
    run_psql,
)
from orchestration.engines.postgres.queries import SETTING, PostgresServers
from orchestration.engines.postgres.syntax import quorum_of
from orchestration.errors import ClusterError, RefusedError
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from orchestration.system.servers import Server

# The shortest times that Patroni allows, in seconds; its defaults are 30, 10, 10 and 300. With
# primary_start_timeout above 0, it would restart a crashed primary instead of promoting a standby.
TIMES = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3, "primary_start_timeout": 0}
ANSWER_TIMEOUT_S = 5.0
SYNCHRONOUS = {"sync_standby", "quorum_standby"}  # roles of members


class PatroniCluster(PostgresServers, ElectingCluster):
    """Each node is a Patroni agent and its server; the first node is the initial primary."""

    refuses_root = True
    unset = ("PATRONI", "ETCD_", "PG")
    stop_signal = "SIGQUIT"  # for the servers, as in `PostgresCluster`
    _server = Path()
    _etcd: processes.Child | None = None

    def launch(self, ports: Sequence[int]) -> None:
        self._script, self._variables = make_runnable_script(self.program, self.account, self.home)
        self._variables |= LOCALE
        self._server = make_runnable(find_program(SERVER), self.account, self.home).resolve()
        self._api_ports = free_ports(len(ports))
        store = self._start_etcd()
        for index, port in enumerate(ports):
            path = self.home / f"{self.name_of(index)}.yml"
            write_secret(path, json.dumps(self._config(index, port, store)), self.account)
            url = f"postgresql://{USER}@{HOST}:{port}/postgres"
            self.spawn([*self._script, path], url, None, **self._variables)

    def _start_etcd(self) -> str:
        """Start etcd, and return the address at which members reach it."""
        port, peer_port = free_ports(2)
        peers = {"etcd": f"http://{HOST}:{peer_port}"}
        options = etcd.options_of(self.home / "etcd", port, peer_port, peers)
        with self.context.held():
            self._etcd = processes.spawn(
                [str(find_program(ETCD.program)), *options],
                self._environment({}),
                self.log_of("etcd"),
                self.context.cores,
            )
            self._guard(Server(processes.mark(self._etcd.pid), "SIGKILL"))
        url = f"http://{HOST}:{port}"
        wait_until(
            lambda: self._call("GET", f"{url}/health")["health"] == "true", "etcd is not ready"
        )
        # A password keeps other users out: settings in etcd can make Patroni run any command.
        self._call("POST", f"{url}/v3/auth/user/add", {"name": "root", "password": self.secret})
        self._call("POST", f"{url}/v3/auth/user/grant", {"user": "root", "role": "root"})
        self._call("POST", f"{url}/v3/auth/enable", {})
        return self.address_of(None, port)

    def _config(self, index: int, port: int, store: str) -> dict[str, Any]:
        login, api_port = {"username": USER, "password": self.secret}, self._api_ports[index]
        quorum = runbook.parameters(self.policy(0))
        parameters = PARAMETERS | quorum["postgresql"]["parameters"]
        bootstrap = {
            "dcs": {**TIMES, **quorum, "postgresql": {"parameters": parameters}},
            "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, {"auth": "scram-sha-256"}, "no-sync"],
        }
        return {
            "scope": "quorumeter",
            "name": self.name_of(index),
            **({} if index else {"bootstrap": bootstrap}),
            # As a proxy, so that Patroni does not ask etcd for its own address.
            "etcd3": {**login, "username": "root", "hosts": [store], "use_proxies": True},
            "restapi": {
                "listen": f"{HOST}:{api_port}",
                "connect_address": self.address_of(index, api_port),
                "authentication": login,
            },
            "postgresql": {
                "listen": f"{HOST}:{port}",
                "connect_address": self.address_of(index, port),
                "bin_dir": str(self._server.parent),
                "data_dir": str(self.home / self.name_of(index)),
                "pgpass": str(self.home / f"{self.name_of(index)}.pgpass"),
                "authentication": {"superuser": login, "replication": login},
                "pg_hba": [
                    f"host {to} all {HOST}/32 scram-sha-256" for to in ("all", "replication")
                ],
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                # A former primary may have writes that no other server has, and needs a new copy.
                "remove_data_directory_on_diverged_timelines": True,
            },
            "tags": {"sync_priority": self.spec.followers + 1 - index},
            # With access to /dev/watchdog, a frozen Patroni would reboot this machine.
            "watchdog": {"mode": "off"},
        }

    def pid_file_of(self, index: int) -> Path:
        return self.home / self.name_of(index) / "postmaster.pid"

    def rejoin(self, index: int) -> None:
        self.spawn(self._commands[index], self.nodes[index].url, index, **self._variables)

    def remove(self, folder: Path) -> None:
        free_shared_memory(self, self._server, folder)
        super().remove(folder)

    def leads(self, url: str) -> bool:
        return not self._ask(url, "SELECT pg_is_in_recovery()")[0][0]

    def is_ready(self) -> bool:
        """Whether all standbys stream from the primary, and Patroni and the primary both use k."""
        members = self._api("GET", "cluster")["members"]
        leaders = [member["name"] for member in members if member["role"] == "leader"]
        if not leaders:
            return False
        self.lead(self.nodes[self.index_of(leaders[0])].url)
        if not self.are_standbys_ready():
            return False
        followers = self.spec.followers
        is_quorum = runbook.parameters(self.policy(self._k))["synchronous_mode"] == "quorum"
        counting = followers if is_quorum else self._k
        return (
            sum(member["state"] == "streaming" for member in members) == followers
            and sum(member["role"] in SYNCHRONOUS for member in members) == counting
            and quorum_of(self._ask(self.leader_url, f"SHOW {SETTING}")[0][0]) == self._k
        )

    def set_quorum(self, k: int) -> None:
        with self._changing_quorum(k):
            self._api("PATCH", "config", runbook.parameters(self.policy(k)))
            wait_until(self._has_applied_quorum, f"Patroni has not applied k={k}")

    def run_script(self, path: Path) -> None:
        with self.yielding_search_path() as opening:
            run_psql(self._server, self.leader_url, self.secret, path, opening)

    def _has_applied_quorum(self) -> bool:
        if not self.is_degraded():
            return self.is_ready()
        # Patroni lowers k to the number of standbys that it can see.
        ((setting,),) = self._ask(self.leader_url, f"SHOW {SETTING}")
        return min(self._k, self.healthy_followers()) <= quorum_of(setting) <= self._k

    def info(self) -> ClusterInfo:
        info = super().info()
        return info._replace(version=f"{info.version}, postgres {version_of(self._server)}")

    def stop(self) -> None:
        if self._etcd is not None:
            self._etcd.kill()
            self._etcd.wait()
            self._etcd = None
        super().stop()

    def _api(self, method: str, path: str, document: object = None) -> dict[str, Any]:
        """Call the REST API of the last known leader."""
        url = f"http://{HOST}:{self._api_ports[self._leader]}/{path}"
        return self._call(method, url, document, auth=(USER, self.secret))

    def _call(
        self, method: str, url: str, document: object = None, auth: tuple[str, str] | None = None
    ) -> dict[str, Any]:
        try:
            answer = httpx.request(
                method,
                url,
                json=document,
                auth=auth,
                timeout=ANSWER_TIMEOUT_S,
                trust_env=False,
                verify=False,  # noqa: S501 - plain HTTP; else each call reads the certificates
            )
            return dict(answer.raise_for_status().json())
        except httpx.HTTPStatusError as problem:
            reply = problem.response
            raise RefusedError(
                f"{url} reported an error (HTTP {reply.status_code}): {reply.text.strip()}"
            ) from problem
        except httpx.HTTPError as problem:
            raise ClusterError(f"The connection to {url} failed: {problem}") from problem
        except ValueError as problem:
            raise RefusedError(f"{url} sent a response that is not JSON: {problem}") from problem


create_cluster = PatroniCluster
