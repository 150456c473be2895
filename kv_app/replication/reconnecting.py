"""A channel that reconnects whenever it closes, unless fault injection has cut it."""

import asyncio
import logging
import random
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING

from kv_app.core.bounds import shown
from kv_app.core.messages import CLOSE_NORMAL
from kv_app.errors import ChannelError

if TYPE_CHECKING:
    from kv_app.replication.channel import Channel

logger = logging.getLogger("kv_app.replication.link")

# The interval between attempts to connect grows from this value to RECONNECT_MAX_S.
FIRST_RETRY_S = 0.05
CUT = "disabled by POST /admin/links"
ISOLATED = "isolated by POST /admin/isolation"


class Reconnecting(ABC):
    """Keeps a channel to another node open; a subclass sends and receives on it.

    Attributes:
        url: The other node's URL.
        is_connected: True while the channel is open and the other node has accepted it.
        is_tried: True once the first connection attempt has succeeded or failed.
        is_cut: True while the channel is kept closed on purpose (fault injection).
        detail: Why it is not connected.
    """

    def __init__(self, url: str, reconnect_max_s: float) -> None:
        """Creates a link that connects once ``run`` is called.

        Args:
            url: The other node's URL.
            reconnect_max_s: Longest pause between two attempts to connect.
        """
        self.url = url
        self.is_connected = False
        self.is_tried = False
        self.is_cut = False
        self.detail = "not connected yet"
        self._reconnect_max_s = reconnect_max_s
        self._channel: Channel | None = None
        self._muted: Channel | None = None
        self._is_muted = False
        self._may_connect = asyncio.Event()
        self._may_connect.set()

    def cut(self) -> None:
        """Closes the channel and keeps it closed until ``restore`` (fault injection)."""
        self.is_cut = True
        self._may_connect.clear()
        self.on_cut()
        self._disconnect(CLOSE_NORMAL, CUT)
        self._down()  # immediately, because the link must no longer count or send

    def restore(self) -> None:
        """Lets a link that was cut connect again."""
        if self.is_cut:
            self.is_cut = False
            self.detail = "not connected yet"
            self._allow()

    def _allow(self) -> None:
        """Lets the link connect, unless it is still cut or muted."""
        if not (self.is_cut or self._is_muted):
            self._may_connect.set()

    @property
    def may_connect(self) -> bool:
        """True unless the link is cut or muted."""
        return self._may_connect.is_set()

    def mute(self) -> None:
        """Silently drops all messages in both directions until ``unmute`` (fault injection)."""
        self._is_muted = True
        self._may_connect.clear()
        self._muted = self._channel
        if self._muted is not None:
            self._muted.mute()

    def unmute(self) -> None:
        """Lets a link that was muted connect again."""
        muted, self._muted = self._muted, None
        if muted is not None:
            muted.unmute()
        self._is_muted = False
        self._allow()

    async def run(self) -> None:
        """Keeps reconnecting until it is canceled."""
        failures = 0
        while True:
            await self._may_connect.wait()
            try:
                await self._connect()
                failures = 0
                await self._serve()
            except (ChannelError, OSError) as error:
                self._note(str(error))
            except Exception:
                # A bug must not disable the link permanently.
                logger.exception("An internal error occurred on the link to %s.", self.url)
                self._note("the leader had an internal error (see its log)")
            finally:
                self._down()
                if not self.is_tried:
                    self.is_tried = True
                    self._on_tried()
            pause_s = min(self._reconnect_max_s, FIRST_RETRY_S * 2 ** min(failures, 16))
            failures += 1
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))  # noqa: S311  jitter

    def _note(self, reason: str) -> None:
        """Notes why the link is not connected; the text may come from the other node."""
        reason = shown(reason)
        if self.is_connected or self.detail != reason:
            self.detail = reason
            logger.debug("The follower at %s is not connected: %s.", self.url, reason)

    @abstractmethod
    async def _connect(self) -> None:
        """Opens the channel, and waits until the other node accepts it."""

    @abstractmethod
    async def _serve(self) -> None:
        """Uses the channel until it ends."""

    @abstractmethod
    def on_cut(self) -> None:
        """Drops all messages in transit."""

    @abstractmethod
    def _disconnect(self, code: int, reason: str) -> None:
        """Closes the channel, if it is open, and records why."""

    @abstractmethod
    def _down(self) -> None:
        """Forgets the channel."""

    @abstractmethod
    def _on_tried(self) -> None:
        """The first attempt to connect has failed."""
