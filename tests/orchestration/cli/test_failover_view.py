"""How ``failover`` and ``watch`` behave if only some nodes are reachable from this machine."""

import io
import json
import sys
from types import SimpleNamespace
from typing import Any

import click
import httpx
import pytest

from orchestration.cluster import failover as failover_command
from orchestration.engines.kv import promotion
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.promotion import WRITE_RETRY_S, WRITE_TIMEOUT_S
from orchestration.errors import ClusterError, OutcomeUnknownError, UsageError
from tests.orchestration.members import NAMELESS, outside, published

# The status of a leader without followers.
CUT_OFF = {"role": "leader", "is_open": True, "contiguous": 20, "holes": 0}


def too_few(answering):
    """The promotion preview of a node that cannot reach a majority."""
    return {"reason": f"too few electors ({answering} of 5)"}


# The response of a newly promoted node.
PROMOTED: dict[str, Any] = {
    "epoch": 2,
    "leader": "n5",
    "entries": 9,
    "holes_filled": 0,
    "write_quorum": 2,
    "may_have_lost": "What only n0 had is lost.",
}


def all_told(capsys):
    """A command's output: the cluster's state on stdout, and the reason for a refusal on stderr."""
    told = capsys.readouterr()
    return told.out + told.err


class Stopped(Exception):  # noqa: N818 - not an error: it stops a watch
    """The test has watched for long enough."""


@pytest.fixture
def calls():
    """The requests that the nodes received, other than status requests."""
    return []


def failover(monkeypatch, control, *urls, to=None, force=False, is_agreed=True, is_json=False):
    """Runs the command as somebody who agrees to all."""
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    return failover_command.failover(
        urls, to, None, force=force, is_agreed=is_agreed, is_dry_run=False, is_json=is_json
    )


def take_no_time(monkeypatch, limit_s=60):
    """Makes waiting free, up to a limit."""
    now_s = 0.0

    def sleep(seconds):
        nonlocal now_s
        now_s += seconds
        if now_s > limit_s:
            raise Stopped

    clock = SimpleNamespace(monotonic=lambda: now_s, perf_counter=lambda: now_s, sleep=sleep)
    monkeypatch.setattr(failover_command, "time", clock)
    monkeypatch.setattr(promotion, "time", clock)


def watch(monkeypatch, control, *urls, after_s=3.0):
    """Watch until ten simulated seconds after a failover would be due."""
    take_no_time(monkeypatch, after_s + 10)
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    with pytest.raises(Stopped):
        failover_command.watch(urls, after_s, is_once=False)


def test_refusal_by_who_sees_one_node_only_does_not_advise_force(monkeypatch, capsys):
    """Whether the other nodes are down is unknown from here; finding out requires working URLs."""
    assert failover(monkeypatch, outside(2, foreseen=too_few(1)), *published(2)) == 2
    told = all_told(capsys)
    assert "Cannot fail over safely: too few electors (1 of 5)." in told
    assert "http://n0, http://n1, http://n3, http://n4 and http://n5 may be reachable only" in told
    assert "--node" in told
    assert "--force" not in told


def test_refusal_by_who_sees_all_that_there_are_advises_force(monkeypatch, capsys):
    """Every published port was tried, so an unreachable node is down."""
    control = outside(1, 2, foreseen=too_few(2))
    assert failover(monkeypatch, control, *published(0, 1, 2, 3, 4, 5)) == 2
    assert "If the data cannot be recovered, pass --force to promote n2" in all_told(capsys)


@pytest.mark.parametrize(("required", "line"), [(3, "5 of 5 (3 required)."), (6, "5 of 5.")])
def test_no_more_followers_are_required_than_exist(monkeypatch, capsys, required, line):
    """With k=0, a node reports n + 1 as the number of required followers."""
    control = outside(1, 2, 3, 4, 5, foreseen={"required": required, "reason": "a reason"})
    assert failover(monkeypatch, control, *published(0, 1, 2, 3, 4, 5)) == 2
    assert f"Reachable followers: {line}\n" in all_told(capsys)


