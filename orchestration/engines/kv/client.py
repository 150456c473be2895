"""A client for the control API of the built-in store."""

import math
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import wraps
from http import HTTPStatus
from itertools import chain, islice
from typing import Any, Concatenate, Self
from urllib.parse import quote

import httpx
import msgspec

from orchestration.analysis.links import Link as NetworkLink
from orchestration.analysis.links import links_per_follower, range_of
from orchestration.engines.kv.refusals import TooLargeError, refusal_of
from orchestration.errors import ClusterError, NotNowError, OutcomeUnknownError, RefusedError
from orchestration.system.terminal import one_line
from orchestration.text import count

# --------------------------------------------------------------------------------------------------
# The nodes' responses.


@dataclass(frozen=True, slots=True)
class Health:
    node_id: str = ""
    role: str = ""
    epoch: int = 0
    start_id: str = ""


@dataclass(frozen=True, slots=True)
class Link:
    """A follower as its leader sees it; docs/store/api.md explains the fields of /admin/links."""

    url: str
    node_id: str | None
    epoch: int
    contiguous: int
    holes: int
    is_connected: bool
    is_learner: bool
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Positions:
    """The leader's log has entries up to ``last_seq``, and is committed up to ``stable_seq``."""

    epoch: int
    last_seq: int
    stable_seq: int
    links: tuple[Link, ...]


@dataclass(frozen=True, slots=True)
class Digest:
    """Hashes of a replica's data.

    Attributes:
        max_seq: the position of the newest entry.
        buckets: a hash for each bucket of keys, over keys, values and versions.
        versions: the epoch and position of each key in the requested bucket.
        keys: the number of keys that have a value.
    """

    max_seq: int
    buckets: tuple[str, ...]
    versions: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    keys: int | None = None


@dataclass(frozen=True, slots=True)
class Delays:
    """Link delays, in the form that a leader reports and accepts.

    Attributes:
        links: the follower links that differ from the range, by URL (docs/store/settings.md).
    """

    min_delay_ms: float
    max_delay_ms: float
    delay_model: str = "independent"
    links: Mapping[str, Any] = field(default_factory=dict)

    @property
    def range_ms(self) -> tuple[float, float]:
        return self.min_delay_ms, self.max_delay_ms

    def of(self, urls: Iterable[str]) -> tuple[NetworkLink, ...]:
        """The link to each of these followers; none if all have the same range."""
        if not self.links:
            return ()
        common = {"delay_ms": [[0.0, self.min_delay_ms], [1.0, self.max_delay_ms]]}
        return tuple(msgspec.convert(self.links.get(url, common), NetworkLink) for url in urls)

    def range_over(self, urls: Iterable[str]) -> tuple[float, float]:
        """The shortest and the longest delay of the links to these followers."""
        links = self.of(urls)
        return range_of(links) if links else self.range_ms


def by_url(urls: Collection[str], links: Sequence[NetworkLink]) -> dict[str, Any]:
    """Return the links to the followers at these URLs, in the form that nodes accept."""
    if len(links) not in {0, 1, len(urls)}:
        raise ClusterError(
            f"--delay specifies {count(len(links), 'link')}, but the cluster has "
            f"{count(len(urls), 'follower')}. Specify one link for all followers, or one per "
            "follower."
        )
    pairs = zip(urls, links_per_follower(links, len(urls)), strict=True) if links else ()
    return {url: {"delay_ms": link.delay_ms, "ack_ms": link.ack_ms} for url, link in pairs}


def as_record[R](kind: type[R], answer: object) -> R:
    """Convert a node's response to a record, with each string made one safely printable line."""
    return msgspec.convert(_in_lines(answer), kind)


def _in_lines(answer: object) -> object:
    if isinstance(answer, dict):
        return {one_line(name): _in_lines(value) for name, value in answer.items()}
    if isinstance(answer, list):
        return [_in_lines(value) for value in answer]
    return one_line(answer) if isinstance(answer, str) else answer


# --------------------------------------------------------------------------------------------------
# The calls. Each failure is a `ClusterError` with the node's URL and its response.

CONTROL_TIMEOUT_S = 5.0
# For polling the health of many nodes at once.
LOOK_TIMEOUT_S = 1.0
# A promotion waits for unreachable nodes, and copies data to nodes that are missing it.
PROMOTE_TIMEOUT_S = 60.0
# A dump has all the data.
DUMP_TIMEOUT_S = 30.0
# The default of a node's MAX_BATCH_OPERATIONS.
BATCH_OPERATIONS = 1_000
# Raised when a response has unexpected fields or types, possibly because another program sent it.
UNREADABLE = (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError)
# With these errors the request did not reach a node.
_UNSENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.UnsupportedProtocol)
_NOT_NOW = {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE}
TOKEN_VARIABLE = "CLUSTER_TOKEN"  # noqa: S105 - the name of the variable, not a secret


