"""What the root of all runs shows of the last one, and what it leaves alone."""

import json
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestration.latency.sweep.report import RUN_TYPE as SWEEP
from orchestration.runs.lab_files import COPIED, copy_to_root
from orchestration.runs.latest import point_latest
from tests.features import make_link, refuse_links
from tests.orchestration.report import simulated

VOID = {"meta", "link", "img", "br", "hr"}


@pytest.fixture
def run_dir(tmp_path):
    """Return the folder of a complete simulated run below a root."""
    folder = tmp_path / "reports" / "writes" / "now"
    return simulated.write_run(folder, simulated.sweep())


@pytest.fixture
def links_allowed(tmp_path_factory):
    make_link(tmp_path_factory.mktemp("links") / "link", ".")


def make_runs(root, *names):
    """Folders that look like runs below a root."""
    runs = [root / "writes" / name for name in names]
    for run in runs:
        run.mkdir(parents=True)
        (run / "manifest.json").write_text(json.dumps({"run": run.name, "started_at": ""}))
    return runs


@pytest.mark.usefixtures("links_allowed")
def test_latest_is_a_relative_link_that_moves(tmp_path):
    """The link works after the root is moved, and each report replaces it, also a broken one."""
    root = tmp_path / "r"
    first, second = make_runs(root, "one", "two")
    assert point_latest(root, first) == ""
    shutil.rmtree(first)
    assert point_latest(root, second) == ""
    assert (root / "latest").readlink() == Path("writes/two")
    root.rename(tmp_path / "elsewhere")
    assert (tmp_path / "elsewhere" / "latest").is_dir()


@pytest.mark.usefixtures("links_allowed")
def test_latest_moves_where_a_link_to_a_folder_cannot_be_replaced(tmp_path, monkeypatch):
    """On Windows the second run would say that it could not become the latest."""
    replace = Path.replace

    def replace_on_windows(self, target):
        if target.is_dir():
            raise PermissionError(5, "Access is denied")
        return replace(self, target)

    monkeypatch.setattr(Path, "replace", replace_on_windows)
    monkeypatch.setattr("orchestration.runs.latest.sys", SimpleNamespace(platform="win32"))
    for run in make_runs(tmp_path, "one", "two"):
        assert point_latest(tmp_path, run) == ""
    assert (tmp_path / "latest").readlink() == Path("writes/two")


def test_latest_is_a_copy_where_links_are_refused(tmp_path, monkeypatch):
    """Without links the files are copied, over an earlier copy or link, and links come back."""
    runs = make_runs(tmp_path, "one", "two", "three", "four")
    latest = tmp_path / "latest"
    point_latest(tmp_path, runs[0])
    has_links = latest.is_symlink()
    with monkeypatch.context() as patched:
        refuse_links(patched)
        for run in runs[1:3]:
            assert point_latest(tmp_path, run) == ""
            assert not latest.is_symlink()
            assert json.loads((latest / "manifest.json").read_bytes())["run"] == run.name
    point_latest(tmp_path, runs[3])
    assert latest.is_symlink() == has_links
    assert json.loads((latest / "manifest.json").read_bytes())["run"] == "four"
    assert {path.name for path in tmp_path.iterdir()} == {"latest", "writes"}


@pytest.mark.parametrize("kind", ["folder", "file", "link", "empty", "inside"])
@pytest.mark.parametrize("has_links", [True, False])
def test_what_is_called_latest_and_was_not_made_here_stays(
    tmp_path, kind, *, has_links, monkeypatch
):
    """A user's folder, file or link of that name is left as it is, and a sentence says so."""
    root = tmp_path / "r"
    (run,) = make_runs(root, "one")
    latest, elsewhere = root / "latest", tmp_path / "elsewhere"
    (elsewhere / "thesis").mkdir(parents=True)
    (elsewhere / "thesis" / "manifest.json").write_text('{"name": "mine"}')
    if kind == "file":
        latest.write_text("mine")
    elif kind == "link":
        make_link(latest, elsewhere)
    elif kind == "inside":
        elsewhere.rename(root / "elsewhere")
        make_link(latest, Path("elsewhere/thesis"))
    elif kind == "empty":
        latest.mkdir()
    else:
        (elsewhere / "thesis").rename(latest)
    before = {path: path.is_dir() or path.read_bytes() for path in sorted(tmp_path.rglob("*"))}
    if not has_links:
        refuse_links(monkeypatch)
    assert str(latest) in point_latest(root, run)
    after = {path: path.is_dir() or path.read_bytes() for path in sorted(tmp_path.rglob("*"))}
    assert after == before


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize("name", COPIED)
@pytest.mark.parametrize("kind", ["file", "link", "broken link", "folder"])
def test_file_of_the_root_that_was_not_made_here_stays(run_dir, name, kind):
    """The original workload's own results have these names; a sentence says where ours are."""
    root = run_dir.parents[1]
    mine, target = root / "mine", root / name
    if kind == "file":
        target.write_text("mine")
    elif kind == "folder":
        (target / "thesis").mkdir(parents=True)
    else:
        make_link(target, mine)
        if kind == "link":
            mine.write_text("mine")
    SWEEP.write(run_dir)
    (refusal,) = copy_to_root(root, run_dir)
    assert str(target) in refusal
    assert str(run_dir / name) in refusal
    assert target.is_symlink() == ("link" in kind)
    assert target.is_dir() == (kind == "folder")
    if kind in {"file", "link"}:
        assert target.read_text("utf-8") == "mine"
    else:
        assert not mine.exists()


def test_files_of_an_earlier_run_in_the_root_are_replaced(run_dir):
    """The root shows the last run."""
    root = run_dir.parents[1]
    SWEEP.write(run_dir)
    copy_to_root(root, run_dir)
    later = simulated.write_run(run_dir.with_name("later"), simulated.sweep([0, 1]))
    SWEEP.write(later)
    assert copy_to_root(root, later) == []
    for name in COPIED:
        assert (root / name).read_bytes() == (later / name).read_bytes()
        assert (root / name).read_bytes() != (run_dir / name).read_bytes()


@pytest.mark.usefixtures("links_allowed")
def test_what_a_killed_run_left_is_not_in_the_way(tmp_path, monkeypatch):
    """In a container each run has the same pid: no name may be taken twice."""
    first, second = make_runs(tmp_path, "one", "two")
    with monkeypatch.context() as patched:
        patched.setattr(Path, "replace", lambda *_: (_ for _ in ()).throw(OSError(5, "killed")))
        assert "killed" in point_latest(tmp_path, first)
    assert point_latest(tmp_path, second) == ""
    assert (tmp_path / "latest").resolve() == second.resolve()


@pytest.mark.usefixtures("links_allowed")
def test_latest_moves_if_the_folder_of_the_scenario_is_a_link(tmp_path):
    """Its runs may be on a larger disk."""
    root, elsewhere = tmp_path / "r", tmp_path / "elsewhere"
    root.mkdir()
    elsewhere.mkdir()
    make_link(root / "writes", elsewhere)
    for run in make_runs(root, "one", "two"):
        assert point_latest(root, run) == ""
    assert json.loads((root / "latest" / "manifest.json").read_bytes())["run"] == "two"
