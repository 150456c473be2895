"""The parity line of a sweep claims only what was compared."""

import msgspec
import pytest

from orchestration.commands.sweep.parity import parity_line, parity_table
from orchestration.commands.sweep.report import document
from orchestration.commands.sweep.results import conclude, summarise
from orchestration.engines.interface.replica_check import Parity, ReplicaParity, compare
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.media import page, printed

FIRST, SECOND, THIRD = (ReplicaParity(f"http://f{number}", "match") for number in (1, 2, 3))
DIFFERING = compare(SECOND.url, dict.fromkeys(["<b>", "b", "c", "d"], "value"), {})
UNREACHABLE = ReplicaParity(THIRD.url, "error", detail="it is down")


def checked(*replicas, k=0):
    return simulated.trial(k, n=3, parity=msgspec.to_builtins(Parity.of(replicas, 1_000)))


def test_a_healthy_sweep_ends_with_its_parity_line(make_run):
    run = make_run([checked(FIRST, SECOND, THIRD, k=k) for k in (0, 2)])
    report = document(run, summarise(run))
    text = "all 3 followers matched the leader after each of 2 trials (1,000 keys)."
    assert printed(report, 60).splitlines()[-1] == f"Parity: {text}"
    assert text in page(report).partition("<h2")[0]
    assert parity_table(run) in report.blocks


def test_each_follower_with_a_problem_is_named(make_run):
    run = make_run([checked(FIRST, DIFFERING, UNREACHABLE), checked(FIRST, SECOND, THIRD, k=2)])
    assert parity_line(run).text == (
        "http://f2 differed from the leader after 1 of 2 trials (4 missing or different keys and 0 "
        "extra keys: `<b>`, `b`, `c` and others); http://f3 could not be compared with the leader "
        "after 1 of 2 trials (it is down)."
    )
    assert [row[:3] for row in parity_table(run).rows] == [
        ("http://f1", "match", "2 of 2"),
        ("http://f2", "mismatch", "1 of 2"),
        ("http://f3", "error", "1 of 2"),
    ]
    assert "<code>&lt;b&gt;</code>" in page(document(run, summarise(run)))


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([], "not checked, because no trial was completed"),
        ([checked() | {"followers": 0}], "not checked, because the cluster reports no followers"),
        ([checked()], "not checked, because the addresses of the followers are unknown"),
        ([checked(FIRST)], "1 of 3 followers matched"),
    ],
)
def test_what_was_not_compared_is_not_called_good(make_run, rows, expected):
    line = parity_line(make_run(rows))
    assert line.text.startswith(expected)
    assert line.tone == "doubtful"


def test_equal_log_positions_are_not_called_equal_data(make_run):
    manifest = simulated_custom.manifest(simulated_custom.LOCUSTFILE)
    text = parity_line(make_run(simulated_custom.sweep(), **manifest)).text
    assert "no data was compared" in text
    assert "matched" not in text


def test_a_mismatch_after_a_discarded_trial_is_reported(make_run):
    discarded = make_run([checked(FIRST, DIFFERING, THIRD)]).rows
    run = msgspec.structs.replace(make_run([checked(FIRST, SECOND, THIRD)]), set_aside=discarded)
    assert "http://f2 differed from the leader after the discarded trial" in parity_line(run).text
    code, reason = conclude(summarise(run))
    assert (code, "discarded trial" in reason) == (1, True)
    assert parity_line(run).tone == "bad"
