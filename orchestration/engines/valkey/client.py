"""Control commands for Valkey and Redis, sent with redis-py. The load driver has its own client."""

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from orchestration.engines.valkey.address import DEFAULT_PORT
from orchestration.errors import ClusterError, RefusedError

ANSWER_TIMEOUT_S = 5.0
# Every version speaks RESP2, and its replies are plain bytes, integers and lists.
_RESP2: Final = 2


def connection_options(timeout_s: float) -> dict[str, Any]:
    return {
        "socket_connect_timeout": timeout_s,
        "socket_timeout": timeout_s,
        "retry": Retry(NoBackoff(), 0),  # a retry would hide a failure, or repeat a command
        "protocol": _RESP2,
        "driver_info": None,  # no CLIENT SETINFO, which the documented privileges do not include
    }


def ask(url: str, *words: str, secret: str = "") -> Any:
    """Return the server's reply to one command."""
    return ask_all(url, [words], secret=secret)[-1]


def ask_all(url: str, commands: Sequence[Sequence[str]], *, secret: str = "") -> list[Any]:
    """Send commands on one new connection; each reply is bytes, an int, None, or a list of these.

    Raises:
        RefusedError: The server replies with an error.
        ClusterError: The server does not reply.
    """
    parts = urlsplit(url)
    connection: Any = redis.Connection(  # type: ignore[no-untyped-call]
        host=parts.hostname or "",
        port=parts.port or DEFAULT_PORT,
        username=unquote(parts.username) if parts.username and secret else None,
        password=secret or None,
        db=parts.path.strip("/"),
        **connection_options(ANSWER_TIMEOUT_S),
    )
    replies = []
    try:
        for command in commands:
            connection.send_command(*command)
            replies.append(connection.read_response())
    except redis.RedisError as error:
        reason = describe_error(error, secret)
        # redis-py counts some replies as connection errors, such as WRONGPASS and LOADING.
        if error.status_code or isinstance(error, redis.ResponseError | redis.InvalidResponse):
            raise RefusedError(f"{commands[len(replies)][0]} failed on {url}: {reason}") from None
        raise ClusterError(f"The connection to {url} failed: {reason}") from error
    finally:
        connection.disconnect()
    return replies


def describe_error(error: redis.RedisError, secret: str) -> str:
    if error.status_code == "NOAUTH":
        return "the server requires a password (set QUORUMETER_PASSWORD)"
    if isinstance(error, redis.InvalidResponse):
        return "the reply is not that of a Valkey or Redis server"
    # A server on which AUTH is disabled quotes the arguments of the "unknown command".
    text = str(error).replace(f"'{secret}'", "'***'") if secret else str(error)
    code = error.status_code or ""
    return f"{code} {text.removeprefix(code).strip()}".strip().rstrip(".")
