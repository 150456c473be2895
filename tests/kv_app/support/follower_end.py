"""The follower's end of a channel without a socket: a session and a sink for its output."""

import asyncio
from collections import deque
from collections.abc import Callable

from kv_app.replication.session import Session


class FollowerEnd:
    """Feeds a session with messages from a test or from an in-process leader.

    Attributes:
        is_congested: Whether the leader has stopped reading.
        last_received_s: Changes when a part of a message arrives.
        closed: Completes when the channel has closed.
        served: The session's task.
    """

    def __init__(
        self,
        session: Session,
        say: Callable[[bytes], None],
        end: Callable[[int, str], None],
        may_read: Callable[[], bool] = lambda: True,
    ) -> None:
        """Opens the channel.

        Args:
            session: The follower's session.
            say: Receives each message for the leader.
            end: Receives the code and the reason if the follower closes the channel.
            may_read: Called before each message. Reading stops once it returns False.
        """
        self.is_congested = False
        self.last_received_s = 0.0
        self.closed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._session, self._say, self._end, self._may_read = session, say, end, may_read
        self._unread: deque[bytes] = deque()
        self._is_paused = False
        self.served = asyncio.create_task(session.serve(self))

    def send(self, payload: bytes) -> None:
        if not self.closed.done():
            self._say(payload)

    def close(self, code: int, reason: str) -> None:
        """Closes the channel at the session's request."""
        if not self.closed.done():
            self.closed.set_result(reason)
            self._end(code, reason)

    def pause(self) -> None:
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self._hand_over)

    def trust(self) -> None:
        """Does nothing, since this end has no size limit to lift."""

    # --- the leader's deeds -------------------------------------------------------------------

    def take(self, payload: bytes) -> None:
        self._unread.append(payload)
        asyncio.get_running_loop().call_soon(self._hand_over)

    def hang_up(self) -> None:
        """The leader has ended the channel, or it broke."""
        asyncio.get_running_loop().call_soon(self._on_end)

    def relieve(self) -> None:
        """The leader reads again."""
        self.is_congested = False
        self._session.on_writable()

    def _on_end(self) -> None:
        if not self.closed.done():
            self.closed.set_result("the leader ended the channel")

    def _hand_over(self) -> None:
        # A session whose task was cancelled before its first step has closed no channel.
        while self._unread and not (self._is_paused or self.closed.done() or self.served.done()):
            if not self._may_read():
                self._is_paused = True
                return
            self._session.on_message(self._unread.popleft())
