"""A sweep on a fake cluster: what is written, whatever happens."""

import json
import signal
import sys
from copy import replace
from datetime import UTC, datetime

import pytest

from orchestration.config.scenario import plan
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.errors import ClusterError, UsageError
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep.command import open_run
from orchestration.runner import lifecycle
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions
from orchestration.runs.folder import create_run_folder
from orchestration.system.interrupt import Interrupted
from orchestration.workload.locust import LoadgenError
from tests.orchestration.latency.sweep.faked import (
    FOLLOWER,
    LEADER,
    SCENARIO,
    FakeCluster,
    carry_on,
    good_result,
    new_run,
    rows,
    run_sweep,
)

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)


def manifest(run):
    return dict(json.loads((run.path / "manifest.json").read_text("utf-8")))


def test_a_sweep_measures_every_trial_in_the_order_of_its_plan(tmp_path):
    """One row per trial, with k set before it, and the cluster stopped at the end."""
    cluster = FakeCluster()
    outcome, run = run_sweep(tmp_path, cluster, lambda _: good_result())
    cells = plan(SCENARIO)
    assert outcome == RunOutcome("complete")
    assert [(row["block"], row["k"]) for row in rows(run)] == [(c.block, c.k) for c in cells]
    assert cluster.quorums == [1, *(cell.k for cell in cells)], "the burn-in is at the largest k"
    assert cluster.calls == ["start", "stop"]


def test_a_row_holds_what_was_measured(tmp_path):
    """Counts, rates, blocks in ms, replica check and status."""
    _, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    row = rows(run)[0]
    assert row["response_ms"]["p50"] == pytest.approx(1.0, rel=0.001)
    assert row["service_ms"]["mean"] == pytest.approx(0.9, rel=0.001)
    assert row["send_delay_ms"]["max"] == pytest.approx(0.1, rel=0.001)
    assert (row["samples"], row["offered_rate"], row["achieved_rate"]) == (1_000, 100.0, 100.0)
    assert (row["stamp"], row["reason"], row["errors"]) == ("ok", "", {})
    assert (row["reason_code"], row["reason_values"]) == ("", {})
    assert row["delay_ms"] == [0.0, 10.0]
    assert row["parity"] == {
        "key_count": 0,
        "connected": None,
        "status": "match",
        "replicas": [{"url": FOLLOWER, "status": "match"}],
    }


def test_a_complete_manifest_says_what_the_run_was(tmp_path, monkeypatch):
    """Run, seed, leader, times, machine and versions."""
    monkeypatch.setattr(lifecycle, "now", lambda: NOW)
    _, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    stored = manifest(run)
    assert stored["run"] == "writes/20260102T030405Z"
    assert (stored["status"], stored["planned_trials"], stored["seed"]) == ("complete", 4, 1)
    assert stored["leader_url"] == LEADER
    assert stored["finished_at"] == "2026-01-02T03:04:05.000Z"
    assert stored["machine"]["cores"] >= 1
    assert "locust" in stored["versions"]


@pytest.mark.parametrize(
    ("durable", "ack"),
    [
        ({"leader": True, "follower": True}, "fsync"),
        ({"leader": False, "follower": False}, "memory"),
        ({"leader": True, "follower": False}, "mixed"),
    ],
)
def test_a_manifest_says_what_an_acknowledgment_meant(tmp_path, durable, ack):
    """It is asked of the nodes, not assumed."""
    cluster = FakeCluster()
    cluster.durable = durable
    _, run = run_sweep(tmp_path, cluster, lambda _: good_result())
    assert manifest(run)["ack"] == ack


def test_an_interrupted_sweep_keeps_its_rows_and_stops_its_cluster(tmp_path):
    """What was measured stays, and the manifest says that more was planned."""

    def trial(index):
        if index == 2:
            raise Interrupted(2)
        return good_result()

    cluster = FakeCluster()
    outcome, run = run_sweep(tmp_path, cluster, trial)
    assert (outcome.status, outcome.exit_code) == ("interrupted", 130)
    assert len(rows(run)) == 2
    assert manifest(run)["status"] == "interrupted"
    assert cluster.calls[-1] == "stop"


