"""`nox -s example`: measures reports/example again, and writes its results into the pages.

That takes half an hour on an idle machine. ``--draw`` only rebuilds the reports and the pages from
the stored runs.
"""

import argparse
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from unittest.mock import patch

import msgspec

from orchestration.cli.main import run as run_command
from orchestration.commands.advise import report
from orchestration.commands.advise.summary import Advice
from orchestration.commands.saturate.results import sustained_in_words
from orchestration.report.media import print_document
from orchestration.runner.run_types import run_type_of
from orchestration.runs.records import read_run
from orchestration.system.terminal import make_console
from orchestration.text import series
from tests.docs.pages import ROOT

EXAMPLE = ROOT / "reports" / "example"
README = ROOT / "README.md"
SWEEPS = ROOT / "docs" / "guides" / "sweeps.md"
FAILOVERS = ROOT / "docs" / "guides" / "failovers.md"
THROUGHPUT = ROOT / "docs" / "guides" / "throughput.md"
NETWORK = ROOT / "docs" / "guides" / "network.md"
# A region with three zones, and a distant follower. The leader is in zone a.
ALL = ("--seed=7", "--delay=a=0.5:1,b=2:3,c=2:3,far=30:35")
# Each run with its folder in the example and its arguments.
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
    """Run the tool, ignoring its exit code, since k=0 is expected to lose writes."""
    command = [sys.executable, "-m", "orchestration", *map(str, arguments)]
    subprocess.run(command, cwd=here, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=False)


def measure(scratch, further):
    """Run each command as the reader of its report would: without the path of any folder."""
    for command, (folder, *options) in RUNS.items():
        quorumeter(command, *options, *further, here=scratch)
        keep(scratch / "reports" / "latest", EXAMPLE / folder)


def keep(run, folder):
    """Copy the files of a run into the example."""
    folder.mkdir(exist_ok=True)
    for path in run.iterdir():
        if path.suffix in KEPT and path.is_file():
            shutil.copyfile(path, folder / path.name)


def draw():
    """Rebuild all reports, and the generated parts of the pages, from the stored results."""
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
    """What the README shows of the example: the layout, a row per k, and the recommendation."""
    advice = json.loads((EXAMPLE / "advice" / "advice.json").read_text("utf-8"))
    (zones,) = advice["zones"].values()
    leader, *others = zones.values()
    options = advice["options"]
    objective = next(option["sustained"]["objective"] for option in options if option["sustained"])
    heads = [
        "Write quorum k",
        "Added write latency (median)",
        "Failovers with data loss",
        "Failovers that risked data loss",
        f"Max writes/s (with {objective})",
    ]
    rows = [heads, ["--:"] * len(heads), *map(row_of, options)]
    table = "\n".join(f"| {' | '.join(row)} |" for row in rows)
    links = read_run(EXAMPLE).rows[0].links
    assert [link.zone for link in links] == others
    followers = series(f"`{link.zone}` ({link.min_ms:g} to {link.max_ms:g} ms)" for link in links)
    page = report.document(msgspec.convert(advice, Advice), "")
    results = "\n".join(f"- **{result.name}:** {result.value}" for result in page.results)
    layout = (
        "The example simulates a cluster that spans four *zones*, which are groups of machines "
        f"that can fail together. The leader is in zone `{leader}`. There is one follower in each "
        f"zone, with these round-trip times to the leader: {followers}. The chart shows mean "
        "latency and the table shows median latency, which are nearly equal here."
    )
    paragraphs = (layout, RISK, f"**{page.sentence}**")
    layout, *after = (textwrap.fill(text, 130, break_on_hyphens=False) for text in paragraphs)
    return "\n\n".join([layout, table, *after, results])


RISK = (
    "A *failover* replaces a failed leader with one of its followers. It *risked data loss* if an "
    "acknowledged write could have been missing from all remaining followers. With k=1, a write "
    "can be acknowledged while it exists only in zone `a`, so every failure of that zone was a "
    "risk. The test lost nothing at k=1 only because the writes reached another zone in time."
)


def row_of(option):
    goods, sustained = option["goods"], option["sustained"]
    median_ms = option["price"]["response_ms"]["p50"]
    return [
        str(option["k"]),
        f"+{option['added_ms']:.1f} ms" if option["k"] else f"baseline: {median_ms:.1f} ms",
        f"{goods['losing']} of {goods['faults']}" if goods else "not tested",
        f"{goods['forced']} of {goods['faults']}" if goods else "not tested",
        sustained_in_words(sustained["found"], sustained["rate"]) if sustained else "not tested",
    ]


def with_figures(page):
    before, _, rest = page.partition(BEGIN)
    _, marker, after = rest.partition(END)
    assert marker, f"README.md has no {BEGIN} and {END}"
    return f"{before}{BEGIN}\n\n{figures()}\n\n{END}{after}"


def printed_by(print_output):
    with patch.dict(os.environ, COLUMNS="88"), redirect_stdout(io.StringIO()) as output:
        print_output()
    return "\n".join(map(str.rstrip, output.getvalue().splitlines())).strip("\n")


def with_output(page, output):
    before, start, rest = page.partition("```text\n")
    assert start, "the page has no block of text"
    return f"{before}{start}{output}\n```{rest.partition('```')[2]}"


def with_run(folder, page):
    run_type = run_type_of(folder)
    run = run_type.read(folder)
    page_of_run = run_type.document(run, run_type.summarise(run))
    return with_output(page, printed_by(lambda: print_document(make_console(), page_of_run)))


def with_prediction(page):
    command = re.search(r"^\$ quorumeter (predict .*)", page, re.MULTILINE)[1]
    return with_output(page, printed_by(lambda: run_command(command.split())))


PARTS = {
    README: with_figures,
    SWEEPS: partial(with_run, EXAMPLE),
    FAILOVERS: partial(with_run, EXAMPLE / "chaos"),
    THROUGHPUT: partial(with_run, EXAMPLE / "saturate"),
    NETWORK: with_prediction,
}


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
