"""Finds the cluster and the load of a command line, without starting or contacting a server.

This module runs on today's code and on that of the baseline, so it finds the tool's functions by
name.
"""

import io
import json
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack, redirect_stdout
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace
from unittest.mock import patch

# `up` and `web` have no dry run, so they are stopped at the first of these that they call.
STARTERS = ("engines.background.lookup.start", "engines.background.lookup.open_shared")
OF_CLUSTER = ("engine", "followers", "ack", "delay_ms", "delay_model")
NAMES_OF_K = ("initial_quorum", "quorum")
SECTIONS = ("scenario", "plan", "saturation", "scenarios", "cluster", "clusters", "pilot", "runs")
# Fields that are random, depend on the folder, or describe neither the cluster nor the load.
IGNORED = {
    *(
        "seed",
        "saturation.quorums",
        "name",
        "thresholds",
        "requirements",
        "trigger",
        "url",
        "table",
        "project",
    ),
    *("path", "scripts", "digest", "init", "init_digest", "app", "app_folder", "reader_url"),
}
# A plan must not depend on which programs are installed, or on which ports are free.
# Each has today's name, and that in the baseline.
CHECKS_OF_THIS_MACHINE = {
    "decide.compare_engines.availability": "commands.engines.availability",
    "failover.chaos.command.availability": "commands.chaos.command.availability",
    "cluster.up.availability": "commands.cluster.up.availability",
    "cluster.web.target.availability": "commands.web.target.availability",
    "cluster.web.command._free_port": "commands.web.command._free_port",
    "runner.lifecycle.find_programs": "runner.lifecycle.find_programs",
    "engines.kv.find_spec": "engines.kv.find_spec",
    "workload.pgbench.check": "trials.pgbench.check",
}
# As the last locustfile, it sees the options after the tool's own listener has changed them.
PRINT_LOAD = """
import dataclasses, json, os
from locust import events
from orchestration.load.integration.options import plan_from

@events.init.add_listener
def show(environment, **_):
    options = environment.parsed_options
    plan = dataclasses.asdict(plan_from(vars(options))) | {"users": options.num_users}
    print(json.dumps(plan), flush=True)
    os._exit(0)
"""
PLAIN_USER = """
from locust import HttpUser, task

class Writer(HttpUser):
    @task
    def write(self):
        self.client.put("/kv/a", json={"value": "b"})
"""


def write_inputs(tree):
    """Puts the files that the manual's commands name in the working directory."""
    shutil.copytree(tree / "locustfiles", "locustfiles")
    shutil.copy(Path(__file__).parent / "programs" / "erase.py", ".")
    files = {"locustfile.py": PLAIN_USER, "users.py": PLAIN_USER, "print_load.py": PRINT_LOAD}
    for name, text in files.items():
        Path(name).write_text(text, "utf-8")


def plan_of(command):
    """Returns the values by their dotted names."""
    program, *words = shlex.split(command)
    with patch("socket.socket.connect", side_effect=AssertionError("A plan needs no server.")):
        if program == "locust":
            plan = load_of_locust(words)
        elif words[0] in {"up", "web"}:
            plan = started_cluster(words)
        else:
            plan = dry_run(words)
    return dict(
        flattened(json.loads(json.dumps(plan), parse_float=lambda text: round(float(text), 6)))
    )


def run(words, exit_code=0):
    main = resolve_name("orchestration.cli.main.run")
    is_baseline = find_spec("orchestration.latency") is None
    checks = CHECKS_OF_THIS_MACHINE.values() if is_baseline else CHECKS_OF_THIS_MACHINE.keys()
    with ExitStack() as patches, redirect_stdout(io.StringIO()) as printed:
        for name in checks:
            patches.enter_context(
                patch(f"orchestration.{name}", lambda *_: SimpleNamespace(why_not=""))
            )
        assert main(words) == exit_code, words
    return printed.getvalue()


def dry_run(words):
    plan = json.loads(run([*words, "--dry-run", "--json"]))
    if "scenarios" in plan:  # by engine
        plan["scenarios"] = [scenario for _, scenario in sorted(plan["scenarios"].items())]
    sections = {name: plan[name] for name in SECTIONS if name in plan}
    return sections.pop("scenario", {}) | sections.pop("plan", {}) | sections


def started_cluster(words):
    cluster = {}

    def stop(*arguments, **keywords):
        for name in (*OF_CLUSTER, *NAMES_OF_K):
            values = [getattr(each, name) for each in arguments if hasattr(each, name)]
            for value in [keywords[name]] if name in keywords else values:
                is_unset = value in ("", None) and name != "initial_quorum"
                if not (is_unset or callable(value)):
                    cluster["k" if name in NAMES_OF_K else name] = value
        raise resolve_name("orchestration.errors.UsageError")("Stopped before the start.")

    with ExitStack() as patches:
        for name in STARTERS:
            patches.enter_context(patch(f"orchestration.{name}", stop))
        # If the function has moved, the command must fail instead of leaving a cluster behind.
        patches.enter_context(patch("socket.socket.bind", side_effect=AssertionError(words)))
        run(words, exit_code=64)
    return cluster


def load_of_locust(words):
    words[words.index("-f") + 1] += ",print_load.py"
    return json.loads(subprocess.check_output([sys.executable, "-m", "locust", *words]))


def flattened(plan, prefix=""):
    for name, value in plan.items():
        if IGNORED & {name, f"{prefix}{name}"}:
            continue
        if isinstance(value, list) and value and isinstance(value[0], dict):
            # Such as the links of five followers. A value that all have is listed once.
            rows = [dict(flattened(row, f"{prefix}{name}.")) for row in value]
            for field in rows[0]:
                column = [row.get(field) for row in rows]
                yield field, column[0] if column.count(column[0]) == len(column) else column
        elif isinstance(value, dict) and value:
            yield from flattened(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value
