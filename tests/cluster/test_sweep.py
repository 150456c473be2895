"""The main job as a user runs it: sweeps that end well, are disturbed, or are stopped."""

import contextlib
import json
import re
import signal
import sys
import threading

import psutil
import pytest

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.system import processes
from tests.cluster.nodes import CORRUPTION, wait_until
from tests.cluster.tool import Tool, assert_told, rows_of, run_folder, wait_rows

# macOS cannot give a process cores of its own.
PIN = () if sys.platform == "darwin" else ("--pin",)
SHORT = ("--trials", "1", "--warmup", "100ms", "--duration", "500ms")


def assert_no_external_reference(page):
    assert not re.search(r"""(?:src|href)\s*=\s*["']?(?:https?:)?//""", page)


@pytest.mark.smoke
def test_short_sweep_measures_each_k_and_compares_the_replicas(tool, tmp_path):
    """A busy machine may invalidate its latencies, so only their lower bound is checked."""
    done = tool.run("sweep", "--k", "0,2", "--delay", "5,100", "--rate", "20",
                    *SHORT, "--no-locust-html", "--out", tmp_path)  # fmt: skip
    assert_told(done.returncode, tmp_path)
    rows = {row["k"]: row for row in rows_of(tmp_path)}
    assert {k: row["parity"]["status"] for k, row in rows.items()} == {0: "match", 2: "match"}
    assert re.fullmatch(
        r"Parity: both followers caught up and matched the leader \(2 trials, [1-9]\d* keys?\)\.",
        done.stdout.splitlines()[-1],
    )
    assert rows[2]["response_ms"]["p50"] >= 99
    assert rows[0]["catch_up_ms"] >= 99
    assert rows[2]["catch_up_ms"] == 0
    assert (tmp_path / "latest" / "quorum_vs_latency.png").read_bytes()[:4] == b"\x89PNG"
    assert (tmp_path / "latest" / "report.html").stat().st_size


