"""docker-compose.engines.yml, as each Compose reads it; its images are not started."""

import pytest

from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.kv import KV
from tests.compose.engine import compose, compose_commands


@pytest.mark.parametrize("command", compose_commands(), ids=" ".join)
@pytest.mark.parametrize("profile", [name for name in ENGINES if name != KV.name])
def test_profile_is_valid(command, profile):
    """Without a password in the environment, too: the other profiles must not need one."""
    compose(command, "-f", "docker-compose.engines.yml", "--profile", profile, "config", "--quiet")
