"""The record of what a run has changed in an existing cluster, and how the cluster stores it."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Annotated, Final, Protocol

import msgspec

from orchestration.errors import ClusterError

RENEW_S: Final = 1.0
# How long a live run may need to renew a claim that it has lost with a connection.
GRACE_S = 5.0

# Others can write a record, and its parts appear in statements that users paste.
_Line = Annotated[str, msgspec.Meta(pattern=r"\A[^\x00-\x1f]*\Z")]


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """It holds values, and never a command.

    Attributes:
        run: a random name of the run.
        origin: its process, host and start time, for people.
        server: the host and port of the server whose settings it changes.
        server_id: what tells that server from the cluster's others, at any address.
        original: the owner's settings, if the run may change them.
        expected: the values that each setting can have unless someone else has changed it. There
            are two during a change. None if that is unknown.
        command_k: the owner's k, if ``--set-quorum`` changes it on the server.
    """

    run: _Line
    origin: _Line = ""
    server: _Line = ""
    server_id: str = ""
    original: dict[_Line, str] = {}
    expected: dict[str, list[str]] | None = None
    command_k: int | None = None

    @classmethod
    def parse(cls, text: str) -> Record | None:
        with suppress(msgspec.MsgspecError, RecursionError):
            return msgspec.json.decode(text, type=cls)
        return None

    @property
    def text(self) -> str:
        return msgspec.json.encode(self).decode()

    def is_expected(self, name: str, value: str) -> bool:
        return self.expected is None or value in self.expected.get(name, ())

    def is_ours(self, name: str, value: str) -> bool:
        """Whether the run has put this value in the place of the owner's."""
        return value != self.original.get(name, value) and self.is_expected(name, value)

    @property
    def changed(self) -> list[str]:
        """The settings that may have a value of the run."""
        if self.expected is None:
            return list(self.original)
        return [
            name
            for name, values in self.expected.items()
            if any(self.is_ours(name, value) for value in values)
        ]


class RecordStore(Protocol):
    """Keeps the record beside the test data, so that it is replicated, and removed with them."""

    def read(self) -> str:
        """Return the record's text; "" if there is none."""

    def write(self, text: str) -> None: ...

    def server(self) -> tuple[str, str]:
        """Return `Record.server` and `Record.server_id` for the leader."""

    def fence(self) -> None:
        """End any earlier connection that called this, because its statement may yet arrive."""

    def claim(self) -> bool:
        """Show that this run is alive; False if another one has the claim. A thread repeats it."""

    def release(self) -> None:
        """Give up the claim, without waiting for the server."""

    def is_claimed(self, *, may_write: bool) -> bool | None:
        """Whether a run shows within `GRACE_S` that it is alive; None if that is unknown."""


@contextmanager
def repeating(call: Callable[[], object], at_end: Callable[[], None]) -> Iterator[None]:
    """Repeat a call in a thread for as long as the block lasts."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.wait(RENEW_S):
            with suppress(ClusterError):
                call()
        at_end()

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join(RENEW_S)  # a silent server must not delay the exit
