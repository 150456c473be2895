"""Turns a node's error response into an exception that callers can branch on.

Current nodes send codes. This is the only place that reads the text of a node's message, and only
for released versions that send no code. Their wording cannot change.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from orchestration.errors import RefusedError


class Risk(StrEnum):
    """Why a promotion could lose acknowledged writes. The values are the node's ``reason``."""

    NO_MAJORITY = "no_majority"
    """No majority of the electors is reachable."""
    ONLY_ON_LEADER = "only_on_leader"
    """With k=0, the old leader is unreachable. No number of reachable followers makes up for it."""
    TOO_FEW_FOLLOWERS = "too_few_followers"
    """The old leader is unreachable, and so are all followers that may have some write."""


class UnsafePromotionError(RefusedError):
    """A node refused a promotion that could lose data. A forced promotion would override this."""

    def __init__(self, message: str, risk: Risk) -> None:
        super().__init__(message)
        self.risk = risk


class NoDryRunError(RefusedError):
    """The node runs the first released version, which cannot preview a promotion."""


class TooLargeError(RefusedError):
    """A request exceeds a limit of the node, such as MAX_BATCH_OPERATIONS."""


def refusal_of(message: str, error: Mapping[str, Any]) -> RefusedError:
    """Return the most specific exception for the ``error`` object of a response."""
    text = str(error.get("message"))
    if error.get("code") == "not_enough_survivors":
        reason = error.get("reason") or _released_reason(text)
        if reason in tuple(Risk):
            return UnsafePromotionError(message, Risk(str(reason)))
    if error.get("code") == "too_large":
        return TooLargeError(message)
    if text.startswith("body.dry_run: Extra inputs"):
        return NoDryRunError(message)
    return RefusedError(message)


def _released_reason(text: str) -> Risk | None:
    """Return the risk that a node up to version 0.2.0 describes, if force would override it."""
    if "use force" not in text or "no node that answers holds" in text:
        return None
    if "electors have to answer" in text:
        return Risk.NO_MAJORITY
    return Risk.ONLY_ON_LEADER if "write quorum of 0" in text else Risk.TOO_FEW_FOLLOWERS
