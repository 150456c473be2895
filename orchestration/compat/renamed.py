"""Translates old names of settings, options, fields and files into new ones.

Only this module knows old names: whatever reads runs, scenario files or options translates them
first. The new names are those of version 0.2.0, unless a table says otherwise.
"""

import os
from collections.abc import Collection, Iterable, Mapping, MutableMapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

SETTINGS: Final[Mapping[str, str]] = {
    "keys": "record_count",
    "key_choice": "request_distribution",
    "total_writes": "total_requests",
}
"""Settings in scenario files and ``manifest.json``; their options have the same names."""

LOAD_SETTINGS: Final[Mapping[str, str]] = {**SETTINGS, "mix": "workload"}
"""Settings that are also Locust's options."""

VALUES: Final[Mapping[str, Mapping[str, str]]] = {"request_distribution": {"hotset": "hotspot"}}
"""Values, by the new name of the setting."""

ROW_FIELDS: Final[Mapping[str, str]] = {"seen": "uncorrected_samples"}
"""Fields of a trial's row."""

ROWS_FILE: Final = "trials.jsonl"
_OLD_ROWS_FILE: Final = "cells.jsonl"
# While there was one engine, `engine` in a manifest said where its nodes ran.
_PLACES: Final = ("local", "compose", "attached")
_FIRST_ENGINE: Final = "kv"

ENGINE_ALIASES: Final = ("local", "compose")
"""Values of ``--engine`` that are short for ``--engine kv --in VALUE``."""


def engine_name(text: str) -> str:
    """Return the engine that ``engine`` stands for in an option, a manifest or a trial's row."""
    return _FIRST_ENGINE if text in {"", *_PLACES} else text


def engine_field(engine: str, place: str) -> str:
    """Return the value of ``engine`` in manifests and rows; the inverse of `engine_name`."""
    return place if engine == _FIRST_ENGINE else engine


def option_of(setting: str) -> str:
    return f"--{setting.replace('_', '-')}"


OPTIONS: Final = {
    **{option_of(old): option_of(new) for old, new in SETTINGS.items()},
    "--durable": "--ack=fsync",  # of `saturate`; `sweep` still has a --durable, for both kinds
}
"""Options of the command line; a new one may include its value."""

IN_SCENARIOS: Final[Mapping[str, str]] = {
    "Run.leader": "an operation of orchestration.load.drivers.base",
}
"""What users' own scenarios may call."""


def settings(
    values: Mapping[str, Any],
    names: Mapping[str, str] = SETTINGS,
    *,
    noted: MutableMapping[str, str] | None = None,
) -> dict[str, Any]:
    """Translates the names and values of settings.

    Args:
        values: by name. A setting with both its names keeps them, and its reader refuses that.
        names: from old to new.
        noted: receives each old name or value that was found, with the new one.
    """
    translated: dict[str, Any] = {}
    for name, value in values.items():
        new = names.get(name, name)
        new = name if new in values else new
        new_value = VALUES.get(new, {}).get(value, value) if isinstance(value, str) else value
        translated[new] = new_value
        if noted is not None:
            pairs = (name, new), (value, new_value)
            noted.update({old: now for old, now in pairs if old != now})
    return translated


def arguments(
    words: Iterable[str], options: Collection[str], noted: MutableMapping[str, str]
) -> list[str]:
    """Translates the options and values of a command line.

    Args:
        words: the command line as typed.
        options: those of the command; only their old names are translated.
        noted: receives each old option or value that was found, with the new one.
    """
    translated: list[str] = []
    for word in words:
        option, equals, value = word.partition("=")
        new, has_value, new_value = OPTIONS.get(option, "").partition("=")
        if new in options and option not in options:
            noted[option] = OPTIONS[option]
            option = new
            if has_value:
                equals, value = has_value, new_value
        previous = translated[-1] if translated else ""
        chosen = option if equals else previous
        values = VALUES.get(chosen.removeprefix("--").replace("-", "_"), {})
        old = value if equals else option
        if old in values:
            noted[old] = values[old]
            option, value = (option, values[old]) if equals else (values[old], value)
        translated.append(f"{option}{equals}{value}")
    return translated