def test_a_follower_that_differs_is_named_with_its_key(tool, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(CORRUPTION)
    done = tool.run("sweep", "--k", "2", "--followers", "2", "--record-count", "3", "--rate", "40",
                    "--trials", "1", "--warmup", "0", "--duration", "500ms", "--seed", "5",
                    "--out", tmp_path, PYTHONPATH=str(tmp_path))  # fmt: skip
    _, second = json.loads((run_folder(tmp_path) / "manifest.json").read_text("utf-8"))[
        "follower_urls"
    ]
    assert done.returncode == 1, done.stderr
    assert done.stdout.splitlines()[-1] == (
        f"Parity: follower2 at {second} differed from the leader after the trial "
        "(1 missing or different key: `key-1`)."
    )


def test_quick_sweep_has_every_k_from_one_run(tool, tmp_path):
    """A write waits as long as its links delay it, at each k; the load was sent once."""
    done = tool.run("sweep", "--quick", "--delay", "a=20:60,b=20:60,c=20:60", "--rate", "200",
                    "--warmup", "200ms", "--duration", "1s", "--seed", "5",
                    "--label", "my note", "--out", tmp_path)  # fmt: skip
    assert_told(done.returncode, tmp_path)
    assert "<b>my note</b>" in (tmp_path / "index.html").read_text("utf-8")
    assert "only k=0 was run" in " ".join(done.stdout.split())
    assert "Measuring 1 trial at k=0 will take" in done.stderr
    assert re.findall(r"\[.*\] k=\d", done.stderr) == ["[1/1] k=0"]
    assert len([*run_folder(tmp_path).glob("trials/*")]) == 1
    mean_ms = {row["k"]: row["response_ms"]["mean"] for row in rows_of(tmp_path)}
    assert mean_ms.keys() == {0, 1, 2, 3}
    assert [link["zone"] for link in rows_of(tmp_path)[0]["links"]] == ["a", "b", "c"]
    for k in (1, 2, 3):
        links_ms = QuorumWait(same_links(3, (20.0, 60.0)), k).mean_ms
        assert links_ms - 3 < mean_ms[k] - mean_ms[0]


@pytest.mark.alone
def test_sweep_to_its_end_leaves_a_complete_report(tool, tmp_path):
    """A sweep writes every documented output, and reports its results.

    With three trials, a cost of 50 ms stays significant despite one stall of the machine; with two
    it may not. The links are slow, so that a busy machine adds far less than the fifth of the
    response time that would invalidate a trial.
    """
    out = tmp_path / "out"
    done = tool.run("sweep", "--k", "1,3", "--followers", "3", "--delay", "500:600",
                    "--trials", "3", "--warmup", "200ms", "--duration", "1500ms", "--rate", "60",
                    "--seed", "5", "--locust-html", "--out", out)  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "(k=3) raises" in done.stdout
    run = run_folder(out)
    summary = json.loads((run / "summary.json").read_text("utf-8"))
    assert summary["verdict"] == "valid"
    assert summary["status"] == "complete"
    assert (summary["seed"], summary["followers"], summary["ack"]) == (5, 3, "memory")
    assert [cell["k"] for cell in summary["cells"]] == [1, 3]
    theory_ms = {1: 525, 3: 575}  # the first and the last of three in 500:600
    for cell in summary["cells"]:
        assert cell["stamp"] == "ok", cell
        assert cell["parity"] == "match"
        assert cell["errors"] == {}
        assert cell["trials"] == 3
        assert cell["samples"] == 270
        assert cell["theory_ms"]["mean"] == pytest.approx(theory_ms[cell["k"]])
        assert abs(cell["response_ms"]["mean"] - cell["theory_ms"]["mean"]) < 20
        assert cell["response_ms"]["ci95"]["p50"] is not None
    for name in (
        "manifest.json", "trials.jsonl", "timeline.csv", "report.html", "report.md",
        "quorum_vs_latency.png", "quorum_vs_latency.svg", "response_k1.hgrm", "response_k3.hgrm",
        "nodes/leader.log", "nodes/follower3.log", "trials/block0-k1-memory/locust.html",
        "trials/block1-k3-memory/locust_stats.csv",
    ):  # fmt: skip
        assert (run / name).stat().st_size > 0, name
    assert_no_external_reference((run / "report.html").read_text("utf-8"))
    assert (out / "latest").resolve() == run.resolve()
    assert (out / "quorum_vs_latency.png").read_bytes()[:4] == b"\x89PNG"
    perf = json.loads((out / "perf_summary.json").read_text("utf-8"))
    assert [result["quorum"] for result in perf["results"]] == [1, 3]
    for result, cell in zip(perf["results"], summary["cells"], strict=True):
        assert result["avg_latency_ms"] == pytest.approx(cell["response_ms"]["mean"], rel=0.01)
    assert [entry["status"] for entry in perf["parity"]] == ["match"] * 3
    tool.assert_nothing_left()

    before = (run / "summary.json").read_bytes()
    (run / "report.html").unlink()
    assert tool.run("report", run).returncode == 0
    assert (run / "report.html").is_file()
    assert (run / "summary.json").read_bytes() == before


@pytest.mark.parametrize("model", ["independent", "fifo"])
def test_sweep_of_a_delay_model_is_close_to_its_own_prediction(tool, tmp_path, model):
    """k=1 of 5 waits 33 ms if entries can overtake each other, and 95 ms if they arrive in order.

    The median is closer to its own model's prediction than to the other's, even on a busy machine.
    """
    out = tmp_path / "out"
    done = tool.run("sweep", "--k", "1", "--delay", "0:200", "--delay-model", model, "--rate", "50",
                    "--trials", "1", "--warmup", "300ms", "--duration", "3",
                    "--out", out)  # fmt: skip
    assert_told(done.returncode, out)
    [row] = rows_of(out)
    assert (row["delay_model"], row["delay_ms"]) == (model, [0, 200])
    waits = {
        "independent": QuorumWait(same_links(5, (0.0, 200.0)), 1),
        "fifo": QuorumWait(same_links(5, (0.0, 200.0)), 1, 1_000 / 50),
    }
    [cell] = json.loads((run_folder(out) / "summary.json").read_text("utf-8"))["cells"]
    assert cell["theory_ms"]["mean"] == pytest.approx(waits[model].mean_ms)
    medians_ms = {name: wait.percentiles_ms([50])[0] for name, wait in waits.items()}
    measured_ms = row["response_ms"]["p50"]
    nearest = min(medians_ms, key=lambda name: abs(medians_ms[name] - measured_ms))
    assert nearest == model, (measured_ms, medians_ms)
    manifest = json.loads((run_folder(out) / "manifest.json").read_text("utf-8"))
    assert manifest["scenario"]["delay_model"] == manifest["delay_model"] == model
    assert ("(FIFO)" in (run_folder(out) / "report.md").read_text("utf-8")) == (model == "fifo")


def test_sweep_interrupted_halfway_leaves_a_report_and_no_process(tool, tmp_path):
    """When interrupted during a trial, a sweep stops its nodes and load, and reports partial
    results.
    """
    out = tmp_path / "out"
    arguments = ("sweep", "--k", "0-3", "--followers", "3", *SHORT, "--out", out)
    with tool.started(*arguments) as process:
        wait_rows(out, 1)
        wait_until(tool.load, "the next trial is under way", 90)
        process.terminate()
        process.terminate()  # an impatient user, or nox
        output, _ = process.communicate(timeout=30)
    assert process.returncode == 143, output
    assert f"quorumeter sweep --resume {run_folder(out)}" in output
    tool.assert_nothing_left()
    run = run_folder(out)
    summary = json.loads((run / "summary.json").read_text("utf-8"))
    assert summary["status"] == "interrupted"
    assert 1 <= summary["trials_done"] == len(rows_of(out)) < summary["planned_trials"] == 4
    assert "interrupted" in (run / "report.html").read_text("utf-8").lower()


def cores_of(running):
    """The cores of those processes that have not exited since they were listed."""
    cores = set()
    for process in running:
        with contextlib.suppress(psutil.NoSuchProcess):
            cores.update(process.cpu_affinity())
    return cores


def test_sweep_that_was_stopped_is_finished_by_resume(tool, tmp_path):
    """Only what is missing is measured, in the order and with the seeds of the first plan."""
    out = tmp_path / "out"
    arguments = ("sweep", "--k", "0-1", "--followers", "2", *SHORT, *PIN, "--out", out)
    with tool.started(*arguments) as process:
        wait_rows(out, 1)
        wait_until(tool.load, "the next trial is under way", 90)
        if PIN:
            load_cores = wait_until(lambda: cores_of(tool.load()), "Locust runs")
            assert load_cores.isdisjoint(tool.node("leader").cpu_affinity())
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=30)
    first = rows_of(out)
    done = tool.run("sweep", "--resume", run_folder(out))
    assert_told(done.returncode, out)
    rows = rows_of(out)
    assert rows[: len(first)] == first
    assert sorted(row["k"] for row in rows) == [0, 1]
    assert len({row["seed"] for row in rows}) == 1
    summary = json.loads((run_folder(out) / "summary.json").read_text("utf-8"))
    assert (summary["status"], summary["missing"]) == ("complete", None)
    assert tool.run("sweep", "--resume", run_folder(out), "--trials", "2").returncode == 64
    tool.assert_nothing_left()


