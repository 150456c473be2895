"""The approved reports of simulated and recorded runs.

``python -m tests.orchestration.report.approval`` writes the folder ``approved`` anew. Look at what
``git diff`` shows then, and at the files themselves in a browser, before they are committed.
"""

import difflib
import io
import re
import shutil
import sys
from collections.abc import Callable, Mapping
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import pytest
from rich.console import Console

from orchestration.decide.advise.wording.report import document as document_of_advice
from orchestration.decide.advise.wording.report import memo_text
from orchestration.decide.compare.command import comparison_json, write_comparison
from orchestration.decide.compare.metrics import FIGURES
from orchestration.decide.compare.noise import NoiseFloor
from orchestration.decide.compare.report import document as document_of_comparison
from orchestration.decide.compare.results import compare
from orchestration.latency.records.run import read_run
from orchestration.report import charts
from orchestration.report.document import Document
from orchestration.report.media import print_document
from orchestration.runner.run_types import run_type_of
from tests.orchestration.engines.runbooks.memos import advice_for
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application
from tests.orchestration.report import simulated, simulated_custom, simulated_search

FOLDER = Path(__file__).parent / "approved"
RECORDED = Path(__file__).parents[2] / "compat" / "af77791e"
WIDTHS = (50, 80)
# Each JSON format is approved only for the run with the most fields, so that a change to a format
# stays small enough to review. Sweeps, chaos runs and drills each have their own summary.json.
APPROVED = re.compile(
    r".*\.(xml|80\.txt)"
    r"|(custom|chaos|drill-application)\.summary\.json"
    r"|(mixed\.perf_summary|saturate\.saturation|compare\.comparison)\.json"
    r"|(clean|troubled|custom|saturate|compare|chaos|drill|postgres-attached)\.(report|comparison)\.md"
    r"|(advise|drill)\.summary\.md"
    r"|(troubled|custom|chaos|drill)\.(50\.txt|report\.html)"
    r"|(clean|custom|saturate|compare|chaos|drill)\.(?!percentile|contradiction).*\.svg"
    r"|clean\.response_k[05]\.hgrm"
)
_TEXT = {
    ".json": re.compile(r'(")((?:[^"\\]|\\.)*)(")'),
    ".xml": re.compile(r'(message="|>)((?<=")[^"]*|[^<]*)(["<])'),
}
# Long lines of a drawing are summarized by their ends and their extent.
LONG_PATH = 24
# The tolerance of a drawing, in points, because versions of FreeType measure letters differently.
POINTS = 0.6
SUFFIXES = {".html", ".md", ".svg", ".json", ".xml", ".hgrm"}
_NUMBER = re.compile(r"-?\d+(?:\.\d+)?(?:e-?\d+)?")


@cache
def outputs(name: str) -> dict[str, str]:
    """Returns the text of everything that is approved of one run, by the name of its file."""
    # Only the SVG form of a chart is approved, and the PNG form takes as long again.
    with TemporaryDirectory() as room, patch.object(charts, "to_png", lambda *_: b""):
        files = RUNS[name](Path(room) / name / "run")
        texts = {f"{name}.{file}": text.replace(room, "") for file, text in files.items()}
    return {file: text for file, text in texts.items() if APPROVED.fullmatch(file)}


def diff(name: str, approved: str, actual: str) -> str:
    """Returns a unified diff of a file, which is empty if its numbers differ only by rounding."""
    tolerance = {"abs": POINTS} if name.endswith(".svg") else {"rel": 1e-9, "abs": 1e-9}
    old_lines, new_lines = approved.splitlines(), actual.splitlines()
    for index, (old, new) in enumerate(zip(old_lines, new_lines, strict=False)):
        old_words, old_numbers = _numbers(old)
        new_words, new_numbers = _numbers(new)
        if new_words == old_words and new_numbers == pytest.approx(old_numbers, **tolerance):
            new_lines[index] = old
    lines = difflib.unified_diff(old_lines, new_lines, f"approved/{name}", "actual", lineterm="")
    return "\n".join(lines)


