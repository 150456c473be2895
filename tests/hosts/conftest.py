import os
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.hosts import network


@pytest.fixture(scope="session")
def _network(tmp_path_factory):
    if not network.is_isolated():
        pytest.skip("needs the namespaces of `nox -s hosts`")
    network.build(tmp_path_factory.mktemp("network"))


@pytest.fixture
def hosts(_network):
    """Its folder belongs to nobody, because some servers do not run as root."""
    with tempfile.TemporaryDirectory() as folder, closing(network.Hosts(Path(folder))) as hosts:
        os.chown(folder, 65_534, 65_534)
        yield hosts
