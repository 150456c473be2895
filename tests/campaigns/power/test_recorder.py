"""Replaying a recording produces the same files."""

import pytest

from tests.campaigns.power.disk import Cut, Disk


@pytest.fixture
def make_recorder():
    try:
        from tests.campaigns.power.recorder import Recorder  # noqa: PLC0415 - it loads libfuse
    except (ImportError, OSError) as error:
        pytest.skip(f"needs FUSE: {error}")
    return Recorder


def test_recording_made_again_leaves_the_same_folder(tmp_path, make_recorder):
    """Also one that began with files, and had some renamed, cut and removed."""
    (tmp_path / "start").mkdir()
    (tmp_path / "start" / "old").write_bytes(b"old")
    recorder = make_recorder(tmp_path / "trace", tmp_path / "start")
    recorder.mkdir("/store", 0o700)
    for name in ("a", "b", "c"):
        file = recorder.create(f"/store/{name}", 0o600)
        recorder.write("", b"some text", 0, file)
        recorder.write("", b"!", 12, file)
    recorder.truncate("/store/b", 4)
    recorder.rename("/store/a", "/store/c")
    recorder.unlink("/old")
    assert recorder.getattr("/store/b")["st_size"] == 4
    disk = Disk()
    for operation in recorder.done:
        disk.do(operation)
    disk.write(tmp_path / "again", Cut(disk.at))
    left = {path.name: path.read_bytes() for path in (tmp_path / "again" / "store").iterdir()}
    assert [path.name for path in (tmp_path / "again").iterdir()] == ["store"]
    assert left == {"b": b"some", "c": b"some text\0\0\0!"}
