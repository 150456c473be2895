"""Names and formats the settings and the machine of any run, for people to read."""

from collections.abc import Mapping
from dataclasses import fields
from typing import Any, Final

import msgspec

from orchestration.analysis.links import Link
from orchestration.engines.interface.unknown import UNKNOWN_ACK
from orchestration.load.contract.plan import LoadSettings
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, exact, ms, span

# The label and the unit of each setting whose name does not explain itself.
LABELS: Final[Mapping[str, tuple[str, str]]] = {
    "ack": ("acknowledgment", ""),
    "acks": ("acknowledgment", ""),
    "app": ("application command", ""),
    "cpu": ("CPU", ""),
    "cpu_quota": ("CPU quota", "cores"),
    "delay_ms": ("link delay", "ms"),
    "duration_s": ("trial duration", "s"),
    "finished_at": ("finished", ""),
    "host": ("application URL", ""),
    "init_digest": ("contents of the --init file", ""),
    "init_file": ("--init file", ""),
    "is_pinned": ("pinned to separate cores", ""),
    "is_quick": ("quick mode", ""),
    "leader_url": ("cluster URL", ""),
    "links": ("link delays", ""),
    "machine_id": ("machine ID", ""),
    "memory_gib": ("memory", "GiB"),
    "name": ("scenario", ""),
    "place": ("deployment", ""),
    "processes": ("load generator processes", ""),
    "python": ("Python", ""),
    "quorums": ("write quorums", ""),
    "rate_per_s": ("request rate", "per second"),
    "read_share": ("fraction of reads", ""),
    "relay_ms": ("latency of the delay relay", "ms"),
    "settings": ("engine settings", ""),
    "started_at": ("started", ""),
    "total_requests": ("requests per trial", ""),
    "trials": ("trials per configuration", ""),
    "users": ("clients", ""),
    "value_bytes": ("value size", "bytes"),
    "warmup_s": ("warm-up", "s"),
    "workload_digest": ("contents of the workload file", ""),
    "workload_options": ("load generator options", ""),
}
DIGEST_CHARACTERS: Final = 12
# Only workloads of keys and values use these.
KEY_VALUE_SETTINGS: Final = {field.name for field in fields(LoadSettings)} - {"arrivals"}
RANGES: Final = {"delay_ms", "value_bytes"}
# A link with only these two quantiles is uniform between them.
UNIFORM_QUANTILES: Final = 2
# What a run can report in place of one of the engine's levels.
_OTHER_ACKS: Mapping[str, str] = {
    "mixed": "some nodes have the write on disk (fsync), and others only in memory",
    UNKNOWN_ACK: "unknown, because the settings of some servers could not be read",
}


def digest_text(digest: str) -> str:
    return f"SHA-256 {digest[:DIGEST_CHARACTERS]}" if digest else ""


def describe(settings: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the label and the value of each setting that is in use."""
    # With links, the range of delays is only their smallest and largest value.
    redundant = {"delay_ms"} if settings.get("links") else set()
    return [
        (label[:1].upper() + label[1:], value_text(name, value))
        for name, value in settings.items()
        if (label := label_of(name)) and name not in redundant and _is_set(value)
    ]


def label_of(name: str) -> str:
    return LABELS[name][0] if name in LABELS else name.replace("_", " ")


def value_text(name: str, value: Any) -> str:
    """Return a setting's value with its unit: "0 to 100 ms", "0, 1, 2", "yes"."""
    if value is None or value in ([], (), ""):
        return "none"
    if name == "links":
        return _links(value)
    if name == "engine":
        return recorded_engine(str(value)).display_name
    if name == "seed":
        return str(value)  # without separators, so that it can be pasted after --seed
    parts = [_scalar(part) for part in (value if isinstance(value, list | tuple) else [value])]
    text = span(parts) if name in RANGES else ", ".join(parts)
    return f"{text} {LABELS.get(name, ('', ''))[1]}".rstrip()


def ack_meaning(ack: str, engine: str) -> str:
    """Return what an acknowledgment guarantees about a follower, as a clause."""
    meanings = {str(level): text for level, text in recorded_engine(engine).all_acks.items()}
    meanings.update(_OTHER_ACKS)
    texts = [
        meanings.get(level, f"the engine's own definition of {level} applies")
        for level in ack.split(" and ")
    ]
    return texts[0] if len(texts) == 1 else f"{'; or '.join(texts)} (each was measured)"


def machine_line(machine: Mapping[str, Any]) -> str:
    """Return the CPU, cores, memory and kernel on one line; empty if unknown."""
    cores = machine.get("cores")
    memory = machine.get("memory_gib")
    parts = [
        str(machine.get("cpu") or ""),
        count(int(cores), "core") if cores else "",
        f"CPU limit {exact(quota)}" if (quota := machine.get("cpu_quota")) else "",
        f"{memory:.0f} GiB" if memory else "",
        str(machine.get("kernel") or ""),
    ]
    return ", ".join(part for part in parts if part)


def ack_in_short(ack: str) -> str:
    sentences = {"memory": "Acknowledged from memory.", "fsync": "Acknowledged from disk (fsync)."}
    return sentences.get(ack, f"Acknowledgment level: {ack}.")


def _is_set(value: Any) -> bool:
    return value is not False and value not in (None, "", "default", [], (), [""])


def _scalar(value: Any) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return exact(value) if isinstance(value, int | float) else str(value)


def _links(value: Any) -> str:
    try:
        links = msgspec.convert(msgspec.to_builtins(value), list[Link])
    except msgspec.ValidationError:  # the manifest was edited, or a later version wrote it
        return str(value)
    return "; ".join(map(_link, links))


def _link(link: Link) -> str:
    text = value_text("delay_ms", (round(link.min_ms, 3), round(link.max_ms, 3)))
    if len(link.delay_ms) > UNIFORM_QUANTILES:
        text += f" (median {ms(link.median_ms)})"
    return f"{text} to zone {link.zone}" if link.zone else text
