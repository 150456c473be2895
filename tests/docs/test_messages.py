"""The commands, options and pages that messages and help texts refer to exist."""

import re
import shlex
from functools import partial

import pytest
import uvicorn

from orchestration.cli.main import cli
from orchestration.config import cluster, limits, links, thresholds, workers
from orchestration.decide.advise.choice import requirements
from orchestration.errors import UsageError
from tests.docs.options import LOCUSTS_OWN, PGBENCHS_OWN, load_options, options_of, unknown_words
from tests.docs.pages import ROOT
from tests.docs.texts import FILLED_IN, SOURCES, TEXTS

# Words that follow "quorumeter" where a sentence talks about the program itself.
PROSE = {"command", "did", "lacks", "on", "reads", "to"}
# Messages refer to these by name, without their required arguments.
MENTIONED = {
    "compare",
    "rehearse --faults",
    "drill --resume",
    "estimate",
    "sweep --resume",
    "worker",
}
HELP = {
    "--help",
    "COMMAND --help",
    f"{FILLED_IN} --help",
    "-h",
    "COMMAND -h",
    "sweep -h",
    "--version",
}
# Options of valkey-cli, etcdctl, mariadb, nats, patronictl, pipx and uvx.
OTHERS = {
    "--apply",
    "--endpoints",
    "--format",
    "--init-command",
    "--pattern",
    "--prefix",
    "--replicas",
    "--scan",
    "--with",
}


@pytest.mark.parametrize("text", [text for text in TEXTS if "quorumeter " in text])
def test_every_command_in_a_message_exists(text):
    for words in re.findall(r"\bquorumeter ([a-z][^`.,;:)]*)", text):
        name, *more = words.split()
        if name not in PROSE:
            assert not unknown_words([name, *(word for word in more if word[:2] == "--")]), words


TYPED = {
    line
    for text in TEXTS
    for line in re.findall(r"`quorumeter (.+?)`", text)
    + re.findall(r"^quorumeter (.+)(?<!\.)$", text)
}


@pytest.mark.parametrize("line", sorted(TYPED - {FILLED_IN} - MENTIONED - HELP))
def test_every_command_that_is_to_be_typed_is_understood(line):
    """By the parser itself, with its values."""
    url = rf"NODE_URL|\$\w*URL|(?<=--attach )(?:URL|{FILLED_IN})"
    line = re.sub(r"^(drill|estimate) URL", r"\1 postgresql://127.0.0.1/shop", line)
    line = line.replace(f"--engine {FILLED_IN}", "--engine postgres")
    line = line.replace("--rate N", "--rate 10")
    name, *arguments = shlex.split(re.sub(url, "http://127.0.0.1:8000", line))
    cli.commands[name].make_context(name, arguments)


def test_every_option_in_a_message_exists():
    valid_options = set().union(*(options_of(command) for command in cli.commands.values()))
    valid_options |= load_options() | options_of(uvicorn.main) | LOCUSTS_OWN | PGBENCHS_OWN | OTHERS
    assert not set(re.findall(r"(?<![\w-])--[a-z][a-z-]*", " ".join(TEXTS))) - valid_options


def test_every_page_that_the_code_names_exists():
    """In docstrings, too: those of commands are their help texts."""
    sources = " ".join(path.read_text("utf-8") for path in SOURCES)
    pages = set(re.findall(r"\bdocs/[\w/-]+\.md", sources))
    assert pages
    assert {page for page in pages if not (ROOT / page).is_file()} == set()


@pytest.mark.parametrize(
    "parse",
    [
        limits.DURATION.parse,
        limits.VALUE_BYTES.parse,
        links.parse_links,
        limits.parse_sizes,
        partial(limits.parse_quorums, followers=5),
        workers.parse_address,
        cluster.parse_acks,
        requirements.parse,
        thresholds.parse_threshold,
    ],
)
def test_every_example_in_a_refusal_is_accepted(parse):
    with pytest.raises(UsageError) as refused:
        parse("?", "--option")
    offer = r".*(?:such as|Example:|one or more of) (.+?)(?:, (?:within|separated) .*)?\.$"
    (examples,) = re.findall(offer, str(refused.value))
    for example in [examples] if examples.startswith("'") else re.split(r" or | and |, ", examples):
        assert parse(example.strip("'"), "--option")
