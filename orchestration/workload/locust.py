"""Starts Locust for one trial, watches it, and reads its result."""

import math
import os
import re
import site
import subprocess
import sys
import time
import zlib
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import partial
from pathlib import Path

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.scenario import PlannedTrial, Scenario, Workload
from orchestration.config.target import PASSWORD_VARIABLE
from orchestration.errors import QuorumeterError, UsageError
from orchestration.load.contract import user_folders
from orchestration.load.contract.behavior import LONGEST_HEAD_START_S, LONGEST_STAGGERING_S
from orchestration.load.contract.locustfile import (
    EXIT_CODE_FILE,
    NO_TASK_EXIT_CODE,
    PROGRAM,
    URL_VARIABLE,
)
from orchestration.load.contract.passwords import mask_files, mask_secrets
from orchestration.load.contract.plan import (
    CLIENT_TIMEOUT_S,
    DEFAULT_ENGINE,
    YCSB_WORKLOADS,
    LoadPlan,
    LoadSettings,
)
from orchestration.load.contract.results import (
    ResultsError,
    TimelineRow,
    TimelineTail,
    TrialResult,
    merged_row,
    read_trial,
    timeline_path,
)
from orchestration.load.contract.tasks import LONGEST_DRAIN_S, LONGEST_LOGINS_S
from orchestration.runs.folder import LOCUST_PAGE
from orchestration.system import processes
from orchestration.system.cores import Cores
from orchestration.system.forking import Process
from orchestration.system.network import HOST, free_ports
from orchestration.workload.locust_process import LocustProcesses, Spawn, describe_exit
from orchestration.workload.workers import Workers

OnPoll = Callable[[Sequence[int]], None]
"""Called every `POLL_INTERVAL_S` with the pids of the load processes."""


# Locust gets the store's token in its environment, which other users cannot read.
SECRET_VARIABLE = "CLUSTER_TOKEN"  # noqa: S105 - the name of the variable, not a secret

# Runs the load of a trial against the leader at a URL, with a folder for its files. Calls the first
# callback once per second and the second at every poll. Returns the result or raises LoadgenError.
TrialRunner = Callable[
    [PlannedTrial, str, Path, Callable[[TimelineRow], None], OnPoll], TrialResult
]


def make_runner(
    scenario: Scenario,
    cores: Cores,
    *,
    has_html: bool = False,
    start: Spawn = processes.spawn,
    secret: str = "",
    workers: Workers | None = None,
) -> TrialRunner:
    """A function that runs a trial of the scenario; most arguments are those of `LocustRun`.

    Without a ``secret`` Locust uses the token in this process's environment, if any.
    """

    def run(
        trial: PlannedTrial,
        leader_url: str,
        folder: Path,
        on_row: Callable[[TimelineRow], None],
        on_poll: OnPoll,
    ) -> TrialResult:
        engine = scenario.engine
        variables = secret_variables(scenario, secret)
        if scenario.has_plain_users:
            variables[URL_VARIABLE] = engine.sql_url(scenario.cluster, leader_url)
        locust_run = LocustRun(
            scenario=locustfile_of(scenario.workload),
            custom=scenario.custom,
            url=_host(scenario, leader_url),
            folder=folder,
            plan=load_plan(scenario, trial),
            engine=engine.driver,
            users=trial.users or scenario.users or 1,
            processes=scenario.processes,
            workers=workers,
            environment=variables,
            cores=cores.generator,
            has_html=has_html and not trial.purpose,
            head_start=trial.head_start,
        )
        return run_locust(locust_run, on_progress=on_row, on_poll=on_poll, start=start)

    return run


def _host(scenario: Scenario, leader_url: str) -> str:
    """Return where the users send their requests; "" if their locustfile says so itself."""
    custom = scenario.custom
    if custom is None or custom.kind == "key-value" or custom.loads_leader:
        return leader_url
    if custom.kind == "sql":
        return scenario.engine.sql_url(scenario.cluster, leader_url)
    return custom.host


