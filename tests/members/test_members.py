"""Each command on each engine, with a member that only reads the log, is joining, or is down."""

import json
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import pytest

from orchestration.cli.main import cli
from orchestration.engines.interface import registry
from orchestration.system.polling import holds_within
from tests.campaigns.interruptions import owner
from tests.cluster.tool import Tool, rows_of, run_folder
from tests.cluster.web import Web
from tests.members import cases

CASES = ("reader", "joining", "down")
SEMI_SYNC = (cases.mysqlbinlog, cases.replica_that_only_receives, cases.killed_semi_sync_replica)
VALKEY = (cases.sync_client, cases.replica_before_its_first_sync, cases.killed_replica)
# A sentence says why an engine cannot have the case.
MEMBERS = {
    "kv": (
        "Only the configured followers receive the log.",
        cases.follower_that_catches_up,
        cases.killed_member,
    ),
    "valkey": VALKEY,
    "redis": VALKEY,
    "postgres": (cases.pg_receivewal, cases.throttled_base_backup, cases.killed_standby),
    "etcd": (cases.learner, cases.unstarted_member, cases.killed_member),
    "mariadb": SEMI_SYNC,
    "mysql": SEMI_SYNC,
    "mongodb": (
        cases.hidden_member_without_vote,
        cases.unstarted_secondary,
        cases.killed_secondary,
    ),
}
ENGINES = [engine for engine in registry.all_engines().values() if "attached" in engine.places]
TRIAL = ("--duration=1", "--warmup=0", "--seed=1")
TIMEOUT_S = 120
SETTLE_S = 5


def check_output(output):
    print(output)  # noqa: T201 - pytest shows it after a failure
    assert "Traceback" not in output


