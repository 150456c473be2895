"""How the tool and the load generator both connect to MongoDB, and what its errors mean."""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import parse_qsl

DATABASE: Final = "quorumeter"
CLIENT_ADDRESS_TAG: Final = "quorumeter"
"""A local member's tag with its address for clients, which bypasses the relay."""
CONNECT_TIMEOUT_MS: Final = 5_000
# After this long the primary reports that too few members have a write. The write is not undone.
WAIT_TIMEOUT_MS: Final = 5_000
NO_RETRIES: Final[Mapping[str, Any]] = {"retryWrites": False, "retryReads": False}
UNAUTHORIZED, NOT_WRITABLE_PRIMARY = 13, 10_107


def options_of(query: str) -> dict[str, str]:
    """The options of a URL by their names in lower case. MongoDB accepts two separators."""
    return {name.lower(): value for name, value in parse_qsl(query.replace(";", "&"))}


def reply_of(error: BaseException | None) -> Mapping[str, Any]:
    """The server's reply in an error of PyMongo; empty if there was none."""
    return dict(getattr(error, "details", None) or {})


def had_no_effect(error: Exception) -> bool:
    """Whether the operation was never sent, or was rejected before it began."""
    from pymongo import errors  # noqa: PLC0415 - slow to import

    if isinstance(error, errors.WriteConcernError):
        return False
    is_unsent = isinstance(error, errors.ServerSelectionTimeoutError)
    return is_unsent or reply_of(error).get("code") in {UNAUTHORIZED, NOT_WRITABLE_PRIMARY}
