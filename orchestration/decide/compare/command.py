"""Runs ``quorumeter compare``: compares two runs, and prints what changed."""

from copy import replace
from pathlib import Path

import msgspec

from orchestration.config.request import DEFAULT_OUT
from orchestration.decide.compare import drills, rehearsals
from orchestration.decide.compare.noise import (
    CALIBRATION_FOLDER,
    FILE_NAME,
    ONLY_CALIBRATED,
    NoiseFloor,
    can_calibrate,
    noise_floor_of,
    read_noise_floor,
)
from orchestration.decide.compare.report import NAME, document
from orchestration.decide.compare.results import Comparison
from orchestration.decide.compare.results import compare as compare_runs
from orchestration.decide.conditions import of_calibration, of_sweep
from orchestration.errors import ExitCode, UsageError
from orchestration.latency.records.run import Run, UnreadableRunError, read_run
from orchestration.report.document import Document, Table, words
from orchestration.report.markup import code, literal
from orchestration.report.media import pages, print_document
from orchestration.runner.index import index_listing, url_from, url_of_report, write_index
from orchestration.runner.output import write_report
from orchestration.runner.run_types import run_type_of
from orchestration.runs.folder import DRILL, REHEARSAL, run_type_name, to_json
from orchestration.runs.truncation import TruncatedRunError
from orchestration.system.terminal import make_console, print_json, print_path, print_problem
from orchestration.text import count


def compare(
    base_dir: Path,
    new_dir: Path,
    *,
    noise_path: Path | None,
    margin_percent: float | None,
    out: Path | None,
    fails_on_regression: bool,
    is_json: bool,
) -> int:
    run_type = run_type_name(base_dir)
    if run_type in {DRILL, REHEARSAL} and run_type == run_type_name(new_dir):
        if noise_path:
            raise UsageError("--noise applies only to sweeps. For drills, use --margin.")
        _refuse_truncated(base_dir)
        _refuse_truncated(new_dir)
        compare_drills = drills.compare if run_type == DRILL else rehearsals.compare
        drill_comparison, page = compare_drills(base_dir, new_dir, margin_percent)
        content = to_json(drill_comparison)
        status = drill_comparison.exit_code
        names = drill_comparison.base, drill_comparison.new
    else:
        base, new = read(base_dir), read(new_dir)
        floor, notes = _calibration(noise_path, (base_dir, new_dir), base, new)
        comparison = compare_runs(base, new, floor, margin_percent=margin_percent, notes=notes)
        page = document(comparison, base, new)
        content, status = comparison_json(comparison), exit_code(comparison)
        names = comparison.base, comparison.new
    if out is not None:
        runs = _runs_table(names, (base_dir, new_dir), out)
        _publish(replace(page, blocks=[*page.blocks, runs]), content, out)
    if not fails_on_regression:
        status = ExitCode.OK
    if is_json:
        print_json(content.decode())
        if status is not ExitCode.OK:
            print_problem(page.sentence)
    else:
        print_document(make_console(), page)
    if out is not None:
        print_path("Report", out / f"{NAME}.html")
    return status


def _refuse_truncated(run_dir: Path) -> None:
    run_type = run_type_of(run_dir)
    if truncated := run_type.truncated(run_type.read(run_dir)):
        raise TruncatedRunError(run_dir, truncated)


def exit_code(comparison: Comparison) -> ExitCode:
    """Return 0 only if nothing got worse or looks much worse, and all of BASE was compared."""
    if comparison.has_regression:
        return ExitCode.BREACHED
    if comparison.has_uncompared_metrics or comparison.unconfirmed_increases:
        return ExitCode.UNKNOWN
    return ExitCode.OK


def read(run_dir: Path) -> Run:
    """Read the run in a folder, and reject run types that cannot be compared."""
    if why := run_type_of(run_dir).why_incomparable:
        raise UsageError(f"{run_dir} is {why}.")
    run = read_run(run_dir)
    if run.truncated:
        raise TruncatedRunError(run_dir, run.truncated)
    return run


