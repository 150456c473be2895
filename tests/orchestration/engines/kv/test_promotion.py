"""The preview that is requested before a promotion, and how it is interpreted."""

import json

import httpx
import pytest

from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.inspection import view_of
from orchestration.engines.kv.promotion import preview
from orchestration.errors import ClusterError, OutcomeUnknownError, RefusedError
from tests.orchestration.members import outlook, status

NODES = {f"http://n{number}": status(number) for number in (1, 2, 3)}


def ask(answer):
    """Return the preview of n3's promotion, given this response."""
    control = NodeClient(transport=httpx.MockTransport(answer))
    return preview(control, view_of(NODES, {}), NODES["http://n3"], None, force=False)


def test_counts_are_those_of_the_node_and_members_have_their_names():
    """Nothing is recomputed here."""
    answer = outlook(3, 1, 2, 3, required=4, reason="4 of 5 followers ...", write_quorum=1)
    preview = ask(lambda _: httpx.Response(200, json=answer))
    assert (preview.reason, preview.required, preview.next_quorum) == ("4 of 5 followers ...", 4, 1)
    assert (preview.answering, preview.electors, preview.majority) == (3, 5, 3)
    assert (preview.missing, preview.others) == (("n0", "n4", "n5"), 2)


def test_node_that_knows_no_dry_run_is_asked_once():
    """A second request without that field would promote the node."""
    asked: list[dict[str, object]] = []

    def refuse(request):
        asked.append(json.loads(request.content))
        message = "body.dry_run: Extra inputs are not permitted."
        return httpx.Response(400, json={"error": {"message": message, "definite": True}})

    with pytest.raises(RefusedError, match="dry_run"):
        ask(refuse)
    assert [body["dry_run"] for body in asked] == [True]


def test_dry_run_without_an_answer_leaves_nothing_in_doubt():
    """Unlike a promotion: no node can lead for it."""

    def be_late(request):
        raise httpx.ReadTimeout("late", request=request)

    with pytest.raises(ClusterError, match="late") as told:
        ask(be_late)
    assert not isinstance(told.value, OutcomeUnknownError)


def test_answer_of_something_else_is_refused_in_a_sentence():
    """It may be any server."""
    with pytest.raises(RefusedError, match="http://n3 did not return a valid preview"):
        ask(lambda _: httpx.Response(200, json={"nodes": [1]}))