def secret_variables(scenario: Scenario, secret: str) -> dict[str, str]:
    """Return the environment variables with which load processes log in to the cluster."""
    if not secret:
        return {}
    if not scenario.has_plain_users:
        return {SECRET_VARIABLE: secret}
    # Only a generated password is passed on. That of an existing cluster is an administrator's.
    return {PASSWORD_VARIABLE: secret} if scenario.cluster.place == "local" else {}


def locustfile_of(workload: Workload) -> str:
    """The name of a workload's locustfile, such as "ycsb" for "ycsb-a"."""
    return {"seed": "seed_workload"}.get(workload, workload.partition("-")[0])


def load_plan(scenario: Scenario, trial: PlannedTrial) -> LoadPlan:
    settings = {setting.name: getattr(scenario, setting.name) for setting in fields(LoadSettings)}
    # With the keys of an earlier trial, a user's deletes or constant values would change nothing.
    has_own_keys = scenario.custom is not None and scenario.custom.kind == "key-value"
    return LoadPlan(
        **{name: value for name, value in settings.items() if value is not None},
        rate_per_s=trial.rate_per_s or scenario.rate_per_s or 0.0,
        warmup_s=scenario.warmup_s if trial.warmup_s is None else trial.warmup_s,
        duration_s=trial.duration_s or scenario.duration_s or 0.0,
        total_requests=scenario.total_requests or 0,
        workload=scenario.workload if scenario.workload in YCSB_WORKLOADS else YCSB_WORKLOADS[0],
        seed=zlib.crc32(trial.folder.encode(), trial.seed) if has_own_keys else trial.seed,
        trial=trial.folder,
        key_prefix=trial.key_prefix,
        write_quorum=trial.k if scenario.engine.quorum_is_of == "client" else None,
    )


# --------------------------------------------------------------------------------------------------
# Runs Locust for one trial.
#
# Locust needs its own process, because gevent patches the standard library. Each trial gets a new
# process, so that the memory and connections of earlier trials cannot affect its results.

POLL_INTERVAL_S = 0.25
# For Locust's start, the requests in flight at the end, and Locust's reports.
DEADLINE_SLACK_S = CLIENT_TIMEOUT_S + 40.0
# The scenarios that write all keys before their load begins, and the slowest rates allowed.
SCENARIOS_WITH_RECORDS = ("ycsb",)
SLOW_LOADING_KEYS_PER_S = 200.0
SLOW_LOADING_BYTES_PER_S = 1024 * 1024.0
LOG_FILE_NAME = "locust.log"
# Locust's exit code if one of its processes could not start the load.
REFUSED_EXIT_CODE = 2
# The result files of the load processes.
RESULT_PATTERN = "process-*.json"
# The error that a load process logs if it does not start the load.
_REFUSAL = re.compile(r"/ERROR/orchestration\S*: (.*?)\.?$", re.MULTILINE)
# Locust's own log lines below the level of an error.
_ROUTINE = re.compile(r"/(?:DEBUG|INFO|WARNING)/")
# Longer lines of the log are read in parts.
LOG_LINE_CHARACTERS = 4_096
# Locust appends ".json".
LOCUST_STATS_NAME = "locust_stats"


class LoadgenError(QuorumeterError):
    """The load generator has failed; the message ends with the last lines of its log."""

    def __init__(self, reason: str, log_path: Path | None = None) -> None:
        tail = "."
        if log_path is not None:
            tail = f". The log {log_path} ends with:\n{processes.tail(log_path)}"
        super().__init__(f"{reason}{tail}")
        self.reason = reason


class LostWorkerError(LoadgenError):
    """The trial says nothing about the store, and can be repeated once the worker is replaced."""


