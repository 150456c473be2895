"""Control connections to MongoDB with PyMongo: to one member, or to find the primary."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from orchestration.engines.interface.address import join_host
from orchestration.engines.mongodb.address import ConnectionString
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.connections.mongodb import CLIENT_ADDRESS_TAG, CONNECT_TIMEOUT_MS, reply_of

if TYPE_CHECKING:
    from pymongo import MongoClient
    from pymongo.server_description import ServerDescription

ANSWER_TIMEOUT_MS = 5_000
NO_MEMBER = "none of its hosts is a member of the expected replica set"
TLS_ADVICE = (
    "If the certificate was rejected, pass the CA that signed it with tlsCAFile, and use a host "
    "name that it lists."
)


def create_client(
    url: str, secret: str, timeout_ms: int, *, is_direct: bool, **overrides: Any
) -> MongoClient[Any]:
    """Return a client that connects in the background; call this within `translated_errors`."""
    import pymongo  # noqa: PLC0415 - slow to import

    from orchestration.load.connections.mongodb_tls import tls_listeners  # noqa: PLC0415 - as above

    parts = ConnectionString.split(url)
    needs_password = parts.options.get("authmechanism", "SCRAM").startswith("SCRAM")
    if parts.login and needs_password and not secret:
        raise ClusterError(
            f"{url} has a user name, but no password is set. Set QUORUMETER_PASSWORD."
        )
    options: dict[str, Any] = {
        "password": (secret or None) if parts.login else None,
        "directConnection": is_direct,
        "serverSelectionTimeoutMS": parts.options.get("serverselectiontimeoutms", timeout_ms),
        "socketTimeoutMS": ANSWER_TIMEOUT_MS,
        "timeoutMS": None,
        "minPoolSize": 0,
        "event_listeners": tls_listeners(url),
    }
    return pymongo.MongoClient(url, **options | overrides)


@contextmanager
def translated_errors(url: str) -> Iterator[None]:
    """Turn PyMongo's errors into a `ClusterError`."""
    from pymongo import errors  # noqa: PLC0415 - slow to import

    try:
        yield
    except (errors.OperationFailure, errors.NotPrimaryError) as error:
        reason = reply_of(error).get("errmsg", error)
        raise RefusedError(f"{url} reported an error: {reason}") from error
    except errors.ConfigurationError as error:
        raise ClusterError(f"The MongoDB client cannot use {url}: {error}") from error
    except (errors.PyMongoError, OSError) as error:  # OSError: a file for TLS is not valid
        message = f"The connection to {url} failed: {reason_of(error).rstrip('.')}"
        options = ConnectionString.split(url).options
        if "tlscafile" in options or "true" in {options.get("tls"), options.get("ssl")}:
            message += f". {TLS_ADVICE}"
        raise ClusterError(message) from error


def reason_of(error: Exception) -> str:
    # The rest is the library's whole view of the deployment.
    return str(error).partition(" (configured")[0].partition(", Timeout:")[0]


def find_primary(address: str, secret: str) -> str:
    """Return the URL of the primary, with the address's options and those that DNS adds.

    An address that means one particular server is returned as it is.

    Raises:
        ClusterError: No primary is reachable, or it rejects the login.
    """
    parts = ConnectionString.split(address)
    if parts.is_direct:
        return address
    with translated_errors(address):
        if parts.is_one_host:
            # Behind a tunnel, the names that the members have for each other do not work from here.
            url = parts.with_hosts(parts.hosts, {})
            with create_client(url, secret, CONNECT_TIMEOUT_MS, is_direct=True) as client:
                if client.admin.command("hello")["isWritablePrimary"]:
                    return address if "directconnection" not in parts.options else url
        seeds = resolve_seeds(address, CONNECT_TIMEOUT_MS / 1_000)
        url = seeds.with_hosts(seeds.hosts, {})
        with create_client(url, secret, CONNECT_TIMEOUT_MS, is_direct=False) as client:
            return seeds.with_hosts(_discover(client, address), {})


def resolve_seeds(address: str, timeout_s: float) -> ConnectionString:
    """Return an address as a list of hosts, with the options that the DNS records of a name add."""
    from pymongo.uri_parser import parse_uri  # noqa: PLC0415 - slow to import

    resolved = parse_uri(address, warn=True, connect_timeout=timeout_s)
    if resolved["options"].get("loadBalanced"):
        raise _not_a_replica_set(address)
    hosts = ",".join(join_host(*seed) for seed in resolved["nodelist"])
    url = ConnectionString.split(address).with_hosts(hosts, resolved["options"])
    return ConnectionString.split(url)


def _discover(client: MongoClient[Any], address: str) -> str:
    """Return the host and port of the primary."""
    from pymongo.errors import ServerSelectionTimeoutError  # noqa: PLC0415 - as above

    try:
        hello = client.admin.command("hello")
    except ServerSelectionTimeoutError as error:
        servers = client.topology_description.server_descriptions().values()
        states = "; ".join(sorted(map(state_of, servers))) or NO_MEMBER
        raise ClusterError(
            f"Cannot find the primary of {address}: {states}. Check the hosts, replicaSet and the "
            "TLS options, or try again if an election is in progress."
        ) from error
    if "setName" not in hello:
        raise _not_a_replica_set(address)
    return str(hello.get("tags", {}).get(CLIENT_ADDRESS_TAG, hello["me"]))


def state_of(server: ServerDescription, unfit: str = "is not the primary") -> str:
    name = join_host(*server.address)
    if server.error:
        return f"{name} is unreachable ({reason_of(server.error).removeprefix(f'{name}: ')})"
    return f"{name} {unfit}" if server.is_server_type_known else f"{name} did not answer"


def _not_a_replica_set(address: str) -> ClusterError:
    return ClusterError(
        f"{address} leads to a mongos, a load balancer or a standalone server. Use the address of "
        "a replica set."
    )
