"""Checks `quorumeter predict` against real runs: added latency per k, and zone failure losses.

Six layouts of three followers run on the built-in store, and two of them also on PostgreSQL behind
relays. The store's own latency is measured without delays. Then leaders are killed, alone and with
the follower in their zone. This takes 90 minutes on an idle machine. Runs are saved, so an
interrupted campaign resumes with the same ``--seed``.
"""

import random
import shutil
import statistics
import sys
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from orchestration.analysis.stats import NS_PER_MS, filled_buckets, half_width
from orchestration.analysis.wait import MS_PER_S, QuorumWait
from orchestration.config.links import parse_links
from orchestration.failover.chaos import results as chaos_results
from orchestration.latency.records.run import read_run
from orchestration.latency.results.configurations import configurations_of, response_times
from orchestration.runs.manifest import read_manifest
from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.campaigns.comparisons import OK, UNKNOWN, run_interruptibly

RATE_PER_S = 100
# The model covers only the links, so it holds only without CPU contention.
FAULTS_RATE_PER_S = 300
KV, POSTGRES = "kv", "postgres"
# The tolerance at a percentile: a fraction or a number of ms, whichever is larger.
ALLOWED = {50: (0.05, 1.0), 99: (0.10, 2.0)}
# A distribution is represented by its values at these equally weighted quantiles.
SHARES = (np.arange(1_000) + 0.5) / 1_000
# For the configurations with data loss.
LEAST_WITHIN = 0.9
LOSING = 1


class Layout(NamedTuple):
    """The links to three followers, the first of them in the leader's zone if zones are named."""

    links: tuple[str, str, str]
    engines: tuple[str, ...] = (KV,)


LAYOUTS = {
    "one zone": Layout(("0.2:0.6", "0.2:0.6", "0.2:0.6")),
    "three zones": Layout(("0.2:0.6", "1:3", "1:3"), (KV, POSTGRES)),
    "two regions": Layout(("1:3", "30:40", "30:40"), (KV, POSTGRES)),
    "a ping log with outliers": Layout(("pings.txt", "pings.txt", "pings.txt")),
    "one lossy link": Layout(("2:4", "lossy.txt", "10:12")),
    "one far follower": Layout(("1:3", "1:3", "80:90")),
}


def write_round_trips(folder: Path) -> None:
    """Writes what was measured on two links: one with a long tail, one that loses packets."""
    source = random.Random(1)
    pings = [8 + source.lognormvariate(0, 1) for _ in range(2_000)]
    lossy = [6 + source.random() + (200 if source.random() < 0.03 else 0) for _ in range(2_000)]
    for name, round_trips in (("pings.txt", pings), ("lossy.txt", lossy)):
        (folder / name).write_text("\n".join(f"{ms:.3f}" for ms in round_trips), encoding="ascii")


def run(stage: Stage, name: str, *arguments: str, codes: tuple[int, ...]) -> Path:
    """Returns the folder of a run, measuring it unless an earlier invocation saved it."""
    run_folder, out = stage.folder / name.replace(" ", "-"), stage.folder / "unfinished"
    if not run_folder.is_dir():
        shutil.rmtree(out, ignore_errors=True)
        seed = str(random.Random(f"{stage.options.seed} {name}").getrandbits(32))
        command = [sys.executable, "-m", "orchestration", *arguments, "--quiet"]
        code, output = run_interruptibly([*command, "--seed", seed, "--out", str(out)])
        if code not in codes or not is_complete(out / "latest"):
            raise Violation(f"{name} ended with {code}.", output.splitlines())
        out.rename(run_folder)
        stage.say(f"  {name} is measured.")
    return run_folder / "latest"


def is_complete(folder: Path) -> bool:
    return folder.is_dir() and read_manifest(folder)["status"] == "complete"


def response_ms(stage: Stage, engine: str, name: str, delay: str) -> dict[int, NDArray[np.float64]]:
    """The response time of writes at each k, as its values at `SHARES`."""
    form = ("--trials", "1") if stage.options.short else ("--trials", "3", "--duration", "10")
    options = ("--engine", engine, "--followers", "3", "--rate", str(RATE_PER_S), *form)
    folder = run(stage, name, "sweep", *options, "--delay", delay, codes=(OK, UNKNOWN))
    stored_run = read_run(folder)
    times_ms = {}
    for cell in configurations_of(stored_run.rows, stored_run.manifest.ack):
        lowest, width, counts = filled_buckets(response_times(stored_run.rows, cell))
        shares = np.cumsum(counts) / np.sum(counts)
        times_ms[cell.k] = np.interp(SHARES, shares, (lowest + width / 2) / NS_PER_MS)
    return times_ms


