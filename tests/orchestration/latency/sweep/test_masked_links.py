"""If the machine's overhead exceeds the link delays, no report ranks the write quorums."""

import random
import re

import pytest

from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from tests.orchestration.latency.sweep.link_plans import CLOSED, LAB, lab, planned
from tests.orchestration.latency.sweep.statuses import stamped
from tests.orchestration.report import simulated
from tests.orchestration.report.media import page, printed, text

pytestmark = pytest.mark.extended

# A command that starts sweeps of its own, so that its options cannot simply be repeated.
OTHER = ["quorumeter", "calibrate"]


@pytest.mark.parametrize("model", ["independent", "fifo"])
def test_clients_back_to_back_show_no_order(make_run, model):
    run = make_run(lab(delay_model=model))
    summary = summarise(run)
    assert {(cell.cost_ms, cell.shown_cost_ms.mark) for cell in summary.configurations[1:]} == {
        (None, "?")
    }
    report = document(run, summary)
    assert (report.judgements[-1].tone, report.warnings[-1].mark) == ("doubtful", "?")
    on_page = re.sub("</?code>", "", page(report))
    assert all(
        summary.next_command in output for output in (on_page, text(report), printed(report, 200))
    )


@pytest.mark.parametrize("options", [LAB, CLOSED], ids=["idle cores", "long delays"])
def test_an_overhead_that_does_not_depend_on_k_hides_nothing(make_run, options):
    summary = summarise(make_run(simulated.sweep(range(1, 6), trials=5, **options)))
    assert summary.configurations[2].cost_ms.ci95["mean"][0] > 0


@pytest.mark.parametrize("ks", [(1, 2, 3, 4, 5), (3,), (1,)])
def test_wait_for_a_core_marks_the_added_latency(make_run, ks):
    main = summarise(make_run(stamped("machine-bound", *ks, ks=range(1, 6), **LAB))).configurations[
        2
    ]
    assert (main.cost_ms, main.shown_cost_ms.mark) == (None, "*")


def test_wait_for_a_core_at_one_k_leaves_the_others_valid(make_run):
    summary = summarise(make_run(stamped("machine-bound", 3)))
    assert [cell.k for cell in summary.configurations if cell.cost_ms] == [1, 2, 4, 5]


@pytest.mark.parametrize(("dropped", "is_valid"), [(0, True), (1, False)])
def test_a_lagging_baseline_is_an_upper_bound_only_if_it_had_the_whole_load(
    make_run, dropped, is_valid
):
    lag = {"stamp": "generator-bound", "reason_code": "lag_share", "reason_values": {"share": 0.3}}
    rows = simulated.sweep([0], dropped=dropped, **lag) + simulated.sweep([3])
    assert bool(summarise(make_run(rows)).configurations[1].cost_ms) is is_valid


def test_wait_for_a_core_is_little_of_a_long_difference(make_run):
    run = make_run(stamped("machine-bound", 0))
    summary = summarise(run)
    (key,) = document(run, summary).warnings
    assert (key.mark, key.remedy, summary.next_command) == ("*", "", None)
    assert not summary.configurations[0].is_quotable
    assert [cell.k for cell in summary.configurations if cell.cost_ms] == [1, 2, 3, 4, 5]
    tail = [cell.cost_ms.p99 for cell in summary.configurations if cell.cost_ms]
    assert None not in tail
    few = summarise(make_run(stamped("machine-bound", 0, writes=300))).configurations[3].cost_ms
    assert few is not None
    assert few.p95 is not None
    assert few.p99 is None


@pytest.mark.parametrize(
    ("differences_ms", "is_told"), [((-2.0, -2.1, -2.2), False), ((-2.0, 0.3, 2.0), True)]
)
def test_cost_that_is_lost_in_the_machines_part_is_not_reported(
    make_run, differences_ms, *, is_told
):
    """In an open loop too, where it is unclear, or a write was answered sooner for waiting more.

    The table has the interval of what is unclear, and nothing that cannot be.
    """
    rows = simulated.sweep([1, 3], delay_ms=(0.1, 1.0))
    for row in rows:
        more_ms = differences_ms[row["block"]] if row["k"] == 3 else 0.0
        row["response_ms"]["mean"] = row["service_ms"]["mean"] = 9.0 + more_ms
    summary = summarise(make_run(rows))
    assert "is uncertain" in summary.headline
    assert (summary.configurations[1].cost_ms is not None) == is_told


