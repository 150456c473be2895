"""How a server's program is found, and who may run it."""

import os
import shutil
import stat
import subprocess
import sys
from copy import replace
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.engines.base import ownership, programs
from orchestration.engines.base.ownership import NOBODY, Account
from orchestration.engines.interface.engine import Program
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.valkey import REDIS
from orchestration.errors import ClusterError
from orchestration.installation import command_to_install
from tests.orchestration.clusters import cluster_of

IS_WINDOWS = sys.platform == "win32"
SUFFIX = ".bat" if IS_WINDOWS else ""
as_root = pytest.mark.usefixtures("require_root")


def make_program(path, version="1.2.3", name="server"):
    """Write a program that prints its version: a shell script, or on Windows a batch file."""
    path = path.with_name(path.name + SUFFIX)
    path.parent.mkdir(parents=True, exist_ok=True)
    first_line = "@echo off" if IS_WINDOWS else "#!/bin/sh"
    path.write_text(f"{first_line}\necho {name} {version}\n", encoding="ascii")
    path.chmod(0o755)
    return path


def test_the_newest_of_several_versions_is_taken(tmp_path):
    """By number, as 9 comes before 15."""
    paths = [make_program(tmp_path / version / "bin" / "serve-it") for version in ("9", "15")]
    wanted = Program("serve-it", places=(str(tmp_path / "*" / "bin" / f"serve-it{SUFFIX}"),))
    assert programs.find_program(wanted) == paths[1]
    assert programs.version_of(paths[1]) == "1.2.3"


@pytest.mark.parametrize(
    "path",
    ["%0" if IS_WINDOWS else "$0", "/opt/3.11/linked", r"'C:\MySQL Server 8.0\serve-it.exe'"],
)
def test_a_number_in_the_path_is_not_a_version(tmp_path, path):
    """Imitates MySQL, which prints its own path before its version."""
    program = make_program(tmp_path / "3.11" / "serve-it", "Ver 9.6.0", name=path)
    assert programs.version_of(program) == "9.6.0"


WINDOWS_INSTALLATIONS = [
    ("postgres", "%PROGRAMFILES%/PostgreSQL/17/bin/postgres.exe"),
    ("mysql", "%PROGRAMFILES%/MySQL/MySQL Server 8.4/bin/mysqld.exe"),
    ("mariadb", "%PROGRAMFILES%/MariaDB 11.4/bin/mariadbd.exe"),
    ("mongodb", "%PROGRAMFILES%/MongoDB/Server/8.0/bin/mongod.exe"),
]
UNIX_INSTALLATIONS = [
    ("postgres", "/usr/pgsql-17/bin/postgres"),
    ("postgres", "/opt/homebrew/opt/postgresql@17/bin/postgres"),
    ("postgres", "/Applications/Postgres.app/Contents/Versions/17/bin/postgres"),
    ("postgres", "/Library/PostgreSQL/17/bin/postgres"),
    ("mysql", "/usr/local/mysql/bin/mysqld"),
    ("mysql", "/usr/local/opt/mysql@8.4/bin/mysqld"),
    ("mariadb", "/opt/homebrew/opt/mariadb@11.4/bin/mariadbd"),
    ("mongodb", "/opt/homebrew/opt/mongodb-community@8.0/bin/mongod"),
    ("nats", "/usr/sbin/nats-server"),
]


@pytest.mark.parametrize(
    ("engine", "path"), WINDOWS_INSTALLATIONS if IS_WINDOWS else UNIX_INSTALLATIONS
)
def test_a_server_is_found_where_its_installer_puts_it(tmp_path, engine, path):
    """Imitates the installers' folders below a temporary one."""

    def moved(place):
        return tmp_path.joinpath(*Path(os.path.expandvars(place)).parts[1:])

    moved(path).parent.mkdir(parents=True)
    moved(path).touch()
    places = tuple(str(moved(place)) for place in ENGINES[engine].program.places)
    assert programs.find_program(Program("not-on-the-path", places)) == moved(path)


