"""Follows the application through one fault: its baseline, the fault, and its recovery.

A crash begins while the application waits for a response that the address has dropped. If possible,
that is the response to a commit (`retries.py`). Otherwise, any query will do, and the wait for one
takes at most twice `QUERY_TIMEOUT_S`.
"""

import time
from collections import Counter
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Final

from orchestration.config.rehearsal import CRASHES, FAILOVERS, Fault
from orchestration.engines.interface.registry import find
from orchestration.errors import ClusterError, QuorumeterError, UsageError
from orchestration.failover.drill.analysis.kinds import is_write
from orchestration.failover.drill.live.application import LONGEST_SETUP_NS, Application
from orchestration.failover.drill.live.monitor import Monitor
from orchestration.failover.drill.live.table import in_background
from orchestration.failover.drill.records import NS_PER_S, DrillRun, Round
from orchestration.failover.rehearsal.commits import Commits
from orchestration.failover.rehearsal.faults import Deployment
from orchestration.failover.rehearsal.records import (
    LINGER_S,
    Connections,
    FaultRecord,
    Interrupted,
    RehearsalPlan,
)
from orchestration.failover.rehearsal.retries import interrupt_commits
from orchestration.failover.rehearsal.search import Found
from orchestration.failover.rehearsal.signs import Signs
from orchestration.failover.rehearsal.writes import has_controls, recurring_kinds, search_until
from orchestration.load.contract.request_log import Response
from orchestration.load.contract.request_names import without_ids
from orchestration.workload.application import ApplicationError, RunningApplication

