"""The reference of options, from the definitions of the command line.

An option is shared if several commands have it with the same description, which is its help up to
"Default:". The shared row has the most common default. A command with another default, or another
form of the value, has a row of its own, with only the first sentence of the description.
"""

import inspect
import re
from collections import Counter, defaultdict
from typing import NamedTuple

import click

from orchestration.cli.main import SECTIONS
from orchestration.text import series
from tests.docs.pages import anchor_of

INTRODUCTION = """\
# Options

<!-- Generated from orchestration/cli by nox -s docs. -->

This page has the `--help` of every command. [Commands](commands.md) links each to its guide.
A command takes the options that its section names, and `-h` and `--help`. Options that mean the
same in several commands are explained once, under [Shared options](#shared-options).

Before a command's name, `quorumeter --debug` makes it print the traceback of an error.
`quorumeter --version` prints the version.
"""
SHARED_INTRODUCTION = """\
## Shared options

A command takes only those of these options that its own section names. A default in that section
replaces the one here, together with the sentences after it.
"""
# A shared option is listed under its heading in the first command that has it. These headings
# would be unclear without that command.
_SHARED_HEADINGS = {
    "Trials": "Trial options",
    "Your own workload": "Workload options",
    "Drill": "Drill options",
    "Application": "Drill options",
    "Rehearsal (without URL)": "Rehearsal options",
    "Options": "Other shared options",
}
_CODE = re.compile(r"`[^`]+`|(?<![\w-])--?[a-z][\w-]*|\b[A-Z]+(?:_[A-Z]+)+\b")


def markdown(text):
    """Options and variables become code, and any other markup stays text."""
    parts, end = [], 0
    for code in _CODE.finditer(text):
        parts += [_plain(text[end : code.start()]), f"`{code[0].strip('`')}`"]
        end = code.end()
    return "".join([*parts, _plain(text[end:])])


def _plain(text):
    return re.sub(r"[*<|]", r"\\\g<0>", text)


class Row(NamedTuple):
    """An option in the help of one command."""

    command: str
    heading: str
    name: str
    term: str
    description: str
    default: str  # with the sentences after it

    @property
    def key(self):
        return self.name, self.description

    @property
    def variant(self):
        return self.term, self.default


class Shared(NamedTuple):
    heading: str
    row: Row
    exceptions: list[str]  # the commands with another default


def _rows_of(command):
    context = click.Context(command)
    for heading, options in command.groups.items():
        for option in options:
            term, text = option.get_help_record(context)
            description, label, default = text.partition(" Default: ")
            name = next(name for name in option.opts if name.startswith("--"))
            yield Row(command.name, heading, name, term, description, label + default)


def _find_shared(commands):
    """Return the shared options by their key."""
    uses = defaultdict(list)
    for command in commands:
        for row in _rows_of(command):
            uses[row.key].append(row)
    shared = {}
    for key, rows in uses.items():
        # "See the list below" is true only in the command's own section.
        if len(rows) > 1 and " below" not in rows[0].description:
            counts = Counter(row.variant for row in rows)
            usual = max(rows, key=lambda row: counts[row.variant])
            heading = _SHARED_HEADINGS.get(rows[0].heading, f"{rows[0].heading} options")
            exceptions = [row.command for row in rows if row.default != usual.default]
            shared[key] = Shared(heading, usual, exceptions)
    return shared


def _link(text, heading):
    return f"[{text}](#{anchor_of(heading)})"


def _table(heading, rows):
    lines = [f"| `{term.replace('|', r'\|')}` | {text} |" for term, text in rows]
    return "\n".join([f"| {heading} | Meaning |", "| :-- | :-- |", *lines])


def _own_text(row, shared):
    if shared and row.default:
        # A search can lead to this row, so it must make sense without its link.
        summary = markdown(re.split(r"(?<=\.) ", row.description)[0])
        return f"{summary} See {_link(shared.heading, shared.heading)}.{markdown(row.default)}"
    return markdown(row.description + row.default)


def _option_blocks(command, shared_options):
    """Yield the table of the shared options that the command takes unchanged, then its own."""
    links, tables = defaultdict(list), defaultdict(list)
    for row in _rows_of(command):
        shared = shared_options.get(row.key)
        if shared and shared.row.variant == row.variant:
            links[row.heading].append(_link(f"`{row.name}`", shared.heading))
        else:
            tables[row.heading].append((row.term, _own_text(row, shared)))
    if links:
        lines = [f"| {heading} | {', '.join(names)} |" for heading, names in links.items()]
        yield "\n".join(["| Group | Shared options |", "| :-- | :-- |", *lines])
    for heading, rows in tables.items():
        yield _table(heading, rows)


def _command_blocks(command, shared_options):
    context = click.Context(command, info_name=command.name)
    usage = " ".join(["quorumeter", command.name, *command.collect_usage_pieces(context)])
    yield f"### {command.name}"
    yield markdown(inspect.cleandoc(command.help))
    yield f"```text\n{usage}\n```"
    examples = (f"# {description}\n{line}" for line, description in command.examples.items())
    yield "\n".join(["```sh", *examples, "```"])
    yield from _option_blocks(command, shared_options)
    for heading, meanings in command.terms.items():
        yield _table(markdown(heading), [(term, markdown(text)) for term, text in meanings.items()])


def _shared_blocks(shared_options):
    tables = defaultdict(list)
    for heading, row, exceptions in shared_options.values():
        text = markdown(row.description + row.default)
        if exceptions:
            text += f" The default differs in {series([_link(name, name) for name in exceptions])}."
        tables[heading].append((row.term, text))
    yield SHARED_INTRODUCTION.rstrip()
    for heading, rows in tables.items():
        yield f"### {heading}"
        yield _table("Option", rows)


def page():
    shared_options = _find_shared(command for section in SECTIONS.values() for command in section)
    blocks = [INTRODUCTION.rstrip()]
    for heading, commands in SECTIONS.items():
        blocks.append(f"## {heading}")
        for command in commands:
            blocks += _command_blocks(command, shared_options)
    blocks += _shared_blocks(shared_options)
    return "\n\n".join(blocks) + "\n"
