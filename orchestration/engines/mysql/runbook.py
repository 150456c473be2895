"""MySQL and MariaDB: semi-synchronous replication."""

from dataclasses import dataclass, replace

from orchestration.engines.engine import Engine
from orchestration.engines.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
)

DEFAULT_TIMEOUT_MS = 10_000
LONGEST_TIMEOUT_MS = 2**32 - 1
SYNC_SETTINGS = ("sync_binlog", "innodb_flush_log_at_trx_commit", "sync_relay_log")
SYNC_VALUES = {"memory": (0, 2, 0), "fsync": (1, 1, 1)}


@dataclass(frozen=True, slots=True)
class Dialect:
    """The names and statements in which the two servers differ.

    Attributes:
        source: the prefix of the variables of the server that takes writes.
        replica: the prefix of the variables of its replicas.
        replica_count: the variable for k; empty if a commit waits for at most one replica.
        logs_by_default: whether a server has a binary log unless it is disabled.
        prerequisites: settings without which the others have no effect, or a failover fails.
        prerequisites_text: sentences on when they apply.
        catch_up: has a replica apply all that it has received, and shows its GTID position.
    """

    source: str
    replica: str
    replica_count: str
    logs_by_default: bool
    prerequisites: dict[str, str | int]
    prerequisites_text: str
    keyword: str
    catch_up: str
    catch_up_text: str
    change_source: str


MYSQL_DIALECT = Dialect(
    source="rpl_semi_sync_source",
    replica="rpl_semi_sync_replica",
    replica_count="rpl_semi_sync_source_wait_for_replica_count",
    logs_by_default=True,
    prerequisites={"plugin_load_add": "semisync_source.so;semisync_replica.so"},
    prerequisites_text=(
        "These names require MySQL 8.0.26 or later. Omit the first setting if both plugins are "
        "already installed."
    ),
    keyword="REPLICA",
    catch_up="STOP REPLICA IO_THREAD;\n"
    "SELECT WAIT_FOR_EXECUTED_GTID_SET(RECEIVED_TRANSACTION_SET)\n"
    "  FROM performance_schema.replication_connection_status;\n"
    "SELECT @@global.gtid_executed;",
    catch_up_text="have it apply everything that it has received.",
    change_source="CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'NEW_HOST', SOURCE_PORT = NEW_PORT;",
)
MARIADB_DIALECT = Dialect(
    source="rpl_semi_sync_master",
    replica="rpl_semi_sync_slave",
    replica_count="",
    logs_by_default=False,
    prerequisites={"log_slave_updates": 1},
    prerequisites_text=(
        "A replica needs a binary log to be promoted. Omit `log_bin` if it is already set."
    ),
    keyword="SLAVE",
    catch_up="STOP SLAVE IO_THREAD;\nSHOW SLAVE STATUS;\nSELECT @@gtid_slave_pos;",
    catch_up_text="repeat this until the last result equals `Gtid_IO_Pos` in the status.",
    change_source="CHANGE MASTER TO MASTER_HOST = 'NEW_HOST', MASTER_PORT = NEW_PORT;",
)


def dialect_of(engine: Engine) -> Dialect:
    is_mysql = f"{MYSQL_DIALECT.source}_timeout" in engine.settings
    return MYSQL_DIALECT if is_mysql else MARIADB_DIALECT


def parameters(policy: Policy, *, is_source: bool) -> dict[str, str | int]:
    """The server options of the source, or of a replica.

    A replica has all settings of a source except the switch. With the switch on, it would wait for
    replicas of its own each time it applies a transaction.
    """
    dialect = dialect_of(policy.engine)
    return {
        **dialect.prerequisites,
        # A source has a binary log already, and must keep its name.
        **({} if dialect.logs_by_default or is_source else {"log_bin": "binlog"}),
        f"{dialect.source}_enabled": int(is_source and policy.k > 0),
        f"{dialect.replica}_enabled": 1,
        **({dialect.replica_count: max(policy.k, 1)} if dialect.replica_count else {}),
        **{name: policy.setting(name) for name in policy.engine.settings},
        **dict(zip(SYNC_SETTINGS, SYNC_VALUES[policy.ack], strict=True)),
    }


