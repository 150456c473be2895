"""The `RecordStore` of the built-in store: one key.

The store has no locks, and regular writes would disturb the replica check. So a newcomer asks
whether the run is alive by writing a second key, and the run answers by deleting it.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from orchestration.engines.base.cleanup import record
from orchestration.engines.kv.client import CONTROL_TIMEOUT_S, LOOK_TIMEOUT_S, NodeClient
from orchestration.errors import ClusterError, NotNowError, OutcomeUnknownError
from orchestration.system.polling import holds_within

RECORD_KEY: Final = "quorumeter-run"
QUESTION_KEY: Final = "quorumeter-question"


@dataclass
class RecordKey:
    """``is_interactive`` is for the live page, which must lower k while writes are blocked."""

    control: NodeClient
    leader_url: Callable[[], str]
    is_interactive: bool
    _is_written: bool = False

    def read(self) -> str:
        return self.control.get(self.leader_url(), RECORD_KEY) or ""

    def write(self, text: str) -> None:
        if not (self._is_written and self.is_interactive):
            self.control.put(self.leader_url(), RECORD_KEY, text, timeout_s=CONTROL_TIMEOUT_S)
            self._is_written = True
            return
        with suppress(OutcomeUnknownError, NotNowError):
            self.control.put(self.leader_url(), RECORD_KEY, text, timeout_s=LOOK_TIMEOUT_S)

    def server(self) -> tuple[str, str]:
        """None in particular, because k is replicated."""
        return "", ""

    def fence(self) -> None:
        """The store cannot end another client's connection."""

    def claim(self) -> bool:
        if self._is_written and self._is_asked():
            self.control.delete(self.leader_url(), QUESTION_KEY, timeout_s=CONTROL_TIMEOUT_S)
        return True

    def release(self) -> None:
        self._is_written = False

    def is_claimed(self, *, may_write: bool) -> bool | None:
        if may_write:
            with suppress(ClusterError):
                self.control.put(self.leader_url(), QUESTION_KEY, "?", timeout_s=CONTROL_TIMEOUT_S)
                return holds_within(record.GRACE_S, lambda: not self._is_asked())
        return None

    def _is_asked(self) -> bool:
        return self.control.get(self.leader_url(), QUESTION_KEY) is not None