def _numbers(text: str) -> tuple[list[str], list[float]]:
    """Returns the text between the numbers, and the numbers."""
    # Matplotlib names a shape by a hash of its coordinates, whose last bits differ between systems.
    text = re.sub(r"\b[mp][0-9a-f]{10}\b", "name", text)
    return _NUMBER.split(text), [float(number) for number in _NUMBER.findall(text)]


# --- the runs ---------------------------------------------------------------------------------


def _clean(folder: Path) -> dict[str, str]:
    """A sweep of every k without problems."""
    return _sweep(folder, simulated.sweep())


def _troubled(folder: Path) -> dict[str, str]:
    """Both acknowledgment modes, thresholds, and one example of each problem."""
    rows = [
        row | {"ack": ack, "offered_rate": 99.5 + row["k"]}
        for ack, cost_ms in (("memory", 0.6), ("fsync", 4.0))
        for row in simulated.sweep([0, 1, 2, 3, 5], cost_ms=cost_ms, seed=7)
    ]
    wrong: dict[tuple[str, int, int], dict[str, Any]] = {
        ("memory", 2, 1): {"stamp": "saturated", "reason": "31 of 400 arrivals were dropped"},
        ("memory", 5, 0): {"stamp": "generator-bound", "reason": "late by 30 ms"},
        ("memory", 5, 1): {"stamp": "generator-bound", "reason": "late by 31 ms"},
        ("memory", 5, 2): {"stamp": "generator-bound", "reason": "late by 32 ms"},
        ("fsync", 0, 2): {"stamp": "invalid", "reason": "12 of 400 requests failed"},
        ("fsync", 3, 0): {"generator_cpu_share": None, "errors": {"503 quorum_timeout": 2}},
    }
    changed = [row | wrong.get((row["ack"], row["k"], row["block"]), {}) for row in rows]
    left = [row for row in changed if (row["ack"], row["k"]) != ("fsync", 5)]
    settings = {
        "workload": "writes",
        "k": [0, 1, 2, 3, 5],
        "trials": 3,
        "rate": 100.0,
        "ack": ["memory", "fsync"],
        "thresholds": ["p99<90ms", "mean < 1ms at k=3"],
    }
    return _sweep(
        folder,
        left,
        ack="memory and fsync",
        status="interrupted",
        planned_trials=30,
        scenario=settings,
    )


def _single(folder: Path) -> dict[str, str]:
    """One trial of one k without delays: nothing to compare, no interval, no prediction."""
    return _sweep(
        folder,
        [simulated.trial(1, n=1, delay_ms=None, writes=20, followers=1)],
        followers=1,
        planned_trials=1,
        scenario={"workload": "writes", "k": [1], "trials": 1, "rate": 100.0},
    )


def _fifo(folder: Path) -> dict[str, str]:
    """FIFO links with their own prediction, in a short trial of many followers."""
    rows = simulated.sweep(range(8), n=7, delay_ms=(5.0, 20.0), delay_model="fifo", followers=7)
    return _sweep(folder, rows, followers=7, planned_trials=24)


def _empty(folder: Path) -> dict[str, str]:
    """A run that was ended before its first trial."""
    return _sweep(folder, [], status="interrupted")


def _sweep(folder: Path, rows: list[dict[str, Any]], **manifest: Any) -> dict[str, str]:
    simulated.write_run(folder, rows, **manifest)
    return _reported(folder)


def _saturate(folder: Path) -> dict[str, str]:
    """A rate that is sustained, one that the generator ends, and a k that was not begun."""
    goal = simulated_search.goal((0, 2, 3))
    stores = {
        0: simulated_search.limited(4_000, 2_500),
        3: simulated_search.queue(1_000),
    }
    # The machine's use at a rate: k=3 leaves no core idle where it misses the objective.
    rows = [
        row
        | {
            "machine": {
                "store_cpu_us": 400.0 - row["rate"] / 5,
                "busy": min(0.97, row["rate"] / 950),
            }
        }
        if row["k"] == 3
        else row
        for row in simulated_search.rows(goal, stores)
    ]
    simulated_search.write_run(folder, goal, rows)
    return _reported(folder)


