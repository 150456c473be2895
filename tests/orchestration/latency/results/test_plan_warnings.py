"""Problems that are known before a run starts are reported then, not after it."""

import pytest

from orchestration.analysis.links import same_links
from orchestration.config.request import SweepRequest, to_scenario
from orchestration.latency.results.plan_warnings import foreseen


@pytest.mark.parametrize(
    ("text", "changes", "words"),
    [
        ("p99 < 5ms", {}, None),
        ("mean < 5ms", {"duration_s": 0.1}, None),
        ("errors < 1%", {"duration_s": 0.1}, None),
        ("p99 < 5ms", {"rate_per_s": 100.0}, "Pass --duration 10s or more"),
        ("p99 < 5ms", {"rate_per_s": 100.0, "trials": 3}, None),
        ("p99.9 < 5ms", {}, "requires 10,000 acknowledged writes at each k. Pass --duration 39s"),
        ("p99 < 5ms", {"arrivals": "poisson"}, "--duration 5s"),
        ("p99 of scan < 5ms", {"workload": "ycsb-e"}, "--duration 5s"),
        ("p50 < 5ms", {"workload": "ycsb-e"}, None),
        ("p99 < 5ms", {"rate_per_s": None, "users": 3}, None),
    ],
)
def test_trials_that_are_too_short_get_a_warning(text, changes, words):
    usual = {"links": same_links(1, (0.0, 0.0)), "rate_per_s": 260.0, "thresholds": (text,)}
    request = SweepRequest.from_options(usual | {"trials": 1} | changes)
    warnings = foreseen(to_scenario(request, fresh_seed=1))
    assert (words in warnings[0]) if words else warnings == []


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, []),
        (
            {"links": same_links(1, (9_000.0, 9_000.0))},
            ["At k=1-5, writes will time out", "smaller --delay"],
        ),
        # The fastest of five followers is in time, nearly always.
        ({"links": same_links(1, (0.0, 8_000.0))}, ["At k=2-5, writes will time out"]),
        (
            {
                "links": same_links(1, (0.0, 8_000.0)),
                "engine": "postgres",
                "followers": 5,
                "settings": ("synchronous_standbys=FIRST",),  # the only one may be the slowest
            },
            ["At k=1-5, writes will time out"],
        ),
        ({"links": same_links(1, (9_000.0, 9_000.0)), "quorums": "0"}, []),
        ({"links": same_links(1, (9_000.0, 9_000.0)), "workload": "ycsb-c"}, []),
        (
            {"links": same_links(1, (4_000.0, 4_000.0)), "users": 3, "duration_s": 3.0},
            ["At k=1-5, trials will end before clients", "longer --duration"],
        ),
        ({"links": same_links(1, (4_000.0, 4_000.0)), "users": 3, "duration_s": 4.0}, []),
        (
            {"rate_per_s": 0.2, "duration_s": 3.0, "trials": 1},
            ["report no latency", "--duration 5s or more"],
        ),
        ({"rate_per_s": 0.2, "duration_s": 3.0}, ["any request is due", "--duration 5s or more"]),
        ({"rate_per_s": 0.2, "duration_s": 5.0}, []),
        ({"rate_per_s": 0.2, "workload": "mixed", "read_share": 0.9}, ["1 acknowledged write at"]),
        ({"thresholds": ("p99 < 90ms",)}, ["At k=4-5, the threshold p99 < 90ms is unlikely"]),
        ({"thresholds": ("mean < 60ms at k=0-4",)}, ["At k=4, the threshold mean < 60ms at k=0-4"]),
        ({"thresholds": ("p99 > 9s", "max < 5ms", "errors < 1%", "mean of write < 90ms")}, []),
    ],
)
def test_unreachable_limit_gets_a_warning_with_a_remedy(changes, words):
    scenario = to_scenario(SweepRequest.from_options(changes), fresh_seed=1)
    warnings = foreseen(scenario)
    assert len(warnings) == bool(words)
    assert all(word in warnings[0] for word in words)


@pytest.mark.parametrize(("sizes", "is_warned"), [("1,3", True), ("3,5", False)])
def test_reads_from_the_followers_of_a_single_member_get_a_warning(sizes, is_warned):
    options = {"engine": "etcd", "sizes": sizes, "workload": "mixed", "read_from": "followers"}
    warnings = foreseen(to_scenario(SweepRequest.from_options(options), fresh_seed=1))
    assert any("Remove 1 from --size" in warning for warning in warnings) == is_warned
