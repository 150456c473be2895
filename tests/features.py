"""Skips tests of features that do not exist on this system, or with this Python."""

from importlib.util import find_spec

import pytest

HAS_DISK = find_spec("rocksdict") is not None
NO_DISK = "DATA_DIR needs rocksdict, which is not available for this Python"
needs_disk = pytest.mark.skipif(not HAS_DISK, reason=NO_DISK)


def require_disk():
    if not HAS_DISK:
        pytest.skip(NO_DISK)
