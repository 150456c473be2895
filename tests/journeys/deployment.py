"""What the journey needs from a cluster that was built without Quorumeter.

Each module in `deployments` has a context manager ``running(folder, require_server,
require_program)`` that yields a `Deployment`. It starts at k=0, and replicates through `Links`.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from tests.orchestration.engines.runbooks.memos import Memo, Paste


class Deployment(Protocol):
    """The cluster, its operator, and its application. Only `connect` runs outside the main thread.

    Attributes:
        url: the application's address at the start, for the first drill.
        sweep_options: ``--attach URL``, and whatever else the guide requires.
        variables: added to the environment of every command, such as QUORUMETER_PASSWORD.
        before: regular expressions for the first memo's "Headline", "Now", "New risk", and any
            other line except "Cost", "Benefit" and "Downtime", which the journey checks itself.
        after: the same for the memo after the change.
    """

    url: str
    sweep_options: Sequence[str]
    variables: Mapping[str, str]
    before: Mapping[str, str]
    after: Mapping[str, str]

    def connect(self) -> AbstractContextManager[Callable[[int], object]]:
        """Connects as the application, with its present k if that belongs to the client.

        Yields a function that stores a number, and raises unless that is acknowledged. After any
        exception, the journey connects again. Use short timeouts for connecting.
        """

    def stored(self) -> set[int]:
        """The numbers that the present primary has."""

    def fail_over(self) -> None:
        """Kills the primary within `Links.cut`, and returns once it has rejoined as a follower."""

    def apply(self, pastes: Sequence[Paste]) -> None:
        """Runs a section's code blocks where they say, or puts them into the application."""

    def verify(self, pastes: Sequence[Paste]) -> bool:
        """Runs the code blocks of Verify, and returns whether all passed."""

    def state(self) -> object:
        """The settings that Change alters and Undo restores, whichever server is the primary."""

    def check_risk(self, memo: Memo) -> None:
        """Causes what "New risk" describes, applies "If writes block", and repairs the cluster.

        Undo follows. See `Links.held` and `witness.unacknowledged_write`.
        """
