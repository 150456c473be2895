"""A stop signal that arrives while a `with` statement takes a lock does not leave it locked."""

import _thread
import signal
import threading
import time
from functools import partial

import pytest

from orchestration.system.interrupt import Interrupted, SignalGuard


def hold_until_interrupted(manager):
    with SignalGuard():
        with manager:
            pass
        deadline_s = time.monotonic() + 60
        while time.monotonic() < deadline_s:
            time.sleep(0.01)


def test_signal_right_after_entering_does_not_skip_the_exit():
    lock = threading.Lock()
    lock.acquire()

    class Entered:
        # Like that of a lock, it runs no Python code, so the handler runs in the caller's frame.
        __enter__ = staticmethod(partial(_thread.interrupt_main, signal.SIGINT))
        __exit__ = lock.__exit__

    with pytest.raises(Interrupted, match="SIGINT"):
        hold_until_interrupted(Entered())
    assert not lock.locked()


@pytest.mark.skipif(not hasattr(signal, "pthread_kill"), reason="Windows cannot interrupt a lock")
def test_wait_for_a_lock_can_still_be_interrupted():
    lock, main = threading.Lock(), threading.get_ident()

    def wait_for_lock():
        threading.Timer(0.1, signal.pthread_kill, (main, signal.SIGINT)).start()
        with lock:
            pass

    with lock, SignalGuard(), pytest.raises(Interrupted, match="SIGINT"):
        wait_for_lock()
