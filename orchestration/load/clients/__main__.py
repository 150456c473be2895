"""Runs a group of clients that serves the requests of `orchestration.load.contract.clients`."""
# ruff: noqa: E402 - gevent has to replace blocking functions before other modules import them

from gevent import monkey

monkey.patch_all()

import sys
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from orchestration.json_lines import Channel
from orchestration.load.clients.group import Group
from orchestration.load.contract.clients import ClientsPlan

Request = list[Any]

# A native thread, because a greenlet that reads standard input would block all others.
_start_thread: Callable[..., int] = monkey.get_original("_thread", "start_new_thread")


def main(plan: str) -> None:
    group = Group(msgspec.json.decode(plan, type=ClientsPlan))
    parent: Channel[Request] = Channel.to_parent(Request)
    requests: deque[Request | None] = deque()
    _start_thread(_receive_requests, (parent, requests))
    while not group.is_over:
        while requests:
            _handle(requests.popleft(), group, parent)
        group.turn()


def _receive_requests(parent: Channel[Request], requests: deque[Request | None]) -> None:
    try:
        for request in parent:
            requests.append(request)
    finally:
        requests.append(None)


def _handle(request: Request | None, group: Group, parent: Channel[Request]) -> None:
    def reply(request_id: int, result: object) -> None:
        parent.send((request_id, result))

    match request:
        case None:
            sys.exit("The clients are stopping, because their parent process has exited.")
        case [int(request_id), "move", url, node]:
            group.move(url, node)
            reply(request_id, None)
        case [int(request_id), "await", limit_s]:
            group.await_ack(partial(reply, request_id), limit_s)
        case [int(request_id), "check"]:
            group.check_writes(partial(reply, request_id))
        case [int(request_id), "end"]:
            group.end(partial(reply, request_id))
        case _:
            sys.exit(f"The clients received an unknown command: {request}")


if __name__ == "__main__":
    main(sys.argv[1])
