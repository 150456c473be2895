"""Calls other nodes over HTTP: what ``core.calls`` describes, and their own HTTP API."""

import asyncio
import contextlib
import functools
import logging
import ssl
from collections.abc import AsyncIterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from kv_app.core.bounds import shown
from kv_app.core.calls import Answer, Fetch, FetchSnapshot, Question
from kv_app.core.messages import DECODE_ERRORS
from kv_app.core.peer_checks import check_answer
from kv_app.errors import ProtocolViolationError

if TYPE_CHECKING:
    import httpx

logger = logging.getLogger("kv_app.replication.peers")

CALL_PATH: Final = "/replication/call"
SNAPSHOT_PATH: Final = "/replication/whole"
MEDIA_TYPE: Final = "application/msgpack"
# Every request from a node to another one has this header.
NODE_HEADER: Final = "Quorumeter-Node"
LENGTH_BYTES: Final = 4
# A longer response or snapshot message is rejected. An entry with the largest value fits.
MAX_FRAME_BYTES: Final = 1 << 28
# Fetched entries get one more second for this many bytes, so that a slow link can carry them.
MIN_BYTES_PER_S: Final = 16 * 1024

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_answer: Final = msgspec.msgpack.Decoder(Answer).decode


class PeerError(Exception):
    """A node is unreachable, or its response is invalid."""


class PeerStatusError(PeerError):
    """A node responded with a status other than 200."""


class PeerAnswerTooLongError(PeerError):
    """A node's response is longer than allowed."""


class Peers(Protocol):
    """Calls other nodes."""

    async def call(self, url: str, question: Question, timeout_s: float) -> Answer:
        """Sends a request to a node; the complete response must arrive within the timeout.

        The response to a ``Fetch`` has longer; see ``MIN_BYTES_PER_S``.

        Raises:
            PeerError: The node did not respond in time.
        """

    def fetch_snapshot(self, url: str, question: FetchSnapshot) -> AsyncIterator[bytes]:
        """Yields the messages of a node's snapshot.

        Raises:
            PeerError: The node did not respond, or stopped before the end.
        """


async def ask(peers: Peers, url: str, question: Question, timeout_s: float) -> Answer | None:
    """Returns a node's response; None if it does not arrive in time, or is invalid."""
    try:
        answer = await peers.call(url, question, timeout_s)
        check_answer(answer)
    except PeerError as error:
        logger.info("%s", shown(str(error)))
        return None
    except ProtocolViolationError as error:
        logger.warning("%s sent an inconsistent response: %s.", url, error)
        return None
    return answer


async def ask_all(
    peers: Peers, urls: Sequence[str], question: Question, timeout_s: float
) -> dict[str, Answer]:
    """Asks nodes concurrently; returns the responses that arrived in time, by URL."""
    answers = await asyncio.gather(*(ask(peers, url, question, timeout_s) for url in urls))
    return {url: answer for url, answer in zip(urls, answers, strict=True) if answer is not None}


