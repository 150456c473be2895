"""Finds the primary of a service that Sentinels monitor."""

import os
from typing import Any, Final

import redis
from redis.exceptions import NoPermissionError
from redis.sentinel import MasterNotFoundError, Sentinel

from orchestration.engines.valkey.address import SentinelAddress, join_host
from orchestration.engines.valkey.client import ask, connection_options, describe_error
from orchestration.errors import ClusterError, RefusedError

PASSWORD_VARIABLE: Final = "QUORUMETER_SENTINEL_PASSWORD"  # noqa: S105 - a name
# Shorter than for a server, because each unreachable Sentinel delays the next one.
SENTINEL_TIMEOUT_S = 2.0


def find_primary(address: SentinelAddress, secret: str) -> str:
    """Return the URL of the first server that a Sentinel names and that really is a primary.

    Args:
        secret: the servers' password. It is also the default for Sentinels that require one.

    Raises:
        RefusedError: A Sentinel or the primary rejected the login, and no other Sentinel helped.
        ClusterError: No Sentinel names a reachable primary.
    """
    problems: dict[str, ClusterError] = {}
    for sentinel in address.sentinels:
        try:
            url = address.server_url(*_ask_sentinel(sentinel, address, secret))
            # A Sentinel that has missed a failover still names the former primary.
            if ask(url, "ROLE", secret=secret)[0] == b"master":
                return url
            problem = ClusterError(f"it names {url}, which is a replica")
        except ClusterError as error:
            problem = error
        problems[join_host(*sentinel)] = problem
    reasons = " ".join(f"Sentinel {name}: {problem}." for name, problem in problems.items())
    message = f"Cannot find the primary of the service {address.service}. {reasons}"
    if any(isinstance(problem, RefusedError) for problem in problems.values()):
        raise RefusedError(message)
    raise ClusterError(f"{message} Check the address, or try again if a failover is in progress.")


def _ask_sentinel(
    sentinel: tuple[str, int], address: SentinelAddress, secret: str
) -> tuple[str, int]:
    password = os.environ.get(PASSWORD_VARIABLE) or secret
    try:
        try:
            # A Sentinel without a password rejects AUTH, and need not learn that of the servers.
            return _discover(sentinel, address.service)
        except (redis.AuthenticationError, NoPermissionError):
            if not password:
                raise
        return _discover(sentinel, address.service, address.sentinel_user or None, password)
    except (redis.AuthenticationError, NoPermissionError) as error:
        reason = describe_error(error, password) if password else "no password is set"
        raise RefusedError(
            f"the login failed ({reason}). Set {PASSWORD_VARIABLE}, and add sentinel_user=NAME to "
            "the URL's parameters unless the Sentinels use the default user"
        ) from None
    except (redis.ResponseError, redis.InvalidResponse) as error:
        reason = describe_error(error, password)
        raise ClusterError(f"this server does not answer as a Sentinel ({reason})") from None
    except MasterNotFoundError:
        raise ClusterError("it reports that the primary is down") from None
    except redis.RedisError as error:
        raise ClusterError(describe_error(error, password)) from None


def _discover(
    sentinel: tuple[str, int], service: str, user: str | None = None, password: str | None = None
) -> tuple[str, int]:
    options = connection_options(SENTINEL_TIMEOUT_S) | {"username": user, "password": password}
    client: Any = Sentinel([sentinel], sentinel_kwargs=options)
    with client:
        # `discover_master` reports a rejected login and an unknown service as "no master found".
        services = client.sentinels[0].sentinel_masters()
        if service not in services:
            raise ClusterError(f"it monitors {', '.join(sorted(services)) or 'no service'} instead")
        host, port = client.discover_master(service)
    return host, port
