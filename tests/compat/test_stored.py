"""What the tool of a released version has stored is used by this one, whole.

``COMMIT`` has what that version's own commands wrote, without pages and charts: ``finished`` and
``stopped`` sweeps, a ``saturate`` run, a calibration with its runs (``calibrated``), what changed
between two of these (``compared``), and the note of a kept cluster. In that one the machine's name
was replaced, and process ids are filled in here. Since af77791e there are also runs on
PostgreSQL, and ``write_runs.py`` records everything.
"""

import compileall
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil
import pytest

from orchestration.analysis.stats import describe_ms, merge_histograms
from orchestration.cli.main import run
from orchestration.engines.kv.client import NodeClient
from orchestration.errors import ClusterError
from orchestration.failover.chaos import command as chaos
from orchestration.latency.records.run import read_run, response_histogram
from orchestration.system import processes
from orchestration.system.machine import machine, versions
from orchestration.system.network import free_ports
from tests.cluster.nodes import PROMOTION_TIMEOUT_S, clean_environment, python_path, wait_until
from tests.compat.summaries import assert_contains, kept_fields
from tests.orchestration.latency.sweep.unmeasured import measure_nothing

pytestmark = pytest.mark.usefixtures("no_charts")

HERE = Path(__file__).parent
VERSIONS = ("b25db94", "7f12491", "af77791e", "f160bd3e")
PORTS = ("28000", "28001", "28002")


@pytest.fixture(params=VERSIONS)
def stored(request, tmp_path):
    return Path(shutil.copytree(HERE / request.param, tmp_path / request.param))


def run_in(folder):
    (manifest,) = folder.glob("*/*/manifest.json")
    return manifest.parent


def printed(capsys, *words, code=0):
    """What a command prints as JSON."""
    assert run([*map(str, words), "--json"]) == code, capsys.readouterr().err
    return json.loads(capsys.readouterr().out)


# --- a kept cluster -------------------------------------------------------------------------------


def note_of(stored):
    """The note, with ports that are free here."""
    text = (stored / "cluster.json").read_text("utf-8")
    for old, new in zip(PORTS, free_ports(len(PORTS)), strict=True):
        text = text.replace(old, str(new))
    note: dict[str, Any] = json.loads(text)
    return note


def start(node, note, stored):
    """A node of that version, as its `up` started it, noted as it noted that."""
    host, port = node["url"].removeprefix("http://").split(":")
    role = "leader" if node["node_id"] == "leader" else "follower"
    variables = {"ROLE": role, "NODE_ID": node["node_id"], "HOST": host, "PORT": port}
    variables |= {"START_ID": "0123456789abcdef", "MIN_DELAY_MS": "0", "MAX_DELAY_MS": "5"}
    if role == "leader":
        variables |= {"FOLLOWER_URLS": ",".join(note["known_urls"]), "WRITE_QUORUM": "1"}
    variables |= node.get("variables", {})
    child = subprocess.Popen(
        [sys.executable, "-m", "kv_app"],
        env=clean_environment(**variables, PYTHONPATH=python_path(stored)),
        cwd=stored,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    if note["schema"] == 1:
        node["process"] = {
            "pid": child.pid,
            "create_time": psutil.Process(child.pid).create_time(),
        }
    else:
        node["process"] = {"pid": child.pid, "started": processes.mark(child.pid).started}
    return child


@pytest.fixture
def kept(stored, tmp_path, monkeypatch):
    """A cluster that runs, and its note."""
    note = note_of(stored)
    # Unpacked and compiled once, three nodes start sooner than from the zip.
    shutil.unpack_archive(stored / "kv_app.zip", stored)
    compileall.compile_dir(stored / "kv_app", quiet=1)
    children = [start(node, note, stored) for node in note["nodes"]]
    if "place" in note:
        here = processes.here()
        note["place"] = {"host": here.host, "boot": here.boot, "pids": here.pids}
    state = tmp_path / "state"
    state.mkdir()
    (state / "cluster.json").write_text(json.dumps(note))
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(state))

    def is_ready():
        try:
            control.check_ready(note["nodes"][0]["url"])
        except ClusterError:
            return False
        return all(link.is_connected for link in control.positions(note["nodes"][0]["url"]).links)

    try:
        with NodeClient() as control:
            wait_until(is_ready, "the cluster is ready", 60)  # all nodes have yet to start
        yield children
    finally:
        for child in children:
            child.kill()
            child.wait()


