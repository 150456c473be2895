"""Halves the time that Locust takes to start. Python runs this in each process that a test starts.

While gevent patches the standard library, it searches all installed packages for plugins 25 times.
This lets it reuse the result of the first search.
"""

import sys


def search_only_once():
    from importlib import metadata  # noqa: PLC0415 - most processes do not need it

    search, installed = metadata.entry_points, metadata.entry_points()

    def entry_points(**selection):
        is_for_gevent = selection.get("group", "").startswith("gevent.")
        return installed.select(**selection) if is_for_gevent else search(**selection)

    metadata.entry_points = entry_points


class GeventWatcher:
    """An import hook that finds no module itself."""

    @staticmethod
    def find_spec(name, *_):
        if name == "gevent.events":
            search_only_once()


sys.meta_path.insert(0, GeventWatcher)
