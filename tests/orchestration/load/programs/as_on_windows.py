"""Has this process wait as on Windows; to be imported before the load generator.

There `select` refuses three empty lists, reports a refused connection in the third one alone, and
ends a wait that nothing ended sooner with a tick of the clock.
"""

import ctypes
import math
import select
import socket
import sys
import time
from types import SimpleNamespace
from typing import Any

import gevent

TICK_S = 0.015625
WSAEINVAL = 10022

_select = select.select
tick_s = [TICK_S]


def select_on_windows(reads: Any, writes: Any, failures: Any, timeout_s: float) -> Any:
    """`select` with its rules there."""
    if not (reads or writes or failures):
        raise OSError(WSAEINVAL, "An invalid argument was supplied")
    now_s = time.perf_counter()
    end_s = math.ceil((now_s + timeout_s) / tick_s[0]) * tick_s[0]
    left_s = end_s - now_s if timeout_s else 0
    readable, writable, _ = _select(reads, {*writes, *failures}, (), left_s)
    refused = [file for file in writable if file in failures and not _has_connected(file)]
    return readable, [file for file in writable if file in writes and file not in refused], refused


def _has_connected(file: int) -> bool:
    with socket.socket(fileno=file) as opened:
        try:
            opened.getpeername()
        except OSError:
            return False
        finally:
            opened.detach()
    return True


def _begin_period(period_ms: int) -> None:
    tick_s[0] = period_ms / 1_000


select.select = select_on_windows
del select.epoll
ctypes.WinDLL = lambda _: SimpleNamespace(timeBeginPeriod=_begin_period)

before, sys.platform = sys.platform, "win32"
from orchestration.load.sending import client, sockets  # noqa: E402, F401

sys.platform = before
client.sys = SimpleNamespace(platform="win32")
# gevent's event loop is no file there.
client.get_hub = lambda: SimpleNamespace(
    wait=gevent.get_hub().wait, loop=SimpleNamespace(timer=gevent.get_hub().loop.timer)
)
