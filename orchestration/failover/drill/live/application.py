"""The user's application during a drill: checks its locustfile, runs it, and follows its log."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from pathlib import Path
from typing import Final

import msgspec

from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest, CustomWorkload
from orchestration.errors import QuorumeterError, UsageError
from orchestration.failover.drill.analysis.kinds import SAMPLE_LINES, Kinds
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.analysis.recovery import Recovery
from orchestration.failover.drill.analysis.task_exceptions import attribute_exceptions
from orchestration.failover.drill.records import APPLICATION_FOLDER, NS_PER_S, DrillRun
from orchestration.load.contract.locustfile import URL_VARIABLE
from orchestration.load.contract.passwords import mask_files
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.request_log import (
    ORIGIN_VARIABLE,
    SENT_VALUES_FILE,
    STEADY_DEMAND_FILE,
    Line,
    Response,
    SentValue,
    Waiting,
)
from orchestration.system import processes
from orchestration.system.terminal import print_problem
from orchestration.workload import locust
from orchestration.workload.locust_process import LocustProcesses, describe_exit
from orchestration.workload.preparation import read_locustfile

# Before the failover, the users show what is normal for each request. If they send few requests,
# that takes longer.
BASELINE_NS: Final = 5 * NS_PER_S
BASELINE_REQUESTS: Final = 60
LONGEST_BASELINE_NS: Final = 15 * NS_PER_S
# A TaskSet can repeat its `on_start` forever.
LONGEST_SETUP_NS: Final = 60 * NS_PER_S
# Reading the log competes with the writers for the interpreter.
READ_EVERY_NS: Final = NS_PER_S // 2
_decode: Final = msgspec.json.Decoder(Line).decode


def read_workload(path: Path, options: CustomRequest, cluster: ClusterRequest) -> CustomWorkload:
    """Check a locustfile, and show its users' hosts."""
    workload = read_locustfile(path, options, cluster)
    if workload.kind != "locust":
        raise UsageError(
            f"The users of {path} connect directly to the database, which the drill measures "
            "itself. Pass a locustfile that sends requests to your application, or omit -f."
        )
    return workload


