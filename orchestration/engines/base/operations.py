"""Writes and deletes keys in any engine through its load driver, outside of a load test."""

import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

from orchestration.engines.interface.engine import Engine
from orchestration.errors import ClusterError
from orchestration.load.drivers.base import (  # noqa: TID251 - key-value drivers need no gevent
    Delete,
    Driver,
    DriverError,
    WireProtocol,
    Write,
    client_of,
)

MAX_CONNECTIONS = 8
TIMEOUT_S = 10.0
_READ_BYTES = 64 * 1024


def change_keys(
    engine: Engine, url: str, secret: str, values: Mapping[str, str | None], *, k: int
) -> None:
    """Change keys on the leader in any order, and wait until all changes are acknowledged.

    Args:
        values: the new value of each key; None deletes the key.
        k: the write quorum, for engines whose clients send it.

    Raises:
        ClusterError: An operation failed, and later ones may not have been sent.
    """
    quorum = k if engine.quorum_is_of == "client" else None
    operations = [
        Delete(key) if value is None else Write(key, value) for key, value in values.items()
    ]
    shares = [operations[start::MAX_CONNECTIONS] for start in range(MAX_CONNECTIONS)]
    try:
        client = client_of(engine.driver)(url, secret or None)
        with _prepared(client, quorum), ThreadPoolExecutor(MAX_CONNECTIONS) as pool:
            list(pool.map(lambda share: _send_all(client, share), filter(None, shares)))
    except DriverError as error:
        raise ClusterError(f"A request to {url} failed: {error.detail or error.code}") from error
    except (OSError, ValueError) as error:
        raise ClusterError(f"A request to {url} failed: {error}") from error


@contextmanager
def _prepared(client: Driver | WireProtocol, quorum: int | None) -> Iterator[None]:
    if isinstance(client, Driver):
        with closing(client):
            client.prepare(quorum)
            yield
    else:
        with _connected(client) as send:
            client.prepare(send, quorum)
        yield


def _send_all(client: Driver | WireProtocol, operations: Sequence[Any]) -> None:
    with _connected(client) as send:
        for operation in operations:
            send(operation)


@contextmanager
def _connected(client: Driver | WireProtocol) -> Iterator[Callable[[Any], Any]]:
    if isinstance(client, Driver):
        yield client.ask
        return
    state = client.connection()
    with socket.create_connection(client.address, TIMEOUT_S) as connection:

        def send(operation: Any) -> Any:
            connection.sendall(state.send(operation))
            while not (outcomes := state.receive(data := connection.recv(_READ_BYTES))):
                if not data:
                    raise ConnectionError("the server closed the connection")
            if isinstance(outcomes[0], DriverError):
                raise outcomes[0]
            return outcomes[0]

        yield send
