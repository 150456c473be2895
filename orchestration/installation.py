"""Builds the command that adds a package to the environment in which Quorumeter runs.

A plain ``pip install`` would change another environment if pipx or uv installed Quorumeter.
"""

import json
import shlex
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from orchestration.load.contract.passwords import has_password

DISTRIBUTION: Final = "quorumeter"


def command_to_install(requirement: str) -> str:
    """Return the shell command that installs a requirement such as ``psycopg[binary]``."""
    if _is_pipx():
        return _join("pipx", "inject", Path(sys.prefix).name, requirement)
    return _join(*_pip_install(), requirement)


def command_to_add_extra(extra: str) -> str:
    """Return the shell command that installs Quorumeter with an extra, from the same source."""
    source = _source_with(extra)
    if _is_pipx():
        return _join("pipx", "install", "--force", *source)
    if Path(sys.prefix, "uv-receipt.toml").is_file():
        return _join("uv", "tool", "install", "--force", *source)
    return _join(*_pip_install(), *source)


def _is_pipx() -> bool:
    return Path(sys.prefix, "pipx_metadata.json").is_file()


def _pip_install() -> list[str]:
    # The environments that uv creates have no pip.
    if find_spec("pip") is None and _metadata("INSTALLER").strip() == "uv":
        return ["uv", "pip", "install", "--python", sys.executable]
    return [sys.executable, "-m", "pip", "install"]


def _source_with(extra: str) -> list[str]:
    """Return the installer's arguments for the source that it recorded (PEP 610)."""
    from urllib.request import url2pathname  # noqa: PLC0415 - slow to import, and rarely needed

    name = f"{DISTRIBUTION}[{extra}]"
    origin: dict[str, Any] = json.loads(_metadata("direct_url.json") or "{}")
    url = origin.get("url")
    if url is None:  # installed from a package index
        return [name]
    if has_password(url):
        return [f"{name} @ URL"]
    if origin.get("dir_info", {}).get("editable"):
        return ["--editable", f"{url2pathname(url.removeprefix('file://'))}[{extra}]"]
    if repository := origin.get("vcs_info"):
        url = f"{repository['vcs']}+{url}@{repository['commit_id']}"
    if subdirectory := origin.get("subdirectory"):
        url = f"{url}#subdirectory={subdirectory}"
    return [f"{name} @ {url}"]


def _metadata(file_name: str) -> str:
    """Return a file of the installed distribution's metadata, or "" if there is none."""
    from importlib import metadata  # noqa: PLC0415 - slow to import, and rarely needed

    with suppress(metadata.PackageNotFoundError):
        return metadata.distribution(DISTRIBUTION).read_text(file_name) or ""
    return ""


def _join(*words: str) -> str:
    return subprocess.list2cmdline(words) if sys.platform == "win32" else shlex.join(words)
