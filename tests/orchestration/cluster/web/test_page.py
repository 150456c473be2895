"""The text and the numbers of the live page."""

import shlex
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import same_links
from orchestration.cluster.web import parity
from orchestration.cluster.web.command import closing_document
from orchestration.cluster.web.controller import Controller
from orchestration.cluster.web.page import MOST_ROWS, SHOWN_S, PageModel, Rank, predicted_ms
from orchestration.cluster.web.suggestion import Sweep, as_typed, sweep_options
from orchestration.cluster.web.view import Card, Failover, View
from orchestration.cluster.web.waits import RecentWaits
from orchestration.cluster.web.wording import quorum_refusal, status_of, unconfirmed_quorum
from orchestration.config.cluster import ClusterRequest
from orchestration.config.links import parse_links, with_leader_zone
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.engines.interface.status import Acknowledgments, NodeState, Quorum
from orchestration.engines.kv import KV
from orchestration.load.contract.live import Click, Named, Offered, Second
from orchestration.runner.clusters import differing_option
from orchestration.text import ABSENT

STATES = {
    "u": NodeState.UP,
    "f": NodeState.FROZEN,
    "c": NodeState.PARTITIONED,
    "k": NodeState.KILLED,
    "j": NodeState.JOINING,
    "s": NodeState.UNREACHABLE,
}


def view(k, nodes="Uuuu", zones="", committed=0, epoch=1):
    """A letter for each node; the leader's is uppercase."""
    (link,) = same_links(1, (0, 100))
    cards = [
        Card(f"n{i}", STATES[node.lower()], node.isupper(), zones[i : i + 1], link=link)
        for i, node in enumerate(nodes)
    ]
    return View(
        cards,
        k=k,
        delays="0:100",
        choices={"k": []},
        longest_delay_ms=100,
        committed=committed,
        epoch=epoch,
    )


def second(ms, writes=50, unknown=0):
    return Second({ms * 1_000_000: writes} if writes else {}, unknown, 0, 0, ms * 1_000_000)


def said(seen, engine="kv"):
    headline, notes = status_of(seen, find(engine))
    return " ".join([headline, *notes.values()])


def column(state, name):
    return {row["name"]: row[name] for row in state["rows"]}


def play(board, *polls):
    """Shows the board one poll per second, from second 1."""
    for at_s, poll in enumerate(polls, 1):
        board.observe(poll, Offered(50), at_s)


def forced(kept, epoch=2):
    return Failover(leader="n1", is_forced=True, epoch=epoch, kept=kept)


@pytest.mark.parametrize(
    ("seen", "engine", "words"),
    [
        (view(0), "kv", "If the leader fails, acknowledged writes can be lost."),
        (
            view(1),
            "kv",
            "failure of the leader. Writes keep their quorum if up to 2 followers",
        ),
        (view(2, "Uuuf"), "kv", "plus 1 follower. Writes lose their quorum if one more"),
        (view(1, "Uuuf"), "kv", "a safe promotion requires 3 reachable followers"),
        (
            view(3, "Uuuk"),
            "kv",
            "2 are reachable. Without a quorum, writes time out or are rejected. Lower",
        ),
        (
            view(3, "Uuck"),
            "kv",
            "1 is reachable. Without a quorum, writes time out or are rejected. Bring",
        ),
        (view(1, "Cuuu"), "kv", "partitioned, so writes fail"),
        (view(0, "Cuuu"), "kv", "will be lost if a follower is promoted"),
        (view(1, "Cuuu"), "mariadb", "then succeed without waiting for a replica"),
        (view(1, "Cuuu"), "mariadb", "will be lost if a replica is promoted"),
        (view(1, "kuuu"), "kv", "There is no leader"),
        (view(1, zones="aabc"), "kv", "can be lost in a failure of the leader's whole zone, a"),
        (view(2, zones="aabc"), "kv", "also survives a failure of the leader's whole zone, a"),
        (view(1, zones="abbc"), "kv", "also survives a failure of the leader's whole zone, a"),
        (view(1, "uUuu", "abbc"), "kv", "can be lost in a failure of the leader's whole zone, b"),
        (view(1, "Uk"), "mariadb", "rpl_semi_sync_master_timeout"),
        (view(1), "mariadb", "the primary has not stopped waiting for replicas"),
        (view(1), "valkey", "provided that a replica that has the write is promoted"),
        (view(2), "postgres", "Each write waits for 2 of 3 standbys."),
    ],
)
def test_status_says_what_the_state_means(seen, engine, words):
    assert words in said(seen, engine)


