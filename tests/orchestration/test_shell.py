"""A suggested command reaches its program unchanged through this system's shell: sh or cmd.exe."""

import json
import subprocess
import sys

import pytest

from orchestration import shell

WORDS = [
    "plain",
    "",
    r"C:\Users\Ada Lovelace\reports" + "\\",
    "downtime<30s and lost=0",
    'p99 of "POST /orders" < 1s',
    "postgresql://app@127.0.0.1/shop?a=1&options=-cx%3Dy",
    "it's $HOME | a^b",
]


def test_shell_passes_each_word_on(tmp_path):
    program = tmp_path / "print arguments.py"
    program.write_text("import json, sys; print(json.dumps(sys.argv[1:]))")
    command = shell.join([sys.executable, program, *WORDS])
    output = subprocess.check_output(command, shell=True, stdin=subprocess.DEVNULL)  # noqa: S602
    assert json.loads(output) == WORDS


@pytest.mark.parametrize("typed", ["-t 9 --quorum 1", "-t9 -k1", "--run-time=9 --quorum=1"])
def test_suggested_value_replaces_an_option_under_any_of_its_names(typed):
    words = shell.with_options(typed.split(), {"--duration": 30, "--k": 2})
    assert words == ["--duration", "30", "--k", "2"]
