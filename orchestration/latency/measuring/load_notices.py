"""Says at once what goes wrong with a load, so that nobody has to wait for the report."""

from collections.abc import Callable, Iterable
from pathlib import Path

from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import TrialRow
from orchestration.load.contract.first_failures import (
    MOST_ERRORS,
    FirstFailure,
    read_first_failures,
)
from orchestration.runs.engines import recorded_engine
from orchestration.text import count


class LoadNotices:
    """Each notice is given once per run.

    Args:
        record: sets fields of the run's manifest.
        application_output: returns a sentence with the last lines of the application, or "".
        earlier: the failures from before the run was resumed.
    """

    def __init__(
        self,
        *,
        say: Callable[[str], None],
        record: Callable[..., None],
        application_output: Callable[[], str],
        earlier: Iterable[FirstFailure] = (),
    ) -> None:
        self._say, self._record, self._application_output = say, record, application_output
        self._earlier = [*earlier]
        self._failures: dict[str, FirstFailure] = {}
        self._most_followers = 0
        self._has_named_leader = self._has_named_followers = False

    def during_load(self, folder: Path) -> None:
        """Name the first request that has failed with each error."""
        for failure in read_first_failures(folder):
            if failure.error in self._failures or len(self._failures) >= MOST_ERRORS:
                continue
            self._failures[failure.error] = failure
            self._record(
                first_failures=[*dict.fromkeys([*self._earlier, *self._failures.values()])]
            )
            output = self._application_output() if failure.error == "http_500" else ""
            self._say(f"{failure.sentence}. {output}".strip())

    def after_trial(self, row: TrialRow) -> None:
        if row.has_ignored_leader and not self._has_named_leader:
            self._has_named_leader = True
            reason = Reason(Code.LEADER_IGNORED)
            self._say(f"In this trial, {reason.describe(row.engine)}. {reason.remedy}")
        # An existing cluster does not list a follower that has disconnected.
        self._most_followers = max(self._most_followers, len(row.parity.replicas))
        absent = self._most_followers - len(row.parity.replicas) + len(row.parity.absent)
        if absent and not self._has_named_followers:
            self._has_named_followers = True
            followers = count(self._most_followers, recorded_engine(row.engine).follower_noun)
            self._say(f"After this trial, {absent} of {followers} stayed behind or had gone.")
