"""Chaos runs, drills and rehearsals of any size."""

import json
from collections.abc import Iterable
from pathlib import Path
from random import Random

import msgspec

from orchestration.failover.chaos.results import PARTS_FILE, ROUNDS_FILE
from orchestration.failover.rehearsal import records as rehearsal_records
from orchestration.load.contract.request_log import Response
from orchestration.runs.truncation import LENGTHS_FIELD, record_lengths
from tests.bench.tree import ROOT
from tests.orchestration.decide.advise.folders import OURS, PASSES
from tests.orchestration.failover.drill.scripted import Incident, Simulation, ns
from tests.orchestration.failover.rehearsal import simulated as simulated_rehearsal

EXAMPLE_CHAOS = ROOT / "reports" / "example" / "chaos"
DRILL_RATE_PER_S = 50
PAGES = ("GET /products", "GET /products/{}", "POST /cart", "POST /checkout")
USERS = 10


def write_chaos(folder: Path, seed: int, *, faults: int) -> None:
    """Write a chaos run whose faults are those of the example, with other times and rates."""
    random = Random(seed)
    manifest = json.loads((EXAMPLE_CHAOS / "manifest.json").read_bytes())
    quorums = manifest["plan"]["quorums"]
    manifest["plan"]["kills"] = faults // len(quorums)
    # The example has one fault on each cluster.
    examples = [*zip(_lines(ROUNDS_FILE), _lines(PARTS_FILE), strict=True)]
    at_k = {k: [pair for pair in examples if pair[0]["k"] == k] for k in quorums}
    rounds, parts = [], []
    for number in range(faults):
        fault, part = random.choice(at_k[quorums[number % len(quorums)]])
        outage_ms = fault["outage_ms"] * random.uniform(0.9, 1.1)
        rounds.append(fault | {"part": number, "outage_ms": outage_ms})
        timeline = {
            name: [rate and round(rate * random.uniform(0.9, 1.1)) for rate in rates]
            for name, rates in part["timeline"].items()
        }
        parts.append(part | {"part": number, "timeline": timeline})
    folder.mkdir(parents=True)
    _write_lines(folder / ROUNDS_FILE, rounds)
    _write_lines(folder / PARTS_FILE, parts)
    manifest[LENGTHS_FIELD] = record_lengths(folder)
    (folder / "manifest.json").write_bytes(msgspec.json.encode(manifest))


def _lines(name: str) -> list[dict]:
    return msgspec.json.Decoder().decode_lines((EXAMPLE_CHAOS / name).read_bytes())


def _write_lines(path: Path, records: Iterable[object]) -> None:
    path.write_bytes(msgspec.json.Encoder().encode_lines(records))


def write_drill(
    folder: Path, seed: int, *, duration_s: int = 30, outages: int = 1, requests: int = 0
) -> None:
    """Write a drill with evenly spaced outages, and with this many requests of an application."""
    random = Random(seed)
    steady_s = duration_s / (outages + 1)
    incidents = [
        Incident(
            phases=((random.choice(["refused", "read_only"]), random.uniform(1, 4)),),
            lost_s=random.uniform(0, 0.2),
            steady_s=steady_s,
        )
        for _ in range(outages)
    ]
    simulation = Simulation(incidents, rate=DRILL_RATE_PER_S, warmup_s=steady_s)
    simulation.writes = sorted(
        write._replace(end_ns=write.end_ns + ns(random.expovariate(1_000)))
        for write in simulation.writes
    )
    drill = simulation.save(folder, run=f"drill/{seed}", revealed=OURS | {"quorum": 1})
    if requests:
        down_ns = range(ns(steady_s), ns(steady_s + random.uniform(4, 6)))
        _write_requests(drill.requests_path, random, requests, simulation.now_ns, down_ns)


def write_rehearsal(folder: Path, seed: int, *, requests: int) -> None:
    """Write a rehearsal of five faults, among which the application's requests are divided."""
    random = Random(seed)
    simulated_rehearsal.save(folder, PASSES)
    for fault in PASSES:
        path = rehearsal_records.folder_of(folder, fault) / "application" / "requests.jsonl"
        down_ns = range(ns(5), ns(random.uniform(10, 12)))
        _write_requests(path, random, requests // len(PASSES), ns(35), down_ns)


def _write_requests(path: Path, random: Random, requests: int, end_ns: int, down_ns: range) -> None:
    """Write requests at random times. Those that end within ``down_ns`` fail."""
    responses = []
    for at_ns in sorted(random.randrange(ns(0.1), end_ns) for _ in range(requests)):
        name = random.choice(PAGES).format(random.randrange(10_000))
        start_ns = at_ns - ns(random.uniform(0.002, 0.05))
        error = "http_500" if at_ns in down_ns else ""
        responses.append(Response(name, start_ns, at_ns, error, random.randrange(USERS)))
    path.parent.mkdir(exist_ok=True)
    _write_lines(path, responses)
