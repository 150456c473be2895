"""What a node is asked before its promotion, and what its answer is taken for."""

from __future__ import annotations

import json

import httpx
import pytest

from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.promotion import preview, view_of
from orchestration.errors import ClusterError, OutcomeUnknownError, RefusedError
from tests.orchestration.members import outlook, status

NODES = {f"http://n{number}": status(number) for number in (1, 2, 3)}


def ask(answer):
    """What n3 says of its promotion, if it answers so."""
    control = NodeClient(transport=httpx.MockTransport(answer))
    return preview(control, view_of(NODES, {}), NODES["http://n3"], None, force=False)


def test_counts_are_those_of_the_node_and_members_have_their_names():
    """Nothing is judged anew here."""
    answer = outlook(3, 1, 2, 3, required=4, reason="4 of 5 followers ...", write_quorum=1)
    found = ask(lambda _: httpx.Response(200, json=answer))
    assert (found.reason, found.required, found.next_quorum) == ("4 of 5 followers ...", 4, 1)
    assert (found.answering, found.electors, found.majority) == (3, 5, 3)
    assert (found.missing, found.others) == (("n0", "n4", "n5"), 2)


def test_node_that_knows_no_dry_run_is_asked_once():
    """A second request without the member would promote it: what it would do is told for it."""
    asked: list[dict[str, object]] = []

    def refuse(request):
        asked.append(json.loads(request.content))
        message = "body.dry_run: Extra inputs are not permitted."
        return httpx.Response(400, json={"error": {"message": message, "definite": True}})

    found = ask(refuse)
    assert (found.followers, found.electors, found.majority) == (5, 5, 3)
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
