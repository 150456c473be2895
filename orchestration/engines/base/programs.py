"""Finds other vendors' servers on this machine, and the account that they run as."""

import os
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import psutil

from orchestration.engines.engine import Engine, Program
from orchestration.errors import ClusterError
from orchestration.installation import command_to_install

# --------------------------------------------------------------------------------------------------
# Finds the programs of engines: on the PATH, or where systems install them.

VERSION_TIMEOUT_S = 10.0
_VERSION = re.compile(r"\d+\.\d+[\w.]*")


def find_program(wanted: Program) -> Path:
    """The path of an engine's program.

    Raises:
        ClusterError: It is not installed; the message says how to install it.
    """
    for path in _candidates(wanted):
        # Valkey's packages also include a redis-server.
        version_text = _output(path, "--version") if wanted.says or wanted.unless else ""
        if wanted.says in version_text and not (wanted.unless and wanted.unless in version_text):
            return path
    raise ClusterError(_how_to_install(wanted))


def _how_to_install(program: Program) -> str:
    ways = []
    if program.package:
        ways.append(f"your package manager (on Debian: apt install {program.package})")
    if program.conda:
        ways.append(f"`conda install -c conda-forge {program.conda}`")
    if program.pypi:
        ways.append(f"`{command_to_install(program.pypi)}`")
    version = f"version {program.oldest} or later" if program.oldest else "it"
    how = f" with {' or '.join(ways)}" if ways else ""
    licence = f" It is licensed under the {program.licence}." if program.licence else ""
    return f"{program.name} was not found. Install {version}{how}.{licence}"


def _candidates(wanted: Program) -> Iterator[Path]:
    """Programs of this name: those on the PATH first, then the newest versions."""
    # Conda installs programs beside the interpreter, which may be outside the PATH.
    for folder in (*os.get_exec_path(), sysconfig.get_path("scripts")):
        if executable := shutil.which(wanted.name, path=folder):
            yield Path(executable)
    for pattern in wanted.places:
        anchor = Path(pattern).anchor
        # Sorted by number: 15 is newer than 9.
        yield from sorted(
            Path(anchor).glob(str(Path(pattern).relative_to(anchor))),
            key=lambda path: _numbers(str(path)),
            reverse=True,
        )


def version_of(program: Path) -> str:
    """A program's version as numbers; empty if it does not print one."""
    # Some programs print their path first, which may also contain numbers.
    outputs = (_output(program, option) for option in ("--version", "-v"))
    matches = (
        _VERSION.search(re.sub(r"^\S*/", "", text.replace(str(program), ""))) for text in outputs
    )
    return next((match.group() for match in matches if match), "")


def _output(program: Path, option: str) -> str:
    """A program's output for an option; "" if it cannot be run."""
    try:
        return subprocess.run(  # noqa: S603 - the program that is about to be started
            [program, option],
            capture_output=True,
            text=True,
            timeout=VERSION_TIMEOUT_S,
            check=False,
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""


def _numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)]


# --------------------------------------------------------------------------------------------------
# Which engines can start on this machine, with which program, and why others cannot.


class Availability(NamedTuple):
    """Whether an engine can start here.

    Attributes:
        program: The path of its server; empty if it is missing, and for the built-in store.
        version: The server's version.
        why_not: Why it cannot start, and what to do, in a sentence; empty if it can.
    """

    program: str = ""
    version: str = ""
    why_not: str = ""


def availability(engine: Engine) -> Availability:
    """Look for the engine's program and its client package."""
    if not engine.program.name:
        return Availability()
    try:
        program, *_ = map(find_program, (engine.program, *engine.companions))
    except ClusterError as problem:
        return Availability(why_not=str(problem))
    if why := engine.missing_client():
        return Availability(str(program), why_not=why)
    version, oldest = version_of(program), engine.program.oldest
    if version and oldest and _numbers(version) < _numbers(oldest):
        why = f"{program} is version {version}, but {oldest} or later is required. Upgrade it."
        return Availability(str(program), version, why)
    return Availability(str(program), version)


# --------------------------------------------------------------------------------------------------
# The account for servers that refuse to run as root, and the files that it needs.

NOBODY = 65_534
# Not /tmp, which may be in memory, where a sync costs nothing.
OPEN_FOLDER = "/var/tmp"  # noqa: S108 - a private folder is created there
PREFIX = "quorumeter-"


