"""Finds the engine that a stored run names, so that a run opens even without its engine."""

from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.registry import known


def recorded_engine(name: str) -> Engine:
    """Return the engine of a run; if it is not installed, one of which only the name is known."""
    return known(name) or Engine(
        name=name, title=name, module="", places={"local": 0.0}, acks={}, delay_ms=(0.0, 0.0)
    )
