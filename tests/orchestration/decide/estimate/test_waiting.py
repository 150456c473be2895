"""Whether commits wait, decided from simulated samples of one client's sessions."""

import numpy as np
import pytest

from orchestration.decide.estimate.clients import Sessions
from orchestration.decide.estimate.waiting import Observation, commits_wait
from orchestration.engines.interface.observer import Client, Counters, SessionGroup

APP = Client("app", "shop", "", "")
SAMPLE_S = 0.02


def observed(per_s, wait_s, *, waiting_share, duration_s=20, burst=1, seed=0, exempt=()):
    """Commits arrive at random in bursts, and each causes a flush."""
    random = np.random.default_rng(seed)
    bursts_s = random.uniform(0, duration_s, max(round(per_s * duration_s / burst), 2))
    at_s = np.sort(np.concatenate([bursts_s + 1e-4 * offset for offset in range(burst)]))
    waiting_at_s = at_s[random.random(len(at_s)) < waiting_share]
    sessions = Sessions()
    for now_s in np.arange(SAMPLE_S, duration_s, SAMPLE_S):
        ended = int(np.sum((now_s - SAMPLE_S <= at_s) & (at_s < now_s)))
        waiting = int(np.sum((waiting_at_s <= now_s) & (now_s < waiting_at_s + wait_s)))
        counts = {"active": ended, "writing": ended, "committed": ended, "waiting": waiting}
        sessions.add(ended, [SessionGroup(APP, 100, has_write=True, **counts)])
    return Observation(
        duration_s=duration_s,
        sessions=sessions,
        grown=Counters(len(at_s), len(at_s) + sessions.samples),
        commits=len(at_s),
        wal_bytes=200.0 * len(at_s),
        usual_wal_per_s=200.0 * per_s,
        exempt=exempt,
        at_s=at_s,
        least_wait_s=np.full(len(at_s), wait_s),
    )


@pytest.mark.parametrize("burst", [1, 40])
@pytest.mark.parametrize("wait_s", [0.0003, 0.005, 0.1])
@pytest.mark.parametrize("per_s", [0.5, 10, 200])
def test_commits_that_wait_are_never_accused(per_s, wait_s, burst):
    for seed in range(5):
        seen = observed(per_s, wait_s, waiting_share=1, burst=burst, seed=seed)
        assert commits_wait(seen) is not False


@pytest.mark.parametrize(
    ("per_s", "wait_s", "waiting_share", "answer"),
    [
        (25, 0.04, 1, True),
        (25, 0.04, 0, False),
        (3, 0.04, 0, False),
        (100, 0.04, 0.5, False),
        (1_000, 0.0005, 0, False),
        (0.5, 0.001, 0, None),
    ],
)
def test_answer_needs_evidence(per_s, wait_s, waiting_share, answer):
    assert commits_wait(observed(per_s, wait_s, waiting_share=waiting_share)) is answer


@pytest.mark.parametrize(("waiting_share", "answer"), [(0.004, False), (0.1, None)])
def test_few_waiting_commits_do_not_vouch_for_those_that_cause_no_flush(waiting_share, answer):
    seen = observed(100, 0.04, waiting_share=waiting_share)
    assert seen.sessions.waiting >= 3
    assert commits_wait(seen._replace(at_s=np.arange(0, seen.duration_s, 0.2))) is answer


def test_setting_of_a_role_is_evidence_where_the_wait_is_too_short_to_sample():
    assert commits_wait(observed(5, 0.0002, waiting_share=0)) is None
    assert commits_wait(observed(5, 0.0002, waiting_share=0, exempt={APP})) is False
    assert commits_wait(observed(25, 0.04, waiting_share=1, exempt={APP})) is True


def test_few_waiting_commits_do_not_vouch_for_the_others_if_the_wait_is_short():
    seen = observed(400, 0.002, waiting_share=0.03)
    assert seen.sessions.waiting >= 3
    assert commits_wait(seen._replace(at_s=np.arange(0, seen.duration_s, 0.1))) is None
