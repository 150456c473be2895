"""The report of a chaos run has a chart of each kind of violation."""

import msgspec
import pytest
from matplotlib.collections import PolyCollection
from matplotlib.text import Text

from kv_app.failover.promotion import SEAL_TIMEOUT_S
from kv_app.failover.survey import PROBE_TIMEOUT_S
from orchestration.failover.chaos.campaign import ClusterRun, FinalState
from orchestration.failover.chaos.checking import judge_part
from orchestration.failover.chaos.plan import make_plan
from orchestration.failover.chaos.report import document
from orchestration.failover.chaos.results import HISTORIES, Part, summarise
from orchestration.histories.files import write_history
from orchestration.runs.folder import RunFolder
from orchestration.system.interrupt import SignalGuard
from tests.orchestration.failover.chaos.contradicting import contradiction
from tests.orchestration.failover.chaos.simulated import MS, cluster, lost_leader, run_of, table_of
from tests.orchestration.histories.small import did
from tests.orchestration.requests import chaos_request


def test_picture_is_of_the_largest_k_at_which_something_went_wrong():
    """That k=0 loses writes is no surprise; the fault is shaded."""
    parts = [
        cluster(k=0, part=0, contradiction=contradiction("expected")),
        cluster(k=2, part=1, contradiction=contradiction("a scandal")),
        cluster(k=3, part=2),
    ]
    fault = lost_leader(k=2, part=1, began_ns=500 * MS, led_ns=700 * MS)
    elsewhere = lost_leader(k=0, part=0, fault="isolate", began_ns=500 * MS, led_ns=700 * MS)
    run = run_of([fault, elsewhere], *parts)
    *_, chart = document(run, summarise(run)).charts
    texts = [text.get_text() for text in chart.draw().findobj(Text) if isinstance(text, Text)]
    assert chart.name == "contradiction"
    assert "At k=2, a scandal." in texts
    assert " crash" in texts
    assert " network partition" not in texts


def test_each_write_quorum_has_the_bound_of_its_own_failovers():
    """A bound of 45% is not that of a k with 60 faults."""
    rounds = [
        lost_leader(number, k=k, part=k) for k, many in ((1, 5), (2, 60)) for number in range(many)
    ]
    run = run_of(rounds, cluster(part=1), cluster(k=2, part=2))
    run.manifest.plan = make_plan(chaos_request(quorums="1,2"), fresh_seed=1)
    bounds = [bound for _, bound in table_of(run, "Risk of data loss").rows]
    assert bounds == ["at most 45%", "at most 4.9%"]


def test_run_without_contradictions_has_no_picture_of_one():
    """Nor has one of an older version."""
    run = run_of([lost_leader()])
    assert [chart.name for chart in document(run, summarise(run)).charts] == ["data_loss", "outage"]


def test_writes_that_a_partitioned_leader_acknowledged_are_drawn_as_lost():
    """They are hatched until the promotion, only at k=0; the caption explains the delay."""
    faults = [
        lost_leader(k=k, part=k, fault="isolate", led_ns=3_100 * MS, lost=lost)
        for k, lost in ((0, ["x"]), (1, []))
    ]
    parts = [cluster(k=k, part=k, timeline={"isolate": [100.0] * 59}) for k in (0, 1)]
    run = run_of(faults, *parts)
    run.manifest.plan = make_plan(chaos_request(quorums="0,1"), fresh_seed=1)
    chart = document(run, summarise(run)).charts[1]
    areas = [
        collection for collection in chart.draw().findobj(PolyCollection) if collection.get_hatch()
    ]
    (lost,) = (area.get_paths()[0].get_extents() for area in areas)
    assert (lost.x0, lost.x1, lost.y0, lost.y1) == pytest.approx((0.05, 3.05, 0, 100))
    assert (
        f"waits {PROBE_TIMEOUT_S + SEAL_TIMEOUT_S:g} s for"
        in table_of(run, "Write downtime (RTO)").caption
    )


def test_picture_survives_the_files_of_a_run():
    """So that the report can be written again."""
    part = cluster(contradiction=contradiction("gone"))
    assert msgspec.json.decode(msgspec.json.encode(part), type=Part) == part


def test_failed_write_that_is_there_at_the_end_is_a_violation(tmp_path):
    """Only the contents at the end show it: no client has read it."""
    (tmp_path / HISTORIES).mkdir()
    failed = did("write", "a", 0, 20 * MS, key="once-a", outcome="failed")
    write_history(tmp_path / "clients.jsonl", [failed])
    plan = make_plan(chaos_request(quorums="1"), fresh_seed=1)
    cluster_run = ClusterRun(plan, RunFolder(path=tmp_path, root=tmp_path), 0, 1, SignalGuard())
    left = FinalState(contents={"once-a": "a"}, replicas="match", version="")
    _, part = judge_part(cluster_run, [], [str(tmp_path / "clients.jsonl")], left)
    assert part.verdict == "violated"
    assert part.reason.endswith('but no client had written "a"')
    assert part.contradiction is not None
