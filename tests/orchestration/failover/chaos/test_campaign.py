"""What the options of `chaos` do to a cluster, which here only records it, in simulated time."""

from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestration.cli.main import run
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.status import Node, Promotion
from orchestration.failover.chaos import campaign, command
from orchestration.runs.folder import RunFolder
from orchestration.system.interrupt import SignalGuard


class Recorder:
    """A cluster whose last node is promoted, its clients, and their clock."""

    def __init__(self):
        self.nodes = [Node(f"n{number}", f"url{number}", None) for number in range(6)]
        self.leader_url, self.now_s = "url0", 0.0
        self.events, self.times_s, self.client_plans = [], {}, []
        self.set_quorum, self.restart = partial(self.note, "k"), partial(self.note, "restart")

    def note(self, *event):
        self.events.append(event)
        self.times_s[event] = self.now_s

    def targets(self, action):
        return [target for name, target in self.events if name == action]

    def sleep(self, seconds):
        self.now_s += seconds

    def monotonic(self):
        return self.now_s

    def perf_counter_ns(self):
        return round(self.now_s * 1e9)

    def is_whole(self):
        return True

    def isolate(self, name, *, is_on):
        self.note("isolate" if is_on else "reconnect", name)

    def prepare(self, fault, _cluster, node):
        return partial(self.note, fault, node.node_id)

    def end(self, _fault, _cluster, node):
        self.note("end", node.node_id)

    def promote(self, rule):
        self.note("promote", rule)
        self.leader_url = self.nodes[-1].url
        return Promotion(self.leader_url, is_forced=False)

    def start_clients(self, plan, *_):
        self.client_plans.append(plan)
        size = 10 ** len(self.client_plans)
        check = SimpleNamespace(read=3 * size, lost=[plan.group], survived=2 * size, vanished=size)
        return Mock(
            move=lambda node: self.note(f"move {plan.group}", node.node_id),
            await_write=lambda _: self.note("ack", plan.group) or self.perf_counter_ns(),
            check_writes=lambda: check,
        )


@pytest.fixture
def inject(tmp_path, monkeypatch):
    """Injects the first fault of a command line, and returns the `Recorder`."""
    cluster = Recorder()

    def first_fault(plan, *_, **__):
        (k,) = plan.quorums
        cluster_run = campaign.ClusterRun(plan, RunFolder(tmp_path, tmp_path), 0, k, SignalGuard())
        with campaign.Campaign(cluster_run) as running:
            running.inject(*plan.planned_faults(k, 0, range(1)))
        (cluster.round,) = running.rounds
        return 0

    monkeypatch.setattr(command, "chaos", first_fault)
    monkeypatch.setattr(command, "check_engine", Mock())
    monkeypatch.setattr(campaign, "open_cluster", lambda *_: nullcontext())
    monkeypatch.setattr(campaign, "for_failovers", lambda _: cluster)
    monkeypatch.setattr(campaign, "Clients", cluster.start_clients)
    monkeypatch.setattr(campaign, "time", cluster)
    monkeypatch.setattr(campaign, "journal", Mock())
    monkeypatch.setattr(injection, "prepare", cluster.prepare)
    monkeypatch.setattr(injection, "end", cluster.end)

    def inject(*options):
        assert run(["chaos", "--k=2", *options]) == 0
        return cluster

    return inject


@pytest.mark.parametrize(("failing", "lagging"), [(2, 1), (1, 2)])
def test_some_followers_lag_and_others_crash_with_the_leader(inject, failing, lagging):
    cluster = inject("--faults=pause", f"--follower-failures={failing}", f"--lagging={lagging}")
    crashed, isolated, times_s = (
        cluster.targets("crash"),
        cluster.targets("isolate"),
        cluster.times_s,
    )
    assert (len(crashed), len(isolated), len({"n0", *crashed, *isolated})) == (failing, lagging, 4)
    assert cluster.targets("restart") == ["n0", *crashed]
    for name in isolated:
        assert times_s["isolate", name] < times_s["pause", "n0"] <= times_s["reconnect", name]


@pytest.mark.parametrize(
    ("options", "failing"), [([], ["n1", "n4"]), (["--leader-zone=b"], ["n2", "n5"])]
)
def test_zone_failure_hits_the_followers_beside_the_leader(inject, options, failing):
    cluster = inject("--faults=zone", "--delay=a=1,b=2,c=700,a=4,b=5", *options)
    assert (cluster.targets("zone"), cluster.targets("crash")) == (["n0"], failing)
    assert cluster.round.led_ns - cluster.round.began_ns == pytest.approx(700e6)


@pytest.mark.parametrize("options", [[], ["--after-ack"]])
def test_fault_follows_an_acknowledgment_only_on_request(inject, options):
    cluster = inject(*options)
    previous, _ = cluster.events[cluster.events.index(("crash", "n0")) - 1]
    assert (previous == "ack") == (cluster.round.aim_ms is not None) == bool(options)


@pytest.mark.parametrize(("fault", "length_s"), [("isolate", 0), ("long-isolate", 12)])
def test_half_of_the_clients_stay_with_a_partitioned_leader(inject, fault, length_s):
    times_s = inject(f"--faults={fault}").times_s
    assert times_s["end", "n0"] - times_s[fault, "n0"] == pytest.approx(length_s)
    assert times_s["move a", "n5"] == times_s[fault, "n0"]
    assert times_s["move b", "n5"] > times_s["end", "n0"]


def test_silent_follower_is_the_first_and_causes_no_failover(inject):
    cluster = inject("--faults=silent-follower,crash", "--follower-failures=1", "--lagging=1")
    assert cluster.targets("silent-follower") == cluster.targets("end") == ["n1"]
    assert not any(map(cluster.targets, ("promote", "crash", "isolate")))


def test_rule_reaches_the_cluster_and_the_load_reaches_both_groups_of_clients(inject):
    cluster = inject("--engine=valkey", "--rule=first", "--rate=70", "--seed=41")
    assert (cluster.targets("k"), cluster.targets("promote")) == ([2], ["first"])
    loads = [(plan.rate_per_s, plan.seed, plan.write_quorum) for plan in cluster.client_plans]
    assert loads == [(35, 41, 2)] * 2
    found = cluster.round
    assert (found.lost, found.checked, found.survived, found.vanished) == (
        ["a", "b"],
        330,
        220,
        110,
    )
