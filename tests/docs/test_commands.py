"""What the pages have a reader type exists: commands, options, sessions."""

import ast

import pytest

from orchestration.cli.main import cli
from tests.bench.__main__ import PARTS, make_parser
from tests.docs.options import LOCUSTS_OWN, PGBENCHS_OWN, load_options, options_of, unknown_words
from tests.docs.pages import PAGES, ROOT, inline_code_of, invocations_of, name_of, table_after

OTHERS = {"--no-deps", "--build", "--draw", "--"}
QUORUMETER_SESSIONS = {"sweep": "sweep", "saturate": "saturate", "web": "web"}


def bench_options():
    return {name for name in make_parser()._option_string_actions if name.startswith("--")}


NOXFILE = ast.parse((ROOT / "noxfile.py").read_text(encoding="utf-8"))
(CAMPAIGNS,) = (
    ast.literal_eval(node.value)
    for node in NOXFILE.body
    if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "CAMPAIGNS"
)


def sessions():
    """The names of nox's sessions."""
    return set(CAMPAIGNS) | {
        node.name
        for node in NOXFILE.body
        if isinstance(node, ast.FunctionDef)
        and any("session" in ast.unparse(decorator) for decorator in node.decorator_list)
    }


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_call_of_quorumeter_exists(page):
    """Commands and their options are those of the command line."""
    wrong = {
        call.line: unknown
        for call in invocations_of(page, "quorumeter")
        if (unknown := unknown_words(call.arguments))
    }
    assert not wrong


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_nox_session_exists(page):
    """And what is handed on to quorumeter behind ``--`` exists too."""
    session_names = sessions()
    for call in invocations_of(page, "nox"):
        before, *behind = " ".join(call.arguments).split(" -- ")
        named = before.split()[1:] if before.startswith("-s") else []
        assert set(named) <= session_names, call.line
        if behind and named and named[0] in QUORUMETER_SESSIONS:
            assert not unknown_words([QUORUMETER_SESSIONS[named[0]], *behind[0].split()]), call.line


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_option_in_a_sentence_exists(page):
    """An option that is named alone is quorumeter's, the load generator's or the bench's."""
    valid_options = set().union(*(options_of(command) for command in cli.commands.values()))
    valid_options |= load_options() | bench_options() | LOCUSTS_OWN | PGBENCHS_OWN | OTHERS
    named = {code.split()[0].split("=")[0] for code in inline_code_of(page) if code[:2] == "--"}
    if page.name == "upgrading.md":
        named -= {row[1].split("`")[1] for row in table_after(page, "Names") if "`" in row[1]}
    assert not named - valid_options


@pytest.mark.parametrize(
    ("page", "heading", "names"),
    [("store/benchmarks", "Parts", PARTS), ("testing", "Campaigns", CAMPAIGNS)],
)
def test_table_has_all_parts_and_campaigns(page, heading, names):
    rows = table_after(ROOT / "docs" / f"{page}.md", heading)
    assert {name.strip("`") for row in rows for name in row[0].split(", ")} == set(names)


def test_reading_commands_finds_what_a_page_runs():
    """The tests above look at something: the pages do run the tool and its sessions."""
    calls = [call for page in PAGES for call in invocations_of(page, "quorumeter")]
    assert {call.arguments[0] for call in calls if call.arguments} >= set(cli.commands)
    assert unknown_words(["sweep", "--no-such-option"]) == ["--no-such-option"]
    assert unknown_words(["swep"]) == ["swep"]
    assert {"sweep", "web", "tests", "bench", "compose", "kills"} <= sessions()
