"""The example of docs/guides/application.md, run by a shell as the page shows it."""

import json
from functools import partial

import pytest

from orchestration.load.contract.histogram import LatencyCounts, decode_histogram
from tests.cluster.background import tool
from tests.cluster.shop_script import copy_shop, fix_shop, script_of
from tests.cluster.tool import assert_told, rows_of, run_script

__all__ = ["tool"]
COMMITS = {"GET /stock": 0, "POST /cart": 1, "POST /checkout": 5}
# At k=1, each commit also waits for a standby's CPU and disk. On a busy machine that has taken
# 35 ms for five commits, which is most of the example's 50 ms link.
LONG_DELAY_MS = 300


def added_ms(rows, name):
    """Compares the fastest requests, which waited least for a CPU."""
    fastest_ms = []
    for k in (0, 1):
        merged = LatencyCounts()
        for row in rows:
            if row["k"] == k and name in row["operations"]:
                merged.add_all(decode_histogram(row["operations"][name]["histograms"]["response"]))
        assert merged.total >= 10
        fastest_ms.append(merged.upper_percentiles_ns([10])[0] / 1e6)
    return fastest_ms[1] - fastest_ms[0]


@pytest.fixture
def in_shop(tool, require_server, require_program):
    """Runs commands in a copy of the example, and returns their exit code and their output."""
    require_server("postgres")
    copy_shop(tool.home)
    return partial(run_script, tool, require_program("bash"))


def test_one_file_leads_from_the_fixed_shop_to_its_memo(tool, in_shop):
    """With shorter waits. The latency limit is one that a busy machine cannot breach."""
    fix_shop(tool.home)
    scenario = tool.home / "shop.toml"
    scenario.write_text(scenario.read_text().replace("p95 < 1s", "p50 < 60s"))
    sweep(tool, in_shop, "--users 10 --trials 3 --duration 3")
    check_recovery_from_every_fault(tool, in_shop)
    _, output = in_shop(script_of("application", "Write the memo"))
    advice = json.loads((tool.home / "reports/advice/advice.json").read_text())
    assert advice["conditions"]["writes_per_s"] == 30
    assert [limit["text"] for limit in advice["conditions"]["requirements"]] == ["p50 < 60s"]
    assert "Skipped" not in output
    assert "did not use `--ack" not in output


def check_recovery_from_every_fault(tool, in_shop):
    exit_code, output = in_shop(f"{script_of('application', 'Rehearse it').strip()} --settle 2s")
    assert exit_code == 0, output
    summary = json.loads((tool.home / "reports/latest/summary.json").read_bytes())
    faults = {result["fault"]: result for result in summary["faults"]}
    assert {name: result["drill"]["failovers"] for name, result in faults.items()} == {
        "crash": 1,
        "read-only": 1,
        "dead-host": 1,
        "one-standby": 0,
        "no-quorum": 0,
    }
    for name, result in faults.items():
        writes = (result["app_lost"], result["app_duplicates"])
        expected = (0, None if result["untested_retries"] else 0)
        assert (result["outcome"], writes) == ("recovered", expected), (name, output)
    # A rehearsal has 2 s to interrupt all five commits, which a busy machine sometimes exceeds.
    assert sum(bool(result["untested_retries"]) for result in faults.values()) <= 1, output
    # Each fault lasts 5 s.
    assert min(faults[name]["app_downtime_s"] for name in ("crash", "no-quorum")) > 4


def sweep(tool, in_shop, options):
    """Run the guide's sweep, and return its trials."""
    command = script_of("application", "Measure the cost and the load").strip()
    exit_code, output = in_shop(f"{command} {options}")
    trials = next(tool.home.glob("reports/**/trials.jsonl"), None)
    assert trials, output
    assert_told(exit_code, tool.home / "reports")
    assert all(name in output for name in COMMITS), output
    return [json.loads(line) for line in trials.read_text().splitlines()]


def test_each_commit_adds_the_link_delay(tool, in_shop):
    """A busy machine makes trials invalid, but does not change how often a request waits."""
    scenario = tool.home / "shop.toml"
    scenario.write_text(scenario.read_text().replace("p95 < 1s", "p50 < 60s"))
    rows = sweep(tool, in_shop, f"--delay {LONG_DELAY_MS} --users 10 --trials 1 --duration 10")
    for name, commits in COMMITS.items():
        assert added_ms(rows, name) / LONG_DELAY_MS == pytest.approx(commits, abs=0.4), name


def test_the_pool_cannot_carry_the_rate_at_k1_and_the_memo_does_not_recommend_it(tool, in_shop):
    """On a busy machine, the memo may not know whose limit that is."""
    exit_code, output = in_shop(script_of("application", "Try a higher load"))
    rows = [row for row in rows_of(tool.home / "reports") if row["k"] == 1]
    assert len(rows) == 2, output
    for row in rows:
        assert row["stamp"] != "ok", output
        assert row["achieved_rate"] < 60, output
    advice = json.loads((tool.home / "reports/advice/advice.json").read_text())
    assert not advice["chosen"]
    if any("unqueued_ms" in row for row in rows):  # lag can hide an overload
        assert all(500 <= row["unqueued_ms"]["POST /checkout"] < 2_000 for row in rows[1:])
    is_rejected = "Synchronous replication (k=1) does not sustain 80 tasks/s" in output
    assert exit_code == (99 if is_rejected else 2)
    assert is_rejected or "A decision on k=1 needs" in output


def test_saturate_drives_the_application_with_workers(tool, in_shop):
    """The command of the guide, made short. The pool allows 50 tasks/s."""
    shorter = "--k 1 --start 25 --precision 50% --confirm 1 --duration 3 --workers 2"
    search = script_of("application", "Find the highest rate").strip()
    exit_code, output = in_shop(f"{search} {shorter}")
    assert exit_code == 0, output
    summary = json.loads((tool.home / "reports/latest/saturation.json").read_text())
    assert summary["unit"] == "task"
    assert 10 < summary["results"][0]["rate"] <= 50
    assert {row["arrivals"] for row in rows_of(tool.home / "reports")} == {"poisson"}
