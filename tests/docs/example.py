"""`nox -s example`: measures reports/example again, and writes its results into the pages.

That takes 45 minutes on an idle machine, and requires etcd, HAProxy, PgBouncer and Chromium.
``--draw`` only rebuilds the reports and the pages from the stored runs.
"""

import argparse
import io
import os
import re
import shutil
import subprocess
import sys
import tempfile
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path, PurePosixPath
from unittest.mock import patch

import msgspec

from orchestration.cli.main import run as run_command
from orchestration.decide.advise.advice_file import AdviceFile
from orchestration.failover.chaos.results import FAULT_NAMES
from orchestration.latency.records.run import read_run
from orchestration.report.media import print_document
from orchestration.runner.run_types import run_type_of
from orchestration.runs.manifest import read_manifest
from orchestration.system.terminal import make_console
from orchestration.text import count, series
from tests.docs import application_guide
from tests.docs.pages import ROOT

EXAMPLE = ROOT / "reports" / "example"
DEFAULT_SWEEP = EXAMPLE / "default"
LAB = EXAMPLE / "lab"
README = ROOT / "README.md"
COMPARED = [Path(__file__).with_name("compared") / name for name in ("base", "new")]
GUIDES = ROOT / "docs" / "guides"
# A region with three zones, and a distant follower. The leader is in zone a.
LINKS = "--delay=a=0.5:1,b=2:3,c=2:3,far=30:35"
ALL = ("--seed=7", LINKS)
# Each run with its folder in the example and its arguments.
RUNS = {
    "sweep": (".", *ALL, "--rate=100", "--duration=10"),
    "chaos": ("chaos", *ALL, "--k=0-2", "--kills=60", "--faults=crash,isolate,zone"),
}
KEPT = {".csv", ".html", ".json", ".jsonl", ".md", ".png"}
# No report is drawn from these.
LEFT_OUT = {"perf_summary.json", "index.html"}
REQUEST_LOG = "application/requests.jsonl"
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
    quorumeter("sweep", *further, here=scratch)
    keep(scratch / "reports" / "latest", DEFAULT_SWEEP)
    quorumeter("sweep", "--workload=lab", *further, here=scratch)
    keep(scratch / "reports" / "latest", LAB)


def measure_comparison(scratch):
    """Run the first two sweeps of the guide, and keep only what `compare` reads."""
    page = (GUIDES / "comparing.md").read_text("utf-8")
    commands = re.findall(r"^\$ quorumeter (sweep [^#\n]*)", page, re.MULTILINE)
    for command, folder in zip(commands, COMPARED, strict=False):
        quorumeter(*command.split(), here=scratch)
        latest = scratch / "reports" / "latest"
        shutil.rmtree(folder)
        folder.mkdir()
        # Without one of the records that its manifest counts, a run is truncated.
        for name in ("manifest.json", *read_manifest(latest)["record_lengths"]):
            shutil.copyfile(latest / name, folder / name)


def measure_scenes(scratch):
    from tests.docs import example_scenes  # noqa: PLC0415 - the default suite has no Playwright

    latest = scratch / "reports" / "latest"
    scenes = {
        "saturate": example_scenes.saturate_pgbench,
        "shop": example_scenes.sweep_shop,
        "shop-saturate": example_scenes.saturate_shop,
        "drill": example_scenes.drill_shop,
    }
    for name, scene in scenes.items():
        scene(scratch)
        # The locustfile is recorded with its full path, which means nothing on another machine.
        manifest = latest / "manifest.json"
        text = manifest.read_text("utf-8").replace(str(scratch), ".").replace(f"{ROOT}/", "")
        manifest.write_text(text, "utf-8")
        keep(latest, EXAMPLE / name)
    shutil.copyfile(latest / REQUEST_LOG, EXAMPLE / "drill" / REQUEST_LOG)
    keep(example_scenes.estimate_pgbench(scratch), EXAMPLE / "estimate")
    application_guide.store(example_scenes.follow_application_guide(scratch))
    example_scenes.capture_live_page(scratch, LINKS)


def keep(run, folder):
    """Copy the files of a run into the example."""
    folder.mkdir(exist_ok=True)
    (folder / "set_aside.jsonl").unlink(missing_ok=True)  # only a run with repeated trials has it
    for path in run.iterdir():
        if path.suffix in KEPT and path.is_file():
            shutil.copyfile(path, folder / path.name)


def draw():
    """Rebuild all reports, and the generated parts of the pages, from the stored results."""
    folders = [(EXAMPLE / folder).relative_to(ROOT) for folder, *_ in RUNS.values()]
    for folder in (
        *folders,
        "reports/example/default",
        "reports/example/lab",
        "reports/example/saturate",
        "reports/example/estimate",
        "reports/example/shop",
        "reports/example/shop-saturate",
        "reports/example/drill",
    ):
        quorumeter("report", folder)
    quorumeter("advise", *folders, "--out", EXAMPLE.relative_to(ROOT))
    for path in EXAMPLE.rglob("*.*"):
        if path.suffix not in KEPT or path.name in LEFT_OUT:
            path.unlink()
    memo = EXAMPLE / "advice" / "report.html"  # it links to the list of runs, which is left out
    memo.write_text(re.sub(' · <a id="index".*?</a>', "", memo.read_text("utf-8")), "utf-8")
    draw_shop_chart()
    for page, with_part in PARTS.items():
        page.write_text(with_part(page.read_text("utf-8")), "utf-8")


