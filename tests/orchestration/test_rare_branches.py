"""Branches of the pure modules that otherwise only real runs reach, where coverage is not seen."""

from copy import replace

import pytest

from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.results.hgrm import to_hgrm
from orchestration.latency.trials.audit import audit
from orchestration.load.contract.histogram import END_NS, LatencyCounts
from tests.orchestration.latency.trials.audited import GOOD


def test_histogram_omits_a_value_beyond_its_format():
    short, endless = LatencyCounts(), LatencyCounts()
    for counts in (short, endless):
        counts.add(1_000)
    endless.add(2 * END_NS)
    assert endless.encode() == short.encode()


def test_empty_histogram_has_no_distribution():
    with pytest.raises(ValueError, match="empty"):
        to_hgrm(LatencyCounts())


def test_users_with_think_time_need_a_response_to_every_request():
    thinking = replace(GOOD, has_think_time=True)
    assert audit(thinking) == ("ok", None)
    hanging = replace(thinking, offered=GOOD.completed + 1)
    assert audit(hanging) == ("invalid", Reason(Code.UNANSWERED, {"unfinished": 1}))
