"""Over random layouts, no command states a guarantee that the brute-force enumeration refutes.

The claims are read from the sentences and tables that users see.
"""

import random
import re
from types import SimpleNamespace

import pytest

from orchestration.analysis.guarantees import Layout
from orchestration.analysis.links import Link, zones_of_nodes
from orchestration.cluster.web.view import Card, View
from orchestration.cluster.web.wording import status_of
from orchestration.decide import predict
from orchestration.decide.advise.summary import Advice, Conditions
from orchestration.decide.advise.wording import memo
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import NodeState
from orchestration.latency.records.run import Manifest, Run, TrialRow
from orchestration.latency.sweep.protection import protection
from tests.orchestration.analysis import enumeration
from tests.orchestration.decide.advise.local_runs import KNOWN

LAYOUTS = 1_000


def random_case(source):
    """Constant delays are the hard case: they make the expected loss zero without a guarantee."""
    leader_zone = source.choice("abc")
    zones = source.choices(["", "a", "b", "c"], k=source.randint(1, 5))
    delays_ms = source.choices([1.0, 5.0], k=len(zones))
    links = tuple(
        Link(((0.0, ms), (1.0, ms)), zone=zone, leader_zone=leader_zone)
        for zone, ms in zip(zones, delays_ms, strict=True)
    )
    engine = find(source.choice(["kv", "postgres", "valkey", "mongodb"]))
    layout = Layout(zones, leader_zone, needs_majority=engine.needs_majority)
    return SimpleNamespace(
        links=links, engine=engine, layout=layout, k=source.randint(1, len(zones))
    )


@pytest.fixture(scope="module")
def cases():
    source = random.Random(0)
    return [random_case(source) for _ in range(LAYOUTS)]


def number_in(pattern, text):
    match = re.search(pattern, text)
    return int(match[1]) if match else 0


def keeps_leader_zone(layout, k):
    return enumeration.keeps_writes(layout, k, enumeration.nodes_in(layout, layout.leader_zone))


def blocking_zones(layout, k):
    return {
        zone
        for zone in layout.named_zones
        if not enumeration.accepts_writes(layout, k, enumeration.nodes_in(layout, zone))
    }


def zones_in(pattern, text):
    return {zone for names in re.findall(pattern, text) for zone in re.findall(r"\b[abc]\b", names)}


@pytest.mark.extended
def test_predict(cases, monkeypatch):
    # The worst case for the wording, and much faster than the simulation.
    monkeypatch.setattr(predict, "exposed_ms", lambda *_: 0.0)
    monkeypatch.setattr(predict, "kth_ack_fractions", lambda links, *_: [1.0] * len(links))
    for case in cases:
        layout, k = Layout(case.layout.zones, case.layout.leader_zone), case.k
        spec = ClusterSpec(engine="kv", followers=len(case.links), links=case.links)
        assumed = predict.Assumptions(cluster=spec, writes_per_s=100, outages=1, outage_s=60)
        prediction = predict.predict(assumed, k)
        page = predict.document([prediction], assumed)
        cells = {column.heading.split(":")[0]: column.texts[0] for column in page.table.columns}
        survived = enumeration.failures_without_loss(layout, k)
        assert prediction.guarantees.failures_without_loss == survived
        assert (cells["leader fails"] == "none") == (survived >= 1)
        is_kept = cells[f"zone {layout.leader_zone} fails"] == "none"
        assert is_kept == ("its zone" in page.sentence) == keeps_leader_zone(layout, k)
        warnings = " ".join(map(str, page.warnings))
        assert ("can lose" in warnings) != is_kept
        assert zones_in(r"If zone (.*?) fails", warnings) == blocking_zones(layout, k)


def test_sweep_headline(cases):
    for case in cases:
        layout, k = case.layout, case.k
        followers = len(case.links)
        trial = TrialRow(scenario="", block=0, links=case.links, followers=followers, k=k)
        spec = ClusterSpec(engine=case.engine.name, followers=followers)
        run = Run(Manifest(run="", engine=spec.engine, clusters=(spec,)), [trial])
        durability, availability, *warnings = protection(run, trial, "fsync").sentences
        survived = 1 + number_in(r"failure of the \w+ and (\d)", durability)
        assert survived == enumeration.failures_without_loss(layout, k)
        assert ("survive the failure of zone" in durability) == keeps_leader_zone(layout, k)
        spare = number_in(r"up to (\d)", availability)
        assert spare == enumeration.failures_without_blocking(layout, k)
        warned = zones_in(r"failure of zone (.*?)(?: leaves|,) too few", " ".join(warnings))
        assert warned == blocking_zones(layout, k)


def test_memo(cases):
    for case in cases:
        name, k = case.engine.name, case.k
        option = SimpleNamespace(engine=name, k=k, followers=len(case.links), ack="")
        advice = Advice(
            engine=name, conditions=Conditions(**KNOWN), zones=zones_of_nodes(case.links)
        )
        policy = memo.policy_of(option, advice)
        _, *followers = policy.zones
        layout = Layout(
            [policy.zones[follower] for follower in followers],
            case.layout.leader_zone,
            frozenset(map(followers.index, policy.wait.among)) or None,
            case.engine.needs_majority,
        )
        text = " ".join(
            [*memo._guarantees(policy), memo._availability(policy), *memo._blocking_zones(policy)]
        )
        survived = 1 + number_in(r"together with (\d)", text)
        assert survived == enumeration.failures_without_loss(layout, k)
        assert ("It also survives the failure of zone" in text) == keeps_leader_zone(layout, k)
        assert number_in(r"up to (\d)", text) == enumeration.failures_without_blocking(layout, k)
        assert zones_in(r"If zone (.*?) fails, too few", text) >= blocking_zones(layout, k)


def test_live_page(cases):
    for case in cases:
        layout, k = case.layout, case.k
        zones = [layout.leader_zone, *layout.zones]
        cards = [Card(f"n{i}", NodeState.UP, not i, zone) for i, zone in enumerate(zones)]
        view = View(cards, k=k, delays="1", choices={}, longest_delay_ms=5, committed=0, epoch=1)
        text = " ".join(status_of(view, case.engine)[1].values())
        assert 1 + number_in(r"plus (\d)", text) == enumeration.failures_without_loss(layout, k)
        assert ("It also survives" in text) == keeps_leader_zone(layout, k)
        spare = number_in(r"up to (\d)", text) or "keep their quorum" in text
        assert spare == enumeration.failures_without_blocking(layout, k)
