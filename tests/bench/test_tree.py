"""Two checkouts of the project beside each other."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.bench import tree


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A repository whose first commit has no store, and whose second one has."""
    root = tmp_path / "project"
    for path in (*tree.NEEDED, Path("kv_app/__init__.py"), Path("notes.txt")):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text("print('committed')\n" if path.name == "__main__.py" else "")
    git = ["git", "-C", str(root), "-c", "user.name=t", "-c", "user.email=t@example.org"]
    subprocess.run([*git, "init", "-q"], check=True)
    for what in ("notes.txt", "."):
        subprocess.run([*git, "add", what], check=True)
        subprocess.run([*git, "commit", "-qm", what], check=True)
    monkeypatch.setattr(tree, "ROOT", root)
    return root


def test_revision_runs_its_own_code(checkout, tmp_path):
    """What is changed since then is this tree's only."""
    (checkout / "kv_app/__main__.py").write_text("print('changed')\n")
    (tmp_path / "old").mkdir()
    trees = tree.check_out("HEAD", tmp_path / "old"), tree.this_tree()
    said = [
        subprocess.run(
            [sys.executable, "-m", "kv_app"],
            env=each.environment(),
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=True,
            timeout=30,
        ).stdout.strip()
        for each in trees
    ]
    assert said == ["committed", "changed"]
    assert trees[0].name.startswith("HEAD (")
    assert trees[1].name == "Working tree (modified)"


@pytest.mark.usefixtures("checkout")
@pytest.mark.parametrize("revision", ["nosuch", "--output=x", "HEAD~9", ""])
def test_revision_that_is_none_is_refused(revision):
    """In a sentence, before anything starts."""
    with pytest.raises(SystemExit, match="There is no commit"):
        tree.find_commit(revision)


@pytest.mark.usefixtures("checkout")
def test_revision_without_a_store_is_refused(tmp_path):
    """The error says what the revision is missing."""
    (tmp_path / "old").mkdir()
    with pytest.raises(SystemExit, match=r"does not contain kv_app/__main__\.py"):
        tree.check_out("HEAD~1", tmp_path / "old")