def test_enough_followers_for_a_promotion_have_no_warning():
    assert "promotion" not in said(view(2, "Uuuf"))


def test_prediction_is_for_the_reachable_followers():
    assert predicted_ms(view(2), 50) == 50
    assert predicted_ms(view(2, "Uuuf"), 50) == 70.71
    assert predicted_ms(view(3, "Uuuf"), 50) is None


@given(st.lists(st.tuples(st.integers(0, 2), st.integers(1, 8)), max_size=8))
def test_row_has_no_write_of_another_setting(turns):
    """Writes at k take k + 0.5 s, and so often end under the next k."""
    board, ks = PageModel(KV, Sweep()), [k for k, seconds in turns for _ in range(seconds)]
    for at_s, k in enumerate(ks):
        board.observe(view(k), Offered(50), at_s)
        ended = {
            int((quorum + 0.5) * 1e9): 1_000
            for began, quorum in enumerate(ks)
            if began + quorum == at_s
        }
        board.add(Second(ended, 0, 0, 0, max(ended, default=0)), at_s + 1)
    rows = {
        int(row["name"].removeprefix("k=")): [
            float(row[p].replace(",", "")) for p in ("p50", "p99")
        ]
        for row in board.state(99)["rows"]
        if row["acknowledged"] != "0"
    }
    assert rows == {k: [1_000 * k + 500] * 2 for k in rows}
    assert rows.keys() >= {k for k, seconds in turns if seconds >= 5}


def test_a_second_has_its_values_in_the_order_that_the_charts_read():
    board = PageModel(KV, Sweep(["--followers", "3"]))
    board.observe(view(2), Offered(50), 0)
    board.add(Second({20_000_000: 90, 80_000_000: 10}, 3, 4, 5, 80_000_000), 2)
    assert board.state(2)["seconds"][-1] == pytest.approx([2, 20, 80, 50, 100, 3, 4, 5], rel=0.02)


@pytest.mark.usefixtures("posix_quoting")
def test_outage_is_marked_and_has_no_response_time():
    board = PageModel(KV, Sweep(["--followers", "3"]))
    board.observe(view(1), Offered(50), 0)
    board.add(second(20), 2)
    board.add(second(900), 3)  # the change has happened, and is not seen yet
    board.observe(view(3, "Uuuf"), Offered(50), 3)
    board.add(second(5_000, writes=0, unknown=50), 9)
    board.add(second(5_000, writes=0, unknown=50), 10)
    state = board.state(10)
    assert state["marks"] == [
        (0, "k=1", Rank.QUORUM),
        (3, "k=3", Rank.QUORUM),
        (3, "n3 frozen", Rank.REQUESTED),
    ]
    assert state["seconds"][-1] == [10, None, None, None, 0, 50, 0, 0]
    assert column(state, "acknowledged") == {"k=3, n3 frozen": "0", "k=1": "50"}
    assert column(state, "unknown") == {"k=3, n3 frozen": "50", "k=1": "0"}
    assert column(state, "p50") == {"k=3, n3 frozen": "\N{EN DASH}", "k=1": "20.0"}
    assert state["shared"] == "link delay 0\N{EN DASH}100 ms, 50 writes/s"
    assert state["command"].endswith("--followers 3 --k 1,3 --delay 0:100 --rate 50 --duration 21")


def test_refusals_while_a_follower_joins_stay_out_of_the_row_without_faults():
    board = PageModel(KV, Sweep())
    board.observe(view(3, "Uuuj"), Offered(50), 0)
    board.add(second(1, writes=0, unknown=50), 5)
    board.observe(view(3), Offered(50), 5)
    board.add(second(1), 6)
    assert board.state(6)["rows"] == []


