"""Makes the modules that released versions documented importable under their old names."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

# By package and subfolder, the modules that were directly in the package up to version 0.4.0.
_GROUPED: Final = {
    ("engines", "interface"): (
        "address",
        "administration",
        "capabilities",
        "context",
        "engine",
        "observer",
        "polling",
        "probe",
        "protocol",
        "registry",
        "replica_check",
        "revealed",
        "runbook",
        "spec",
        "status",
    ),
    ("engines", "base"): (
        "derived_status",
        "failover_wording",
        "faults",
        "journal",
        "node_actions",
        "released_cluster",
        "released_journal",
        "startup",
        "state",
    ),
    ("engines", "released"): ("cluster", "manifests", "servers"),
    ("load", "sending"): (
        "arrival_times",
        "client",
        "driver_clients",
        "sockets",
        "sql_client",
        "watches",
    ),
    ("load", "measuring"): ("loops", "observer", "recorder", "run", "waiting"),
    ("load", "integration"): (
        "cluster_page",
        "coordination",
        "file_settings",
        "hooks",
        "locust_stats",
        "observer_hooks",
        "options",
        "request_logger",
        "source_lines",
        "web_guard",
    ),
}
MOVED: Final = {
    **{
        f"orchestration.{package}.{module}": f"orchestration.{package}.{folder}.{module}"
        for (package, folder), modules in _GROUPED.items()
        for module in modules
    },
    "orchestration.compat.cluster": "orchestration.engines.released.cluster",
    "orchestration.compat.reasons": "orchestration.runs.released_reasons",
    "orchestration.compat.servers": "orchestration.engines.released.servers",
    "orchestration.engines.servers.attached": "orchestration.engines.released.servers",
    "orchestration.engines.servers.local": "orchestration.engines.released.servers",
    "orchestration.histories.formats": "orchestration.histories",
    "orchestration.histories.losses": "orchestration.histories.sessions",
    "orchestration.load.contract.renamed": "orchestration.compat.renamed",
    "orchestration.experiments": "orchestration.commands",
    "orchestration.spec": "orchestration.config",
}
"""From old to new. A package's entry also applies to the modules in it."""


def current_name(name: str) -> str | None:
    """Return where a module is now; None if it has not moved."""
    for old in sorted(MOVED, key=len, reverse=True):
        if name == old or name.startswith(f"{old}."):
            return MOVED[old] + name.removeprefix(old)
    return None


class _MovedModules:
    """A finder and loader that binds an old name to the module that has replaced it."""

    def find_spec(
        self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith("orchestration.") or current_name(name) is None:
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type] # importlib.abc is slow to import

    def create_module(self, _spec: ModuleSpec) -> None:
        return

    def exec_module(self, module: ModuleType) -> None:
        # The import system returns whatever is in sys.modules afterward.
        sys.modules[module.__name__] = import_module(current_name(module.__name__) or "")


def install() -> None:
    # First, or else a module of a moved package would be found by its path and loaded twice.
    sys.meta_path.insert(0, _MovedModules())
