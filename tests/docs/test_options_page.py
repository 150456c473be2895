"""A reader who follows the links of the reference finds what each command's parser has.

These tests read the committed page, and share no logic with its generator.
"""

import re
from collections import Counter

import click
import pytest

from orchestration.cli.main import cli
from tests.docs.pages import ROOT, anchor_of, prose_of

PAGE = ROOT / "docs" / "reference" / "options.md"
SECTIONS = {
    anchor_of(heading): text
    for heading, text in re.findall(r"(?ms)^### (.+?)\n(.*?)(?=^#|\Z)", prose_of(PAGE))
}
EXCEPTIONS = " The default differs in "
REFERENCE = re.compile(
    r"(?P<summary>.+) See \[.+?\]\(#(?P<anchor>.+?)\)\.(?P<default> Default: .+)"
)


def plain(text):
    return text.replace("`", "").replace("\\", "")


def names_in(term):
    return re.findall(r"(?<![\w-])--?[a-z][\w-]*", term, re.IGNORECASE)


def rows_in(anchor):
    """The heading of its table, the term and the text of each option in a section."""
    for heading, table in re.findall(r"\| (.+) \| Meaning \|\n((?:\|.*\n)+)", SECTIONS[anchor]):
        for term, text in re.findall(r"(?m)^\| `(-.+?)` \| (.*) \|$", table):
            yield heading, plain(term), plain(text)


def follow_link(anchor, name):
    """The term and the help in the only row of this option, and the commands that it excepts."""
    [(term, text)] = [(term, text) for _, term, text in rows_in(anchor) if name in names_in(term)]
    text, _, exceptions = text.partition(EXCEPTIONS)
    return term, text, re.findall(r"\(#(.+?)\)", exceptions)


def documented_options(command):
    for heading, links in re.findall(r"(?m)^\| ([^`|]+) \| (\[`.+) \|$", SECTIONS[command]):
        for name, anchor in re.findall(r"\[`(.+?)`\]\(#(.+?)\)", links):
            term, text, exceptions = follow_link(anchor, name)
            assert command not in exceptions
            yield heading, term, text
    for heading, term, text in rows_in(command):
        if reference := REFERENCE.fullmatch(text):
            _, shared, exceptions = follow_link(reference["anchor"], names_in(term)[-1])
            own = shared.partition(" Default: ")[0] + reference["default"]
            assert own.startswith(reference["summary"])
            assert (command in exceptions) == (own != shared)
            yield heading, term, own
        else:
            yield heading, term, text


def parsed_options(command):
    context = click.Context(command)
    headings = {option: heading for heading, group in command.groups.items() for option in group}
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            term, text = option.get_help_record(context)
            assert {*names_in(term)} == {*option.opts, *option.secondary_opts}
            yield headings[option], term, plain(text)


@pytest.mark.parametrize("name", cli.commands)
def test_section_gives_exactly_the_options_of_its_command_with_their_help(name):
    assert sorted(documented_options(name)) == sorted(parsed_options(cli.commands[name]))


def test_help_that_refers_to_a_list_below_is_in_the_section_with_that_list():
    anchors = {anchor for anchor in SECTIONS for *_, text in rows_in(anchor) if " below" in text}
    assert anchors
    assert all(anchor in cli.commands and cli.commands[anchor].terms for anchor in anchors)


def test_no_other_option_is_explained_twice_in_the_same_words():
    descriptions = Counter(
        (names_in(term)[0], text.partition(" Default: ")[0])
        for anchor in SECTIONS
        for _, term, text in rows_in(anchor)
        if not REFERENCE.fullmatch(text) and " below" not in text
    )
    assert not [description for description, count in descriptions.items() if count > 1]