def test_forced_promotion_names_its_risk_before_asking(monkeypatch, capsys):
    monkeypatch.setattr(click, "confirm", lambda *_, **__: False)
    control = outside(1, 2, foreseen=too_few(2))
    assert failover(monkeypatch, control, *published(1, 2), force=True, is_agreed=False) == 2
    assert "may lose data: too few electors (2 of 5)." in all_told(capsys)


@pytest.mark.parametrize("force", [True, False])
def test_leader_that_a_node_is_led_by_is_not_replaced_unasked(monkeypatch, capsys, calls, *, force):
    """Not by force either, unless who is to lead is named."""
    control = outside(2, calls=calls, is_led=True)
    assert failover(monkeypatch, control, *published(2), force=force) == 2
    told = all_told(capsys)
    assert "(http://n0) is unreachable from this machine, but is connected to n2" in told
    assert "--to" in told
    assert "--force" not in told
    assert not calls


def test_node_that_is_about_to_lead_is_not_said_to_be_silent(monkeypatch, capsys):
    """The node is reachable and waits for a majority; promoting another one aborts that attempt."""
    assert failover(monkeypatch, outside(0, 1, 2, is_led=True), *published(0, 1, 2)) == 2
    told = all_told(capsys)
    assert "n0 is becoming the leader, and is waiting for the other nodes" in told
    assert "unreachable" not in told.split("n0 is becoming")[1]


def test_leader_that_a_node_is_led_by_is_replaced_by_one_that_is_named(monkeypatch, calls):
    """It may be frozen: followers take some seconds to notice."""
    control = outside(1, 2, 3, 4, 5, calls=calls, is_led=True)
    urls = published(1, 2, 3, 4, 5)
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *urls, to=urls[2])
    assert [call.url.path for call in calls] == ["/admin/promote"]


def test_one_published_port_is_enough_where_no_leader_is_left(monkeypatch, calls):
    """The node behind it asks the others, which cannot be reached from here."""
    control = outside(2, calls=calls, inside=(1, 2, 3, 4, 5))
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(2))
    assert [str(call.url) for call in calls] == [f"{published(2)[0]}/admin/promote"]


@pytest.mark.parametrize("force", [True, False])
def test_leader_that_only_the_asked_node_sees_is_not_replaced_unasked(
    monkeypatch, capsys, calls, *, force
):
    """Nodes unreachable from here may follow it, though this one has no channel to it."""
    control = outside(2, calls=calls, inside=(0, 1, 2, 3, 4, 5))
    assert failover(monkeypatch, control, *published(2), force=force) == 2
    assert "(http://n0) is unreachable from this machine, but n2 can reach it" in all_told(capsys)
    assert not calls
    control = outside(2, calls=calls, inside=(0, 1, 2, 3, 4, 5))
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(2), to="n2", force=force)


def test_watch_waits_while_the_asked_node_sees_a_leader_and_says_so_once(
    monkeypatch, capsys, calls
):
    """And how it could see more."""
    watch(monkeypatch, outside(2, calls=calls, inside=(0, 1, 2, 3, 4, 5)), *published(2))
    told = capsys.readouterr().out
    assert told.count("(http://n0) is unreachable from this machine, but n2 can reach it") == 1
    assert "Pass each node with --node" in told
    assert not calls


def test_leader_that_most_nodes_here_have_no_channel_to_is_replaced(monkeypatch, calls):
    """One of them can still reach it, but they would know if it were healthy."""
    control = outside(1, 2, 3, calls=calls, inside=(0, 1, 2, 3))
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(1, 2, 3))


@pytest.mark.parametrize("name", ["n3", "http://n3", "http://n3/", published(3)[0]])
def test_node_that_is_to_lead_is_named_by_any_of_its_names(monkeypatch, calls, name):
    """It is queried at the URL where it is reachable."""
    control = outside(1, 2, 3, 4, calls=calls, members=NAMELESS)
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(1, 2, 3, 4), to=name)
    assert [str(call.url) for call in calls] == [f"{published(3)[0]}/admin/promote"]


