"""Tests of the comparison campaign's checks, on simulated runs."""

import argparse
import io
import random
from contextlib import nullcontext
from copy import replace
from itertools import pairwise
from pathlib import Path

import numpy as np
import pytest
from rich.console import Console

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.decide.compare.noise import FILE_NAME, read_noise_floor
from orchestration.latency.records.run import read_run
from tests.campaigns import comparisons
from tests.campaigns.campaign import Stage, Violation
from tests.campaigns.variances import as_constant, components, measured_noise
from tests.orchestration.analysis.simulated_tables import Noise, runs_of
from tests.orchestration.report import simulated

QUICK = comparisons.Form("0,1", 4, 250, 4.0, 5, 1, 2, 0, 1, 0.5)


@pytest.fixture
def stage(tmp_path):
    """A stage whose console is a text."""
    options = argparse.Namespace(short=True, seed=1)
    console = Console(file=io.StringIO(), width=200)
    return Stage(options, random.Random(1), tmp_path, nullcontext, console)


def sweeping(slowness=0.0):
    """Return what stands in for a sweep: a simulated run of the delays that were asked for.

    Args:
        slowness: By how many ms each run of the same store is slower than the one before.
    """
    runs = 0

    def sweep(stage, form, name, delay_ms=None):
        nonlocal runs
        runs += 1
        ks = [comparisons.WRITE_QUORUM] if delay_ms else [0, comparisons.WRITE_QUORUM]
        rows = simulated.sweep(
            ks,
            form.trials,
            writes=1_000,
            delay_ms=delay_ms or comparisons.DELAY_MS,
            cost_ms=1.0 + slowness * runs,
            seed=runs,
        )
        settings = {"trials": form.trials, "acks": ["memory"]}
        return read_run(simulated.write_run(stage.room(name), rows, scenario=settings))

    return sweep


def test_rounds_of_a_tool_that_judges_well_are_held(stage, monkeypatch):
    """Equal, slower and uneven stores are each recognized, and reported as they finish."""
    monkeypatch.setattr(comparisons, "SHORT", QUICK)
    monkeypatch.setattr(comparisons, "sweep", sweeping())
    assert comparisons.campaign(stage) == (
        "the same store: 2 of 2 right; a store slower by 50%: 1 of 1 right; "
        "a store with the same median and twice the p99: 1 of 1 right"
    )
    output = stage.console.file.getvalue()
    assert "the same store, right: nothing called changed" in output
    assert "twice the p99, right: k=1: " in output
    assert "Round 1 of 1" in output
    outcomes = (stage.folder / comparisons.OUTCOMES).read_text(encoding="utf-8").splitlines()
    names = [f"round1-{variant}" for variant in ("same1", "same2", "slower", "uneven")]
    assert [line.partition(",")[0] for line in outcomes] == names
    assert read_noise_floor(stage.folder / FILE_NAME).deviation.keys() == {0, 1}
    noise = (stage.folder / comparisons.NOISE).read_text(encoding="utf-8")
    assert noise.startswith("# 9 restarts, 20")


def test_campaign_that_was_stopped_measures_only_what_is_missing(stage, monkeypatch):
    """A run is kept once it is whole; one that may not be quoted is made again, otherwise."""
    seeds: list[str] = []
    codes: list[int | BaseException] = [comparisons.OK, comparisons.UNKNOWN, KeyboardInterrupt()]

    def measure(command):
        options = dict(pairwise(command))
        seeds.append(options["--seed"])
        simulated.write_run(Path(options["--out"], "latest"), simulated.sweep([1], 2))
        code = codes[len(seeds) - 1] if len(seeds) <= len(codes) else comparisons.OK
        if not isinstance(code, int):
            raise code
        return code, ""

    monkeypatch.setattr(comparisons, "run_interruptibly", measure)
    first = comparisons.sweep(stage, QUICK, "first")
    with pytest.raises(KeyboardInterrupt):
        comparisons.sweep(stage, QUICK, "second")
    assert comparisons.sweep(stage, QUICK, "first") == first
    assert len(seeds) == len(set(seeds)) == 3
    comparisons.sweep(stage, QUICK, "second")
    assert seeds[3] == seeds[1]