@pytest.mark.extended  # it starts nodes of that version
@pytest.mark.parametrize("stored", VERSIONS[1:], indirect=True)
def test_a_kept_cluster_goes_on(kept, capsys):
    """It is found, compared, led by another node after a loss, and ended."""
    reported = printed(capsys, "status")
    assert [node["node_id"] for node in reported["nodes"]] == ["leader", "follower1", "follower2"]
    assert printed(capsys, "parity")["status"] == "match"
    assert run(["up"]) == 2
    assert "A background cluster is already running" in capsys.readouterr().err
    assert run(["node", "kill", "leader"]) == 0
    assert kept[0].poll() is not None
    capsys.readouterr()

    def fail_over():
        """A node on a busy machine can miss the deadline of a promotion, which is then refused."""
        code = run(["failover", "--yes", "--json"])
        out, err = capsys.readouterr()
        assert code == 0 or "electors have to answer" in err, err
        return json.loads(out) if code == 0 else None

    answer = wait_until(fail_over, "a follower is promoted", PROMOTION_TIMEOUT_S)
    assert answer["promotion"]["write_problem"] == ""
    assert run(["down"]) == 0
    assert "Stopped 2 of 3 nodes" in capsys.readouterr().out
    assert all(child.poll() is not None for child in kept)


@pytest.mark.extended  # it starts nodes of that version
@pytest.mark.parametrize("stored", VERSIONS[:1], indirect=True)
def test_a_kept_cluster_of_the_first_version_is_stopped(kept, capsys):
    """Its nodes lack what the other commands need."""
    assert run(["down"]) == 0
    assert "Stopped 3 of 3 nodes" in capsys.readouterr().out
    assert all(child.poll() is not None for child in kept)


def test_a_kept_cluster_that_is_gone_is_forgotten(stored, tmp_path, monkeypatch, capsys):
    """As after a restart of the machine; who has a node's process id now is left alone."""
    note = note_of(stored)
    for node in note["nodes"]:
        node["process"]["pid"] = os.getpid()
    (tmp_path / "cluster.json").write_text(json.dumps(note))
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))
    if "place" in note:
        note["place"]["host"] = processes.here().host
        (tmp_path / "cluster.json").write_text(json.dumps(note))
    assert run(["down"]) == 0
    assert "Stopped 0 of 3 nodes; 3 had already exited." in capsys.readouterr().out
    assert not (tmp_path / "cluster.json").exists()


# --- runs -----------------------------------------------------------------------------------------


def assert_keeps_latency(old, new, folder):
    """Released versions averaged the trials' percentiles, which are now those of all requests."""
    rows = [row for row in read_run(folder).rows if row.k == old["k"]]
    merged = describe_ms(merge_histograms(response_histogram(r.operations["write"]) for r in rows))
    for name in merged:
        if (value := old["response_ms"][name]) is not None:
            expected = value if name in {"mean", "max"} else merged[name]
            assert new["response_ms"][name] == pytest.approx(expected), name


def test_a_report_keeps_what_a_sweep_has_found(stored, capsys):
    """Each figure of the main k, and the result of its threshold."""
    folder = run_in(stored / "finished")
    before = json.loads((folder / "summary.json").read_text("utf-8"))
    reported = printed(capsys, "report", folder)
    # One version has "unknown", because it did not accept an upper bound at k=0.
    assert [threshold["status"] for threshold in reported["thresholds"]] == ["passed"]
    old, new = before["cells"][-1], reported["cells"][-1]
    assert_keeps_latency(old, new, folder)
    is_first = before["schema"] == 1
    assert any("today p99 takes 1,000" in note for note in new["notes"]) == is_first


@pytest.mark.parametrize(
    ("name", "file", "results"),
    [("shop", "summary.json", "cells"), ("shop-saturate", "saturation.json", "results")],
)
@pytest.mark.parametrize("version", ["e9b54c1c", "9aa7a834", "f160bd3e"])
def test_a_report_keeps_the_results_of_an_application(
    version, name, file, results, tmp_path, capsys
):
    shutil.unpack_archive(HERE / version / f"{name}.zip", tmp_path / name)
    old = json.loads((tmp_path / name / file).read_bytes())
    new = printed(capsys, "report", tmp_path / name)
    assert new.keys() >= old.keys()
    assert new["verdict"] == old["verdict"]
    assert_contains(new[results], old[results], rel=1e-6)


def test_a_report_keeps_what_a_search_has_found(stored, capsys):
    """The rate that each k sustains."""
    folder = run_in(stored / "saturate")
    before = json.loads((folder / "saturation.json").read_text("utf-8"))
    reported = printed(capsys, "report", folder)
    assert reported["sentence"] == reported["headline"]
    for old, new in zip(before["results"], reported["results"], strict=True):
        for name in ("found", "rate", "confirmed", "next_rate", "trials"):
            assert new[name] == old[name], name


@pytest.mark.parametrize("name", ["postgres", "attached", "chaos"])
@pytest.mark.parametrize("version", ["af77791e", "f160bd3e"])
def test_a_report_keeps_what_was_measured_on_postgres(version, name, tmp_path, capsys):
    folder = Path(shutil.copytree(run_in(HERE / version / name), tmp_path / name))
    before = json.loads((folder / "summary.json").read_text("utf-8"))
    run(["report", str(folder), "--json"])
    after = json.loads(capsys.readouterr().out)
    assert before.keys() <= after.keys()
    rows, measured = "cells", ("k", "samples", "parity")
    if name == "chaos":
        rows, measured = "goods", ("k", "faults", "losing", "acknowledged", "lost", "history")
    for old, new in zip(before[rows], after[rows], strict=True):
        assert kept_fields(old) <= new.keys()
        assert [new[field] for field in measured] == [old[field] for field in measured]
        if name != "chaos":
            assert_keeps_latency(old, new, folder)
            old_cost, new_cost = (
                cell["cost_ms"] and cell["cost_ms"]["mean"] for cell in (old, new)
            )
            assert new_cost == pytest.approx(old_cost)


