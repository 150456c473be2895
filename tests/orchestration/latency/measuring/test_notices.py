"""A sweep says what it does that its user may not expect."""

import pytest

from orchestration.analysis.links import same_links
from orchestration.cli.main import run
from orchestration.config.request import (
    SweepRequest,
    ignored_variables,
    to_scenario,
    with_environment,
)
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.latency.sweep.command import _announcement
from tests.orchestration.report import simulated


@pytest.mark.parametrize(
    ("options", "value", "is_warned"),
    [
        ("--quick", "0", True),
        ("", " False", True),
        ("--workload lab --engine kv", "0", True),
        ("", "1", False),
        ("", "", False),
    ],
)
def test_sweep_says_that_it_ignores_spawn_cluster(options, value, is_warned, monkeypatch, capsys):
    monkeypatch.setenv("SPAWN_CLUSTER", value)
    assert run(["sweep", "--dry-run", *options.split()]) == 0
    assert (f"ignores SPAWN_CLUSTER={value.strip()}." in capsys.readouterr().err) is is_warned


def test_lab_that_follows_spawn_cluster_does_not_warn():
    environment = {"SPAWN_CLUSTER": "0"}
    request = with_environment(SweepRequest(workload="seed"), environment)
    assert ignored_variables(request, environment) == []


@pytest.mark.parametrize("delay_ms", [None, (0.0, 1_000.0)])
def test_lab_says_if_its_estimate_lacks_the_link_delays(delay_ms):
    links = same_links(5, delay_ms) if delay_ms else ()
    cluster = ClusterSpec(
        engine="kv", location=Attached(simulated.LEADER_URL), followers=5, links=links
    )
    request = with_environment(SweepRequest(workload="seed"), {})
    text = _announcement(to_scenario(request, cluster, fresh_seed=1))
    assert ("link delays add to that" in text) is (delay_ms is None)


@pytest.mark.extended  # it starts Locust
def test_missing_locustfile_gets_one_sentence_without_locusts_log(tmp_path, capsys):
    assert run(["sweep", "--dry-run", "-f", str(tmp_path / "locustfile.py")]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert f"{tmp_path / 'locustfile.py'} does not exist" in line
