"""A folder of simulated runs, and what `quorumeter advise` answers there."""

import json
import re
import shlex
from typing import NamedTuple

import click
import pytest

from orchestration.cli.main import cli, run
from tests.orchestration.decide.advise.folders import Reports
from tests.orchestration.engines.runbooks.memos import Memo


class Answer(NamedTuple):
    code: int
    advice: dict
    memo: Memo
    skipped: set[str]

    @property
    def k(self):
        return self.advice["chosen"].get("postgres")


def check_suggested_commands(text):
    """Each has only known options with their values, and an address if it requires one."""
    for line in re.findall(r"(?:`|^)quorumeter ([^`\n]+)", text, flags=re.MULTILINE):
        name, *words = shlex.split(line)
        command = cli.get_command(click.Context(cli), name)
        command.make_parser(click.Context(command)).parse_args([*words])
        assert name not in {"drill", "estimate"} or re.search(r"URL|://", line), line


@pytest.fixture
def reports(tmp_path):
    return Reports(tmp_path)


@pytest.fixture
def answer(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def answer(*arguments, has_page=False):
        with monkeypatch.context() as patch:
            if not has_page:  # drawing its chart takes most of the time
                patch.setattr("orchestration.runner.output.pages", lambda _: {})
            code = run(["advise", "--out", ".", "--json", *arguments])
        out, err = capsys.readouterr()
        memo = Memo((tmp_path / "advice" / "summary.md").read_text("utf-8"))
        check_suggested_commands(memo.answer)
        skipped = {"/".join(parts) for parts in re.findall(r"Skipped (\w+)[/\\](\d+)", err)}
        return Answer(code, json.loads(out), memo, skipped)

    return answer
