"""The user's application during a drill: checks its locustfile, runs it, and follows its log."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from orchestration.commands.drill.outages import Outage
from orchestration.commands.drill.records import (
    APPLICATION_FOLDER,
    NS_PER_S,
    DrillPlan,
    DrillRun,
)
from orchestration.commands.drill.recovery import Recovery
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import URL_VARIABLE, CustomRequest, CustomWorkload
from orchestration.errors import QuorumeterError, UsageError
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.request_log import ORIGIN_VARIABLE, Line, Response
from orchestration.runner.custom import read_locustfile
from orchestration.system import processes
from orchestration.trials import locust
from orchestration.trials.locust_process import LocustProcesses, describe_exit

# The users run for this long before the failover, to show what is normal for each request.
BASELINE_NS: Final = 5 * NS_PER_S
_decode: Final = msgspec.json.Decoder(Line).decode


def read_workload(path: Path, options: CustomRequest, plan: DrillPlan) -> CustomWorkload:
    """Check a locustfile, and show its users and their hosts."""
    cluster = ClusterRequest(engine=plan.engine, attach_url=plan.url)
    workload = read_locustfile(path, options, cluster, plan.users)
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
        self._recovery, self._offset = Recovery(outages, plan.settle_s), 0
        self._has_failed = False
        load = locust.LocustRun(
            scenario="",
            custom=plan.workload,
            url=plan.workload.host if plan.workload else "",
            folder=self._folder,
            plan=LoadPlan(rate_per_s=0, warmup_s=0),
            users=plan.users,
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
        locust.mask_files(self._folder)

    def check_running(self) -> None:
        """Raise an error if Locust has exited, but only once, so that the drill can finish."""
        if not self._has_failed and (code := self._locust.poll()) is not None:
            self._has_failed = True
            reason = describe_exit(self._locust.pid, code) + locust.logged_cause(self._log)
            raise QuorumeterError(f"{reason}. Its log is {self._log}.")

    def is_ready(self) -> bool:
        """Whether the users have run long enough.

        Raises:
            QuorumeterError: All of their requests have failed.
        """
        first, has_worked = None, False
        for line in self._run.requests():
            if isinstance(line, Response):
                first, has_worked = first or line, has_worked or not line.error
            if first and line.end_ns - first.end_ns >= BASELINE_NS:
                if has_worked:
                    return True
                raise QuorumeterError(
                    f"No request of the application succeeded; {first.name} failed with "
                    f"{first.error}. Check that the application is running, and check --host."
                )
        return False

    def is_settled(self, until_ns: int) -> bool:
        """Whether there is nothing left to wait for. All outages until that time must be known."""
        with suppress(FileNotFoundError), self._run.requests_path.open("rb") as file:
            file.seek(self._offset)
            for text in file:
                if not text.endswith(b"\n") or (line := _decode(text)).end_ns > until_ns:
                    break
                self._recovery.add(line)
                self._offset += len(text)
        result = self._recovery.result()
        return self._has_failed or result is None or result.is_settled
