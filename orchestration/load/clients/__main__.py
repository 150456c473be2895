"""Runs a group of clients by the orders that `orchestration.load.contract.clients` describes."""
# ruff: noqa: E402 - gevent has to replace blocking functions before other modules import them

from __future__ import annotations

from gevent import monkey

monkey.patch_all()

import sys
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from orchestration.load.clients.group import Group
from orchestration.load.contract.clients import ClientsPlan

if TYPE_CHECKING:
    from collections.abc import Callable

    from orchestration.load.contract.clients import Look

# Starts a real thread: a greenlet that waits for a line of stdin would block all others.
_start: Callable[..., int] = monkey.get_original("_thread", "start_new_thread")


def main(plan: str) -> None:
    group = Group(msgspec.json.decode(plan, type=ClientsPlan))
    orders: deque[bytes | None] = deque()
    _start(_listen, (orders,))
    while not group.is_over:
        while orders:
            _obey(group, orders.popleft())
        group.turn()


def _listen(orders: deque[bytes | None]) -> None:
    # Unbuffered: Python cannot exit while a thread waits for a line of a buffered stream.
    with open(0, "rb", buffering=0, closefd=False) as stdin:
        for line in stdin:
            orders.append(line)
    orders.append(None)


def _obey(group: Group, line: bytes | None) -> None:
    if line is None:
        sys.exit("The clients are stopping, because their parent process has exited.")
    match msgspec.json.decode(line):
        case [int(number), "move", url, node]:
            group.move(url, node)
            _answer(number, None)
        case [int(number), "await", limit_s]:
            group.await_ack(partial(_answer, number), limit_s)
        case [int(number), "look"]:
            group.look(partial(_answer, number))
        case [int(number), "end"]:
            group.end(partial(_answer, number))
        case unknown:
            sys.exit(f"The clients received an unknown command: {unknown}")


def _answer(number: int, found: Look | int | None) -> None:
    answer: Any = (number, found)
    sys.stdout.buffer.write(msgspec.json.encode(answer) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main(sys.argv[1])