def test_oldest_rows_are_dropped_but_a_loss_stays_in_the_table_and_the_chart():
    board = PageModel(KV, Sweep())
    play(board, view(0, "Cuuu"), view(0, "Cuuu", committed=407))
    board.add_failover(forced(kept=0), 2)
    assert (2, "407 lost at k=0", Rank.LOSS) in board.state(3)["marks"]
    for rate in range(1, MOST_ROWS + 2):
        board.observe(view(0, epoch=2), Offered(rate), 3 * rate)
        board.add(second(1), 3 * rate + 2)
        board.add(second(1), 3 * rate + 3)
    state = board.state(999)
    assert [(row["name"], row["lost"]) for row in state["rows"][-2:]] == [
        ("k=0, 2 writes/s", "\N{EN DASH}"),
        ("k=0, n0 (leader) partitioned, 50 writes/s", "≥ 407"),
    ]
    assert state["marks"] == [
        (999 - SHOWN_S, "k=0", Rank.QUORUM),
        (999 - SHOWN_S, "earlier: 407 lost", Rank.LOSS),
    ]
    assert "At least 407 writes acknowledged at k=0 were lost." in state["failovers"][0]["text"]


def test_loss_belongs_to_the_configuration_that_acknowledged_the_writes():
    """k was raised before the failover, and a poll has already seen the new leader."""
    board = PageModel(KV, Sweep())
    play(
        board,
        view(0, "Uccc", committed=100),
        view(0, "Uccc", committed=200),
        view(2, "Uccc", committed=201),
        view(2, "kuuu", committed=201),
        view(2, "kUuu", committed=151, epoch=2),
    )
    board.add_failover(forced(kept=150), 5)
    state = board.state(5)
    assert [(row["name"][:3], row["lost"]) for row in state["rows"]] == [("k=0", "≥ 50")]
    assert state["losses"] == [[1.5, 2]]
    assert "50 writes acknowledged at k=0 were lost." in state["failovers"][0]["text"]


def test_possible_loss_names_the_k_of_the_old_leader():
    board = PageModel(KV, Sweep())
    play(board, view(2, "Uuuu"), view(1, "kUuu", epoch=2))
    board.add_failover(forced(kept=None), 2)
    state = board.state(2)
    assert "n1 was promoted (forced) at k=2." in state["failovers"][0]["text"]
    assert (2, "possible loss at k=2", Rank.LOSS) in state["marks"]


def test_second_failover_does_not_count_the_first_loss_again():
    board = PageModel(KV, Sweep())
    play(
        board,
        view(0, "Cuuu"),
        view(0, "Cuuu", committed=500),
        view(0, "cCuu", committed=100, epoch=2),
        view(0, "cCuu", committed=130, epoch=2),
    )
    board.add_failover(forced(kept=90, epoch=3), 5)
    assert "At least 40 writes" in board.state(5)["failovers"][0]["text"]


@pytest.mark.parametrize(
    ("failover", "tone", "lost"),
    [
        (Failover(leader="n1", is_forced=False, epoch=2, kept=9), "safe", ["0"]),
        (forced(kept=9), "at-risk", ["possible"]),
        (Failover(leader="n1", is_forced=True), "at-risk", ["possible"]),
        (Failover(leader="n1", is_forced=False), "unchecked", []),
    ],
)
def test_only_a_checked_failover_is_called_safe(failover, tone, lost):
    board = PageModel(KV, Sweep())
    play(board, view(1), view(1, committed=9))
    board.add_failover(failover, 3)
    state = board.state(3)
    assert [shown["tone"] for shown in state["failovers"]] == [tone]
    assert [row["lost"] for row in state["rows"]] == lost


def test_any_failover_is_a_risk_if_clients_choose_k():
    board = PageModel(find("redis"), Sweep())
    play(board, view(1))
    board.add_failover(Failover(leader="n1", is_forced=False), 3)
    (shown,) = board.state(3)["failovers"]
    assert (shown["tone"], "may have been lost" in shown["text"]) == ("at-risk", True)


def test_no_row_gets_the_writes_that_end_during_a_slow_click():
    board = PageModel(KV, Sweep())
    play(board, view(2, "Uuk"))
    for at_s in range(3, 30):
        board.mark_changing(at_s)
        board.add(second(5), at_s)
    assert board.state(30)["rows"] == []


