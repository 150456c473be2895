"""The plan of a chaos run, and the conclusions from its records."""

import json
import re
import threading
from copy import replace
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import same_links
from orchestration.cli.main import run as run_command
from orchestration.config.links import parse_links
from orchestration.engines.base.faults.injection import FAULTS, MEANINGS
from orchestration.engines.etcd import ETCD
from orchestration.engines.interface.registry import DEFAULT_ENGINE, ENGINES, find
from orchestration.engines.interface.status import ClusterInfo, Node, Quorum
from orchestration.errors import ExitCode, UsageError
from orchestration.failover.chaos import results as chaos_results
from orchestration.failover.chaos.campaign import Campaign, Clients, ClusterRun
from orchestration.failover.chaos.checking import Writes
from orchestration.failover.chaos.command import create_run
from orchestration.failover.chaos.plan import (
    MOST_KILLS,
    ROUND_S,
    Membership,
    check_place,
    make_attached_plan,
    make_plan,
    notes_on_defaults,
)
from orchestration.failover.chaos.report import conclude, document, files
from orchestration.failover.chaos.results import summarise
from orchestration.histories.operation import Kind, Operation, Outcome
from orchestration.load.contract.clients import ClientsPlan
from orchestration.runs.folder import RunFolder
from orchestration.system.interrupt import SignalGuard
from tests.orchestration.failover.chaos.simulated import MS, cluster, lost_leader, run_of, table_of
from tests.orchestration.requests import chaos_request


def test_junit_tells_runs_apart_by_their_settings():
    """The class name stays the same. The number of faults and the seed are no difference."""

    def settings_of(**options):
        run = run_of([lost_leader()])
        run.manifest.plan = make_plan(chaos_request(quorums="1", **options), fresh_seed=1)
        xml = files(run, summarise(run))["junit.xml"].decode()
        assert 'classname="quorumeter.chaos.quorums"' in xml
        return re.findall('name="settings" value="(.*?)"', xml)[0]

    assert settings_of() == settings_of(kills=3, seed=5) == ""
    assert settings_of(engine="valkey") == "engine=valkey"
    several = [{}, {"rule": "most-received"}, {"followers": 3}, {"acks": ("fsync",)}]
    assert len({settings_of(**options) for options in several}) == len(several)


def test_seed_gives_the_same_faults_again():
    """And those of a run that is resumed are others."""
    plan = make_plan(chaos_request(kills=20), fresh_seed=7)
    assert plan == make_plan(chaos_request(kills=20, seed=7), fresh_seed=8)
    assert plan.planned_faults(1, 0, range(6)) == plan.planned_faults(1, 0, range(6))
    assert plan.planned_faults(1, 0, range(6)) != plan.planned_faults(1, 4, range(6))
    assert [planned.fault for planned in plan.planned_faults(1, 0, range(6))][:4] == [
        "crash",
        "isolate",
    ] * 2


@pytest.mark.parametrize(("delay", "turns"), [("1:2", 3), ("1,2,3", 10)])
def test_write_quorums_take_turns(delay, turns):
    """The smallest k begins, because the pilot runs on the first cluster."""
    request = chaos_request(links=parse_links(delay, "--delay"), quorums="0-3")
    plan = make_plan(request, fresh_seed=7)
    order = [k for k, _ in plan.clusters()]
    blocks = [tuple(order[first : first + 4]) for first in range(0, len(order), 4)]
    assert [sorted(block) for block in blocks] == [[0, 1, 2, 3]] * turns
    assert order[0] == 0
    assert len({*blocks}) > 1


def test_single_write_quorum_keeps_its_cluster():
    assert make_plan(chaos_request(quorums="1"), fresh_seed=7).clusters() == [(1, range(10))]


