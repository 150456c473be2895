"""The reference of options, from the definitions of the command line."""

import inspect
import re

import click

from orchestration.cli.main import SECTIONS

INTRODUCTION = """\
# Options

<!-- Generated from orchestration/cli by nox -s docs. -->

This page has the `--help` of every command. [Commands](commands.md) links each to its guide.
Before a command's name, `quorumeter --debug` makes it print the traceback of an error.
`quorumeter --version` prints the version.
"""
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


def _table(heading, rows):
    cells = ((term.replace("|", r"\|"), markdown(text)) for term, text in rows)
    lines = [f"| `{term}` | {text} |" for term, text in cells]
    return "\n".join([f"| {heading} | Meaning |", "| :-- | :-- |", *lines])


def _blocks(command):
    context = click.Context(command, info_name=command.name)
    usage = " ".join(["quorumeter", command.name, *command.collect_usage_pieces(context)])
    yield f"### {command.name}"
    yield markdown(inspect.cleandoc(command.help))
    yield f"```text\n{usage}\n```"
    examples = (f"# {description}\n{line}" for line, description in command.examples.items())
    yield "\n".join(["```sh", *examples, "```"])
    for heading, options in command.groups.items():
        if rows := [*filter(None, (option.get_help_record(context) for option in options))]:
            yield _table(heading, rows)
    for heading, meanings in command.terms.items():
        yield _table(markdown(heading), meanings.items())


def page():
    blocks = [INTRODUCTION.rstrip()]
    for heading, commands in SECTIONS.items():
        blocks.append(f"## {heading}")
        blocks += [block for command in commands for block in _blocks(command)]
    return "\n\n".join(blocks) + "\n"