def test_sweep_whose_parent_is_killed_ends_by_itself(tool, tmp_path):
    """If the shell or nox that runs a sweep is killed, no process is left behind."""
    out = tmp_path / "out"
    sweep = tool.command("sweep", "--k", "0-2", "--followers", "2", *SHORT, "--out", out)
    parent = Tool(tmp_path, tool.mark)
    script = f"import subprocess, sys; sys.exit(subprocess.call({sweep!r}))"
    parent.command = lambda *_: [sweep[0], "-c", script]
    with parent.started() as process:
        wait_rows(out, 1)
        process.kill()
        process.wait(timeout=10)
        wait_until(lambda: not tool.processes(), "all has ended", 20)
    assert (
        json.loads((run_folder(out) / "summary.json").read_text("utf-8"))["status"] == "interrupted"
    )


def test_follower_killed_and_restarted_in_mid_sweep_does_not_end_it(tool, tmp_path, make_cluster):
    """A sweep continues while a follower is temporarily down, and the replicas match in the end."""
    cluster = make_cluster(3, 2)
    cluster.wait_connected()
    out = tmp_path / "out"
    # Long enough for the follower's new process to be there when its trial ends.
    arguments = ("sweep", "--attach", cluster.leader.url, "--k", "1", "--trials", "3", "--yes",
                 "--warmup", "200ms", "--duration", "5s", "--rate", "50", "--out", out)  # fmt: skip
    with tool.started(*arguments) as process:
        wait_rows(out, 1)
        wait_until(tool.load, "the second trial is under way")
        cluster.followers[0].kill()
        cluster.start("follower1")
        output, _ = process.communicate(timeout=60)
    assert_told(process.returncode, out)
    rows = rows_of(out)
    assert len(rows) == 3, output
    # Where all cores are in use the follower may not be back when its trial ends.
    statuses = [row["parity"]["status"] for row in rows]
    assert "mismatch" not in statuses
    assert statuses[-1] == "match"
    assert rows[0]["errors"] == rows[2]["errors"] == {}