def _calibration(
    named: Path | None, folders: tuple[Path, Path], base: Run, new: Run
) -> tuple[NoiseFloor | None, list[str]]:
    """The noise floor of the machine of both runs, with notes for the reader."""
    if not (can_calibrate(base) and can_calibrate(new)):
        return None, [f"{code(named)} is not used, because {ONLY_CALIBRATED}."] if named else []
    path = named or _find_noise_floor(folders)
    if path is None:
        return None, []
    try:
        floor = _recompute_if_bound(read_noise_floor(path), path)
    except UnreadableRunError as error:
        problem = f"{error}."
    else:
        if all(floor.is_of(run.manifest.machine) for run in (base, new)):
            return floor, [_describe_floor(floor, path, new)]
        problem = (
            f"Cannot use {path}: it was not measured on the machine of both runs. Run "
            "quorumeter calibrate on that machine."
        )
    if named is not None:
        raise UsageError(problem)
    return None, [literal(problem)]


def _recompute_if_bound(floor: NoiseFloor, path: Path) -> NoiseFloor:
    """Return a noise floor that is only an upper bound recomputed from its runs, if they exist."""
    if not floor.is_upper_bound:
        return floor
    try:
        runs = [read_run(path.parent / CALIBRATION_FOLDER / name) for name in floor.runs]
    except UnreadableRunError:
        return floor
    if any(run.truncated for run in runs):
        return floor
    recomputed = noise_floor_of(runs, floor.seed)
    return replace(recomputed, created_at=floor.created_at, machine=floor.machine)


def _find_noise_floor(folders: tuple[Path, Path]) -> Path | None:
    """The noise floor file: in the root of NEW, else of BASE, else in the default folder."""
    roots = [root for folder in reversed(folders) for root in folder.resolve().parents[:2]]
    paths = [root / FILE_NAME for root in (*roots, DEFAULT_OUT)]
    return next((path for path in paths if path.is_file()), None)


def _describe_floor(floor: NoiseFloor, path: Path, new: Run) -> str:
    runs = f"{count(len(floor.runs), 'run')} on {floor.created_at[:10]}"
    sentences = [f"The noise floor comes from {code(path)}, measured in {runs}."]
    if floor.is_upper_bound:
        sentences.append(
            "It may be too high, because an earlier version computed it and its runs are missing."
        )
    # Nothing may differ, because a noise floor also depends on the trials and on k.
    if differences := of_calibration(floor.conditions).differences(of_sweep(new), free=()):
        phrases = (each.describe("in the calibration", "in NEW") for each in differences)
        sentences.append(f"The calibration used different settings ({'; '.join(phrases)}).")
    return " ".join(sentences)


# --------------------------------------------------------------------------------------------------
# Writes a comparison: ``comparison.json``, ``.html``, ``.md``, and the charts as PNG and SVG.


def comparison_json(comparison: Comparison) -> bytes:
    """Return the file's content, which also has each verdict as ``finding``."""
    content = msgspec.to_builtins(comparison)
    for configuration in content["cells"]:
        for metric in configuration["figures"].values():
            metric["finding"] = metric["verdict"]
    return to_json(content)


def _runs_table(names: tuple[str, str], folders: tuple[Path, Path], out: Path) -> Table:
    links = [url_of_report(folder, out) for folder in folders]
    columns = [words("run", ["BASE", "NEW"]), words("report", [*map(literal, names)], links=links)]
    return Table(heading="Runs", columns=columns, look="words")


def _publish(page: Document, json_content: bytes, folder: Path) -> None:
    """Write the comparison, and add it to the list of runs if its folder is within that."""
    index = index_listing(folder)
    if index is None:
        write_comparison(page, json_content, folder)
        return
    write_comparison(replace(page, index_url=url_from(folder, index)), json_content, folder)
    write_index(index.parent)


def write_comparison(page: Document, json_content: bytes, folder: Path) -> None:
    files = pages(page) | {f"{NAME}.json": json_content}
    # The folder may be that of a run, whose own pages have to stay.
    del files["summary.md"]
    write_report(folder, {name.replace("report", NAME): content for name, content in files.items()})