class UnfitWorkerError(LoadgenError):
    """A worker cannot start its load, so every further trial would fail too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocustRun:
    """One Locust run.

    Attributes:
        scenario: name of a locustfile, without ".py".
        custom: the user's own locustfile, which runs instead.
        url: the leader's address, in the form that the engine's client accepts. For plain Locust
            users it is the application's address, or empty.
        folder: for logs and results of this trial; it is created.
        plan: the load; for `run_locust` it must have an end.
        engine: the name of the engine's client, a module of ``orchestration.load.drivers``.
        users: clients of a closed loop, or plain Locust users. Any other open loop has one user
            per process instead.
        spawn_rate: users started per second; without it all start in the first second.
        processes: how many Locust processes share the load; on Windows only 1.
        workers: run these processes; without them Locust forks its own.
        environment: variables in addition to those of this process.
        has_html: whether Locust also writes its own HTML page, of about 1 MB.
        head_start: how many tasks each plain Locust user runs before the warm-up.
    """

    scenario: str
    url: str
    folder: Path
    plan: LoadPlan
    custom: CustomWorkload | None = None
    engine: str = DEFAULT_ENGINE
    users: int = 1
    spawn_rate: float | None = None
    processes: int = 1
    workers: Workers | None = None
    environment: Mapping[str, str] | None = None
    cores: tuple[int, ...] = ()
    has_html: bool = False
    head_start: int = 0

    @property
    def schedules_tasks(self) -> bool:
        has_plain_users = self.custom is not None and self.custom.kind == "locust"
        return has_plain_users and self.plan.schedules_tasks

    @property
    def run_time_s(self) -> int:
        """Locust's ``run_time``. A locustfile may stop then, so it covers all but the logins."""
        length_s = self.plan.warmup_s + self.plan.duration_s + CLIENT_TIMEOUT_S
        if self.head_start:
            length_s += LONGEST_HEAD_START_S
        return math.ceil(length_s)

    @property
    def longest_s(self) -> float:
        """The time limit of the run."""
        plan = self.plan
        if plan.duration_s > 0:
            planned_s = plan.warmup_s + plan.duration_s
        elif plan.is_open_loop:
            planned_s = plan.total_requests / plan.rate_per_s
        else:
            # The worst case is that all requests time out.
            planned_s = math.ceil(plan.total_requests / self.users) * CLIENT_TIMEOUT_S
        if self.scenario in SCENARIOS_WITH_RECORDS:
            records, size = plan.record_count, plan.value_bytes[1]
            planned_s += max(
                records / SLOW_LOADING_KEYS_PER_S, records * size / SLOW_LOADING_BYTES_PER_S
            )
        if self.schedules_tasks or self.head_start:
            planned_s += LONGEST_LOGINS_S + LONGEST_HEAD_START_S + LONGEST_DRAIN_S
        elif self.custom is not None and self.custom.kind == "locust":
            planned_s += LONGEST_STAGGERING_S
        return planned_s + DEADLINE_SLACK_S


def run_locust(
    locust_run: LocustRun,
    *,
    on_progress: Callable[[TimelineRow], None] = lambda _: None,
    on_poll: OnPoll = lambda _: None,
    start: Spawn = processes.spawn,
) -> TrialResult:
    """Run one trial; all of its processes have exited when this returns.

    Args:
        on_progress: called each second with a row that merges those of all processes.
        on_poll: called every `POLL_INTERVAL_S` with the pids of the load processes.
        start: starts Locust.
    """
    folder, workers, custom = locust_run.folder, locust_run.workers, locust_run.custom
    log_path = folder / LOG_FILE_NAME
    _clear_results(folder)
    if workers is not None:
        workers.gather()
    progress = _Progress(locust_run, on_progress)
    variables = locust_environment(folder) | dict(locust_run.environment or {})
    locust = start(command_line(locust_run), variables, log_path, locust_run.cores)
    running = LocustProcesses(locust)
    deadline_s = time.monotonic() + locust_run.longest_s
    try:
        if workers is not None and custom is not None:
            files = [Path(path) for path in custom.scripts or custom.files]
            workers.begin(files, custom.arguments, variables.get(URL_VARIABLE, ""))
        elif workers is not None:
            workers.begin(locust_run.scenario)
        while not _has_exited(locust):
            if problem := _why_stuck(locust_run, running, deadline_s):
                running.stop()  # first, so that the log is complete
                check_tasks(locust.wait(), log_path)
                raise LoadgenError(problem, log_path)
            if workers is not None:
                _check_workers(workers)
            on_poll(running.pids if workers is None else workers.pids)
            progress.report()
    finally:
        running.stop()
        if workers is not None:
            workers.end()
        mask_files(folder)
    progress.report()
    return _result(locust_run, locust, log_path)


