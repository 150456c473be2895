"""`quorumeter compare` on two drills."""

import json
from itertools import combinations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.intervals import Interval
from orchestration.cli.main import run
from orchestration.decide.compare.drill_results import Margin, Sample, Span, judge
from orchestration.load.contract.request_log import Response
from tests.orchestration.failover.drill.scripted import Incident, S, Simulation, add_application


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
    code, comparison = compare(
        [outage(21, lost_s=1)] * 3, [outage(25)] * 3, f"--out={out}", **revealed
    )
    assert (code, verdicts(comparison)) == (0, {"lost": "better", "downtime_s": "similar"})
    assert comparison["metrics"]["lost"]["base"]["most"] == 20
    assert json.loads((out / "comparison.json").read_bytes()) == comparison
    page = (out / "comparison.html").read_text(encoding="utf-8")
    assert all(text in page for text in ("asynchronous", "synchronous (k=1)", "<svg"))


@pytest.mark.parametrize(
    ("new", "options", "expected"),
    [
        ([outage(4, lost_s=0.1)] * 3, [], (99, "worse", "similar")),
        ([outage(4), outage(4), outage(4, lost_s=0.1)], [], (99, "unclear", "similar")),
        ([outage(6), outage(7), outage(6)], [], (99, "similar", "worse")),
        ([outage(6), outage(7)], [], (2, "similar", "unclear")),
        ([outage(6), outage(7)], ["--margin=100%"], (0, "similar", "similar")),
        ([outage(5.15)] * 3, [], (0, "similar", "similar")),  # within 25% plus 0.2 s
        ([outage(5.4)] * 3, [], (99, "similar", "worse")),
        ([outage(4), outage(30)], [], (0, "similar", "unclear")),
        ([outage(1)] * 3, [], (0, "similar", "better")),
        ([], [], (2, "unknown", "unknown")),
    ],
)
def test_verdicts_and_exit_code(compare, new, options, expected):
    code, comparison = compare([outage(4)] * 3, new, *options)
    assert (code, *verdicts(comparison).values()) == expected


@pytest.mark.parametrize(
    ("base", "new", "expected_code", "words"),
    [
        (outage(10), outage(21), 2, "do not show"),
        (outage(21), outage(10), 0, "do not show"),
        (outage(4), outage(4, lost_s=1), 99, "NEW lost 20 writes."),
        (outage(4, lost_s=1), outage(4), 0, "BASE lost 20 writes."),
        (outage(4, lost_s=1), outage(4, lost_s=1), 0, "NEW lost 20 writes. BASE lost 20 writes."),
        (outage(4), outage(30, successor="none"), 99, "In NEW, the database did not recover."),
    ],
)
def test_one_outage_each_ranks_nothing_and_hides_nothing(compare, base, new, expected_code, words):
    code, comparison = compare([base], [new])
    assert not {"worse", "better"} & {*verdicts(comparison).values()}
    assert code == expected_code
    assert words in comparison["sentence"]


def test_earlier_recoveries_do_not_excuse_a_failure_to_recover(compare):
    code, comparison = compare(
        [outage(4)] * 3, [outage(4), outage(4), outage(30, successor="none")]
    )
    assert (code, verdicts(comparison)["downtime_s"]) == (99, "unclear")


def test_restart_is_named_and_more_outages_are_suggested(compare, tmp_path):
    compare([outage(21)], [outage(10, successor="same")], f"--out={tmp_path}")
    page = (tmp_path / "comparison.md").read_text(encoding="utf-8")
    assert "In NEW, 1 outage ended without a failover." in page
    assert "--times 3" in page


