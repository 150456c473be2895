"""Commands that users can paste into a shell, such as the one that installs a missing package."""

import shlex
import subprocess
import sys
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path


def shell_command(words: Iterable[str]) -> str:
    """Return a command line, quoted for this system's shell."""
    return subprocess.list2cmdline([*words]) if sys.platform == "win32" else shlex.join(words)


def install_command(requirement: str) -> str:
    """Return the command that installs a Python package into the environment of this program.

    A bare ``pip install`` would use the first pip on the PATH. Under pipx or uv, that pip belongs
    to another environment.
    """
    prefix = Path(sys.prefix)
    if (prefix / "pipx_metadata.json").exists():
        return shell_command(["pipx", "inject", prefix.name, requirement])
    if _is_made_by_uv(prefix) and find_spec("pip") is None:
        return shell_command(["uv", "pip", "install", "--python", sys.executable, requirement])
    return shell_command([sys.executable, "-m", "pip", "install", requirement])


def _is_made_by_uv(prefix: Path) -> bool:
    try:
        lines = (prefix / "pyvenv.cfg").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return False
    return any(line.partition("=")[0].strip() == "uv" for line in lines)
