"""The engines valkey and redis."""

from dataclasses import replace
from typing import Final

from orchestration.engines.engine import Engine, Manual, Program

VALKEY: Final = Engine(
    name="valkey",
    title="Valkey with WAIT k",
    module="orchestration.engines.valkey.cluster",
    reads=("leader", "followers"),
    places={"local": 1.5, "attached": 0.0},
    schemes=("valkey",),
    quorum_is_of="client",
    acks={
        "memory": "the replica has the write in memory, where a power failure can erase it",
        "fsync": (
            "the replica and the primary have both flushed the write to their append-only files "
            "(appendfsync always), although WAIT does not guarantee this"
        ),
        "waitaof": (
            "the replica and the primary both report that they have flushed the write to their "
            "append-only files (WAITAOF 1 k)"
        ),
    },
    promise=(
        "WAIT makes data loss less likely, but it does not make the store strongly consistent. "
        "According to the documentation of WAIT, a failover can still lose acknowledged writes."
    ),
    program=Program("valkey-server", package="valkey-server", conda="valkey-server"),
    password_variable="REDISCLI_AUTH",  # noqa: S106 - a name
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied", "first"),
    runbook="orchestration.engines.valkey.runbook",
    leader_noun="primary",
    follower_noun="replica",
    url_parameters={"wait": ("aof",)},
    manual=Manual(
        too_few="`WAIT` times out and returns a number below k",
        next_leader="Promote a replica manually, or use Sentinel to automate failover.",
    ),
    lag_unit="byte",
)


REDIS: Final = replace(
    VALKEY,
    name="redis",
    title="Redis with WAIT k",
    client="valkey",
    schemes=("redis",),
    acks={kind: VALKEY.acks[kind] for kind in ("memory", "fsync")},
    program=Program(
        "redis-server", package="redis-server", conda="redis-server", says="Redis", oldest="7.0"
    ),
)