def _reported(folder: Path) -> dict[str, str]:
    document = run_type_of(folder).write(folder).document
    return {**_written(folder), **_printed(document)}


def _recorded(name: str, folder: Path) -> dict[str, str]:
    """A run on real PostgreSQL servers, as version 0.2.0 stored it."""
    (manifest,) = (RECORDED / name).glob("*/*/manifest.json")
    shutil.copytree(manifest.parent, folder)
    return _reported(folder)


def _drill(folder: Path) -> dict[str, str]:
    """Three triggered failovers, of which one loses writes and one has a split brain."""
    incidents = [
        Incident((("refused", 3.4), ("read_only", 1.0))),
        Incident((("timed_out", 4.0), ("refused", 2.0)), lost_s=0.8),
        Incident(split_brain_s=2.0),
    ]
    require = "downtime<30s and lost=0"
    Simulation(incidents, rate=5).save(folder, trigger="./failover.sh", require=require)
    return _reported(folder)


def _unfinished_drill(folder: Path) -> dict[str, str]:
    """A drill with a reader, on a database that does not come back."""
    reads = {"writes": 100, "stale": 31, "visible_ms": {0: 69, 12: 20, 42: 11}}
    simulation = Simulation([Incident((("refused", 5.0),), "none")], rate=5)
    simulation.save(folder, is_final=False, reads=reads)
    return _reported(folder)


def _application_drill(folder: Path) -> dict[str, str]:
    """A drill with -f, whose application is down for longer than the database."""
    simulation = Simulation([Incident(steady_s=15)], rate=1, warmup_s=6)
    run = simulation.save(folder, require="app_downtime<30s")
    add_application(run, {"POST /orders": (6, 11), "GET /products/[id]": (6, 9), "GET /": (0, 0)})
    return _reported(folder)


def _advise(_: Path) -> dict[str, str]:
    """The memo on PostgreSQL with a standby in the primary's own zone."""
    page = document_of_advice(advice_for("postgres", followers=3, zones="abc"), "")
    return {"summary.md": memo_text(page), **_printed(page)}


def _compare(folder: Path) -> dict[str, str]:
    """One that is slower, some alike, one saturated, one missing."""
    base = simulated.sweep([0, 1, 3, 4, 5], trials=5)
    new = [
        *simulated.sweep([0, 1], trials=5, seed=2),
        *simulated.sweep([3, 4], trials=5, delay_ms=(0.0, 130.0), seed=2),
    ]
    new = [
        row | ({"stamp": "saturated", "reason": "9 dropped"} if row["k"] == 4 else {})
        for row in new
    ]
    return _compared(folder, base, new)


def _mixed(folder: Path) -> dict[str, str]:
    """Reads beside writes in a closed loop on containers, where replicas differ from the leader."""
    lost = {
        "status": "mismatch",
        "replicas": [
            {"url": "http://follower1:8000", "status": "mismatch", "mismatch_keys": _keys(7)},
            {"url": "http://follower2:8000", "status": "mismatch", "extra_keys": _keys(12)},
            {"url": "http://follower3:8000", "status": "error", "detail": "no answer"},
            {"url": "http://follower4:8000", "status": "error"},
        ],
    }
    rows = []
    for row in simulated.sweep([1, 4], trials=2, delay_ms=(0.0, 0.0)):
        reads = 1_002 - row["block"]
        operations = row["operations"] | {
            "read": {"ok": reads, "errors": {"timeout": 600}, "histograms": _histograms(reads, 2)},
            "scan": {"ok": 19, "errors": {"404": 1}, "histograms": _histograms(19, 8)},
        }
        changes = {
            "users": 1_000,
            "rate": None,
            "operations": operations,
            "uncorrected_samples": 1_000,
            "samples": 4_000,  # of all operations
            "pause_ms": 0.25,
            "generator_lag_ms": 0.0567,
        }
        changes["uncorrected_ms"] = row["response_ms"]
        if (row["k"], row["block"]) == (4, 1):
            changes["parity"] = lost
        rows.append(row | changes)
    machine = simulated.manifest()["machine"] | {"cpu_quota": 1.5}
    settings = {"workload": "ycsb", "is_pinned": True, "thresholds": ["p50<0.5ms at k=1"]}
    return _sweep(
        folder, rows, engine="compose", machine=machine, scenario=settings, planned_trials=None
    )