@pytest.mark.parametrize("name", ["n5", "http://n5", "http://stranger", "n", ""])
def test_node_that_is_to_lead_and_is_not_heard_is_refused_in_a_sentence(monkeypatch, name):
    """With those that may be named."""
    control = outside(1, 2, members=NAMELESS)
    with pytest.raises(UsageError, match=r"--to .*n1 \(http://published:8001\), n2 \("):
        failover(monkeypatch, control, *published(1, 2), to=name)


def test_refusal_beside_a_leader_does_not_advise_force(monkeypatch, capsys):
    """That would discard the leader's writes."""
    urls = published(0, 1, 2, 3, 4, 5)
    control = outside(1, 2, foreseen=too_few(2), is_led=True)
    assert failover(monkeypatch, control, *urls, to=urls[1]) == 2
    told = all_told(capsys)
    assert "Reconnect the missing nodes (n0, n3, n4, n5)," in told
    assert "--force" not in told


def test_leader_that_is_open_is_reported_before_any_refusal(monkeypatch, capsys):
    """Nobody else is seen, but nothing is to be done."""
    control = outside(0, is_open=True, role="leader")
    assert failover(monkeypatch, control, *published(0)) == 0
    told = all_told(capsys)
    assert "n0 is already the leader (epoch 1), so there is nothing to do." in told
    assert "name it with --to" in told
    assert "Cannot" not in told


def test_leader_that_is_partitioned_from_all_is_replaced_and_that_is_reported(
    monkeypatch, capsys, calls
):
    """It believes that it is the leader, but acknowledges nothing."""
    control = outside(0, 1, 2, 3, calls=calls, each={0: CUT_OFF})
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(0, 1, 2, 3))
    assert [str(call.url) for call in calls] == [f"{published(3)[0]}/admin/promote"]
    told = all_told(capsys)
    assert "The leader (n0, epoch 1) is not connected to any reachable follower" in told
    assert "nothing to do" not in told


@pytest.mark.parametrize(
    ("reachable", "state"),
    [
        ((0, 1, 2, 3), {"each": {0: CUT_OFF}}),
        ((1, 2, 3, 4), {"is_led": True}),
        ((2,), {"inside": (0, 1, 2, 3, 4, 5)}),
    ],
    ids=["partitioned", "followed", "unseen"],
)
def test_prompt_names_a_leader_that_is_still_running(monkeypatch, calls, reachable, state):
    """The user may want to repair its links instead."""
    asked: list[str] = []
    monkeypatch.setattr(click, "confirm", lambda text, **_: asked.append(text))
    control = outside(*reachable, calls=calls, **state)
    assert failover(monkeypatch, control, *published(*reachable), to="n2", is_agreed=False) == 2
    (question,) = asked
    assert "n0)" in question
    assert not calls


@pytest.mark.parametrize("force", [True, False])
def test_leader_that_is_partitioned_is_promoted_by_force_only(monkeypatch, capsys, calls, *, force):
    """It would reply that it is already the leader; a forced promotion starts a new epoch."""
    control = outside(0, 1, 2, 3, calls=calls, each={0: CUT_OFF})
    urls = published(0, 1, 2, 3)
    if force:
        with pytest.raises(ClusterError, match="Not you"):
            failover(monkeypatch, control, *urls, to="n0", force=True)
    else:
        assert failover(monkeypatch, control, *urls, to="n0") == 2
        assert "n0 is already the leader, but it is partitioned" in all_told(capsys)
    assert len(calls) == force


def test_leader_that_was_isolated_a_moment_ago_is_replaced(monkeypatch, capsys, calls):
    """Its followers have not noticed yet, and still report it as their leader."""
    each = {0: {**CUT_OFF, "isolated": True, "is_led": False}}
    control = outside(0, 1, 2, 3, calls=calls, each=each, is_led=True)
    with pytest.raises(ClusterError, match="Not you"):
        failover(monkeypatch, control, *published(0, 1, 2, 3))
    assert [str(call.url) for call in calls] == [f"{published(3)[0]}/admin/promote"]
    assert "The leader (n0, epoch 1) is isolated from all other nodes" in all_told(capsys)


