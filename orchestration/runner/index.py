"""The list of all runs in a folder: ``index.html`` and ``quorumeter runs``.

It reads the results that each run has stored, whichever version wrote them, and recomputes nothing.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from html import unescape
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote as quote_url

import msgspec
from rich.console import Console
from rich.padding import Padding
from rich.text import Text

from orchestration import shell
from orchestration.input_files import RUN_DOCUMENT, read_bytes, read_json, read_lines
from orchestration.report.document import Point, Tone
from orchestration.report.media import STYLES, render_template, sentence_of
from orchestration.runs.folder import DRILL, ESTIMATE, REHEARSAL, SATURATE, run_type_name, to_json
from orchestration.runs.latest import LATEST_NAME
from orchestration.runs.lock import is_running
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration.results import migrate_summary
from orchestration.system.files import replace_file, with_remedies
from orchestration.system.messages import print_unbroken
from orchestration.system.terminal import make_console, one_line, print_json, print_note, print_path
from orchestration.text import count, series

INDEX = "index.html"
PAGE = "report.html"
COMPARE = "compare"
# A page without this is the user's own.
MARK = "Written by quorumeter runs"
# Three levels: `calibrate` and `compare-engines` nest their runs, and users move runs up.
MANIFESTS = ("*/manifest.json", "*/*/manifest.json", "*/*/*/manifest.json")
# The results of commands that join several runs. `compare` writes to any folder.
JOINED = {
    "advise": ("advice/advice.json", "*/advice/advice.json"),
    "compare-engines": ("engines/engines.json", "*/engines/engines.json"),
    COMPARE: tuple(f"{'*/' * levels}comparison.json" for levels in range(len(MANIFESTS) + 1)),
}
# By verdict, or by the class of a status on a page.
TONES: dict[str, Tone] = {
    "valid": "good",
    "violated": "bad",
    "breached": "bad",
    "damaged": "bad",
    "good": "good",
    "bad": "bad",
}
# The top line of a report has this form whichever version wrote it.
_JUDGEMENT = re.compile(r' · ([^·]*?):? <span class="(\w+)">(.*?)</span>')
_IMPLIED_NAMES = {"measurement", "result", "status", "verdict"}
_TIMESTAMP = re.compile(r"\d{8}T\d{6}Z")
_DAMAGED = (OSError, ValueError, LookupError, TypeError, AttributeError)

Lines = dict[str, list[Point]]


class ListedRun(msgspec.Struct, kw_only=True):
    """A row of the list.

    Attributes:
        started_at: the start of the run. A memo or a comparison has that of its newest run.
        verdict: the run's verdict, or the result of a threshold that did not pass. It can also be
            ``interrupted``, ``failed``, ``unfinished`` (running or killed) or ``damaged``.
        figures: pairs of k and a value in ``unit``, by name and acknowledgment level.
        status: the status at the top of the report, which may be reworded. An unfinished run is
            ``running`` or ``killed``, unless its folder is read-only.
        tone: that of the status. A run's tone is never ``absent``.
    """

    folder: str
    started_at: datetime
    kind: str
    label: str = ""
    command: str = ""
    verdict: str = ""
    doubt: str | None = None
    is_loss_expected: bool = False
    sentence: str = ""
    has_page: bool = False
    unit: str = ""
    figures: dict[str, Lines] = {}
    status: str = ""
    tone: Tone = "doubtful"

    @property
    def when(self) -> str:
        return f"{self.started_at.astimezone():%Y-%m-%d %H:%M}"

    @property
    def page(self) -> str:
        return _page_of(self.kind)

    @property
    def is_comparison(self) -> bool:
        return self.kind == COMPARE


class _Entry(NamedTuple):
    """A row, with the names by which other rows refer to its run, or it refers to theirs."""

    run: ListedRun
    names: Sequence[str]


def _page_of(kind: str) -> str:
    return "comparison.html" if kind == COMPARE else PAGE


def print_runs(root: Path, *, is_json: bool) -> int:
    runs = find_runs(root)
    if (runs or (root / INDEX).exists()) and write_index(root, runs):
        print_path("Index", root / INDEX)
    if is_json:
        # A comparison has no report.html, which programs expect of a run.
        lists = {
            "runs": [run for run in runs if not run.is_comparison],
            "comparisons": [run for run in runs if run.is_comparison],
        }
        print_json(to_json(lists).decode())
        return 0
    console = make_console()
    for run in runs:
        place = Text(f"{run.when}  {one_line(root / run.folder)}")
        parts = Text(one_line(run.status), STYLES[run.tone]), Text(one_line(run.label), "bold")
        _print_run(console, place, Text("  ").join(filter(None, parts)))
    if not runs:
        print_note(f"There are no runs in {root}. Run `quorumeter sweep` to create one.")
    return 0


def _print_run(console: Console, place: Text, description: Text) -> None:
    """Print one line, or the description below the run's path if the terminal is too narrow."""
    line = Text("  ").join([place, description])
    if line.cell_len <= console.width or not console.file.isatty():
        print_unbroken(console, line)
        return
    print_unbroken(console, place)
    console.print(Padding(description, (0, 0, 0, 2), expand=False))


