"""Migrates a run's records: trials, the rounds of a chaos run, and the faults of a rehearsal.

Each function returns anything that is not a record unchanged, for its reader to refuse.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from orchestration.analysis.links import leaders_zone
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.registry import DEFAULT_ENGINE
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.load.contract.request_names import without_certain_ids
from orchestration.runs.engines import recorded_engine
from orchestration.runs.migration import is_current, reasons
from orchestration.runs.migration.manifests import with_client_setting

# Up to version 0.9.0, an ID was a number, or a long word with a digit.
_FIRST_ID: Final = re.compile(r"(?<=[/=])(?:\d+|(?=[\w-]*\d)[\w-]{8,})(?![\w-])")


def file_of_trials(current: Path) -> Path:
    """Return the file that has a run's trials. The first version had another name for it."""
    first = current.with_name("cells.jsonl")
    return first if first.is_file() and not current.is_file() else current


def migrate_trial(stored: Any, manifest: Mapping[str, Any]) -> Any:
    if is_current(manifest) or not isinstance(stored, dict):
        return stored
    trial = dict(stored)
    if "seen" in trial and "uncorrected_samples" not in trial:
        # The first version planned its trials for one sample beyond a percentile.
        trial["uncorrected_samples"] = trial.pop("seen")
        trial["samples_beyond"] = 1
    sentence = trial.get("reason")
    if sentence and isinstance(sentence, str) and not trial.get("reason_code"):
        trial["reason_code"], trial["reason_values"] = reasons.translate(sentence)
    return trial


def grouping_of(manifest: Mapping[str, Any]) -> Callable[[str], str]:
    """Return the rule by which a run has replaced the IDs in the names that its tasks sent.

    Those names cannot be migrated, because their IDs are gone.
    """
    return without_certain_ids if is_current(manifest) else _without_first_ids


def _without_first_ids(name: str) -> str:
    return _FIRST_ID.sub("*", name)


def migrate_fault(stored: Any, manifest: Mapping[str, Any]) -> Any:
    if is_current(manifest) or not isinstance(stored, dict):
        return stored
    fault = dict(stored)
    if isinstance(fault.get("drill"), dict):
        fault["drill"] = with_client_setting(fault["drill"])
    if isinstance(fault.get("writes"), list):
        fault["writes"] = [_with_partly_stored(writes) for writes in fault["writes"]]
    return fault


def _with_partly_stored(writes: Any) -> Any:
    """Up to 0.9.0, they were not counted apart. If one table lacked no value, none was lost."""
    with suppress(AttributeError, KeyError, TypeError):
        missing_in = writes.get("lost_in") or writes["tables"]
        if writes["lost"] and missing_in and {*writes["stored_in"]} - {*missing_in}:
            partly = {"partly_stored": writes["lost"], "partly_missing_in": missing_in}
            return partly | writes
    return writes


def migrate_round(stored: Any, manifest: Mapping[str, Any]) -> Any:
    """Add what versions up to 0.2.0 did not record, as it follows from the migrated manifest.

    They counted no promotion at k=0 as forced, although each is. And they restored failed nodes at
    once, which ended a downtime that would have lasted.
    """
    if is_current(manifest) or not isinstance(stored, dict) or stored.get("is_blocked") is not None:
        return stored
    with suppress(KeyError, TypeError):
        is_forced = stored["k"] == 0 and manifest["plan"]["rule"] != OWN_RULE
        return stored | {
            "is_refused": stored.get("is_refused", False) or is_forced,
            "is_blocked": _was_blocked(stored["k"], stored["fault"], manifest),
        }
    return stored


def _was_blocked(k: int, fault: str, manifest: Mapping[str, Any]) -> bool:
    cluster = msgspec.convert(manifest["clusters"][0], ClusterSpec)
    # The built-in store lowered k to the number of remaining followers at a promotion.
    has_lowered_k = cluster.engine == DEFAULT_ENGINE.name
    if has_lowered_k or recorded_engine(cluster.engine).fallback_s is not None:
        return False
    followers_left = cluster.followers - 1
    if fault != "silent-follower":
        followers_left -= manifest["plan"].get("further", 0)
    if fault == "zone":
        _, neighbors = leaders_zone(cluster.link_per_follower)
        followers_left -= len(neighbors)
    return followers_left < k
