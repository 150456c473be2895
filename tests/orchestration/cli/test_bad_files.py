"""Commands refuse oversized files and unwritable folders, and say what to do."""

import ctypes
import os
import shutil
import sys
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.errors import ExitCode
from orchestration.input_files import GIB

pytestmark = pytest.mark.usefixtures("no_charts")
on_posix = pytest.mark.skipif(os.name == "nt", reason="Windows has no /dev/zero and no FIFOs")

EXAMPLE = Path(__file__).parents[3] / "reports" / "example"
FSCTL_SET_SPARSE = 0x900C4
DEEP = "[" * 200_000


@pytest.fixture
def quorumeter(tmp_path, monkeypatch, capsys):
    """Runs a command line in an empty folder, and returns its exit code and its stderr."""
    monkeypatch.chdir(tmp_path)

    def run_line(line):
        return run(line.split()), capsys.readouterr().err

    return run_line


def make_huge(path):
    path.touch(mode=0o600)
    with path.open("r+b") as file:
        if os.name == "nt":
            make_sparse(file)
        file.seek(65 * GIB)
        file.write(b"\0")


def make_sparse(file):
    """Otherwise Windows would write all zeros to the disk."""
    import msvcrt  # noqa: PLC0415 - only Windows has it

    handle, size = ctypes.c_void_p(msvcrt.get_osfhandle(file.fileno())), ctypes.c_ulong()
    control = ctypes.windll.kernel32.DeviceIoControl
    if not control(handle, FSCTL_SET_SPARSE, None, 0, None, 0, ctypes.byref(size), None):
        pytest.skip("this file system has no sparse files")


def copy_example():
    Path("run").mkdir()
    for name in ("manifest.json", "trials.jsonl", "set_aside.jsonl", "timeline.csv"):
        shutil.copy(EXAMPLE / name, "run")


def make_deep(path):
    path.write_text(f'{{"unknown": {DEEP}\n' * 2)


@pytest.mark.parametrize(
    "line",
    [
        "check huge.py",
        pytest.param("check /dev/zero", marks=on_posix),
        "compare run run --noise huge.py",
        "predict --delay huge.py",
        "sweep --scenario huge.py",
        pytest.param("sweep --scenario /dev/zero", marks=on_posix),
        "sweep -f huge.py",
        "sweep --engine postgres --pgbench huge.py",
        "sweep --engine postgres --pgbench tpcb-like --init huge.py",
        "drill postgresql://127.0.0.1:1/shop --password-file huge.py",
        "drill postgresql://127.0.0.1:1/shop?sslrootcert=huge.py",
        "drill mysql://127.0.0.1:1/shop?read_default_file=huge.py",
        "drill mysql://127.0.0.1:1/shop?ssl-ca=huge.py",
        "drill mongodb://127.0.0.1:1/shop?tlsCAFile=huge.py",
        "drill rediss://127.0.0.1:1?ssl_ca_certs=huge.py",
    ],
)
def test_oversized_file_is_refused_with_its_limit(quorumeter, line):
    make_huge(Path("huge.py"))
    copy_example()
    code, message = quorumeter(line)
    assert code == ExitCode.USAGE
    assert "iB, the limit for " in message


@pytest.mark.parametrize(
    ("start", "end"), [("", ""), ('{"value": ', "}"), ('[{"value": ', "}"), ("{:value ", "}")]
)
@pytest.mark.parametrize("is_closed", [False, True])
def test_deeply_nested_history_is_refused(quorumeter, start, end, is_closed):
    closing = DEEP.replace("[", "]") if is_closed else ""
    Path("deep").write_text(f"{start}{DEEP}{closing}{end}")
    code, message = quorumeter("check deep")
    assert code == ExitCode.USAGE
    assert "Cannot read deep" in message


@on_posix
def test_script_that_is_read_repeatedly_cannot_be_a_pipe(quorumeter):
    os.mkfifo("pipe.sql")
    code, message = quorumeter("sweep --engine postgres --pgbench pipe.sql")
    assert code == ExitCode.USAGE
    assert "cannot be a pipe" in message


RUN_FILES = [
    "manifest.json",
    "trials.jsonl",
    "set_aside.jsonl",
    "chaos/rounds.jsonl",
    "drill/history.jsonl",
]


@pytest.mark.parametrize("name", RUN_FILES)
@pytest.mark.parametrize(
    "damage", [make_huge, make_deep, pytest.param(getattr(os, "mkfifo", None), marks=on_posix)]
)
def test_damaged_file_of_a_run_is_named_and_runs_are_still_listed(quorumeter, name, damage):
    source = EXAMPLE / name
    folder = shutil.copytree(source.parent, Path("reports/writes/20260101T000000Z"))
    (folder / source.name).unlink(missing_ok=True)
    damage(folder / source.name)
    code, message = quorumeter(f"report {folder}")
    assert code == ExitCode.USAGE
    assert source.name in message
    assert quorumeter("runs")[0] == ExitCode.OK


@pytest.fixture(params=["unknown", "unwritable"])
def bad_home(request, monkeypatch, tmp_path):
    for name in ("QUORUMETER_STATE_DIR", "XDG_STATE_HOME", "HOME"):
        monkeypatch.delenv(name, raising=False)
    if request.param == "unknown":
        monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)
    else:
        (tmp_path / "home").touch()  # unlike permissions, a file also stops root
        monkeypatch.setenv("HOME", str(tmp_path / "home"))


@pytest.mark.usefixtures("bad_home")
@pytest.mark.skipif(sys.platform == "win32", reason="Windows gives each user a folder for state")
def test_without_a_home_only_commands_with_state_fail_and_name_the_variable(
    quorumeter, monkeypatch
):
    assert quorumeter("sweep --dry-run")[0] == ExitCode.OK
    for line in ("up", "down"):
        code, message = quorumeter(line)
        assert code == ExitCode.IO
        assert "Set QUORUMETER_STATE_DIR" in message
    monkeypatch.setenv("QUORUMETER_STATE_DIR", "state")
    assert quorumeter("down")[0] == ExitCode.OK


@pytest.mark.parametrize(
    "line", ["sweep --quick", "chaos", "advise run", "compare run run --out reports/new"]
)
def test_unwritable_output_folder_names_the_option(quorumeter, line):
    copy_example()
    Path("reports").touch()
    code, message = quorumeter(line)
    assert code == ExitCode.IO
    assert "Pass --out" in message
