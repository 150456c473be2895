"""A run that has lost the end of a file is inconclusive, and an intact one is not called so."""

import gzip
import json
import shutil
import zipfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.cli.main import run as run_command
from orchestration.errors import ExitCode
from orchestration.latency.sweep.command import open_run
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.run_types import run_type_of
from orchestration.runs.truncation import LENGTHS_FIELD, find_truncated, record_lengths
from orchestration.system.machine import machine
from tests.orchestration.report import simulated

pytestmark = pytest.mark.usefixtures("no_charts")

PROJECT = Path(__file__).parents[3]
COMPAT = PROJECT / "tests" / "compat"
EXAMPLES = PROJECT / "reports" / "example"
RUNS = {
    "sweep": EXAMPLES / "shop",
    "saturate": EXAMPLES / "shop-saturate",
    "chaos": PROJECT / "tests" / "orchestration" / "across_tools" / "recorded" / "chaos-50",
    "drill": EXAMPLES / "drill",
    "rehearsal": COMPAT / "f160bd3e" / "rehearsal.zip",
}
RECORDS = [
    ("sweep", "trials.jsonl"),
    ("sweep", "timeline.csv"),
    ("saturate", "trials.jsonl"),
    ("chaos", "rounds.jsonl"),
    ("chaos", "parts.jsonl"),
    ("drill", "history.jsonl"),
    ("drill", "events.jsonl"),
    ("drill", "application/requests.jsonl"),
    ("rehearsal", "faults/crash/history.jsonl"),
    ("rehearsal", "faults/crash/events.jsonl"),
    ("rehearsal", "faults/crash/application/requests.jsonl"),
    ("rehearsal", "faults/crash/fault.json"),
]


def copy_of(source, folder):
    if source.suffix != ".zip":
        return shutil.copytree(source, folder)
    with zipfile.ZipFile(source) as archive:
        archive.extractall(folder)
    return folder


def stored_run(kind, root):
    """Return a copy of a run. A rehearsal keeps only one fault, which saves time."""
    folder = copy_of(RUNS[kind], root / kind / "run")
    if kind == "rehearsal":
        run = ActiveRun.load(folder)
        run.record(plan=run.manifest["plan"] | {"faults": ["crash"]})
    return folder


def cut(path, where="line's end"):
    lines = path.read_bytes().splitlines(keepends=True)
    half = len(lines) // 2
    kept = {"start": [], "line's end": lines[:half], "middle": [*lines[:half], lines[half][:9]]}
    path.write_bytes(b"".join(kept[where]))


def truncated_in(folder):
    run_type = run_type_of(folder)
    return list(run_type.truncated(run_type.read(folder)))


def test_no_stored_run_of_any_release_is_truncated(tmp_path):
    for number, archive in enumerate(COMPAT.glob("*/*.zip")):
        if archive.stem not in {"data", "kv_app"}:
            copy_of(archive, tmp_path / str(number))
    roots = (tmp_path, EXAMPLES, PROJECT / "tests")
    folders = [path.parent for root in roots for path in root.rglob("manifest.json")]
    assert len(folders) > 80
    assert [folder for folder in folders if truncated_in(folder)] == []


@pytest.mark.parametrize(("kind", "name"), RECORDS)
@pytest.mark.parametrize("where", ["start", "middle", "line's end"])
def test_truncated_run_is_inconclusive_and_passes_nothing(tmp_path, capsys, kind, name, where):
    folder = stored_run(kind, tmp_path)
    cut(folder / name, where)
    assert run_command(["report", "--json", str(folder)]) == ExitCode.UNKNOWN
    results = capsys.readouterr().out
    assert '"passed"' not in results
    assert json.loads(results)["verdict"] == "unknown"
    assert f"{name} is truncated" in " ".join((folder / "summary.md").read_text("utf-8").split())
    assert truncated_in(folder) == [name]  # the new report has not removed the evidence


@pytest.mark.parametrize(("kind", "name"), dict(reversed(RECORDS)).items())
def test_no_command_builds_on_a_truncated_run(tmp_path, capsys, kind, name):
    folder = stored_run(kind, tmp_path)
    cut(folder / name)
    commands = [["advise", str(folder)], ["compare", str(folder), str(folder)]]
    if kind in {"chaos", "saturate"}:
        commands.pop()  # they are never compared
    if kind == "chaos":
        commands.append(["chaos", "--resume", str(folder)])
    for command in commands:
        assert run_command(command) == ExitCode.UNKNOWN
        assert f"{name} is truncated" in " ".join(capsys.readouterr().err.split())
    assert run_command(["advise", str(tmp_path)]) == ExitCode.USAGE
    if kind in {"sweep", "drill"}:  # without one of these, no other run is read
        assert f"{name} is truncated" in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("name", ["rounds.jsonl", "parts.jsonl"])
