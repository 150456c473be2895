"""``--set-quorum`` on a real Patroni, with the example script and with commands that go wrong."""

import json
import re
import signal
import subprocess
from contextlib import contextmanager
from copy import replace

import pytest

from orchestration import shell
from orchestration.engines.base.cleanup import journal, quorum_command
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.postgres.syntax import quorum_of
from orchestration.errors import ClusterError, ExitCode
from tests.campaigns.interruptions.owner import steps_after
from tests.cluster.drill.patroni import SECRET, Deployment
from tests.cluster.nodes import wait_until
from tests.cluster.tool import ROOT, Tool, rows_of, run_folder
from tests.orchestration.clusters import described

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

SCRIPT = shell.quote(ROOT / "docs/examples/patroni-set-quorum.sh")
SHORT = ("--trials", "1", "--rate", "20", "--duration", "1", "--warmup", "0.2", "--yes")
LONG = ("--k", "2", "--rate", "20", "--duration", "100", "--yes")
PATIENCE_S = 90


@pytest.fixture(scope="module")
def running(require_server, tmp_path_factory):
    require_server("patroni")
    folder = tmp_path_factory.mktemp("patroni")
    spec, context = described(
        "patroni",
        followers=2,
        ack="fsync",
        log_dir=folder / "nodes",
        data_dir=folder / "data",
        secret=SECRET,
    )
    with open_cluster(spec, context) as cluster:
        deployment = Deployment(cluster, "", cluster.leader_url)
        deployment.sql("DROP SCHEMA quorumeter CASCADE")
        yield deployment


@pytest.fixture
def patroni(running, tmp_path, monkeypatch):
    """An asynchronous cluster whose configuration does not mention synchronous replication."""
    for name, value in running.variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    configure(running, 0, mode=None, count=None)
    return running


class PatroniTool(Tool):
    def __init__(self, home, patroni):
        super().__init__(home)
        self.variables, self.out = patroni.variables, home / "out"
        self.sweep = ("sweep", "--attach", patroni.hosts_url, "--out", self.out)

    @property
    def environment(self):
        return super().environment | self.variables


@pytest.fixture
def tool(patroni, tmp_path):
    return PatroniTool(tmp_path, patroni)


def configure(patroni, k, *, mode, count):
    settings = {"synchronous_mode": mode, "synchronous_node_count": count}
    patroni.cluster._api("PATCH", "config", settings)
    wait_until(lambda: k_of(patroni) == k, f"k={k}", PATIENCE_S)


def k_of(patroni):
    return quorum_of(patroni.sql("SHOW synchronous_standby_names")[0][0])


def state_of(patroni):
    """Patroni's configuration as it is stored, k, and whatever a run could leave on the server."""
    return (
        subprocess.check_output(["patronictl", "show-config"]),
        k_of(patroni),
        patroni.sql("SELECT to_regnamespace('quorumeter'), pg_read_file('postgresql.auto.conf')"),
    )


@contextmanager
def attached(patroni, command, say=lambda _: None):
    spec, context = described("postgres", url=patroni.hosts_url, secret=SECRET, say=say)
    spec = replace(spec, location=type(spec.location)(patroni.hosts_url, quorum_command=command))
    with open_cluster(spec, context) as cluster:
        yield cluster


def run_suggestion(message):
    """Run the command at the end of a message, from another folder."""
    command = re.findall(r"run:\n  (cd .*)", message)[-1]
    subprocess.run(command, shell=True, check=True, cwd="/")  # noqa: S602 - as a user pastes it


def test_sweep_records_the_setting_that_patroni_made_for_each_k(patroni, tool):
    before = state_of(patroni)
    done = tool.run(*tool.sweep, "--set-quorum", f"{SCRIPT} on", *SHORT)

    folder = run_folder(tool.out)
    assert json.loads((folder / "summary.json").read_text())["status"] == "complete", done.stderr
    settings = {row["k"]: row.get("quorum_setting") for row in rows_of(tool.out)}
    assert settings[0] is None
    for k in (1, 2):
        assert (settings[k]["k"], len(settings[k]["followers"])) == (k, k)
        assert settings[k]["is_by_priority"]
    assert state_of(patroni) == before
    assert journal.recover() == []
    tool.assert_nothing_left()


@pytest.mark.parametrize(
    ("mode", "count", "original", "is_by_priority"),
    [(False, 2, 0, False), (True, None, 1, True), ("quorum", 3, 2, False)],
)
def test_script_keeps_the_mode_and_restores_the_configuration(
    patroni, mode, count, original, is_by_priority
):
    """With a count of 3, the server shows a lower k than the configuration has."""
    configure(patroni, original, mode=mode, count=count)
    before = state_of(patroni)
    with attached(patroni, SCRIPT) as cluster:
        for k in sorted({0, 1, 2} - {original}):
            cluster.set_quorum(k)
            assert k_of(patroni) == k
            if k:
                setting = cluster.quorum_setting()
                assert setting.is_by_priority == is_by_priority
                assert len(setting.followers) == (k if is_by_priority else 2)
    assert state_of(patroni) == before


