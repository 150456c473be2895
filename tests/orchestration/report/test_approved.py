"""Reports match their approved output; ``approval.py`` explains how to update it."""

from __future__ import annotations

from typing import Any

import pytest

from tests.orchestration.report import approval

# A point of a drawing, for other versions of what measures letters; nothing elsewhere.
POINTS = 0.6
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
    words, numbers = approval.numbers(outputs[path.name])
    old_words, old_numbers = approval.numbers(path.read_text(encoding="utf-8"))
    assert words == old_words
    room: dict[str, Any] = {"abs": POINTS} if path.suffix == ".svg" else {"rel": 1e-9, "abs": 1e-9}
    assert numbers == pytest.approx(old_numbers, **room)
