"""The help and the manual show one name per fault."""

import re

import pytest

from orchestration.cli.main import cli, run
from orchestration.config.fault_names import OTHER_NAMES
from tests.docs.pages import ROOT, name_of, table_after

PAGE = ROOT / "docs" / "reference" / "run-files.md"
HEADING = "Names of faults"
MANUAL = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
EXAMPLES = sorted(
    path for path in ROOT.glob("docs/examples/**/*") if path.suffix in {".py", ".sh", ".toml"}
)
OTHER = f"(?:{'|'.join(OTHER_NAMES)})"
# "kill" and "freeze" are also plain verbs, so they count only where a name stands.
AS_FAULT = re.compile(
    "|".join(
        [
            *(rf"(?<!-){name}" for name in OTHER_NAMES if "-" in name),  # not inside an anchor
            rf"`{OTHER}`",
            rf"\bnode\s+{OTHER}\b",
            rf"--faults[\s=]+(?:[\w-]+,)*{OTHER}\b",
            rf"\b{OTHER},\w|\w,{OTHER}\b",
            rf"^  {OTHER}  ",  # a term of the help
        ]
    ),
    re.MULTILINE,
)


@pytest.mark.parametrize(
    "text",
    [
        "$ quorumeter node kill leader",
        "--faults=freeze",
        "such as crash,freeze.",
        "| `kill` | The leader is killed. |",
        "Actions:\n  freeze     Suspend the node.",
        "the fault one-standby",
    ],
)
def test_other_name_is_found(text):
    assert AS_FAULT.search(text)


@pytest.mark.parametrize("option", ["-h", "--help"])
@pytest.mark.parametrize("command", sorted(cli.commands))
def test_help_has_no_other_name(command, option, capsys):
    assert run([command, option]) == 0
    assert not AS_FAULT.findall(capsys.readouterr().out)


@pytest.mark.parametrize("path", [*MANUAL, *EXAMPLES], ids=name_of)
def test_manual_has_other_names_only_in_their_section(path):
    text = path.read_text("utf-8")
    if path == PAGE:
        text = re.sub(rf"(?s)## {HEADING}\n.*?\n## ", "", text)
    assert not AS_FAULT.findall(text)


def test_section_has_every_pair():
    rows = table_after(PAGE, HEADING)
    assert {other.strip("`"): shown.strip("`") for shown, other, _ in rows} == OTHER_NAMES


def test_no_message_suggests_a_command_with_another_name():
    suggestion = re.compile(rf"(?:quorumeter node |--faults (?:[\w-]+,)*){OTHER}\b")
    sources = ROOT.glob("orchestration/**/*.py")
    assert not [name_of(path) for path in sources if suggestion.search(path.read_text("utf-8"))]
