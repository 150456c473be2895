"""Stock servers for the tests that follow a memo."""

from contextlib import ExitStack

import pytest

from tests.orchestration.engines.runbooks.stock import stock_servers


@pytest.fixture
def start_stock(require_server, tmp_path):
    with ExitStack() as stack:

        def start(engine, followers=2, **attributes):
            require_server(engine)
            return stack.enter_context(stock_servers(engine, tmp_path, followers, **attributes))

        yield start