def test_a_server_elsewhere_is_found_by_following_the_advice(tmp_path, monkeypatch):
    program = make_program(tmp_path / "serve-it")
    with pytest.raises(ClusterError, match="add its folder to the PATH"):
        programs.find_program(Program("serve-it"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert programs.find_program(Program("serve-it")) == program


def test_the_path_comes_first(tmp_path, monkeypatch):
    """That is how a user selects the server to measure."""
    chosen = make_program(tmp_path / "chosen" / "serve-it")
    usual = make_program(tmp_path / "usual" / "serve-it")
    monkeypatch.setenv("PATH", f"{chosen.parent}{os.pathsep}{os.environ['PATH']}")
    wanted = Program("serve-it", places=(str(usual),))
    assert programs.find_program(wanted) == chosen


def test_another_program_of_the_same_name_is_passed_over(tmp_path, monkeypatch):
    """Valkey's packages have a redis-server, which would be compared with itself."""
    other = make_program(tmp_path / "other" / "serve-it", "another 9.1.0")
    wanted = Program("serve-it", says="server 1")
    monkeypatch.setenv("PATH", f"{other.parent}{os.pathsep}{os.environ['PATH']}")
    with pytest.raises(ClusterError, match="serve-it was not found"):
        programs.find_program(wanted)
    right = make_program(tmp_path / "right" / "serve-it")
    monkeypatch.setenv("PATH", f"{other.parent}{os.pathsep}{right.parent}")
    assert programs.find_program(wanted) == right
    assert programs.find_program(Program("serve-it", unless="another")) == right


@pytest.mark.parametrize(("version", "why_not"), [("6.2.6", "7.0 or later"), ("10.0", "")])
def test_a_version_that_is_too_old_is_reported(tmp_path, version, why_not):
    place = str(make_program(tmp_path / "serve-it", version))
    engine = replace(REDIS, program=Program("serve-it", places=(place,), oldest="7.0"))
    assert why_not in programs.availability(engine).why_not
    assert bool(programs.availability(engine).why_not) == bool(why_not)


def test_a_missing_client_is_reported_with_the_package_that_has_it(tmp_path):
    place = str(make_program(tmp_path / "serve-it"))
    engine = replace(REDIS, program=Program("serve-it", places=(place,)), library="no_such[binary]")
    assert command_to_install("no_such[binary]") in programs.availability(engine).why_not


@pytest.mark.parametrize(
    ("library", "is_installed"),
    [("msgspec>=0.1", True), ("typing-extensions", True), ("no.such >= 1.0", False)],
)
def test_a_client_is_found_by_its_requirement(library, is_installed):
    """A requirement can have a version, and its name need not be that of a module."""
    assert (replace(REDIS, library=library).missing_client() == "") == is_installed


def test_what_is_nowhere_is_reported_with_all_ways_to_get_it():
    """The system's package, and conda-forge's."""
    wanted = Program("serve-it", package="its-package", conda="its-name")
    with pytest.raises(
        ClusterError, match=r"its-package. or `conda install -c conda-forge its-name"
    ):
        programs.find_program(wanted)
    wanted = Program("serve-it", pypi="it[all]", oldest="5.0", licence="SSPL")
    with pytest.raises(ClusterError, match=r"Install version 5\.0 or later .* the SSPL") as error:
        programs.find_program(wanted)
    assert command_to_install("it[all]") in str(error.value)


@as_root
def test_a_server_that_refuses_root_gets_a_home_and_a_program_that_it_can_reach(
    tmp_path, monkeypatch
):
    """Also where this project lies in a folder that nobody else may enter."""
    closed = tmp_path / "closed"
    program = make_program(closed / "bin" / "serve-it")
    closed.chmod(0o700)
    account = Account(NOBODY, NOBODY)
    killed = subprocess.Popen(["true"])
    killed.wait()
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: killed.pid)
        left_over = ownership.make_home(closed / "data" / "servers", account)
    home = ownership.make_home(closed / "data" / "servers", account)
    assert not left_over.exists()
    try:
        assert not home.is_relative_to(closed)
        assert stat.S_IMODE(home.stat().st_mode) == 0o700
        assert (home.stat().st_uid, home.stat().st_gid) == account
        accessible = ownership.make_runnable(program, account, home)
        assert accessible.is_relative_to(home)
        assert programs.version_of(accessible) == "1.2.3"
        (link := home / "link").symlink_to(program)
        assert not ownership.make_runnable(link, account, home).resolve().is_relative_to(closed)
    finally:
        shutil.rmtree(home)
    assert not home.exists()


@as_root
@pytest.mark.parametrize(
    ("name", "owner", "mode"),
    [
        ("20261231", NOBODY, 0o700),
        ("20261231235959-baseline", NOBODY, 0o700),
        ("2026-baseline", 0, 0o700),
        ("2026-baseline", NOBODY, 0o755),
    ],
)
def test_a_users_folder_with_a_similar_name_is_kept(tmp_path, monkeypatch, name, owner, mode):
    monkeypatch.setattr(ownership, "OPEN_FOLDER", str(tmp_path))
    monkeypatch.setattr(ownership.psutil, "pid_exists", lambda _: False)
    (tmp_path / "closed").mkdir(mode=0o700)
    (folder := tmp_path / f"quorumeter-{name}").mkdir()
    folder.chmod(mode)
    os.chown(folder, owner, owner)
    ownership.make_home(tmp_path / "closed" / "servers", Account(NOBODY, NOBODY))
    assert folder.exists()


@as_root
@pytest.mark.parametrize("name", ["bin/serve-it", "tools/serve-it"])
def test_only_the_installation_is_copied_from_a_home_folder(tmp_path, name):
    closed = tmp_path / "closed"
    program = make_program(closed / name)
    needed = {name, "lib/it.so", "share/it/errors.txt"}
    for other in (needed - {name}) | {".env", "library/lib/notes.txt", "tools/notes.txt"}:
        (closed / other).parent.mkdir(parents=True, exist_ok=True)
        (closed / other).touch()
    closed.chmod(0o700)
    copy = ownership.make_runnable(program, Account(NOBODY, NOBODY), tmp_path).parents[1]
    assert {str(path.relative_to(copy)) for path in copy.rglob("*") if path.is_file()} == needed
    assert copy.stat().st_mode & stat.S_IXOTH


def test_a_program_on_a_relative_path_is_found_from_any_folder(tmp_path, monkeypatch):
    """Servers start in another working directory."""
    program = make_program(tmp_path / "bin" / "serve-it")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "bin")
    found = programs.find_program(Program("serve-it"))
    monkeypatch.chdir(program.parent)
    assert found.samefile(program)