@pytest.mark.parametrize("cut", [b"", b'{"block": 1, "k"'])
def test_a_resumed_sweep_is_the_one_that_was_never_stopped(tmp_path, cut):
    """The same trials run in the same order, each once, even if a line was truncated."""

    def trial(index):
        if index == 2:
            raise Interrupted(2)
        return good_result()

    _, run = run_sweep(tmp_path, FakeCluster(), trial)
    with (run.path / "trials.jsonl").open("ab") as file:
        file.write(cut)
    job = open_run(run.path)
    assert job.scenario == SCENARIO
    assert job.done == plan(SCENARIO)[:2]
    assert (job.run.folder.path, job.run.folder.root) == (run.path, tmp_path)
    outcome = carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done)
    assert outcome == RunOutcome("complete")
    assert [(row["block"], row["k"], row["seed"]) for row in rows(run)] == [
        (cell.block, cell.k, cell.seed) for cell in plan(SCENARIO)
    ]
    assert (manifest(run)["status"], len(manifest(run)["resumed_at"])) == ("complete", 1)


def test_a_last_line_without_its_end_is_kept_and_ended(tmp_path):
    """A cut just before the end of a line must not make the next one run into it."""

    def trial(index):
        if index == 2:
            raise Interrupted(2)
        return good_result()

    _, run = run_sweep(tmp_path, FakeCluster(), trial)
    path = run.path / "trials.jsonl"
    path.write_bytes(path.read_bytes().rstrip(b"\n"))
    job = open_run(run.path)
    assert len(job.done) == 2
    carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done)
    assert len(rows(run)) == 4


def test_a_cluster_that_has_changed_does_not_finish_a_run(tmp_path):
    """Trials from memory and from disk in one configuration would be averaged."""
    cluster = FakeCluster()

    def trial(index):
        if index == 1:
            raise Interrupted(2)
        return good_result()

    _, run = run_sweep(tmp_path, cluster, trial)
    job = open_run(run.path)
    cluster.durable = {"leader": False, "follower": False}
    outcome = carry_on(job.run, cluster, lambda _: good_result(), job.done)
    assert outcome.status == "failed"
    assert "link delays have changed" in outcome.message
    assert manifest(run)["ack"] == "fsync"
    assert len(rows(run)) == 1


def test_a_run_is_not_finished_on_another_version_of_its_database(tmp_path):
    def trial(index):
        if index == 1:
            raise Interrupted(2)
        return good_result()

    _, run = run_sweep(tmp_path, FakeCluster(), trial)
    (run.path / "manifest.json").write_text(json.dumps(manifest(run) | {"engine_version": "old"}))
    job = open_run(run.path)
    outcome = carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done)
    assert ("it began on old" in outcome.message, len(rows(run))) == (True, 1)
    # The engine's name alone is an unknown version.
    (run.path / "manifest.json").write_text(json.dumps(manifest(run) | {"engine_version": "kv"}))
    job = open_run(run.path)
    assert carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done).status == "complete"


@pytest.mark.usefixtures("no_charts")
def test_a_moved_run_writes_nothing_around_itself(tmp_path):
    outcome, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    (home := tmp_path / "home").mkdir()
    (home / "project").mkdir()
    job = open_run(run.path.rename(home / "project" / "moved"))
    job.run.conclude(outcome, OutputOptions(is_quiet=True))
    assert [path.name for path in home.iterdir()] == ["project"]


def test_what_a_run_did_not_note_of_its_cluster_has_not_changed(tmp_path):
    """A run that began before the delay model was noted can be finished."""

    def trial(index):
        if index == 1:
            raise Interrupted(2)
        return good_result()

    _, run = run_sweep(tmp_path, FakeCluster(), trial)
    stored = manifest(run)
    del stored["delay_model"]
    (run.path / "manifest.json").write_text(json.dumps(stored))
    job = open_run(run.path)
    outcome = carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done)
    assert outcome.status == "complete"


@pytest.mark.parametrize("part", ["locust", "python"])
def test_a_run_of_other_versions_is_not_resumed(tmp_path, part):
    """What measures has changed, and so may what it measures."""
    _, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    stored = manifest(run)
    stored["machine" if part == "python" else "versions"][part] = "0"
    (run.path / "manifest.json").write_text(json.dumps(stored))
    with pytest.raises(UsageError, match=part):
        open_run(run.path)


def test_a_run_of_another_machine_is_not_resumed(tmp_path):
    """Trials of two machines in one run would be compared as if they were of one."""
    _, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    stored = manifest(run)
    stored["machine"]["cores"] += 1
    (run.path / "manifest.json").write_text(json.dumps(stored))
    with pytest.raises(UsageError, match="another machine"):
        open_run(run.path)