@pytest.mark.parametrize("force", [True, False])
def test_isolated_node_is_not_asked_to_lead(monkeypatch, capsys, *, force):
    """It would refuse even by force; the message has the way out."""
    control = outside(0, 1, 2, 3, each={0: CUT_OFF, 2: {"isolated": True}})
    assert failover(monkeypatch, control, *published(0, 1, 2, 3), to="n2", force=force) == 2
    assert "another node with --to, or run quorumeter node reconnect n2." in all_told(capsys)


def test_watch_replaces_a_leader_that_is_partitioned_for_as_long_as_it_waits(
    monkeypatch, capsys, calls
):
    """A moment without a channel is none: followers come back to who was paused or restarted."""
    control = outside(0, 1, 2, 3, calls=calls, each={0: CUT_OFF})
    watch(monkeypatch, control, *published(0, 1, 2, 3), after_s=50)
    assert [str(call.url) for call in calls] == [f"{published(3)[0]}/admin/promote"]
    assert not json.loads(calls[0].content).get("force")  # nobody is there to agree to a loss
    told = capsys.readouterr().out
    assert "(n0, epoch 1) is not connected to any reachable follower. Could not promote n3" in told


@pytest.mark.parametrize("is_once", [False, True])
def test_watch_continues_while_the_leader_is_healthy(monkeypatch, capsys, *, is_once):
    """--once means one promotion, not one poll: the command waits for a leader failure."""
    leader = {**CUT_OFF, "epoch": 1}
    control = outside(0, 1, 2, 3, each={0: leader, 1: {"is_led": True}})
    take_no_time(monkeypatch, 10)
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    with pytest.raises(Stopped):
        failover_command.watch(published(0, 1, 2, 3), 3.0, is_once=is_once)
    assert capsys.readouterr().out.strip() == "Current leader: n0 (epoch 1)."


@pytest.mark.parametrize(
    ("k", "losses"),
    [(0, "can then lose acknowledged writes"), (4, "failure of the leader and 3 followers")],
)
def test_k_that_is_asked_for_is_reported_before_and_in_the_json(monkeypatch, capsys, k, losses):
    """A cluster may have wanted less until now."""
    monkeypatch.setattr(NodeClient, "from_environment", lambda: outside(1, 2, 3, 4, 5, floor=1))
    urls = published(1, 2, 3, 4, 5)
    code = failover_command.failover(
        urls, None, k, force=False, is_agreed=True, is_dry_run=True, is_json=True
    )
    told = capsys.readouterr()
    assert code == 0
    assert f"After the failover, k={k}. " in told.err
    assert f"{losses}." in told.err
    assert json.loads(told.out)["next_quorum"] == k


@pytest.mark.parametrize(
    ("stdin", "words"),
    [
        (io.StringIO(""), "Pass --yes"),
        (None, "Pass --yes"),
        (io.StringIO("n\n"), "Nothing was changed."),
        (io.StringIO("\n"), "Nothing was changed."),
    ],
    ids=["ended", "closed", "no", "nothing"],
)
def test_who_does_not_agree_changes_nothing(monkeypatch, capsys, calls, stdin, words):
    """A script whose stdin is closed is told which option to pass; this is not a Ctrl-C."""
    monkeypatch.setattr(sys, "stdin", stdin)
    control = outside(1, 2, 3, 4, calls=calls)
    urls = published(1, 2, 3, 4)
    assert failover(monkeypatch, control, *urls, is_agreed=False, is_json=True) == 2
    told = capsys.readouterr()
    assert words in told.err.splitlines()[-1]
    assert json.loads(told.out)["promotion"] is None
    assert not calls


