"""Simulated sweeps of other engines than the built-in store."""

import json
from copy import replace

from orchestration.config.request import SweepRequest
from orchestration.latency.sweep.command import sweep
from orchestration.runner.output import OutputOptions
from tests.orchestration.latency.sweep.faked import good_result


def swept(tmp_path, **options):
    """A short sweep: its exit code, its manifest, and its trials."""
    short = {"out": tmp_path, "trials": 1, "warmup_s": 0.2, "duration_s": 0.5}
    request = SweepRequest.from_options(short | options)
    code = sweep(request, OutputOptions(is_quiet=True, prints_report=False), fresh_seed=1)
    (folder,) = (tmp_path / "writes").iterdir()
    lines = (folder / "trials.jsonl").read_text("utf-8").splitlines()
    return (
        code,
        json.loads((folder / "manifest.json").read_text("utf-8")),
        [*map(json.loads, lines)],
    )


def write_by(write):
    """In place of `make_runner`: a load generator that writes ten keys, and measured 1,000 writes.

    It says how many it sent: an engine that counts writes is held against that.
    """

    def run(cell, leader_url, *_):
        for number in range(10):
            write(leader_url, cell.k, f"key-{number}", f"{cell.folder}-{number}")
        return replace(good_result(), recorded=10, written=10)

    return lambda *_, **__: run
