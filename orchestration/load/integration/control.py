"""Keeps the start and the end of the load in Quorumeter's hands, whatever a locustfile sets.

Locust acts on the reserved options as Quorumeter has passed them. The file gets a copy, which it
can read and change without effect. It can end the load early, but cannot start or resize it.

This also holds for options that the file sets with `load_dotenv()`, `set_defaults` or
`parsed_options`. `runner.start()`, `runner.start_shape()` and `environment.stop_timeout` have no
effect. A `LoadTestShape` only selects user classes, if its stages list them by `get_run_time()`.

The file's `parsed_options.run_time` covers the warm-up, the duration, the last requests and any
head start, but not slow logins. It is None if the load has no set duration, as in a drill.
"""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import logging
import sys
from argparse import Namespace
from collections.abc import Callable, Sequence
from copy import copy
from types import MethodType
from typing import Any

import locust.main
from locust.runners import LocalRunner, MasterRunner

from orchestration.load.integration.file_settings import reserved_values

logger = logging.getLogger(__name__)
_create_environment = locust.main.create_environment


class Control:
    """The reserved options of one Locust process.

    Args:
        words: the options that Quorumeter has passed to Locust.
    """

    def __init__(self, words: Sequence[str]) -> None:
        self._reserved = reserved_values(words)

    def install(self) -> None:
        """Must be called after the file's import, so that its listeners cannot undo these."""
        locust.events.init_command_line_parser.add_listener(self._on_parser)
        locust.events.init.add_listener(self._on_init)
        locust.events.test_start._handlers.insert(0, _share_run_time)  # noqa: SLF001 - to be first
        vars(locust.main)["create_environment"] = self._create_environment
        for runner_class in (LocalRunner, MasterRunner):
            _divert(runner_class, "start", _ignore_start)
            _divert(runner_class, "start_shape", _ignore_start)
            if self._reserved["headless"]:
                # After a stop, Locust would wait for another start.
                _divert(runner_class, "stop", runner_class.quit)

    def _on_parser(self, parser: Any, **_: object) -> None:
        """A file can set options through variables, `sys.argv` and the parser's defaults."""
        parse_args = parser.parse_args

        def parse_and_restore(*arguments: Any, **keywords: Any) -> Any:
            options = parse_args(*arguments, **keywords)
            vars(options).update(self._reserved)
            return options

        parser.parse_args = parse_and_restore

    def _create_environment(self, user_classes: Any, options: Namespace, **keywords: Any) -> Any:
        files_options = copy(options)
        # Only the file sees the run time, because Locust's timer could cut a trial short.
        options.run_time = None
        # A master sends its workers only the options that Locust does not know.
        files_options.quorumeter_run_time = files_options.run_time
        return _create_environment(user_classes, files_options, **keywords)

    def _on_init(self, environment: Any, **_: object) -> None:
        """Restores the three settings that Locust reads from the environment."""
        environment.parsed_options.headless = self._reserved["headless"]
        environment.shape_class = None
        environment.stop_timeout = 0.0


def _share_run_time(environment: Any, **_: object) -> None:
    options = environment.parsed_options
    if options.worker:
        options.run_time = options.quorumeter_run_time


def _divert(runner_class: type, name: str, replacement: Callable[..., None]) -> None:
    """Gives all code but Locust's and Quorumeter's a replacement for a method of the runner.

    The choice is made when the method is looked up, because its caller may be a new greenlet.
    """
    method = getattr(runner_class, name)

    def look_up(runner: object) -> Any:
        module = sys._getframe(1).f_globals.get("__name__", "")  # noqa: SLF001 - it is documented
        if module.partition(".")[0] in {"locust", "orchestration"}:
            return MethodType(method, runner)
        return MethodType(replacement, runner)

    # An assignment has no effect. A file's wrapper would call the replacement in Locust's place.
    setattr(runner_class, name, property(look_up, lambda *_: None))


def _ignore_start(*_: object, **__: object) -> None:
    logger.warning("The locustfile tried to start users. Only Quorumeter starts them.")