@pytest.mark.parametrize("damage", ["x", '{"run": "x"}', None])
def test_what_is_no_run_is_not_resumed(tmp_path, damage):
    """A wrong folder is one sentence, and nothing in it changes."""
    if damage is not None:
        (tmp_path / "manifest.json").write_text(damage)
    with pytest.raises(UsageError, match="cannot be resumed"):
        open_run(tmp_path)


def test_a_trial_that_the_generator_could_not_run_is_invalid(tmp_path):
    """Its row says why, and the sweep continues."""

    def trial(index):
        if index in {0, 2}:  # the first trial, and the same again at the end of its block
            raise LoadgenError("Locust ended with exit code 1", tmp_path / "locust.log")
        return good_result()

    outcome, run = run_sweep(tmp_path, FakeCluster(), trial)
    good, bad, *_ = rows(run)
    assert outcome.status == "complete"
    assert (bad["stamp"], bad["reason"]) == ("invalid", "Locust ended with exit code 1")
    assert bad["reason_code"] == "load_failed"
    assert bad["response_ms"]["p50"] is None
    assert good["stamp"] == "ok"


def test_a_leader_that_dies_ends_the_sweep_with_a_sentence(tmp_path):
    """The trial in which it died is written down; the exit code is 2."""
    cluster = FakeCluster()

    def trial(index):
        cluster.is_leader_alive = index < 1
        return good_result()

    outcome, run = run_sweep(tmp_path, cluster, trial)
    assert (outcome.status, outcome.exit_code) == ("failed", 2)
    assert "leader is unreachable" in outcome.message
    assert [row["stamp"] for row in rows(run)] == ["ok", "invalid"]
    assert cluster.calls == ["start", "stop"]


def test_the_trial_in_which_the_leader_died_is_measured_again(tmp_path):
    """Its row would make its k invalid permanently; the others stay."""
    cluster = FakeCluster()

    def trial(index):
        cluster.is_leader_alive = index < 1
        return good_result()

    _, run = run_sweep(tmp_path, cluster, trial)
    job = open_run(run.path)
    assert job.done == plan(SCENARIO)[:1]
    outcome = carry_on(job.run, FakeCluster(), lambda _: good_result(), job.done)
    assert outcome.status == "complete"
    assert [(row["block"], row["k"], row["stamp"]) for row in rows(run)] == [
        (cell.block, cell.k, "ok") for cell in plan(SCENARIO)
    ]


def test_a_violation_is_not_measured_away(tmp_path):
    """That replicas differed after a trial stays, even where the run broke off with it."""
    cluster = FakeCluster()

    def trial(index):
        cluster.is_leader_alive = index < 1
        return good_result()

    _, run = run_sweep(tmp_path, cluster, trial)
    first, last = rows(run)
    last["parity"]["status"] = "mismatch"
    (run.path / "trials.jsonl").write_text(f"{json.dumps(first)}\n{json.dumps(last)}\n")
    assert len(open_run(run.path).done) == 2


def test_an_invalid_trial_of_a_run_that_ended_well_stays(tmp_path):
    """Only what broke a run off distorted its last trial."""

    def trial(index):
        if index >= 3:
            raise LoadgenError("Locust ended with exit code 1")
        return good_result()

    _, run = run_sweep(tmp_path, FakeCluster(), trial)
    assert len(open_run(run.path).done) == 4


@pytest.mark.parametrize("missing", ["machine", "versions", "scenario"])
def test_a_manifest_that_lacks_a_part_is_not_resumed(tmp_path, missing):
    """A sentence, and nothing in the folder changes."""
    _, run = run_sweep(tmp_path, FakeCluster(), lambda _: good_result())
    stored = manifest(run)
    del stored[missing]
    (run.path / "manifest.json").write_text(json.dumps(stored))
    with pytest.raises(UsageError, match=f"cannot be resumed: .*{missing}"):
        open_run(run.path)


def test_a_folder_of_the_users_is_not_taken_for_the_nodes_data(tmp_path):
    """What lies in the place of the nodes' data, and was not made here, is never removed."""
    run = create_run_folder(tmp_path, "writes", NOW)
    run.node_data.mkdir()
    (run.node_data / "analysis.csv").write_text("mine")
    run.remove_node_data()
    assert (run.node_data / "analysis.csv").read_text("utf-8") == "mine"
    other = create_run_folder(tmp_path, "writes", NOW)
    (other.make_node_data() / "leader").mkdir()
    other.remove_node_data()
    assert not other.node_data.exists()