def _result(locust_run: LocustRun, locust: Process, log_path: Path) -> TrialResult:
    outcome = describe_exit(locust.pid, locust.wait())
    check_tasks(locust.wait(), log_path)
    cause = logged_cause(log_path)
    if locust_run.workers is not None and locust.returncode == REFUSED_EXIT_CODE:
        raise UnfitWorkerError(
            f"The load did not start{cause}. Each worker must reach the database, and needs any "
            f"password in {PASSWORD_VARIABLE} or {SECRET_VARIABLE}"
        )
    try:
        result = read_trial(locust_run.folder, locust_run.processes)
    except ResultsError as error:
        raise LoadgenError(
            outcome + (cause or f" and left no result ({error})"), log_path
        ) from error
    if locust.returncode != 0:
        raise LoadgenError(outcome + cause, log_path)
    return result


def check_tasks(exit_code: int, log_path: Path) -> None:
    """Raise a UsageError if Locust has exited because a user started without a task."""
    if exit_code == NO_TASK_EXIT_CODE:
        raise UsageError(f"The locustfile cannot run{logged_cause(log_path)}.")


def own_exit_code(folder: Path) -> int:
    """Return the exit code that a user's locustfile set in the run that wrote to this folder."""
    try:
        return int((folder / EXIT_CODE_FILE).read_text(encoding="ascii"))
    except OSError, ValueError:
        return 0


def logged_cause(log_path: Path) -> str:
    """Return a clause on why Locust exited, to append to a sentence; "" if it logged nothing.

    The whole log is read, because each user may log a traceback after the cause. If no load process
    gave a reason, the best hint is the last message, such as the end of a traceback.
    """
    refusal, last_message = _read_cause(log_path)
    if refusal:
        return f": {refusal}"
    return f" after this message: {last_message}" if last_message else ""


def _read_cause(log_path: Path) -> tuple[str, str]:
    """Return the first reason that a load process gave, or else the last message."""
    last_message = ""
    with suppress(OSError), log_path.open(encoding="utf-8", errors="replace") as log:
        for line in iter(partial(log.readline, LOG_LINE_CHARACTERS), ""):
            if refusal := _REFUSAL.search(line):
                return mask_secrets(refusal[1]), ""
            if line.strip() and not _ROUTINE.search(line):
                last_message = line.strip().removesuffix(".")
    return "", mask_secrets(last_message)


def _has_exited(locust: Process) -> bool:
    """Whether Locust exits within `POLL_INTERVAL_S`."""
    with suppress(subprocess.TimeoutExpired):
        locust.wait(POLL_INTERVAL_S)
        return True
    return False


def _check_workers(workers: Workers) -> None:
    if reason := workers.loss_reason():
        raise LostWorkerError(reason)
    if reason := workers.refusal():
        raise UnfitWorkerError(reason)


def _why_stuck(locust_run: LocustRun, running: LocustProcesses, deadline_s: float) -> str:
    """Why to stop Locust, or "". It would wait for a lost load process until the deadline."""
    if time.monotonic() > deadline_s:
        return f"Locust did not finish within {locust_run.longest_s:,.0f} s and was stopped"
    if locust_run.workers is not None or locust_run.processes == 1:
        return ""
    running.sample()
    exited = running.exited_children()
    if len(exited) <= len(list(locust_run.folder.glob(RESULT_PATTERN))):
        return ""
    # When a test is aborted, the load processes exit before their master does.
    refusal, _ = _read_cause(locust_run.folder / LOG_FILE_NAME)
    if refusal:
        return f"Locust stopped: {refusal}"
    return (
        "Locust lost a load process, which left no result and may have run out of memory "
        f"(exited processes: {', '.join(map(str, exited))})"
    )