def _reads(folder: Path) -> dict[str, str]:
    """Reads alone on an existing cluster, of which little is known, at two rates."""
    rows = []
    for row in simulated.sweep([2], trials=2, delay_ms=None, followers=3, warmup_s=0.0):
        for rate in (50.0, 1_200.0):
            operations = {"read": row["operations"]["write"]}
            rows.append(row | {"rate": rate, "operation": "read", "operations": operations})
    return _sweep(
        folder,
        rows,
        engine="attached",
        followers=3,
        ack="mixed",
        machine={},
        scenario={"workload": "reads"},
        status="failed",
    )


def _short(folder: Path) -> dict[str, str]:
    """Trials too short for a p99, from disk alone; the larger k is quicker."""
    rows = [
        row | {"ack": "fsync"}
        for k, cost_ms in ((1, 900.0), (3, 700.0))
        for row in simulated.sweep([k], trials=3, writes=20, cost_ms=cost_ms)
    ]
    return _sweep(folder, rows, ack="fsync", planned_trials=6)


def _custom(folder: Path) -> dict[str, str]:
    """A user's transactions in a closed loop, one of them rare and with conflicts."""
    requests = {
        "browse": simulated_custom.Request(commits=0),
        "add to cart": simulated_custom.Request(commits=1),
        "checkout": simulated_custom.Request(5, 100, errors_per_k=("deadlock", "serialization")),
    }
    thresholds = ['p50 of "checkout" < 30ms at k=1', 'p99 of "checkout" < 1s']
    manifest = simulated_custom.manifest(simulated_custom.SQL, thresholds=thresholds)
    return _sweep(folder, simulated_custom.sweep(requests), engine="postgres", **manifest)


def _quicker(folder: Path) -> dict[str, str]:
    """More configurations than fit, faster by varying amounts, with a calibration."""
    base, new = [], []
    for ack, share in (("memory", 0.9), ("fsync", 0.3)):
        for k in range(7):
            cost_ms = 200.0 * (k + 1)
            base += simulated.sweep([k], trials=2, n=7, cost_ms=cost_ms, ack=ack)
            new += simulated.sweep([k], trials=2, n=7, cost_ms=share * cost_ms, seed=2, ack=ack)
    base += simulated.sweep([7], trials=2, n=7, rate=2_500.0)
    new += simulated.sweep([7], trials=2, n=7, users=3, rate=None)
    new = [row | {"achieved_rate": row["achieved_rate"] * 1.5} for row in new]
    floor = NoiseFloor(
        created_at="2025-06-01T11:00:00Z",
        machine=simulated.manifest()["machine"],
        seed=1,
        runs=[f"writes/{number}" for number in range(10)],
        conditions={"trials": 3, "acks": ["memory"]},
        deviation={1: dict.fromkeys(FIGURES, 0.005), 2: dict.fromkeys(FIGURES, 0.02)},
    )
    return _compared(folder, base, new, floor)


def _same(folder: Path) -> dict[str, str]:
    """A run compared with itself."""
    rows = simulated.sweep([0, 3], trials=3)
    return _compared(folder, rows, rows, names=("base", "base"))


def _unlike(folder: Path) -> dict[str, str]:
    """Runs with different settings and no configuration in common."""
    new = simulated.sweep([1], rate=200.0, delay_ms=(0.0, 5.0), delay_model="fifo")
    return _compared(folder, simulated.sweep([1]), new)


def _compared(
    folder: Path,
    base: list[dict[str, Any]],
    new: list[dict[str, Any]],
    floor: NoiseFloor | None = None,
    names: tuple[str, str] = ("base", "new"),
) -> dict[str, str]:
    old, later = (
        read_run(simulated.write_run(folder.parent / name, rows, run=f"writes/{name}"))
        for name, rows in zip(names, (base, new), strict=True)
    )
    comparison = compare(old, later, floor)
    folder.mkdir()
    page = document_of_comparison(comparison, old, later)
    write_comparison(page, comparison_json(comparison), folder)
    return {**_written(folder), **_printed(page)}


