"""Builds the command that adds a package to the environment in which Quorumeter runs.

A plain ``pip install`` would change another environment if pipx or uv installed Quorumeter.
"""

import sys
from importlib.util import find_spec
from pathlib import Path

from orchestration import shell


def command_to_install(requirement: str) -> str:
    """Return the shell command that installs a requirement such as ``patroni[etcd3]``."""
    prefix = Path(sys.prefix)
    # uvx and `pipx run` keep their environments in a cache, which must not be changed.
    if (prefix / "pipx_metadata.json").is_file():
        if _is_cache(prefix.parent):
            return f"pipx run --with {_join(requirement)} ... (your other arguments)"
        return _join("pipx", "inject", prefix.name, requirement)
    if find_spec("pip"):
        return _join(sys.executable, "-m", "pip", "install", requirement)
    # The environments that uv creates have no pip.
    if _is_cache(prefix.resolve().parent.parent):
        return f"uvx --with {_join(requirement)} ... (your other arguments)"
    # Also for `uv tool install`, whose --with would remove the packages that were added before.
    return _join("uv", "pip", "install", "--python", sys.executable, requirement)


def _is_cache(folder: Path) -> bool:
    return (folder / "CACHEDIR.TAG").is_file()


def _join(*words: str) -> str:
    return shell.join(words)
