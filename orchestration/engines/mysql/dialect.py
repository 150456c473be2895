"""The names and statements of semi-synchronous replication, which differ by product and version."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from orchestration.engines.interface.engine import Engine

_PREFIX: Final = "rpl_semi_sync_"


@dataclass(frozen=True, slots=True, kw_only=True)
class Dialect:
    """The defaults are those of a current MySQL.

    Attributes:
        has_old_names: whether the variables say master and slave.
        keyword: the word for a replica in statements.
        can_persist: whether the server has SET PERSIST.
    """

    is_mariadb: bool = False
    has_old_names: bool = False
    keyword: str = "REPLICA"
    can_persist: bool = True

    @property
    def source(self) -> str:
        """The source's plugin, and the prefix of its variables."""
        return _PREFIX + ("master" if self.has_old_names else "source")

    @property
    def replica(self) -> str:
        return _PREFIX + ("slave" if self.has_old_names else "replica")

    @property
    def switch(self) -> str:
        return f"{self.source}_enabled"

    @property
    def count(self) -> str:
        """The variable for k. MariaDB does not have it."""
        return f"{self.source}_wait_for_{self.replica.removeprefix(_PREFIX)}_count"

    @property
    def wait_without_replicas(self) -> str:
        """If this variable is OFF, commits do not wait for replicas to connect."""
        return f"{self.source}_wait_no_{self.replica.removeprefix(_PREFIX)}"

    @property
    def timeout(self) -> str:
        return f"{self.source}_timeout"

    @property
    def status(self) -> str:
        return f"{self.source.capitalize()}_status"

    @property
    def clients(self) -> str:
        return f"{self.source.capitalize()}_clients"

    @property
    def reconnect(self) -> str:
        """A replica reads its switch only when it connects."""
        return f"STOP {self.keyword} IO_THREAD;\nSTART {self.keyword} IO_THREAD;"

    def count_for(self, k: int) -> dict[str, str]:
        return {} if self.is_mariadb else {self.count: str(max(k, 1))}

    def assign(self, values: Mapping[str, str]) -> str:
        scope = "PERSIST" if self.can_persist else "GLOBAL"
        return "\n".join(f"SET {scope} {name} = {value};" for name, value in values.items())

    def prepare(self) -> str:
        """Return statements that let a server take either role. They make no commit wait.

        Installing a plugin twice is an error, which would leave super_read_only off.
        """
        acknowledge = self.assign({f"{self.replica}_enabled": "ON"})
        if self.is_mariadb:
            return acknowledge
        lines = [
            "-- If an error stops this script, restore super_read_only yourself.",
            "SET @suffix = IF(@@version_compile_os LIKE 'Win%', '.dll', '.so');",
            "SET @was_read_only = @@super_read_only;",
            "SET GLOBAL super_read_only = OFF;",
        ]
        for plugin in (self.source, self.replica):
            library = f"semisync_{plugin.removeprefix(_PREFIX)}"
            lines += [
                f"SET @library = QUOTE(CONCAT('{library}', @suffix));",
                f"SELECT IF(COUNT(*), 'DO 0', CONCAT('INSTALL PLUGIN {plugin} SONAME ', @library))",
                f"  FROM information_schema.plugins WHERE plugin_name = '{plugin}' INTO @step;",
                "PREPARE step FROM @step; EXECUTE step;",
            ]
        return "\n".join([*lines, "SET GLOBAL super_read_only = @was_read_only;", acknowledge])

    def check(self, conditions: Mapping[str, str]) -> str:
        """Return statements that fail unless each variable exists and meets its condition.

        MySQL has no conditional SIGNAL outside stored programs, but it quotes an invalid sql_mode.
        """
        schema = "information_schema" if self.is_mariadb else "performance_schema"
        lines = []
        for name, condition in conditions.items():
            table = "global_variables" if name.islower() else "global_status"
            expected = f"{name} {condition}".replace("'", "")
            lines += [
                f"SELECT COUNT(*) FROM {schema}.{table}",  # noqa: S608 - our own names
                f"  WHERE variable_name = '{name}' AND variable_value {condition} INTO @ok;",
                f"SET sql_mode = IF(@ok, @@sql_mode, 'FAILED: expected {expected}');",
            ]
        return "\n".join(lines)


_MARIADB: Final = Dialect(is_mariadb=True, has_old_names=True, keyword="SLAVE", can_persist=False)


def dialect_of(engine: Engine) -> Dialect:
    """Return the dialect of an engine's local clusters."""
    return _MARIADB if _MARIADB.timeout in engine.settings else Dialect()


def dialect_seen(settings: Mapping[str, str]) -> Dialect:
    """Return the dialect of a server with these `Revealed.settings`."""
    if "MariaDB" in settings["version"]:
        return _MARIADB
    version = tuple(map(int, re.findall(r"\d+", settings["version"])[:3]))
    has_old_plugin = any(name.startswith((_MARIADB.source, _MARIADB.replica)) for name in settings)
    return Dialect(
        has_old_names=has_old_plugin or version < (8, 0, 26),
        keyword="SLAVE" if version < (8, 0, 22) else "REPLICA",
        can_persist=version >= (8,),
    )