def test_lost_write_that_is_still_visible_keeps_its_exit_code(tmp_path, name):
    folder = copy_of(EXAMPLES / "chaos", tmp_path / "run")
    cut(folder / name, "start" if name == "parts.jsonl" else "middle")
    assert run_command(["report", str(folder)]) == ExitCode.VIOLATED


def test_comparison_of_engines_names_a_truncated_sweep(tmp_path, capsys):
    folder = stored_run("sweep", tmp_path)
    cut(folder / "trials.jsonl")
    assert run_command(["compare-engines", str(folder), "--out", str(tmp_path)]) == ExitCode.UNKNOWN
    assert "truncated" in capsys.readouterr().err


def test_sweep_resumes_the_trials_that_it_has_lost(tmp_path):
    folder = copy_of(EXAMPLES / "lab", tmp_path / "seed" / "run")
    ActiveRun.load(folder).record(versions={}, machine={"machine_id": machine()["machine_id"]})
    cut(folder / "trials.jsonl", "middle")
    assert len(open_run(folder).done) == 2


def test_truncation_withholds_the_pass_of_a_threshold(tmp_path, capsys):
    scenario = {"workload": "writes", "thresholds": ["mean<900ms"]}
    folder = simulated.write_run(tmp_path, simulated.sweep(), scenario=scenario)
    assert run_command(["report", "--json", str(folder)]) == ExitCode.OK
    assert '"passed"' in capsys.readouterr().out
    cut(folder / "trials.jsonl")
    assert run_command(["report", "--json", str(folder)]) == ExitCode.UNKNOWN
    assert '"passed"' not in capsys.readouterr().out


def test_estimate_with_a_truncated_manifest_is_inconclusive(tmp_path, capsys):
    folder = copy_of(EXAMPLES / "estimate", tmp_path / "run")
    cut(folder / "manifest.json")
    assert run_command(["report", str(folder)]) == ExitCode.UNKNOWN
    assert "truncated" in capsys.readouterr().err


def test_run_records_its_lengths_so_that_a_single_missing_line_is_noticed(tmp_path):
    folder = stored_run("drill", tmp_path)
    ActiveRun.load(folder).execute(lambda: None)
    assert truncated_in(folder) == []
    log = folder / "application" / "requests.jsonl"
    log.write_bytes(b"".join(log.read_bytes().splitlines(keepends=True)[:-1]))
    assert truncated_in(folder) == ["application/requests.jsonl"]


@given(records=st.integers(1, 5), lost_bytes=st.integers(0, 60), is_crlf=st.booleans())
def test_file_is_truncated_if_and_only_if_it_lost_part_of_a_record(
    tmp_path_factory, records, lost_bytes, is_crlf
):
    folder = tmp_path_factory.mktemp("run")
    content = b'{"a": {"b": 1}}\n' * records
    (folder / "trials.jsonl").write_bytes(content)
    manifest = {"status": "interrupted", LENGTHS_FIELD: record_lengths(folder)}
    kept = content[: max(len(content) - lost_bytes, 0)]
    (folder / "trials.jsonl").write_bytes(kept.replace(b"\n", b"\r\n") if is_crlf else kept)
    assert bool(find_truncated(folder, manifest)) is (lost_bytes > 1)
    assert find_truncated(folder, manifest | {"status": "running"}) == []


@pytest.mark.parametrize("has_lengths", [True, False])
def test_history_may_be_deleted_but_not_truncated(tmp_path, has_lengths):
    history = tmp_path / "histories" / "k1-0.jsonl.gz"
    history.parent.mkdir()
    history.write_bytes(gzip.compress(b"{}\n" * 100))
    manifest = {LENGTHS_FIELD: record_lengths(tmp_path)} if has_lengths else {}
    assert find_truncated(tmp_path, manifest) == []
    history.write_bytes(history.read_bytes()[:-9])
    assert find_truncated(tmp_path, manifest) == ["histories/k1-0.jsonl.gz"]
    history.unlink()
    assert find_truncated(tmp_path, manifest) == []