def runbook(policy: Policy) -> Runbook:
    dialect, source = dialect_of(policy.engine), policy.engine.leader_noun
    timeout = f"{dialect.source}_timeout"
    measured_ms = int(policy.setting(timeout))
    timeout_ms = max(measured_ms, DEFAULT_TIMEOUT_MS)
    policy = replace(policy, settings={**policy.settings, timeout: str(timeout_ms)})
    if timeout_ms == LONGEST_TIMEOUT_MS:
        too_few = f"{if_too_few(policy)}, commits block until a replica returns."
        conditions = [f"The guarantee holds until `{timeout}` expires, which takes 49 days."]
    else:
        too_few = (
            f"{if_too_few(policy)}, commits block for {timeout_ms // 1_000} s. Then "
            "replication becomes asynchronous, and commits succeed without an error."
        )
        conditions = [
            (
                f"The guarantee holds only until `{timeout}` expires. A {source} that is "
                f"partitioned for more than {timeout_ms // 1_000} s acknowledges commits that "
                "no replica has, and a failover loses them. To block instead, set the "
                f"timeout to {LONGEST_TIMEOUT_MS}."
            )
        ]
    if policy.setting(f"{dialect.source}_wait_point") == "AFTER_COMMIT":
        conditions.append("Other sessions can read a commit that a failover later loses.")
    status = dialect.source.capitalize()
    expected = f"`{status}_status` must be `ON`, and `{status}_clients` at least {policy.k}."
    return Runbook(
        configuration=(
            Step(
                "On every replica, add this to `my.cnf`, and restart the server. "
                + dialect.prerequisites_text,
                _option_file(parameters(policy, is_source=False)),
                "ini",
            ),
            Step(
                f"Then add this to `my.cnf` on the {source}, and restart it.",
                _option_file(parameters(policy, is_source=True)),
                "ini",
            ),
        ),
        verification=(
            Step(
                f"On the {source}, read the status. "
                + (expected if policy.k else f"`{status}_status` must be `OFF`."),
                "SHOW GLOBAL STATUS\n"
                f"  WHERE Variable_name IN ('{status}_status', '{status}_clients');",
                "sql",
            ),
        ),
        conditions=tuple(conditions),
        too_few=too_few,
        failover=_failover(policy, dialect),
        rollback=(
            Step(f"Remove the lines from `my.cnf` and restart each server, the {source} first."),
        ),
        untested=(f"the default timeout of 10 s (the runs used {measured_ms // 1_000} s)",)
        * (measured_ms != timeout_ms),
        attach_notes=(
            (
                "Also pass the URL of every replica with `--follower`, so that its settings can be "
                "checked."
            ),
        ),
    )


def _option_file(options: dict[str, str | int]) -> str:
    return "\n".join(["[mysqld]", *(f"{name} = {value}" for name, value in options.items())])


def _failover(policy: Policy, dialect: Dialect) -> tuple[Step, ...]:
    source, keyword = policy.engine.leader_noun, dialect.keyword
    switch = f"SET GLOBAL {dialect.source}_enabled"
    steps = (
        fence_old_leader(policy),
        Step(
            f"{reach_followers(policy)} These steps require replication with GTIDs. Do not restart "
            "a replica now, because it can discard transactions that it has not applied yet. On "
            f"each reachable replica, {dialect.catch_up_text}",
            dialect.catch_up,
            "sql",
        ),
        Step(
            (
                "Promote the replica whose GTID position (the last result) includes the "
                f"transactions of all other replicas. Then add the {source}'s lines to its "
                "`my.cnf`, because `SET GLOBAL` does not persist across a restart."
            ),
            f"STOP {keyword};\nRESET {keyword} ALL;\n{switch} = {min(policy.k, 1)};\n"
            "SET GLOBAL read_only = OFF;",
            "sql",
        ),
        Step(
            (
                f"Point each remaining replica at the new {source}. Replace NEW_HOST and NEW_PORT "
                "with its address."
            ),
            f"STOP {keyword};\n{dialect.change_source}\nSTART {keyword};",
            "sql",
        ),
    )
    unblock = Step(
        (
            f"If too few replicas are left, commits on the new {source} block until the timeout. "
            f"To accept commits without a replica immediately, run this on the new {source}. Set "
            "the variable to 1 again once the replicas are back."
        ),
        f"{switch} = 0;",
        "sql",
    )
    return (*steps, unblock) if policy.k else steps