@as_root
def test_a_server_of_another_account_has_a_place_for_temporary_files(tmp_path, monkeypatch):
    """Root's own may be closed to it, as where a CI system gives each job one."""
    (tmp_path / "closed").mkdir(mode=0o700)
    monkeypatch.setenv("TMPDIR", str(tmp_path / "closed"))
    cluster = cluster_of("mariadb", log_dir=tmp_path)
    cluster.home = ownership.make_home(tmp_path / "closed" / "servers", cluster.account)
    try:
        cluster.run("sh", "-c", 'touch "$TMPDIR/file"')
    finally:
        shutil.rmtree(cluster.home)


def test_an_ordinary_user_runs_servers_as_they_are(tmp_path):
    """Nothing is copied."""
    home = ownership.make_home(tmp_path / "data" / "servers", None)
    program = make_program(tmp_path / "bin" / "serve-it")
    assert home == tmp_path / "data" / "servers"
    assert ownership.make_runnable(program, None, home) == program


def test_an_installation_without_a_tool_is_passed_over(tmp_path):
    """Debian has a server in sbin, and its tools in bin."""
    complete, _ = (make_program(tmp_path / name / "sbin" / "serve-it") for name in ("9", "15"))
    tool = make_program(tmp_path / "9" / "bin" / "dump-it")
    wanted = Program(
        "serve-it", places=(str(tmp_path / f"*/sbin/serve-it{SUFFIX}"),), tools=("dump-it",)
    )
    assert programs.find_program(wanted) == complete
    assert programs.tool_of(complete, "dump-it") == tool


@pytest.mark.parametrize("command", ["sweep", "saturate", "chaos"])
@pytest.mark.parametrize("missing", ["mysqld", "mysqldump", "mysql"])
def test_a_missing_program_is_all_that_a_run_prints(
    tmp_path, monkeypatch, capsys, command, missing
):
    for name in {"mysqld", "mysqldump", "mysql"} - {missing}:
        make_program(tmp_path / "bin" / name, "9.1.0")
    monkeypatch.setattr(
        programs, "_candidates", lambda wanted: tmp_path.glob(f"*/{wanted.name}{SUFFIX}")
    )
    out = tmp_path / "runs"
    assert run([command, "--engine", "mysql", "--out", str(out)]) == 2
    printed = capsys.readouterr()
    (line,) = (printed.out + printed.err).splitlines()
    assert line.startswith(f"quorumeter: {missing} was not found")
    assert "conda install -c conda-forge mysql-server mysql-client" in line
    assert not out.exists()


@pytest.mark.parametrize("engine", ["postgres", "patroni"])
def test_an_administrator_is_refused_before_anything_starts(tmp_path, monkeypatch, capsys, engine):
    """Imitates an elevated terminal on Windows, and then an ordinary one."""
    program = make_program(tmp_path / "serve-it", "17.2")
    monkeypatch.setattr(programs, "find_program", lambda _: program)
    monkeypatch.setattr(ownership, "is_administrator", lambda: True)
    assert run(["sweep", "--engine", engine, "--out", str(tmp_path / "runs")]) == 2
    assert "postgres refuses to run with an administrator's rights" in capsys.readouterr().err
    assert not (tmp_path / "runs").exists()
    assert programs.find_programs(REDIS)
    monkeypatch.setattr(ownership, "is_administrator", lambda: False)
    assert programs.find_programs(ENGINES[engine])


@pytest.mark.parametrize("engine", ["valkey", "redis"])
def test_nobody_is_told_to_install_a_server_that_their_system_lacks(monkeypatch, engine):
    """The case of Windows runs there, and under Wine."""
    monkeypatch.setattr(programs, "_candidates", lambda _: [])
    expected = "no official version for Windows" if IS_WINDOWS else "apt install"
    assert expected in programs.availability(ENGINES[engine]).why_not
