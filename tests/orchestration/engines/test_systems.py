"""Local servers start in any folder, and with the options that each system requires."""

import tempfile
from pathlib import Path

import pytest

from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.lifecycle import open_cluster
from tests.orchestration.clusters import described


@pytest.fixture
def open_folder():
    """Under root, the servers' account cannot enter tmp_path, so their data would go elsewhere."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


def opened(engine, folder, followers=0):
    ack = next(iter(ENGINES[engine].acks))
    folders = {"log_dir": folder / "nodes", "data_dir": folder / "data"}
    return open_cluster(*described(engine, followers=followers, ack=ack, **folders))


@pytest.mark.parametrize("engine", [name for name in ENGINES if ENGINES[name].program.name])
def test_a_server_starts_in_a_deep_folder_with_a_space_and_an_accent(
    engine, open_folder, require_server
):
    """With real servers. The path is longer than that of a Unix socket can be."""
    require_server(engine)
    with opened(engine, open_folder / "José O'Neil" / ("deep" * 25)) as cluster:
        assert cluster.is_whole()
