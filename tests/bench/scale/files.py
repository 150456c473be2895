"""Folders of stored runs, and the files that users bring: histories and the output of ping."""

import json
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random

from tests.bench.tree import ROOT

EXAMPLES = ROOT / "reports" / "example"
# Most runs are sweeps.
STORED = ("default", "lab", "default", "chaos", "shop", "saturate", "drill", "estimate")
# The sweep that the folder itself holds has the same cluster as the chaos run.
ZONES_SWEEP = "."
STORED_LOCAL = ("default", "chaos", "lab", ZONES_SWEEP, ZONES_SWEEP)
FIRST_START = datetime(2026, 1, 1, tzinfo=UTC)
LOST_PINGS = 0.002


def write_runs(root: Path, seed: int, *, runs: int, examples: tuple[str, ...] = STORED) -> None:
    """Fill a folder with the measured example runs, each with its own name, label and start."""
    random = Random(seed)
    ignored = shutil.ignore_patterns("*.png", *(path.name for path in EXAMPLES.glob("*/")))
    started_at = FIRST_START
    for number in range(runs):
        example = EXAMPLES / examples[number % len(examples)]
        started_at += timedelta(minutes=random.uniform(5, 600))
        manifest = json.loads((example / "manifest.json").read_bytes())
        scenario, _, _ = manifest["run"].partition("/")
        name = f"{scenario}/{started_at:%Y%m%dT%H%M%SZ}"
        shutil.copytree(example, root / name, ignore=ignored)
        manifest["run"] = name
        manifest["label"] = f"commit {random.getrandbits(32):08x}"
        manifest["started_at"] = started_at.isoformat()
        (root / name / "manifest.json").write_text(json.dumps(manifest), encoding="utf-8")


def write_ping_output(path: Path, seed: int, *, pings: int) -> None:
    """Write the output of Linux's ping, with a few lost packets."""
    random = Random(seed)
    lines = ["PING db2.example (192.0.2.2) 56(84) bytes of data."]
    for number in range(1, pings + 1):
        if random.random() > LOST_PINGS:
            time_ms = 1.5 + random.lognormvariate(-1, 0.8)
            reply = f"icmp_seq={number % 2**16} ttl=62 time={time_ms:.3g} ms"
            lines.append(f"64 bytes from db2.example (192.0.2.2): {reply}")
    received = len(lines) - 1
    loss = f"{100 * (1 - received / pings):.3g}% packet loss"
    lines += ["", "--- db2.example ping statistics ---"]
    lines.append(f"{pings} packets transmitted, {received} received, {loss}, time {pings}000ms")
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
