"""What the wait of one commit implies for an application whose capacity was not measured; pure."""

from collections.abc import Sequence
from typing import Final

from orchestration.analysis.wait import MS_PER_S
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.managers import service_named
from orchestration.report.markup import code
from orchestration.shell import quote
from orchestration.text import estimated

MUCH_SLOWER_RATIO: Final = 2
MUCH_SLOWER_MS: Final = 2


def is_much_slower(wait_ms: float, usual_ms: float) -> bool:
    return wait_ms >= max(MUCH_SLOWER_RATIO * usual_ms, usual_ms + MUCH_SLOWER_MS)


def staging_command(engine: Engine, manager: str = "", replicas: Sequence[str] = ()) -> str:
    """Return the sweep of the user's application, with placeholders in capitals, or ""."""
    if engine.axis == "size":  # k follows from the number of members, which no sweep can change
        return ""
    command = "quorumeter sweep --attach URL -f FILE --rate N"
    is_managed = engine.agent_of or (manager and not service_named(manager))
    if is_managed or engine.quorum_is_of == "client":
        command += " --set-quorum CMD"
    return command + "".join(f" --replica {quote(name)}" for name in dict.fromkeys(replicas))


def not_measured(command: str) -> str:
    text = "Not measured for your application."
    return f"{text} In staging, run {code(command)}." if command else text


def more_connections(commits_per_s: float, added_ms: float) -> str:
    connections = commits_per_s * added_ms / MS_PER_S
    rate = f"{estimated(commits_per_s)} commits/s"
    return f"At {rate}, {estimated(connections)} more connections are busy."


def commit_limit(mean_wait_ms: float, *, has_row_locks: bool) -> str:
    limit = f"can commit at most {estimated(MS_PER_S / mean_wait_ms)} times per second"
    if not has_row_locks:
        return f"One connection {limit}."
    return f"One connection or one row {limit}; queues and serialization failures begin sooner."