@pytest.mark.parametrize("delay", ["1:2", "1,2,3"])
@pytest.mark.parametrize("faults", ["crash,isolate,zone", "crash,isolate,pause,zone,long-isolate"])
@pytest.mark.parametrize(("kills", "first_part"), [(10, 0), (2, 7), (50, 13)])
def test_each_k_follows_the_rotation_also_in_a_resumed_run(delay, faults, kills, first_part):
    request = chaos_request(links=parse_links(delay, "--delay"), faults=faults, kills=kills)
    plan = make_plan(request, fresh_seed=7)
    injected: dict[int, list[str]] = {k: [] for k in plan.quorums}
    for part, (k, numbers) in enumerate(plan.clusters(), first_part):
        injected[k] += [planned.fault for planned in plan.planned_faults(k, part, numbers)]
    assert [*injected.values()] == [[*plan.rotation * kills][:kills]] * len(plan.quorums)


@given(kills=st.integers(1, 1_000))
def test_many_faults_are_spread_over_several_clusters(kills):
    """Each k gets all of them, and no cluster grows without end."""
    clusters = make_plan(chaos_request(quorums="1,3", kills=kills), fresh_seed=7).clusters()
    assert all(0 < len(each) <= MOST_KILLS for _, each in clusters)
    assert [sum(len(each) for at, each in clusters if at == k) for k in (1, 3)] == [kills, kills]


@pytest.mark.parametrize(
    ("request_", "hint"),
    [
        (
            chaos_request(engine="fixed"),
            "Use --engine with kv, valkey, redis, postgres, etcd, nats",
        ),
        (
            chaos_request(engine="patroni", settings=("synchronous_mode=no",)),
            "quorum, quorum-strict, on or strict",
        ),
        (
            chaos_request(engine="postgres", faults="crash-server"),
            "pause, zone, long-isolate and silent-follower.$",
        ),
        (chaos_request(engine="mongodb", followers=1), "Set --followers to 2 or more"),
        (chaos_request(engine="mongodb", followers=2, further=1), "at most 0"),
        (chaos_request(engine="mongodb", acks=("majority",), quorums="2"), "--k must be 1"),
        (chaos_request(engine="etcd", quorums="1"), "always waits for a majority"),
        (chaos_request(engine="etcd", followers=3), "an even number of followers"),
        (
            chaos_request(engine="plain", links=same_links(1, (0.0, 5.0))),
            "plain does not support link delays",
        ),
        (
            chaos_request(engine="plain", faults="isolate"),
            "accepts crash, pause and silent-follower.$",
        ),
        (chaos_request(engine="mariadb", quorums="0-2"), "at most 1 replica"),
        (chaos_request(faults="crash,flood"), "'flood' is not available.* crash, isolate, pause"),
        (chaos_request(engine="mongodb", followers=7), "at most 6 voting"),
        (chaos_request(followers=0), "Set --followers to 1 or more"),
        (chaos_request(engine="plain", lagging=1), "partitions, which are not supported for plain"),
        (chaos_request(faults="wipe"), "It requires --ack fsync"),
        (chaos_request(followers=3, quorums="2", lagging=2), "at most 1 follower can lag"),
        (chaos_request(quorums="3", further=1, lagging=2), "at most 1 follower can lag"),
        (
            chaos_request(engine="valkey", quorums="1", links=same_links(1, (0.0, 0.0)), lagging=1),
            "--delay",
        ),
        (
            chaos_request(engine="valkey", links=same_links(1, (0.0, 0.0)), faults="isolate"),
            "--delay",
        ),
        (chaos_request(acks=("apply",)), "--ack must be memory or fsync"),
        (chaos_request(rule="luck"), "--rule luck. Use quorum.* most-received"),
        (chaos_request(followers=3, quorums="4"), "0-3"),
        (
            chaos_request(quorums="2-3", further=5),
            "take down 5 followers .* at most 4 .*lower --follower-failures",
        ),
        (chaos_request(engine="etcd", further=2), "take down 2 followers .* at most 1"),
        (
            chaos_request(faults="zone", links=parse_links("a=1,a=2", "--delay")),
            "at most 1 down. To fix this, put fewer followers in the leader's zone or add",
        ),
    ],
)
def test_what_is_not_possible_is_refused_before_anything_starts(request_, hint, monkeypatch):
    """With what is possible. Engines of users may lack delays, or a way to replace the leader."""
    monkeypatch.setitem(ENGINES, "plain", replace(ETCD, name="plain", delay_ms=None))
    monkeypatch.setitem(ENGINES, "fixed", replace(ETCD, name="fixed", promotes=()))
    with pytest.raises(UsageError, match=hint):
        make_plan(request_, fresh_seed=1)


