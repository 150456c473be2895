"""The load generator's command line, environment and deadline."""

import dataclasses
import os
import re
import subprocess
import sys
from copy import replace
from pathlib import Path
from typing import Any

import pytest

from orchestration.load.contract.plan import LoadPlan
from orchestration.system import processes
from orchestration.workload.locust import (
    DEADLINE_SLACK_S,
    SCENARIOS_WITH_RECORDS,
    SLOW_LOADING_BYTES_PER_S,
    SLOW_LOADING_KEYS_PER_S,
    LoadgenError,
    LocustRun,
    _clear_results,
    command_line,
    locust_environment,
    locustfile_path,
    logged_cause,
)
from orchestration.workload.locust_process import describe_exit

# No two alike, and none the default.
ODD_PLAN = LoadPlan(
    rate_per_s=123.5,
    arrivals="poisson",
    warmup_s=0.25,
    duration_s=2.75,
    record_count=17,
    request_distribution="hotspot",
    value_bytes=(99, 101),
    workload="ycsb-f",
    read_share=0.125,
    read_from="followers",
    max_in_flight=321,
    seed=77,
    total_requests=4321,
    write_quorum=2,
    trial="block1-k2",
    key_prefix="ours-",
)


def trial_of(**changes):
    """A trial of the odd plan."""
    plain: dict[str, Any] = {
        "scenario": "writes",
        "url": "http://127.0.0.1:1",
        "folder": Path("trial"),
    }
    return LocustRun(**{"plan": ODD_PLAN} | plain | changes)


def option(trial, name):
    (argument,) = [part for part in command_line(trial) if part.startswith(f"--{name}=")]
    return argument.partition("=")[2]


def test_command_line_says_every_field_of_the_plan():
    """No setting of a plan is lost on its way to Locust."""
    command = command_line(trial_of())
    values = [part.partition("=")[2] for part in command if part.startswith("--")]
    for field in dataclasses.fields(ODD_PLAN):
        value = getattr(ODD_PLAN, field.name)
        assert value != field.default, field.name
        text = "99:101" if field.name == "value_bytes" else str(value)
        assert values.count(text) == 1, field.name


def test_command_line_names_the_engine():
    """Locust finds the client by it; the project's own store is the default."""
    assert option(trial_of(), "engine") == "kv"
    assert option(trial_of(engine="valkey"), "engine") == "valkey"


def test_pages_of_locust_are_written_only_where_they_are_asked_for():
    """A page is 950 KB per trial, which would be most of a run's folder."""
    assert not any("locust.html" in part for part in command_line(trial_of()))
    assert option(trial_of(has_html=True), "html").endswith("locust.html")


def test_counts_of_an_earlier_attempt_do_not_stay(tmp_path):
    """Locust's own count of a trial before would pass for this one's."""
    stale = [
        tmp_path / name for name in ("locust_stats.json", "locust_stats.csv", "process-0.json")
    ]
    for path in stale:
        path.write_text("[]")
    (tmp_path / "notes.txt").write_text("a user's own")
    _clear_results(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]


def test_command_line_leaves_the_quorum_alone_unless_told():
    """No write quorum in the plan is an empty option, not k=0."""
    quiet = replace(ODD_PLAN, write_quorum=None)
    assert option(trial_of(plan=quiet), "write-quorum") == ""
    zero = replace(ODD_PLAN, write_quorum=0)
    assert option(trial_of(plan=zero), "write-quorum") == "0"


@pytest.mark.skipif(os.name == "nt", reason="Locust cannot fork on Windows")
@pytest.mark.parametrize(
    ("rate_per_s", "users", "processes", "expected"),
    [(100.0, 10, 1, "1"), (100.0, 1, 3, "3"), (0.0, 10, 1, "10"), (0.0, 1, 3, "3")],
)
def test_users_are_clients_in_a_closed_loop_and_dispatchers_in_an_open_one(
    rate_per_s, users, processes, expected
):
    """An open loop takes one user per process, a closed loop at least that."""
    plan = replace(ODD_PLAN, rate_per_s=rate_per_s)
    trial = trial_of(plan=plan, users=users, processes=processes)
    assert option(trial, "users") == option(trial, "spawn-rate") == expected


def test_users_can_start_gradually():
    assert option(trial_of(spawn_rate=0.5), "spawn-rate") == "0.5"


@pytest.mark.parametrize(
    ("log", "cause"),
    [
        ("vm/ERROR/orchestration.load: No login.\n" + "KeyError: 1\n" * 20_000, ": No login"),
        ("Traceback:\nKeyError: 1\nvm/INFO/locust.main: Bye\n", " after this message: KeyError: 1"),
        ("vm/INFO/locust.main: Bye\n", ""),
    ],
    ids=["long", "traceback", "silent"],
)
def test_the_cause_is_found_anywhere_in_the_log(tmp_path, log, cause):
    (tmp_path / "log").write_text(log)
    assert logged_cause(tmp_path / "log") == cause


