"""Reports match their approved output; ``approval.py`` explains how to update it."""

import pytest

from tests.orchestration.report import approval

# The default suite has one run of each kind. The others are variants of these.
MAIN_RUNS = {"clean", "custom", "saturate", "advise", "compare", "chaos", "drill"}


def case_of(path):
    is_main = path.name.partition(".")[0] in MAIN_RUNS
    return pytest.param(path, id=path.name, marks=() if is_main else pytest.mark.extended)


def test_every_run_has_approved_outputs():
    assert {path.name.partition(".")[0] for path in approval.FOLDER.iterdir()} == set(approval.RUNS)


@pytest.mark.parametrize("path", [case_of(path) for path in sorted(approval.FOLDER.iterdir())])
@pytest.mark.usefixtures("posix_quoting")
def test_output_is_what_was_approved(path):
    """Text and numbers match exactly, and drawings to within half a point."""
    run = path.name.partition(".")[0]
    outputs = approval.outputs(run)
    assert set(outputs) == {approved.name for approved in approval.FOLDER.glob(f"{run}.*")}
    if diff := approval.diff(path.name, path.read_text(encoding="utf-8"), outputs[path.name]):
        command = f"python -m {approval.__name__} {run}"
        pytest.fail(f"{diff}\n\nIf this change is intended, run: {command}", pytrace=False)


@pytest.mark.parametrize(
    ("name", "actual", "changes"),
    [
        ("run.md", "mean 1.50000000001\nrequests 306", []),
        ("run.md", "mean 1.50000000001\nrequests 300", ["-requests 306", "+requests 300"]),
        ("run.md", "mean 1.5\nwrites 306", ["-requests 306", "+writes 306"]),
        ("run.md", "mean 1.5", ["-requests 306"]),
        ("run.md", "mean 1.9\nrequests 306", ["-mean 1.5", "+mean 1.9"]),
        ("run.svg", "mean 1.9\nrequests 307", ["-requests 306", "+requests 307"]),
    ],
)
def test_diff_shows_the_lines_that_changed_beyond_the_tolerance(name, actual, changes):
    lines = approval.diff(name, "mean 1.5\nrequests 306", actual).splitlines()[2:]
    assert [line for line in lines if line.startswith(("-", "+"))] == changes
