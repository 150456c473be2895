"""`nox -s example`: measures reports/example anew, and writes its figures into the pages.

That takes half an hour on a machine that does nothing else. ``--draw`` draws the reports anew from
the figures that are there, as after a change of their looks.
"""

import argparse
import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import patch

import msgspec

from orchestration.experiments.advise import report
from orchestration.experiments.advise.results import Advice
from orchestration.experiments.saturate.results import sustained_in_words
from orchestration.experiments.sweep.report import document
from orchestration.experiments.sweep.results import summarise
from orchestration.report.media import print_document
from orchestration.runs.records import read_run
from orchestration.system.terminal import make_console
from orchestration.text import ABSENT
from tests.docs.pages import ROOT

EXAMPLE = ROOT / "reports" / "example"
README = ROOT / "README.md"
REPORTS = ROOT / "docs" / "reports.md"
# A region with three zones, and a follower far away; the leader stands in zone a.
ALL = ("--seed=7", "--delay=a=0.5:1,b=2:3,c=2:3,far=30:35")
# Each run with its folder in the example, and what it is called with.
RUNS = {
    "sweep": (".", *ALL, "--rate=100", "--duration=10"),
    "saturate": ("saturate", *ALL, "--k=0-2", "--slo=p99 < 20ms"),
    "chaos": ("chaos", *ALL, "--k=0-2", "--kills=60", "--faults=crash,isolate,zone"),
}
KEPT = {".csv", ".html", ".json", ".jsonl", ".md", ".png"}
# No report is drawn from these.
LEFT_OUT = {"cells.jsonl", "set_aside.jsonl", "perf_summary.json", "index.html"}
BEGIN, END = "<!-- written by nox -s example -->", "<!-- to here -->"


def quorumeter(*arguments, here=ROOT):
    """Run the tool; k=0 loses writes, so that its exit code is no verdict on the example."""
    command = [sys.executable, "-m", "orchestration", *map(str, arguments)]
    subprocess.run(command, cwd=here, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=False)


def measure(scratch, further):
    """Run each command as the reader of its report would: without the path of any folder."""
    for command, (folder, *options) in RUNS.items():
        quorumeter(command, *options, *further, here=scratch)
        keep(scratch / "reports" / "latest", EXAMPLE / folder)


def keep(run, folder):
    """Take over the files of a run."""
    folder.mkdir(exist_ok=True)
    for path in run.iterdir():
        if path.suffix in KEPT and path.is_file():
            shutil.copyfile(path, folder / path.name)


def draw():
    """Write all reports from the figures in the example, and the pages' parts of them."""
    folders = [(EXAMPLE / folder).relative_to(ROOT) for folder, *_ in RUNS.values()]
    for folder in folders:
        quorumeter("report", folder)
    quorumeter("advise", *folders, "--out", EXAMPLE.relative_to(ROOT))
    for path in EXAMPLE.rglob("*.*"):
        if path.suffix not in KEPT or path.name in LEFT_OUT:
            path.unlink()
    for page, with_part in PARTS.items():
        page.write_text(with_part(page.read_text("utf-8")), "utf-8")


def figures():
    """What the README shows of the example: a row per k, the advice, and the chart."""
    advice = json.loads((EXAMPLE / "advice" / "advice.json").read_text("utf-8"))
    summary = json.loads((EXAMPLE / "summary.json").read_text("utf-8"))
    (main,) = (cell for cell in summary["cells"] if summary["title"].startswith(f"k={cell['k']} "))
    (zones,) = advice["zones"].values()
    leader, *others = zones.values()
    objective = next(one["sustained"]["objective"] for one in advice["options"] if one["sustained"])
    heads = [
        "Write quorum k",
        "Waits for zone",
        "p50 latency",
        "p99 latency",
        "Failovers with data loss",
        "Forced promotions",
        f"Max writes/s ({objective})",
    ]
    rows = []
    for one in advice["options"]:
        times_ms, goods, sustained = one["price"]["response_ms"], one["goods"], one["sustained"]
        zone = others[one["k"] - 1] if one["k"] else ""
        rows.append(
            [
                str(one["k"]),
                zone or "none",
                *(
                    f"{times_ms[name]:.1f} ms" if times_ms[name] else ABSENT
                    for name in ("p50", "p99")
                ),
                f"{goods['losing']} of {goods['faults']}" if goods else "not tested",
                f"{goods['forced']} of {goods['faults']}" if goods else "not tested",
                sustained_in_words(sustained["found"], sustained["rate"])
                if sustained
                else "not tested",
            ]
        )
    table = "\n".join(f"| {' | '.join(row)} |" for row in [heads, ["--:"] * len(heads), *rows])
    chosen = report.sentence(msgspec.convert(advice, Advice))
    layout = f"One leader in zone {leader}, and followers in zones {', '.join(others)}:"
    return f"""{layout}

{table}

*{chosen} [The whole memo](reports/example/advice/report.md).*

![Response time of writes against the write quorum k](reports/example/quorum_vs_latency.png)

*{summary["title"]}; the links account for {main["theory_ms"]["mean"]:.1f} ms of that.
Dots are trials, dashed lines the theory. [The report](reports/example/report.md).*"""


def with_figures(page):
    before, _, rest = page.partition(BEGIN)
    _, found, after = rest.partition(END)
    assert found, f"README.md has no {BEGIN} and {END}"
    return f"{before}{BEGIN}\n\n{figures()}\n\n{END}{after}"


def printed():
    """What the sweep has printed."""
    run = read_run(EXAMPLE)
    with patch.dict(os.environ, COLUMNS="80"), redirect_stdout(io.StringIO()) as output:
        print_document(make_console(), document(run, summarise(run)))
    return "\n".join(map(str.rstrip, output.getvalue().splitlines())).strip("\n")


def with_sample(page):
    before, found, rest = page.partition("```text\n")
    assert found, "docs/reports.md has no block of text"
    return f"{before}{found}{printed()}\n```{rest.partition('```')[2]}"


PARTS = {README: with_figures, REPORTS: with_sample}


def main():
    parser = argparse.ArgumentParser(prog="nox -s example --", description=__doc__)
    parser.add_argument("--draw", action="store_true", help="measure nothing")
    options, further = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as scratch:
        if not options.draw:
            measure(Path(scratch), further)
    draw()


if __name__ == "__main__":
    main()