MEMBERSHIP = Membership(nodes=("f1", "f2", "l"), leader="l")


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        ({"attach_url": None, "allowed": "l"}, "with --attach"),
        ({"attach_url": None, "follower_urls": ("http://b",)}, "with --attach"),
        ({"attach_url": "postgresql://u@a/b"}, "an existing postgres cluster"),
        ({"attach_url": "valkey://a"}, "an existing valkey cluster"),
        ({"followers": 3}, "--followers cannot be used with --attach"),
        ({"acks": ("fsync",)}, "--ack cannot be used with --attach"),
        ({"links": same_links(1, (0.0, 0.0))}, "--delay cannot be used with --attach"),
        ({"faults": "crash"}, "--faults crash cannot .*--lagging"),
        ({"further": 1}, "--follower-failures cannot .*--lagging"),
    ],
)
def test_what_a_running_cluster_cannot_suffer_is_refused(options, hint):
    """Before it is asked anything."""
    check_place(chaos_request(attach_url="http://a", faults="isolate", lagging=1, is_aimed=True))
    with pytest.raises(UsageError, match=hint):
        check_place(chaos_request(**{"attach_url": "http://a", **options}))


@pytest.mark.parametrize(
    ("allowed", "hint"),
    [
        (
            None,
            "not include f1, f2 and l. .* any node can become the leader.* --allow-faults f1,f2,l",
        ),
        ("l, f1", "not include f2. "),
        ("l,f1,f2,f3", "'f3', which is not in the cluster. Its nodes are f1, f2 and l"),
    ],
)
@pytest.mark.usefixtures("posix_quoting")
def test_faults_have_to_be_allowed_on_all_nodes(allowed, hint):
    """The message has what to type."""
    request = chaos_request(attach_url="http://a", allowed=allowed)
    with pytest.raises(UsageError, match=hint):
        make_attached_plan(request, MEMBERSHIP, Quorum(1, 2), ClusterInfo("memory"), fresh_seed=1)


def test_running_cluster_is_tried_as_it_is():
    """With its own k, followers, acknowledgments and delays."""
    request = chaos_request(attach_url="http://a", allowed="l,f1,f2", lagging=1)
    facts = ClusterInfo("fsync", (3.0, 4.0))
    plan = make_attached_plan(request, MEMBERSHIP, Quorum(1, 2), facts, fresh_seed=1)
    assert (plan.quorums, plan.cluster.followers, plan.cluster.ack, plan.delay_ms) == (
        (1,),
        2,
        "fsync",
        (3.0, 4.0),
    )
    assert plan.faults == ("isolate",)
    with pytest.raises(UsageError, match="0-2"):
        make_attached_plan(
            replace(request, cluster=replace(request.cluster, quorums="3")),
            MEMBERSHIP,
            Quorum(1, 2),
            facts,
            fresh_seed=1,
        )