@pytest.fixture
def compare_applications(tmp_path, capsys):
    """Takes the application's downtime in each outage. The database's is always 2 s."""

    def save(name, downtimes_s, step_s):
        simulation = Simulation([outage(2, steady_s=40)] * len(downtimes_s), warmup_s=20)
        starts_s = [truth.start_ns / S for truth in simulation.truths]
        failing = {
            f"GET /{letter}": (start_s, start_s + down_s)
            for letter, start_s, down_s in zip("abc", starts_s, downtimes_s, strict=False)
        }
        return str(add_application(simulation.save(tmp_path / name), failing, step_s).folder)

    def compare(base, new, step_s=0.1):
        folders = save("base", base, step_s), save("new", new, step_s)
        code = run(["compare", *folders, "--json", "--fail-on-regression"])
        return code, json.loads(capsys.readouterr().out)

    return compare


@pytest.mark.parametrize(
    ("base", "new", "expected_code", "verdict"),
    [
        ([3], [12], 2, "unclear"),
        ([3, 3, 3], [3, 12, 3], 2, "unclear"),
        ([3, 3, 3], [12, 12, 12], 99, "worse"),
        ([12, 12, 12], [3, 3, 3], 0, "better"),
        ([3], [3], 0, "similar"),
    ],
)
def test_difference_in_the_application_must_repeat(
    compare_applications, base, new, expected_code, verdict
):
    code, comparison = compare_applications(base, new)
    assert code == expected_code
    assert verdicts(comparison)["app_downtime_s"] == verdicts(comparison)["app_errors"] == verdict


def test_application_that_did_not_recover_once_fails(compare_applications):
    code, comparison = compare_applications([3], [1000])
    assert code == 99
    assert comparison["sentence"].startswith("In NEW, the application did not recover.")


def test_application_with_rare_requests_has_a_range(compare_applications):
    code, comparison = compare_applications([6], [6], step_s=2)
    downtime = comparison["metrics"]["app_downtime_s"]
    least_s, most_s = downtime["new"]["interval"]
    assert least_s < 6 < most_s
    assert (code, downtime["verdict"]) == (0, "unclear")


def test_application_that_was_not_observed_is_not_better(compare_applications):
    code, comparison = compare_applications([6, 6, 6], [0, 0, 0])
    assert (code, verdicts(comparison)["app_downtime_s"]) == (2, "unknown")


@pytest.mark.parametrize(("base_at_most_s", "expected"), [(8, ("worse", 99)), (11, ("unclear", 2))])
def test_verdict_must_hold_for_the_whole_ranges(base_at_most_s, expected):
    base = Sample(Span(5, 5, interval=Interval(4, base_at_most_s)), [5] * 3)
    new = Sample(Span(15, 15, interval=Interval(12, 20)), [15] * 3)
    metric = judge(base, new, Margin(25, 0))
    assert (metric.verdict, metric.exit_code) == expected


def test_unfinished_drill_is_never_better(compare):
    code, comparison = compare([outage(9, lost_s=1)], [outage(2, successor="none")], is_final=False)
    assert (code, {*verdicts(comparison).values()}) == (2, {"unknown"})


def test_other_conditions_are_named(compare):
    _, comparison = compare([outage(4)], [outage(4)], trigger="./crash.sh")
    assert comparison["differences"] == ["trigger"]


@pytest.mark.parametrize(
    ("revealed", "warning"),
    [
        ({"member_ids": ["b", "c"]}, None),
        ({"member_ids": ["c"]}, "differ in their address"),
        ({"cluster_id": "2"}, "differ in their cluster"),
    ],
)
def test_cluster_is_recognized_through_another_address(tmp_path, capsys, revealed, warning):
    simulation, base, new = Simulation([outage(4)]), tmp_path / "base", tmp_path / "new"
    simulation.save(base, revealed={"cluster_id": "1", "member_ids": ["a", "b"]})
    simulation.save(new, revealed=revealed)
    manifest = new / "manifest.json"
    manifest.write_text(manifest.read_text("utf-8").replace("db.example", "proxy.example"))
    assert run(["compare", str(base), str(new)]) == 0
    output = capsys.readouterr().out
    assert warning in output if warning else "differ in their" not in output