def test_next_command_measures_the_same_on_idle_cores(make_run, capsys):
    """It can be pasted: the same cluster and ks, a low rate, and a p99 in each trial."""
    command = summarise(make_run(lab(), command=OTHER)).next_command
    assert command is not None
    scenario = planned(command, capsys)
    assert (scenario["followers"], scenario["quorums"]) == (5, [1, 2, 3, 4, 5])
    assert scenario["delay_ms"] == [0.1, 1.0]
    assert (scenario["rate_per_s"], scenario["users"]) == (260.0, None)
    assert scenario["rate_per_s"] * scenario["duration_s"] >= 1_000


@pytest.mark.usefixtures("as_if_installed")
def test_next_command_has_the_options_of_the_cluster(make_run, capsys):
    """Links in order, acknowledgments from disk, and separate cores are asked for again."""
    rows = stamped("saturated", 3, delay_model="fifo", rate=900.0, achieved_rate=700.0)
    scenario = {"is_pinned": True}
    command = summarise(make_run(rows, ack="fsync", scenario=scenario, command=OTHER)).next_command
    assert command is not None
    suggested = planned(command, capsys)
    assert (suggested["delay_model"], suggested["acks"], suggested["is_pinned"]) == (
        "fifo",
        ["fsync"],
        True,
    )


@pytest.mark.parametrize(
    ("engine", "expected"),
    [
        ("attached", f"--engine kv --attach {simulated.LEADER_URL} --k 0-5 --delay 0:100 "),
        ("compose", "--engine kv --in compose --followers 5 --k 0-5 --delay 0:100 "),
        ("valkey", "--engine valkey --followers 5 --k 0-5 --delay 0:100 "),
    ],
)
def test_next_command_finds_the_cluster(make_run, engine, expected):
    """One that was there, containers, or another store."""
    run = make_run(stamped("saturated", 3), engine=engine, command=OTHER)
    command = summarise(run).next_command
    assert command is not None
    assert command.startswith(f"quorumeter sweep {expected}")


@pytest.mark.parametrize(("quota", "rate"), [(None, 200), (1.0, 100), (8.0, 200)])
def test_next_rate_follows_from_processor_time(make_run, quota, rate):
    """Two cores at 1 ms per request could do 2,000/s, of which a tenth is taken."""
    used = {"store_cpu_us": 900.0, "generator_cpu_us": 100.0}
    machine = {"cores": 2, "cpu_quota": quota}
    command = summarise(
        make_run(lab(machine=used, measured_s=1 / 2.9), machine=machine)
    ).next_command
    assert f" --rate {rate} " in command


def test_next_rate_leaves_cores_idle_beside_a_costly_engine(make_run):
    """At 7 ms of CPU time per write, 100/s would keep the machine busy again."""
    used = {"store_cpu_us": 6_000.0, "generator_cpu_us": 1_000.0}
    command = summarise(
        make_run(lab(machine=used, measured_s=1 / 2.9), machine={"cores": 2})
    ).next_command
    assert command.endswith(" --rate 30 --duration 10")


def test_one_trial_beside_a_busy_machine_is_reported_as_the_table_has_it(make_run):
    """Without an interval, but not as hidden."""
    rows = stamped("machine-bound", 0, ks=(0, 3), trials=1)
    summary = summarise(make_run(rows))
    assert summary.configurations[-1].cost_ms is not None


@pytest.mark.parametrize("seed", range(40))
def test_every_value_is_shown_and_only_valid_ones_are_unmarked(make_run, seed):
    draw = random.Random(seed)
    stamps = ("ok", "ok", "machine-bound", "generator-bound", "saturated", "invalid")
    options = draw.choice(({}, LAB, CLOSED, LAB | CLOSED, {"delay_ms": (0.0, 0.0)}))
    ks = sorted(draw.sample(range(6), draw.randint(2, 6)))
    rows = simulated.sweep(ks, trials=draw.randint(1, 3), **options)
    for row in rows:
        row |= {"stamp": draw.choice(stamps), "reason": "x"}
    summary = summarise(make_run(rows))
    for cell in summary.configurations:
        for name, shown in cell.shown_ms.items():
            assert getattr(cell.response_ms, name) == (None if shown.mark else shown.value)
        assert {"mean", "p50"} <= cell.shown_ms.keys()
    for cell in summary.configurations[1:]:
        shown = cell.shown_cost_ms
        assert (cell.cost_ms and cell.cost_ms.mean) == (None if shown.mark else shown.value)