def test_zone_failure_takes_down_the_followers_in_it():
    """Each fault on a new cluster, whose leader is the one that the links are given for."""
    links = parse_links("a=10:20,b=40:60,a=10:20,c=40:60", "--delay")
    request = chaos_request(links=links, quorums="0-3", kills=3, faults="crash,zone", further=1)
    plan = make_plan(request, fresh_seed=3)
    assert [len(numbers) for _, numbers in plan.clusters()] == [1] * 12
    planned_faults = [
        plan.planned_faults(k, part, numbers)[0]
        for part, (k, numbers) in enumerate(plan.clusters())
    ]
    assert [planned.fault for planned in planned_faults[::4]] == ["crash", "zone", "crash"]
    zones = [planned.followers for planned in planned_faults if planned.fault == "zone"]
    assert all(
        failed[:2] == (0, 2) and {*failed[2:]} < {1, 3} and len(failed) == 3 for failed in zones
    )
    assert plan.most_taken == 3


def test_forecast_of_a_zone_failure_follows_from_its_links():
    """At k=1 a write is in the zone alone from 15 ms on until 46.7 ms, on average."""
    links = parse_links("a=10:20,b=40:60,c=40:60", "--delay")
    plan = make_plan(chaos_request(links=links, quorums="0-2", faults="zone"), fresh_seed=3)
    assert [plan.forecast_ms(k) for k in plan.quorums] == pytest.approx([46.67, 31.67, 0], abs=0.01)
    alone = make_plan(chaos_request(faults="zone", links=same_links(1, (0, 60))), fresh_seed=3)
    assert alone.forecast_ms(0) == pytest.approx(10, abs=0.1)  # the first of five
    assert alone.forecast_ms(1) == 0
    run = run_of([lost_leader(fault="zone", lost=["a"] * 4)], cluster(timeline={}))
    run.manifest.plan, run.manifest.forecast_ms = plan, {1: 30.0}
    # Two thirds of 200 writes/s are checked.
    assert table_of(run, "Lost writes per zone failure").rows == [("1", "4.0", "4.0")]


def test_followers_that_lag_are_others_than_those_that_crash():
    """Else fewer nodes would lack writes than was asked for."""
    request = chaos_request(followers=5, quorums="2", further=1, lagging=2, kills=24)
    plan = make_plan(request, fresh_seed=3)
    planned_faults = plan.planned_faults(2, 0, range(24))
    chosen = {(*planned.followers, *planned.lagging) for planned in planned_faults}
    assert all(len({*numbers}) == 3 for numbers in chosen)
    assert {number for numbers in chosen for number in numbers} == {*range(5)}


@pytest.mark.parametrize(("late_ms", "verdict"), [(0.4, "valid"), (40.0, "unknown")])
def test_aims_that_were_not_met_leave_the_verdict_unknown(late_ms, verdict):
    """In more than half of the tries; what was under way does not matter then."""
    rounds = [lost_leader(number, aim_ms=late_ms, in_flight=0) for number in range(6)]
    (outcome,) = summarise(run_of([*rounds, *(lost_leader(9, aim_ms=0.4),) * 5])).outcomes
    assert outcome.verdict == verdict
    assert (outcome.faults, outcome.idle) == ((11, 0) if verdict == "valid" else (5, 6))
    assert outcome.why == (
        []
        if verdict == "valid"
        else ["only 5 of 11 faults occurred within 5 ms of an acknowledgment"]
    )


@pytest.mark.parametrize(("followers", "k"), [(None, 2), (2, 1), (4, 2)])
def test_members_that_choose_their_leader_have_one_write_quorum(followers, k):
    """A majority, less the leader; the members elect the next leader themselves."""
    plan = make_plan(chaos_request(engine="etcd", followers=followers), fresh_seed=1)
    assert (plan.quorums, plan.rule, plan.faults) == ((k,), "own", ("crash", "isolate"))


def test_only_those_that_are_promoted_have_to_be_noticed_first():
    """The outage of members that choose by themselves is all of it."""
    promoted = run_of([lost_leader()])
    chosen = run_of([lost_leader()])
    chosen.manifest.plan = make_plan(chaos_request(engine="etcd", followers=2), fresh_seed=1)
    headings = [table_of(run, "").columns[-1].heading for run in (promoted, chosen)]
    assert ["detection" in heading for heading in headings] == [True, False]