def check_latencies(stage: Stage, engine: str, name: str, delay: str) -> list[str]:
    """Compares a layout's response times with the prediction, and returns a line per miss.

    The predicted latency is the store's own latency plus the wait for the links. Both are random,
    so their p99s do not add, and the distribution of all pairwise sums is used instead.
    """
    own = response_ms(stage, engine, f"{engine} without delays", "0")
    measured = response_ms(stage, engine, f"{engine} {name}", delay)
    links = parse_links(delay, "--delay")
    spacing_ms = None if engine == KV else MS_PER_S / RATE_PER_S
    wrong = []
    for k, times_ms in measured.items():
        waits_ms = QuorumWait(links, k, spacing_ms).percentiles_ms(100 * SHARES)
        sums_ms = np.add.outer(own[k], waits_ms)
        for percent, (share, least_ms) in ALLOWED.items():
            expected = np.percentile(sums_ms, percent)
            measured_ms = np.interp(percent / 100, SHARES, times_ms)
            line = (
                f"{engine}, {name}, k={k}: p{percent} {measured_ms:.2f} ms, forecast {expected:.2f}"
            )
            stage.say(f"  {line}")
            if abs(measured_ms - expected) > max(share * measured_ms, least_ms):
                wrong.append(line)
    return wrong


def check_losses(stage: Stage, name: str, delay: str) -> dict[str, bool]:
    """Whether each k's prediction is in the 95% interval of the writes lost per fault."""
    kills = "3" if stage.options.short else "15"
    options = ("--faults", "zone", "--k", "0,1", "--kills", kills, "--delay", delay)
    options += ("--rate", str(FAULTS_RATE_PER_S))
    folder = run(stage, f"losses {name}", "chaos", *options, codes=(OK, LOSING, UNKNOWN))
    chaos_run = chaos_results.read(folder)
    within = {}
    for durability in chaos_results.summarise(chaos_run).outcomes:
        lost = [len(each.lost) for each in chaos_run.rounds if each.k == durability.k]
        mean, forecast = statistics.fmean(lost), durability.forecast or 0.0
        # Rare losses are Poisson distributed, so even a sample without losses has a variance.
        error = (max(statistics.variance(lost), forecast) / len(lost)) ** 0.5
        line = (
            f"{name}, k={durability.k}: {mean:.2f} writes lost in a fault, forecast {forecast:.2f}"
        )
        within[line] = abs(mean - forecast) <= half_width(error, len(lost) - 1)
        stage.say(f"  {line}")
    return within


def campaign(stage: Stage) -> str:
    """Compares all layouts; in the short form one."""
    write_round_trips(stage.folder)
    chosen = ["two regions"] if stage.options.short else [*LAYOUTS]
    layouts = {
        name: (
            [str(stage.folder / link) if ":" not in link else link for link in LAYOUTS[name].links],
            LAYOUTS[name].engines,
        )
        for name in chosen
    }
    wrong = [
        line
        for name, (links, engines) in layouts.items()
        for engine in engines
        for line in check_latencies(stage, engine, name, ",".join(links))
    ]
    losses: dict[str, bool] = {}
    for name, (links, _) in layouts.items():
        losses |= check_losses(stage, f"{name}, leader", ",".join(links))
        zones = ",".join(f"{zone}={link}" for zone, link in zip("abc", links, strict=True))
        losses |= check_losses(stage, f"{name}, zone", zones)
    outside = [line for line, is_within in losses.items() if not is_within]
    if wrong or len(outside) > (1 - LEAST_WITHIN) * len(losses):
        raise Violation("Runs differ from their forecasts.", [*wrong, *outside])
    return (
        f"all response times as forecast; losses in {len(losses) - len(outside)} of {len(losses)}"
    )


if __name__ == "__main__":
    run_campaign(parser_of("forecasts", __doc__ or ""), campaign, is_kept=True)
