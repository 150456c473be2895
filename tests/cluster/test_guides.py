"""The main commands of the guides that no other test takes from real servers to their result.

Links are slow and rates are low, so that the expected results are far from any noise.
"""

import json
import xml.etree.ElementTree as ET

import pytest

from orchestration import shell
from orchestration.config.links import parse_links
from tests.cluster.tool import assert_told, rows_of, run_folder
from tests.orchestration.engines.runbooks.stock import SECRET, stock_servers

SHORT = ("--rate", "40", "--warmup", "0.5", "--duration", "1")
SET_QUORUM = """
echo "$QUORUMETER_K" >> calls
names="ANY $QUORUMETER_K (*)"
[ "$QUORUMETER_K" != 0 ] || names=
"$1" "$2" -c "ALTER SYSTEM SET synchronous_standby_names = '$names'" -c "SELECT pg_reload_conf()"
"""


def stored(out, name="summary.json"):
    return json.loads((run_folder(out) / name).read_bytes())


@pytest.mark.alone
def test_slower_link_breaches_a_threshold_and_is_a_regression(tool, tmp_path):
    def sweep(delay_ms, exit_code, status):
        options = ("--followers", "1", "--k", "1", "--trials", "3", "--delay", delay_ms, *SHORT)
        options += ("--threshold", "mean < 450ms at k=1", "--threshold", "errors < 1%")
        done = tool.run("sweep", *options, "--out", out := tmp_path / delay_ms)
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert [result["status"] for result in stored(out)["thresholds"]] == [status, "passed"]
        junit = ET.parse(run_folder(out) / "junit.xml")  # noqa: S314 - the tool's own file
        assert len(junit.findall(".//failure")) == (status == "breached")
        return run_folder(out)

    def compare(*arguments):
        done = tool.run("compare", *arguments, "--json")
        (cell,) = json.loads(done.stdout)["cells"]
        return done.returncode, cell["figures"]["mean"]["verdict"]

    # A trial is valid if the machine adds less than a fifth, which is 60 ms on the faster link.
    fast, slow = sweep("300", 0, "passed"), sweep("600", 99, "breached")
    assert compare(fast, slow, "--fail-on-regression") == (99, "slower")
    assert compare(fast, slow, "--out", tmp_path / "comparison") == (0, "slower")
    assert (tmp_path / "comparison" / "comparison.html").stat().st_size
    assert compare(slow, fast)[1] == "faster"

    def advise(folder):
        done = tool.run("advise", folder, "--require", "mean < 450ms", "--json", "--out", tmp_path)
        advice = json.loads(done.stdout)
        (answers,) = (option["answers"] for option in advice["options"] if option["k"] == 1)
        return done.returncode, answers, advice["chosen"]

    # The second answer is on the protection, which is required too.
    assert advise(fast) == (0, ["met", "met"], {"kv": 1})
    assert advise(slow) == (99, ["missed", "met"], {})


def test_own_cluster_is_swept_through_a_command_and_gets_a_memo(tool, tmp_path, require_server):
    require_server("postgres")
    (tmp_path / "set-quorum.sh").write_text(f"export PGPASSWORD={SECRET}{SET_QUORUM}")
    out = tmp_path / "reports"
    with stock_servers("postgres", tmp_path, links=parse_links("150,100", "--delay")) as servers:
        servers.sql(0, "DROP SCHEMA quorumeter CASCADE")
        url = servers.url(0)
        command = shell.join(["sh", "set-quorum.sh", servers.psql, url])
        options = ("--set-quorum", command, "--k", "0,1", "--trials", "1")
        sweep = ("sweep", "--attach", url, *options, *SHORT, "--yes")
        done = tool.run(*sweep, folder=tmp_path, QUORUMETER_PASSWORD=SECRET)
        assert rows_of(out), done.stdout + done.stderr
        assert_told(done.returncode, out)
        assert servers.sql(0, "SHOW synchronous_standby_names") == [[""]]
    calls = (tmp_path / "calls").read_text().split()
    assert ("1" in calls, calls[-1]) == (True, "0")
    assert {row["k"]: row["errors"] for row in rows_of(out) if row["samples"]} == {0: {}, 1: {}}
    assert all(row["response_ms"]["p50"] >= 99 for row in rows_of(out) if row["k"])

    done = tool.run("advise", "--json", folder=tmp_path)
    assert done.returncode in {0, 2}, done.stderr  # a busy machine can hide the cost, but not k
    advice = json.loads(done.stdout)
    assert advice["chosen"] == {"postgres": 1}
    assert len(advice["runs"]) == 1
    assert {0, 1} <= {option["k"] for option in advice["options"]}


def test_built_in_store_is_compared_with_postgres(tool, tmp_path, require_server):
    require_server("postgres")
    options = ("--engines", "kv,postgres", "--k", "1", "--trials", "1", *SHORT)
    done = tool.run("compare-engines", *options, "--out", tmp_path / "out")
    assert done.returncode in {0, 2}, done.stdout + done.stderr
    comparison = json.loads((tmp_path / "out/engines/engines.json").read_bytes())
    assert {row["engine"] for row in comparison["measured"]} == {"kv", "postgres"}
    assert len(comparison["runs"]) == 2


@pytest.mark.alone
def test_search_raises_the_rate_while_the_slo_is_met(tool, tmp_path):
    """The store or this machine ends the search, and either sustains more than the first rate."""
    out = tmp_path / "out"
    options = (
        "--followers",
        "1",
        "--k",
        "1",
        "--delay",
        "50",
        "--warmup",
        "0.5",
        "--duration",
        "1",
    )
    search = ("--slo", "p50 < 500ms", "--start", "50", "--precision", "50%", "--confirm", "1")
    done = tool.run("saturate", *options, *search, "--out", out)
    assert done.returncode == 0, done.stdout + done.stderr
    (result,) = stored(out, "saturation.json")["results"]
    assert result["found"] in {"sustained", "at-least"}
    assert 50 < result["rate"] < max(row["rate"] for row in rows_of(out))
    assert result["point"]["achieved_rate"] == pytest.approx(result["rate"], rel=0.5)
