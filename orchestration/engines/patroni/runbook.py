"""Patroni: synchronous replication by its dynamic configuration.

PostgreSQL shows neither Patroni's strict mode nor its tags. The steps therefore read both with
patronictl, and a sentence on a setting that is to be kept covers either mode.
"""

from collections.abc import Iterator
from typing import Any

from orchestration.engines.interface.runbook import Policy, Runbook, Step
from orchestration.engines.postgres import checks
from orchestration.engines.postgres.change import APPLY_SETTING, BLOCKED_POOL, CANCELED_WAIT, Change
from orchestration.engines.postgres.syntax import SYNCHRONOUS_COMMIT
from orchestration.text import count

# By the value of ``--set synchronous_mode``: Patroni's own value, and whether it is strict. Patroni
# takes any other word, such as "strict", to mean off.
MODES: dict[str, tuple[str | bool, bool]] = {
    "quorum": ("quorum", False),
    "quorum-strict": ("quorum", True),
    "on": (True, False),
    "strict": (True, True),
}
_KEYS = ("synchronous_mode", "synchronous_mode_strict", "synchronous_node_count")
# Without its synchronous mode, Patroni falls back to a list that the owner has set.
_TURN_OFF = ("-s synchronous_mode=off", "-p synchronous_standby_names=null")
# Patroni's YAML continues a long value on lines that are indented further.
_SAVED_NAMES = """\
names() {{ awk 'match($0, /[^ ]/) <= depth {{ exit }} depth {{ $1 = $1; printf " %s", $0 }}
  $1 == "synchronous_standby_names:" {{ depth = RSTART; sub(/[^:]*: */, ""); printf "%s", $0 }}
  ' {file}; }}
"""
_CHOOSE_STRICT = """\
eligible=$(patronictl list --format tsv |
  awk '/\\tstreaming/ && !/nosync|replicatefrom|sync_priority.?: 0/ { n++ } END { print n + 0 }')
if [ "$eligible" -ge 2 ]; then strict=true; else strict=false; fi
"""


def parameters(policy: Policy) -> dict[str, Any]:
    """The part of the dynamic configuration that decides what commits wait for."""
    mode, is_strict = MODES[policy.setting("synchronous_mode")] if policy.k else (False, False)
    return {
        "synchronous_mode": mode,
        "synchronous_mode_strict": is_strict,
        "synchronous_node_count": max(policy.k, 1),
        "postgresql": {"parameters": {"synchronous_commit": SYNCHRONOUS_COMMIT[policy.ack]}},
    }


def runbook(policy: Policy) -> Runbook:
    change = Change.under_manager(policy)
    unblock = Step(
        "Waiting commits complete in Patroni's next cycle. Commits are then unprotected until you "
        f"set `synchronous_mode={_mode(change)}` in the same way.",
        _edit(*_TURN_OFF),
        "sh",
    )
    return Runbook(
        title=change.title,
        now=change.describe_now(),
        candidates=change.candidates,
        configuration=() if change.is_in_force else (_save(policy), _apply(change)),
        verification=tuple(_verification(change)),
        rollback=(_restore(change),) if change.has_undo else (),
        emergency=(unblock,) if policy.k else (),
        after_failover=_after_failover(change),
        too_few=" ".join(_too_few(change)),
        loss_causes=(
            "Without `synchronous_mode_strict`, a primary that has no standby commits alone. "
            "`patronictl failover` can then promote a standby that is missing those commits."
        ),
        apply_setting=APPLY_SETTING,
        cautions=(*change.cautions(), *_tag_cautions(change)),
        conditions=(
            (
                "When standbys fail, Patroni lowers k to the number that are left. With none left, "
                "commits succeed on the primary alone, unless `synchronous_mode_strict` is `true`."
            ),
            CANCELED_WAIT,
        ),
        downtime_notes=(
            (
                "The runs used `ttl: 20`, `loop_wait: 1` and `primary_start_timeout: 0`. "
                "Patroni's defaults are 30, 10 and 300 s."
            ),
        ),
        failover=(
            Step(
                "Patroni promotes a standby automatically, unless it lags by more than "
                "`maximum_lag_on_failover`. That limit also applies in synchronous mode, in which "
                "the standby must in addition be known to have every acknowledged commit."
            ),
        ),
    )


def _is_quorum_mode(change: Change) -> bool:
    """A synchronous cluster keeps its mode, and any other gets the one that was measured."""
    if change.now.standby_names:
        return not change.now.is_by_priority
    if change.policy.is_existing:
        return not change.policy.is_by_priority
    return MODES[change.policy.setting("synchronous_mode")][0] == "quorum"


def _mode(change: Change) -> str:
    return "quorum" if _is_quorum_mode(change) else "on"


def _has_spare_standby(change: Change) -> bool:
    """Whether a new primary still has a standby. One suffices, because Patroni lowers k."""
    excluded = len(change.unlisted) if _is_quorum_mode(change) else 0
    return change.policy.followers - excluded > 1


def _turns_strict(change: Change) -> bool:
    policy = change.policy
    is_wanted = policy.is_existing or MODES[policy.setting("synchronous_mode")][1]
    return is_wanted and _has_spare_standby(change)


