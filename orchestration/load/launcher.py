"""A program that runs Locust with a user's locustfile, in the user's working directory.

Usage: ``python -m orchestration.load.launcher OPTIONS [-- USER_OPTIONS]``. OPTIONS are those of
Locust and of `LoadPlan`, each as ``--name=value``. `workload/inspection.py` uses it to check a
file. The locustfile sees USER_OPTIONS, the words of ``--locust-options``, in `sys.argv` on import.
"""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import locust.main  # first, because it applies gevent's patches

# isort: split
import atexit
import logging
import os
import sys
from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import msgspec
from locust.argument_parser import get_parser, parse_locustfile_option
from locust.contrib.fasthttp import FastHttpUser
from locust.env import Environment

from orchestration.input_files import LOCUSTFILE, check_file, why_unreadable
from orchestration.load.contract import user_folders
from orchestration.load.contract.connection_check import (
    CHECK_VARIABLE,
    CLOSED_PORT_VARIABLE,
    CheckRequest,
)
from orchestration.load.contract.locustfile import (
    INSPECTION_VARIABLE,
    Inspection,
    Kind,
    Locustfile,
    Unusable,
    UserClass,
)
from orchestration.load.contract.passwords import load_masker, mask_files, name_masker
from orchestration.load.integration import background, file_settings, hooks, masking, pytest_users
from orchestration.load.integration.connection_check import ConnectionCheck
from orchestration.load.integration.control import Control
from orchestration.load.integration.coordination import USAGE_EXIT_CODE
from orchestration.load.integration.observer_hooks import ObserverHooks
from orchestration.load.integration.options import SETTINGS
from orchestration.load.integration.process import prepare_process
from orchestration.load.integration.source_lines import describe, location
from orchestration.load.integration.task_hooks import why_unschedulable
from orchestration.load.integration.write_guard import close_port
from orchestration.load.measuring.observer import idle_lateness_ns

type UserClasses = Mapping[str, type[locust.User]]

_LOAD_OPTIONS = {
    f"--{name.replace('_', '-')}": name
    for name in (*SETTINGS, "engine", "results_dir", "head_start", "may_hurry")
}
_KIND_OF_BASE: dict[str, Kind] = {"SqlUser": "sql", "KvUser": "key-value"}
_load_locustfiles = locust.main.merge_locustfiles_content
# `__name__` is "__main__", and the tool looks for causes under the name of its package.
logger = logging.getLogger("orchestration.load.launcher")