class Account(NamedTuple):
    """The user and group of a process."""

    uid: int
    gid: int


def unprivileged() -> Account | None:
    """The account for servers that refuse to run as root; None if we are not root."""
    if sys.platform == "win32" or os.geteuid() != 0:
        return None
    owner = Path(__file__).stat()
    return Account(owner.st_uid, owner.st_gid) if owner.st_uid else Account(NOBODY, NOBODY)


def make_home(wanted: Path, account: Account | None) -> Path:
    """Create an empty folder owned by this account, at ``wanted`` if the account can reach it."""
    if account is None:
        wanted.mkdir(parents=True, mode=0o700)
        return wanted
    wanted.parent.mkdir(parents=True, exist_ok=True)
    if can_enter(wanted.parent, account):
        wanted.mkdir(mode=0o700)
    else:
        _remove_left_over()
        wanted = Path(tempfile.mkdtemp(prefix=f"{PREFIX}{os.getpid()}-", dir=OPEN_FOLDER))
    os.chown(wanted, *account)
    return wanted


def _remove_left_over() -> None:
    """Remove folders of processes that were killed."""
    for folder in Path(OPEN_FOLDER).glob(f"{PREFIX}*"):
        pid = folder.name.removeprefix(PREFIX).partition("-")[0]
        if pid.isdecimal() and not psutil.pid_exists(int(pid)):
            shutil.rmtree(folder, ignore_errors=True)


def give(path: Path, account: Account | None) -> None:
    """Make the account the owner of a file or a folder tree."""
    if account is not None:
        for entry in (path, *path.rglob("*")):
            os.chown(entry, *account, follow_symlinks=False)


def write_secret(path: Path, text: str, account: Account | None) -> Path:
    """Write a file that only the account can read, and return its path."""
    path.touch(mode=0o600)
    path.write_text(text, encoding="utf-8")
    give(path, account)
    return path


def reachable(program: Path, account: Account | None, home: Path, *without: str) -> Path:
    """The program, or a copy of its whole installation in ``home`` if the account cannot run it.

    The copy omits folders whose names are in ``without``.
    """
    # Symbolic links are kept, because some programs depend on the name that they are invoked by.
    if account is None or can_enter(program.parent, account):
        return program
    program = program.resolve()  # PREFIX/bin/NAME, which may need all of PREFIX
    prefix = program.parents[1]
    copy = Path(tempfile.mkdtemp(prefix="program-", dir=home))
    ignore = shutil.ignore_patterns(*without)
    shutil.copytree(
        prefix, copy, symlinks=True, ignore=ignore, copy_function=_link_or_copy, dirs_exist_ok=True
    )
    return copy / program.relative_to(prefix)


def reachable_script(
    script: Path, account: Account | None, home: Path
) -> tuple[list[str | Path], dict[str, str]]:
    """The command and variables with which the account can run a `reachable` Python script.

    The script's first line names its interpreter, which may be in root's home, as with pyenv.
    """
    with script.open("rb") as file:
        # If that line would be too long, pip writes the name on the second line.
        named = re.search(rb"/[^\s'\"]*/python[\d.]*", file.readline() + file.readline())
    if account is None or named is None:
        return [script], {}
    python = Path(os.fsdecode(named[0]))
    if can_enter(python.parent, account) and can_enter(python.resolve().parent, account):
        return [script], {}
    python = reachable(python.resolve(), account, home, "site-packages", "test")
    packages = script.parents[1].glob("lib/python*/site-packages")
    return [python, script], {
        "PYTHONPATH": os.pathsep.join(map(str, packages)),
        "LD_LIBRARY_PATH": str(python.parents[1] / "lib"),
    }


def _link_or_copy(source: str, target: str) -> None:
    """Prefer a hard link, which is instant, because an installation has hundreds of MB."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)


def can_enter(folder: Path, account: Account) -> bool:
    """Whether the account can open files in a folder."""
    return all(
        _may_pass(ancestor.stat(), account)
        for ancestor in (folder.resolve(), *folder.resolve().parents)
    )


def _may_pass(folder: os.stat_result, account: Account) -> bool:
    if folder.st_uid == account.uid:
        return bool(folder.st_mode & stat.S_IXUSR)
    if folder.st_gid == account.gid:
        return bool(folder.st_mode & stat.S_IXGRP)
    return bool(folder.st_mode & stat.S_IXOTH)
