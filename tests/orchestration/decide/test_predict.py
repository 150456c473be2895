"""The forecast from links alone."""

import json
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from orchestration.cli.main import cli, run
from tests.docs.pages import ROOT


def predicted(*options):
    invocation = CliRunner().invoke(cli, ["predict", *options, "--json"], standalone_mode=False)
    assert invocation.exception is None, invocation.output
    return json.loads(invocation.stdout)


def test_nearest_follower_in_the_leaders_zone_is_a_trap():
    """k=1 costs half a millisecond and survives the leader, but not its zone."""
    ks = predicted("--delay", "a=0.3:0.6,b=1:2,c=70:90", "--writes-per-s", "2000")
    assert [quorum["p50_ms"] for quorum in ks] == pytest.approx([0, 0.45, 1.5, 80], rel=0.01)
    assert [quorum["last"] for quorum in ks[1:]] == [
        f"follower {number} (zone {zone})" for number, zone in enumerate("abc", 1)
    ]
    assert [quorum["lost"]["leader"] for quorum in ks] == pytest.approx([0.9, 0, 0, 0], rel=0.01)
    assert [quorum["lost"]["its zone a"] for quorum in ks] == pytest.approx(
        [3, 2.1, 0, 0], rel=0.01
    )


def test_minutes_without_writes_are_those_in_which_too_few_followers_are_up():
    """With k = n one follower is enough: 2 followers, 5 times 18 minutes each."""
    ks = predicted("--followers", "2", "--outages", "5", "--outage", "18m")
    assert ks[0]["blocked_minutes"] == 0
    assert ks[1]["blocked_minutes"] == pytest.approx(90 * 90 / (365.25 * 24 * 60))
    assert ks[2]["blocked_minutes"] == pytest.approx(2 * 90, rel=0.001)


def test_forecast_needs_no_zones_and_few_followers():
    """Of a single follower none survives a fault that takes it, too."""
    (quorum,) = predicted("--followers", "1", "--k", "1", "--delay", "5")
    assert quorum["lost"] == {"leader": 0.0, "leader and one more": None}


@pytest.mark.parametrize("options", [["--followers", "0"], ["--engine", "etcd", "--size", "1"]])
def test_single_node_loses_everything(capsys, options):
    (quorum,) = predicted(*options)
    assert (quorum["p50_ms"], quorum["lost"]["leader"]) == (0, None)
    assert " all " in printed(capsys, *options)


def test_one_row_is_limited_by_the_mean_wait(capsys):
    assert run(["predict", "--delay", "1,5", "--json"]) == 0
    limits = [quorum["commits_per_s_per_row"] for quorum in json.loads(capsys.readouterr().out)]
    assert limits == [None, pytest.approx(1_000, rel=0.01), pytest.approx(200, rel=0.01)]


def printed(capsys, *options):
    assert run(["predict", *options]) == 0
    return " ".join(capsys.readouterr().out.split())


def test_example_of_the_guide_prints_what_the_guide_shows(capsys):
    guide = (ROOT / "docs/guides/network.md").read_text("utf-8")
    options, _, rest = guide.partition("$ quorumeter predict ")[2].partition("\n")
    shown = rest.partition("```text")[2].partition("```")[0]

    def without_rules(text):
        return [word for word in text.split() if any(map(str.isalnum, word))]

    assert without_rules(printed(capsys, *shlex.split(options))) == without_rules(shown)


@pytest.mark.parametrize(("zone", "k"), [("a", 2), ("b", 3), ("elsewhere", 1)])
def test_leaders_zone_decides_which_k_survives_it(capsys, zone, k):
    text = printed(capsys, "--delay", "a=1,b=5,b=9", "--leader-zone", zone)
    assert f"(k={k}) is predicted" in text
    assert f"zone {zone} fails:" in text


def test_each_follower_has_the_times_of_its_own_file():
    Path("far.csv").write_text("rtt_us\n" + "30500\n" * 90 + "80500\n" * 10)
    Path("near.log").write_text("2.5\n" * 10)
    rows = predicted("--delay", "far.csv,near.log", "--k", "1,2")
    assert [(row["last"], (row["p50_ms"], row["p99_ms"])) for row in rows] == [
        ("follower 2", pytest.approx((2.5, 2.5), rel=0.02)),
        ("follower 1", pytest.approx((30.5, 80.5), rel=0.02)),
    ]


def test_writes_that_are_far_apart_do_not_hold_each_other_up():
    options = ("--followers", "1", "--k", "1", "--delay", "0:100", "--delay-model", "fifo")
    (row,) = predicted(*options, "--writes-per-s", "5")
    assert row["p50_ms"] == pytest.approx(50, rel=0.02)


def test_expected_loss_of_zero_is_not_presented_as_a_guarantee(capsys):
    """With constant, equal delays the model loses nothing at k=1, but one follower can lag."""
    text = printed(capsys, "--delay", "a=5,b=5")
    assert "(k=2)" in text
    assert " 1 5.0 5.0 none < 0.01 " in text
    assert " 2 5.0 5.0 none none " in text


@pytest.mark.parametrize(("rate", "row"), [("0.1", " 0.0 < 0.01 "), ("100000", " 0.0 230 ")])
def test_small_and_large_losses_are_readable(capsys, rate, row):
    assert row in printed(capsys, "--delay", "2.3", "--followers", "2", "--writes-per-s", rate)


