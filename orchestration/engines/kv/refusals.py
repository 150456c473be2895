"""Turns a node's error response into an exception that callers can branch on."""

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


class TooLargeError(RefusedError):
    """A request exceeds a limit of the node, such as MAX_BATCH_OPERATIONS."""


def refusal_of(message: str, error: Mapping[str, Any]) -> RefusedError:
    """Return the most specific exception for the ``error`` object of a response."""
    reason = error.get("reason")
    if error.get("code") == "not_enough_survivors" and reason in tuple(Risk):
        return UnsafePromotionError(message, Risk(str(reason)))
    if error.get("code") == "too_large":
        return TooLargeError(message)
    return RefusedError(message)
