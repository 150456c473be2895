"""How ``up`` understands its options. No cluster is started."""

from copy import replace

import pytest

from orchestration.cli.main import run
from orchestration.cluster import up as up_command
from orchestration.engines.background import lookup
from orchestration.engines.base.programs import Availability
from orchestration.engines.interface import registry
from orchestration.errors import ClusterError


@pytest.fixture(autouse=True)
def starts(monkeypatch):
    """The spec and the context of each attempt to start a cluster."""
    attempts = []

    def start(spec, context):
        attempts.append((spec, context))
        raise ClusterError("Not started.")

    monkeypatch.setattr(lookup, "start", start)
    monkeypatch.setattr(up_command, "availability", lambda _: Availability())
    return attempts


@pytest.mark.parametrize(
    ("options", "followers", "ack", "k"),
    [
        ("", 5, "memory", 1),
        ("--followers 0", 0, "memory", 0),
        ("--data-dir data --k 3", 5, "fsync", 3),
        ("--in compose", 5, "", None),
        ("--engine postgres --ack apply --k 0", 2, "apply", 0),
        ("--engine mariadb", 2, "fsync", 1),
        ("--engine mongodb --followers 4 --ack majority", 4, "majority", 2),
        ("--engine etcd --size 3", 2, "fsync", None),
    ],
)
@pytest.mark.usefixtures("as_if_installed")
def test_options_describe_the_cluster(starts, options, followers, ack, k):
    run(["up", *options.split()])
    ((spec, context),) = starts
    assert (spec.followers, spec.ack, context.initial_quorum) == (followers, ack, k)


def test_scenario_describes_the_cluster(starts, tmp_path, capsys):
    scenario = tmp_path / "scenario.toml"
    scenario.write_text('[cluster]\nengine = "postgres"\nfollowers = 3\n[sweep]\nk = "2,3"\n')
    run(["up", "--scenario", str(scenario), "--set", "synchronous_standbys=FIRST"])
    assert "Using k=2" in capsys.readouterr().err
    ((spec, context),) = starts
    assert (spec.engine, spec.followers, context.initial_quorum) == ("postgres", 3, 2)
    assert spec.settings == {"synchronous_standbys": "FIRST"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--engine postgres --data-dir data", "--data-dir is not supported for postgres"),
        ("--data-dir data --ack memory", "--data-dir implies --ack fsync"),
        ("--in compose --port 8000", "cannot be used with --in compose"),
        ("--engine mariadb --k 2", "at most 1 replica"),
        ("--engine nats --k 1", "--k does not apply to nats"),
        ("--port 65535", "leaves too few ports"),
    ],
)
def test_impossible_options_are_refused(starts, capsys, options, message):
    assert run(["up", *options.split()]) == 64
    assert message in capsys.readouterr().err
    assert not starts


def test_engine_can_refuse_to_run_in_the_background(starts, monkeypatch, capsys):
    monkeypatch.setitem(registry.ENGINES, "nats", replace(registry.find("nats"), is_kept=False))
    assert run(["up", "--engine", "nats"]) == 64
    assert "cannot run as a background cluster" in capsys.readouterr().err
    assert not starts