@pytest.mark.alone
def test_leader_frozen_for_a_second_shows_in_response_time(tool, tmp_path):
    """A stall of the store shows in the response-time p99, and the status stays ok.

    The uncorrected p99 needs 1,000 requests for which a waiting client was free. The number of
    those clients follows from the first 30 responses, so a random delay would leave that to chance.
    The rate is low, so that a part of one core is enough for the nodes and the load generator.
    """
    out = tmp_path / "out"
    arguments = ("sweep", "--k", "1", "--followers", "2", "--delay", "50", "--trials", "1",
                 "--warmup", "500ms", "--duration", "15s", "--rate", "100")  # fmt: skip
    with tool.started(*arguments, "--out", out) as process:
        leader = tool.node("leader")
        timeline = wait_until(lambda: list(out.glob("*/*/trials/block*/timeline-0.csv")), "load")
        wait_until(lambda: len(timeline[0].read_text("utf-8").splitlines()) > 1, "it is warm")
        leader.suspend()
        with pytest.raises(Exception, match="timed out"):
            process.wait(timeout=1.0)  # a second of frozen time, while the sweep runs on
        leader.resume()
        output, _ = process.communicate(timeout=120)
    assert process.returncode == 0, output
    row = rows_of(out)[0]
    assert row["stamp"] == "ok"
    assert row["response_ms"]["p99"] > 700
    assert row["response_ms"]["max"] > 950
    assert row["samples"] == row["offered"] == 1_500
    # Closed-loop clients would each have reported one slow write among several hundred.
    assert row["uncorrected_ms"]["p99"] < 0.5 * row["response_ms"]["p99"]
    assert "uncorrected p99 (ms)" in (run_folder(out) / "report.html").read_text("utf-8")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports CPU contention")
def test_attached_sweep_measures_the_cpu_contention_of_local_nodes(tool, tmp_path, make_cluster):
    cluster = make_cluster(2, 2)
    cluster.wait_connected()
    done = tool.run("sweep", "--attach", cluster.leader.url, "--k", "1", "--trials", "1", "--yes",
                    "--warmup", "0", "--duration", "2s", "--rate", "20", "--no-locust-html",
                    "--out", tmp_path)  # fmt: skip
    assert_told(done.returncode, tmp_path)
    assert "Measuring 1 trial will take about " in done.stderr
    (row,) = rows_of(tmp_path)
    assert None not in (row["machine"]["leader_wait"], row["machine"]["followers_wait"])
    assert "unmeasured CPU contention" not in " ".join(done.stdout.split())


def test_attached_sweep_leaves_quorum_and_delays_as_they_were(tool, tmp_path, make_cluster):
    """A cluster that was there before is used, and left as it was found."""
    cluster = make_cluster(2, 2, MAX_DELAY_MS="7")
    cluster.wait_connected()
    for extra in ((), ("--delay", "0:3")):
        out = tmp_path / f"out{len(extra)}"
        done = tool.run("sweep", "--attach", cluster.leader.url, "--k", "1", *SHORT, *extra,
                        "--yes", "--out", out)  # fmt: skip
        assert_told(done.returncode, out)
        url = cluster.leader.url
        assert cluster.client.get(f"{url}/admin/quorum").json()["write_quorum"] == 2
        assert cluster.client.get(f"{url}/admin/delays").json()["max_delay_ms"] == 7
    assert rows_of(tmp_path / "out0")[0]["delay_ms"] == [0, 7]
    assert rows_of(tmp_path / "out2")[0]["delay_ms"] == [0, 3]


