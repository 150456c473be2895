"""How well the audit estimates the effect of CPU contention on response times."""

import random
from copy import replace

import pytest

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from orchestration.latency.records.run import MachineUse
from orchestration.latency.trials.audit import FOREIGN_SHARE, audit, core_wait_share
from tests.orchestration.latency.trials.audited import GOOD
from tests.orchestration.latency.trials.crowded_cores import Load, simulate


def evidence(load, truth):
    """What the audit would know of a trial with this load."""
    wait_us = (
        QuorumWait(same_links(load.followers, load.delay_us), load.k).mean_ms if load.k else 0.0
    )
    return replace(
        GOOD,
        k=load.k,
        usually_open=truth.usually_open,
        link_wait_ms=wait_us / 1_000,
        service_ms=replace(GOOD.service_ms, mean=truth.service_us / 1_000),
        machine=MachineUse(
            leader_wait=truth.leader_wait,
            followers_wait=truth.followers_wait,
            leader_run=truth.leader_run,
            followers_run=truth.followers_run,
            leader_turns=truth.leader_turns,
            followers_turns=truth.followers_turns,
        ),
    )


@pytest.mark.parametrize(
    ("load", "stamp"),
    [
        # A sweep as it is by default, alone and beside a program that takes a core.
        (Load(k=0, delay_us=(0, 100_000), rate_per_s=350), "ok"),
        (Load(k=3, delay_us=(0, 100_000), rate_per_s=350), "ok"),
        (Load(k=3, delay_us=(0, 100_000), rate_per_s=350, hogs=1), "ok"),
        # Twenty clients back to back over quick links.
        (Load(k=1, delay_us=(100, 1_000), clients=20), "machine-bound"),
        (Load(k=5, delay_us=(100, 1_000), clients=20), "machine-bound"),
    ],
)
def test_six_nodes_on_two_cores_are_judged_by_their_load(load, stamp):
    """Long link delays hide what little they wait; clients back to back fill the machine."""
    assert audit(evidence(load, simulate(load, seed=1)))[0] == stamp


@pytest.mark.extended
def test_cpu_contention_is_nearly_always_estimated_correctly():
    """Whether it is more than a fifth of the service time, for loads of all kinds.

    Where the audit is wrong, the truth is near that limit.
    """
    rng = random.Random(5)
    wrong = []
    for seed in range(100):
        followers, least_us = rng.choice([1, 2, 5]), rng.choice([0, 100, 1_000])
        is_open = rng.random() < 0.5
        load = Load(
            k=rng.randint(0, followers),
            followers=followers,
            delay_us=(least_us, least_us + 10 ** rng.uniform(0, 5)),
            rate_per_s=10 ** rng.uniform(2, 3.6) if is_open else 0.0,
            clients=0 if is_open else rng.choice([1, 3, 10, 30]),
            hogs=rng.choice([0, 0, 1, 2, 4]),
            requests=300,
        )
        truth = simulate(load, seed)
        share = core_wait_share(evidence(load, truth))
        assert share is not None
        if (share > FOREIGN_SHARE) != (truth.waiting > FOREIGN_SHARE):
            wrong.append(truth.waiting)
    assert len(wrong) <= 5, wrong
    assert all(0.1 < waiting < 0.3 for waiting in wrong)