def test_missed_polls_rank_below_clicks():
    board = PageModel(KV, Sweep())
    board.add(second(1), 0)
    play(board, view(1), view(1, "Uuus"), view(1, "Uuku"))
    assert {text: rank for at_s, text, rank in board.state(3)["marks"] if at_s > 1} == {
        "n3 unreachable": Rank.OBSERVED,
        "n3 up": Rank.OBSERVED,
        "n2 killed": Rank.REQUESTED,
    }


@pytest.mark.parametrize(("ms", "is_overloaded"), [(55, False), (166, True)])
def test_latency_that_the_links_do_not_explain_is_flagged(ms, is_overloaded):
    board = PageModel(KV, Sweep())
    play(board, view(2))
    for at_s in range(2, 6):
        board.add(second(ms), at_s)
    assert ("Overload" in board.state(6)["notes"]) == is_overloaded


def test_suggested_sweep_repeats_the_links_as_typed_and_says_how_long_it_takes():
    links = "a=it's a $file.log,b=2:3,b=2:3"
    typed = as_typed("--delay", ["web", "--delay-model", "fifo", f"--delay={links}"])
    command, least_time = Sweep([], typed, "0:100").suggest(view(1), {0, 2}, Offered(10))
    assert shlex.split(command)[2:6] == ["--k", "0,1,2", "--delay", links]
    assert least_time == "25 minutes"


@pytest.mark.usefixtures("posix_quoting")
def test_suggested_sweep_keeps_the_zones_when_a_button_has_set_the_delays():
    sweep = Sweep([], ["--delay", "b=1,b=2,c=3"], "b=1:1,b=2:2,c=3:3")
    command, _ = sweep.suggest(view(1, zones="abbc"), (), Offered(50))
    assert "--delay b=0:100,b=0:100,c=0:100 " in command


def test_mongodb_needs_a_majority_whatever_k_is():
    assert "keep their quorum if one secondary fails" in said(view(1), "mongodb")
    for k in (0, 1):
        assert "majority" in said(view(k, "Uuff"), "mongodb")


def test_poll_does_not_wait_for_a_slow_click():
    has_begun, may_end = threading.Event(), threading.Event()
    cluster = SimpleNamespace(
        leader_url="a",
        follower_urls={},
        nodes=(),
        check=lambda: None,
        quorum=lambda: Quorum(1, 2),
        set_quorum=lambda _: (has_begun.set(), may_end.wait()),
    )
    controller = Controller(cluster, find("postgres"), ())
    assert controller.poll().choices == {"k": ["0", "1", "2"]}
    with ThreadPoolExecutor() as threads:
        try:
            threads.submit(controller.act, Click("k", "2"))
            assert has_begun.wait(10)
            assert threads.submit(controller.poll).result(10).k == 1
        finally:
            may_end.set()


def links(text, leader_zone=None):
    return with_leader_zone(parse_links(text, "--delay"), leader_zone)


POSTGRES = {"engine": "postgres", "followers": 2, "links": links("1:3")}


@pytest.mark.parametrize(
    ("running", "options", "differing"),
    [
        (POSTGRES, {}, ""),
        (POSTGRES, POSTGRES | {"acks": ("fsync",), "settings": ("synchronous_standbys=ANY",)}, ""),
        (POSTGRES, {"engine": "kv"}, "--engine"),
        (POSTGRES, {"followers": 3}, "--followers"),
        (POSTGRES, {"links": links("5")}, "--delay"),
        (POSTGRES, {"acks": ("memory",)}, "--ack"),
        (POSTGRES, {"acks": ("memory", "fsync")}, "--ack"),
        (POSTGRES, {"settings": ("synchronous_standbys=FIRST",)}, "--set"),
        ({"followers": 2}, {"links": links("5")}, ""),
        ({"followers": 2}, {"links": links("1,2,3")}, "--delay"),
        ({"followers": 2}, {"delay_model": "fifo"}, "--delay-model"),
        ({"followers": 2}, {"engine": "compose"}, "--in"),
        ({"place": "compose"}, {}, ""),
        ({"engine": "etcd", "sizes": "3"}, {"engine": "etcd"}, ""),
        ({"engine": "etcd", "sizes": "3"}, {"sizes": "5"}, "--size"),
    ],
)
def test_background_cluster_is_used_unless_an_option_differs(running, options, differing):
    spec = ClusterRequest(**running).to_spec()
    assert differing_option(ClusterRequest(**options), spec) == differing


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"followers": 2}, "--engine kv --followers 2"),
        ({"place": "compose"}, "--engine kv --in compose --followers 5"),
        ({"links": links("b=1,b=2", "a")}, "--engine kv --leader-zone a --followers 2"),
        ({"engine": "etcd", "sizes": "3"}, "--engine etcd --size 3"),
        (
            POSTGRES | {"acks": ("apply",), "settings": ("synchronous_standbys=FIRST",)},
            "--engine postgres --set synchronous_standbys=FIRST --followers 2 --ack apply",
        ),
    ],
)
def test_suggested_sweep_describes_the_same_cluster(options, expected):
    spec = ClusterRequest(**options).to_spec()
    assert sweep_options(spec, spec.ack, None) == expected.split()


