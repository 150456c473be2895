"""`quorumeter compare` on two drills."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.cli.main import run
from orchestration.commands.compare.drills import Span, judge
from tests.orchestration.commands.drill.scripted import Incident, Simulation


def outage(down_s, **more):
    return Incident(phases=(("refused", down_s),), **more)


@pytest.fixture
def compare(tmp_path, capsys):
    def compare(base, new, *options, **of_new):
        Simulation(base).save(tmp_path / "base", replication="asynchronous")
        Simulation(new).save(tmp_path / "new", **of_new)
        folders = (str(tmp_path / name) for name in ("base", "new"))
        code = run(["compare", *folders, "--json", "--fail-on-regression", *options])
        return code, json.loads(capsys.readouterr().out)

    return compare


def verdicts(comparison):
    return {name: metric["verdict"] for name, metric in comparison["metrics"].items()}


def test_synchronous_drill_is_better_in_loss_and_similar_in_downtime(compare, tmp_path):
    out = tmp_path / "out"
    revealed = {"replication": "synchronous", "revealed": {"quorum": 1}}
    code, comparison = compare([outage(21, lost_s=1)], [outage(25)], f"--out={out}", **revealed)
    assert (code, verdicts(comparison)) == (0, {"lost": "better", "downtime_s": "similar"})
    assert comparison["metrics"]["lost"]["base"]["most"] == 20
    assert json.loads((out / "comparison.json").read_bytes()) == comparison
    page = (out / "comparison.html").read_text(encoding="utf-8")
    assert all(text in page for text in ("asynchronous", "synchronous (k=1)", "<svg"))


@pytest.mark.parametrize(
    ("new", "options", "expected"),
    [
        ([outage(4), outage(4, lost_s=0.1)], [], (99, "worse", "similar")),
        ([outage(6), outage(7)], [], (99, "similar", "worse")),
        ([outage(6), outage(7)], ["--margin=100%"], (0, "similar", "similar")),
        ([outage(4), outage(30)], [], (0, "similar", "unclear")),
        ([outage(1)], [], (0, "similar", "better")),
        ([], [], (2, "unknown", "unknown")),
    ],
)
def test_verdicts_and_exit_code(compare, new, options, expected):
    code, comparison = compare([outage(4)], new, *options)
    assert (code, *verdicts(comparison).values()) == expected


def test_unfinished_drill_is_never_better(compare):
    code, comparison = compare([outage(9, lost_s=1)], [outage(2, successor="none")], is_final=False)
    assert (code, {*verdicts(comparison).values()}) == (2, {"unknown"})


def test_other_conditions_are_named(compare):
    _, comparison = compare([outage(4)], [outage(4)], trigger="./crash.sh")
    assert comparison["differences"] == ["trigger"]


def test_drill_is_not_compared_with_another_kind_of_run(tmp_path, capsys):
    Simulation([outage(1)]).save(tmp_path / "drill")
    assert run(["compare", str(tmp_path / "drill"), str(tmp_path)]) == 64
    assert "another drill" in capsys.readouterr().err


spans = st.builds(
    lambda values, is_lower_bound: Span(min(values), max(values), is_lower_bound),
    st.lists(st.integers(0, 20), min_size=1, max_size=3),
    st.booleans(),
)


@given(spans, spans, st.sampled_from([0, 25, 100]))
def test_verdict_is_symmetric_and_a_lower_bound_is_never_good_news(base, new, margin):
    verdict = judge(base, new, margin, 0)
    opposite = {"worse": "better", "better": "worse"}.get(verdict, verdict)
    assert judge(new, base, margin, 0) == opposite
    if new.is_lower_bound:
        assert verdict in {"worse", "unknown"}
    if verdict == "worse":
        assert new.most > base.most
