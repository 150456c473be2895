"""Attributes the exceptions of Locust's tasks to the responses that caused them; pure.

A task such as ``client.post(...).json()["id"]`` raises an exception if the response is an error.
That is one failed request, whether its status was 500 or 200.
"""

from collections.abc import Iterable, Iterator
from copy import replace
from typing import Final

from orchestration.failover.drill.records import NS_PER_MS, NS_PER_S
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Line, Response

# An exception this soon after a response comes from reading it.
READING_NS: Final = 50 * NS_PER_MS
# A task may send further requests before it reads a response that failed.
TASK_NS: Final = NS_PER_S


def attribute_exceptions(lines: Iterable[Line]) -> Iterator[Line]:
    """Yield a log in which `TASK_EXCEPTIONS` has only those that no response explains."""
    previous: Line | None = None
    for line in _without_repeated_failures(lines):
        if (
            isinstance(previous, Response)
            and isinstance(line, Response)
            and _is_cause(previous, line)
        ):
            previous = replace(previous, error=line.error)
            continue
        if previous is not None:
            yield previous
        previous = line
    if previous is not None:
        yield previous


def _is_cause(response: Response, following: Response) -> bool:
    return (
        following.name == TASK_EXCEPTIONS
        and not response.error
        and following.user == response.user
        and following.end_ns - response.end_ns <= READING_NS
    )


def _without_repeated_failures(lines: Iterable[Line]) -> Iterator[Line]:
    """Each failed request explains one exception of its user."""
    failed_ns: dict[int, int] = {}
    for line in lines:
        if isinstance(line, Response):
            if line.name == TASK_EXCEPTIONS:
                if failed_ns.pop(line.user, None) is not None:
                    continue
            elif line.error:
                failed_ns[line.user] = line.end_ns
            elif line.end_ns - failed_ns.get(line.user, 0) > TASK_NS:
                failed_ns.pop(line.user, None)
        yield line
