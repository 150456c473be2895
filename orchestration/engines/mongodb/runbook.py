"""MongoDB: the write concern, which clients send with each write.

There is no choice between blocking and continuing: a write that too few members acknowledge always
returns an error.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import urlencode

from orchestration.analysis.guarantees import majority_of
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import (
    Policy,
    Runbook,
    Step,
    if_too_few,
    left_out_clause,
)
from orchestration.engines.mongodb.address import ConnectionString, w_of
from orchestration.engines.mongodb.revealed import (
    DATA_VOTERS,
    ELECTION_TIMEOUT,
    MAJORITY_JOURNAL,
    OPTIONS,
    VOTERS,
    W,
)
from orchestration.load.connections.mongodb import WAIT_TIMEOUT_MS, options_of
from orchestration.text import count

_COUNT_WAITS: Final = 'db.adminCommand({"serverStatus": 1}).metrics.getLastError.wtime.num'
# The decisive settings, with their paths in the replica set's configuration.
_PATHS: Final = {
    ELECTION_TIMEOUT: f"settings.{ELECTION_TIMEOUT}",
    MAJORITY_JOURNAL: MAJORITY_JOURNAL,
}
_DEFAULTS: Final = {ELECTION_TIMEOUT: "10000", MAJORITY_JOURNAL: "true"}


def parameters(policy: Policy) -> dict[str, str | int]:
    """The options of a connection string; ``w`` counts the primary."""
    if policy.ack == "majority":
        # Without this read concern, reads return writes that can still be rolled back.
        concern: dict[str, str | int] = {"w": "majority", "readConcernLevel": "majority"}
    else:
        concern = {"w": policy.k + 1, "journal": str(policy.ack == "fsync").lower()}
    return concern | {"wtimeoutMS": WAIT_TIMEOUT_MS}


def decisive_settings(reading: Revealed) -> dict[str, str]:
    return {name: reading.settings[name] for name in _PATHS if name in reading.settings}


def runbook(policy: Policy) -> Runbook:
    # Only the runs' addresses are known, so the change is never taken to be in force.
    options = _options(policy)
    setting = f"`w={options['w']}`"
    seen_w = policy.now.settings.get(W, "")
    change = Step(
        "Save the application's connection string. Then set these options in it, unless it has "
        "them already. A write concern in the application's code overrides them. The application "
        "must treat a write concern error as a failure, although the write remains on the primary.",
        urlencode(options),
    )
    unblock = Step(
        "Set this in the application's connection string. A failover can then lose writes, so "
        f"return to {setting} once the secondaries are back. It does not help once the primary "
        "has stepped down: restart a majority of the members.",
        "w=1",
    )
    election = Step(
        "The members elect a new primary if a majority of them can reach each other. Clients find "
        "it if their connection string names the replica set."
    )
    start, now = _write_concerns(policy)
    return Runbook(
        title=f"Use {setting}",
        start=start,
        now=now,
        configured_k=max(int(seen_w) - 1, 0) if seen_w.isdecimal() else None,
        settings=_settings(policy),
        configuration=(*_reconfigure(_settings(policy)), change),
        verification=tuple(_verification(policy)),
        rollback=tuple(_undo(policy)),
        emergency=(unblock,) if policy.k else (),
        after_failover=_after_failover(policy, setting),
        drill_url=ConnectionString.split(policy.url).with_options(options) if policy.url else "",
        conditions=tuple(_conditions(policy)),
        too_few=(
            f"{if_too_few(policy)}, each write waits {WAIT_TIMEOUT_MS // 1_000} s and fails, or "
            "waits for the driver's `serverSelectionTimeoutMS` once the primary has stepped down. "
            "Waiting writes can fill the application's pool and stop its reads too."
        ),
        downtime_notes=tuple(_downtime_notes(policy)),
        failover=(election,),
    )


def _options(policy: Policy) -> dict[str, str | int]:
    if not policy.k:
        return {"w": 1}
    options = parameters(policy)
    if policy.is_existing:
        options.pop("readConcernLevel", None)  # only local runs use it
    return options


def _write_concerns(policy: Policy) -> tuple[str, str]:
    """Return `Runbook.start` and `Runbook.now`."""
    start, now = _write_concern(policy.start), _write_concern(policy.now)
    if not now:
        return start, ""
    with_limit = f"{now} Quorumeter cannot see the application's write concern."
    return with_limit if start == now else start, with_limit


def _write_concern(reading: Revealed) -> str:
    settings = reading.settings
    if W not in settings:
        return ""
    if "w" in options_of(settings[OPTIONS]):
        return f"The tested address has `w={settings[W]}`."
    return f"The server's default is `w={settings[W]}`."


def _settings(policy: Policy) -> dict[str, str]:
    """Return the tested value of each decisive setting, unless every run found its default."""
    settings = {}
    for name, default in _DEFAULTS.items():
        seen = policy.seen(name)
        if policy.k and any(value != default for value in seen):
            settings[name] = policy.tested.get(name, seen[-1])
    return settings


def _reconfigure(settings: Mapping[str, str]) -> Iterator[Step]:
    if settings:
        lines = [f"config.{_PATHS[name]} = {value};" for name, value in settings.items()]
        code = "\n".join(["config = rs.conf();", *lines, "rs.reconfig(config);"])
        yield Step("In `mongosh` on the primary, run this.", code, "javascript")


def _verification(policy: Policy) -> Iterator[Step]:
    for name, value in _settings(policy).items():
        code = f'db.adminCommand({{"replSetGetConfig": 1}}).config.{_PATHS[name]}'
        yield Step(f"In `mongosh`, this must show `{value}`.", code, "javascript")
    growth = "must grow by at least one for each" if policy.k else "must not grow with each"
    yield Step(
        "In `mongosh` on the primary, run this twice while only the application writes. It counts "
        f"waits for secondaries, and {growth} write or transaction.",
        _COUNT_WAITS,
        "javascript",
    )
    if not policy.k:
        return
    # A write that changes nothing waits until the primary's newest write is replicated.
    command = {
        "delete": "quorumeter_verify",
        "deletes": [{"q": {"_id": {"$in": []}}, "limit": 1}],
        "writeConcern": {"w": policy.followers + 1, "wtimeout": WAIT_TIMEOUT_MS},
    }
    text = (
        "While the application still writes, run this, which deletes nothing. It reports a write "
        "concern error unless the application's writes reach "
        f"{count(policy.followers, 'secondary')}."
    )
    if policy.left_out:
        text += " An excluded secondary counts too, so add 1 to `w` for each that is not delayed."
    yield Step(text, f"db.runCommand({json.dumps(command)})", "javascript")


def _undo(policy: Policy) -> Iterator[Step]:
    text = "Restore the connection string that you saved."
    options = policy.start.settings.get(OPTIONS, "")
    if options_of(options).get("w") in {None, w_of(policy.k, policy.ack)}:
        yield Step(text)
    else:
        yield Step(f"{text} The first run's address had this write concern.", options)
    settings = _settings(policy)
    first = {name: policy.seen(name)[0] for name in settings}
    yield from _reconfigure({name: first[name] for name in first if first[name] != settings[name]})


def _after_failover(policy: Policy, setting: str) -> str:
    """Judge the members that outlive the primary. Arbiters vote, but acknowledge no writes."""
    survivors = policy.followers + len(policy.left_out)
    votes = [reading.settings for reading in policy.readings if VOTERS in reading.settings]
    if votes:
        voters, data_voters = int(votes[-1][VOTERS]), int(votes[-1][DATA_VOTERS])
        voting_survivors = min(survivors, data_voters - 1)
        arbiters = voters - data_voters
        if voting_survivors + arbiters < majority_of(voters):
            return (
                "The other members are too few to elect a primary, so writes with any `w` fail "
                "until the failed member returns. One more secondary would avoid that."
            )
        if policy.ack == "majority":
            survivors = voting_survivors
    if min(survivors, policy.followers) > policy.k or not policy.k:
        return ""
    if survivors > policy.k:
        return (
            f"Writes with {setting} then depend on a secondary that the sweep excluded. If it is "
            "delayed, they fail until the failed member returns."
        )
    return (
        f"Too few secondaries remain, so every write with {setting} fails until the failed member "
        "returns. One more secondary would avoid that."
    )


def _conditions(policy: Policy) -> Iterator[str]:
    yield "The guarantee applies only to clients that use this write concern."
    if policy.ack == "majority" and _settings(policy).get(MAJORITY_JOURNAL) == "false":
        yield (
            f"With `{MAJORITY_JOURNAL}: false`, a write can be lost if a majority of the members "
            "crash."
        )
    if policy.left_out:
        yield f"{left_out_clause(policy)}. If an excluded member has a vote, it counts too."


def _downtime_notes(policy: Policy) -> Iterator[str]:
    if (election_ms := policy.setting(ELECTION_TIMEOUT)) != _DEFAULTS[ELECTION_TIMEOUT]:
        yield f"The runs used `electionTimeoutMillis: {election_ms}`; the default is 10000."