@pytest.mark.parametrize(
    ("command", "limit", "evidence"),
    [
        ("echo no $QUORUMETER_PASSWORD $QUORUMETER_K; exit 37", None, r"(?s)37.*no \*\*\* 1"),
        ("echo stuck; sleep 600", "COMMAND_TIMEOUT_S", r"(?s)1\.5 s.*stuck"),
        ("echo idle", "EFFECT_TIMEOUT_S", r"(?s)1\.5 s.*idle"),
    ],
    ids=["fails", "hangs", "has-no-effect"],
)
def test_broken_command_is_an_error_and_changes_nothing(
    patroni, monkeypatch, command, limit, evidence
):
    if limit:
        monkeypatch.setattr(quorum_command, limit, 1.5)
    before = state_of(patroni)
    with pytest.raises(ClusterError, match=evidence), attached(patroni, command) as cluster:
        cluster.set_quorum(1)
    assert state_of(patroni) == before
    assert journal.recover() == []


def test_command_that_fails_after_its_change_is_undone(patroni, tool):
    before = state_of(patroni)
    command = f"{SCRIPT} && test $QUORUMETER_K = 0"
    done = tool.run(*tool.sweep, "--set-quorum", command, "--k", "2", *SHORT)
    assert done.returncode == ExitCode.UNKNOWN
    assert rows_of(tool.out) == []
    wait_until(lambda: state_of(patroni) == before, "the original state", PATIENCE_S)


def test_failed_restore_names_a_command_that_restores(patroni, tmp_path):
    before, broken = state_of(patroni), tmp_path / "broken"
    command = f"test ! -e {shell.quote(broken)} && {SCRIPT}"

    def break_the_command_at_k1():
        with attached(patroni, command) as cluster:
            cluster.set_quorum(1)
            broken.touch()

    with pytest.raises(ClusterError) as failure:
        break_the_command_at_k1()
    assert k_of(patroni) == 1
    broken.unlink()
    run_suggestion(str(failure.value))
    for statement in steps_after("Then remove", str(failure.value)):
        patroni.sql(statement)
    wait_until(lambda: state_of(patroni) == before, "the original state", PATIENCE_S)


def test_trial_is_discarded_if_the_owner_changes_k_and_that_k_is_kept(patroni, tool):
    before = state_of(patroni)
    options = ("--set-quorum", SCRIPT, "--k", "2", *SHORT, "--duration", "8")
    with tool.started(*tool.sweep, *options) as sweep:
        wait_until(tool.load, "the trial", PATIENCE_S)
        (load,) = tool.load()
        load.suspend()  # so that the trial cannot end before k has changed
        configure(patroni, 1, mode="quorum", count=1)
        load.resume()
        output, _ = sweep.communicate(timeout=PATIENCE_S)
    assert (sweep.returncode, rows_of(tool.out), k_of(patroni)) == (ExitCode.UNKNOWN, [], 1)
    run_suggestion(output)
    wait_until(lambda: state_of(patroni) == before, "the original state", PATIENCE_S)

    unconfirmed = tool.run("sweep", "--resume", run_folder(tool.out))
    assert unconfirmed.returncode == ExitCode.USAGE
    assert SCRIPT in unconfirmed.stderr


def test_ctrl_c_restores_k(patroni, tool):
    before = state_of(patroni)
    with tool.started(*tool.sweep, "--set-quorum", SCRIPT, *LONG) as sweep:
        wait_until(lambda: k_of(patroni) == 2, "k=2", PATIENCE_S)
        sweep.send_signal(signal.SIGINT)
        sweep.communicate(timeout=PATIENCE_S)
    assert sweep.returncode == 130
    assert state_of(patroni) == before
    tool.assert_nothing_left()


def test_after_kill_9_the_next_command_only_prints_what_to_run(patroni, tool):
    before = state_of(patroni)
    with tool.started(*tool.sweep, "--set-quorum", SCRIPT, *LONG) as sweep:
        wait_until(lambda: k_of(patroni) == 2, "k=2", PATIENCE_S)
        sweep.kill()
    reminder = tool.run("runs", "--out", tool.out).stderr
    # Another run must not take k=2 for the owner's.
    with pytest.raises(ClusterError, match="QUORUMETER_K=0"), attached(patroni, SCRIPT):
        pass
    assert k_of(patroni) == 2

    run_suggestion(reminder)
    wait_until(lambda: k_of(patroni) == 0, "k=0", PATIENCE_S)
    with attached(patroni, "false"):
        pass
    assert state_of(patroni) == before


def test_nothing_runs_before_the_confirmation(tool, tmp_path):
    command = f"touch {shell.quote(tmp_path / 'ran')}"
    done = tool.run(*tool.sweep, "--set-quorum", command)
    assert done.returncode == ExitCode.USAGE
    assert command in done.stderr
    assert not (tmp_path / "ran").exists()


def test_refusal_without_the_option_names_both_ways_forward(tool):
    done = tool.run(*tool.sweep, "--k", "0,1", "--yes")
    assert done.returncode == ExitCode.USAGE
    assert "--set-quorum" in done.stderr
    assert "quorumeter estimate" in done.stderr
