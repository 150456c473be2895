"""Python runs this in each process that a test starts. It saves CPU time, and controls ports."""

import sys

import loopback_only
import ports_in_turn


def search_only_once():
    """Halves Locust's start, during which gevent searches all packages for plugins 25 times."""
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
ports_in_turn.install()
loopback_only.install()
