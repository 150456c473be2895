"""An existing cluster with semi-synchronous replication."""

import re
import secrets
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, ClassVar
from urllib.parse import urlsplit

from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.cleanup.journal import recorded_settings
from orchestration.engines.base.cleanup.journal_migration import key_in_use
from orchestration.engines.base.cleanup.record import Record
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Role, Server, is_same_process
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum
from orchestration.engines.mysql import MARIADB, MYSQL, record, safety
from orchestration.engines.mysql.address import Address, resolve, resolve_replica, url_of
from orchestration.engines.mysql.dialect import dialect_seen
from orchestration.engines.mysql.queries import (
    CREATE,
    DENIED,
    TABLE,
    SemiSyncQueries,
    error_code,
    has_stopped_thread,
    with_mariadb_names,
)
from orchestration.engines.mysql.revealed import reveal, short_timeout
from orchestration.engines.mysql.server import IDENTITY, server_from
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.connections.mysql import read_only
from orchestration.text import series

# What a run does to its table. There is no table of this name, so that these statements only fail,
# and the error says whether the user lacks the privilege.
STATEMENTS = (
    "DROP TABLE quorumeter.{0}",
    "SELECT 1 FROM quorumeter.{0}",
    "INSERT INTO quorumeter.{0} VALUES ()",
    "UPDATE quorumeter.{0} SET value = ''",
    "DELETE FROM quorumeter.{0}",
)
ACKNOWLEDGES = """
SHOW GLOBAL STATUS WHERE Variable_name RLIKE 'semi_sync_(slave|replica)_status' AND Value = 'ON'
"""
FILTERED = f"{safety.FILTERED}. Use a staging system without that filter"