# However long a promotion takes, the application gets this long to meet the read-only server.
MIN_EXPOSURE_S: Final = 2.5
DATABASE_TIMEOUT_S: Final = 60.0
# A write that has failed this often, and never worked, could not show a recovery.
MAX_BASELINE_FAILURES: Final = 5
# A login takes at most this many requests and responses.
LOGIN_EXCHANGES: Final = 4
QUERY_TIMEOUT_S: Final = 10.0
# How much longer the baseline can take if writes that name values are slow or rare.
CONTROLS_TIMEOUT_S: Final = 15.0
_EMPTY: Final = (
    "The database starts empty, so --init or --app must create the tables in DATABASE_NAME, and "
    "every account that requests or triggers need."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Watch:
    plan: RehearsalPlan
    run: DrillRun
    deployment: Deployment
    app: RunningApplication
    monitor: Monitor
    load: Application

    def observe(self, fault: Fault) -> tuple[FaultRecord, Found]:
        """Return what can be seen while the load runs, and the rows that a failover began with."""
        commands_at_start = self.app.commands()
        self._learn_baseline()
        self.monitor.wait(lambda: has_controls(self.run), CONTROLS_TIMEOUT_S)
        return self._go_through(fault, commands_at_start)

    def _learn_baseline(self) -> None:
        """Wait until the usual responses are known.

        Raises:
            ApplicationError: The application does not work, or not with our database.
        """
        address = self.deployment.address
        startup_bytes = address.received_bytes

        try:
            is_in_time = self.monitor.wait(
                lambda: self._has_exited() or self.load.is_ready(),
                self.load.longest_warm_up_s + LONGEST_SETUP_NS / NS_PER_S,
            )
        except UsageError:  # the locustfile is at fault, and not the application
            raise
        except QuorumeterError as problem:
            raise ApplicationError(f"{problem} {_EMPTY} {self.app.last_lines()}") from problem
        self._check_is_running()
        if address.received_bytes == startup_bytes:
            raise ApplicationError(
                "The run was stopped because no request made the application use its connection "
                "to DATABASE_URL, so a fault would have no effect. Let the locustfile send "
                "requests that use the database, and check that the application has no second "
                f"one. {self.app.last_lines()}"
            )
        if not is_in_time:
            raise ApplicationError(
                f"The application answered too few requests in time. {self.app.last_lines()}"
            )
        self._check_writes_work()

    def _check_is_running(self) -> None:
        if self._has_exited():
            raise ApplicationError(
                f"The application exited with code {self.app.exit_code} before the fault. "
                + self.app.last_lines()
            )

    def _writes(self) -> list[Response]:
        lines = self.run.requests()
        return [line for line in lines if isinstance(line, Response) and is_write(line.name)]

    def _check_writes_work(self) -> None:
        outcomes = Counter(
            (without_ids(write.name), write.error) for write in self._writes() if not write.is_setup
        )
        for (kind, error), times in outcomes.items():
            if times >= MAX_BASELINE_FAILURES and not outcomes[kind, ""]:
                raise ApplicationError(
                    f"Every {kind} failed even before the fault ({error}). {_EMPTY} "
                    + self.app.last_lines()
                )

    def _await_commits(self) -> dict[str, Interrupted]:
        if not (kinds := recurring_kinds(self.run)):
            return {}
        address = self.deployment.address
        engine = find(self.run.manifest.plan.engine)
        with self.load.announcing_values() as new_values:
            commits = Commits(new_values, self.deployment.servers.end_of_log, engine)
            address.cut_commits(commits)
            try:
                return interrupt_commits(
                    commits, self.run, kinds, self.monitor.wait, has_quorum=self.plan.k > 0
                )
            finally:
                address.cut_commits(None)

    def _await_query(self) -> None:
        """Return while the application waits for a response that it will never get, of any kind."""
        address = self.deployment.address
        # If each connection serves only one query, that can look like a part of its login.
        for exchanges in (LOGIN_EXCHANGES, 0):
            address.cut_next_response(exchanges)
            self.monitor.wait(lambda: address.has_cut, QUERY_TIMEOUT_S)
        address.cut_next_response(None)

    def _go_through(
        self, fault: Fault, commands_at_start: Mapping[int, str]
    ) -> tuple[FaultRecord, Found]:
        address, monitor = self.deployment.address, self.monitor
        signs = Signs(self.deployment, self.app, commands_at_start, self.plan.settle_s)
        interrupted = {}
        if fault in CRASHES:
            interrupted = self._await_commits()
            self._await_query()
        self._check_is_running()  # the waits since the baseline can take half a minute
        before = address.open_connections()
        start_ns = monitor.now_ns()
        end_s = time.monotonic() + self.plan.fault_s
        demand = self.load.steady_demand() if fault == "no-quorum" else nullcontext()
        with self.deployment.under(fault), demand:
            end_s = max(end_s, time.monotonic() + MIN_EXPOSURE_S)
            earlier = self._search_new_leader(end_s) if fault in FAILOVERS else {}
            monitor.wait(lambda: False, end_s - time.monotonic())
            during = address.open_connections()
            accepted = address.accepted
        self.run.add(
            Round(number=1, start_ns=start_ns, end_ns=monitor.now_ns(), exit_code=0, output_file="")
        )
        lingering = self._wait_for_recovery(signs)
        connections = Connections(
            before=before,
            during=during,
            new=address.accepted - accepted,
            lingering=lingering,
            stranded=address.stranded_connections(),
            kept=address.kept_connections(),
        )
        record = FaultRecord(
            drill=self.run.manifest,
            connections=connections,
            exited_processes=signs.exited_processes,
            rejected_writes=signs.rejected_writes,
            has_stopped_listening=signs.has_stopped_listening,
            canceled_commits=self.deployment.servers.canceled_commits(),
            interrupted_commits=interrupted,
            settled_ns=self.load.settled_ns,
        )
        return record, earlier

    def _search_new_leader(self, end_s: float) -> Found:
        """The application cannot reach it yet, so this slows neither its baseline nor recovery."""
        rows = in_background(lambda: search_until(self.run, self.deployment.servers.dump, end_s))
        return rows.result() if self.monitor.wait(rows.done, end_s - time.monotonic()) else {}

    def _wait_for_recovery(self, signs: Signs) -> int:
        """Wait until the application has recovered or exited, and return `Connections.lingering`.

        If no connection remains on an old server after `LINGER_S`, the wait ends as soon as the
        recovery is confirmed, without the full streak of successes that a drill waits for.
        """
        monitor = self.monitor
        if not monitor.wait(monitor.has_recovered, DATABASE_TIMEOUT_S):
            raise ClusterError(
                f"The local cluster accepted no write for {DATABASE_TIMEOUT_S:.0f} s after the "
                f"fault. Its logs are in {self.run.folder}."
            )

        def is_over(*, accepts_short_streak: bool = False) -> bool:
            if self._has_exited():
                return True
            is_settled = self.load.is_settled(monitor.known_until_ns)
            has_recovered = is_settled or (accepts_short_streak and self.load.is_recovered)
            return signs.are_clear() and has_recovered

        timeout_s = self.plan.timeout_s
        if monitor.wait(is_over, min(LINGER_S, timeout_s)) or timeout_s < LINGER_S:
            return 0
        # Without a bad connection in the pool, rare requests need only the shortest streak.
        lingering = self.deployment.address.stranded_connections()
        monitor.wait(lambda: is_over(accepts_short_streak=not lingering), timeout_s - LINGER_S)
        return lingering

    def _has_exited(self) -> bool:
        return self.app.exit_code is not None