def test_drill_is_not_compared_with_another_kind_of_run(tmp_path, capsys):
    Simulation([outage(1)]).save(tmp_path / "drill")
    assert run(["compare", str(tmp_path / "drill"), str(tmp_path)]) == 64
    assert "another drill" in capsys.readouterr().err


def sample(values, *, is_lower_bound=False):
    return Sample(Span(min(values), max(values), is_lower_bound), values)


@given(st.lists(st.integers(0, 20), min_size=2, max_size=9), st.data())
def test_equal_setups_are_called_worse_in_at_most_one_of_twenty_cases(values, data):
    """With equal setups, every division of the outages between the drills is equally likely."""
    results = []
    for chosen in combinations(range(len(values)), data.draw(st.integers(1, len(values) - 1))):
        new = [values[index] for index in chosen]
        base = [value for index, value in enumerate(values) if index not in chosen]
        results.append(judge(sample(base), sample(new), Margin(0, 0)).verdict)
    assert 20 * results.count("worse") <= len(results)


samples = st.builds(
    sample, st.lists(st.integers(0, 20), min_size=1, max_size=5), is_lower_bound=st.booleans()
)


@given(samples, samples, st.sampled_from([Margin(0, 0), Margin(25, 0), Margin(100, 0)]))
def test_verdict_is_symmetric_and_a_lower_bound_is_never_good_news(base, new, margin):
    metric = judge(base, new, margin)
    verdict = metric.verdict
    opposite = {"worse": "better", "better": "worse"}.get(verdict, verdict)
    assert judge(new, base, margin).verdict == opposite
    if new.span.is_lower_bound:
        assert verdict not in {"better", "similar"}
        assert metric.exit_code != 0
    if verdict == "worse":
        assert new.span.most > base.span.most


def test_range_that_reaches_far_beyond_base_does_not_pass(tmp_path):
    folders = []
    for name, step_s in (("base", 1), ("new", 10)):
        simulation = Simulation([outage(2, steady_s=100)], warmup_s=61)
        drill = add_application(simulation.save(tmp_path / name), {"GET /": (61, 64)})
        down = range(61, 62 + step_s)
        rare = [
            Response("POST /pay", at_s * S - S // 100, at_s * S, "http_500" if at_s in down else "")
            for at_s in range(step_s, 160, step_s)
        ]
        lines = msgspec.json.Decoder(Response).decode_lines(drill.requests_path.read_bytes()) + rare
        lines.sort(key=lambda line: line.end_ns)
        drill.requests_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
        folders.append(str(drill.folder))
    assert run(["compare", *folders, "--fail-on-regression"]) == 2
    assert run(["compare", *reversed(folders), "--fail-on-regression"]) == 0


def test_other_load_on_the_application_is_named(tmp_path, capsys):
    folders = [tmp_path / "base", tmp_path / "new"]
    for folder, users in zip(folders, (50, 5), strict=True):
        Simulation([outage(4)]).save(folder)
        manifest = json.loads((folder / "manifest.json").read_bytes())
        workload = {"kind": "locust", "path": "shop.py", "digest": str(users)}
        manifest["plan"] |= {"users": users, "workload": workload}
        (folder / "manifest.json").write_text(json.dumps(manifest), encoding="utf-8")
    assert run(["compare", *map(str, folders), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["differences"] == ["locustfile", "number of users"]


def test_other_options_of_locust_are_named(tmp_path, capsys):
    for tag in ("write", "read"):
        Simulation([outage(4)]).save(tmp_path / tag)
        manifest = json.loads((tmp_path / tag / "manifest.json").read_bytes())
        workload = {"kind": "locust", "path": "shop.py", "arguments": ["--tags", tag]}
        manifest["plan"] |= {"users": 5, "workload": workload}
        (tmp_path / tag / "manifest.json").write_text(json.dumps(manifest), encoding="utf-8")
    assert run(["compare", str(tmp_path / "write"), str(tmp_path / "read"), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["differences"] == ["load generator options"]