def test_alarms_between_equal_stores_are_a_violation(stage, monkeypatch):
    """Runs that get slower and slower, which no calibration saw, are called changed."""
    monkeypatch.setattr(comparisons, "SHORT", replace(QUICK, calibrated=0))
    monkeypatch.setattr(comparisons, "sweep", sweeping(slowness=5.0))
    with pytest.raises(Violation, match="the same store: 0 of 2 right") as raised:
        comparisons.campaign(stage)
    assert raised.value.evidence[0].startswith("round1-same1, the same store, WRONG: k=0: ")


def run_of(folder, p50, p99):
    """A run with these response times at the campaign's k."""
    rows = simulated.sweep(
        [0, comparisons.WRITE_QUORUM], trials=2, response_ms={"p50": p50, "p99": p99}
    )
    return read_run(simulated.write_run(folder, rows))


def test_uneven_delays_keep_the_median_and_double_the_p99(tmp_path):
    """By theory, with what the store itself takes: here 1 ms of the median, 2 ms of the p99."""
    of_base = QuorumWait(
        same_links(comparisons.FOLLOWERS, comparisons.DELAY_MS), comparisons.WRITE_QUORUM
    )
    p50, p99 = of_base.percentiles_ms([50, 99])
    low, high = comparisons.uneven_ms(run_of(tmp_path, p50 + 1, p99 + 2))
    assert low > 0
    uneven = QuorumWait(same_links(comparisons.FOLLOWERS, (low, high)), comparisons.WRITE_QUORUM)
    assert uneven.percentiles_ms([50, 99]) == pytest.approx([p50, 2 * (p99 + 2) - 2], rel=1e-5)


def test_uneven_delays_keep_the_median_of_a_disturbed_run(tmp_path):
    """Delays cannot double a p99 of half a second, which no delay caused: the median counts."""
    of_base = QuorumWait(
        same_links(comparisons.FOLLOWERS, comparisons.DELAY_MS), comparisons.WRITE_QUORUM
    )
    low, high = comparisons.uneven_ms(run_of(tmp_path, 13.0, 500.0))
    uneven = QuorumWait(same_links(comparisons.FOLLOWERS, (low, high)), comparisons.WRITE_QUORUM)
    assert uneven.percentiles_ms([50]) == pytest.approx(of_base.percentiles_ms([50]), rel=1e-5)


def test_slower_delays_lengthen_every_write_by_a_share_of_the_median(tmp_path):
    """A tenth of 12 ms are 1.2 ms, on both ends of the range."""
    low, high = comparisons.DELAY_MS
    delays_ms = comparisons.slower_ms(run_of(tmp_path, 12.0, 18.0), 0.1)
    assert delays_ms == pytest.approx((low + 1.2, high + 1.2))


@pytest.mark.parametrize("noise", [Noise(0.05, 0.1, 0.5), Noise(0.1, 0.02), Noise(0.0, 0.1)])
def test_components_are_those_that_runs_were_made_with(noise):
    """Restarts, trials and their memory, from 2,000 runs of six trials."""
    estimate = components(runs_of(noise, (2_000, 1), 6, np.random.default_rng(71))[:, 0])
    assert estimate.restart == pytest.approx(noise.restart, abs=0.012)
    assert estimate.trial == pytest.approx(noise.trial, rel=0.1)
    assert estimate.memory == pytest.approx(noise.memory, abs=0.06)


def test_measured_noise_is_printed_as_the_constant_that_simulations_take(tmp_path):
    """Python that can be pasted, with when and on what it was measured."""
    runs = [
        read_run(simulated.write_run(tmp_path / str(seed), simulated.sweep([0], 4, seed=seed)))
        for seed in range(3)
    ]
    noise = measured_noise(runs)
    comment, *lines = as_constant(noise, len(runs))
    assert comment.startswith("# 3 restarts, 20")
    names: dict[str, dict[int, dict[str, Noise]]] = {}
    exec("\n".join(lines), {"Noise": Noise}, names)  # noqa: S102 - it is what was just printed
    assert names["MEASURED"].keys() == {0}
    assert names["MEASURED"][0]["p50"].trial == pytest.approx(noise[0]["p50"].trial, abs=1e-4)
