"""What became of the tasks that the users of an ordinary locustfile took from a schedule."""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

# The longest time without progress in the logins, and the longest time for all of them.
LOGIN_SILENCE_S: Final = 30.0
LONGEST_LOGINS_S: Final = 600.0
# How long a trial waits for its last tasks, as long as the application keeps responding.
LONGEST_DRAIN_S: Final = 60.0


class Tasks(msgspec.Struct, frozen=True, kw_only=True):
    """The tasks of a locustfile that ran at a fixed rate.

    Attributes:
        users: the number of users that took tasks.
        due: how many tasks were scheduled in the measured period, by user class.
        plain_pace: by user class, a number in proportion to the tasks that the class would run in
            Locust itself, at this trial's latencies.
        queued: how many tasks found no idle user.
        busy_share: the fraction of the users that tasks would occupy if the application had no
            queue, in the class where it is highest. Pauses within a task count half.
        pause_s: the mean time that a task spends outside its requests, for the task where it is
            longest.
        overload_errors: the requests that failed as in an overload: after a second or more, with a
            timeout, or with status 429, 502, 503 or 504.
    """

    users: int
    due: dict[str, int]
    plain_pace: dict[str, float] = {}
    queued: int = 0
    busy_share: float = 0.0
    pause_s: float = 0.0
    overload_errors: int = 0

    @property
    def total(self) -> int:
        return sum(self.due.values())


def merged_tasks(parts: Sequence[Tasks]) -> Tasks | None:
    """Merge the tasks of several processes or trials; None if there are none."""
    if not parts:
        return None
    return Tasks(
        users=sum(part.users for part in parts),
        due=_added([part.due for part in parts]),
        plain_pace=_added([part.plain_pace for part in parts]),
        queued=sum(part.queued for part in parts),
        busy_share=max(part.busy_share for part in parts),
        pause_s=max(part.pause_s for part in parts),
        overload_errors=sum(part.overload_errors for part in parts),
    )


def _added[Number: (int, float)](parts: Sequence[Mapping[str, Number]]) -> dict[str, Number]:
    names = sorted({name for part in parts for name in part})
    return {name: sum(part.get(name, 0) for part in parts) for name in names}
