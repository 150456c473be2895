"""Lists what a version offers to programs, as one line per name.

This module runs on today's code and on that of the baseline.
"""

import re

import click

_SECTION = re.compile(r"(?m)^#+ (.+)\n((?:(?!#).*\n)*)")
_FIRST_CELL = re.compile(r"(?m)^\| (`[^|]+`) \|")
_IMPORT = re.compile(r"(?m)^from (orchestration[\w.]*) import ([\w, ]+)$")


def options():
    """Each option and argument of each command, and each value of one that has a list of them."""
    from orchestration.cli.main import cli  # noqa: PLC0415 - the caller chooses the version

    for name, command in {"quorumeter": cli, **cli.commands}.items():
        yield name
        for parameter in command.get_params(click.Context(command)):
            for word in (*parameter.opts, *parameter.secondary_opts):
                yield f"{name} {word}"
            for value in getattr(parameter.type, "choices", ()):
                yield f"{name} {parameter.opts[0]} {value}"


def fields(tree):
    """The files and fields in the reference, which tests/docs compares with the stored types."""
    page = (tree / "docs" / "reference" / "run-files.md").read_text("utf-8")
    for heading, text in _SECTION.findall(page):
        # A file is the same whichever section lists it, but a field belongs to its heading.
        owner = "Files" if "\n| File |" in text else heading
        for cell in _FIRST_CELL.findall(text):
            yield from (f"{owner}: {name}" for name in re.findall(r"`(.+?)`", cell))


def imports(tree):
    """What the manual and its examples import, in the notation of `pkgutil.resolve_name`."""
    for pattern in ("docs/**/*.md", "docs/examples/**/*.py", "tests/plugin/src/**/*.py"):
        for path in tree.glob(pattern):
            for module, names in _IMPORT.findall(path.read_text("utf-8")):
                yield from (f"{module}:{name}" for name in names.split(", "))


def sessions(listing):
    """The names in the output of ``nox --list``."""
    return re.findall(r"(?m)^[*-] (\w+)", listing)