def test_no_loss_is_reported_with_its_bound():
    """None of 300 may still be 1%."""
    run = run_of([lost_leader(number) for number in range(300)])
    summary = summarise(run)
    (outcome,) = summary.outcomes
    assert (summary.verdict, outcome.losing, outcome.faults) == ("valid", 0, 300)
    assert outcome.losing_share_at_most == pytest.approx(0.00994, abs=1e-5)
    assert chaos_results.losses_in_words(outcome, DEFAULT_ENGINE) == "0 of 300 (at most 0.99%)"
    assert table_of(run, "Risk of data loss").rows[0][1] == "at most 0.99%"
    assert conclude(summary) == (ExitCode.OK, "")


@pytest.mark.parametrize("idle", [{"in_flight": 0}, {"recent": 0}])
def test_faults_that_hit_no_writes_leave_the_verdict_unknown(idle):
    """What was not tried is not proved."""
    rounds = [lost_leader(number, **idle) for number in range(6)] + [lost_leader(9)]
    summary = summarise(run_of(rounds))
    assert (summary.verdict, summary.outcomes[0].faults, summary.outcomes[0].idle) == (
        "unknown",
        1,
        6,
    )
    assert conclude(summary)[0] is ExitCode.UNKNOWN
    none = summarise(run_of(rounds[:6]))
    assert "unknown" in none.sentence
    assert none.outcomes[0].why[0] in conclude(none)[1]
    assert chaos_results.losses_in_words(none.outcomes[0], DEFAULT_ENGINE) == "unknown"


@pytest.mark.parametrize(
    ("rounds", "part", "why"),
    [
        ([lost_leader(lost=["once-a-1", "once-a-2"])], {}, "1 of 1 fault caused data loss"),
        # A write that an idle moment's fault has cost counts all the same.
        ([lost_leader(lost=["once-a-1"], in_flight=0)], {}, "1 of 1 fault caused data loss"),
        ([lost_leader()], {"lost_unseen": ["once-a-7"]}, "found 1 lost write that"),
        ([lost_leader()], {"replicas": "mismatch"}, "the replicas held different data"),
        (
            [lost_leader()],
            {"verdict": "violated", "reason": "process 3 read 1 after 2 had replaced it"},
            "process 3 read 1",
        ),
    ],
)
def test_broken_promise_is_a_violation(rounds, part, why):
    """Whichever way it shows."""
    run = run_of(rounds, cluster(**part))
    summary = summarise(run)
    assert summary.verdict == "violated"
    assert why in summary.outcomes[0].why[0]
    code, reason = conclude(summary)
    assert code is ExitCode.VIOLATED
    assert (why if not summary.outcomes[0].lost else "lost data") in reason
    assert b"<failure" in files(run, summary)["junit.xml"]
    assert summary.outcomes[0].losing or why in document(run, summary).warnings[0].cause


def test_loss_that_no_fault_showed_is_not_reported_as_none_of_them():
    run = run_of([lost_leader()], cluster(lost_unseen=["once-a-7"]))
    page = document(run, summarise(run))
    assert "lost data" in page.sentence
    assert "1 lost write" in page.warnings[0].cause


def test_run_that_lacks_a_write_quorum_is_not_valid():
    """It was stopped before it had tried all."""
    run = run_of([lost_leader()])
    run.manifest.plan = make_plan(chaos_request(quorums="1,2"), fresh_seed=1)
    assert summarise(run).verdict == "unknown"


def write(start_ms, end_ms, outcome=Outcome.OK):
    return Operation(
        process=1,
        kind=Kind.WRITE,
        outcome=outcome,
        start_ns=start_ms * MS,
        end_ns=end_ms * MS,
        key="once-a",
        value="a",
    )


