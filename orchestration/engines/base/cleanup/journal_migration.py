"""Reads the two kinds of cleanup files that released versions leave behind if they are killed."""

import hashlib
import json
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from orchestration.system.processes import ProcessMark


class _Faults(msgspec.Struct):
    owner: ProcessMark
    nodes: list[ProcessMark]
    urls: dict[str, str] = {}


class _Before(NamedTuple):
    """``setting`` is a JSON object, and is empty only for the built-in store."""

    quorum: int
    changed_url: str = ""
    start_id: str = ""
    delay_ms: tuple[float, float] = (0.0, 0.0)
    setting: str = ""
    links: dict[str, Any] | None = None


class _Attached(msgspec.Struct):
    before: _Before
    writer: ProcessMark


def fault_paths(folder: Path) -> Iterable[Path]:
    return folder.glob("faults-*.json")


def settings_path(folder: Path, cluster: str) -> Path:
    digest = hashlib.sha256(cluster.encode(errors="replace")).hexdigest()[:16]
    return folder / f"attached-{digest}.json"


def upgrade(file_name: str, content: bytes) -> bytes:
    """Return a file's content as a `journal.Entry` in JSON; a current file is unchanged."""
    if file_name.startswith("faults-"):
        faults = msgspec.json.decode(content, type=_Faults)
        entry = {"owner": faults.owner, "nodes": faults.nodes, "partitioned": faults.urls}
        return msgspec.json.encode(entry | {"engine": "kv"})
    if file_name.startswith("attached-"):
        attached = msgspec.json.decode(content, type=_Attached)
        return msgspec.json.encode(
            {"owner": attached.writer, "settings": _settings(attached.before)}
        )
    return content


def _settings(before: _Before) -> object:
    if before.setting:
        return json.loads(before.setting)
    settings = {"write_quorum": str(before.quorum)}
    if before.changed_url:
        low, high = before.delay_ms
        delays = {"min_delay_ms": low, "max_delay_ms": high, "links": before.links or {}}
        settings[before.changed_url] = json.dumps({"start_id": before.start_id, "delays": delays})
    return settings


def key_in_use(address: str, key: str, recorded: Callable[[str], object]) -> str:
    """Return the key, unless a killed run left its entry under the address as it was typed."""
    return address if address != key and recorded(address) is not None else key
