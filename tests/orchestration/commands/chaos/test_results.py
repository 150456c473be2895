"""The verdict and the counts that follow from the faults of a chaos run."""

import pytest

from orchestration.commands.chaos.results import summarise
from tests.orchestration.commands.advise.test_advise import losses
from tests.orchestration.commands.chaos.test_chaos import lost_leader, run_of


@pytest.mark.parametrize("missing", ["in_flight", "recent"])
@pytest.mark.parametrize(("idle", "verdict"), [(2, "valid"), (3, "unknown")])
def test_half_of_the_faults_must_meet_writes(missing, idle, verdict):
    rounds = [lost_leader(number, **{missing: int(number < 2)}) for number in range(2 + idle)]
    (outcome,) = summarise(run_of(rounds)).outcomes
    assert (outcome.verdict, outcome.faults, outcome.idle) == (verdict, 2, idle)


def test_headline_names_every_quorum_with_the_same_finding():
    assert "1, 2 or 3 followers (k=1-3)" in losses(10).sentence
