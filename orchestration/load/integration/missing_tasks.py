"""Ends a test when a user starts without a task. Locust would log that in an endless loop.

The classes do not show it in advance, because listeners can remove them and `on_start` can assign
tasks.
"""

from collections.abc import Callable

from gevent.event import Event
from locust import User
from locust.user.task import DefaultTaskSet

from orchestration.load.contract.locustfile import NO_TASK_EXIT_CODE


def describe_missing_task(user: User) -> str:
    return (
        f"A user of {type(user).__name__} started without a task. Add a @task, or set "
        "`abstract = True` if it is only a base class. If the tags leave it no task, change them, "
        "or name the user classes to run in --locust-options."
    )


def abort_without_task(failed: object, abort: Callable[[str, int], None]) -> None:
    """Aborts the test if that is the cause of a `user_error`, and waits until the user is stopped.

    Args:
        failed: the event's `user_instance`.
    """
    if isinstance(failed, DefaultTaskSet) and not failed.user.tasks:
        abort(describe_missing_task(failed.user), NO_TASK_EXIT_CODE)
        Event().wait()
