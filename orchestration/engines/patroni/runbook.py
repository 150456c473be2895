"""Patroni: synchronous replication by its dynamic configuration."""

from typing import Any

from msgspec.json import encode

from orchestration.engines.postgres.runbook import (
    CANCELLED_WAIT,
    STANDBY_STATES,
    SYNCHRONOUS_COMMIT,
)
from orchestration.engines.runbook import Policy, Runbook, Step, if_too_few

# By the value of ``--set synchronous_mode``: Patroni's own value, and whether it is strict. Patroni
# takes any other word, such as "strict", to mean off.
MODES: dict[str, tuple[str | bool, bool]] = {
    "quorum": ("quorum", False),
    "quorum-strict": ("quorum", True),
    "on": (True, False),
    "strict": (True, True),
}
EDIT = "Save this to a file, and run `patronictl edit-config --apply FILE`."


def parameters(policy: Policy) -> dict[str, Any]:
    """The part of the dynamic configuration that decides what commits wait for."""
    name = policy.setting("synchronous_mode")
    if policy.is_existing:
        # Only in strict mode is every acknowledged commit on a standby.
        name = "strict" if policy.is_by_priority else "quorum-strict"
    mode, is_strict = MODES[name] if policy.k else (False, False)
    return {
        "synchronous_mode": mode,
        "synchronous_mode_strict": is_strict,
        "synchronous_node_count": max(policy.k, 1),
        "postgresql": {"parameters": {"synchronous_commit": SYNCHRONOUS_COMMIT[policy.ack]}},
    }


def runbook(policy: Policy) -> Runbook:
    settings = parameters(policy)
    is_quorum = settings["synchronous_mode"] == "quorum"
    needs = (
        " Quorum mode requires Patroni 4.0 or later. Older versions treat it as off." * is_quorum
    )
    state = "quorum" if is_quorum else "sync"
    expected = f"At least {policy.k} of the rows must have `sync_state` = `{state}`."
    if settings["synchronous_mode_strict"]:
        lowering = (
            "Patroni lowers k to the number of standbys that are left, but not below 1. Without "
            "`synchronous_mode_strict`, commits would continue on the primary alone, and could "
            "be lost."
        )
        too_few = "If no standby is reachable, commits block until one returns."
        if policy.k > 1 or not is_quorum:
            too_few += " If a synchronous standby fails, they can pause until Patroni reacts."
    else:
        lowering = (
            "Patroni lowers k to the number of standbys that are left. With none left, commits "
            "succeed on the primary alone, unless `synchronous_mode_strict` is `true`."
        )
        too_few = (
            f"{if_too_few(policy)}, commits wait until Patroni has lowered k, and then continue."
        )
    if policy.zones:
        lowering += " A lowered k may be met by standbys in the primary's own zone."
    return Runbook(
        configuration=(Step(f"{EDIT} No restart is needed.{needs}", _yaml(settings), "yaml"),),
        verification=(
            Step(
                "On the primary, list the standbys after Patroni's next cycle (10 s by default). "
                + (expected if policy.k else "Every row must have `sync_state` = `async`."),
                STANDBY_STATES,
                "sql",
            ),
        ),
        conditions=(f"When standbys fail, {lowering}", CANCELLED_WAIT),
        too_few=too_few,
        downtime_notes=(
            (
                "The runs used `ttl: 20`, `loop_wait: 1` and `primary_start_timeout: 0`. With "
                "Patroni's defaults (30, 10 and 300 s), a failover takes longer, and a crashed "
                "server is restarted instead of replaced."
            ),
        ),
        failover=(
            Step(
                "Patroni promotes a standby automatically. In synchronous mode, it does so "
                "only if it can reach a standby that is guaranteed to have every "
                "acknowledged commit."
            ),
        ),
        rollback=(
            Step(
                (
                    f"{EDIT} This restores Patroni's defaults. If you had other values before, "
                    "set those instead."
                ),
                _yaml(_unset(settings)),
                "yaml",
            ),
        ),
    )


def _unset(settings: dict[str, Any]) -> dict[str, Any]:
    return {
        name: _unset(value) if isinstance(value, dict) else None for name, value in settings.items()
    }


def _yaml(settings: dict[str, Any], indent: str = "") -> str:
    lines = []
    for name, value in settings.items():
        if isinstance(value, dict):
            lines += [f"{indent}{name}:", _yaml(value, f"{indent}  ")]
        else:
            lines.append(f"{indent}{name}: {encode(value).decode()}")  # JSON scalars are YAML
    return "\n".join(lines)
