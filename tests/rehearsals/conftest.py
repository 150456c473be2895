"""The engines of a rehearsal, as an option."""

import pytest

from orchestration.config.rehearsal import ENGINES


@pytest.fixture(params=ENGINES)
def engine(request, require_server):
    require_server(request.param)
    return f"--engine={request.param}"
