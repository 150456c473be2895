"""A report does not pay for importing what it does not use."""

import subprocess
import sys
from importlib import import_module
from unittest.mock import patch

from orchestration.analysis.lazy_imports import defer_import
from tests.orchestration.report.simulated import sweep, write_run

UNUSED = {"httpx", "pytest", "numpy.f2py.f2py2e", "orchestration.latency.measuring.measurement"}


def test_report_imports_neither_the_load_nor_numpys_tools(tmp_path):
    folder = write_run(tmp_path / "run", sweep(range(2)))
    program = (
        "import sys; from orchestration.cli.main import run; "
        f"run(['report', {str(folder)!r}]); print(*sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    modules = done.stdout.decode("ascii", "replace").split()
    assert "scipy.special" in modules
    assert UNUSED.isdisjoint(modules)


def test_deferred_module_runs_once_on_first_use(tmp_path, monkeypatch):
    (tmp_path / "toolbox").mkdir()
    (tmp_path / "toolbox" / "__init__.py").write_text("runs = []")
    (tmp_path / "toolbox" / "saw.py").write_text("from . import runs; runs.append(1); teeth = 24")
    monkeypatch.syspath_prepend(tmp_path)
    with patch.dict(sys.modules):
        toolbox = import_module("toolbox")
        defer_import("toolbox", "saw")
        defer_import("toolbox", "missing")
        assert toolbox.runs == []
        assert toolbox.saw.teeth == 24
        defer_import("toolbox", "saw")
        assert import_module("toolbox.saw").teeth == 24
        assert toolbox.runs == [1]
