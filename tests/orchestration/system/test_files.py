"""Files that are replaced as a whole."""

import os
from pathlib import Path

import pytest

from orchestration.system.files import replace_file


@pytest.mark.skipif(os.name == "nt", reason="Windows has no such permissions")
@pytest.mark.parametrize(("mask", "mode"), [(0o077, 0o600), (0o022, 0o644), (0o002, 0o664)])
def test_file_permissions_follow_the_umask(tmp_path, mask, mode):
    """The umask decides who may read a report, as of every other file."""
    before = os.umask(mask)
    try:
        replace_file(tmp_path / "summary.json", b"{}")
    finally:
        os.umask(before)
    assert (tmp_path / "summary.json").stat().st_mode & 0o777 == mode


def test_failed_write_leaves_the_old_file(tmp_path, monkeypatch):
    """A file that cannot be replaced stays intact, and no temporary file is left."""
    path = tmp_path / "summary.json"
    replace_file(path, b"old")

    def refuse(*_):
        raise OSError("no space left")

    monkeypatch.setattr(Path, "replace", refuse)
    with pytest.raises(OSError, match="no space"):
        replace_file(path, b"new")
    assert [p.name for p in tmp_path.iterdir()] == ["summary.json"]
    assert path.read_bytes() == b"old"


def test_file_that_another_program_reads_is_replaced_once_it_is_closed(tmp_path, windows):
    """Windows refuses until then; a virus scanner opens each new file for a moment."""
    path = tmp_path / "summary.json"
    replace_file(path, b"old")
    windows.open(path, closes_after=3)
    replace_file(path, b"new")
    assert path.read_bytes() == b"new"
