"""The SQL of a memo that raises an error unless replication is as the memo says."""

from collections.abc import Iterable

from orchestration.engines.interface.runbook import Policy, Step
from orchestration.engines.postgres.syntax import SYNCHRONOUS_COMMIT, literal, sufficient_levels
from orchestration.text import count

_ON_PRIMARY = "Run this on the primary, as a role with `pg_monitor`."
_ROLE = """\
DECLARE
  level text := current_setting('synchronous_commit');
  names text := current_setting('synchronous_standby_names');
  k int := coalesce(substring(names FROM '([0-9]+) *[(]')::int, (names <> '')::int);
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE 'This server is a standby. Connect to the primary.';
  ELSIF {is_wrong} THEN
    RAISE 'Expected {expected}, but % has k=% and synchronous_commit = % (source: %).',
      current_user, k, level, (SELECT source FROM pg_settings WHERE name = 'synchronous_commit');
  END IF;
END"""
_RECEIVERS = """\
DECLARE
  standbys int;
  others text;
BEGIN
  IF pg_is_in_recovery() OR NOT pg_has_role('pg_read_all_stats', 'USAGE') THEN
    RAISE 'Run this on the primary, as a role with pg_monitor.';
  END IF;
  SELECT count(*) FILTER (WHERE counts),
    string_agg(application_name, ', ') FILTER (WHERE NOT counts)
  INTO standbys, others
  FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid,
    LATERAL (SELECT replay_lsn IS NOT NULL AND plugin IS NULL{not_left_out} AS counts) AS receiver
  WHERE state = 'streaming'{selected};
  IF standbys < {standbys} THEN
    RAISE 'Only % of {standbys} standbys can acknowledge commits.', standbys;
  ELSIF others IS NOT NULL THEN
    RAISE 'The setting also matches %, which must not acknowledge commits.', others;
  END IF;
END"""


def verification(policy: Policy, standbys: int) -> tuple[Step, ...]:
    """There are two steps, because an application's role usually cannot see the standbys."""
    as_application = "Run this with the application's role, database and address. It fails"
    if not policy.k:
        body = _ROLE.format(is_wrong="k > 0 AND level NOT IN ('off', 'local')", expected="k=0")
        return (Step(f"{as_application} if commits wait for a standby.", _block(body), "sql"),)
    body = _ROLE.format(
        is_wrong=f"k <> {policy.k} OR level NOT IN ({_list(sufficient_levels(policy.ack))})",
        expected=f"k={policy.k} and {SYNCHRONOUS_COMMIT[policy.ack]}",
    )
    return (
        Step(
            f"{as_application} unless commits wait for {count(policy.k, 'standby')}.",
            _block(body),
            "sql",
        ),
        Step(
            f"{_ON_PRIMARY} It fails unless {count(standbys, 'standby')}, and no other WAL "
            "receiver, can acknowledge commits.",
            _receivers(policy, standbys, " AND sync_state <> 'async'"),
            "sql",
        ),
    )


def precondition(policy: Policy, names: tuple[str, ...]) -> Step:
    """Return the check that a list with these names would match the right standbys."""
    selected = ""
    if "*" not in names:
        selected = f" AND lower(application_name) IN ({_list(name.lower() for name in names)})"
    return Step(
        f"{_ON_PRIMARY} Stop if it fails, because commits could then block or stay unprotected.",
        _receivers(policy, max(policy.followers, policy.k), selected),
        "sql",
    )


def _receivers(policy: Policy, standbys: int, selected: str) -> str:
    not_left_out = ""
    if names := [name for name in policy.left_out if name not in policy.names]:
        not_left_out = f" AND application_name NOT IN ({_list(names)})"
    return _block(
        _RECEIVERS.format(standbys=standbys, selected=selected, not_left_out=not_left_out)
    )


def _list(texts: Iterable[str]) -> str:
    return ", ".join(map(literal, texts))


def _block(body: str) -> str:
    tag = ""
    while f"${tag}$" in body:  # in the name of a standby
        tag += "q"
    return f"DO ${tag}$\n{body} ${tag}$;"