class AttachedSemiSync(SemiSyncQueries, AttachedCluster):
    """An existing deployment with semi-synchronous replication."""

    place = "the database quorumeter"
    restore_condition = "unless it has become a replica, or you have set k since"
    apply_timeout_s = 15.0
    monitor_privilege: ClassVar[str]

    @cached_property
    def _address(self) -> Address:
        return resolve(self.location.url)

    @cached_property
    def leader_url(self) -> str:
        """It stays the same until the cleanup, so the load goes where the settings are changed."""
        servers = self._address.servers
        if len(servers) == 1:
            return url_of(servers[0], self.location.url)
        return self._find_primary([server.url for server in servers])

    def _find_primary(self, urls: Sequence[str]) -> str:
        reasons = {url: self._why_not_primary(url) for url in urls}
        primaries = [url for url, reason in reasons.items() if not reason]
        for url in reasons.keys() - set(primaries):
            self._forget(url)
        noun = self.engine.leader_noun
        if not primaries:
            raise ClusterError(
                f"None of the listed servers is a reachable {noun}. {' '.join(reasons.values())}"
            )
        first, *others = map(self.server_at, primaries)
        if not all(is_same_process(first, other) for other in others):
            raise ClusterError(
                f"Several of the listed servers accept writes and are not seen to replicate: "
                f"{series(primaries)}. Pass the URL of the {noun} alone."
            )
        return primaries[0]

    @cached_property
    def journal_key(self) -> str:
        # Up to 0.3.0, the URL of a server omitted DISABLED, and spelled out PREFERRED.
        plain, has_mode, _ = self.leader_url.partition("?ssl-mode=")
        former = plain if has_mode else f"{plain}?ssl-mode=PREFERRED"
        return key_in_use(former, super().journal_key, recorded_settings)

    def _why_not_primary(self, url: str) -> str:
        try:
            status = self._visible_replication(url)
            role = self.server_at(url).role
        except ClusterError as problem:
            return f"{str(problem).rstrip('.')}."
        if status and _is_replicating(status):
            return f"{url} is a replica."
        return f"{url} is read-only." if role is Role.FOLLOWER else ""

    def _visible_replication(self, url: str) -> dict[str, Any] | None:
        """As `_replication`, but None without the privilege. It works before `identify`."""
        is_mariadb = "MariaDB" in self._ask(url, "SELECT version()")[0][0]
        spelling = "ALL SLAVES STATUS" if is_mariadb else "REPLICA STATUS"
        try:
            rows = self._show_all(url, spelling, "SLAVE STATUS")
        except ClusterError as problem:
            if error_code(problem) in DENIED:
                return None
            raise
        # Of several channels, one that runs makes the server a replica.
        return max(map(with_mariadb_names, rows), key=_is_replicating, default={})

    def _has_stopped(self, url: str) -> bool:
        # The user may lack the privilege, and the URL of a follower may lead to the primary.
        status = self._visible_replication(url)
        return has_stopped_thread(status) if status else False

    @property
    def follower_urls(self) -> Mapping[str, str]:
        """The servers of ``--follower``, or else the replicas that the address lists."""
        urls = self._named_followers()
        if not urls and len(self._address.servers) > 1:
            with suppress(ClusterError):  # without a primary, no server is known to follow
                urls = [url for url in self._listed_followers if url != self.leader_url]
        return {url: url for url in urls}

    def _named_followers(self) -> list[str]:
        addresses = self.location.follower_urls
        return [url_of(resolve_replica(url, self._address), url) for url in addresses]

    @cached_property
    def _listed_followers(self) -> list[str]:
        """An application's address can also list servers that are down, or that lag by design."""
        urls = []
        for url in self.distinct_followers(server.url for server in self._address.servers):
            status = self._visible_replication(url) or {}
            if self._ask(url, ACKNOWLEDGES) and not status.get("SQL_Delay"):
                urls.append(url)
        return urls

    def positions(self) -> Positions:
        if self.is_in_run or self.location.follower_urls:
            return super().positions()
        followers = [
            FollowerPosition(url, self._replica_position(url)) for url in self._other_servers
        ]
        return Positions(self.position(self.leader_url) or 0, tuple(followers))

    @cached_property
    def _other_servers(self) -> list[str]:
        """The servers in the address besides the primary, even those that are down or lag."""
        if len(self._address.servers) == 1:
            return []
        urls = [server.url for server in self._address.servers if server.url != self.leader_url]
        followers = self.distinct_followers(urls)
        return [url for url in urls if url in followers or self.position(url) is None]

    def connected_followers(self) -> int:
        """An asynchronous replica is known if the address lists it, or the user may see it."""
        connected = int(self._semi_sync().get("clients", 0))
        for url in self._other_servers:
            with suppress(ClusterError):
                if not self._ask(url, ACKNOWLEDGES):
                    connected += 1
        with suppress(RefusedError):
            registered = self._show_all(self.leader_url, "REPLICAS", "SLAVE HOSTS")
            return max(connected, len(registered))
        return connected

    def server_at(self, url: str) -> Server:
        return server_from(self._ask(url, IDENTITY)[0])

    def _describe_connection(self) -> list[str]:
        address = self._address
        connector = self._connector(self.leader_url)
        sentences = []
        if len(address.servers) > 1:
            noun = self.engine.leader_noun
            sentences.append(f"That server is the {noun} among the {len(address.servers)} listed.")
        if address.option_file:
            sentences.append(f"The option file {address.option_file} was read.")
        return [*sentences, safety.describe_encryption(connector)]

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SHOW DATABASES LIKE 'quorumeter'"))

    def make_place(self) -> None:
        before = self._last_logged()
        self._ask(self.leader_url, "CREATE DATABASE quorumeter")
        if before is not None and self._last_logged() == before:
            self._ask(self.leader_url, "DROP DATABASE quorumeter")  # not logged either
            self.refuse_for(FILTERED)
        self._ask(self.leader_url, record.CREATE)
        self._ask(self.leader_url, CREATE)

    def remove_place(self) -> None:
        """Remove our tables, and the database if nothing else is in it."""
        # An administrator can write to a replica, which would then differ from its primary.
        if reason := self._why_not_primary(self.leader_url):
            raise ClusterError(reason)
        tables = {name for (name,) in self._ask(self.leader_url, "SHOW TABLES FROM quorumeter")}
        if tables <= {"kv", "run"}:
            self._ask(self.leader_url, "DROP DATABASE quorumeter")
        else:
            self._ask(self.leader_url, f"DROP TABLE IF EXISTS {TABLE}, quorumeter.run")

    def identify(self) -> Engine:
        ((version,),) = self._ask(self.leader_url, "SELECT version()")
        return MARIADB if "MariaDB" in version else MYSQL

    def examine(self) -> None:
        self._refuse_unprepared()
        self._refuse_filter()
        # An administrator could write there, but `remove_place` would not.
        if reason := self._why_not_primary(self.leader_url):
            raise ClusterError(
                f"{reason} Use the URL of a {self.engine.leader_noun} that accepts writes."
            )

    def _refuse_unprepared(self) -> None:
        """List all missing prerequisites at once, with the statements that provide them."""
        grants, revealed = self._missing_grants(), self.revealed()
        if revealed.followers and not grants:
            return
        # Alone, this only fixes k. No service grants it.
        if not revealed.manager and (privilege := self._missing_admin_privilege()):
            grants.append(f"{privilege} ON *.*")
        lines = [f"Cannot measure {self.leader_url} yet. Run the following as an administrator."]
        if grants:
            ((account,),) = self._ask(self.leader_url, "SELECT CURRENT_USER()")
            lines.append(f"\nThe user lacks privileges. On the {self.engine.leader_noun}:")
            lines += [f"GRANT {grant} TO {quoted_account(account)};" for grant in grants]
        if not revealed.followers:
            dialect = dialect_seen(revealed.settings)
            lines += [
                (
                    "\nNo semi-synchronous replica is connected. On every server, except replicas "
                    "that you would never promote (this makes no commit wait):"
                ),
                dialect.prepare(),
                "\nOn each of those replicas:",
                dialect.reconnect,
            ]
        raise ClusterError("\n".join(lines))

    def _missing_grants(self) -> list[str]:
        grants = []
        no_table = f"none_{secrets.token_hex(8)}"
        if any(self._is_denied(statement.format(no_table)) for statement in STATEMENTS):
            grants.append("ALL ON quorumeter.*")
        if self._visible_replication(self.leader_url) is None:
            grants.append(f"{self.monitor_privilege} ON *.*")
        return grants

    def _refuse_filter(self) -> None:
        log = self._show(self.leader_url, "BINARY LOG STATUS", "MASTER STATUS")
        filters = log.get("Binlog_Do_DB", ""), log.get("Binlog_Ignore_DB", "")
        # CREATE TABLE is filtered by the session's default database, and this session has none.
        if not all(safety.is_logged(database, *filters) for database in ("", "quorumeter")):
            self.refuse_for(FILTERED)

    def caveats(self) -> list[str]:
        followers = self.quorum().followers
        caveats = [
            *self._describe_connection(),
            "Every semi-synchronous replica can acknowledge a commit, even a delayed one.",
        ]
        if self._may_write_if_read_only():
            caveats.append(
                "This user can write to a read-only server, so a switchover during the run can "
                "break replication. Prefer a user with only the required privileges."
            )
        if len(self.follower_urls) < followers:
            caveats.append(
                "It is not known whether the replicas flush their relay logs to disk, so the "
                "acknowledgment level is reported as memory. To check their settings, pass the URL "
                "of every replica with --follower."
            )
        return caveats

    def _may_write_if_read_only(self) -> bool:
        """Only the statements of the built-in workloads have a guard."""
        rows_of = partial(self._ask, self.leader_url)
        is_guarded = read_only.guard_for(rows_of) and not self.context.changes_other_data
        return not is_guarded and read_only.is_guard_needed(rows_of)

    def quorum(self) -> Quorum:
        """How many replicas commits wait for now, and how many can acknowledge them."""
        if (actual := self.identify()) is not self.engine:
            raise ClusterError(
                f"The server at {self.leader_url} runs {actual.name}, not {self.engine.name}. Pass "
                f"--engine {actual.name}."
            )
        self._refuse_other_topologies()
        replicas = int(self._semi_sync().get("clients", 0))
        status = self._visible_replication(self.leader_url)
        if status:
            self._refuse_replica(status, has_replicas=replicas > 0)
        if status is None or not replicas:
            self._refuse_unprepared()
        k = min(self.configured_quorum(), replicas)
        return Quorum(k, replicas, is_fixed=self.is_quorum_fixed())

    def configured_quorum(self) -> int:
        return self._quorum_on_leader()

    def revealed(self) -> Revealed:
        return reveal(lambda query: self._ask(self.leader_url, query))

    def fallback(self) -> str:
        """With too short a timeout, the status is ON whenever writes pause."""
        present = super().fallback()
        evidence = short_timeout(self.revealed().settings) if self.configured_quorum() else ""
        if not evidence:
            return present
        remedy = "Raise the timeout far above the round trip to the replicas."
        if present:
            return f"{present} {evidence} {remedy}"
        return f"{evidence} A failover can lose such commits. {remedy}"

    def _refuse_other_topologies(self) -> None:
        if hidden := self.engine.hidden_quorum(self.revealed()):
            self.refuse_for(
                f"{hidden.owner} manages its replication, which has no write quorum to choose. Use "
                "`quorumeter drill` to measure its failovers"
            )

    def _refuse_replica(self, status: Mapping[str, Any], *, has_replicas: bool) -> None:
        """Refuse a server that replicates; a former replica keeps its status after a failover."""
        if not has_replicas:
            raise ClusterError(
                f"{self.leader_url} is a replica. Use the URL of its {self.engine.leader_noun}."
            )
        if _is_replicating(status):
            raise ClusterError(
                f"{self.leader_url} has replicas, but also replicates from "
                f"{status['Master_Host']}. If replication forms a chain, use the URL of the "
                f"{self.engine.leader_noun} at its top. Circular replication cannot be measured."
            )

    @abstractmethod
    def _missing_admin_privilege(self) -> str:
        """Return the privilege that the user lacks to change k; "" if none."""

    def why_fixed(self) -> str:
        if privilege := self._missing_admin_privilege():
            if service := service_named(self.revealed().manager):
                return f"{service.title} manages replication"
            return f"the user lacks the privilege to change it (GRANT {privilege} ON *.*)"
        return ""

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if self.may_edit_setting():
            with self.changing({name: str(value) for name, value in self._settings_for(k).items()}):
                self.apply_quorum(k)

    def setting(self) -> Mapping[str, str]:
        return self.in_force() if self.may_edit_setting() else {}

    def in_force(self) -> Mapping[str, str]:
        return {name: str(value) for name, value in self._settings_now().items()}

    def record_store(self) -> record.RecordTable:
        url, apart = self.leader_url, self.apart()
        return record.RecordTable(
            ask=lambda *query: self._ask(self.leader_url, *query),
            ask_apart=partial(apart._ask, url),  # noqa: SLF001 - of this class
            close_apart=apart.disconnect,
            address=urlsplit(url).netloc.rpartition("@")[2],
            is_replica=lambda: bool(self._why_not_primary(self.leader_url)),
        )

    def reconnect(self) -> None:
        self.disconnect()
        if len(urls := self._known_urls()) > 1 and self._why_not_primary(self.leader_url):
            with suppress(ClusterError):  # k can be restored on a replica too
                self.leader_url = self._find_primary(urls)

    def _known_urls(self) -> list[str]:
        """A record's address is never used, because that server would receive the password."""
        urls = [*(server.url for server in self._address.servers), *self._named_followers()]
        return [*dict.fromkeys(urls)]

    def restore(self, setting: Mapping[str, str]) -> None:
        stored = self.record or Record(run="", original=dict(setting))
        if not stored.changed:
            return
        url = self._changed_server(stored)

        def is_ours(name: str) -> bool:
            return stored.is_ours(name, str(int(self._ask(url, f"SELECT @@{name}")[0][0])))

        for name, statement in _statements_to_restore(setting).items():
            if is_ours(name):
                self._refuse_to_enable_on_replica(url, statement)
                self._ask(url, statement)
                if is_ours(name):
                    raise ClusterError(f"{statement} had no effect")

    def _refuse_to_enable_on_replica(self, url: str, statement: str) -> None:
        """A failover tool may have set 0 too. With 1, a replica can wait for its own replicas."""
        status = self._visible_replication(url) if statement.endswith("enabled = 1") else None
        if status and _is_replicating(status):
            raise ClusterError(
                f"{url} has become a replica. Turn semi-synchronous replication back on there "
                "only if your other replicas have that setting too"
            )

    def _changed_server(self, stored: Record) -> str:
        """The settings are not replicated, so after a failover only the former primary has them."""
        if stored.server_id in {"", self._ask(self.leader_url, record.SERVER_ID)[0][0]}:
            return self.leader_url
        for url in self._known_urls():
            with suppress(ClusterError):
                if self._ask(url, record.SERVER_ID)[0][0] == stored.server_id:
                    return url
        raise self.former_leader_error(stored)

    def by_hand(self, setting: Mapping[str, str]) -> str:
        statements = [
            *_statements_to_restore(setting).values(),
            "-- Like any commit, this can wait for a replica.\nDROP DATABASE IF EXISTS quorumeter",
        ]
        return "\n".join(f"{statement};" for statement in statements)

    def ack(self) -> str:
        """Return "fsync" only if the primary syncs, and every replica is known to."""
        (source,) = self._ask(
            self.leader_url, "SELECT @@sync_binlog, @@innodb_flush_log_at_trx_commit"
        )
        followers = self.distinct_followers(self.follower_urls)
        urls = [url for url in followers if self._ask(url, ACKNOWLEDGES)]
        replicas = [self._ask(url, "SELECT @@sync_relay_log")[0][0] for url in urls]
        has_all = len(replicas) >= self.quorum().followers
        return "fsync" if has_all and {*source, *replicas} == {1} else "memory"

    def _last_logged(self) -> str | None:
        """Return the GTID of this session's last transaction; None if none is reported."""
        return None

    def _is_denied(self, statement: str) -> bool:
        """Whether the user lacks the privilege; other failures do not count."""
        try:
            self._ask(self.leader_url, statement)
        except ClusterError as problem:
            return error_code(problem) in DENIED
        return False


def _statements_to_restore(setting: Mapping[str, str]) -> dict[str, str]:
    """Whoever can write to our database can forge a record, so nothing else in it becomes SQL."""
    return {
        name: f"SET GLOBAL {name} = {int(value)}"
        for name, value in setting.items()
        if re.fullmatch(r"rpl_semi_sync_\w+_(enabled|count)", name) and value.isdecimal()
    }


def _is_replicating(status: Mapping[str, object]) -> bool:
    return {status["Slave_IO_Running"], status["Slave_SQL_Running"]} != {"No"}


def quoted_account(account: str) -> str:
    """Return an account as SQL requires it: `app-1`@`10.%` for app-1@10.%."""
    user, _, host = account.rpartition("@")
    return "@".join("`" + part.replace("`", "``") + "`" for part in (user, host))