def test_failure_of_the_second_data_center_is_reported(capsys):
    text = printed(capsys, "--delay", "dc1=0.3,dc2=5,dc2=5")
    assert "dc1 or dc2" in text


def test_answer_is_short(capsys):
    assert run(["predict", "--delay", "a=0.5,b=2,c=80"]) == 0
    prose = [line for line in capsys.readouterr().out.splitlines() if not line.startswith(" ")]
    assert 0 < len(" ".join(prose).split()) <= 80


def test_priority_order_waits_for_the_first_standbys_however_slow():
    options = ("--engine", "postgres", "--delay", "40,2,6")
    first = ("--set", "synchronous_standbys=FIRST")
    fastest, in_order = predicted(*options), predicted(*options, *first)
    assert [row["p50_ms"] for row in fastest] == pytest.approx([0, 2, 6, 40], rel=0.01)
    assert [row["p50_ms"] for row in in_order] == pytest.approx([0, 40, 40, 40], rel=0.01)
    assert [row["last"] for row in in_order[1:]] == ["follower 1"] * 3
    # By the time the slow standby has acknowledged a write, the others have it too.
    assert fastest[1]["lost"]["leader and one more"] == pytest.approx(4)
    assert in_order[1]["lost"]["leader and one more"] == 0


def test_the_engine_supplies_the_nouns_and_the_delay_model(capsys):
    text = printed(capsys, "--engine", "postgres", "--delay", "a=1:2,b=3:4")
    in_order = predicted("--followers=2", "--delay-model=fifo")
    assert predicted("--engine", "postgres") == in_order != predicted("--followers=2")
    assert not {"leader", "leader's", "follower", "followers"} & set(text.split())


def test_a_log_in_order_delays_acknowledgments_and_raises_the_loss():
    """At k=0, a failover loses the writes of the time that k=1 would have waited."""
    links = ("--followers", "2", "--delay", "0:100", "--writes-per-s", "1000")
    independent, in_order = predicted(*links), predicted(*links, "--engine", "postgres")
    for at_0, at_1, _ in (independent, in_order):
        mean_wait_s = 1 / at_1["commits_per_s_per_row"]
        assert at_0["lost"]["leader"] == pytest.approx(1_000 * mean_wait_s, rel=0.03)
    assert independent[0]["lost"]["leader"] == pytest.approx(100 / 3, rel=0.01)
    assert in_order[0]["lost"]["leader"] > 2 * independent[0]["lost"]["leader"]


def test_only_quorums_that_the_engine_supports_are_offered(capsys):
    options = ("--engine", "mariadb", "--delay", "a=1,b=5,c=9")
    assert [row["k"] for row in predicted(*options)] == [0, 1]
    text = printed(capsys, *options)
    assert "k=2" not in text
    assert "zone a can lose" in text
    assert "rpl_semi_sync_master_timeout" in text
    assert [row["k"] for row in predicted("--engine", "etcd", "--size", "3")] == [1]
    assert [row["k"] for row in predicted("--engine", "mongodb", "--ack", "majority")] == [1]


def test_an_engine_that_needs_a_majority_is_down_without_one():
    rows = predicted("--engine", "mongodb", "--followers", "4", "--k", "0-2")
    assert [row["guarantees"]["failures_without_blocking"] for row in rows] == [2, 2, 2]
    assert rows[0]["blocked_minutes"] == rows[2]["blocked_minutes"] > 0


@pytest.mark.parametrize(
    ("options", "note"),
    [
        ("--ack fsync", "--ack does not change the prediction"),
        ("--in compose --followers 2", "--in is ignored"),
        ("--engine postgres", "assumes round-trip times of 0 to 100 ms"),
        ("--engine postgres --delay 1", ""),
        ("--engine mongodb --ack majority --delay 1", ""),
        ("--scenario disks", ""),
        ("", ""),
    ],
)
def test_defaults_and_options_without_effect_are_reported(capsys, options, note):
    assert run(["predict", "--json", *options.split()]) == 0
    notes = capsys.readouterr().err
    assert note in notes if note else not notes


def test_options_replace_the_scenarios_existing_cluster(tmp_path):
    path = tmp_path / "scenario.toml"
    path.write_text('[cluster]\nattach = "http://127.0.0.1:1"\n')
    options = ("--k", "2", "--followers", "3", "--delay-model", "fifo")
    assert [row["k"] for row in predicted("--scenario", str(path), *options)] == [2]


def test_option_that_the_scenarios_engine_cannot_have_needs_another_engine(tmp_path):
    path = tmp_path / "scenario.toml"
    path.write_text('[cluster]\nengine = "postgres"\nack = "apply"\n')
    options = ("--scenario", str(path), "--k", "2", "--delay-model", "independent")
    assert run(["predict", *options]) == 64
    assert [row["k"] for row in predicted(*options, "--engine", "kv", "--ack", "memory")] == [2]


def test_a_quorum_that_the_named_engine_cannot_have_is_refused(capsys):
    assert run(["predict", "--engine", "mariadb", "--k", "2"]) == 64
    assert "at most 1 replica" in capsys.readouterr().err