def test_no_row_shows_more_lost_than_acknowledged_writes():
    board = PageModel(KV, Sweep())
    play(board, view(0, "Cuuu"), view(0, "Cuuu", committed=407))
    for at_s in (4, 5):
        board.add(second(1), at_s)
    board.add_failover(forced(kept=0), 5)
    (row,) = board.state(5)["rows"]
    assert (row["lost"], row["acknowledged"]) == ("≥ 407", "≥ 407")


@pytest.mark.parametrize(
    ("statuses", "key_count", "tone", "text"),
    [
        (["match"] * 3, 9, "good", "all 3 followers caught up and matched the leader (9 keys)."),
        (["match"] * 3, None, "good", "log position (no data was compared)."),
        (["match"], 9, "doubtful", "1 of 3 followers caught up and matched the leader (9 keys)."),
        ([], None, "doubtful", "not checked, because no follower could be read."),
        (["match", "error", "error"], 9, "doubtful", "n2 and n3 could not be compared with"),
        (["mismatch", "error", "match"], 9, "bad", "n1 differed from the leader (why); n2 could"),
    ],
)
def test_parity_line_claims_only_what_was_compared(statuses, key_count, tone, text):
    checks = [
        ReplicaParity(f"url{n}", status, detail="why") for n, status in enumerate(statuses, 1)
    ]
    names = {f"url{n}": f"n{n}" for n in range(4)}
    line = parity.describe(Parity.of(checks, key_count), view(1), KV, names)
    assert line.tone == tone
    assert text in line.text


def test_replicas_are_not_compared_while_a_node_is_down():
    assert parity.why_unchecked(view(1), KV) is None
    assert parity.why_unchecked(view(1, "Uufu"), KV) is None
    assert "there is no leader" in parity.why_unchecked(view(1, "kuuu"), KV).text


def test_later_match_does_not_withdraw_a_mismatch():
    board, match = PageModel(KV, Sweep()), parity.parity_line("both matched", "good")
    board.add_parity(parity.parity_line("n1 differed", "bad"), 5)
    board.add_parity(match, 9)
    expected = {"tone": "bad", "text": "At 9 s, both matched. At 5 s, n1 differed."}
    assert board.state(9)["parity"] == expected
    assert closing_document(board, match).check == (
        "Parity",
        "both matched. At 5 s, n1 differed.",
        "bad",
    )


@pytest.mark.parametrize(("writes", "is_shown"), [(99, False), (100, True)])
def test_a_p99_is_shown_once_a_write_lies_beyond_it(writes, is_shown):
    board = PageModel(KV, Sweep())
    board.observe(view(1), Offered(50), 0)
    for at_s in (2, 3):  # a second counts when the next one ends
        board.add(Second({5_000_000: writes}, 0, 0, 0, 5_000_000), at_s)
    (row,) = board.results()["rows"]
    assert (row["acknowledged"], row["p99"] == row["max"]) == (str(writes), is_shown)


def printed_table(board):
    table = closing_document(board, parity.parity_line("both matched", "good")).table
    return {column.heading.split()[0]: column.texts for column in table.columns}