@pytest.mark.parametrize("prefix", ["", "vm/ERROR/orchestration.load: "])
def test_the_cause_has_no_password(tmp_path, prefix):
    (tmp_path / "log").write_text(f"{prefix}http://ada:hunter2@127.0.0.1/login failed")
    cause = logged_cause(tmp_path / "log")
    assert "/login failed" in cause
    assert "hunter2" not in cause


def test_results_folder_is_absolute(tmp_path, monkeypatch):
    """Locust's working directory decides nothing."""
    monkeypatch.chdir(tmp_path)
    assert option(trial_of(), "results-dir") == str(tmp_path / "trial")


def test_the_users_locust_settings_are_ignored(tmp_path, monkeypatch):
    """Neither its variables nor its files of settings; all else is inherited."""
    for name in ("LOCUST_RUN_TIME", "LOCUST_TAGS", "LOCUST_HEADLESS", "locust_users"):
        monkeypatch.setenv(name, "1")
    monkeypatch.setenv("CLUSTER_TOKEN", "secret")
    environment = locust_environment(tmp_path)
    assert not [name for name in environment if name.upper().startswith("LOCUST")]
    assert (environment["HOME"], environment["CLUSTER_TOKEN"]) == (str(tmp_path), "secret")


def test_locust_reads_no_settings_of_the_users_folders(tmp_path, monkeypatch):
    """Not of the home, of the folder that the user is in, nor of a project there."""
    home, trial = tmp_path / "home", tmp_path / "trial"
    home.mkdir()
    trial.mkdir()
    (home / ".locust.conf").write_text("run-time = 2s\n")
    (home / "locust.conf").write_text("tags = smoke\n")
    (home / "pyproject.toml").write_text("[tool.locust]\nexclude-tags = 'a'\n")
    (home / "locust.py").write_text("raise SystemExit(9)\n")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("LOCUST_STOP_TIMEOUT", "77")
    monkeypatch.chdir(home)
    program = (
        "from locust.argument_parser import get_parser\n"
        "o = get_parser().parse_args([])\n"
        "print(o.run_time, o.tags, o.exclude_tags, o.stop_timeout)"
    )
    child = processes.spawn(
        [sys.executable, "-c", program], locust_environment(trial), trial / "log"
    )
    assert child.wait(timeout=60) == 0
    assert (trial / "log").read_text("utf-8").splitlines()[-1] == "None None None 0"


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (1, "Locust exited with code 1"),
        (-15, r"Locust \(process 7\) was killed by SIGTERM$"),
        (-9, "by SIGKILL .possibly out of memory"),
        (-999, "by signal 999"),
    ],
)
@pytest.mark.skipif(os.name == "nt", reason="Windows has no such signals")
def test_the_exit_description_names_the_signal(code, words):
    """Not a negative exit code, for which one would have to know the convention."""
    assert re.search(words, describe_exit(7, code))


def test_unknown_scenario_is_refused_with_the_known_ones():
    """The message lists what there is."""
    with pytest.raises(LoadgenError, match=r"'wrong'.*mixed, seed_workload, writes"):
        locustfile_path("wrong")


@pytest.mark.parametrize(
    ("plan", "planned_s"),
    [
        (LoadPlan(warmup_s=1, duration_s=4), 5),
        (LoadPlan(rate_per_s=50, total_requests=100), 2),
        # Ten rounds of ten users, each until the client gives up.
        (LoadPlan(rate_per_s=0, total_requests=100), 60),
    ],
)
def test_deadline_leaves_time_for_the_plan_at_its_worst(plan, planned_s):
    """A run that is merely slow is not ended."""
    assert trial_of(plan=plan, users=10).longest_s == planned_s + DEADLINE_SLACK_S


@pytest.mark.parametrize(
    ("value_bytes", "loading_s"),
    [
        (100, 50_000 / SLOW_LOADING_KEYS_PER_S),
        (1024 * 1024, 50_000 * 1024 * 1024 / SLOW_LOADING_BYTES_PER_S),
    ],
)
def test_deadline_leaves_time_to_write_the_records(value_bytes, loading_s):
    """Many keys, or large values, are not an error of the load generator."""
    plan = LoadPlan(
        warmup_s=1, duration_s=4, record_count=50_000, value_bytes=(value_bytes, value_bytes)
    )
    longest_s = [trial_of(plan=plan, scenario=scenario).longest_s for scenario in ("ycsb", "mixed")]
    assert longest_s == [5 + loading_s + DEADLINE_SLACK_S, 5 + DEADLINE_SLACK_S]


def test_scenarios_with_records_are_those_that_say_so():
    """The deadline knows every locustfile that writes its records first."""
    files = locustfile_path("ycsb").parent.glob("*.py")
    scenarios = {path.stem for path in files if "needs_records = True" in path.read_text("utf-8")}
    assert scenarios == set(SCENARIOS_WITH_RECORDS)


def test_orchestrator_never_imports_gevent_or_locust():
    """What gevent patches in the standard library, asyncio and charts would not survive."""
    program = (
        "import sys, orchestration.workload.locust, orchestration.load.contract.workload\n"
        "print(sorted({'gevent', 'locust'} & set(sys.modules)))"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    assert (done.stdout.strip(), done.stderr) == ("[]", "")
