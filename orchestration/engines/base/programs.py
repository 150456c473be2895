"""Finds other vendors' servers on this machine, and says why an engine cannot start."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from orchestration.engines.base import ownership
from orchestration.engines.interface.engine import Engine, Program
from orchestration.errors import ClusterError
from orchestration.installation import command_to_install

VERSION_TIMEOUT_S = 10.0
_VERSION = re.compile(r"\d+\.\d+[\w.]*")


def find_program(wanted: Program) -> Path:
    """The path of an engine's program.

    Raises:
        ClusterError: It or one of its tools is not installed; the message says how to install it.
    """
    problems = []
    for path in _candidates(wanted):
        # Valkey's packages also include a redis-server.
        version_text = _output(path, "--version") if wanted.says or wanted.unless else ""
        if wanted.says not in version_text or (wanted.unless and wanted.unless in version_text):
            continue
        missing = [name for name in wanted.tools if not tool_of(path, name).exists()]
        if not missing:
            return path
        problems.append(f"{missing[0]} was not found beside {path}.")
    if problems:
        raise ClusterError(f"{problems[0]} {_how_to_install(wanted)}")
    raise ClusterError(
        f"{wanted.name} was not found. {_how_to_install(wanted)} If it is already installed, add "
        "its folder to the PATH."
    )


def find_programs(engine: Engine) -> list[Path]:
    """Return the programs of a local cluster, its server first.

    Raises:
        ClusterError: One of them is not installed, or would refuse to run.
    """
    programs = [program for program in (engine.program, *engine.companions) if program.name]
    paths = [find_program(program) for program in programs]
    for program in programs:
        if program.refuses_administrator and ownership.is_administrator():
            raise ClusterError(
                f"{program.name} refuses to run with an administrator's rights. Use a terminal "
                'that was opened without "Run as administrator", or a standard account.'
            )
    return paths


def tool_of(server: Path, name: str) -> Path:
    """Return the path of another program of a server's installation, which may not exist."""
    # Debian has some servers in sbin, and their tools in bin.
    paths = [
        folder / f"{name}{server.suffix}"
        for path in (server.resolve(), server)
        for folder in (path.parent, path.parent.parent / "bin")
    ]
    return next((path for path in paths if path.exists()), paths[0])


def _how_to_install(program: Program) -> str:
    if sys.platform == "win32" and not program.has_windows_version:
        return "It has no official version for Windows, so use --attach with an existing cluster."
    ways = []
    if program.package:
        ways.append(f"your package manager (on Debian: apt install {program.package})")
    if program.conda:
        ways.append(f"`conda install -c conda-forge {program.conda}`")
    if program.pypi:
        ways.append(f"`{command_to_install(program.pypi)}`")
    version = f"version {program.oldest} or later" if program.oldest else "it"
    methods = f" with {' or '.join(ways)}" if ways else ""
    licence = f" It is licensed under the {program.licence}." if program.licence else ""
    return f"Install {version}{methods}.{licence}"


def _candidates(wanted: Program) -> Iterator[Path]:
    """Programs of this name: those on the PATH first, then the newest versions."""
    # Conda installs programs beside the interpreter, which may be outside the PATH.
    for folder in (*os.get_exec_path(), sysconfig.get_path("scripts")):
        if executable := shutil.which(wanted.name, path=folder):
            yield Path(executable).absolute()  # servers start in another folder
    for pattern in map(Path, wanted.places):
        if pattern.root and not pattern.is_absolute():
            continue  # on Windows, a place of another system
        # Sorted by number: 15 is newer than 9.
        yield from sorted(
            Path(pattern.anchor).glob(str(pattern.relative_to(pattern.anchor))),
            key=lambda path: _numbers(str(path)),
            reverse=True,
        )


def version_of(program: Path) -> str:
    """A program's version as numbers; empty if it does not print one."""
    # Some programs print their path first, which may contain numbers and be spelled unlike ours.
    folder = re.compile(rf"^.*[/\\]{re.escape(program.stem)}|^\S*/")
    outputs = (_output(program, option) for option in ("--version", "-v"))
    matches = (_VERSION.search(folder.sub("", text)) for text in outputs)
    return next((match.group() for match in matches if match), "")


def _output(program: Path, option: str) -> str:
    """A program's output for an option; "" if it cannot be run."""
    try:
        return subprocess.run(  # noqa: S603 - the program that is about to be started
            [program, option],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=VERSION_TIMEOUT_S,
            check=False,
        ).stdout
    except OSError, subprocess.TimeoutExpired:
        return ""


def _numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)]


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
        program, *_ = find_programs(engine)
    except ClusterError as problem:
        return Availability(why_not=str(problem))
    if why := engine.missing_client():
        return Availability(str(program), why_not=why)
    version = version_of(program)
    oldest = engine.program.oldest
    if version and oldest and _numbers(version) < _numbers(oldest):
        why = f"{program} is version {version}, but {oldest} or later is required. Upgrade it."
        return Availability(str(program), version, why)
    return Availability(str(program), version)