def test_a_cluster_that_does_not_start_is_stopped_all_the_same(tmp_path):
    """Half a cluster is no reason to leave processes behind."""

    class Failing(FakeCluster):
        def start(self):
            super().start()
            raise ClusterError("no node came up")

    cluster = Failing()
    outcome, run = run_sweep(tmp_path, cluster, lambda _: good_result())
    assert (outcome.status, outcome.message) == ("failed", "no node came up")
    assert manifest(run)["status"] == "failed"
    assert cluster.calls == ["start", "stop"]


def test_what_is_left_of_a_cluster_is_reported_beside_how_the_sweep_ended(tmp_path):
    """It invalidates no measurement, and replaces no other message."""

    class Stuck(FakeCluster):
        def stop(self):
            super().stop()
            raise ClusterError("Containers are left.")

    outcome, run = run_sweep(tmp_path, Stuck(), lambda _: good_result())
    assert (outcome.status, outcome.exit_code) == ("complete", None)
    assert outcome.message == manifest(run)["message"] == "Containers are left."

    def interrupted(_):
        raise Interrupted(signal.SIGINT)

    outcome, _ = run_sweep(tmp_path, Stuck(), interrupted)
    assert (outcome.status, outcome.exit_code) == ("interrupted", 130)
    assert outcome.message == ("The run was stopped by SIGINT after 0 trials. Containers are left.")


def test_runs_of_the_same_second_get_folders_of_their_own(tmp_path):
    """No run overwrites another."""
    names = {create_run_folder(tmp_path, "writes", NOW).name for _ in range(3)}
    assert names == {f"writes/20260102T030405Z{suffix}" for suffix in ("", "-2", "-3")}


def test_a_command_that_is_no_text_leaves_a_manifest_that_can_be_read(tmp_path, monkeypatch):
    """A path of any bytes may be named; JSON holds text alone, and the run could not be drawn."""
    monkeypatch.setattr(sys, "argv", ["quorumeter", "--out", "r\udcff"])
    run = new_run(tmp_path)
    run.record()
    assert read_run(run.folder.path).manifest.command == [
        "quorumeter",
        "--out",
        "r\N{REPLACEMENT CHARACTER}",
    ]


def test_a_closed_loop_has_users_and_no_rate(tmp_path):
    """The manifest repeats the kind of load."""
    scenario = replace(SCENARIO, rate_per_s=None, users=4)
    stored = new_run(tmp_path, scenario).manifest
    assert (stored["scenario"]["rate_per_s"], stored["scenario"]["users"]) == (None, 4)


def stored_run(tmp_path, scenario, *, is_released):
    """The folder of a sweep without trials; released versions did not store ``clusters``."""
    run = new_run(tmp_path, scenario)
    if is_released:
        del run.manifest["clusters"], run.manifest["kind"], run.manifest["format"]
    run.record(status="interrupted", from_a_newer_version=[1])
    return run.folder


ETCD = ClusterSpec(engine="etcd", followers=2, location=Attached("http://127.0.0.1:2379"))
SIZES = replace(SCENARIO.cluster, engine="etcd", followers=4, ack="fsync", delay_model="fifo")
POSTGRES = replace(SIZES, engine="postgres", settings={"synchronous_standbys": "FIRST"})


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize(
    "changes",
    [
        {"cluster": ETCD, "acks": ("",), "quorums": (1,)},
        {"cluster": SIZES, "acks": ("fsync",), "quorums": (0, 1, 2)},
        {"cluster": POSTGRES, "acks": ("fsync", "apply")},
    ],
)
@pytest.mark.usefixtures("as_if_installed")
def test_a_run_is_resumed_on_the_clusters_that_it_began_on(
    tmp_path, changes, is_released, monkeypatch
):
    """The URL of an existing etcd does not tell it from the built-in store."""
    monkeypatch.setattr("orchestration.latency.sweep.command.ask_owner", lambda *_: None)
    scenario = replace(SCENARIO, **changes)
    folder = stored_run(tmp_path, scenario, is_released=is_released)
    assert read_run(folder.path).manifest.clusters == scenario.clusters()
    assert open_run(folder.path).scenario == scenario


def test_a_resumed_run_keeps_all_fields_of_its_manifest(tmp_path):
    folder = stored_run(tmp_path, SCENARIO, is_released=True)
    before = manifest(folder)
    carry_on(open_run(folder.path).run, FakeCluster(), lambda _: good_result())
    assert manifest(folder)["from_a_newer_version"] == [1]
    assert manifest(folder)["scenario"] == before["scenario"]