class Launch:
    """Loads the file in Locust's place, and prepares Locust for the kind of its users."""

    def __init__(self, words: Sequence[str]) -> None:
        split = words.index("--") if "--" in words else len(words)
        self._user_options = [*words[split + 1 :]]
        self._load_options = [word for word in words[:split] if _is_load_option(word)]
        self._options = [word for word in words[:split] if not _is_load_option(word)]
        self._answer_path = os.environ.pop(INSPECTION_VARIABLE, "")
        self._path: Path | None = None
        self._config_files = file_settings.ConfigFiles()
        self._check: ConnectionCheck | None = None

    def run(self) -> None:
        prepare_process()
        masking.install()
        # Measured before Locust starts. A sleep in its event `init` would let users start early.
        idle_lateness_ns()
        sys.argv = ["locust", *self._options]
        # Locust has no event between reading its first options and importing the file.
        locust.main.merge_locustfiles_content = self._load
        # The tool masks these files too, unless it was killed. Locust's own handler runs before
        # this one, and waits for the processes that it has forked.
        if csv := dict(word.partition("=")[::2] for word in self._options).get("--csv"):
            atexit.register(_mask_at_exit, Path(csv).parent, os.getpid())
        try:
            locust.main.main()
        except SystemExit as request:
            if self._path is not None:
                _log_exit_by_file(request, self._path)
            raise

    def _load(self, locustfiles: list[str]) -> Any:
        path = Path(parse_locustfile_option().locustfile)  # type: ignore[attr-defined]
        self._path = path
        user_folders.restore()
        file_settings.restore_variables()
        # What the file prints must not get between the messages for the live page.
        sys.stdout = sys.stderr
        # A file may read its own options on import.
        sys.argv = self._command_line(self._user_options)
        if port := os.environ.pop(CLOSED_PORT_VARIABLE, ""):
            close_port(int(port))
        if request := os.environ.pop(CHECK_VARIABLE, ""):
            self._check = ConnectionCheck(msgspec.json.decode(request, type=CheckRequest))
        background.install(path)
        try:
            users, _, tasks, shape = self._import(locustfiles, path)
            load_masker.cache_clear()  # the file may have set variables
            name_masker.cache_clear()
            kind = _kind_of_file(users.values(), path)
            self._prepare(kind, path)
            if shape and not get_parser().parse_args().user_classes:
                sys.argv[1:1] = [name for name in _selected_by(shape) if name in users]
            if self._answer_path:
                self._answer(self._inspect(kind, users, shape, locustfiles, path))
        except ValueError as error:
            if self._answer_path:
                self._answer(Unusable(str(error), isinstance(error.__cause__, ModuleNotFoundError)))
            sys.stderr.write(f"{error}\n")
            sys.exit(USAGE_EXIT_CODE)
        # A shape would change the number of users during a trial.
        return users, {}, tasks, None

    def _import(self, files: list[str], path: Path) -> tuple[UserClasses, Any, Any, Any]:
        for file in files:
            try:
                check_file(Path(file), LOCUSTFILE)
            except OSError as error:
                raise ValueError(why_unreadable(file, error)) from error
        # Locust looks for pytest tests in a file without users.
        vars(locust.main)["load_locustfile_pytest"] = pytest_users.load_tests
        try:
            return _load_locustfiles(files)
        except Exception as error:
            raise ValueError(f"Cannot import {path}. {describe(error, path)}") from error

    def _prepare(self, kind: Kind, path: Path) -> None:
        # The file may have removed its own options, which Locust would not know, or added others.
        words = [word for word in sys.argv[1:] if word not in self._options]
        if self._check is not None:
            hooks.uninstall(locust.events)
            self._check.install(locust.events)
        elif kind == "locust":
            # The file may define options with the same names, such as --duration.
            pairs = [word.partition("=")[::2] for word in self._load_options]
            settings = {_LOAD_OPTIONS[name]: value for name, value in pairs}
            hooks.uninstall(locust.events)
            ObserverHooks(path, settings).install(locust.events)
        else:
            words = [*self._load_options, *words]
        locust.events.init_command_line_parser.add_listener(self._config_files.apply_to)
        Control(self._options).install()
        file_settings.check_arguments(self._user_options)
        sys.argv = self._command_line(words)

    def _command_line(self, words: Sequence[str]) -> list[str]:
        """Put our options last, because the later of two values applies. "--" ends all options."""
        end = words.index("--") if "--" in words else len(words)
        return ["locust", *words[:end], *self._options, *words[end:]]

    def _inspect(
        self, kind: Kind, users: UserClasses, shape: object, files: list[str], path: Path
    ) -> Locustfile:
        options = get_parser().parse_args()
        if unknown := [name for name in options.user_classes if name not in users]:
            raise ValueError(f"{path} has no user class {unknown[0]}. It has: {', '.join(users)}.")
        environment = Environment(
            user_classes=[users[name] for name in options.user_classes or users],
            available_user_classes=dict(users),  # type: ignore[arg-type]
            available_user_tasks={name: user.tasks for name, user in users.items()},
        )
        for settings in chain.from_iterable(options.config_users or ()):
            environment.update_user_class(settings)
        notes = [*self._config_files.notes.values()]
        if variables := file_settings.ignored_variables():
            notes.append(
                f"Locust settings in the environment: ignoring {', '.join(variables)}. Set the "
                "load on the command line, as with -u."
            )
        if shape:
            notes.append(
                f"The user counts of the load shape {type(shape).__name__} are ignored, because "
                "the load is constant in a trial. Set the number of users with -u."
            )
        notes += [
            f"Tasks with these tags {verb}: {', '.join(tags)}."
            for verb, tags in (("run", options.tags), ("are skipped", options.exclude_tags))
            if tags
        ]
        classes = tuple(
            UserClass(user.__name__, _host_of(user, options.host), bool(user.fixed_count))
            for user in environment.user_classes
        )
        obstacle = why_unschedulable(environment.user_classes) if kind == "locust" else ""
        return Locustfile(kind, tuple(files), options.host or "", classes, tuple(notes), obstacle)

    def _answer(self, inspection: Inspection) -> None:
        Path(self._answer_path).write_bytes(msgspec.json.encode(inspection))
        os._exit(0)  # the file may have started threads


def _is_load_option(word: str) -> bool:
    return word.partition("=")[0] in _LOAD_OPTIONS


def _log_exit_by_file(request: SystemExit, path: Path) -> None:
    """Locust itself exits in the same way, but from no line of the user's code."""
    if location(request, path) != path.name:
        logger.error("The locustfile called sys.exit. %s", describe(request, path))


def _mask_at_exit(folder: Path, pid: int) -> None:
    if os.getpid() == pid:
        mask_files(folder)


def _selected_by(shape: Any) -> list[str]:
    """Returns the classes that a shape starts in its first day; empty if it may start any."""
    names: set[str] = set()
    try:
        for second in range(24 * 3_600):
            shape.get_run_time = lambda second=second: second
            if (stage := shape.tick()) is None:
                break
            names.update(user.__name__ for user in stage[2])
    except Exception:  # noqa: BLE001 - a stage lists no classes, or the shape needs a running test
        return []
    return sorted(names)


def _host_of(user: type[locust.User], override: str | None) -> str | None:
    """The host of a user class; None if it needs one and has none."""
    if host := override or user.host:
        return str(host)
    needs_host = issubclass(user, locust.HttpUser | FastHttpUser)
    if issubclass(user, pytest_users.TestsUser):
        needs_host = user.needs_host
    return None if needs_host else ""


def _kind_of_file(users: Collection[type[locust.User]], path: Path) -> Kind:
    kinds = {_kind_of_user(user): user.__name__ for user in users}
    if not kinds:
        raise ValueError(f"{path} has no user class. Define a subclass of HttpUser or User in it.")
    if len(kinds) > 1:
        raise ValueError(
            f"{' and '.join(kinds.values())} in {path} cannot run together, because SqlUser, "
            "KvUser and Locust's own users are measured differently. Put them in separate files."
        )
    return next(iter(kinds))


def _kind_of_user(user: type[locust.User]) -> Kind:
    bases = {base.__name__ for base in user.__mro__ if base.__module__.startswith("orchestration.")}
    return next((kind for name, kind in _KIND_OF_BASE.items() if name in bases), "locust")


if __name__ == "__main__":
    Launch(sys.argv[1:]).run()
