"""A deterministic event loop whose clock jumps forward instead of waiting."""

import asyncio
import selectors
from collections.abc import Callable, Mapping

# A run takes tens of thousands of loop iterations. This many indicate a livelock.
MAX_TURNS = 1_000_000


class StuckError(RuntimeError):
    """The simulation is deadlocked or livelocked."""


class Clock:
    """The time of a simulation.

    Attributes:
        now_s: Seconds since its beginning.
    """

    def __init__(self) -> None:
        self.now_s = 1000.0

    def now_ns(self) -> int:
        return int(self.now_s * 1e9)


class _JumpingSelector(selectors.BaseSelector):
    """Advances the clock instead of waiting for file descriptors."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._keys: dict[object, selectors.SelectorKey] = {}
        self._turns = 0

    def register(self, fileobj: object, events: int, data: object = None) -> selectors.SelectorKey:
        key = selectors.SelectorKey(fileobj, 0, events, data)
        self._keys[fileobj] = key
        return key

    def unregister(self, fileobj: object) -> selectors.SelectorKey:
        return self._keys.pop(fileobj)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self._turns += 1
        if timeout is None or self._turns > MAX_TURNS:
            raise StuckError("nothing is due any more" if timeout is None else "it never ends")
        if timeout > 0:
            self._clock.now_s += timeout
        return []

    def get_map(self) -> Mapping[object, selectors.SelectorKey]:
        return self._keys


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop on a clock of its own."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(_JumpingSelector(clock))
        self._virtual = clock

    def time(self) -> float:
        return self._virtual.now_s


class VirtualTimer:
    """A timer on the virtual clock. Replaces the one from ``timer.make_timer``."""

    early_ns = 0

    def __init__(self, loop: asyncio.AbstractEventLoop, on_due: Callable[[], None]) -> None:
        self._loop = loop
        self._on_due = on_due
        self._handle: asyncio.TimerHandle | None = None

    def arm(self, due_ns: int) -> None:
        self.close()
        self._handle = self._loop.call_at(due_ns / 1e9 + 1e-6, self._on_due)

    def close(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
