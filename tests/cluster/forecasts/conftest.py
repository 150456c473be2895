"""Starts a cluster whose standbys have the given names and round-trip times."""

from contextlib import ExitStack

import pytest

from tests.cluster.forecasts.production import production


@pytest.fixture
def start(require_server, tmp_path):
    require_server("postgres")
    with ExitStack() as stack:
        yield lambda **round_trips_ms: stack.enter_context(production(tmp_path, **round_trips_ms))
