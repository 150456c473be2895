"""Runs plain Locust, which users would choose without Quorumeter, as a peer of the load generator.

Like that of the load generator, its CPU time excludes the start of the process.
"""

import json
import sys
from pathlib import Path

from orchestration.system import processes
from tests.bench.native import Target
from tests.bench.tree import ROOT, Tree
from tests.bench.turns import LoadResult
from tests.bench.workload import KEYS, VALUE_BYTES

HTTP_LOCUSTFILE = Path(__file__).with_name("plain_locustfile.py")
POSTGRES_LOCUSTFILE = Path(__file__).with_name("plain_postgres_locustfile.py")
WARMUP_S = 1
# For the start and the end of the process.
SLACK_S = 60


def fast_http_user(target: Target, users: int, rate_per_s: float = 0.0) -> LoadResult:
    """Write to the built-in store: back to back, or paced to a total rate."""
    return _run(HTTP_LOCUSTFILE, target, users, rate_per_s)


def psycopg_user(target: Target, users: int) -> LoadResult:
    """Send the load generator's upsert to PostgreSQL."""
    return _run(POSTGRES_LOCUSTFILE, target, users)


def locustfile_variables(folder: Path, tasks_per_user: float = 0.0) -> dict[str, str]:
    """Return the environment variables that both locustfiles read."""
    return {
        "RESULT_FILE": str(_result_path(folder)),
        "KEYS": str(KEYS),
        "VALUE_BYTES": str(VALUE_BYTES),
        "WARMUP_S": str(WARMUP_S),
        "TASKS_PER_USER": str(tasks_per_user),
    }


def take_result(folder: Path) -> LoadResult:
    """Return what a locustfile has measured, and delete its file."""
    path = _result_path(folder)
    result = LoadResult(**json.loads(path.read_bytes()))
    path.unlink()
    return result


def _result_path(folder: Path) -> Path:
    return folder / "plain.json"


def _run(locustfile: Path, target: Target, users: int, rate_per_s: float = 0.0) -> LoadResult:
    run_time_s = WARMUP_S + target.seconds
    options = {
        "locustfile": locustfile,
        "host": target.url,
        "users": users,
        "spawn-rate": users,
        "run-time": f"{run_time_s}s",
    }
    command = [sys.executable, "-m", "locust", "--headless", "--only-summary"]
    command += [f"--{name}={value}" for name, value in options.items()]
    variables = Tree("", (ROOT,)).environment()
    variables |= locustfile_variables(target.folder, rate_per_s / users)
    variables["PGPASSWORD"] = target.secret
    log_path = target.folder / "locust.log"
    locust = processes.spawn(command, variables, log_path)
    # Locust exits with code 1 if any request failed.
    if locust.wait(run_time_s + SLACK_S):
        raise SystemExit(f"Plain Locust failed:\n{processes.tail(log_path)}")
    return take_result(target.folder)
