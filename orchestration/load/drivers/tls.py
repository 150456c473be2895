"""TLS without I/O. The socket stays a plain one, so the kernel's arrival times remain available."""

import ssl
from contextlib import suppress
from typing import Any

from orchestration.load.drivers.base import Connection, DriverError

_RECORD_BYTES = 16 * 1024


class TlsConnection:
    """Encrypts a `Connection` that has one operation in flight. The first includes the handshake.

    Attributes:
        outgoing: what has to be sent after a `receive` that returned no outcome.
    """

    def __init__(self, plain: Connection, context: ssl.SSLContext, host: str) -> None:
        self.is_open, self._plain = True, plain
        self._incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self.outgoing, server_hostname=host)
        self._unsent = b""

    def send(self, operation: Any) -> bytes:
        self._unsent = self._plain.send(operation)
        self._advance()
        return self.outgoing.read()

    def receive(self, data: bytes) -> list[Any]:
        self._incoming.write(data)
        try:
            decrypted = self._advance()
        except ssl.SSLError as error:
            self.is_open = False
            return [DriverError("tls_error", definite=bool(self._unsent), detail=str(error))]
        outcomes = self._plain.receive(decrypted) if decrypted or not data else []
        self.is_open = self._plain.is_open
        return outcomes

    def _advance(self) -> bytes:
        """Continue the handshake, encrypt the request, and return what can be decrypted."""
        decrypted = b""
        with suppress(ssl.SSLWantReadError):
            while self._unsent:
                self._unsent = self._unsent[self._tls.write(self._unsent) :]
            while self._incoming.pending and (record := self._tls.read(_RECORD_BYTES)):
                decrypted += record
        return decrypted