def test_final_table_has_each_configuration_in_the_order_of_time():
    board = PageModel(KV, Sweep())
    for at_s, k, factor in [(0, 2, 2), (10, 0, 1)]:
        board.observe(view(k), Offered(50), at_s)
        times = {factor * ms * 1_000_000: writes for ms, writes in {2: 190, 5: 9, 9: 1}.items()}
        for offset_s in (2, 3, 4):
            board.add(Second(times, 3 * factor, 4 * factor, 1, max(times)), at_s + offset_s)
    board.observe(view(0, committed=30), Offered(50), 15)
    board.add_failover(forced(kept=5), 16)
    assert printed_table(board) == {
        "configuration": ["k=2", "k=0"],
        "p50": ["4.0", "2.0"],
        "p99": ["10.0", "5.0"],
        "max": ["18.0", "9.0"],
        "acknowledged": ["400", "400"],
        "unknown": ["12", "6"],
        "refused": ["16", "8"],
        "lost": ["\N{EN DASH}", "≥ 25"],
    }


def test_each_request_name_has_its_own_latency_and_failures():
    board = PageModel(KV, Sweep(), "locust")
    board.observe(view(1), Offered(users=5), 0)
    reads, writes = {2_000_000: 30}, {9_000_000: 10}
    by_name = {"read": Named(reads, {"http_404": 1}), "write": Named(writes, {"http_503": 4})}
    for at_s in (2, 3):
        board.add(Second(reads | writes, 5, 0, 0, 9_000_000, by_name), at_s)
    table = printed_table(board)
    assert table["p50"] == ["2.0", "2.0", "9.0"]
    assert (table["succeeded"], table["failed"]) == (["40", "30", "10"], ["5", "1", "4"])


@pytest.mark.parametrize(
    ("kind", "users", "load"),
    [(None, None, Offered(50)), ("locust", None, Offered(users=5)), ("sql", 7, Offered(users=7))],
)
def test_first_load(kind, users, load):
    assert PageModel(KV, Sweep(), kind, users).first_load == load


def test_each_k_has_its_recent_wait_and_each_follower_its_share_of_the_quorums():
    recent, urls = RecentWaits(), ["leader", "x", "y", "z"]
    old_waits, old_ranks = Counter({(1, 900.0): 500}), Counter({("z", 1): 500})
    waits = Counter({(0, 1.0): 100, (1, 3.0): 100, (2, 20.0): 100, (3, 70.0): 100})
    ranks = Counter({("y", 1): 100, ("x", 2): 75, ("z", 2): 25, ("x", 3): 25, ("z", 3): 75})
    seen, board = view(2, zones="abac"), PageModel(KV, Sweep())
    recent.add_to(view(2), urls, Acknowledgments(waits=old_waits, ranks=old_ranks))
    recent.add_to(seen, urls, Acknowledgments(waits=old_waits + waits, ranks=old_ranks + ranks))
    play(board, seen)
    state = board.state(1)
    assert [bar["text"] for bar in state["waits"][1:]] == ["3.0 ms, a", "20.0 ms, b", "70.0 ms, c"]
    assert [bar["ms"] for bar in state["catch_up"]] == [69, 67, 50, 0]
    shares = [card["facts"][-1] for card in state["cards"][1:]]
    assert shares == [f"in {percent}% of quorums" for percent in (75, 100, 25)]


@pytest.mark.parametrize(("kind", "unknown"), [(None, 3), ("locust", 0)])
def test_requests_in_flight_at_a_stop_are_unknown_but_have_not_failed(kind, unknown):
    board = PageModel(KV, Sweep(), kind)
    board.add(Second({}, 0, 0, 0, 0, abandoned=3), 1)
    assert board.state(1)["seconds"][0][5] == unknown


def test_ramp_has_a_row_of_its_own():
    board = PageModel(KV, Sweep(), "locust")
    for at_s, ramp_users in enumerate([1, 2, 3, 4, None, None, None, None]):
        board.observe(view(1), Offered(users=5, ramp_users=ramp_users), 2 * at_s)
        board.add(second(5), 2 * at_s + 1.5)
    assert [*column(board.state(20), "p50")] == ["k=1, 5 users", "k=1, ramp to 5 users"]