def test_outage_is_the_longest_time_without_an_acknowledged_write():
    """From the last one before the fault on; what failed does not end it."""
    writes = Writes(
        [
            write(0, 10),
            write(980, 1_005, Outcome.UNKNOWN),
            write(900, 990),
            write(1_100, 1_110, Outcome.FAILED),
            write(1_200, 1_300),
            write(1_300, 1_310),
        ]
    )
    measured = writes.measure(lost_leader(1))
    assert measured.outage_ms == pytest.approx(310.0)
    assert (measured.in_flight, measured.recent) == (1, 2)


@pytest.mark.parametrize("whole_since_ms", [0, 600])
def test_rate_before_a_fault_is_that_of_the_time_with_load(whole_since_ms):
    """Forecasts and yearly losses are scaled by it."""
    ends_ms = list(range(700, 1_000, 2))
    if whole_since_ms:
        ends_ms.insert(0, 100)
    writes = Writes([write(end_ms - 5, end_ms) for end_ms in ends_ms])
    measured = writes.measure(lost_leader(1), whole_since_ms * MS)
    assert measured.writes_per_s == pytest.approx(500, rel=0.01)


@pytest.mark.parametrize(("end_ms", "late"), [(1_040, 0), (1_060, 1)])
def test_lost_write_is_late_if_another_node_led_when_it_was_acknowledged(end_ms, late):
    measured = Writes([write(990, end_ms)]).measure(lost_leader(1, lost=["once-a"]))
    run = run_of([measured], cluster())
    assert (measured.lost_late, table_of(run, "Writes").rows[0][4]) == (late, str(late))


def test_promoter_is_the_engine_that_has_it(capsys):
    dry_run = ["chaos", "--promoter", "patroni", "--dry-run", "--json", "--engine"]
    assert run_command([*dry_run, "postgres"]) == 0
    plan = json.loads(capsys.readouterr().out)["plan"]
    assert (plan["engine"], plan["rule"]) == ("patroni", "own")
    assert run_command([*dry_run, "mysql"]) == 64
    assert "patroni works only with postgres" in capsys.readouterr().err


def test_options_in_the_notes_on_defaults_make_the_runs_match(capsys):
    def dry_run(command, *options):
        cluster = "--engine=postgres", "--followers=5"
        assert run_command([command, *cluster, "--dry-run", "--json", *options]) == 0
        printed = capsys.readouterr()
        return json.loads(printed.out), printed.err

    (chaos, note), (sweep, _) = dry_run("chaos"), dry_run("sweep")
    assert chaos["clusters"] != sweep["clusters"]
    delay, quorums = (match.split() for match in re.findall(r"pass (--\w+ [\d:-]+)", note))
    (chaos, note), (sweep, _) = dry_run("chaos", *quorums), dry_run("sweep", *delay)
    assert chaos["clusters"] == sweep["clusters"]
    assert chaos["plan"]["quorums"] == sweep["scenario"]["quorums"]
    assert "--k" not in note
    assert dry_run("chaos", *delay, *quorums)[1] == dry_run("chaos", "--quiet")[1] == ""


@pytest.mark.parametrize("options", [{"followers": 1}, {"quorums": "1"}])
def test_defaults_that_equal_those_of_a_sweep_get_no_note(options):
    request = chaos_request(**options)
    assert notes_on_defaults(request.cluster, make_plan(request, fresh_seed=1)) == []


def test_settings_of_an_engine_reach_its_clusters(tmp_path):
    request = chaos_request(engine="patroni", settings=("synchronous_mode=on",))
    cluster_run = ClusterRun(
        make_plan(request, fresh_seed=1), RunFolder(tmp_path, tmp_path), 0, 1, SignalGuard()
    )
    assert cluster_run.plan.cluster.settings == {"synchronous_mode": "on"}


def test_each_fault_has_its_words_and_its_time():
    assert [*chaos_results.FAULT_NAMES] == [*MEANINGS] == [*ROUND_S] == [*FAULTS]


