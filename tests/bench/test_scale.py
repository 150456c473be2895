"""The part ``scale`` covers every command, and each of its jobs runs."""

import io
import re

import pytest
from rich.console import Console

from orchestration.cli.main import cli
from tests.bench.part import Bench
from tests.bench.scale import measure
from tests.bench.scale.jobs import JOBS, MEASURING, WITH_CLUSTER, Job

HELP_OR_PLAN = {"--help", "--dry-run"}


def run_jobs(jobs, factors, folder, monkeypatch):
    monkeypatch.setattr(measure, "JOBS", jobs)
    monkeypatch.setattr(measure, "FACTORS", factors)
    output = io.StringIO()
    measure.measure_scale(Bench(Console(file=output, width=200), folder, 1, 1))
    return output.getvalue()


@pytest.mark.smoke
def test_every_command_is_timed_or_listed_as_exempt():
    timed = {job.command for job in JOBS if HELP_OR_PLAN.isdisjoint(job.arguments.split())}
    assert {*timed, *MEASURING, *WITH_CLUSTER} == set(cli.commands)


@pytest.mark.smoke
def test_every_dry_run_is_timed():
    with_plan = {
        name
        for name, command in cli.commands.items()
        if any("--dry-run" in parameter.opts for parameter in command.params)
    }
    timed = {job.command for job in JOBS if "--dry-run" in job.arguments}
    assert timed == with_plan - set(WITH_CLUSTER)


@pytest.mark.parametrize("command", dict.fromkeys(job.command for job in JOBS))
def test_jobs_run_at_the_usual_size(command, tmp_path, monkeypatch):
    jobs = [job for job in JOBS if job.command == command]
    output = run_jobs(jobs, (1,), tmp_path, monkeypatch)
    rows = [line for line in output.splitlines() if re.search(r"\d\.\d\d / \d+ ", line)]
    assert len(rows) == len(jobs)


def test_failed_command_is_not_timed(tmp_path, monkeypatch):
    with pytest.raises(SystemExit, match=r"quorumeter check missing\.jsonl exited with code"):
        run_jobs([Job("check", "check missing.jsonl")], (1,), tmp_path, monkeypatch)


def test_crash_is_not_taken_for_a_report_of_lost_writes(tmp_path):
    (tmp_path / "click.py").write_text("raise ImportError")
    with pytest.raises(SystemExit, match="exited with code"):
        measure.usage_of(["report"], tmp_path)


def test_peak_memory_is_not_that_of_the_benchmark(tmp_path):
    ballast = b"x" * 300 * measure.BYTES_PER_MB
    assert measure.usage_of(["--version"], tmp_path).peak_mb < len(ballast) / measure.BYTES_PER_MB
