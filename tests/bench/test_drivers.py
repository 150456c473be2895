"""The part ``drivers``: what each engine's client is held against."""

import pytest

from orchestration.engines.interface.registry import ENGINES
from tests.bench.drivers import YARDSTICKS, Yardstick
from tests.bench.native import redis_benchmark


def test_every_engine_has_a_native_client():
    """Every engine needs a reference client with which its latencies are compared."""
    assert YARDSTICKS.keys() == ENGINES.keys()


def test_limit_is_a_share_and_a_constant_above_the_native_client():
    """The constant is what a quick engine's client may take, whatever the engine does."""
    yardstick = Yardstick("any", redis_benchmark, share=0.15, more_ms=0.05)
    assert yardstick.most_ms(1.0) == pytest.approx(1.2)
    assert yardstick.most_ms(0.0) == pytest.approx(0.05)