def test_watch_does_not_promote_while_a_node_is_led_and_says_so_once(monkeypatch, capsys, calls):
    """A leader that is unreachable from here is still the leader."""
    urls = published(1, 2, 3, 4, 5)
    watch(monkeypatch, outside(1, 2, 3, 4, 5, calls=calls, is_led=True), *urls)
    assert not calls
    told = capsys.readouterr().out
    assert told.count("is connected to n1") == 1
    assert "No leader" not in told


def test_watch_says_once_why_it_does_not_promote(monkeypatch, capsys):
    """And what to do, where nobody but one node is seen."""
    watch(monkeypatch, outside(2, foreseen=too_few(1)), *published(2))
    told = capsys.readouterr().out
    assert told.count("No leader is available. Cannot fail over safely: too few electors") == 1
    assert "--node" in told


def test_watch_that_fails_tries_again_and_says_so_once(monkeypatch, capsys, calls):
    """A node may refuse for a while."""
    watch(monkeypatch, outside(1, 2, 3, 4, calls=calls), *published(1, 2, 3, 4))
    assert len(calls) >= 3
    assert capsys.readouterr().out.count("Could not promote n4: ") == 1


def test_watch_says_that_nobody_else_holds_data(monkeypatch, capsys):
    """The partitioned leader is not asked, because it would reply that it is the leader."""
    others = {"epoch": 2, "base_epoch": 0}
    watch(
        monkeypatch, outside(0, 1, 2, each={0: CUT_OFF, 1: others, 2: others}), *published(0, 1, 2)
    )
    told = capsys.readouterr().out
    assert "Cannot fail over safely: no other reachable node has data." in told


# --- the write after a promotion --------------------------------------------------------------


def refusal(status):
    """A node's response to a request that it refuses."""
    error = {"message": "Not this.", "definite": status not in {500, 504}}
    return httpx.Response(status, json={"error": error})


def leading(*answers, last=200):
    """A node that can be promoted, and answers the writes after that so.

    Args:
        answers: the first ones, in their order.
        last: the status of all others.
    """
    waiting = list(answers)

    def answer(request):
        if request.method == "POST":
            return httpx.Response(200, json=PROMOTED)
        scripted = waiting.pop(0) if waiting else None
        if isinstance(scripted, Exception):
            raise scripted
        return scripted or (httpx.Response(200, json={}) if last == 200 else refusal(last))

    return answer


def promote_json(monkeypatch, capsys, control):
    """Return a promotion's exit code, its JSON output, and its messages."""
    take_no_time(monkeypatch)
    code = failover(monkeypatch, control, *published(1, 2, 3, 4, 5), is_json=True)
    told = capsys.readouterr()
    return code, json.loads(told.out)["promotion"], told.err


@pytest.mark.parametrize(
    ("answer", "is_key_left"),
    [
        (refusal(413), False),
        (refusal(403), False),
        (httpx.ConnectError("refused"), False),
        (refusal(504), True),
        (httpx.ReadTimeout("late"), True),
    ],
)
def test_promotion_is_reported_though_the_write_after_it_fails(
    monkeypatch, capsys, calls, answer, *, is_key_left
):
    """The promotion and its data loss are reported, but exit code 0 requires a successful write."""
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=leading(answer))
    code, promotion, told = promote_json(monkeypatch, capsys, control)
    assert code == 2
    assert promotion["first_write_ms"] is None
    assert promotion["write_problem"].startswith(
        "n5 is the leader, but did not acknowledge a test write: "
    )
    assert promotion["may_have_lost"] == PROMOTED["may_have_lost"]
    assert "New leader: n5 (epoch 2" in told
    assert promotion["write_problem"] in told
    assert PROMOTED["may_have_lost"] in told
    assert ("may still be in the store" in told) is is_key_left
    assert [call.method for call in calls] == ["POST", "PUT"]


def test_write_after_a_promotion_is_tried_again_until_enough_followers_count(
    monkeypatch, capsys, calls
):
    """The time until the first write is one that a client would have waited too."""
    answers = leading(refusal(503), refusal(429))
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=answers)
    code, promotion, _ = promote_json(monkeypatch, capsys, control)
    assert (code, promotion["write_problem"]) == (0, "")
    assert (promotion["open_ms"], promotion["first_write_ms"]) == (0, 400)
    assert [call.method for call in calls] == ["POST", "PUT", "PUT", "PUT", "DELETE"]