def _of_a_node[**P, R](
    read: Callable[Concatenate[NodeClient, str, P], R],
) -> Callable[Concatenate[NodeClient, str, P], R]:
    """Turn missing or malformed fields in a response into `ClusterError`."""

    @wraps(read)
    def checked(control: NodeClient, url: str, /, *args: P.args, **options: P.kwargs) -> R:
        try:
            return read(control, url, *args, **options)
        except UNREADABLE as error:
            raise ClusterError(
                f"The response from {url} is not that of a node of the built-in store "
                f"({error!r}). Check whether another program is using that port."
            ) from error

    return checked


class NodeClient:
    """Sends control calls, with ``token`` as the Bearer token; close it after use.

    HTTP_PROXY and the like are ignored, as nodes are on this machine or in its network.
    """

    def __init__(
        self, *, token: str | None = None, transport: httpx.BaseTransport | None = None
    ) -> None:
        # httpx cannot encode other characters than ASCII. No node has such a token.
        login = f"Bearer {token}".encode("ascii", "backslashreplace")
        headers = {b"Authorization": login} if token else {}
        self._client = httpx.Client(
            headers=headers, timeout=CONTROL_TIMEOUT_S, trust_env=False, transport=transport
        )

    @classmethod
    def from_environment(cls) -> Self:
        """A client with the token in CLUSTER_TOKEN, if set."""
        return cls(token=os.environ.get(TOKEN_VARIABLE) or None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._client.close()

    @_of_a_node
    def health(self, url: str, *, timeout_s: float = CONTROL_TIMEOUT_S) -> Health:
        return as_record(Health, self._call("GET", url, "/health", timeout_s=timeout_s))

    def healths(self, urls: Collection[str]) -> dict[str, Health | ClusterError]:
        """Each node's health, or why it did not respond within `LOOK_TIMEOUT_S`."""
        return ask_at_once(urls, lambda url: self.health(url, timeout_s=LOOK_TIMEOUT_S))

    def check_ready(self, url: str, *, timeout_s: float = CONTROL_TIMEOUT_S) -> bool:
        """Return True, or raise a `ClusterError` with the reason why the node is not ready."""
        self._call("GET", url, "/ready", timeout_s=timeout_s)
        return True

    def status(self, url: str, *, timeout_s: float = CONTROL_TIMEOUT_S) -> dict[str, Any]:
        return self._call("GET", url, "/admin/status", timeout_s=timeout_s)

    def promote(
        self,
        url: str,
        *,
        write_quorum: int | None,
        force: bool,
        members: Collection[str] = (),
        timeout_s: float = PROMOTE_TIMEOUT_S,
    ) -> dict[str, Any]:
        """Make a node the leader of a new epoch, and return its response.

        Args:
            url: the URL of that node.
            write_quorum: the new k; None keeps the most recently set k.
            force: whether it becomes the leader even if it can reach too few nodes.
            members: the only nodes that it contacts; empty means all.
            timeout_s: how long to wait for its response.

        Raises:
            OutcomeUnknownError: The node may still become the leader.
            UnsafePromotionError: The node refused, but would accept with ``force``.
            ClusterError: The node refused for another reason, which the message gives.
        """
        body: dict[str, object] = {"force": force, "write_quorum": write_quorum}
        if members:
            body["members"] = [*members]
        return self._call("POST", url, "/admin/promote", json=body, timeout_s=timeout_s)

    def isolate(self, url: str, *, is_on: bool) -> None:
        """Partition a node from all others, or reconnect it."""
        self._call("POST", url, "/admin/isolation", json={"isolated": is_on})

    def slow_disk(self, url: str, delay_ms: float) -> None:
        """Add this delay to each disk sync of a node; 0 removes the delay."""
        self._call("POST", url, "/admin/disk", json={"sync_delay_ms": delay_ms})

    def preview_promotion(
        self, url: str, *, write_quorum: int | None, force: bool
    ) -> dict[str, Any]:
        """Return what `promote` would do now; nothing changes.

        Raises:
            ClusterError: The node refused, or is unreachable.
        """
        body = {"dry_run": True, "force": force, "write_quorum": write_quorum}
        try:
            return self._call("POST", url, "/admin/promote", json=body)
        except OutcomeUnknownError as error:  # as for any POST, but this one changes nothing
            raise ClusterError(str(error)) from error

    @_of_a_node
    def get(self, url: str, key: str) -> str | None:
        """Return the value of a key on one node; None if it has none."""
        path = f"/kv/{quote(key, safe='')}"
        response = self._answer("GET", url, path)
        if response.status_code == HTTPStatus.NOT_FOUND:
            return None
        value: str | None = self._body_of(response, "GET", url, path).get("value")
        return value

    def put(self, url: str, key: str, value: str, *, timeout_s: float) -> dict[str, Any]:
        """Write a key; return the node's response once the write is acknowledged.

        Raises:
            OutcomeUnknownError: The write may still succeed.
            NotNowError: The write failed, but may succeed if it is tried again.
            ClusterError: The write failed.
        """
        path = f"/kv/{quote(key, safe='')}"
        return self._call("PUT", url, path, json={"value": value}, timeout_s=timeout_s)

    def delete(self, url: str, key: str, *, timeout_s: float) -> dict[str, Any]:
        """Delete a key and return the node's response; raises as `put` does."""
        return self._call("DELETE", url, f"/kv/{quote(key, safe='')}", timeout_s=timeout_s)

    def delete_all(self, url: str, keys: Sequence[str]) -> None:
        """Delete keys in batches; raises as `put` does."""
        delete_in_batches(
            keys,
            lambda body: self._call("POST", url, "/kv", json=body, timeout_s=DUMP_TIMEOUT_S),
            BATCH_OPERATIONS,
            TooLargeError,
        )

    @_of_a_node
    def quorum(self, leader_url: str) -> tuple[int, int]:
        """The write quorum k in force, and the number of followers n."""
        body = self._call("GET", leader_url, "/admin/quorum")
        return int(body["write_quorum"]), int(body["followers"])

    def set_quorum(self, leader_url: str, k: int) -> None:
        self._call("POST", leader_url, "/admin/quorum", json={"write_quorum": k})

    @_of_a_node
    def acknowledgments(
        self, leader_url: str
    ) -> tuple[Counter[tuple[int, float]], Counter[tuple[str, int]]]:
        """Write counts by k and the ms until k followers had them, and by follower and rank."""
        body = self._call("GET", leader_url, "/admin/waits")
        waits, ranks = body["waits"].items(), body["ranks"].items()
        return (
            Counter({(int(k), ms): int(n) for k, pairs in waits for ms, n in pairs}),
            Counter({(url, k): int(n) for url, row in ranks for k, n in enumerate(row, 1)}),
        )

    @_of_a_node
    def delays(self, leader_url: str) -> Delays:
        delays = as_record(Delays, self._call("GET", leader_url, "/admin/delays"))
        if not 0 <= delays.min_delay_ms <= delays.max_delay_ms < math.inf:
            msg = f"invalid delay range: {delays}"
            raise ValueError(msg)
        delays.of(delays.links)  # fails here if a link is malformed
        return delays

    def set_delays(
        self, leader_url: str, delay_ms: tuple[float, float], by_url: Mapping[str, Any]
    ) -> None:
        """Set the delay range of all links, and the delays of individual followers by URL."""
        low, high = delay_ms
        body = {"min_delay_ms": low, "max_delay_ms": high} | ({"links": by_url} if by_url else {})
        self._call("POST", leader_url, "/admin/delays", json=body)

    @_of_a_node
    def positions(self, leader_url: str) -> Positions:
        """Positions of all replicas, cheap enough to poll."""
        body = self._call("GET", leader_url, "/admin/links")
        links = [
            {**link, "url": url, "is_connected": link["connected"], "is_learner": link["learner"]}
            for url, link in body["links"].items()
        ]
        return as_record(Positions, {**body, "links": links})

    @_of_a_node
    def ack(self, leader_url: str) -> str:
        """When the cluster's nodes acknowledge a write: "fsync", "memory", or "mixed"."""
        leader = self._call("GET", leader_url, "/health")
        links = self._call("GET", leader_url, "/admin/links")["links"].values()
        # It is null for a follower that has not connected to this leader yet.
        known = [link for link in links if link.get("durable") is not None]
        durable = {bool(node.get("durable")) for node in (leader, *known)}
        if len(durable) > 1:
            return "mixed"
        return "fsync" if durable == {True} else "memory"

    def metrics(self, url: str) -> str:
        """The node's metrics in the text format of Prometheus."""
        return self._answer("GET", url, "/metrics").text

    def dump(self, url: str, *, timeout_s: float = DUMP_TIMEOUT_S) -> dict[str, str]:
        return self._call("GET", url, "/dump", timeout_s=timeout_s)

    @_of_a_node
    def digest(self, url: str, bucket: int | None = None) -> Digest:
        """The digest of a node's data, with the versions of the keys in ``bucket`` if given."""
        return msgspec.convert(self._call("GET", url, _with_bucket("/digest", bucket)), Digest)

    @_of_a_node
    def relayed_digests(self, leader_url: str, bucket: int | None = None) -> dict[str, Digest]:
        """The digests of the followers that the leader can reach, by URL, fetched through it."""
        path = _with_bucket("/admin/digests", bucket)
        body = self._call("GET", leader_url, path, timeout_s=DUMP_TIMEOUT_S)
        return {
            url: msgspec.convert(answer, Digest)
            for url, answer in body.items()
            if "error" not in answer
        }

    @_of_a_node
    def relayed_dumps(self, leader_url: str) -> dict[str, dict[str, str]]:
        """The data of the followers that the leader can reach, by URL, fetched through it."""
        body = self._call("GET", leader_url, "/admin/replica-status", timeout_s=DUMP_TIMEOUT_S)
        # A key may also be named "error", but its value is a string.
        return {
            url: dump
            for url, dump in body["followers"].items()
            if not isinstance(dump.get("error"), dict)
        }

    def _answer(self, method: str, url: str, path: str, **options: Any) -> httpx.Response:
        try:
            return self._client.request(method, url + path, **options)
        except (httpx.InvalidURL, UnicodeError) as error:  # UnicodeError: of an invalid host name
            raise ClusterError(f"{url} is not a valid URL: {error}") from error
        except httpx.LocalProtocolError:  # its message has the token
            raise RefusedError(
                f"{TOKEN_VARIABLE} cannot be sent to {url}. Remove any line break, control "
                "character or trailing space from it."
            ) from None
        except httpx.HTTPError as error:
            reason = str(error) or type(error).__name__
            is_harmless = method == "GET" or isinstance(error, _UNSENT)
            kind = ClusterError if is_harmless else OutcomeUnknownError
            raise kind(f"{url} did not respond to {path}: {reason}") from error

    def _call(
        self,
        method: str,
        url: str,
        path: str,
        *,
        json: Mapping[str, object] | None = None,
        timeout_s: float = CONTROL_TIMEOUT_S,
    ) -> dict[str, Any]:
        response = self._answer(method, url, path, json=json, timeout=timeout_s)
        return self._body_of(response, method, url, path)

    @staticmethod
    def _body_of(response: httpx.Response, method: str, url: str, path: str) -> dict[str, Any]:
        try:
            body = response.json()
        except ValueError, RecursionError:  # not JSON, or nested too deeply
            body = None
        error = body.get("error") if isinstance(body, dict) else None
        error = error if isinstance(error, dict) else {}
        kind = _kind_of(method, response.status_code, error)
        if not isinstance(body, dict):
            raise kind(
                f"{url}{path} returned HTTP {response.status_code} without a JSON object. Check "
                "whether another program is using that port."
            )
        if response.status_code == HTTPStatus.UNAUTHORIZED:
            raise RefusedError(
                f"{url}{path} returned HTTP 401. Set {TOKEN_VARIABLE} to the cluster's token."
            )
        if response.is_error:
            reason = one_line(error.get("message", body))
            message = f"{url}{path} returned HTTP {response.status_code}: {reason}"
            if kind is RefusedError:
                raise refusal_of(message, error)
            raise kind(message)
        return body


def delete_in_batches(
    keys: Iterable[str],
    post: Callable[[Mapping[str, object]], object],
    size: int,
    too_large: type[Exception],
) -> None:
    """Post batches of deletions, and halve their size whenever ``post`` raises ``too_large``."""
    remaining = iter(keys)
    while batch := [*islice(remaining, size)]:
        try:
            post({"operations": [{"op": "delete", "key": key} for key in batch]})
        except too_large:
            if not (size := len(batch) // 2):
                raise
            remaining = chain(batch, remaining)


def ask_at_once[R](urls: Collection[str], ask: Callable[[str], R]) -> dict[str, R | ClusterError]:
    """Call ``ask`` for all URLs concurrently; return each response or error by URL."""

    def answer(url: str) -> R | ClusterError:
        try:
            return ask(url)
        except ClusterError as problem:
            return problem

    with ThreadPoolExecutor(max_workers=max(1, len(urls))) as pool:
        return dict(zip(urls, pool.map(answer, urls), strict=True))


def newest_leader(answers: Mapping[str, Health | ClusterError]) -> str:
    """The URL of the leader of the newest epoch; "" if none of these nodes is a leader."""
    epochs = {
        url: health.epoch
        for url, health in answers.items()
        if isinstance(health, Health) and health.role == "leader"
    }
    return max(epochs, key=epochs.__getitem__, default="")


def _with_bucket(path: str, bucket: int | None) -> str:
    return path if bucket is None else f"{path}?bucket={bucket}"


def _kind_of(method: str, status: int, error: Mapping[str, Any]) -> type[ClusterError]:
    """Return the error class for an unexpected response."""
    is_definite = error.get("definite") is True
    if method != "GET" and status >= HTTPStatus.INTERNAL_SERVER_ERROR and not is_definite:
        return OutcomeUnknownError
    return NotNowError if status in _NOT_NOW else RefusedError
