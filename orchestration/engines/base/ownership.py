"""The account for servers that refuse to run as root, and the files that it needs."""

import ctypes
import os
import re
import shutil
import stat
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

NOBODY = 65_534
# Not /tmp, which may be in memory, where a sync costs nothing.
OPEN_FOLDER = "/var/tmp"  # noqa: S108 - a private folder is created there
PREFIX = "quorumeter-"
# A pid, and the random part that `tempfile` adds.
_HOME_NAME = re.compile(rf"{PREFIX}([0-9]{{1,7}})-[a-z0-9_]{{8}}")
# The folders of an installation. Its prefix can be a home folder, which has much else.
_INSTALLED = ("bin", "sbin", "lib", "lib32", "lib64", "libexec", "share")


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


def is_administrator() -> bool:
    """Whether this process runs on Windows, in an elevated terminal."""
    return sys.platform == "win32" and bool(ctypes.windll.shell32.IsUserAnAdmin())


def make_home(wanted: Path, account: Account | None) -> Path:
    """Create an empty folder owned by this account, at ``wanted`` if the account can reach it."""
    if account is None:
        wanted.mkdir(parents=True, mode=0o700)
        return wanted
    wanted.parent.mkdir(parents=True, exist_ok=True)
    if can_enter(wanted.parent, account):
        wanted.mkdir(mode=0o700)
    else:
        _remove_left_over(account)
        wanted = Path(tempfile.mkdtemp(prefix=f"{PREFIX}{os.getpid()}-", dir=OPEN_FOLDER))
    os.chown(wanted, *account)
    return wanted


def _remove_left_over(account: Account) -> None:
    """Remove folders of processes that were killed. Users keep files under similar names."""
    for folder in Path(OPEN_FOLDER).glob(f"{PREFIX}*"):
        if (name := _HOME_NAME.fullmatch(folder.name)) and not psutil.pid_exists(int(name[1])):
            with suppress(OSError):  # another command may be removing it
                found = folder.lstat()
                if (found.st_uid, stat.S_IMODE(found.st_mode)) == (account.uid, stat.S_IRWXU):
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


def make_runnable(program: Path, account: Account | None, home: Path, *without: str) -> Path:
    """The program, or a copy of its installation in ``home`` if the account cannot run it.

    The copy omits folders whose names are in ``without``.
    """
    if account is None or _can_run(program, account):
        return program  # not resolved, because some programs depend on the name of their link
    program = program.resolve()  # PREFIX/bin/NAME, which may need other files in PREFIX
    prefix = program.parents[1]
    copy = Path(tempfile.mkdtemp(prefix="program-", dir=home))
    copy.chmod(0o755)  # `home` keeps other users out
    ignore = shutil.ignore_patterns(*without)
    for name in _INSTALLED:
        if (prefix / name).is_symlink():
            (copy / name).symlink_to((prefix / name).readlink())
        elif (prefix / name).is_dir():
            shutil.copytree(
                prefix / name,
                copy / name,
                symlinks=True,
                ignore=ignore,
                copy_function=_link_or_copy,
            )
    runnable = copy / program.relative_to(prefix)
    if not runnable.exists():
        runnable.parent.mkdir()
        runnable.parent.chmod(0o755)
        shutil.copy2(program, runnable)
    return runnable


def make_runnable_script(
    script: Path, account: Account | None, home: Path
) -> tuple[list[str | Path], dict[str, str]]:
    """The command and variables with which the account can run a Python script that it can read.

    The script's first line names its interpreter, which may be in root's home, as with pyenv.
    """
    with script.open("rb") as file:
        # If that line would be too long, pip writes the name on the second line.
        named = re.search(rb"/[^\s'\"]*/python[\d.]*", file.readline() + file.readline())
    if account is None or named is None:
        return [script], {}
    python = Path(os.fsdecode(named[0]))
    if _can_run(python, account):
        return [script], {}
    python = make_runnable(python.resolve(), account, home, "site-packages", "test")
    packages = script.parents[1].glob("lib/python*/site-packages")
    return [python, script], {
        "PYTHONPATH": os.pathsep.join(map(str, packages)),
        "LD_LIBRARY_PATH": str(python.parents[1] / "lib"),
    }


def _can_run(program: Path, account: Account) -> bool:
    return can_enter(program.parent, account) and can_enter(program.resolve().parent, account)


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
