"""Plugins and locustfiles written for 0.4.0 or 0.7.0 import these modules."""

import subprocess
import sys
from pathlib import Path

LISTS = sorted(Path(__file__).parent.glob("*/modules.txt"))
# Locust comes first, because it patches the standard library.
PROGRAM = """
import locust, importlib, sys
for name in sys.argv[1:]:
    module = importlib.import_module(name)
    assert module is sys.modules[module.__name__], name
    assert module.__name__.rpartition(".")[2] == name.rpartition(".")[2], name

import orchestration.engines.engine
from orchestration.engines import spec
from orchestration.engines.interface.engine import ClusterSpec, Engine
assert (orchestration.engines.engine.Engine, spec.ClusterSpec) == (Engine, ClusterSpec)
"""


def test_every_module_of_engines_and_load_is_importable_under_its_old_name():
    names = [name for path in LISTS for name in path.read_text(encoding="utf-8").split()]
    subprocess.run([sys.executable, "-c", PROGRAM, *names], check=True)