class HttpPeers:
    """Calls other nodes over HTTP."""

    def __init__(self, token: str | None, silence_s: float) -> None:
        """Opens no connection yet.

        Args:
            token: The cluster's token, if it has one.
            silence_s: The longest pause within a snapshot.
        """
        self._headers = node_headers(token)
        self._silence_s = silence_s

    async def call(self, url: str, question: Question, timeout_s: float) -> Answer:
        """Asks a node."""
        body = await self._body(url, CALL_PATH, question, timeout_s, MAX_FRAME_BYTES)
        try:
            answer: Answer = _decode_answer(body)
        except DECODE_ERRORS as error:
            raise PeerError(f"{url} sent a response that cannot be decoded: {error}") from error
        return answer

    async def get(self, url: str, path: str, timeout_s: float, max_bytes: int) -> bytes:
        """Returns the body of a GET of a node's HTTP API.

        Raises:
            PeerError: The response was late or too long, or its status was not 200.
        """
        return bytes(await self._body(url, path, None, timeout_s, max_bytes))

    async def fetch_snapshot(self, url: str, question: FetchSnapshot) -> AsyncIterator[bytes]:
        """Yields the messages of a node's snapshot."""
        buffer = bytearray()
        client = self._client(self._silence_s)
        async with self._answer(client, url, SNAPSHOT_PATH, question) as response:
            async for part in response.aiter_raw():
                buffer += part
                while (frame := _take_frame(buffer)) is not None:
                    yield frame

    async def _body(
        self,
        url: str,
        path: str,
        question: Question | None,
        timeout_s: float,
        max_bytes: int,
    ) -> bytearray:
        """Returns a complete response, which has to arrive in time."""
        body = bytearray()
        # The first client needs imports, which must not count against the other node. uvloop reads
        # the clock again only in its next iteration.
        client = self._client(timeout_s)
        await asyncio.sleep(0)
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        try:
            async with (
                # The client's own timeouts restart with each byte that arrives.
                asyncio.timeout(timeout_s) as timeout,
                self._answer(client, url, path, question) as response,
            ):
                async for part in response.aiter_raw():
                    body += part
                    if isinstance(question, Fetch):
                        timeout.reschedule(deadline_s + len(body) / MIN_BYTES_PER_S)
                    if len(body) > max_bytes:
                        raise PeerAnswerTooLongError(
                            f"{url} sent a response larger than {max_bytes} bytes"
                        )
        except TimeoutError as error:
            raise PeerError(f"{url} did not respond within {timeout_s:g} s") from error
        return body

    @contextlib.asynccontextmanager
    async def _answer(
        self,
        client: httpx.AsyncClient,
        url: str,
        path: str,
        question: Question | FetchSnapshot | None,
    ) -> AsyncIterator[httpx.Response]:
        """Sends a question, or a GET if there is none; errors name the node."""
        import httpx  # noqa: PLC0415  0.1 s that only a node which calls others should pay

        try:
            async with client, _request(client, url + path, question) as response:
                if response.status_code != HTTPStatus.OK:
                    raise PeerStatusError(f"{url} returned HTTP {response.status_code}")
                yield response
        except (httpx.HTTPError, httpx.InvalidURL) as error:
            raise PeerError(
                f"{url} is unreachable: {str(error) or type(error).__name__}"
            ) from error

    def _client(self, timeout_s: float) -> httpx.AsyncClient:
        """Returns a client for plain HTTP without a proxy."""
        import httpx  # noqa: PLC0415  as above

        return httpx.AsyncClient(
            headers=self._headers, timeout=timeout_s, trust_env=False, verify=_no_certificates()
        )


def node_headers(token: str | None) -> dict[str, str]:
    """Returns the headers of a node's requests to other nodes, with the cluster's token."""
    authorization = {"Authorization": f"Bearer {token}"} if token else {}
    return {NODE_HEADER: "1", **authorization}


def _request(
    client: httpx.AsyncClient, url: str, question: Question | FetchSnapshot | None
) -> contextlib.AbstractAsyncContextManager[httpx.Response]:
    if question is None:
        return client.stream("GET", url)
    return client.stream(
        "POST", url, content=_encode(question), headers={"Content-Type": MEDIA_TYPE}
    )


@functools.cache
def _no_certificates() -> ssl.SSLContext:
    """Returns a context without certificates, since loading them blocks the loop for 25 ms."""
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


def framed(message: bytes) -> bytes:
    """Returns a message with its length before it, as ``fetch_snapshot`` reads it."""
    return len(message).to_bytes(LENGTH_BYTES, "big") + message


def _take_frame(buffer: bytearray) -> bytes | None:
    """Removes and returns the first message of a buffer, or None if it is not complete."""
    if len(buffer) < LENGTH_BYTES:
        return None
    size = int.from_bytes(buffer[:LENGTH_BYTES], "big")
    if size > MAX_FRAME_BYTES:
        raise PeerError(f"a snapshot message is too large ({size} bytes)")
    if len(buffer) < LENGTH_BYTES + size:
        return None
    frame = bytes(buffer[LENGTH_BYTES : LENGTH_BYTES + size])
    del buffer[: LENGTH_BYTES + size]
    return frame