@pytest.mark.parametrize(
    ("choices", "text"),
    [([], "cannot be changed"), (["0", "1", "2"], "from 0 to 2"), (["0", "2"], "must be 0 or 2")],
)
def test_refusal_of_a_k_names_the_valid_ones(choices, text):
    assert text in quorum_refusal(View(choices={"k": choices}))


@pytest.mark.parametrize(
    ("k", "seen", "text"),
    [
        (3, view(3, "Uuuf"), "k=3 is in force, but the change is not confirmed"),
        (3, view(1, "Uuuf"), "k is still 1, because too few followers are reachable"),
        (2, view(2, "Uuuf"), ""),
    ],
)
def test_unconfirmed_change_of_k_is_blamed_only_on_followers_that_are_missing(k, seen, text):
    explanation = unconfirmed_quorum(k, seen, KV)
    assert explanation.startswith(text)
    assert bool(explanation) == bool(text)


def test_parity_calls_a_replaced_primary_the_old_one_and_has_one_line():
    cards = [Card("leader", NodeState.KILLED), Card("follower1", NodeState.UP, leads=True)]
    check = ReplicaParity("a", "error", detail="refused\n\tIs the server running?")
    line = parity.describe(Parity.of([check]), View(cards), find("postgres"), {"a": "leader"})
    assert line.text.startswith("old primary could not be")
    assert "refused Is the server running?" in line.text


@pytest.mark.parametrize(
    ("k", "goes_to_leader", "is_at_risk"), [(0, False, True), (0, True, False), (1, False, False)]
)
def test_application_may_write_to_a_partitioned_old_leader(k, goes_to_leader, is_at_risk):
    board, load = PageModel(KV, Sweep(), "locust"), Offered(users=5, goes_to_leader=goes_to_leader)
    board.observe(view(k, "Cuuu"), load, 0)
    board.observe(view(k, "cUuu", epoch=2), load, 1)
    for at_s in (3, 4):
        board.add(second(1), at_s)
    state = board.state(4)
    assert ("Data loss" in state["notes"]) == is_at_risk
    assert (state["rows"][0]["lost"] == "possible") == is_at_risk
    board.observe(view(k, "uUuu", epoch=2), load, 5)
    assert "Data loss" not in board.state(5)["notes"]


def test_stall_is_the_lower_bound_of_the_maximum():
    board = PageModel(KV, Sweep())
    board.observe(view(3, "Uuuf"), Offered(50), 0)
    for at_s in range(1, 6):
        board.add(Second({}, 0, 0, waiting=3, longest_ns=0), at_s)
    assert board.state(5)["rows"][0]["max"] == "≥ 4,000"


def test_failover_that_may_have_lost_writes_is_in_the_table_and_the_last_output():
    board = PageModel(find("valkey"), Sweep())
    play(board, view(1))
    board.add_failover(Failover(leader="n1", is_forced=False), 2)
    assert board.state(2)["rows"][0]["lost"] == "possible"
    (warning,) = closing_document(board, parity.parity_line("unchecked", "doubtful")).warnings
    assert "may have been lost" in warning.cause


def test_possible_loss_is_in_the_rows_that_acknowledged_writes():
    board, at_s = PageModel(find("valkey"), Sweep()), 0
    for seen, writes in ((view(3), 50), (view(1), 50), (view(0, "Cuuu"), 50), (view(2, "Cuuu"), 0)):
        board.observe(seen, Offered(50), at_s)
        for at_s in range(at_s + 2, at_s + 5):  # noqa: B020
            board.add(second(1, writes), at_s)
    board.add_failover(Failover(leader="n1", is_forced=False), at_s)
    at_risk = [name for name, lost in column(board.state(at_s), "lost").items() if lost != ABSENT]
    assert sorted(at_risk) == ["k=0, n0 (primary) partitioned", "k=1"]


def test_stall_during_a_click_is_in_no_row():
    board = PageModel(KV, Sweep())
    board.observe(view(0, "Cuuu"), Offered(50), 0)
    for at_s in range(1, 6):
        board.mark_changing(at_s)
        board.add(Second({}, 0, 0, waiting=3, longest_ns=0), at_s)
    assert board.state(5)["rows"] == []
