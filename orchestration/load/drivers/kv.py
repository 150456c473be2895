"""The client of the built-in store: encodes its HTTP calls and decodes the answers."""

import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from orchestration.load.drivers.base import Committed, Delete, DriverError, Read, Write
from orchestration.load.drivers.http import HTTP_OK, HttpProtocol

_HTTP_NOT_FOUND = 404
# The store's error code for a write quorum that it cannot have.
_OUT_OF_RANGE = "malformed"
_UNREADABLE = (msgspec.MsgspecError, UnicodeDecodeError)
# How many keys' paths are kept, since workloads use the same keys again and again.
_MAX_KNOWN_PATHS = 16_384


class Call(NamedTuple):
    """Another HTTP call: a GET, or with a document a POST; its outcome is the answer's JSON."""

    path: str
    document: Any = None


class _WriteReply(msgspec.Struct):
    epoch: int
    seq: int
    follower_acks: int


class _ReadReply(msgspec.Struct):
    value: str


class _Error(msgspec.Struct):
    code: str
    message: str = ""
    definite: bool = False


class _ErrorReply(msgspec.Struct):
    error: _Error


_encode = msgspec.json.Encoder().encode
_decode_write = msgspec.json.Decoder(_WriteReply).decode
_decode_read = msgspec.json.Decoder(_ReadReply).decode
_decode_error = msgspec.json.Decoder(_ErrorReply).decode


class KvProtocol(HttpProtocol):
    example = "http://127.0.0.1:8000"
    default_port = 80
    authorization = "Bearer {}"

    def prepare(self, ask: Callable[[Any], Any], write_quorum: int | None) -> None:
        """Refuses a follower; sets the leader's write quorum unless that is None."""
        if ask(Call("/health")).get("role") == "follower":
            raise ValueError(
                f"{self._target} is a follower. Pass the URL of the leader with --host"
            )
        if write_quorum is not None:
            try:
                ask(Call("/admin/quorum", {"write_quorum": write_quorum}))
            except DriverError as error:
                if error.code == _OUT_OF_RANGE:
                    raise ValueError(error.detail) from error
                raise

    def leader_quorum(self, ask: Callable[[Any], Any]) -> int | None:
        k: int | None = ask(Call("/admin/quorum")).get("write_quorum")
        return k

    def followers(self, ask: Callable[[Any], Any]) -> list[str]:
        # Not /admin/replica-status, for which every follower would dump its data.
        return list(ask(Call("/admin/links")).get("links", ()))

    def write_many(self, values: Mapping[str, str]) -> Sequence[Call]:
        operations = [{"op": "put", "key": key, "value": value} for key, value in values.items()]
        return [Call("/kv", {"operations": operations})]

    def request(self, operation: Any) -> bytes:
        match operation:
            case Write():
                idempotency_key = operation.idempotency_key
                headers = f"Idempotency-Key: {idempotency_key}\r\n" if idempotency_key else ""
                body = _encode({"value": operation.value})
                return self._request("PUT", _path(operation.key), body, headers)
            case Read():
                query = "?consistency=linearizable" if operation.linearizable else ""
                return self._request("GET", _path(operation.key) + query)
            case Delete():
                return self._request("DELETE", _path(operation.key))
            case Call(path, None):
                return self._request("GET", path)
            case _:
                return self._request("POST", operation.path, _encode(operation.document))

    def _request(self, method: str, path: str, body: bytes = b"", headers: str = "") -> bytes:
        if body:
            headers += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        return f"{method} {self._prefix}{path}{self._head}{headers}\r\n".encode("latin-1") + body

    @staticmethod
    def outcome(operation: Any, status: int, body: bytes) -> Any:
        try:
            if status != HTTP_OK:
                return _failure(operation, status, body)
            match operation:
                case Write() | Delete():
                    written = _decode_write(body)
                    return Committed(written.follower_acks, (written.epoch, written.seq))
                case Read():
                    return _decode_read(body).value
                case _:
                    return msgspec.json.decode(body)
        except _UNREADABLE:
            return DriverError("bad_reply", definite=False)


@functools.lru_cache(_MAX_KNOWN_PATHS)
def _path(key: str) -> str:
    return f"/kv/{quote(key, safe='')}"


def _failure(operation: Any, status: int, body: bytes) -> DriverError | None:
    """The store's error, or one such as "http_502" if the body has none; None for a missing key."""
    try:
        error = _decode_error(body).error
    except _UNREADABLE:
        return DriverError(f"http_{status}", definite=False)
    if status == _HTTP_NOT_FOUND and isinstance(operation, Read):
        return None
    return DriverError(error.code, definite=error.definite, detail=error.message)


CLIENT = KvProtocol
