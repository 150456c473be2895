"""The client of MongoDB, with PyMongo, which has its own pool of connections.

Each write says how many members must have it (``w``), the primary among them: k followers are
w = k + 1. The URL says the rest, as for any client: ``?journal=true``, or ``?w=majority``.
"""

import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

import pymongo
from pymongo.collection import Collection
from pymongo.errors import NotPrimaryError, PyMongoError, ServerSelectionTimeoutError, WTimeoutError

from orchestration.load.connections.mongodb import (
    CLIENT_ADDRESS_TAG,
    CONNECT_TIMEOUT_MS,
    DATABASE,
    NO_RETRIES,
    WAIT_TIMEOUT_MS,
    had_no_effect,
    options_of,
)
from orchestration.load.connections.mongodb_tls import tls_listeners
from orchestration.load.contract.passwords import has_password
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.drivers.base import (
    Committed,
    Delete,
    Driver,
    DriverError,
    Read,
    UnderAcknowledgedError,
    Write,
    parse_target,
)
from orchestration.load.drivers.pool import CONNECTIONS

CLOSE_TIMEOUT_S = 0.05
_ERROR_NAMES: dict[type, str] = {
    ServerSelectionTimeoutError: "unreachable",
    NotPrimaryError: "not_primary",
}


class MongoDriver(Driver):
    """One member, at a URL like mongodb://user@host:27017."""

    def __init__(self, target: str, token: str | None = None) -> None:
        if re.match(r"mongodb(\+srv://|://[^/?]*,)", target) and not has_password(target):
            raise ValueError(
                "The load generator connects to one member. Pass the URL of the primary with "
                "--host, or pass this address to quorumeter sweep --attach"
            )
        parts, _ = parse_target(target, ("mongodb",), "mongodb://user@host:27017")
        self._target, self._password = target, (token or None) if parts.username else None

    @cached_property
    def _client(self) -> pymongo.MongoClient[Any]:
        """Created on first use: it needs the password, and a target is validated without one."""
        url_options = options_of(urlsplit(self._target).query)
        defaults: dict[str, Any] = {
            "minPoolSize": min(CONNECTIONS, int(url_options.get("maxpoolsize", 0)) or CONNECTIONS),
            "serverSelectionTimeoutMS": CONNECT_TIMEOUT_MS,
            "socketTimeoutMS": CLIENT_TIMEOUT_S * 1_000,
        }
        return pymongo.MongoClient(
            self._target,
            password=self._password,
            directConnection=True,
            event_listeners=tls_listeners(self._target),
            **NO_RETRIES,
            **{name: value for name, value in defaults.items() if name.lower() not in url_options},
        )

    @cached_property
    def _keys(self) -> Collection[Any]:
        return self._client[DATABASE].kv

    def prepare(self, write_quorum: int | None) -> None:
        """Makes each later write wait for this many secondaries; rejects a secondary."""
        if not self._command("hello")["isWritablePrimary"]:
            raise ValueError(
                f"{self._target} is a secondary. Pass the URL of the primary with --host"
            )
        concern: dict[str, Any] = {
            "wtimeout": WAIT_TIMEOUT_MS
        } | self._client.write_concern.document
        if write_quorum is not None and concern.get("w") != "majority":
            concern["w"] = write_quorum + 1
        self._keys = self._keys.with_options(write_concern=pymongo.WriteConcern(**concern))

    def ask(self, operation: Any) -> Any:
        with _outcomes():
            match operation:
                case Read():
                    document = self._keys.find_one({"_id": operation.key})
                    return None if document is None else document["value"]
                case Write():
                    update = {"$set": {"value": operation.value}}
                    self._keys.update_one({"_id": operation.key}, update, upsert=True)
                case Delete():
                    self._keys.delete_one({"_id": operation.key})
        return Committed(None, None)

    def connection_limit(self) -> int:
        return int(self._client.options.pool_options.max_pool_size or 0)

    def followers(self) -> list[str]:
        """The members that serve reads; one behind a relay has its own address in a tag."""
        if (me := self._command("hello").get("me")) is None:  # not in a replica set
            return []
        parts = urlsplit(self._target)
        login = f"{parts.username}@" if parts.username else ""
        return [
            parts._replace(
                netloc=login + member["tags"].get(CLIENT_ADDRESS_TAG, member["host"])
            ).geturl()
            for member in self._command("replSetGetConfig")["config"]["members"]
            if member["host"] != me and not member["arbiterOnly"] and not member["hidden"]
        ]

    def close(self) -> None:
        """Does not wait for an unreachable member, as the library would to end its sessions."""
        if "_client" not in vars(self):
            return
        closing = threading.Thread(target=self._client.close, daemon=True)
        closing.start()
        closing.join(CLOSE_TIMEOUT_S)

    def _command(self, name: str) -> dict[str, Any]:
        with _outcomes():
            return dict(self._client.admin.command(name))


@contextmanager
def _outcomes() -> Iterator[None]:
    """Turns the library's errors into a DriverError."""
    try:
        yield
    except WTimeoutError as error:
        raise UnderAcknowledgedError from error
    except PyMongoError as error:
        code = getattr(error, "code", None)
        name = _ERROR_NAMES.get(type(error), f"mongodb_{code}" if code else "connection_lost")
        raise DriverError(name, definite=had_no_effect(error), detail=str(error)) from error


CLIENT = MongoDriver
