"""The import walls of the ruff.toml files name every module that there is."""

import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def modules_of(package):
    """The modules and packages directly below a package, by their full names."""
    folder = ROOT / package
    files = {path.stem for path in folder.glob("*.py") if not path.stem.startswith("__")}
    packages = {path.parent.name for path in folder.glob("*/__init__.py")}
    return {f"{package.replace('/', '.')}.{name}" for name in files | packages}


def banned_in(folder):
    config = tomllib.loads((ROOT / folder / "ruff.toml").read_text(encoding="utf-8"))
    return set(config["lint"]["flake8-tidy-imports"]["banned-api"])


@pytest.mark.parametrize("folder", ["orchestration/load", "locustfiles"])
def test_load_side_may_import_nothing_else_of_the_orchestrator(folder):
    """Code inside Locust's process imports only orchestration.load and the text formats."""
    names = ("load", "input_files", "json_lines", "text")
    allowed = {f"orchestration.{name}" for name in names}
    assert modules_of("orchestration") - allowed <= banned_in(folder)
    assert "kv_app" in banned_in(folder)


def test_orchestrator_may_import_only_the_shared_folders_of_the_load_side():
    """What the two processes share is plain Python; everything else imports gevent."""
    shared = {"orchestration.load.connections", "orchestration.load.contract"}
    others = modules_of("orchestration/load") - shared
    assert others <= banned_in("orchestration")
    assert {"locust", "gevent", "locustfiles", "kv_app"} <= banned_in("orchestration")


def test_store_may_import_nothing_of_the_tool():
    """kv_app knows nothing of benchmarks."""
    assert {"locust", "locustfiles", "orchestration"} <= banned_in("kv_app")
