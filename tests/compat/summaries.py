"""Compares a summary with the one that a released version wrote."""

import pytest

from tests.compat.baseline import REMOVED_FIELDS

REWORDED = {"sentence", "ended_by"}


def kept_fields(old):
    """Another field may have the name of a removed duplicate, such as a drill's ``writes``."""
    return {name for name in old if REMOVED_FIELDS.get(name) not in old}


def assert_contains(new, old, rel=0):
    """Fields may be added, and sentences reworded."""
    if isinstance(old, dict):
        for name in kept_fields(old) - REWORDED:
            assert_contains(new[name], old[name], rel)
    elif isinstance(old, list):
        for new_item, old_item in zip(new, old, strict=True):
            assert_contains(new_item, old_item, rel)
    elif rel and isinstance(old, float):
        assert new == pytest.approx(old, rel=rel)
    else:
        assert new == old