def test_no_command_changes_the_k_of_an_existing_store_unasked(tool, tmp_path, make_cluster):
    cluster = make_cluster(1, 1)
    cluster.wait_connected()
    url, out = cluster.leader.url, tmp_path / "out"
    refusals = [
        tool.run("sweep", "--attach", url, "--quick", "--out", out),
        tool.run("sweep", "--workload", "lab", "--out", out, SPAWN_CLUSTER="0", LEADER_URL=url),
        tool.run("saturate", "--attach", url, "--out", out),
        tool.run("web", "--attach", url, "--k", "0"),
    ]
    for refusal in refusals:
        assert (refusal.returncode, "Pass --yes" in refusal.stderr) == (64, True), refusal.stderr
    assert not out.exists()


def test_original_workload_honours_its_variables(tool, tmp_path, make_cluster):
    """The original's environment variables drive the seed workload, against a running cluster."""
    cluster = make_cluster(3, 1, MAX_DELAY_MS="20")
    cluster.wait_connected()
    done = tool.run(
        "sweep",
        "--workload",
        "seed",
        "--yes",
        SPAWN_CLUSTER="false",
        LEADER_URL=cluster.leader.url,
        FOLLOWER_URLS=",".join(node.url for node in cluster.followers),
        QUORUM_VALUES="1,3",
        TOTAL_WRITES="50",
        WRITE_CONCURRENCY="5",
        KEY_COUNT="4",
        REPORT_DIR=str(tmp_path / "seed"),
    )
    assert_told(done.returncode, tmp_path / "seed")
    rows = rows_of(tmp_path / "seed")
    assert sorted(row["k"] for row in rows) == [1, 3]
    assert [row["samples"] for row in rows] == [50, 50]
    # A trial that a busy machine has distorted is repeated.
    trials = len(rows) + len(rows_of(tmp_path / "seed", "set_aside.jsonl"))
    # And the changes of k, each with two updates of the run's record, and the removal of the keys.
    assert 50 * trials < cluster.links()["last_seq"] <= (50 + 10) * trials
    assert cluster.client.get(f"{cluster.leader.url}/dump").json() == {}
    assert {row["parity"]["key_count"] for row in rows} == {4}  # without the run's record
    perf = json.loads((tmp_path / "seed" / "perf_summary.json").read_text("utf-8"))
    assert perf["leader_url"] == cluster.leader.url
    assert [result["quorum"] for result in perf["results"]] == [1, 3]
    assert {entry["status"] for entry in perf["parity"]} == {"match"}


@contextlib.contextmanager
def throttled(tool):
    """The load generator runs for only 50 of every 300 ms, as under a container's CPU limit.

    Busy processes on its core would not do: on a fast machine, its share of the core is enough.
    """
    is_over = threading.Event()

    def throttle():
        while not is_over.wait(0.05):
            generators = tool.load()
            processes.freeze(generators)
            is_over.wait(0.25)
            for generator in generators:
                with contextlib.suppress(psutil.NoSuchProcess):
                    generator.resume()

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@pytest.mark.alone
@pytest.mark.skipif(sys.platform != "linux", reason="only there do forks have a name of their own")
def test_a_generator_that_gets_no_core_is_stamped(tool, tmp_path):
    """Requests that the load generator sent late say nothing about the store.

    The trial is repeated, and since that does not help, the problem is reported.
    """
    out = tmp_path / "out"
    sweep = ("sweep", "--k", "1", "--trials", "1", "--followers", "1", "--delay", "0:0",
             "--warmup", "100ms", "--duration", "1500ms", "--rate", "100", "--strict")  # fmt: skip
    with tool.started(*sweep, "--out", out) as process, throttled(tool):
        output, _ = process.communicate(timeout=120)
    (row,) = rows_of(out)
    assert row["attempt"] == 2
    assert process.returncode == 2, output
    (cell,) = json.loads((run_folder(out) / "summary.json").read_text("utf-8"))["cells"]
    assert cell["stamp"] == "generator-bound"
    assert row["reason_code"] in {"lag_share", "send_lag"}
    assert {cell[name]["p50"] for name in ("response_ms", "service_ms")} == {None}