def test_old_chaos_run_gets_the_forced_promotions_and_blocked_writes_that_it_missed(
    tmp_path, capsys
):
    folder = Path(shutil.copytree(run_in(HERE / "af77791e" / "chaos"), tmp_path / "chaos"))
    at_0, at_1 = printed(capsys, "report", folder, code=1)["goods"]
    assert (at_0["forced"], at_1["forced"], at_1["outages"]["crash"]["blocked"]) == (2, 0, 0)
    manifest = json.loads((folder / "manifest.json").read_text("utf-8"))
    manifest["plan"]["followers"] = 1
    (folder / "manifest.json").write_text(json.dumps(manifest))
    assert printed(capsys, "report", folder, code=1)["goods"][1]["outages"]["crash"]["blocked"] == 1


def here_and_now(folder):
    """As if a run had been measured on this machine, with this Python."""
    path = folder / "manifest.json"
    manifest = json.loads(path.read_text("utf-8"))
    for part, now in (("machine", machine()), ("versions", versions())):
        recorded = manifest[part].keys() - {"quorumeter"}
        manifest[part] |= {name: now[name] for name in recorded & now.keys()}
    path.write_text(json.dumps(manifest))


def test_a_chaos_run_is_resumed_with_its_plan(tmp_path, monkeypatch):
    folder = shutil.copytree(run_in(HERE / "af77791e" / "chaos"), tmp_path / "chaos" / "old")
    here_and_now(folder)
    before = json.loads((folder / "manifest.json").read_text("utf-8"))
    started = []
    monkeypatch.setattr(chaos, "check_engine", lambda _: None)
    monkeypatch.setattr(
        chaos, "_run_on_cluster", lambda cluster_run, *_: started.append(cluster_run)
    )
    assert run(["chaos", "--resume", str(folder), "--kills", "1", "--quiet"]) == 1
    specs = {cluster_run.plan.cluster for cluster_run in started}
    assert [(spec.engine, spec.ack, spec.delay_ms) for spec in specs] == [
        ("postgres", "fsync", (1, 3))
    ]
    after = json.loads((folder / "manifest.json").read_text("utf-8"))
    assert after["plan"] == before["plan"] | {"kills": 1}
    assert before.keys() <= after.keys()


def test_a_stopped_sweep_is_finished_or_says_why_not(stored, monkeypatch, capsys):
    """The first version's load generator measured other times: its trials mix with no others."""
    folder = run_in(stored / "stopped")
    here_and_now(folder)
    if stored.name == "b25db94":
        assert run(["sweep", "--resume", str(folder)]) == 64
        assert "begin a new sweep" in capsys.readouterr().err
        return
    measured = measure_nothing(monkeypatch)
    has_busy_trial = stored.name == "7f12491"
    reported = printed(capsys, "sweep", "--resume", folder, code=2 if has_busy_trial else 0)
    assert measured == [(2, 1)]
    assert (reported["status"], reported["trials_done"]) == ("complete", 3)


@pytest.mark.parametrize("has_runs", [True, False])
def test_a_noise_floor_is_used(stored, capsys, *, has_runs):
    """Though its runs may be gone."""
    root = stored / "calibrated"
    base, new = sorted(path.parent for path in root.glob("calibration/*/*/manifest.json"))
    if not has_runs:
        runs = shutil.move(root / "calibration", stored / "elsewhere")
        base, new = (Path(runs) / path.relative_to(root / "calibration") for path in (base, new))
    comparison = printed(capsys, "compare", base, new, "--noise", root / "noise_floor.json")
    (cell,) = comparison["cells"]
    sources = {name: figure["floor_source"] for name, figure in cell["figures"].items()}
    assert sources["mean"] == "calibrated"
    assert "assumed" not in sources.values()
    expected = json.loads((stored / "compared" / "comparison.json").read_text("utf-8"))
    words = {figure["verdict"] for figure in expected["cells"][0]["figures"].values()}
    assert words <= {"no change", "within noise", "unclear", "unknown"}


# --- files for programs ---------------------------------------------------------------------------


def test_no_change_is_not_claimed_without_a_margin_that_is_met(stored, capsys):
    """b25db94 and af77791e claimed it for any interval within the noise, which was wrong."""
    folder = run_in(stored / "finished")
    (cell, *_) = printed(capsys, "compare", folder, folder)["cells"][::-1]
    assert cell["figures"]["mean"]["verdict"] == "within noise"
    assert cell["figures"]["mean"]["finding"] == "within noise"
    (cell, *_) = printed(capsys, "compare", folder, folder, "--margin", "0.1%")["cells"][::-1]
    assert cell["figures"]["mean"]["verdict"] == "within noise"
