"""Cores for the nodes, and others for the generator."""

import psutil
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.errors import UsageError
from orchestration.system import cores as system
from orchestration.system.cores import Cores, divide_cores


@given(st.sets(st.integers(0, 127), min_size=2, max_size=20), st.integers(1, 30))
def test_cores_are_divided_without_overlap(available, processes):
    """Each load process has its own core as long as the nodes keep one."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(psutil.Process, "cpu_affinity", lambda _: sorted(available), raising=False)
        patch.setattr(system, "SIBLINGS", "")
        cores = divide_cores(processes)
    assert sorted(cores.store + cores.generator) == sorted(available)
    assert len(cores.generator) == min(processes, len(available) - 1)


@pytest.mark.parametrize(
    ("available", "processes", "expected"),
    [
        (range(8), 1, Cores((0, 4, 1, 5, 2, 6), (3, 7))),
        (range(8), 2, Cores((0, 4, 1, 5), (2, 6, 3, 7))),
        ((0, 3, 7), 9, Cores((0,), (3, 7))),
        ((3, 7), 1, Cores((3,), (7,))),
    ],
)
def test_threads_of_one_core_stay_on_one_side(
    tmp_path, monkeypatch, available, processes, expected
):
    """They slow each other down. Only those of a single core have to be divided."""
    for number in range(8):
        (tmp_path / str(number)).write_text(f"{number % 4},{number % 4 + 4}\n")
    monkeypatch.setattr(system, "SIBLINGS", f"{tmp_path}/{{}}")
    monkeypatch.setattr(psutil.Process, "cpu_affinity", lambda _: [*available], raising=False)
    assert divide_cores(processes) == expected


def test_one_core_cannot_be_divided(monkeypatch):
    """The sentence says what to do."""
    monkeypatch.setattr(psutil.Process, "cpu_affinity", lambda _: [0], raising=False)
    with pytest.raises(UsageError, match="Omit --pin"):
        divide_cores(1)


def test_a_system_that_cannot_pin_says_so(monkeypatch):
    """MacOS has no such call."""
    monkeypatch.delattr(psutil.Process, "cpu_affinity", raising=False)
    with pytest.raises(UsageError, match="this operating system"):
        divide_cores(1)


def test_nothing_is_pinned_unless_asked_for():
    """No cores are named by default."""
    assert Cores() == Cores((), ())
