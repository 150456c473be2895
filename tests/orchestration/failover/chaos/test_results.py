"""The verdict and the counts that follow from the faults of a chaos run."""

import msgspec
import pytest

from orchestration.failover.chaos.results import _reworded, failovers_with_loss, summarise
from orchestration.histories.sessions import behind
from tests.orchestration.decide.advise.local_runs import losses
from tests.orchestration.failover.chaos.simulated import cluster, lost_leader, run_of
from tests.orchestration.histories.small import did


@pytest.mark.parametrize("missing", ["in_flight", "recent"])
@pytest.mark.parametrize(("idle", "verdict"), [(2, "valid"), (3, "unknown")])
def test_half_of_the_faults_must_meet_writes(missing, idle, verdict):
    rounds = [lost_leader(number, **{missing: int(number < 2)}) for number in range(2 + idle)]
    (outcome,) = summarise(run_of(rounds)).outcomes
    assert (outcome.verdict, outcome.faults, outcome.idle) == (verdict, 2, idle)


def test_headline_names_every_quorum_with_the_same_finding():
    assert "1, 2 or 3 followers (k=1-3)" in losses(10).sentence


def test_loss_in_every_failover_is_not_a_lower_bound():
    run = run_of([lost_leader(lost=["once-a"])], cluster(lost_unseen=["once-b"]))
    assert failovers_with_loss(summarise(run).outcomes[0]) == "1 of 1"


def test_stored_violation_of_a_session_names_the_stale_read():
    write, read = did("write", 2, 0, 1), did("read", 1, 2, 3)
    stored = cluster(model="session", witness=msgspec.to_builtins([write, read]))
    assert _reworded(stored).reason == behind(read, write).sentence