def draw_shop_chart():
    """Draw the chart of the application's guide from the sweep on which its memo rests."""
    with application_guide.in_shop():
        (sweep,) = Path("reports/shop").resolve().iterdir()
        quorumeter("report", sweep)
        shutil.copyfile(sweep / "added_latency.png", GUIDES / "shop_latency.png")


def figures():
    """What the README says of the example's memo: the recommendation, and its evidence."""
    advice = msgspec.json.decode((EXAMPLE / "advice" / "advice.json").read_bytes(), type=AdviceFile)
    (option,) = [each for each in advice.options if each.k in advice.chosen.values()]
    assert not option.outcome.losing
    faults = series(
        count(counts.faults, FAULT_NAMES.get(fault, fault))
        for fault, counts in option.outcome.by_fault.items()
    )
    return (
        "[This example](reports/example/advice/report.md) is for the built-in store, with one "
        f"follower in the leader's zone. It recommends k={option.k},\n"
        f"at which no data was lost in {faults}."
    )


def with_figures(page):
    before, _, rest = page.partition(BEGIN)
    _, marker, after = rest.partition(END)
    assert marker, f"README.md has no {BEGIN} and {END}"
    return f"{before}{BEGIN}\n\n{figures()}\n\n{END}{after}"


def printed_by(print_output, columns=88):
    with (
        patch.dict(os.environ, COLUMNS=str(columns)),
        patch("rich.console.detect_legacy_windows", return_value=False),  # it has one column less
        redirect_stdout(io.StringIO()) as output,
    ):
        print_output()
    return "\n".join(map(str.rstrip, output.getvalue().splitlines())).strip("\n")


def with_output(page, output):
    before, start, rest = page.partition("```text\n")
    assert start, "the page has no block of text"
    return f"{before}{start}{output}\n```{rest.partition('```')[2]}"


def document_of(folder):
    run_type = run_type_of(folder)
    run = run_type.read(folder)
    return run_type.document(run, run_type.summarise(run))


def with_run(folder, page, columns=88):
    page_of_run = document_of(folder)
    return with_output(
        page, printed_by(lambda: print_document(make_console(), page_of_run), columns)
    )


def below(heading, page, with_part):
    before, line, section = page.partition(f"## {heading}\n")
    assert line, f"the page has no heading {heading!r}"
    return before + line + with_part(section)


def with_shop(page):
    manual = "orchestration.failover.rehearsal.report.manual_folder"
    with application_guide.in_shop(), patch(manual, return_value=PurePosixPath(".../docs")):
        folders = sorted(Path("reports/rehearsal").iterdir())
        for heading, folder in zip(application_guide.REHEARSALS, folders, strict=True):
            page = below(heading, page, partial(with_run, folder, columns=100))
        memo = printed_by(lambda: run_command(["advise", "--scenario", "shop.toml"]), columns=100)
    three_answers = memo.partition("\nBenefit:")[0]
    page = below("Write the memo", page, partial(with_output, output=three_answers))
    return below("Find the highest rate", page, partial(with_run, EXAMPLE / "shop-saturate"))


def with_comparison(page):
    output = printed_by(lambda: run_command(["compare", *map(str, COMPARED)]), columns=100)
    runs = " ".join(f"reports/{read_run(folder).manifest.run}" for folder in COMPARED)
    page = re.sub(r"(?<=\$ quorumeter compare ).*", runs, page, count=1)
    return with_output(page, output)


def with_prediction(page):
    command = re.search(r"^\$ quorumeter (predict .*)", page, re.MULTILINE)[1]
    return with_output(page, printed_by(lambda: run_command(command.split())))


PARTS = {
    README: with_figures,
    ROOT / "docs" / "lab.md": partial(with_run, LAB, columns=80),
    GUIDES / "sweeps.md": partial(with_run, EXAMPLE),
    GUIDES / "failovers.md": partial(with_run, EXAMPLE / "chaos"),
    GUIDES / "throughput.md": partial(with_run, EXAMPLE / "saturate"),
    GUIDES / "application.md": with_shop,
    GUIDES / "drills.md": partial(with_run, EXAMPLE / "drill"),
    GUIDES / "estimate.md": partial(with_run, EXAMPLE / "estimate", columns=100),
    GUIDES / "comparing.md": with_comparison,
    GUIDES / "network.md": with_prediction,
}


def main():
    parser = argparse.ArgumentParser(prog="nox -s example --", description=__doc__)
    parser.add_argument("--draw", action="store_true", help="measure nothing")
    options, further = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as scratch:
        if not options.draw:
            measure(Path(scratch), further)
            measure_comparison(Path(scratch))
            measure_scenes(Path(scratch))
    draw()


if __name__ == "__main__":
    main()
