"""The downtime of one kind of request."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.failover.drill.analysis.series import Fault, Series
from orchestration.load.contract.request_log import Response
from tests.orchestration.failover.drill.scripted import ns

NAME = "POST /orders"


@given(st.permutations([10.1, 12.0, 13.5, 14.9]))
def test_downtime_does_not_depend_on_the_order_in_which_blocked_requests_end(starts_s):
    series = Series(NAME, settle_ns=ns(1))
    for tenth in range(1, 101):
        series.learn(Response(NAME, ns(tenth / 10 - 0.01), ns(tenth / 10)))
    series.enter(Fault(ns(10), ns(15)), may_be_down=True)
    for position, start_s in enumerate(starts_s):
        series.add(Response(NAME, ns(start_s), ns(15 + position / 100)))
    result = series.result(ns(16), ns(10), None)
    assert (result.downtime_at_least_s, result.downtime_s) == pytest.approx((4.9, 5), abs=0.05)