class Application:
    """Locust runs from the creation of this object until `stop`."""

    def __init__(self, run: DrillRun, origin_ns: int, outages: Sequence[Outage]) -> None:
        plan, self._run = run.manifest.plan, run
        self._folder = run.folder / APPLICATION_FOLDER
        self._folder.mkdir()
        self._log = self._folder / locust.LOG_FILE_NAME
        self._outages = outages
        self._recovery: Recovery | None = None
        self._offset = self._lines = self._read_ns = 0
        self._has_failed = False
        self._printed_exceptions = 0
        self.settled_ns: int | None = None  # the end of the log at the last `is_settled`, if it was
        self._ramp_ns = round(plan.users / plan.spawn_rate * NS_PER_S) if plan.spawn_rate else 0
        load = locust.LocustRun(
            scenario="",
            custom=plan.workload,
            url=plan.workload.host if plan.workload else "",
            folder=self._folder,
            plan=LoadPlan(rate_per_s=0, warmup_s=0),
            users=plan.users,
            spawn_rate=plan.spawn_rate,
        )
        variables = {URL_VARIABLE: plan.url, ORIGIN_VARIABLE: str(origin_ns)}
        self._locust = processes.spawn(
            locust.command_line(load),
            locust.locust_environment(self._folder) | variables,
            self._log,
        )
        self._processes = LocustProcesses(self._locust)

    def stop(self) -> None:
        self._processes.stop()
        (self._folder / SENT_VALUES_FILE).unlink(missing_ok=True)
        mask_files(self._folder)
        self._print_exceptions()

    def _print_exceptions(self) -> None:
        for sentence in self._run.background_exceptions()[self._printed_exceptions :]:
            self._printed_exceptions += 1
            print_problem(sentence)

    def check_running(self) -> None:
        """Raise an error if Locust has exited, but only once, so that the drill can finish."""
        self._print_exceptions()
        if not self._has_failed and (code := self._locust.poll()) is not None:
            self._has_failed = True
            locust.check_tasks(code, self._log)
            reason = describe_exit(self._locust.pid, code) + locust.logged_cause(self._log)
            raise QuorumeterError(f"{reason}. Its log is {self._log}.")

    @property
    def longest_warm_up_s(self) -> float:
        return (self._ramp_ns + LONGEST_BASELINE_NS) / NS_PER_S

    def is_ready(self) -> bool:
        """Whether the users have run long enough.

        Raises:
            QuorumeterError: All of their requests have failed, or all users have stopped.
        """
        first, has_worked = None, False
        # What users send in `on_start` does not show what is normal for their tasks.
        tasks_since_ns, task_requests = 0, 0
        for line in attribute_exceptions(self._run.requests()):
            if isinstance(line, Response):
                first = first or line
                has_worked = has_worked or not line.error
                if line is first or (has_worked and not task_requests):
                    tasks_since_ns = min(line.end_ns, first.end_ns + LONGEST_SETUP_NS)
                if not line.is_setup:
                    task_requests += 1
            elif first and has_worked and line.since_ns and not task_requests:  # a slow login
                tasks_since_ns = min(line.end_ns, first.end_ns + LONGEST_SETUP_NS)
            has_stopped = isinstance(line, Waiting) and line.running_users == 0
            needed_ns = BASELINE_NS if task_requests >= BASELINE_REQUESTS else LONGEST_BASELINE_NS
            is_due = first is not None and line.end_ns - tasks_since_ns >= self._ramp_ns + needed_ns
            if first and not has_worked and (is_due or has_stopped):
                raise QuorumeterError(
                    f"No request of the application succeeded; {first.name} failed with "
                    f"{first.error}. Check that the application is running, and check --host."
                )
            if has_stopped:
                raise QuorumeterError(
                    "All users of the locustfile stopped before the failover. Let their tasks "
                    "return instead of raising StopUser."
                )
            if is_due:
                return True
        return False

    def is_settled(self, until_ns: int) -> bool:
        """Whether there is nothing left to wait for. All outages until that time must be known."""
        if until_ns - self._read_ns >= READ_EVERY_NS:
            self._read_ns = until_ns
            recovery = self._follow(until_ns)
            self.settled_ns = None if recovery.is_worth_waiting() else self._confirm(recovery)
        return self._has_failed or self.settled_ns is not None

    def _confirm(self, recovery: Recovery) -> int | None:
        """Return the end of the log, unless its newest lines show trouble again."""
        ahead, end_ns = deepcopy(recovery, {id(self._outages): self._outages}), self._read_ns
        for line in attribute_exceptions(line for line, _ in self._unread_lines()):
            ahead.add(line)
            end_ns = line.end_ns
        return None if ahead.is_worth_waiting() else end_ns

    @property
    def is_recovered(self) -> bool:
        """Whether the requests that `is_settled` has read show a recovery."""
        result = self._recovery.result() if self._recovery else None
        return result is not None and result.is_recovered

    @contextmanager
    def steady_demand(self) -> Iterator[None]:
        """Within the block, requests keep coming even if all users wait for a response."""
        flag = self._folder / STEADY_DEMAND_FILE
        flag.touch()
        try:
            yield
        finally:
            flag.unlink()

    @contextmanager
    def announcing_values(self) -> Iterator[Callable[[], Iterator[tuple[str, str]]]]:
        """Yield a function that returns the kind and the stored value of each new request."""
        kinds, path = Kinds(self._run.requests()), self._folder / SENT_VALUES_FILE
        path.touch()
        with path.open("rb") as file:

            def new_values() -> Iterator[tuple[str, str]]:
                for text in file.read().splitlines():
                    with suppress(msgspec.DecodeError):  # it is still being written
                        sent = msgspec.json.decode(text, type=SentValue)
                        yield kinds.kind_of(sent.name), sent.stored

            yield new_values

    def _follow(self, until_ns: int) -> Recovery:
        # The kinds of request can change until their sample is complete.
        if self._recovery is None or self._lines < SAMPLE_LINES:
            run, self._offset, self._lines = self._run, 0, 0
            self._recovery = Recovery(
                Kinds(run.requests()), self._outages, run.trigger_ns(), run.manifest.plan.settle_s
            )
        for line in attribute_exceptions(self._new_lines(until_ns)):
            self._recovery.add(line)
        return self._recovery

    def _new_lines(self, until_ns: int) -> Iterator[Line]:
        for line, size in self._unread_lines():
            if line.end_ns > until_ns:
                return
            self._offset += size
            self._lines += 1
            yield line

    def _unread_lines(self) -> Iterator[tuple[Line, int]]:
        with suppress(FileNotFoundError), self._run.requests_path.open("rb") as file:
            file.seek(self._offset)
            for text in file:
                if not text.endswith(b"\n"):
                    return
                yield _decode(text), len(text)
