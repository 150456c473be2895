"""Chooses the engines of a test."""


def pytest_collection_modifyitems(items):
    """A test for some engines alone is none for the others, rather than one that is skipped."""
    items[:] = [item for item in items if _fits(item)]


def _fits(item):
    mark = item.get_closest_marker("engines")
    return not mark or any(value in mark.args for value in item.callspec.params.values())