def warning(noted: Mapping[str, str]) -> str:
    pairs = ", ".join(f"{old} is now {new}" for old, new in noted.items())
    return f"{pairs}. The old {'name still works' if len(noted) == 1 else 'names still work'}."


def manifest(values: Any) -> Any:
    """Translates a run's manifest; returns anything else unchanged, for its reader to refuse."""
    if not isinstance(values, dict) or not isinstance(values.get("scenario"), dict):
        return values
    stored_scenario = values["scenario"]
    # `with_old_settings` has written renamed settings under both names.
    scenario = settings(
        {
            name: v
            for name, v in stored_scenario.items()
            if SETTINGS.get(name) not in stored_scenario
        }
    )
    is_durable = scenario.pop("durable", False)
    if scenario.get("engine") in _PLACES:
        scenario.setdefault("place", scenario["engine"])
    if scenario.get("place") == "local":
        scenario.setdefault("acks", ["fsync" if is_durable else "memory"])
    elif "place" in scenario:
        scenario.setdefault("acks", [""])
    return {**values, "scenario": scenario}


def row(values: Any) -> Any:
    """Translates a trial's row; returns anything else unchanged, for its reader to refuse."""
    if not isinstance(values, dict):
        return values
    is_first = "seen" in values and "uncorrected_samples" not in values
    translated = {ROW_FIELDS.get(name, name): value for name, value in values.items()}
    return translated | {"is_of_first_version": True} if is_first else translated


def rows_path(run_dir: Path) -> Path:
    """The file of a run's rows; a run that has one with the old name keeps it."""
    old, new = run_dir / _OLD_ROWS_FILE, run_dir / ROWS_FILE
    return old if old.is_file() and not new.is_file() else new


# --------------------------------------------------------------------------------------------------
# Files for other programs have renamed fields under both names, so that old programs can read them.

# From old to new, by the version with the new name.
WRITTEN_SINCE: Final[Mapping[str, Mapping[str, str]]] = {
    "7f12491": {
        "writes": "headline_ok",  # this and the next two: of a cell in ``summary.json``
        "difference_ms": "cost_ms",
        "over_memory_ms": "disk_cost_ms",
        **ROW_FIELDS,
    }
}
PLAN_SINCE: Final[Mapping[str, Mapping[str, str]]] = {"7f12491": {"cells": "trials"}}
"""In the output of ``quorumeter sweep --dry-run --json``."""


def with_old_names(
    values: Mapping[str, Any], since: Mapping[str, Mapping[str, str]] = WRITTEN_SINCE
) -> dict[str, Any]:
    """Adds the old names of renamed fields, with the same values."""
    names = [pair for renamed in since.values() for pair in renamed.items()]
    return {**values, **{old: values[new] for old, new in names if new in values}}


def with_old_names_within(value: Any) -> Any:
    """As `with_old_names`, for each object within a JSON value."""
    if isinstance(value, list):
        return [with_old_names_within(part) for part in value]
    if not isinstance(value, dict):
        return value
    return with_old_names({name: with_old_names_within(part) for name, part in value.items()})


def with_old_settings(values: Mapping[str, Any]) -> dict[str, Any]:
    """Adds the old names of renamed settings, with their old values."""
    extended = dict(values)
    for old, new in SETTINGS.items():
        if new in values:
            old_values = {now: before for before, now in VALUES.get(new, {}).items()}
            extended[old] = old_values.get(values[new], values[new])
    return extended


def link_rows(path: Path) -> None:
    """Make a run's file of rows available under its old name, too."""
    old = path.with_name(_OLD_ROWS_FILE)
    if old.exists():
        return
    try:
        old.symlink_to(path.name)
    except OSError:  # on Windows few users may create symbolic links
        with suppress(OSError):
            os.link(path, old)
