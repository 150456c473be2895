"""The sentences and figures of the cluster's page."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import same_links
from orchestration.engines.registry import KV, find
from orchestration.experiments.web.clusters import Card, View
from orchestration.experiments.web.page import MOST_ROWS, Board, meaning, theory_ms
from orchestration.load.contract.live import Offered, Second

STATES = {"u": "up", "f": "frozen", "c": "cut off", "k": "killed", "j": "joining"}


def view(k, nodes="Uuuu", zones=""):
    """A letter for each node; the capital one leads."""
    (link,) = same_links(1, (0, 100))
    cards = [
        Card(f"n{i}", STATES[one.lower()], one.isupper(), zones[i : i + 1], link=link)
        for i, one in enumerate(nodes)
    ]
    return View(cards, k=k, delays="0:100", choices={"k": []})


def second(ms, writes=50, unknown=0):
    return Second({ms * 1_000_000: writes} if writes else {}, unknown, 0, 0, ms * 1_000_000)


@pytest.mark.parametrize(
    ("seen", "engine", "words"),
    [
        (view(0), "kv", "can be lost with the leader"),
        (view(1), "kv", "loss of the leader. New writes stall with the loss of 3 more followers."),
        (view(2, "Uuuf"), "kv", "and 1 more. New writes stall with the loss of 1 more follower."),
        (view(1, "Uuuf"), "kv", "A safe promotion would take 3 followers"),
        (view(3, "Uuuk"), "kv", "2 answer: no write is acknowledged. Lower k to 2"),
        (view(3, "Uuck"), "kv", "1 answers: no write is acknowledged. Bring followers back."),
        (view(1, "Cuuu"), "kv", "cut off: no write is acknowledged"),
        (view(0, "Cuuu"), "kv", "is lost if another node leads"),
        (view(1, "kuuu"), "kv", "No node leads"),
        (view(1, zones="aabc"), "kv", "can be in zone a"),
        (view(1, "Uk"), "mariadb", "then succeed without a replica"),
        (view(1), "valkey", "if a node that has it leads next"),
    ],
)
def test_sentence_says_what_the_state_means(seen, engine, words):
    assert words in " ".join(meaning(seen, find(engine)))


def test_quorum_that_leaves_the_zone_has_no_warning():
    assert "zone" not in meaning(view(2, zones="aabc"), KV)[1]


def test_enough_followers_for_a_promotion_have_no_warning():
    assert "promotion" not in meaning(view(2, "Uuuf"), KV)[1]


def test_theory_is_that_of_the_followers_that_answer():
    assert theory_ms(view(2), 50) == 50
    assert theory_ms(view(2, "Uuuf"), 50) == 70.71
    assert theory_ms(view(3, "Uuuf"), 50) is None


@given(st.lists(st.tuples(st.integers(0, 2), st.integers(1, 8)), max_size=8))
def test_row_has_no_write_of_another_setting(turns):
    """Writes at k take k + 0.5 s, and so often end under the next k."""
    board, ks = Board(KV, []), [k for k, seconds in turns for _ in range(seconds)]
    for at_s, k in enumerate(ks):
        board.see(view(k), Offered(50), at_s)
        ended = {
            int((one + 0.5) * 1e9): 1_000 for began, one in enumerate(ks) if began + one == at_s
        }
        board.add(Second(ended, 0, 0, 0, max(ended, default=0)), at_s + 1)
    rows = {row[0]: row[-2:] for row in board.state(99)["tried"] if row[4]}
    assert rows == {k: [1_000 * k + 500] * 2 for k in rows}
    assert rows.keys() >= {k for k, seconds in turns if seconds >= 5}


def test_outage_is_marked_and_has_no_response_time():
    board = Board(KV, ["--followers", "3"])
    board.see(view(1), Offered(50), 0)
    board.add(second(20), 2)
    board.add(second(900), 3)  # the change has happened, and is not seen yet
    board.see(view(3, "Uuuf"), Offered(50), 3)
    board.add(second(5_000, writes=0, unknown=50), 9)
    board.add(second(5_000, writes=0, unknown=50), 10)
    state = board.state(10)
    assert state["marks"] == [(3, "k=3"), (3, "n3 frozen")]
    assert state["seconds"][-1] == [10, None, None, None, 0, 50, 0, 0]
    assert state["tried"] == [
        [3, "0:100", "50/s", "n3 frozen", 0, 50, 0, None, None],
        [1, "0:100", "50/s", "", 50, 0, 0, 20, None],
    ]
    assert state["command"].endswith("--followers 3 --k 1,3 --delay 0:100 --rate 50 --duration 21")


def test_refusals_while_a_follower_joins_stay_out_of_the_row_without_faults():
    board = Board(KV, [])
    board.see(view(3, "Uuuj"), Offered(50), 0)
    board.add(second(1, writes=0, unknown=50), 5)
    board.see(view(3), Offered(50), 5)
    board.add(second(1), 6)
    assert board.state(6)["tried"] == []


def test_oldest_rows_give_way():
    board = Board(KV, [])
    for rate in range(1, MOST_ROWS + 2):
        board.see(view(0), Offered(rate), 3 * rate)
        board.add(second(1), 3 * rate + 2)
        board.add(second(1), 3 * rate + 3)
    assert board.state(999)["tried"][-1][2] == "2/s"


def test_mongodb_needs_a_majority_whatever_k_is():
    mongodb = find("mongodb")
    assert "loss of 2 more followers" in meaning(view(1), mongodb)[1]
    assert "majority" in meaning(view(1, "Uuff"), mongodb)[0]
