"""Plain pytest says that it runs the slow tests too, and how to leave them out."""

import os
import subprocess
import sys

import pytest

from tests.suites import TESTS


@pytest.mark.parametrize("arguments", [[], ["--suite=default"], ["."]])
def test_header_names_the_default_suite_unless_tests_were_selected(tmp_path, arguments):
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.suites", *arguments],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(TESTS.parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED, done.stderr
    assert ("--suite=default" in done.stdout) is (not arguments)
