"""A deployment's password is in no command line, no file, and nothing that is printed."""

import os
import sys
import threading
from pathlib import Path

import pytest

from orchestration.engines.postgres.local import PostgresCluster
from tests.cluster.tool import Tool, assert_told
from tests.orchestration.clusters import cluster_of

SECRET = "hush-4711-hush"


@pytest.fixture(scope="module")
def url(tmp_path_factory, require_server):
    """A deployment that asks for the password."""
    require_server("postgres")
    folder = tmp_path_factory.mktemp("theirs")
    options = {
        "followers": 1,
        "log_dir": folder / "nodes",
        "data_dir": folder / "data",
        "ack": "memory",
        "secret": SECRET,
    }
    cluster = cluster_of("postgres", **options)
    assert isinstance(cluster, PostgresCluster)
    try:
        cluster.start()
        cluster._ask(cluster.leader_url, "DROP SCHEMA quorumeter CASCADE")
        yield cluster.leader_url
    finally:
        cluster.stop()


class CommandLines:
    """All command lines that there were for as long as the block lasted."""

    def __enter__(self):
        self._found: set[bytes] = set()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._look, daemon=True)
        self._thread.start()
        return self._found

    def _look(self):
        while not self._is_over.wait(0.05):
            for path in Path("/proc").glob("[0-9]*/cmdline"):
                try:
                    self._found.add(path.read_bytes())
                except OSError:
                    continue  # it has exited

    def __exit__(self, *_):
        self._is_over.set()
        self._thread.join()


SHORT = ("--k", "0,1", "--warmup", "0s", "--duration", "1s", "--yes")
COMMANDS = {
    "sweep": (("sweep", *SHORT, "--trials", "1"), None),
    "refused": (("sweep", "--k", "7", "--yes"), 64),
    "dry-run": (("sweep", "--dry-run"), 0),
}


@pytest.mark.skipif(sys.platform != "linux", reason="command lines are read from /proc")
@pytest.mark.parametrize(("arguments", "exit_code"), COMMANDS.values(), ids=COMMANDS)
def test_password_is_nowhere_to_be_read(url, arguments, exit_code, tmp_path):
    """Neither on any command line of the machine, nor in what is printed or written."""
    tool = Tool(tmp_path / "home")
    with CommandLines() as lines:
        done = tool.run(
            *arguments, "--attach", url, "--out", tmp_path / "out", QUORUMETER_PASSWORD=SECRET
        )
    if exit_code is None:
        assert_told(done.returncode, tmp_path / "out")
    else:
        assert done.returncode == exit_code, done.stderr
    assert any(b"orchestration" in line for line in lines)
    assert not [line for line in lines if SECRET.encode() in line]
    assert SECRET not in done.stdout + done.stderr
    written = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert not [path for path in written if SECRET.encode() in path.read_bytes()]


def test_nothing_is_written_to_a_deployment_without_a_yes(url, tmp_path):
    """Without a terminal, the error lists the changes and explains how to confirm them."""
    done = Tool(tmp_path / "home").run(
        "sweep", "--attach", url, "--out", tmp_path / "out", QUORUMETER_PASSWORD=SECRET
    )
    assert done.returncode == 64
    assert "restores synchronous_standby_names" in " ".join(done.stderr.split())
    assert "Pass --yes" in done.stderr
    assert not (tmp_path / "out").exists()


def test_password_in_a_url_is_refused_and_not_repeated(tmp_path):
    """The sentence says where it belongs."""
    tool = Tool(tmp_path)
    done = tool.run("sweep", "--attach", "postgresql://user:typed-by-mistake@127.0.0.1/postgres")
    assert done.returncode == 64
    assert "QUORUMETER_PASSWORD" in done.stderr
    assert "typed-by-mistake" not in done.stdout + done.stderr


def test_password_file_that_others_can_read_is_refused(tmp_path):
    """With the command that mends that."""
    path = tmp_path / "password"
    path.write_text(SECRET, encoding="utf-8")
    path.chmod(0o644)
    done = Tool(tmp_path).run(
        "sweep", "--attach", "postgresql://user@127.0.0.1/x", "--password-file", path
    )
    assert done.returncode == 64
    assert f"chmod 600 {path}" in done.stderr


def test_password_can_come_from_a_pipe(url, tmp_path):
    os.mkfifo(pipe := tmp_path / "password", 0o600)
    threading.Thread(target=pipe.write_text, args=[SECRET], daemon=True).start()
    options = ("--trials=1", "--attach", url, "--password-file", pipe, "--out", tmp_path / "out")
    assert_told(Tool(tmp_path / "home").run("sweep", *SHORT, *options).returncode, tmp_path / "out")
