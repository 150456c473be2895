"""Applies random mutations in a scratch copy of the tree, and checks which the tests detect.

The mutations in ``mutants`` cover guarantees that someone thought of. Random ones estimate how well
everything else is tested. Each changes one site in one file. The tests that execute its line or
file run first, followed by some tests on real processes if none fails. A surviving mutant either
needs a test or has no observable effect.
"""

import re
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import coverage
from rich.table import Table

from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.campaigns.line_contexts import TEST_VARIABLE
from tests.campaigns.mutant_sites import Site, sites_of
from tests.campaigns.scratch_trees import (
    GREEN,
    broken,
    make_trees,
    run_python,
    run_tests,
    try_each,
)

PACKAGES = ("kv_app", "orchestration")
MUTATIONS, SHORT_MUTATIONS = 70, 8
# A fraction of the mutants that change behavior.
LEAST_NOTICED = 0.95
# The tests whose lines are noted: two groups beside each other, then those on real clusters.
SUITES = (
    ("tests/kv_app", "tests/simulation"),
    ("tests/orchestration", "tests/docs", "tests/campaigns"),
)
CLUSTER_SUITE = "tests/cluster"
NOTING_TIMEOUT_S = 1_800.0
# Each process leaves a file of its own, with the lines of the test that has started it.
COVERAGE_SETTINGS = """[run]
include = {files}
concurrency = thread
parallel = true
data_file = {data_file}
context = ${{{variable}-}}
"""
# A line that every test executes is noticed by some of them, or by none.
MAX_TESTS = 400
TESTS_TIMEOUT_S = 300.0
# Tests on real clusters take seconds each, and disturb each other's timing.
MAX_CLUSTER_TESTS = 12
CLUSTER_TESTS_TIMEOUT_S = 300.0
HANGS = "they hang"
ONE_CLUSTER_AT_A_TIME = threading.Lock()
SHOWN_CHARACTERS = 60
# What coverage calls all that runs in no test: lines outside of functions, mostly.
AT_IMPORT = ""

Lines = dict[int, set[str]]


@dataclass(frozen=True, slots=True)
class Mutant:
    """A place of a file, and the tests that may notice: those of this process go first."""

    path: str
    site: Site
    tests: tuple[str, ...]
    cluster_tests: tuple[str, ...]

    def __str__(self) -> str:
        old, new = (_short(text) for text in (self.site.old, self.site.new))
        return f"{self.path}:{self.site.line} {self.site.kind}: {old} -> {new}"


def campaign(stage: Stage) -> str:
    """Draws mutations, tries them, and lists those that nobody notices."""
    trees = make_trees(stage, stage.options.workers)
    stage.say("  notes which test executes which line")
    executed = note_lines(stage, trees[0])
    count = SHORT_MUTATIONS if stage.options.short else stage.options.mutations
    chosen = draw(stage, trees[0], executed, count)
    noticed: Counter[str] = Counter()
    survivors: list[str] = []
    tried: Counter[str] = Counter()
    attempt = partial(try_mutant, seed=stage.options.seed)
    for mutant, fate in zip(chosen, try_each(trees, chosen, attempt), strict=True):
        tried[mutant.site.kind] += 1
        noticed[mutant.site.kind] += fate != "survived"
        if fate == "survived":
            survivors.append(f"{mutant} ({len(mutant.tests)} tests)")
        stage.console.print(f"  {fate}: {mutant}", markup=False, highlight=False)
    table = Table("kind", "noticed", "of")
    for kind, number in sorted(tried.items()):
        table.add_row(kind, str(noticed[kind]), str(number))
    stage.console.print(table)
    share = 1 - len(survivors) / len(chosen)
    if share < LEAST_NOTICED:
        raise Violation(
            f"{share:.0%} of {len(chosen)} mutations are noticed; each of the others wants a test, "
            "or changes nothing.",
            survivors,
        )
    return "\n  ".join([f"{share:.0%} of {len(chosen)} mutations noticed.", *survivors])


def note_lines(stage: Stage, tree: Path) -> dict[str, Lines]:
    """Runs the suites once, and returns the tests that execute each line of each file.

    A test on a real cluster is omitted if it is too slow under coverage.

    Raises:
        Violation: Other tests fail, so a failure under mutation would prove nothing.
    """
    settings, data = stage.folder / "coverage.ini", stage.room("lines")
    files = ", ".join(str(path.resolve()) for path in files_to_mutate(stage, tree))
    text = COVERAGE_SETTINGS.format(files=files, data_file=data / "lines", variable=TEST_VARIABLE)
    settings.write_text(text, encoding="utf-8")

    def run(suite: Sequence[str]) -> subprocess.CompletedProcess[str]:
        cache = f"cache_dir={stage.folder / suite[0].replace('/', '-')}"
        plugin = ["-p", "tests.campaigns.line_contexts", "-o", cache, "-m", "not alone"]
        command = ["-m", "pytest", "-q", *plugin, *suite]
        variables = {"COVERAGE_PROCESS_START": str(settings)}
        return run_python(tree, command, NOTING_TIMEOUT_S, variables)

    selected = [(path, "--suite=default") for path in stage.options.tests]
    with ThreadPoolExecutor(stage.options.workers) as pool:
        for process in pool.map(run, selected or SUITES):
            if process.returncode != GREEN:
                raise Violation(
                    "The tests are not green without a mutation.", process.stdout.splitlines()[-30:]
                )
    output = "" if selected else run([CLUSTER_SUITE]).stdout
    red = set(re.findall(r"^(?:FAILED|ERROR) (.+?)(?: - .*)?$", output, re.MULTILINE))
    if red:
        stage.say(f"  too slow with their lines noted: {', '.join(sorted(red))}")
    return _lines_in(data, tree, red)


