"""Finds an engine by its name: a built-in one, or one that another package has registered.

A package registers an `Engine` as an entry point:

    [project.entry-points."quorumeter.engines"]
    mydb = "mydb_quorumeter:MYDB"
"""

from functools import cache
from pkgutil import resolve_name
from typing import Final, get_args

from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec, Place
from orchestration.errors import UsageError

ENTRY_POINT_GROUP: Final = "quorumeter.engines"

# In the notation of entry points. The first is the default.
_BUILT_IN: Final = (
    "orchestration.engines.kv:KV",
    "orchestration.engines.valkey:VALKEY",
    "orchestration.engines.valkey:REDIS",
    "orchestration.engines.postgres:POSTGRES",
    "orchestration.engines.etcd:ETCD",
    "orchestration.engines.nats:NATS",
    "orchestration.engines.mysql:MARIADB",
    "orchestration.engines.mysql:MYSQL",
    "orchestration.engines.mongodb:MONGODB",
    "orchestration.engines.patroni:PATRONI",
)

ENGINES: Final[dict[str, Engine]] = {engine.name: engine for engine in map(resolve_name, _BUILT_IN)}
"""The engines by name. Those of other packages are added by `all_engines`."""

DEFAULT_ENGINE: Final = next(iter(ENGINES.values()))

ENGINE_ALIASES: Final = ("local", "compose")
"""Values of ``--engine`` that are short for ``--engine kv --in VALUE``."""


def engine_name(text: str) -> str:
    """Return the engine that ``engine`` stands for in an option, a manifest or a trial's row."""
    return DEFAULT_ENGINE.name if text in {"", *get_args(Place)} else text


def engine_field(spec: ClusterSpec) -> str:
    """Return ``engine`` of manifests and rows; for the built-in store, where its nodes ran."""
    return spec.place if spec.engine == DEFAULT_ENGINE.name else spec.engine


@cache
def load_plugins() -> dict[str, str]:
    """Add the engines of other packages, and return by name why any of them cannot be used.

    Reading the metadata of all packages takes tens of milliseconds, so it is done only on demand.
    """
    from importlib.metadata import entry_points  # noqa: PLC0415 - see above

    problems = {}
    for entry in entry_points(group=ENTRY_POINT_GROUP):
        try:
            engine = entry.load()
        except Exception as error:  # noqa: BLE001 - a broken package must not break other engines
            problem = f"{type(error).__name__}: {error}"
        else:
            if not isinstance(engine, Engine) or engine.name != entry.name:
                problem = f"it is not an Engine named {entry.name!r}"
            elif ENGINES.setdefault(engine.name, engine) is not engine:
                problem = "another engine already has that name"
            else:
                continue
        problems[entry.name] = (
            f"The engine {entry.name} ({entry.value}) cannot be loaded: {problem}. Repair or "
            f"uninstall the package {entry.dist.name if entry.dist else 'that provides it'}."
        )
    return problems


def all_engines() -> dict[str, Engine]:
    load_plugins()
    return ENGINES


def known(name: str) -> Engine | None:
    """Return the engine that an option or a manifest names; None if it is not installed."""
    name = engine_name(name)
    return ENGINES.get(name) or all_engines().get(name)


def find(name: str | None) -> Engine:
    """Return the engine of this name, or the default engine for None.

    Raises:
        UsageError: There is no such engine, or its package is broken.
    """
    if name is None:
        return DEFAULT_ENGINE
    if engine := known(name):
        return engine
    raise UsageError(
        load_plugins().get(name) or f"Unknown engine {name!r}. Choose one of: {', '.join(ENGINES)}."
    )