def write_index(root: Path, runs: list[ListedRun] | None = None) -> bool:
    """Write the page; if that is not possible, say why and return False."""
    path = root / INDEX
    try:
        if path.is_symlink() or (path.exists() and not _is_index(path)):
            print_note(
                f"The list of runs was not updated, because Quorumeter did not create {path}."
            )
            return False
        runs = runs or find_runs(root)
        page = render_template("index", name="all runs", mark=MARK, runs=runs, total=_total(runs))
        replace_file(path, page.encode())
    except OSError as problem:
        failure = f"Cannot write the list of runs to {path}: {problem.strerror}."
        print_note(with_remedies(failure, problem))
        return False
    return True


def _total(runs: Sequence[ListedRun]) -> str:
    comparisons = sum(run.is_comparison for run in runs)
    totals = [count(len(runs) - comparisons, "run")]
    if comparisons:
        totals.append(count(comparisons, "comparison"))
    return series(totals)


def _is_index(path: Path) -> bool:
    return MARK.encode() in read_bytes(path, RUN_DOCUMENT)


def url_of_index(run_dir: Path, name: str) -> str:
    """Return the relative address of the page that lists a run; empty if there is none."""
    folder = run_dir.resolve()
    if folder.parts[-2:] == tuple(name.split("/")):
        # The run is where it was measured. The page is written after the run's first report.
        return f"../../{INDEX}"
    index = _first_index(folder.parents[: len(MANIFESTS)])
    return url_from(folder, index) if index else ""


def index_listing(comparison_dir: Path) -> Path | None:
    """Return the existing page that lists a comparison in this folder, if there is one."""
    folder = comparison_dir.resolve()
    return _first_index([folder, *folder.parents[: len(MANIFESTS)]])


def _first_index(folders: Sequence[Path]) -> Path | None:
    for folder in folders:
        with suppress(OSError):
            if _is_index(folder / INDEX):
                return folder / INDEX
    return None


def url_of_report(run_dir: Path, page_dir: Path) -> str:
    """Return the address of a run's report for a page in another folder; empty if it has none."""
    report = run_dir.resolve() / PAGE
    return url_from(page_dir, report) if report.is_file() else ""


def url_from(page_dir: Path, target: Path) -> str:
    """Return the address of an absolute path for a page in a folder."""
    folder = page_dir.resolve()
    if target.anchor != folder.anchor:  # another drive
        return target.as_uri()
    return quote_url(os.fsencode(target.relative_to(folder, walk_up=True).as_posix()))


def find_runs(root: Path) -> list[ListedRun]:
    """Return the runs, memos and comparisons below a folder, the newest first."""
    sources = {
        path: run_type_name(path.parent) for pattern in MANIFESTS for path in root.glob(pattern)
    }
    for kind, patterns in JOINED.items():
        sources |= {path: kind for pattern in patterns for path in root.glob(pattern)}
    entries = []
    for path, kind in sources.items():
        folder = path.parent.relative_to(root)
        if not path.is_file() or any(
            part == LATEST_NAME or part[0] == "." for part in folder.parts
        ):
            continue
        page = path.with_name(_page_of(kind))
        listed_fields: dict[str, Any] = {
            "folder": folder.as_posix().encode(errors="replace").decode(),
            "started_at": datetime.fromtimestamp(path.stat().st_mtime, UTC),
            "kind": kind,
            "command": f"quorumeter {kind}",
            "has_page": page.is_file(),
        }
        try:
            for fields in _read(path, kind):
                msgspec.convert(listed_fields | fields, ListedRun)
                listed_fields |= fields
        except _DAMAGED:
            if "verdict" not in listed_fields and not _TIMESTAMP.match(folder.name):
                continue  # another program's file of that name
            listed_fields |= {
                "verdict": "damaged",
                "sentence": "The run's manifest or results cannot be read.",
            }
        run = msgspec.convert(listed_fields, ListedRun)
        run.status, run.tone = _status(page, run.verdict)
        if run.verdict == "unfinished":
            _describe_unfinished(run, path.parent)
        entries.append(_Entry(run, listed_fields.get("names", ())))
    _date_joined(entries)
    return sorted((entry.run for entry in entries), key=_age_order, reverse=True)


def _age_order(run: ListedRun) -> tuple[float, bool, str]:
    return run.started_at.timestamp(), run.kind in JOINED, run.folder