def test_write_after_a_promotion_is_not_tried_for_ever(monkeypatch, capsys, calls):
    """Too few may be alive for k."""
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=leading(last=503))
    code, promotion, _ = promote_json(monkeypatch, capsys, control)
    assert (code, promotion["first_write_ms"]) == (2, None)
    assert "returned HTTP 503" in promotion["write_problem"]
    assert "in the store" not in promotion["write_problem"]
    attempts = WRITE_TIMEOUT_S / WRITE_RETRY_S
    assert attempts <= sum(call.method == "PUT" for call in calls) <= attempts + 1


@pytest.mark.parametrize(("status", "words"), [(413, "is still"), (504, "may still be")])
def test_key_that_could_not_be_deleted_is_named_and_the_promotion_is_done(
    monkeypatch, capsys, calls, status, words
):
    """A write was acknowledged: that is what was wanted."""
    answers = leading(httpx.Response(200, json={}), last=status)
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=answers)
    code, promotion, told = promote_json(monkeypatch, capsys, control)
    assert (code, promotion["first_write_ms"]) == (0, 0)
    assert f"The test key quorumeter/failover {words} in the store" in promotion["write_problem"]
    assert promotion["write_problem"] in told


def test_watch_that_is_to_promote_once_ends_though_the_write_after_it_fails(
    monkeypatch, capsys, calls
):
    """There is a leader, and no message claims otherwise."""
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=leading(last=504))
    take_no_time(monkeypatch)
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    assert failover_command.watch(published(1, 2, 3, 4, 5), 3.0, is_once=True) == 2
    told = capsys.readouterr().out
    assert "No leader is available. n5 was promoted." in told
    assert "n5 is the leader, but did not acknowledge a test write: " in told
    assert PROMOTED["may_have_lost"] in told
    assert "Could not promote" not in told


# --- a promotion of which nothing is heard ----------------------------------------------------


def be_late(_):
    raise httpx.ReadTimeout("timed out")


@pytest.mark.parametrize("answer", [be_late, lambda _: refusal(500)])
def test_node_that_does_not_say_whether_it_leads_may_yet(monkeypatch, calls, answer):
    """It may wait for its base to come to a majority for longer than the tool waits for it."""
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=answer)
    urls = published(1, 2, 3, 4, 5)
    with pytest.raises(
        OutcomeUnknownError, match=r"n5 may still become the leader\. Check"
    ) as told:
        failover(monkeypatch, control, *urls)
    assert f"quorumeter status --attach {urls[4]}" in str(told.value)
    assert [call.method for call in calls] == ["POST"]


def test_watch_does_not_say_that_who_may_lead_yet_was_not_promoted(monkeypatch, capsys, calls):
    """That is not known; it asks again, which joins the attempt that is under way."""
    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=be_late)
    watch(monkeypatch, control, *published(1, 2, 3, 4, 5))
    told = capsys.readouterr().out
    assert told.count("n5 may still become the leader") == 1
    assert "Could not promote" not in told
    assert len(calls) >= 3


def test_watch_that_is_to_promote_once_ends_when_who_did_not_say_so_leads(
    monkeypatch, capsys, calls
):
    """That was its promotion."""
    each: dict[int, dict[str, object]] = {}

    def lead_late(request):
        each[4] = {"is_led": True, "epoch": 2}
        each[5] = {"role": "leader", "is_open": True, "epoch": 2}
        return be_late(request)

    control = outside(1, 2, 3, 4, 5, calls=calls, answer_call=lead_late, each=each)
    take_no_time(monkeypatch)
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    assert failover_command.watch(published(1, 2, 3, 4, 5), 3.0, is_once=True) == 0
    assert capsys.readouterr().out.endswith("Current leader: n5 (epoch 2).\n")
    assert [call.method for call in calls] == ["POST"]