def locustfile_path(scenario: str) -> Path:
    """The path of a scenario's locustfile."""
    folder = Path(__file__).resolve().parents[2] / "locustfiles"
    path = folder / f"{scenario}.py"
    if not path.is_file():
        available = ", ".join(sorted(file.stem for file in folder.glob("*.py")))
        msg = f"There is no scenario {scenario!r}. The scenarios are: {available}"
        raise LoadgenError(msg)
    return path


def command_line(locust_run: LocustRun) -> list[str]:
    plan = locust_run.plan
    folder = locust_run.folder.resolve()
    custom = locust_run.custom
    users = locust_run.processes
    if locust_run.schedules_tasks or not plan.is_open_loop:
        users = max(locust_run.users, users)
    options: dict[str, object] = {
        "locustfile": custom.path if custom else locustfile_path(locust_run.scenario),
        "engine": locust_run.engine,
        "host": locust_run.url,
        "users": users,
        "spawn-rate": users if locust_run.spawn_rate is None else locust_run.spawn_rate,
        "exit-code-on-error": 0,
        "csv": folder / "locust",
        # Locust's complete statistics: its CSV files lack the last second.
        "json-file": folder / LOCUST_STATS_NAME,
        "results-dir": folder,
    }
    if not locust_run.url:
        del options["host"]
    if custom is not None and plan.duration_s:
        options["run-time"] = locust_run.run_time_s
    if locust_run.head_start:
        options["head-start"] = locust_run.head_start
    if custom is not None and custom.app:
        # Only an application that the run has started may get more than the user's load.
        options["may-hurry"] = 1
    if locust_run.has_html:
        options["html"] = folder / LOCUST_PAGE
    flags = ["--headless", "--only-summary"]
    if locust_run.workers is not None:
        flags.append("--master")
        options |= locust_run.workers.locust_options
    elif locust_run.processes > 1:
        (port,) = free_ports(1)
        options |= {"processes": locust_run.processes, "master-bind-host": HOST}
        options |= {"master-bind-port": port, "master-port": port}
    program = PROGRAM if custom else (sys.executable, "-m", "locust")
    return [
        *program,
        *flags,
        *(f"--{name}={value}" for name, value in options.items()),
        *(f"{option}={value}" for option, value in plan.options.items()),
        *(("--", *custom.arguments) if custom else ()),
    ]


def locust_environment(folder: Path) -> dict[str, str]:
    """An environment without the user's Locust settings: LOCUST_ variables, ``~/.locust.conf``.

    The home directory becomes ``folder``; packages in the user's real home can still be imported.
    """
    home = str(folder.resolve())
    inherited = {
        name: value for name, value in os.environ.items() if not name.upper().startswith("LOCUST_")
    }
    user_base = {"PYTHONUSERBASE": site.getuserbase()} if site.ENABLE_USER_SITE else {}
    return inherited | user_base | user_folders.as_variables() | {"HOME": home, "USERPROFILE": home}


def _clear_results(folder: Path) -> None:
    """Create the folder, or delete the results of an earlier attempt from it."""
    folder.mkdir(parents=True, exist_ok=True)
    for pattern in (RESULT_PATTERN, "timeline-*.csv", "locust*"):
        for path in folder.glob(pattern):
            path.unlink()


class _Progress:
    """Reads the processes' timelines, and reports each second once all have written its row."""

    def __init__(self, locust_run: LocustRun, on_progress: Callable[[TimelineRow], None]) -> None:
        self._on_progress = on_progress
        self._tails = [
            TimelineTail(timeline_path(locust_run.folder, index))
            for index in range(locust_run.processes)
        ]
        self._pending: list[deque[TimelineRow]] = [deque() for _ in self._tails]

    def report(self) -> None:
        for tail, pending in zip(self._tails, self._pending, strict=True):
            pending.extend(tail.new_rows())
        while all(self._pending):
            self._on_progress(merged_row([pending.popleft() for pending in self._pending]))
