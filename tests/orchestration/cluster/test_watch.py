"""When `watch` promotes a node, in simulated time."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestration.cli.main import run
from orchestration.cluster import failover
from orchestration.engines.interface.administration import LeaderMissing, LeaderPresent
from orchestration.errors import UsageError


@pytest.mark.parametrize(
    ("options", "expected_s"),
    [(["--once"], [13]), (["--after=20s", "--once"], [60]), (["--after=20s"], [60, 80])],
)
def test_promotion_follows_an_unbroken_time_without_a_leader(options, expected_s, monkeypatch):
    """There is no leader from 10 to 25 s, and after 40 s."""
    now_s, promotions_s = 0, []

    def sleep(_seconds):
        nonlocal now_s
        if (now_s := now_s + 1) > 90:
            raise UsageError("The test has ended.")

    def execute():
        promotions_s.append(now_s)
        return Mock(headline="", details=[], write_problem="", data_loss="")

    def check_leader():
        if 10 < now_s < 25 or now_s > 40:
            return LeaderMissing("", lambda: Mock(execute=execute))
        return LeaderPresent("leader", "")

    cluster = SimpleNamespace(check_leader=check_leader)
    monkeypatch.setattr(failover, "time", SimpleNamespace(monotonic=lambda: now_s, sleep=sleep))
    monkeypatch.setattr(failover, "_administer", lambda _: nullcontext(cluster))
    assert run(["watch", *options]) == (0 if "--once" in options else 64)
    assert promotions_s == expected_s


def test_promotion_whose_test_write_fails_is_no_success(monkeypatch):
    result = Mock(headline="", details=[], accepts_writes=False, write_problem="No.", data_loss="")
    missing = LeaderMissing("", lambda: Mock(execute=lambda: result))
    cluster = SimpleNamespace(check_leader=lambda: missing)
    monkeypatch.setattr(failover, "_administer", lambda _: nullcontext(cluster))
    assert failover.watch([], 0, is_once=True) == 2
