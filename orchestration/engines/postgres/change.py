"""Compares a policy with what a PostgreSQL primary revealed, whatever manages it; pure."""

from collections.abc import Iterator, Sequence
from copy import replace
from dataclasses import dataclass

from orchestration.engines.interface.runbook import Policy, replication_of
from orchestration.engines.postgres.revealed import Reading
from orchestration.engines.postgres.syntax import (
    STANDBY_NAMES,
    SYNCHRONOUS_COMMIT,
    WITHOUT_WAIT,
    is_listed,
    listed_names,
    literal,
    must_be_replaced,
    quorum_of,
    standby_names,
    standbys_to_list,
    sufficient_levels,
)
from orchestration.text import count, series

BLOCKED_POOL = "Blocked commits can fill a connection pool and stop its reads."
APPLY_SETTING = f"synchronous_commit = {SYNCHRONOUS_COMMIT['apply']}"
CANCELED_WAIT = (
    "`statement_timeout` does not end a commit's wait for standbys. A commit whose wait is "
    "canceled reports success with a warning, and can be lost. Commits of sessions that set "
    "`synchronous_commit` to `off` or `local` can also be lost."
)


@dataclass(frozen=True)
class Change:
    """The way from the last of the readings to the policy."""

    policy: Policy
    readings: Sequence[Reading]

    @classmethod
    def by_owner(cls, policy: Policy) -> Change:
        """Narrow the policy to the standbys that the setting is to list."""
        readings = [*map(Reading.of, policy.readings)]
        seen = _with_every_standby(policy, readings)
        counted = policy.names if policy.has_real_names else seen.standbys
        listed = standbys_to_list(
            policy.k,
            seen.standby_names or "",
            seen.standbys,
            counted,
            is_chosen=policy.has_chosen_names,
        )
        left_out = tuple(name for name in seen.standbys if name not in listed)
        if policy.k and not policy.zones and (left_out or len(listed) > policy.followers):
            policy = replace(policy, followers=len(listed), names=(*listed,), left_out=left_out)
        return cls(policy, readings)

    @classmethod
    def under_manager(cls, policy: Policy) -> Change:
        """Use only the readings that show a manager's configuration.

        It may lower k while a standby is missing, and list one that has rejoined only later.
        """
        initial = policy.initial_readings or policy.readings
        complete = [reading for reading in initial if (reading.followers or 0) >= policy.followers]
        return cls(policy, [Reading.of(revealed) for revealed in complete or initial])

    @property
    def now(self) -> Reading:
        return self.readings[-1] if self.readings else Reading()

    @property
    def before(self) -> Reading:
        """The newest reading without the policy; an empty one if there is none."""
        others = [reading for reading in self.readings if not self._has_policy(reading)]
        return others[-1] if others else Reading()

    @property
    def is_in_force(self) -> bool:
        return self._has_policy(self.now)

    @property
    def keeps_list(self) -> bool:
        """Whether `STANDBY_NAMES` stays as it is, even if ``synchronous_commit`` must change."""
        has_k = 0 < self.policy.k == quorum_of(self.now.standby_names or "")
        return self.is_in_force or (has_k and self._has_priced_list(self.now))

    @property
    def has_undo(self) -> bool:
        return not self.is_in_force or not all(map(self._has_policy, self.readings))

    @property
    def sets_level(self) -> bool:
        """Whether it includes ``synchronous_commit``. A level that suffices is left alone."""
        return self.policy.k > 0 and self.before.level not in sufficient_levels(self.policy.ack)

    @property
    def unlisted(self) -> list[str]:
        """The standbys that the policy counts, but that the setting to be kept leaves out."""
        if not (self.is_in_force and self.policy.k):
            return []
        return [
            name
            for name in self.now.standbys
            if name not in self.policy.left_out and not self._is_listed(name)
        ]

    @property
    def candidates(self) -> int:
        if self.keeps_list and self.now.is_by_priority:
            return self.policy.k
        return self.policy.followers - len(self.unlisted)

    @property
    def title(self) -> str:
        policy, verb = self.policy, "Keep" if self.is_in_force else "Use"
        if self.keeps_list and not self.is_in_force:
            level = SYNCHRONOUS_COMMIT[policy.ack]
            return f"Set `synchronous_commit = {level}`, and keep the synchronous standbys"
        if self.unlisted:
            return f"Keep synchronous replication to {count(self.policy.k, 'standby')}"
        if policy.k and policy.left_out:
            some = f"{policy.k} of " if policy.k < policy.followers else ""
            return f"{verb} synchronous replication to {some}{series(map(_code, policy.names))}"
        return f"{verb} {replication_of(policy)}"

    def describe_now(self) -> str:
        """Use the very last reading, because under a manager each failover changes the names."""
        last = Reading.of(self.policy.now)
        if self.now.k and last.standby_names == "":  # even on a service, since it has shown its k
            last = last._replace(k=0)
        if last.k is None:
            return _describe(self.now)
        if self.now.k in {None, last.k}:
            return _describe(last)
        return (
            f"{_describe(last)} That may be temporary: k was {self.now.k} before a member failed."
        )

    def cautions(self) -> Iterator[str]:
        now = self.now
        if not self.policy.k:
            return
        if now.exempt:
            yield (
                f"`synchronous_commit` is off or local for {_code(now.exempt)}. Those commits are "
                "unprotected at any k. Without that setting, they would pay the cost too."
            )
        elif now.level in WITHOUT_WAIT:
            yield (
                f"`synchronous_commit` is `{now.level}`. Until that is changed on every server, k "
                "applies only to roles and sessions that set a higher level."
            )
        if now.source == "command line":
            yield f"`{STANDBY_NAMES}` is set on the command line, which overrides these steps."
        others = [name for name in now.other_receivers if self._is_listed(name)]
        if others:
            yield (
                f"{series(map(_code, others))} can acknowledge commits, but cannot be promoted. "
                f"List only standbys in `{STANDBY_NAMES}`."
            )
        elif self.keeps_list and now.logical_slots and self._is_listed("*"):
            yield (
                f"`*` also matches the subscriber of the logical slot {_code(now.logical_slots)}, "
                "which can then acknowledge commits alone. List the standbys by name."
            )
        gone = [name for name in self.policy.names if name not in now.standbys]
        if gone and self.policy.left_out and self.readings:
            yield (
                f"{series(map(_code, gone))} did not appear as a standby in the last reading. The "
                "list and its cost hold only for the former roles; otherwise measure again."
            )
        yield from self._not_excluded() if self._is_managed else self._no_longer_needed()

    @property
    def _is_managed(self) -> bool:
        return bool(self.policy.manager or self.policy.engine.agent_of)

    def _not_excluded(self) -> Iterator[str]:
        """A manager's steps set k, but no list."""
        excluded = [
            name
            for name in _with_every_standby(self.policy, self.readings).standbys
            if name not in self.policy.names and (self._is_listed(name) or not self.is_in_force)
        ]
        if self.policy.has_real_names and excluded:
            yield (
                f"This memo holds only if {series(map(_code, excluded))} cannot acknowledge "
                "commits. Ensure that in the manager's settings."
            )

    def _no_longer_needed(self) -> Iterator[str]:
        now = self.now
        if self.keeps_list or not now.k:
            return
        listed = listed_names(now.standby_names or "")
        awaited = standby_names("ANY", now.k, listed[: now.k] if now.is_by_priority else listed)
        others = [
            name
            for name in now.standbys
            if name not in self.policy.left_out and not is_listed(name, awaited)
        ]
        if len(others) >= self.policy.k:
            yield (
                f"{series(map(_code, others))} will suffice for a commit, which then needs none of "
                "the standbys that it waits for today."
            )

    def unlisted_cautions(self) -> Iterator[str]:
        if self.unlisted:
            yield (
                f"`{STANDBY_NAMES}` leaves out {series(map(_code, self.unlisted))}, so commits can "
                "block sooner, and a failover to an unlisted standby can lose them."
            )

    def _is_listed(self, name: str) -> bool:
        return is_listed(name, self.now.standby_names or "")

    def _has_priced_list(self, reading: Reading) -> bool:
        """Whether the setting lists the standbys whose cost the memo states. No other is kept."""
        setting = reading.standby_names or ""
        rejected = self.policy.left_out if self.policy.has_chosen_names else ()
        if any(is_listed(name, setting) for name in rejected):
            return False
        if self._is_managed:  # the manager writes the list
            return True
        return not must_be_replaced(setting, reading.standbys, len(reading.other_receivers))

    def _has_policy(self, reading: Reading) -> bool:
        if reading.k != self.policy.k or not self._has_priced_list(reading):
            return False
        if not reading.k or not reading.level:
            return True
        return reading.level in sufficient_levels(self.policy.ack)


def _with_every_standby(policy: Policy, readings: Sequence[Reading]) -> Reading:
    """Return the newest such reading, or an empty one. After a failover, a standby is missing."""
    measured = set(policy.names if policy.has_real_names else ())
    complete = [
        reading
        for reading in readings
        if len(reading.standbys) >= policy.followers and measured <= {*reading.standbys}
    ]
    return complete[-1] if complete else Reading()


def _describe(reading: Reading) -> str:
    if reading.k is None:
        return ""
    waits = f"Commits wait for {count(reading.k, 'standby') if reading.k else 'no standby'}"
    if reading.standby_names is None:
        return f"{waits}."
    if reading.standby_names and not reading.k:
        waits += " by default"
    settings = [f"{STANDBY_NAMES} = {literal(reading.standby_names)}"]
    if reading.level != "on":
        settings.append(f"synchronous_commit = {reading.level}")
    return f"{waits}: {series(map(_code, settings))}."


def _code(text: str) -> str:
    """Return a server's text as a code span, which no character in it can end."""
    return "`" + " ".join(text.replace("`", "'").split()) + "`"
