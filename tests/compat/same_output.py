"""Shows how two checkouts differ in what they make of stored runs.

    python tests/compat/same_output.py OTHER_CHECKOUT FOLDER... [--keep NEW_FOLDER]

Each FOLDER is searched for runs, also in ZIP files, and is never changed. Both checkouts report
every run, with and without --strict, and advise on it, alone and with the runs around it. Each
sweep is compared with the one before it. The script compares the exit codes, the console text and
all files except charts, and exits with code 1 if anything differs.
"""

import argparse
import contextlib
import difflib
import hashlib
import io
import os
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# A stored report would hide that a checkout no longer writes one of its files.
REPORTS = ("report.*", "summary.*", "perf_summary.json", "junit.xml", "*.png", "*.svg", "*.hgrm")
NOT_RUNS = ("latest", "advice", "index.html", "trials", "*.log")
LINES_SHOWN = 8


def unpacked(sources, room):
    """Return the sources, and a folder for each ZIP file in them."""
    folders = [*sources]
    for archive in sorted(path for source in sources for path in source.rglob("*.zip")):
        folders.append(room / "unpacked" / archive.parent.name / archive.stem)
        with zipfile.ZipFile(archive) as content:
            content.extractall(folders[-1])
    return folders


def collect(sources, corpus):
    """Copy each group of runs that share their --out into a folder of the corpus, once."""
    groups = {}
    for source in sources:
        for manifest in sorted(source.rglob("manifest.json")):
            run = manifest.parent
            if "latest" not in run.parts:
                groups.setdefault(run.parents[1], []).append(run)
    seen = set()
    for number, (root, runs) in enumerate(groups.items()):
        files = sorted(path for run in runs for path in run.glob("*.json*"))
        digest = hashlib.sha256(b"".join(path.read_bytes() for path in files)).digest()
        if digest in seen:
            continue
        seen.add(digest)
        for run in runs:
            copy = corpus / f"{number:04}-{root.name}" / run.relative_to(root)
            ignored = shutil.ignore_patterns(*REPORTS, *NOT_RUNS)
            shutil.copytree(run, copy, ignore=ignored, dirs_exist_ok=True)


def run_commands(checkout):
    """Run the commands of a checkout on the corpus, which is the working directory."""
    sys.path.insert(0, checkout)
    from orchestration.cli.exit_codes import run_to_exit_code  # noqa: PLC0415 - of that checkout
    from orchestration.cli.main import run as quorumeter  # noqa: PLC0415
    from orchestration.report import media  # noqa: PLC0415
    from orchestration.runner import output  # noqa: PLC0415
    from orchestration.runner.outcome import RunOutcome  # noqa: PLC0415

    if not Path(media.__file__).is_relative_to(checkout):
        sys.exit(f"Quorumeter was imported from {media.__file__}, and not from {checkout}.")
    media.charts = lambda document: {
        f"{chart.name}.{suffix}": b'<svg viewBox="0 0 1 1"></svg>'
        for chart in document.charts
        for suffix in ("png", "svg")
    }

    def record(path, command):
        console = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
        with contextlib.redirect_stdout(console), contextlib.redirect_stderr(console):
            code = run_to_exit_code(command)
        path.write_bytes(b"exit code %d\n%b" % (code, console.buffer.getvalue()))

    def record_command(path, *words):
        sys.argv[1:] = map(str, words)
        record(path, lambda: quorumeter(sys.argv[1:]))

    strict = output.OutputOptions(is_strict=True)
    runs = [path.parent for path in sorted(Path().glob("*/*/*/manifest.json"))]
    previous = None
    for run in runs:
        record(
            run / "strict.txt",
            lambda run=run: output.report_run(run, RunOutcome("complete"), strict),
        )
        record_command(run / "report.txt", "report", run)
        record_command(run / "advise.txt", "advise", run, "--out", run / "alone")
        limit = ("--require", "mean<1s", "--out", run / "limited")
        record_command(run / "advise-limit.txt", "advise", run, *limit)
        if (run / "perf_summary.json").exists():
            gate = ("compare", previous or run, run, "--fail-on-regression")
            record_command(run / "compare.txt", *gate)
            previous = run
    for root in sorted(Path().iterdir()):
        record_command(root / "advise.txt", "advise", root)


def outputs_of(checkout, room, name):
    """Return a folder with what a checkout writes. Reports name paths, so both use the same one."""
    work = shutil.copytree(room / "corpus", room / "work")
    variables = {"COLUMNS": "100", "PYTHONHASHSEED": "0", "QUORUMETER_STATE_DIR": str(room)}
    command = [sys.executable, Path(__file__).resolve(), "--as", checkout.resolve()]
    subprocess.run(command, cwd=work, env=os.environ | variables, check=True)
    return work.rename(room / name)


def differences(old, new):
    """Yield a description of each file in which two folders differ."""
    names = {path.relative_to(folder) for folder in (old, new) for path in folder.rglob("*.*")}
    for name in sorted(names):
        if name.name == "index.html" or (old / name).is_dir():  # it has the times of files
            continue
        before, after = (
            path.read_bytes() if path.exists() else b"" for path in (old / name, new / name)
        )
        if before == after:
            continue
        lines = [f"{name} differs."]
        if name.suffix == ".txt":
            texts = (text.decode().splitlines() for text in (before, after))
            lines += [*difflib.unified_diff(*texts, lineterm="", n=0)][3 : 3 + LINES_SHOWN]
        yield "\n    ".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("other", type=Path, metavar="OTHER_CHECKOUT")
    parser.add_argument("folders", type=Path, nargs="+", metavar="FOLDER")
    parser.add_argument("--keep", type=Path, help="a new folder, in which the outputs stay")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        room = (options.keep or Path(temporary)).resolve()
        sources = [folder.resolve() for folder in options.folders]
        collect(unpacked(sources, room), room / "corpus")
        runs = len([*room.glob("corpus/*/*/*/manifest.json")])
        if not runs:
            sys.exit("These folders have no runs.")
        old, new = outputs_of(options.other, room, "old"), outputs_of(CHECKOUT, room, "new")
        found = [*differences(old, new)]
    sys.stdout.writelines(f"{text}\n" for text in found)
    sys.stdout.write(f"{len(found)} files differ for {runs} runs.\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(run_commands(sys.argv[2]) if sys.argv[1:2] == ["--as"] else main())
