"""The options that commands in the manual may use."""

import argparse

from orchestration.cli import hints
from orchestration.cli.main import cli
from orchestration.load.integration.options import add_options

# Of other programs' options the pages name these alone, in sentences.
LOCUSTS_OWN = {*hints.ADVICE}
PGBENCHS_OWN = {
    *("--client", "--define", "--initialize", "--jobs", "--latency-limit", "--max-tries"),
    *("--protocol", "--time"),
}


def options_of(command):
    """A command's options by all their names."""
    names = [
        name
        for parameter in command.params
        for name in (*parameter.opts, *parameter.secondary_opts)
    ]
    return {name for name in names if name.startswith("-")} | {"--help", "-h"}


def load_options():
    """The options that the load adds to Locust's."""

    class Parser(argparse.ArgumentParser):
        """Takes what Locust's parser takes."""

        def add_argument(self, *names, **more):
            """Adds an option; whether the web form shows it does not matter here."""
            more.pop("include_in_web_ui", None)
            return super().add_argument(*names, **more)

    parser = Parser()
    add_options(parser, {})
    return {name for name in parser._option_string_actions if name.startswith("--")}


def unknown_words(arguments):
    """What of a call of quorumeter does not exist."""
    if arguments[:1] == ["--debug"]:  # the one option that stands before a command's name
        arguments = arguments[1:]
    if not arguments or arguments[0] in {"--help", "--version", "-h"}:
        return []
    command = cli.commands.get(arguments[0])
    if command is None:
        return arguments[:1]
    used_options = {word.split("=")[0] for word in arguments if word.startswith("-")}
    return sorted(used_options - options_of(command))
