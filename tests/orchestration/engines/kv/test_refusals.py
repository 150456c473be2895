"""A refused promotion says by its type whether force would override it."""

import httpx
import pytest

from kv_app.core.new_epoch import Shortfall
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.refusals import Risk, UnsafePromotionError
from orchestration.errors import RefusedError


def risk_of(**error):
    """Return the risk in the exception for this error response, or None if it has none."""
    body = {"error": {"code": "not_enough_survivors", "definite": True, **error}}
    control = NodeClient(transport=httpx.MockTransport(lambda _: httpx.Response(409, json=body)))
    with pytest.raises(RefusedError) as refusal:
        control.promote("http://n1", write_quorum=None, force=False)
    return refusal.value.risk if isinstance(refusal.value, UnsafePromotionError) else None


def test_reason_decides_whatever_the_message_says():
    assert {reason: risk_of(reason=reason, message="use force") for reason in Shortfall} == {
        Shortfall.NO_MAJORITY: Risk.NO_MAJORITY,
        Shortfall.ONLY_ON_LEADER: Risk.ONLY_ON_LEADER,
        Shortfall.TOO_FEW_FOLLOWERS: Risk.TOO_FEW_FOLLOWERS,
        Shortfall.NO_DATA: None,
        Shortfall.TOO_MANY_HOLES: None,
    }


@pytest.mark.parametrize(
    "error", [{"code": "outbid"}, {"reason": "from_a_later_version"}, {"reason": ["no_majority"]}]
)
def test_other_refusals_are_not_taken_for_unsafe_promotions(error):
    assert risk_of(message="use force", **error) is None
