"""Turns Ctrl-C, SIGTERM, a closed terminal and the exit of the parent into one exception.

The first of them raises `Interrupted` in the main thread, so that each ``finally`` block cleans up.
Later ones are ignored, since a second Ctrl-C, or a SIGTERM from an impatient parent, must not break
the cleanup. A second Ctrl-C only aborts steps that may be skipped (`SignalGuard.held_once`).
"""

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from opcode import opmap
from types import FrameType
from typing import Self

from orchestration.errors import of_signal

PARENT_POLL_S = 0.5
RESEND_AFTER_S = 0.05
_INSTRUCTION_BYTES = 2
_SIGNAL_NAMES = ("SIGINT", "SIGTERM", "SIGBREAK", "SIGHUP")


class Interrupted(BaseException):
    """A stop signal. No ``except Exception`` may swallow it."""

    def __init__(self, signum: int) -> None:
        super().__init__(f"stopped by {signal.Signals(signum).name}")
        self.exit_code = of_signal(signum)


class SignalGuard:
    """While entered, turns the first stop signal into one `Interrupted` in the main thread.

    Enter it in the main thread. With ``watch_parent`` the exit of the parent process counts as
    SIGTERM, unless this process was started with nohup.
    """

    def __init__(self, *, watch_parent: bool = False) -> None:
        self._watch_parent = watch_parent and not _is_hangup_ignored()
        self._first_signum: int | None = None
        self._is_raised = False
        self._is_urgent = False
        self._is_postponed = False
        self._holds = 0
        self._soft_holds = 0
        self._previous_handlers: dict[int, object] = {}
        self._has_exited = threading.Event()

    def __enter__(self) -> Self:
        self._previous_hook, sys.unraisablehook = sys.unraisablehook, self._on_unraisable
        for signum in _stop_signals():
            self._previous_handlers[signum] = signal.signal(signum, self._on_signal)
        # In a container, a parent outside the pid namespace has pid 0, and cannot be watched.
        if self._watch_parent and (parent_pid := os.getppid()):
            threading.Thread(target=self._wait_for_parent, args=(parent_pid,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._has_exited.set()
        sys.unraisablehook = self._previous_hook
        for signum, handler in self._previous_handlers.items():
            signal.signal(signum, handler)  # type: ignore[arg-type] # what signal.signal returned

    @contextmanager
    def held(self) -> Iterator[None]:
        """Delay a stop signal until the outermost such block ends.

        For steps that must not be interrupted, such as starting a process and recording its pid.
        """
        self._holds += 1
        try:
            yield
        finally:
            self._holds -= 1
        self._raise_if_due()

    @contextmanager
    def held_once(self) -> Iterator[None]:
        """Like `held`, but a second Ctrl-C aborts the block. For steps that may be skipped."""
        self._soft_holds += 1
        try:
            self._raise_if_due()  # only if a second Ctrl-C has arrived already
            yield
        finally:
            self._soft_holds -= 1
        self._raise_if_due()

    def _on_signal(self, signum: int, frame: FrameType | None) -> None:
        if self._first_signum is None:
            self._first_signum = signum
        elif signum == signal.SIGINT:
            self._is_urgent = True
        # Only once, because the statement may be waiting for a lock that it will never get.
        self._is_postponed = not self._is_postponed and _is_entering_with(frame)
        if self._is_postponed:
            threading.Thread(target=self._signal_again, daemon=True).start()
        else:
            self._raise_if_due()

    def _signal_again(self) -> None:
        if not self._has_exited.wait(RESEND_AFTER_S):
            _signal_main_thread(signal.SIGTERM)  # it raises the first signal

    def _on_unraisable(self, error: sys.UnraisableHookArgs) -> None:
        """Python discards an exception in a finalizer, and later signals would then be ignored."""
        if isinstance(error.exc_value, Interrupted):
            threading.Thread(target=self._resend, daemon=True).start()
        else:
            self._previous_hook(error)

    def _resend(self) -> None:
        if not self._has_exited.wait(RESEND_AFTER_S):
            self._is_raised = False
            _signal_main_thread(signal.SIGTERM)  # it raises the first signal again

    def _raise_if_due(self) -> None:
        if self._first_signum is None or self._holds:
            return
        if self._soft_holds:
            if self._is_urgent:
                self._is_urgent, self._is_raised = False, True
                raise Interrupted(self._first_signum)
        elif not self._is_raised:
            self._is_raised = True
            raise Interrupted(self._first_signum)

    def _wait_for_parent(self, parent_pid: int) -> None:
        import psutil  # noqa: PLC0415 - takes a third of the time of `quorumeter --help`

        while not self._has_exited.wait(PARENT_POLL_S):
            # On Windows getppid() still returns the pid of a parent that has exited.
            if os.getppid() != parent_pid or not psutil.pid_exists(parent_pid):
                _signal_main_thread(signal.SIGTERM)
                return


def _is_entering_with(frame: FrameType | None) -> bool:
    """Whether a frame is in the call of ``__enter__``.

    Python 3.14 runs a handler before the block is protected. An exception would then skip
    ``__exit__``, and a lock would stay locked forever.
    """
    if frame is None or frame.f_lasti < _INSTRUCTION_BYTES:
        return False
    return frame.f_code.co_code[frame.f_lasti - _INSTRUCTION_BYTES] == opmap["LOAD_SPECIAL"]


def _stop_signals() -> list[int]:
    names = [name for name in _SIGNAL_NAMES if name != "SIGHUP" or not _is_hangup_ignored()]
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


def _is_hangup_ignored() -> bool:
    return hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) == signal.SIG_IGN


def _signal_main_thread(signum: int) -> None:
    ident = threading.main_thread().ident
    if hasattr(signal, "pthread_kill") and ident is not None:
        signal.pthread_kill(ident, signum)  # wakes the main thread out of a blocking call
    else:
        signal.raise_signal(signum)
