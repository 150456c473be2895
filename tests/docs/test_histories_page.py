"""docs/guides/histories.md: its examples do what it says, and its tables are the format."""

import re

from orchestration.cli.main import run
from orchestration.histories.operation import Kind, Operation, Outcome
from tests.docs.pages import ROOT, inline_code_of, table_after

PAGE = ROOT / "docs" / "guides" / "histories.md"


def block_of(language):
    match = re.search(
        rf"^```{language}\n(.*?)^```$", PAGE.read_text("utf-8"), re.MULTILINE | re.DOTALL
    )
    assert match is not None
    return match[1]


def test_example_is_judged_as_shown(tmp_path, capsys):
    """The command prints what the page has, but for spaces."""
    path = tmp_path / "history.jsonl"
    path.write_text(block_of("json"), encoding="utf-8")
    assert run(["check", str(path)]) == 1
    captured = capsys.readouterr()
    assert (captured.err + captured.out).split() == block_of("text").split()


def test_example_in_python_runs():
    """As it stands, with a dict for a store."""
    names: dict[str, object] = {}
    exec(compile(block_of("python"), PAGE, "exec"), names)  # noqa: S102 - the page's own
    assert len(names["history"]) == 2


def test_each_field_and_word_is_explained():
    """The tables have all of them, by the names that files have."""
    rows = table_after(PAGE, "File format")
    fields = {name for row in rows for name in re.findall(r"`(\w+)`", row[0])}
    assert fields == {*Operation.__struct_encode_fields__}
    assert {*Kind, *Outcome} <= set(inline_code_of(PAGE))
