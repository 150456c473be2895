"""Which latency model, if any, applies to a measurement."""

import msgspec
import pytest

from orchestration.analysis.links import Link, same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.latency.results.blocks import acknowledgment
from orchestration.latency.results.validity import model_of
from orchestration.latency.sweep.results import summarise
from tests.orchestration.report import simulated


def modelled(make_run, **changes):
    """Return the model of a trial at k=3 of 5, with these fields."""
    (row,) = make_run([simulated.trial(3) | changes]).rows
    return model_of(row)


def test_writes_over_independent_links_have_the_order_statistic(make_run):
    """Whatever sends them, and however they are spaced."""
    for changes in ({}, {"workload": "mixed"}, {"arrivals": "poisson"}, {"rate": None}):
        assert modelled(make_run, **changes) == QuorumWait(same_links(5, (0.0, 100.0)), 3)


def test_evenly_spaced_writes_over_fifo_links_have_their_own_model(make_run):
    """At 100/s they are 10 ms apart; a report shows what it expects of them."""
    fifo = {"delay_model": "fifo"}
    wait = modelled(make_run, **fifo)
    assert wait == QuorumWait(same_links(5, (0.0, 100.0)), 3, 10.0)
    assert isinstance(wait, QuorumWait)
    (cell,) = summarise(make_run([simulated.trial(3) | fifo])).configurations
    assert cell.theory_ms.mean == pytest.approx(wait.mean_ms)
    assert (cell.theory_ms.mean or 0) > QuorumWait(same_links(5, (0.0, 100.0)), 3).mean_ms


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"delay_model": "fifo", "arrivals": "poisson"}, "fifo link"),
        ({"delay_model": "fifo", "workload": "mixed"}, "fifo link"),
        ({"delay_model": "fifo", "warmup_s": 0.05}, "fifo link"),
        ({"delay_model": "fifo", "rate": None, "users": 3}, "fifo link"),
        ({"delay_model": "fifo", "processes": 2}, "fifo link"),
        ({"delay_ms": None}, "not known"),
        ({"operation": "read"}, "reads do not wait"),
    ],
)
def test_missing_model_has_a_reason(make_run, changes, reason):
    """The report shows the reason in place of a prediction."""
    assert reason in str(modelled(make_run, **changes))
    (cell,) = summarise(make_run([simulated.trial(3) | changes])).configurations
    assert cell.theory_ms.mean is None
    assert any(reason in note for note in cell.notes)


def test_links_that_did_not_carry_the_writes_one_by_one_have_no_model(make_run):
    """Such links do not delay each write separately. At k=0, no write waits for them."""
    for chunks in (0.9, 1.1):
        reason = modelled(make_run, chunks_per_write=chunks)
        assert isinstance(reason, str)
        assert f"{chunks:.2f} messages per write" in reason
    assert modelled(make_run, chunks_per_write=1.04) == QuorumWait(same_links(5, (0.0, 100.0)), 3)
    assert isinstance(modelled(make_run, k=0, chunks_per_write=2.0), QuorumWait)


def test_writes_that_wait_for_certain_standbys_have_the_model_of_their_links(make_run):
    """With FIRST a quick third one is no help at k=2, and the report says so."""
    links = tuple(Link(((0.0, at), (1.0, 2.0 * at))) for at in (50.0, 1.0, 2.0))
    row = simulated.trial(2, n=3, engine="postgres", links=msgspec.to_builtins(links))
    for text, counted in (("FIRST", links[:2]), (" FIRST", links[:2]), ("ANY", links)):
        settings = {"settings": [f"synchronous_standbys={text}"]}
        run = make_run([row], engine="postgres", scenario=settings)
        assert model_of(run.rows[0]) == QuorumWait(counted, 2)
        _, paragraph = acknowledgment(run).paragraphs
        assert ("waits for the first k standbys" in paragraph) == (counted != links)
