"""Tries the tasks of a `SqlUser` on a cluster, to find errors before the first trial."""

import subprocess
import tempfile
from pathlib import Path

from orchestration.config.scenario import Scenario
from orchestration.engines.interface.protocol import Cluster
from orchestration.errors import UsageError
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.task_check import ATTEMPTS, TASK_CHECK_VARIABLE
from orchestration.system import processes
from orchestration.workload.locust import (
    LOG_FILE_NAME,
    LoadgenError,
    LocustRun,
    command_line,
    locust_environment,
    secret_variables,
)
from orchestration.workload.locust_process import LocustProcesses

TIMEOUT_S = 120.0


def try_tasks(scenario: Scenario, cluster: Cluster, secret: str) -> None:
    """Run each task `ATTEMPTS` times. Its transactions commit, as a later one may need their rows.

    Raises:
        UsageError: The locustfile has a fault; the message names its file and line.
        LoadgenError: Locust could not run the tasks.
    """
    with tempfile.TemporaryDirectory(prefix="quorumeter-task-check-") as name:
        folder = Path(name)
        outcome_path, log_path = folder / "outcome.txt", folder / LOG_FILE_NAME
        locust_run = LocustRun(
            scenario=scenario.workload,
            custom=scenario.custom,
            url=scenario.engine.sql_url(scenario.cluster, cluster.leader_url),
            folder=folder,
            plan=LoadPlan(),  # in an open loop, one user has the tasks of all classes
            engine=scenario.engine.driver,
        )
        variables = locust_environment(folder) | secret_variables(scenario, secret)
        variables[TASK_CHECK_VARIABLE] = str(outcome_path)
        locust = processes.spawn(command_line(locust_run), variables, log_path)
        running = LocustProcesses(locust)
        try:
            locust.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise UsageError(
                f"Running each task of the locustfile {ATTEMPTS} times took more than "
                f"{TIMEOUT_S:.0f} s. A task must return after its transactions."
            ) from None
        finally:
            running.stop()
        if not outcome_path.exists():
            raise LoadgenError(
                f"Locust could not try the tasks of the locustfile:\n{processes.tail(log_path)}"
            )
        if fault := outcome_path.read_text(encoding="utf-8"):
            raise UsageError(f"The locustfile failed before the first trial. {fault}")
