"""Waits for a condition, such as a state of a cluster, and repeats calls that fail."""

import time
from collections.abc import Callable

from orchestration.errors import ClusterError
from orchestration.text import exact

POLL_S = 0.02
# For how long a call to a user's cluster is tried again. The last attempt can end later.
RETRY_S = 15.0
RETRY_PAUSE_S = 0.5


def poll(condition: Callable[[], bool], timeout_s: float, pause_s: float = POLL_S) -> bool:
    """Return whether a condition held in time. It is tested at least once, and again at the end."""
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(pause_s)
    return True


def wait_until(condition: Callable[[], bool], problem: str, timeout_s: float = 30.0) -> None:
    """Return once a condition holds; if it raises `ClusterError`, it is tried again.

    Raises:
        ClusterError: It did not hold in time. The message contains ``problem``, a clause such as
            "node1 is not ready".
    """
    last_error = ""

    def holds() -> bool:
        nonlocal last_error
        last_error = ""
        try:
            return condition()
        except ClusterError as error:
            last_error = f" Last error: {error}"
            return False

    if not poll(holds, timeout_s):
        raise ClusterError(f"Timed out after {exact(timeout_s)} s: {problem}.{last_error}")


def holds_within(timeout_s: float, condition: Callable[[], bool]) -> bool:
    """Like `wait_until`, but return whether the condition held in time."""
    try:
        wait_until(condition, "", timeout_s)
    except ClusterError:
        return False
    return True


def with_retries[T](
    call: Callable[[], T], is_transient: Callable[[ClusterError], bool] = lambda _: True
) -> T:
    """Repeat a call while it raises `ClusterError`. After `RETRY_S`, raise the last error."""
    deadline_s = time.monotonic() + RETRY_S
    while True:
        try:
            return call()
        except ClusterError as error:
            if not is_transient(error) or time.monotonic() + RETRY_PAUSE_S > deadline_s:
                raise
        time.sleep(RETRY_PAUSE_S)
