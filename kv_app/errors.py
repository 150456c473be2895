"""The errors of the store: code, HTTP status, and whether each is definite.

After a *definite* error the request had no effect, and never will. After any other error the
outcome is unknown: the write may still take effect.
"""

from typing import ClassVar


class StoreError(Exception):
    """An error that a client gets as JSON.

    Attributes:
        code: Its name for programs.
        http_status: HTTP status of the response.
        definite: True if the request had no effect and never will have one.
        message: What failed, why, and what to do. It is for people; its wording may change.
        details: Further fields of the JSON.
    """

    code: ClassVar[str] = "internal"
    http_status: ClassVar[int] = 500
    definite: ClassVar[bool] = False

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message)
        self.message = message
        self.details = details

    def to_body(self, **defaults: object) -> dict[str, object]:
        """Returns the JSON; ``defaults`` are fields for which the error has no details."""
        shape = {"code": self.code, "message": self.message, "definite": self.definite}
        return {"error": {**shape, **defaults, **self.details}}


class InternalError(StoreError):
    """The node had an internal error. A write may still have taken effect."""


class MalformedError(StoreError):
    """The request is invalid, such as bad JSON, a bad key or header, or a number out of range."""

    code = "malformed"
    http_status = 400
    definite = True


class UnauthorizedError(StoreError):
    """The cluster token is missing or wrong."""

    code = "unauthorized"
    http_status = 401
    definite = True


class NotLeaderError(StoreError):
    """Only the leader accepts this request. `leader_url` is the leader's URL, if known."""

    code = "not_leader"
    http_status = 403
    definite = True


class ForeignOriginError(StoreError):
    """The request came from a web page on another site, which the node does not allow."""

    code = "foreign_origin"
    http_status = 403
    definite = True


class NotFoundError(StoreError):
    """The key does not exist. If it was deleted, `epoch` and `seq` identify the deletion."""

    code = "not_found"
    http_status = 404
    definite = True


class UnknownPathError(StoreError):
    """The path does not exist."""

    code = "unknown_path"
    http_status = 404
    definite = True


class MethodNotAllowedError(StoreError):
    """The path does not support this HTTP method."""

    code = "method_not_allowed"
    http_status = 405
    definite = True


class PositionNotReachedError(StoreError):
    """The node did not reach the log position given in `after` in time."""

    code = "position_not_reached"
    http_status = 409
    definite = True


class NotConfirmedError(StoreError):
    """A linearizable read failed, because the node could not confirm that it is the leader."""

    code = "not_confirmed"
    http_status = 409
    definite = True


class NotEnoughSurvivorsError(StoreError):
    """The promotion was refused, because it could lose acknowledged writes.

    `reason` is no_majority, only_on_leader, too_few_followers, no_data or too_many_holes; `force`
    overrides the first three. `missing` lists the nodes that are unreachable or have no data.
    `sealed` is the number of reachable nodes with data. `required` is the number of followers that
    must be reachable if the old leader is not.
    """

    code = "not_enough_survivors"
    http_status = 409
    definite = True


class OutbidError(StoreError):
    """The promotion failed, usually because of a competing one. Find the leader, or try again."""

    code = "outbid"
    http_status = 409
    definite = True


class ChangeUnderWayError(StoreError):
    """The write quorum is still being lowered. Only one such change can run at a time."""

    code = "change_under_way"
    http_status = 409
    definite = True


class TooLargeError(StoreError):
    """The key, value, body or headers are too large. `limit` names the limit that was exceeded."""

    code = "too_large"
    http_status = 413
    definite = True


class UnknownHostError(StoreError):
    """The node does not accept the name in the `Host` header."""

    code = "unknown_host"
    http_status = 421
    definite = True


class IdempotencyConflictError(StoreError):
    """The idempotency key was already used with a different operation, key or value."""

    code = "idempotency_conflict"
    http_status = 422
    definite = True


class TooManyInFlightError(StoreError):
    """Too many requests are waiting or incomplete. `limit` names the limit that was reached."""

    code = "too_many_in_flight"
    http_status = 429
    definite = True


class NotAttemptedError(StoreError):
    """The node did not attempt the request. `reason` says why.

    The reasons are too_few_followers, forming, recovering, superseded, draining, isolated and
    too_many_connections.
    """

    code = "not_attempted"
    http_status = 503
    definite = True


class NotReadyError(StoreError):
    """The node is not ready. `reason` says why. Only `/ready` returns this error."""

    code = "not_ready"
    http_status = 503
    definite = True


class OutcomeUnknownError(StoreError):
    """Followers did not respond in time, or the node stopped. The request may still take effect."""

    code = "outcome_unknown"
    http_status = 504
    definite = False


class ChannelError(Exception):
    """A replication channel ended; the reason is for the log and for ``/admin/links``."""


class SupersededError(ChannelError):
    """A follower has promised another leader, or belongs to another cluster.

    Attributes:
        promised: The epoch that it has promised.
        cluster_id: The cluster of that promise.
    """

    def __init__(self, message: str, promised: int, cluster_id: str) -> None:
        super().__init__(message)
        self.promised = promised
        self.cluster_id = cluster_id


class ProtocolViolationError(ChannelError):
    """The peer sent what the replication protocol does not allow."""


class StorageError(Exception):
    """The disk failed, or its data cannot be used; the node has to exit."""


class SettingsError(ValueError):
    """A setting of the node is invalid; the message names the variable and its bounds."""
