"""nox lists the sessions for users first, and passes on the encoding that the user chose."""

import os
import re
import runpy
import sys
from pathlib import Path
from unittest import mock

import pytest

ROOT = Path(__file__).parents[3]


@pytest.fixture
def nox(monkeypatch):
    """The default suite's environment has no nox."""
    stand_in = mock.Mock()
    stand_in.command.CommandFailed = RuntimeError
    monkeypatch.setitem(sys.modules, "nox", stand_in)
    monkeypatch.setitem(sys.modules, "nox.command", stand_in.command)
    return stand_in


@pytest.fixture
def noxfile(nox):
    """Returns the names that the noxfile defines."""
    del nox
    with mock.patch("signal.signal"):
        return runpy.run_path(str(ROOT / "noxfile.py"))


def test_sessions_for_users_come_first_as_the_header_says(nox, noxfile):
    names = [call.args[0].__name__ for call in nox.session.call_args_list if call.args]
    named = re.search(r"For users: (.+)\.", noxfile["__doc__"])
    assert named
    for_users = re.split(", | and ", named[1])
    assert for_users[:3] == ["sweep", "web", "tests"]
    assert names[: len(for_users)] == for_users


@pytest.mark.usefixtures("nox")
@pytest.mark.parametrize(
    ("variables", "are_kept"),
    [
        ({"PYTHONIOENCODING": "utf-8", "PYTHONLEGACYWINDOWSSTDIO": "utf-8"}, False),  # pipx 1.15
        ({"PYTHONIOENCODING": "utf-8", "PYTHONLEGACYWINDOWSSTDIO": "1"}, True),
        ({"PYTHONIOENCODING": "utf-8"}, True),
    ],
)
def test_sessions_inherit_the_encoding_of_the_user_but_not_that_of_pipx(variables, are_kept):
    """With pipx's variables, a Windows console shows ± as two other characters."""
    with mock.patch.dict(os.environ, variables), mock.patch("signal.signal"):
        if "PYTHONLEGACYWINDOWSSTDIO" not in variables:
            os.environ.pop("PYTHONLEGACYWINDOWSSTDIO", None)
        runpy.run_path(str(ROOT / "noxfile.py"))
        inherited = {name: os.environ[name] for name in variables if name in os.environ}
    assert inherited == (variables if are_kept else {})
