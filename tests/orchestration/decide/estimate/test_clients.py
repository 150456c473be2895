"""Commit rates and pools, from samples of clients of which everything is known."""

from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.decide.estimate.clients import Sessions, fullest
from orchestration.engines.interface.observer import Client, Counters, SessionGroup

SAMPLES, DURATION_S = 120, 2.4


class App(NamedTuple):
    """It makes `commits` commits in every `period` samples, each with `ids` transaction IDs."""

    name: str
    connections: int
    period: int = 1
    commits: int = 1
    ids: int = 1
    role: str = ""
    opened: int = 0

    def group(self, commits):
        seen = min(commits, self.connections)
        return SessionGroup(
            Client(self.role or self.name, "shop", "", self.name),
            self.connections,
            opened=self.opened,
            active=seen,
            writing=seen,
            committed=seen,
            has_write=bool(seen and self.ids),
        )


def pools_of(*apps, flushes_per_s=500):
    sessions, ids, writes, transactions = Sessions(), 0, 0, SAMPLES
    for sample in range(SAMPLES):
        due = {app: 0 if sample % app.period else app.commits for app in apps}
        new_ids = sum(app.ids * commits for app, commits in due.items())
        sessions.add(new_ids, [app.group(commits) for app, commits in due.items()])
        ids += new_ids
        writes += sum(commits for app, commits in due.items() if app.ids)
        transactions += sum(due.values())
    flushes = min(writes, flushes_per_s * DURATION_S)
    commits = sessions.commits(Counters(ids, transactions), flushes, polls=20 * SAMPLES)
    return {pool.application: pool for pool in sessions.pools(commits, DURATION_S)}


@given(st.integers(1, 9), st.integers(1, 6), st.integers(1, 60), st.sampled_from([1, 2, 11]))
def test_rate_is_that_of_commits_whatever_their_savepoints(connections, period, commits, ids):
    pool = pools_of(App("web", connections, period, commits, ids))["web"]
    assert pool.commits_per_s == pytest.approx(50 * commits / period)
    assert pool.connections == connections


def test_asynchronous_commits_are_not_taken_for_savepoints():
    assert pools_of(App("web", 1, commits=2), flushes_per_s=5)["web"].commits_per_s == 100


def test_client_that_only_reads_has_no_commits():
    pools = pools_of(App("web", 9, period=2, ids=3), App("poller", 1, ids=0))
    assert {name: pool.commits_per_s for name, pool in pools.items()} == {"web": 25}


def test_worker_keeps_its_commits_beside_a_pool_that_mostly_reads():
    reads, writes = App("web", 9, commits=4, ids=0), App("web", 9, period=7)
    pools = pools_of(reads, writes, App("worker", 1, period=2))
    assert pools["worker"].commits_per_s == pytest.approx(25, rel=0.05)


def test_batch_job_is_fuller_than_a_larger_pool():
    pools = pools_of(App("web", 20, period=3), App("import", 1, commits=3))
    assert fullest(pools.values(), 0.06, 0.06).application == "import"
    assert fullest(pools.values(), 0.0, 0.0) is None


def test_applications_of_one_role_are_also_one_pool():
    shared = pools_of(App("a", 2, role="app"), App("b", 3, period=2, role="app"))[""]
    assert (shared.connections, shared.commits_per_s) == (5, pytest.approx(75))


def test_pool_that_grows_and_shrinks_has_its_largest_size():
    sessions = Sessions()
    for connections in (2, 8, 3):
        sessions.add(1, [App("web", connections).group(1)])
    assert [pool.connections for pool in sessions.pools(3, DURATION_S)] == [8]


def test_client_that_connects_on_demand_has_no_pool():
    assert pools_of(App("php", 2, opened=1)) == {}
