"""The commands of the README's section "Your database", without any change."""

import json
import os
import re
import shlex
import sys
from contextlib import contextmanager
from pathlib import Path
from string import Template

import pytest

from tests.docs.pages import ROOT
from tests.journeys.deployments import postgres
from tests.journeys.user import TRIGGER, User

# With links of 1 to 3 ms, a sweep ends with exit code 0 only on an idle machine.
pytestmark = [pytest.mark.alone, pytest.mark.timeout(1_800)]


def commands_with(word):
    """Return the arguments and the comment of each command in the block that has this word."""
    section = (ROOT / "README.md").read_text("utf-8").partition("## Your database\n")[2]
    blocks = section.partition("\n## ")[0].split("```")[1::2]
    (block,) = (block for block in blocks if word in block)
    lines = (line.partition(" # ") for line in block.strip().splitlines())
    commands = [(shlex.split(command), comment) for command, _, comment in lines]
    assert {words[0] for words, _ in commands} == {"quorumeter"}
    return [(words[1:], comment) for words, comment in commands]


@contextmanager
def terminal_that_confirms():
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"y\n")
        yield terminal
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_local_postgres_has_the_stated_exit_codes_and_a_memo_for_k_1(tool, require_server):
    require_server("postgres")
    commands = commands_with("--engine postgres")
    assert [arguments[0] for arguments, _ in commands] == ["sweep", "chaos", "advise"]

    def run(arguments):
        with tool.started(*arguments) as process:  # `tool.run` would not wait long enough
            sys.stdout.write(process.communicate()[0])
        return process.returncode

    stated = [int(re.search(r"exit code (\d+)", comment)[1]) for _, comment in commands]
    assert [run(arguments) for arguments, _ in commands] == stated
    advice = json.loads(Path("reports/advice/advice.json").read_bytes())
    assert advice["chosen"] == {"postgres": 1}
    assert len(advice["runs"]) == 2
    assert "(k=1)" in Path("reports/advice/summary.md").read_text("utf-8")


def test_existing_postgres_is_swept_and_drilled_and_gets_a_memo_for_k_1(
    tmp_path, require_server, require_program
):
    (sweep, _), (drill, _), (advise, memo_path) = commands_with("--attach")
    with postgres.running(tmp_path, require_server, require_program) as staging:
        user, original = User(staging, tmp_path / "work"), staging.state()
        _, superuser_url = staging.sweep_options

        def run(arguments, exit_code):
            variables = {"URL": superuser_url, "TRIGGER": TRIGGER}
            words = (Template(word).substitute(variables) for word in arguments)
            with terminal_that_confirms() as terminal:
                user.run(*words, exit_code=exit_code, stdin=terminal)

        run(sweep, 0)
        assert staging.state() == original
        run(drill, 1)  # the standby is asynchronous, and cut off before the crash
        run(advise, 0)
    memo = tmp_path / "work" / memo_path
    assert re.search(staging.title.removeprefix("^"), memo.read_text("utf-8"))
    advice = json.loads(memo.with_name("advice.json").read_bytes())
    assert advice["chosen"] == {"postgres": 1}
    ((drilled,),) = (option["drills"] for option in advice["options"] if option["k"] == 0)
    assert drilled["failovers"] == 1
    assert drilled["lost"] > 0