def _keys(count: int) -> list[str]:
    return [f"key{number}" for number in range(count)]


def _histograms(count: int, least_ms: float) -> dict[str, str]:
    values = [least_ms * (1 + number / count) for number in range(count)]
    return {"response": simulated.histogram_of(values).encode()}


RUNS: Mapping[str, Callable[[Path], dict[str, str]]] = {
    "clean": _clean,
    "troubled": _troubled,
    "single": _single,
    "fifo": _fifo,
    "empty": _empty,
    "saturate": _saturate,
    "advise": _advise,
    "compare": _compare,
    "mixed": _mixed,
    "reads": _reads,
    "short": _short,
    "custom": _custom,
    "quicker": _quicker,
    "same": _same,
    "unlike": _unlike,
    "postgres": partial(_recorded, "postgres"),
    "postgres-attached": partial(_recorded, "attached"),
    "chaos": partial(_recorded, "chaos"),
    "drill": _drill,
    "drill-unfinished": _unfinished_drill,
    "drill-application": _application_drill,
}


# --- their text -------------------------------------------------------------------------------


def _printed(document: Document) -> dict[str, str]:
    texts = {}
    for width in WIDTHS:
        console = Console(file=io.StringIO(), width=width, legacy_windows=False)
        print_document(console, document)
        text: str = console.file.getvalue()
        texts[f"{width}.txt"] = "".join(f"{line.rstrip()}\n" for line in text.splitlines())
    return texts


def _written(folder: Path) -> dict[str, str]:
    """Returns the files of a folder that are text and were drawn, less what is in others too."""
    inputs = {"manifest.json", "trials.jsonl"}
    return {
        path.name: _plain(path.name, path.read_text(encoding="utf-8"))
        for path in sorted(folder.iterdir())
        if path.suffix in SUFFIXES and path.name not in inputs
    }


def _plain(name: str, text: str) -> str:
    """Returns a file without its metadata, styles and glyph outlines, and data without prose."""
    if name.endswith((".json", ".xml")):
        text = _TEXT[Path(name).suffix].sub(_masked, text)
    if name.endswith(".html"):
        text = re.sub(
            r'<style>.*?</style>|<script type="module">.*?</script>', "", text, flags=re.DOTALL
        )
        text = re.sub(r"<svg.*?</svg>", _labels, text, flags=re.DOTALL)
    if name.endswith(".svg"):
        text = re.sub(r"<metadata>.*?</metadata>", "", text, flags=re.DOTALL)
        text = re.sub(r' d="([^"]*)"', _extent, text)
    return "".join(f"{line.rstrip()}\n" for line in text.splitlines() if line.strip())


def _masked(text: re.Match[str]) -> str:
    is_sentence = len(text[2].split()) >= 6
    return f"{text[1]}(text){text[3]}" if is_sentence else text[0]


def _labels(drawing: re.Match[str]) -> str:
    """Returns a drawing within a page as its description, because it has its own file."""
    return re.sub(r">.*", ">", drawing[0], count=1, flags=re.DOTALL)


def _extent(path: re.Match[str]) -> str:
    values = [float(number) for number in _NUMBER.findall(path[1])]
    if len(values) <= LONG_PATH:
        return path[0].replace("\n", " ")
    xs, ys = values[::2], values[1::2]
    outline = (len(xs), xs[0], ys[0], xs[-1], ys[-1], min(xs), max(xs), min(ys), max(ys))
    return f' d="{" ".join(f"{number:g}" for number in outline)}"'


def main() -> None:
    """Writes the approved files of the runs that the arguments name, or of all."""
    for run in sys.argv[1:] or RUNS:
        for old in FOLDER.glob(f"{run}.*"):
            old.unlink()
        for name, text in outputs(run).items():
            (FOLDER / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
