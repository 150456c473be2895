"""One scenario file describes the cluster for every command."""

import json
import shlex

import msgspec

from orchestration.config.links import parse_links
from orchestration.engines.interface.spec import ClusterSpec
from tests.cluster.web import playing

SCENARIO = """
[cluster]
engine = "postgres"
followers = 2
delay_ms = "a=0.2:0.4,b=3:4"
ack = "fsync"
settings = {synchronous_standbys = "FIRST"}

[load]
rate = 100
warmup = 0
duration = 1

[sweep]
k = 1
trials = 1
"""
SPEC = ClusterSpec(
    engine="postgres",
    followers=2,
    links=parse_links("a=0.2:0.4,b=3:4", "--delay"),
    ack="fsync",
    settings={"synchronous_standbys": "FIRST"},
    delay_model="fifo",
)
# The search begins at the lowest possible rate, which misses this SLO, and so ends at once.
SHORT_SEARCH = ("--slo", "p50 < 0.001ms", "--start", "1")


def test_one_scenario_drives_six_commands_and_advise_joins_the_runs(tool, tmp_path, require_server):
    require_server("postgres")
    scenario, out = tmp_path / "shop.toml", tmp_path / "reports"
    scenario.write_text(SCENARIO)
    stored = json.loads(msgspec.json.encode(SPEC))

    def printed(*arguments):
        result = tool.run(*arguments, "--json")
        assert result.returncode in {0, 2, 99}, result.stderr  # such short runs decide little
        return json.loads(result.stdout)

    # Without the other k, advise would warn that it has no cost.
    for command in (
        ["sweep", "--k", "0-2"],
        ["saturate", *SHORT_SEARCH],
        ["chaos", "--kills", "1"],
    ):
        printed(*command, "--scenario", scenario, "--out", out)
    manifests = [json.loads(path.read_text()) for path in out.glob("*/*/manifest.json")]
    assert [manifest["clusters"] for manifest in manifests] == [[stored]] * 3
    assert {manifest["status"] for manifest in manifests} == {"complete"}
    advice = printed("advise", "--out", out)
    others = [text for text in advice["warnings"] if "did not meet `p50 < 0.001ms`" not in text]
    assert (len(advice["runs"]), others) == (3, [])

    predictions = printed("predict", "--scenario", scenario)
    assert [row["last"] for row in predictions[1:]] == [
        "follower 1 (zone a)",
        "follower 2 (zone b)",
    ]

    try:
        printed("up", "--scenario", scenario)
        (state,) = (tool.home / "state").glob("cluster*.json")
        assert json.loads(state.read_text())["spec"] == stored
    finally:
        tool.run("down")

    with playing(tool, "--scenario", scenario) as web:
        suggested = web.until(lambda state: state["command"])["command"]
    assert printed(*shlex.split(suggested)[1:], "--dry-run")["clusters"] == [stored]
