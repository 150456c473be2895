"""Messages between processes: one JSON value per line, over a socket or a pair of pipes.

`encode` and `Decoder` do no I/O, so they also serve an event loop. `Channel` adds blocking I/O.
"""

import select
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from subprocess import Popen
from typing import IO, Any, Final, Self

import msgspec

MAX_LINE_BYTES: Final = 1024 * 1024
_READ_BYTES: Final = 64 * 1024


class ChannelError(Exception):
    """A message cannot be sent or received."""


class ChannelClosedError(ChannelError):
    """The stream has ended or is broken. An incomplete last line is discarded."""


class InvalidMessageError(ChannelError):
    """A line is too long, or is not a message of the expected type. Later lines are unaffected."""


def encode(message: object) -> bytes:
    return msgspec.json.encode(message) + b"\n"


class Decoder[MessageT]:
    """Splits a byte stream into messages of a type that msgspec can decode."""

    def __init__(self, message_type: Any, max_line_bytes: int = MAX_LINE_BYTES) -> None:
        self._decoder: msgspec.json.Decoder[MessageT] = msgspec.json.Decoder(message_type)
        self._max_line_bytes = max_line_bytes
        self._buffer = bytearray()
        self._is_skipping = False  # the rest of a line that is too long

    def feed(self, data: bytes) -> None:
        if self._is_skipping:
            _, newline, data = data.partition(b"\n")
            self._is_skipping = not newline
        self._buffer += data

    def is_ready(self) -> bool:
        """Whether `pop` can be called: a line is complete, or has exceeded the limit."""
        return b"\n" in self._buffer or len(self._buffer) > self._max_line_bytes

    def pop(self) -> MessageT:
        """Remove the first line and decode it; raises `InvalidMessageError`."""
        line, newline, self._buffer = self._buffer.partition(b"\n")
        if len(line) > self._max_line_bytes:
            self._is_skipping = not newline
            raise InvalidMessageError(f"a line is longer than {self._max_line_bytes:,} bytes")
        try:
            return self._decoder.decode(line)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise InvalidMessageError(str(error)) from error


class Channel[MessageT]:
    """One end of a connection. It owns its streams, which must be unbuffered."""

    def __init__(
        self,
        reader: IO[bytes],
        writer: IO[bytes],
        message_type: Any,
        max_line_bytes: int = MAX_LINE_BYTES,
    ) -> None:
        self._reader, self._writer = reader, writer
        self._decoder: Decoder[MessageT] = Decoder(message_type, max_line_bytes)

    @classmethod
    def over_socket(
        cls, connection: socket.socket, message_type: Any, max_line_bytes: int = MAX_LINE_BYTES
    ) -> Self:
        # The descriptor stays open until the stream is closed as well.
        with connection:
            stream: Any = connection.makefile("rwb", buffering=0)
        return cls(stream, stream, message_type, max_line_bytes)

    @classmethod
    def to_child(
        cls, child: Popen[bytes], message_type: Any, max_line_bytes: int = MAX_LINE_BYTES
    ) -> Self:
        if child.stdin is None or child.stdout is None:
            raise ValueError("the process was started without pipes")
        return cls(child.stdout, child.stdin, message_type, max_line_bytes)

    @classmethod
    def to_parent(cls, message_type: Any) -> Self:
        """A channel over standard input and output."""
        # Not sys.stdin: Python cannot exit while a thread is blocked on a buffered stream.
        reader = open(0, "rb", buffering=0, closefd=False)  # noqa: SIM115 - see `close`
        writer = open(1, "wb", buffering=0, closefd=False)  # noqa: SIM115 - see `close`
        return cls(reader, writer, message_type)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[MessageT]:
        """Yield messages until the stream ends; raises `InvalidMessageError`."""
        with suppress(ChannelClosedError):
            while True:
                yield self.receive()

    def valid_messages(self) -> Iterator[MessageT]:
        """Like iteration, but skip invalid lines, such as a child's own output."""
        while True:
            with suppress(InvalidMessageError):
                yield from self
                return

    def send(self, message: object) -> None:
        """Raises `ChannelClosedError`."""
        unsent = memoryview(encode(message))
        try:
            while unsent:
                unsent = unsent[self._writer.write(unsent) :]
        except (OSError, ValueError) as error:  # ValueError: this end is closed
            raise ChannelClosedError(str(error)) from error

    def receive(self, timeout_s: float | None = None) -> MessageT:
        """Return the next message. On Windows, only sockets support a timeout.

        Raises:
            TimeoutError: No complete line arrived in time. A partial line is kept.
            ChannelClosedError: No more messages can arrive.
            InvalidMessageError: The next line is not a valid message.
        """
        deadline_s = None if timeout_s is None else time.monotonic() + timeout_s
        while not self._decoder.is_ready():
            try:
                is_readable = deadline_s is None or self._wait_for_data(deadline_s)
                data = self._reader.read(_READ_BYTES) if is_readable else None
            except (OSError, ValueError) as error:  # ValueError: this end is closed
                raise ChannelClosedError(str(error)) from error
            if data is None:
                raise TimeoutError
            if data == b"":  # the end of the stream
                raise ChannelClosedError("the connection was closed")
            self._decoder.feed(data)
        return self._decoder.pop()

    def close(self) -> None:
        for stream in (self._writer, self._reader):
            with suppress(OSError):
                stream.close()

    def _wait_for_data(self, deadline_s: float) -> bool:
        remaining_s = max(deadline_s - time.monotonic(), 0.0)
        return bool(select.select([self._reader], [], [], remaining_s)[0])