def _date_joined(entries: Sequence[_Entry]) -> None:
    """Date each memo and comparison by its newest run, because a copy changes a file's time."""
    starts = {
        name: run.started_at for run, names in entries if run.kind not in JOINED for name in names
    }
    for run, names in entries:
        if run.kind not in JOINED:
            continue
        known = filter(None, (_start_of(name, starts) for name in names))
        run.started_at = max(known, key=datetime.timestamp, default=run.started_at)


def _start_of(name: str, starts: Mapping[str, datetime]) -> datetime | None:
    """A run that is not listed still has its start in its name."""
    if name in starts:
        return starts[name]
    if found := _TIMESTAMP.search(name):
        with suppress(ValueError):
            return datetime.fromisoformat(found[0])
    return None


def _describe_unfinished(run: ListedRun, folder: Path) -> None:
    match is_running(folder):
        case True:
            run.status, run.sentence = "running", "This run writes its report when it ends."
        case False:
            run.status = "killed"
        case None:
            pass


def _status(page: Path, verdict: str) -> tuple[str, Tone]:
    """Return the last judgement of a report, after any bad ones; without a report, the verdict."""
    found = []
    # The report of an unfinished run is from before it was resumed.
    if verdict not in {"unfinished", "damaged"}:
        with suppress(*_DAMAGED):
            lines = map(bytes.decode, read_lines(page, RUN_DOCUMENT))
            found = _JUDGEMENT.findall(next((x for x in lines if '<p class="kicker">' in x), ""))
    *others, last = found or [("verdict", verdict, verdict)]
    shown = [*(other for other in others if other[1] == "bad"), last]
    texts = (
        text if name.lower() in _IMPLIED_NAMES else f"{name}: {text}" for name, _, text in shown
    )
    return unescape(re.sub("</?code[^>]*>|`", "", "; ".join(texts))), TONES.get(
        shown[0][1], "doubtful"
    )


def _read(path: Path, kind: str) -> Iterator[dict[str, Any]]:
    """Yield fields of `ListedRun` file by file, so that a damaged file costs only its own.

    The further field ``names`` is that of `_Entry`.
    """
    if kind == COMPARE:
        comparison = read_json(path, RUN_DOCUMENT, dict[str, Any])
        names = msgspec.convert([comparison["base"], comparison["new"]], list[str])
        label = f"{names[0]} (BASE) vs. {names[1]} (NEW)"
        yield {"sentence": comparison["sentence"], "label": label, "names": names}
        return
    if kind in JOINED:
        text = read_bytes(path.with_name("summary.md"), RUN_DOCUMENT).decode()
        yield {"sentence": sentence_of(text.replace("\r\n", "\n"))}
        with suppress(*_DAMAGED):  # they only give the date
            joined = read_json(path, RUN_DOCUMENT, dict[str, Any])
            yield {"names": msgspec.convert(joined["runs"], list[str])}
        return
    manifest = read_manifest(path.parent)
    status = manifest["status"]
    yield {
        "names": [str(manifest.get("run"))],
        "started_at": manifest["started_at"],
        "label": manifest.get("label", ""),
        "command": shell.join(manifest["command"]),
        "verdict": "unfinished" if status == "running" else status,
        "sentence": "This run has no report. Run `quorumeter report FOLDER` to write one.",
    }
    results = path.with_name("saturation.json" if kind == SATURATE else "summary.json")
    if kind == ESTIMATE:  # only a valid one is stored
        yield {"sentence": manifest["estimate"]["sentence"], "verdict": "valid"}
    elif results.exists():
        summary = migrate_summary(read_json(results, RUN_DOCUMENT, dict[str, Any]))
        yield {
            "sentence": summary["headline" if "headline" in summary else "sentence"],
            "doubt": summary.get("doubt"),
            **({} if kind in {DRILL, REHEARSAL} else _figures(summary)),  # these have one k
        }
        if summary["verdict"] == "violated":
            is_expected = status == "complete" and summary.get("is_loss_expected", False)
            yield {"verdict": "violated", "is_loss_expected": is_expected}
        elif status == "complete":
            is_decided = (
                summary.get("result") in {None, "passed"} or summary["verdict"] == "breached"
            )
            yield {"verdict": summary["verdict" if is_decided else "result"]}


def _figures(summary: dict[str, Any]) -> dict[str, Any]:
    if "goods" in summary:
        lost = [(quorum["k"], quorum["lost"]) for quorum in summary["goods"]]
        return {"unit": "lost writes", "figures": {"lost": {"": lost}}}
    if "results" in summary:
        rates = [(result["k"], result["rate"]) for result in summary["results"]]
        return {"unit": "requests/s", "figures": {"rate": {"": rates}}}
    figures: dict[str, Lines] = {name: {} for name in ("mean", "p50", "p95", "p99")}
    for configuration in summary["cells"]:
        for name, lines in figures.items():
            lines.setdefault(configuration["ack"], []).append(
                (configuration["k"], configuration["response_ms"][name])
            )
    return {"unit": "ms", "figures": figures}
