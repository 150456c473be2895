"""Closes the connections that a cluster has opened with a client library."""

from contextlib import suppress
from typing import Any


def close_all(connections: dict[str, Any]) -> None:
    """Close and forget the connections of a client library."""
    while connections:
        with suppress(Exception):  # pymysql raises an error if one is closed already
            connections.popitem()[1].close()
