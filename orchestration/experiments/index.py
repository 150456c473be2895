"""The list of all runs in a folder: ``index.html`` and ``quorumeter runs``.

It reads the results that each run has stored, of any version, and computes nothing anew.
"""

import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime
from html import unescape
from pathlib import Path
from typing import Any

import msgspec
from rich.padding import Padding
from rich.text import Text

from orchestration.report.document import Point, Tone
from orchestration.report.media import STYLES, render_template
from orchestration.runs.folder import LATEST_NAME, SATURATE, kind_of, to_json
from orchestration.system.files import replace_file
from orchestration.system.terminal import make_console, one_line, print_json, print_note

INDEX = "index.html"
# A page without this is the user's own.
MARK = "Written by quorumeter runs"
# Three levels: `calibrate` and `compare-engines` nest their runs, and users move runs up.
MANIFESTS = ("*/manifest.json", "*/*/manifest.json", "*/*/*/manifest.json")
# The results of commands that join several runs.
JOINED = {"advise": "advice/advice.json", "compare-engines": "engines/engines.json"}
TONES: dict[str, Tone] = {"valid": "good", "violated": "bad", "breached": "bad", "damaged": "bad"}
_TIMESTAMP = re.compile(r"\d{8}T\d{6}Z")
_DAMAGED = (OSError, ValueError, LookupError, TypeError, AttributeError)

Lines = dict[str, list[Point]]


class ListedRun(msgspec.Struct, kw_only=True):
    """A row of the list; docs/reports.md explains the fields."""

    folder: str
    started_at: datetime
    kind: str
    label: str = ""
    command: str = ""
    verdict: str = ""
    sentence: str = ""
    has_page: bool = False
    unit: str = ""
    figures: dict[str, Lines] = {}

    @property
    def tone(self) -> Tone:
        return TONES.get(self.verdict, "doubtful")

    @property
    def when(self) -> str:
        return f"{self.started_at.astimezone():%Y-%m-%d %H:%M}"

    @property
    def bars(self) -> list[tuple[float, float]]:
        """The first of its figures, for each k that has it."""
        lines = next(iter(self.figures.values()), {})
        return [(k, value) for line in lines.values() for k, value in line if value is not None]


def print_runs(root: Path, *, is_json: bool) -> int:
    runs = find_runs(root)
    if (runs or (root / INDEX).exists()) and write_index(root, runs):
        print_note(f"Index: {root / INDEX}")
    if is_json:
        print_json(to_json({"runs": runs}).decode())
        return 0
    console = make_console()
    for run in runs:
        verdict, label = (run.verdict, STYLES[run.tone]), (one_line(run.label), "bold")
        head = (run.when, one_line(root / run.folder), verdict, label)
        console.print(Text("  ").join(Text.assemble(part) for part in head), soft_wrap=True)
        for line, style in ((run.command, "dim"), (run.sentence, "")):
            console.print(Padding.indent(Text(one_line(line), style), 2))
    if not runs:
        print_note(f"{root} has no runs: `quorumeter sweep` makes one.")
    return 0


def write_index(root: Path, runs: list[ListedRun] | None = None) -> bool:
    """Write the page; if that is not possible, say why and return False."""
    path = root / INDEX
    try:
        if path.is_symlink() or (path.exists() and MARK.encode() not in path.read_bytes()):
            print_note(f"{path} was not made by quorumeter, and stays as it is.")
            return False
        page = render_template("index", name="all runs", mark=MARK, runs=runs or find_runs(root))
        replace_file(path, page.encode())
    except OSError as problem:
        print_note(f"{path} could not be written: {problem.strerror}.")
        return False
    return True


def find_runs(root: Path) -> list[ListedRun]:
    """Return the runs below a folder, the newest first."""
    sources = {path: kind_of(path.parent) for pattern in MANIFESTS for path in root.glob(pattern)}
    sources |= {root / name: kind for kind, name in JOINED.items()}
    runs = []
    for path, kind in sources.items():
        folder = path.parent.relative_to(root)
        if not path.is_file() or any(one == LATEST_NAME or one[0] == "." for one in folder.parts):
            continue
        known = {
            "folder": folder.as_posix().encode(errors="replace").decode(),
            "started_at": datetime.fromtimestamp(path.stat().st_mtime, UTC),
            "kind": kind,
            "command": f"quorumeter {kind}",
            "has_page": path.with_name("report.html").is_file(),
        }
        try:
            for fields in _read(path, kind):
                msgspec.convert(known | fields, ListedRun)
                known |= fields
        except _DAMAGED:
            if "verdict" not in known and not _TIMESTAMP.match(folder.name):
                continue  # another program's file of that name
            known |= {"verdict": "damaged", "sentence": "Its manifest or results are unreadable."}
        runs.append(msgspec.convert(known, ListedRun))
    return sorted(runs, key=lambda run: (run.started_at.timestamp(), run.folder), reverse=True)


def _read(path: Path, kind: str) -> Iterator[dict[str, Any]]:
    """Yield fields of `ListedRun` file by file, so that a damaged file costs only its own."""
    if kind in JOINED:
        title, _, _ = path.with_name("summary.md").read_text(encoding="utf-8").partition("\n")
        yield {"sentence": unescape(title.removeprefix("# "))}
        return
    manifest = msgspec.json.decode(path.read_bytes())
    status = manifest["status"]
    yield {
        "started_at": manifest["started_at"],
        "label": manifest.get("label", ""),
        "command": shlex.join(manifest["command"]),
        "verdict": "unfinished" if status == "running" else status,
        "sentence": "It has no report: `quorumeter report FOLDER` writes one.",
    }
    results = path.with_name("saturation.json" if kind == SATURATE else "summary.json")
    if results.exists():
        summary = msgspec.json.decode(results.read_bytes())
        yield {"sentence": summary["sentence"], **_figures(summary)}
        if summary["verdict"] == "violated":
            yield {"verdict": "violated"}
        elif status == "complete":
            is_decided = summary.get("result") in {None, "passed"}
            yield {"verdict": summary["verdict" if is_decided else "result"]}


def _figures(summary: dict[str, Any]) -> dict[str, Any]:
    if "goods" in summary:
        lost = [(one["k"], one["lost"]) for one in summary["goods"]]
        return {"unit": "lost writes", "figures": {"lost": {"": lost}}}
    if "results" in summary:
        rates = [(one["k"], one["rate"]) for one in summary["results"]]
        return {"unit": "requests/s", "figures": {"rate": {"": rates}}}
    figures: dict[str, Lines] = {name: {} for name in ("mean", "p50", "p95", "p99")}
    for cell in summary["cells"]:
        for name, lines in figures.items():
            lines.setdefault(cell["ack"], []).append((cell["k"], cell["response_ms"][name]))
    return {"unit": "ms", "figures": figures}
