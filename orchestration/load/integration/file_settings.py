"""Which of a user's Locust settings apply when Quorumeter runs the user's locustfile.

Those that choose what the users do apply: the host, tags, user classes, and the options that the
file defines. Quorumeter decides how many users run, for how long, and in which processes.
"""
# mypy: disable-error-code="no-untyped-call"
# Locust's parser is not typed.

import os
from argparse import Action
from collections.abc import Sequence
from functools import cache
from typing import Any, override

from locust.argument_parser import (
    LocustArgumentParser,
    LocustConfigParser,
    get_empty_argument_parser,
    get_parser,
    setup_parser_arguments,
)

from orchestration.load.contract import user_folders
from orchestration.load.integration import options

# Locust's own options that a user may set.
ALLOWED = frozenset(
    {
        "host",
        "tags",
        "exclude_tags",
        "user_classes",
        "equal_weights",
        "config_users",
        "loglevel",
        "profile",
    }
)
# The load's options for which a trial reports the value that Quorumeter has passed.
PLANNED = frozenset({"write_quorum", "rate", "warmup", "duration", "total_requests"})


@cache
def _own_parser() -> Any:
    """Locust's parser, without configuration files and without the locustfile's options."""
    parser = get_empty_argument_parser(default_config_files=())
    setup_parser_arguments(parser)
    return parser


def _reserved() -> list[Action]:
    actions = _own_parser()._actions  # noqa: SLF001
    return [action for action in actions if action.dest not in ALLOWED]


def _reserved_variables() -> set[str | None]:
    return {getattr(action, "env_var", None) for action in _reserved()}


def reserved_values(words: Sequence[str]) -> dict[str, Any]:
    """Returns what Locust's reserved options are if it gets only these words."""
    options = _own_parser().parse_args(words, env_vars={})
    # Without --headless, these two only fill in the web form, so a file may choose their defaults.
    names = {action.dest for action in _reserved()} - {"num_users", "spawn_rate"}
    return {name: value for name, value in vars(options).items() if name in names}


def restore_variables() -> None:
    """Sets the user's LOCUST_ variables, except those of reserved options."""
    reserved = _reserved_variables()
    for name, value in user_folders.locust_variables().items():
        if name not in reserved:
            os.environ[name] = value


def ignored_variables() -> list[str]:
    """Returns the variables of reserved options that the user or the locustfile has set."""
    reserved = _reserved_variables()
    names = {*user_folders.locust_variables(), *os.environ}
    return sorted(name for name in names if name in reserved)


def check_arguments(arguments: Sequence[str]) -> None:
    """Raises a ValueError if the words of --locust-options set a reserved option."""
    actions = get_parser(())._actions  # noqa: SLF001
    known = {name for action in actions for name in action.option_strings}
    # An ordinary locustfile may define options of its own with these names.
    planned = [
        action
        for action in actions
        if action.dest in PLANNED and getattr(action.type, "__module__", "") == options.__name__
    ]
    reserved = {name for action in (*_reserved(), *planned) for name in action.option_strings}
    for word in arguments:
        option = word.partition("=")[0]
        if option not in known and not option.startswith("--"):
            option = option[:2]  # as in -u10
        # A host here would override the cluster's address for a SqlUser or KvUser.
        if option in {*reserved, "--host", "-H"}:
            raise ValueError(
                f"--locust-options cannot set {option}, because Quorumeter controls how Locust "
                "runs. It accepts --tags, --exclude-tags, --equal-weights, --config-users, "
                "--loglevel, --profile, names of user classes, and the options that the locustfile "
                "defines. Pass --host, --users, k, the rate, the duration and a drill's "
                "--spawn-rate to Quorumeter itself."
            )


class ConfigFiles(LocustConfigParser):
    """Reads ``locust.conf`` and Locust's other configuration files, without reserved options.

    Attributes:
        notes: for each file that has settings, a sentence on which of them apply.
    """

    def __init__(self) -> None:
        self.notes: dict[str, str] = {}

    def apply_to(self, parser: LocustArgumentParser, **_: object) -> None:
        parser._config_file_parser = self  # noqa: SLF001 - Locust creates the parser
        parser.allow_abbrev = False  # or "--user 5" would get past `check_arguments`

    @override
    def parse(self, stream: Any) -> Any:
        reserved = {name.lstrip("-") for action in _reserved() for name in action.option_strings}
        settings = super().parse(stream)
        ignored = [key for key in settings if key.lstrip("-") in reserved]
        for key in ignored:
            del settings[key]
        parts = [
            f"{verb} {', '.join(keys)}"
            for verb, keys in (("using", settings), ("ignoring", ignored))
            if keys
        ]
        if parts:
            remedy = " Set the load on the command line, as with -u." if ignored else ""
            self.notes[stream.name] = (
                f"Locust settings in {stream.name}: {'; '.join(parts)}.{remedy}"
            )
        return settings