class Subject:
    """A cluster with one unusual member. Each public method checks one command on it."""

    def __init__(self, cluster, member, tool):
        engine = cluster.engine
        self._cluster, self._member, self._tool = cluster, member, tool
        self._followers = member.followers or member.able
        self._has_k = engine.axis != "size"
        self._largest_k = engine.quorums(member.able)[-1]
        self._url = owner.plain_url(cluster, for_drill=False)
        self._attach = ("--attach", self._url, "--engine", engine.name)
        self._out = tool.home / "out"
        self._write = (*self._attach, "--yes", "--out", self._out)

    def _run(self, *arguments, codes=(0, 2, 64)):
        result = self._tool.run(*arguments, **owner.passwords(self._cluster))
        check_output(result.stdout + result.stderr)
        assert result.returncode in codes
        return result

    def _summary(self, name="summary.json"):
        return json.loads((run_folder(self._out) / name).read_text("utf-8"))

    def _is_refused(self, exit_code, output):
        if self._member.refusal:
            assert exit_code == 2
            assert self._member.refusal in output
        return bool(self._member.refusal)

    def status(self):
        result = self._run("status", *self._attach, "--json")
        assert result.returncode == (2 if self._member.missed else 0)
        assert self._member.missed in result.stderr
        assert json.loads(result.stdout)["followers"] == self._followers

    def parity(self):
        result = self._run("parity", *self._attach, "--json")
        statuses = [replica["status"] for replica in json.loads(result.stdout)["replicas"]]
        connected = self._member.able + self._member.uncounted
        if MEMBERS[self._cluster.engine.name] is SEMI_SYNC:  # the source reports no positions
            assert (result.returncode, statuses) == (2, ["error"] * connected)
            return
        assert result.returncode == (2 if self._member.missed else 0)
        assert ("error" in statuses) == bool(self._member.missed)
        assert statuses.count("match") == connected

    def sweep(self):
        options = (*self._write, *TRIAL, "--rate=10", "--trials=1")
        if self._has_k:
            refusal = self._run("sweep", *options, f"--k={self._largest_k + 1}")
            assert refusal.returncode
            assert re.search("from 0 to|at most|writes would block", refusal.stderr)
            assert not rows_of(self._out)
            shutil.rmtree(self._out, ignore_errors=True)
        if self._has_k and self._followers > self._member.able:  # by default, it would try k=n
            options += (f"--k=0-{self._largest_k}",)
        result = self._run("sweep", *options)
        if self._is_refused(result.returncode, result.stderr):
            return
        rows = rows_of(self._out)
        assert self._summary()["status"] == "complete"
        assert all(row["samples"] for row in rows)
        if self._has_k:
            assert {row["k"] for row in rows} == {*range(self._largest_k + 1)}
        else:
            assert f" {self._followers + 1} members" in " ".join(result.stdout.split())

    def saturate(self):
        k = [f"--k={self._largest_k}"] if self._has_k else []
        # No rate meets this limit, so the search is short.
        limit = ("--start=1", "--slo=max < 0.001ms")
        result = self._run("saturate", *self._write, *TRIAL, *k, *limit, codes=(2, 99))
        if not self._is_refused(result.returncode, result.stderr):
            summary = self._summary("saturation.json")
            assert (summary["status"], summary["followers"]) == ("complete", self._followers)

    def web(self):
        log, state = self._tool.home / "output", None
        with log.open("w") as output:
            process = subprocess.Popen(
                self._tool.command("web", *self._attach, "--yes"),
                env=self._tool.environment | owner.passwords(self._cluster),
                cwd=self._tool.home,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        try:
            holds_within(
                TIMEOUT_S, lambda: process.poll() is not None or "Ctrl-C" in log.read_text("utf-8")
            )
            if process.poll() is None:
                with Web(log.read_text("utf-8")) as web:
                    state = web.until(lambda state: state.get("cards"))
                    web.click("load", "10")
                    web.await_writes()
        finally:
            process.send_signal(signal.SIGINT)
            process.wait(TIMEOUT_S)
            check_output(text := log.read_text("utf-8"))
        if not self._is_refused(process.returncode, text):
            assert process.returncode == 130
            up = [card for card in state["cards"] if card["state"] == "up" and not card["leads"]]
            assert len(up) == self._member.able

    def drill(self):
        url = owner.plain_url(self._cluster, for_drill=True)
        result = self._run("drill", url, "--yes", "--duration=1", "--rate=10", "--out", self._out)
        if not self._is_refused(result.returncode, result.stderr):
            assert self._summary()["acknowledged"]
            assert self._summary()["lost"] == 0

    def estimate(self):
        commit = "SELECT pg_logical_emit_message(true, 'owner', '')"  # it changes no data
        with ThreadPoolExecutor() as pool:
            options = ("--duration=3", "--json", "--out", self._out)
            run = pool.submit(self._run, "estimate", self._url, *options)
            while not wait([run], timeout=0.02).done:
                self._cluster._ask(self._cluster.leader_url, commit)
        estimate = json.loads(run.result().stdout)
        assert len(estimate["standbys"]) == len(estimate["state"]["standbys"]) == self._member.able
        assert max(quorum["k"] for quorum in estimate["quorums"]) == self._member.able

    def chaos(self):
        faults = ("--allow-faults=leader,follower1,follower2", "--k=1", "--kills=1", "--rate=50")
        result = self._run("chaos", *self._write, *faults)
        assert result.returncode == 2
        assert re.search("nodes are not replicating|requires every node", result.stderr)

    def failover(self):
        result = self._run("failover", "--node", self._url, "--dry-run", "--to=follower1")
        assert f"Reachable nodes: {self._member.able + 1} of {self._followers + 1}" in result.stdout

    def watch(self):
        with self._tool.started("watch", "--node", self._url) as process:
            assert "Current leader" in process.stdout.readline()
        assert process.returncode == 143


def commands_of(engine):
    yield from ("status", "parity", "sweep", "saturate", "web")
    if engine.probe:
        yield "drill"
    if engine.observer:
        yield "estimate"
    if engine.attached_faults:
        yield from ("failover", "watch", "chaos")


MATRIX = [
    (engine.name, case, command)
    for engine in ENGINES
    for case, member in zip(CASES, MEMBERS.get(engine.name, ()), strict=False)
    if callable(member)
    for command in commands_of(engine)
]


class Stage:
    """Keeps the cluster and the member for the next test.

    Parametrized fixtures would make pytest change the order, and start many more clusters.
    """

    def __init__(self, folders):
        self._folders = folders
        self._cluster_stack, self._member_stack = ExitStack(), ExitStack()
        self._engine = self._case = self.cluster = self.member = None

    def set(self, engine, case):
        if (engine, case) == (self._engine, self._case):
            assert self.member, "an earlier test could not set up this case"
            return
        is_reusable = engine == self._engine and self.member and not self.member.stays
        self._engine, self._case, self.member = engine, case, None
        self._member_stack.close()
        if not is_reusable:
            self._cluster_stack.close()
            owned = owner.owned_cluster(engine, self._folders.mktemp(engine))
            self.cluster = self._cluster_stack.enter_context(owned)
        added = MEMBERS[engine][CASES.index(case)](self.cluster, self._folders.mktemp(case) / "new")
        self.member = self._member_stack.enter_context(added)

    def close(self):
        with self._cluster_stack:
            self._member_stack.close()


@pytest.fixture(scope="module")
def stage(tmp_path_factory):
    with closing(Stage(tmp_path_factory)) as stage:
        yield stage


def test_every_engine_is_covered():
    assert {engine.name for engine in ENGINES} == MEMBERS.keys()
    assert {len(members) for members in MEMBERS.values()} == {len(CASES)}


def test_every_command_with_an_address_is_covered():
    with_address = {
        name
        for name, command in cli.commands.items()
        if any({"url", "--attach", "--node"} & {*option.opts} for option in command.params)
    }
    assert with_address == {command for _, _, command in MATRIX}


@pytest.mark.parametrize(("engine", "case", "command"), MATRIX)
def test_command(stage, require_server, tmp_path, engine, case, command):
    if engine != "kv":
        require_server(engine)
    stage.set(engine, case)
    cluster, tool = stage.cluster, Tool(tmp_path)
    before = owner.snapshot(cluster)
    getattr(Subject(cluster, stage.member, tool), command)()
    tool.assert_nothing_left()
    holds_within(SETTLE_S, lambda: owner.snapshot(cluster) == before)
    assert owner.snapshot(cluster) == before