def test_writes_around_a_fault_count_where_they_were_acknowledged():
    writes = Writes([write(0, 1_250), write(910, 920), write(920, 950), write(1_390, 1_400)])
    rounds = [lost_leader(1)]
    assert writes.timeline(rounds, "crash")[9:15] == [20, 0, 0, 10, 0, None]
    assert writes.response_ms(rounds, "crash")["p50"][9:13] == [20, None, None, 1_250]


def test_chart_of_faults_shows_the_end_of_a_long_outage():
    slow = lost_leader(1, led_ns=23_000_000_000)
    writes = Writes([write(at_ms - 10, at_ms) for at_ms in range(23_050, 30_000, 100)])
    lines = writes.timeline([slow], "crash"), [0.0] * 59
    parts = [cluster(part=part, timeline={"crash": line}) for part, line in enumerate(lines)]
    run = run_of([slow], *parts)
    _, chart = document(run, summarise(run)).charts
    at_s, rate = chart.draw().axes[0].lines[0].get_xydata()[-1]
    assert (at_s > 23, rate) == (True, 10)


def test_chart_of_faults_ends_with_its_data():
    run = run_of([lost_leader()], cluster(timeline={"crash": [100.0] * 20 + [None] * 39}))
    _, chart = document(run, summarise(run)).charts
    assert not chart.is_empty
    (axes,) = chart.draw().axes
    assert axes.get_xlim() == pytest.approx((-1, 1))


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.usefixtures("as_if_installed")
def test_plan_of_a_run_survives_its_manifest(tmp_path, is_released):
    """`--resume` continues with it. Released versions did not store ``clusters``."""
    links = parse_links("a=1:2,b=3:4", "--delay")
    local = chaos_request(engine="postgres", links=links, settings=("synchronous_standbys=FIRST",))
    attached = chaos_request(attach_url="http://a", allowed="l,f1,f2")
    info = ClusterInfo("fsync", (3.0, 4.0), delay_model="")
    for plan in (
        make_plan(local, fresh_seed=5),
        make_attached_plan(attached, MEMBERSHIP, Quorum(1, 2), info, fresh_seed=5),
    ):
        run = create_run(tmp_path, plan)
        if is_released:
            del run.manifest["clusters"], run.manifest["format"]
        run.record()
        assert chaos_results.read(run.folder.path).manifest.plan == plan


def test_resume_does_not_take_over_a_data_folder_of_the_user(tmp_path, capsys):
    """The run would remove that folder at its end."""
    run = create_run(tmp_path, make_plan(chaos_request(acks=("fsync",)), fresh_seed=1))
    run.record()
    run.folder.node_data.mkdir()
    assert run_command(["chaos", "--resume", str(run.folder.path)]) == 64
    assert "did not create that folder" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("engine", "followers", "losses"),
    [
        ("kv", 5, [0, 0, 1, 1, 1, 1]),
        ("kv", 4, [0, 0, 1, 1, 1]),
        ("kv", 2, [0, 0, 0]),
        ("valkey", 3, [0, 0, 1, 2]),
    ],
)
def test_followers_that_may_be_lost_with_the_leader_are_those_of_the_table(
    engine, followers, losses
):
    """This holds for any leader: it may be an elector, as docs/store/semantics.md says."""
    tolerated = [find(engine).failures_without_force(followers, k) for k in range(followers + 1)]
    assert tolerated == losses


def test_contradictions_of_several_clusters_are_reported_once():
    """Many faults are spread over several; the first witness is enough to read."""
    parts = [
        cluster(part=number, verdict="violated", reason=f"reason {number}") for number in (0, 1)
    ]
    (outcome,) = summarise(run_of([lost_leader()], *parts)).outcomes
    assert (outcome.verdict, outcome.why) == ("violated", ["reason 0"])