def _lines_in(folder: Path, tree: Path, without: AbstractSet[str]) -> dict[str, Lines]:
    """All processes' lines together."""
    executed: dict[str, Lines] = {}
    for path in folder.iterdir():
        data = coverage.CoverageData(str(path))
        try:
            data.read()
        except coverage.CoverageException:  # half a file, of a process that was killed
            continue
        for file in data.measured_files():
            lines = executed.setdefault(Path(file).relative_to(tree.resolve()).as_posix(), {})
            for line, tests in data.contexts_by_lineno(file).items():
                lines.setdefault(line, set()).update({*tests} - without)
    return executed


def files_to_mutate(stage: Stage, tree: Path) -> list[Path]:
    files = [
        path
        for package in PACKAGES
        for path in sorted((tree / package).rglob("*.py"))
        if any(text in path.relative_to(tree).as_posix() for text in stage.options.only)
    ]
    if not files:
        raise Violation("No source file matches --only.")
    return files


def draw(stage: Stage, tree: Path, executed: Mapping[str, Lines], count: int) -> list[Mutant]:
    """Draws places, each as likely as any other, and their tests."""
    places = [
        (path.relative_to(tree).as_posix(), site)
        for path in files_to_mutate(stage, tree)
        for site in sites_of(path.read_text(encoding="utf-8"))
    ]
    if not places:
        raise Violation("The files that match --only have nothing to mutate.")
    stage.say(f"  {len(places):,} places, of which {count} are drawn")
    chosen = stage.random.sample(places, min(count, len(places)))
    return [mutant_at(stage, tree, path, site, executed.get(path, {})) for path, site in chosen]


def mutant_at(stage: Stage, tree: Path, path: str, site: Site, executed: Lines) -> Mutant:
    """A place with the tests that execute its line, or its file; else what its name suggests."""
    here = executed.get(site.line, set())
    if not here or AT_IMPORT in here:  # whoever uses the file
        here = set().union(*executed.values())
    own = {test for test in here if test != AT_IMPORT and not is_cluster_test(test)}
    named = {
        test_file.relative_to(tree).as_posix()
        for test_file in (tree / "tests").rglob(f"test_{Path(path).stem}*.py")
        if not is_cluster_test(test_file.relative_to(tree).as_posix())
    }
    clusters = {test for test in here if is_cluster_test(test)}
    return Mutant(
        path,
        site,
        some_of(stage, own or named, MAX_TESTS, path),
        some_of(stage, clusters, MAX_CLUSTER_TESTS, path),
    )


def is_cluster_test(test: str) -> bool:
    """Returns whether a test runs on a real cluster."""
    return test.startswith(CLUSTER_SUITE)


def some_of(stage: Stage, tests: AbstractSet[str], at_most: int, path: str) -> tuple[str, ...]:
    """Returns a limited number of tests, preferring those named after the file."""
    drawn = stage.random.sample(sorted(tests), len(tests))
    drawn.sort(key=lambda test: f"/test_{Path(path).stem}" not in test)
    return tuple(sorted(drawn[:at_most]))


def try_mutant(tree: Path, mutant: Mutant, seed: int) -> str:
    """Applies a mutant, runs its tests, reverts it, and describes the outcome."""
    start_s = time.monotonic()
    by = _noticed(tree, mutant, mutant.tests, seed, TESTS_TIMEOUT_S)
    if by is None:
        with ONE_CLUSTER_AT_A_TIME:
            by = _noticed(tree, mutant, mutant.cluster_tests, seed, CLUSTER_TESTS_TIMEOUT_S)
    took_s = time.monotonic() - start_s
    return "survived" if by is None else f"noticed in {took_s:.0f} s: {_short(by)}"


def _noticed(
    tree: Path, mutant: Mutant, tests: Sequence[str], seed: int, timeout_s: float
) -> str | None:
    """The test that notices; None if none does, or if it is red or too slow in any case."""
    if not tests:
        return None
    with broken(tree / mutant.path, mutant.site.apply):
        by = _first_failure(tree, tests, seed, timeout_s)
    depends_on_time = by == HANGS or (by is not None and is_cluster_test(by))
    if depends_on_time and _first_failure(tree, tests, seed, timeout_s):
        return None
    return by


def _first_failure(tree: Path, tests: Sequence[str], seed: int, timeout_s: float) -> str | None:
    """Returns the failing test, a timeout or a collection error, or None if all tests pass."""
    chosen = tree / "chosen-tests.txt"
    chosen.write_text("\n".join(tests) + "\n", encoding="utf-8")
    process = run_tests(tree, [f"@{chosen}"], seed, timeout_s)
    if process is None:
        return HANGS
    if process.returncode == GREEN:
        return None
    failure = re.search(r"^(?:FAILED|ERROR) (\S+)", process.stdout, re.MULTILINE)
    return failure[1] if failure else "it cannot be collected"


def _short(text: str) -> str:
    one_line = " ".join(text.split())
    return one_line if len(one_line) <= SHOWN_CHARACTERS else f"{one_line[:SHOWN_CHARACTERS]}…"


def main() -> None:
    """Runs the campaign."""
    parser = parser_of("random_mutants", __doc__ or "")
    parser.add_argument("--mutations", type=int, default=MUTATIONS, help="how many are drawn")
    parser.add_argument(
        "--only", nargs="+", default=[""], help="only files whose path contains one of these texts"
    )
    parser.add_argument(
        "--tests", nargs="+", default=[], help="run only the default suite's tests in these paths"
    )
    parser.add_argument("--workers", type=int, default=2, help="scratch copies used at a time")
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