def _after_failover(change: Change) -> str:
    policy = change.policy
    if not policy.k:
        return ""
    if _has_spare_standby(change):
        if policy.k < policy.followers:
            return ""
        return f"Patroni lowers k to {policy.followers - 1} until the old primary rejoins."
    shortage = "The new primary may have no synchronous standby until the old one rejoins."
    if change.is_in_force:
        choice = (
            "Commits then block with `synchronous_mode_strict`, and are unprotected without it."
        )
    else:
        choice = "Commits then continue unprotected; `synchronous_mode_strict` would block them."
    return f"{shortage} {choice} To avoid both, add a member."


def _too_few(change: Change) -> Iterator[str]:
    policy = change.policy
    if change.is_in_force:
        yield (
            "If no standby is reachable, commits block: in strict mode until one returns, and "
            "otherwise until Patroni lets them continue unprotected."
        )
    elif _turns_strict(change):
        yield "If no standby is reachable, commits block until one returns."
    else:
        yield (
            "If no standby is reachable, commits block until Patroni lets them continue "
            "unprotected."
        )
    if policy.followers > 1 and (policy.k > 1 or not _is_quorum_mode(change)):
        yield "They can also pause when one synchronous standby fails."
    yield BLOCKED_POOL
    if policy.followers > policy.k:
        standbys = count(policy.k, "standby")
        yield f"If the primary and {standbys} fail together, Patroni may promote none."


def _tag_cautions(change: Change) -> Iterator[str]:
    if change.is_in_force:
        if _is_quorum_mode(change):
            yield from change.unlisted_cautions()
    elif change.policy.is_existing and change.policy.k and _has_spare_standby(change):
        yield (
            "Patroni's tags were not read. If `patronictl list` shows `nosync` or `nofailover`, "
            "fewer standbys take part, and commits can be slower and block sooner."
        )


def _saved_file(policy: Policy) -> str:
    return f"patroni-before-k{policy.k}.yml"


def _save(policy: Policy) -> Step:
    file = _saved_file(policy)
    return Step(
        "Save Patroni's configuration for the undo, and print it with the members and their tags. "
        "An existing file is kept, so use one folder per cluster.",
        f"test -s {file} || patronictl show-config > {file}\ncat {file}\npatronictl list",
        "sh",
    )


def _apply(change: Change) -> Step:
    policy, text = change.policy, "Apply the setting. No restart is needed."
    if not policy.k:
        return Step(text, _edit(*_TURN_OFF), "sh")
    if _is_quorum_mode(change):
        text += " Quorum mode requires Patroni 4.0 or later."
    preparation, strict = "", "false"
    if _turns_strict(change):
        preparation, strict = _CHOOSE_STRICT, "$strict"
        text += (
            " Strict mode is turned on only if two standbys are eligible, because otherwise every "
            "failover would block commits."
        )
    values = (_mode(change), strict, policy.k)
    options = [f"-s {key}={value}" for key, value in zip(_KEYS, values, strict=True)]
    if change.sets_level:
        options.append(f"-p \"synchronous_commit='{SYNCHRONOUS_COMMIT[policy.ack]}'\"")
        text += (
            " A `synchronous_commit` in a member's own file overrides this one, so comment it out."
        )
    return Step(text, preparation + _edit(*options), "sh")


def _verification(change: Change) -> Iterator[Step]:
    policy = change.policy
    if policy.k:
        yield Step(
            "Allow two of Patroni's cycles (`loop_wait`) after a change. This prints its mode, and "
            "fails unless it has recorded a synchronous standby to promote.",
            "patronictl show-config | sed -n '/synchronous_/p'\n"
            "patronictl list | grep -E '(Sync|Quorum) Standby' ||\n"
            "  { echo 'Patroni has no synchronous standby.' >&2; false; }",
            "sh",
        )
    yield from checks.verification(
        policy, policy.followers if _is_quorum_mode(change) else policy.k
    )


def _restore(change: Change) -> Step:
    """An empty value removes a key, which restores one that the saved file does not have."""
    file = _saved_file(change.policy)
    options = [f'-s "{key}=$(saved {key})"' for key in _KEYS]
    if change.sets_level:
        options.append('-p "synchronous_commit=$(saved synchronous_commit)"')
    preparation = ""
    if not change.policy.k:
        preparation = _SAVED_NAMES.format(file=file)
        options.append('-p "synchronous_standby_names=$(names)"')
    text = "Restore these settings from the file that was saved before the change."
    if change.before.k is not None:
        text += f" The cluster then had k={change.before.k}."
    if change.sets_level:
        text += " Also restore any `synchronous_commit` that you commented out in a member's file."
    code = (
        f'saved() {{ sed -n "s/^ *$1: //p" {file}; }}\n'
        f"grep -q . {file} && {_edit(*options)} &&\n  mv {file} {file}.restored"
    )
    return Step(text, preparation + code, "sh")


def _edit(*options: str) -> str:
    return " \\\n  ".join(["patronictl edit-config --force", *options])