def test_clients_whose_request_was_interrupted_keep_nobody_waiting(tmp_path, monkeypatch):
    """Ctrl-C may come while the time limit of their answer begins; the tool ends all the same."""
    plan = ClientsPlan(
        engine="kv",
        write_quorum=None,
        group="a",
        clients=1,
        rate_per_s=1.0,
        keys=1,
        seed=1,
        is_linearizable=False,
        is_idempotent=True,
        history=str(tmp_path / "history.jsonl"),
    )
    clients = Clients(plan, tmp_path / "log", "")
    timers = []

    def start(timer):
        timers.append(timer)
        threading.Thread.start(timer)
        raise KeyboardInterrupt

    try:
        monkeypatch.setattr(threading.Timer, "start", start)
        with pytest.raises(KeyboardInterrupt):
            clients.check_writes()
        monkeypatch.undo()
        assert all(thread.finished.is_set() for thread in timers)
    finally:
        clients.kill()


def test_followers_that_lag_when_a_run_is_stopped_are_reached_again(tmp_path, monkeypatch):
    """No leader is lost yet at that moment, and the replicas are still to be compared."""
    run = RunFolder(tmp_path, tmp_path.parent)
    plan = make_plan(chaos_request(quorums="1", lagging=1), fresh_seed=1)
    campaign = Campaign(ClusterRun(plan, run, 0, 1, SignalGuard()))
    calls: list[tuple[str, bool]] = []

    def isolate(node_id, *, is_on):
        calls.append((node_id, is_on))

    cluster = SimpleNamespace(isolate=isolate, is_whole=lambda: calls[-1][1] is False, nodes=[])
    monkeypatch.setattr(campaign, "_cluster", cluster, raising=False)
    campaign._partition([Node("follower1", "http://f1", None)])
    campaign.heal()
    assert calls == [("follower1", True), ("follower1", False)]


def test_silent_followers_do_not_make_up_for_failovers_that_did_not_count():
    rounds = [lost_leader(1, in_flight=0), lost_leader(2, fault="silent-follower")]
    assert conclude(summarise(run_of(rounds)))[0] is ExitCode.UNKNOWN


def test_only_faults_that_are_injected_are_named(capsys):
    """There may be fewer faults than types."""
    run = run_of([lost_leader()])
    assert document(run, summarise(run)).results[0].value == "crash"
    assert run_command(["chaos", "--kills", "1", "--dry-run"]) == 0
    assert "(crash)" in capsys.readouterr().out


@pytest.mark.parametrize("option", ["--follower-failures=1", "--lagging=1", "--after-ack"])
def test_options_of_failovers_are_not_recorded_without_failovers(option, capsys):
    dry_run = ["chaos", "--faults", "silent-follower", "--k", "1", "--dry-run", "--json"]
    assert run_command([*dry_run, option]) == 0
    printed = capsys.readouterr()
    plan = json.loads(printed.out)["plan"]
    assert (plan["further"], plan["lagging"], plan["is_aimed"]) == (0, 0, False)
    assert "no effect" in printed.err


def test_after_ack_is_not_suggested_without_failovers():
    run = run_of([lost_leader(fault="silent-follower", recent=0)])
    run.manifest.plan = make_plan(
        chaos_request(quorums="1", faults="silent-follower"), fresh_seed=1
    )
    assert "--rate" in summarise(run).advice


@pytest.mark.parametrize(
    ("status", "element"), [("failed", b"<error"), ("interrupted", b"<skipped")]
)
def test_junit_has_the_write_quorums_that_were_not_tested(status, element):
    run = run_of([lost_leader()])
    run.manifest.plan = make_plan(chaos_request(quorums="1,2"), fresh_seed=1)
    run.manifest.status = status
    assert element in files(run, summarise(run))["junit.xml"].partition(b'"k=2 keeps')[2]


@pytest.mark.parametrize(
    ("followers", "quorums"), [(1, (0, 1)), (2, (0, 1)), (3, (0, 1, 2)), (5, (0, 1, 2, 3))]
)
def test_default_omits_a_quorum_that_a_promoted_follower_cannot_meet(followers, quorums):
    assert make_plan(chaos_request(followers=followers), fresh_seed=1).quorums == quorums
