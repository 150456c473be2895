"""What a rehearsal does and records around a fault, with stand-ins for all processes."""

from contextlib import contextmanager, nullcontext
from copy import replace
from unittest.mock import MagicMock

import pytest

from orchestration.failover.rehearsal import command, records, watch
from orchestration.failover.rehearsal.records import Connections
from orchestration.failover.rehearsal.signs import Signs
from tests.orchestration.failover.rehearsal.simulated import Behavior, save


@pytest.fixture
def stored(tmp_path):
    return records.read(save(tmp_path, {"crash": Behavior()}))


@pytest.mark.parametrize("fault", ["one-standby", "no-quorum", "switchover"])
def test_trouble_that_no_response_shows_is_recorded_after_the_timeout(fault, stored, monkeypatch):
    deployment, app, monitor, load, clock = (MagicMock() for _ in range(5))
    address, now_s, fault_ends_s = deployment.address, 0, []

    def wait(condition, limit_s):
        nonlocal now_s
        if not (holds := condition()):
            now_s += limit_s
        return holds

    @contextmanager
    def under(_fault):
        app.commands.return_value = {1: "server"}
        address.has_listener.return_value = False
        yield
        fault_ends_s.append(now_s)
        address.accepted += 6

    monkeypatch.setattr(watch, "time", clock)
    monkeypatch.setattr(watch, "in_background", lambda _: MagicMock(result=lambda: {"orders": 1}))
    clock.monotonic, monitor.wait, deployment.under = lambda: now_s, wait, under
    app.exit_code, app.commands.return_value = None, {1: "server", 2: "worker"}
    address.accepted, address.open_connections.side_effect = 10, [4, 5]
    address.stranded_connections.side_effect = [3, 2]
    address.kept_connections.return_value = 1
    deployment.rejected_writes.return_value = 0
    deployment.servers.canceled_commits.return_value = 7
    plan = replace(stored.manifest.plan, fault_s=17, timeout_s=45)

    record, earlier = watch.Watch(
        plan=plan, run=MagicMock(), deployment=deployment, app=app, monitor=monitor, load=load
    )._go_through(fault, app.commands())

    assert (fault_ends_s, now_s) == ([17], 17 + 45)
    on_old_server = {"lingering": 3, "stranded": 2, "kept": 1}
    assert record.connections == Connections(before=4, during=5, new=6, **on_old_server)
    assert (record.exited_processes, record.canceled_commits) == (["worker"], 7)
    assert record.has_stopped_listening
    assert load.steady_demand.called == (fault == "no-quorum")
    assert bool(earlier) == (fault == "switchover")


@pytest.mark.parametrize("kept", [0, 1])
def test_application_gets_time_to_close_a_failed_connection(kept):
    deployment, app = MagicMock(), MagicMock(commands=dict)
    deployment.rejected_writes.return_value = 0
    deployment.address.kept_connections.return_value = kept
    assert Signs(deployment, app, {}, settle_s=2).are_clear() == (not kept)


@pytest.mark.parametrize(("exit_code", "patience_s"), [(None, 25), (7, 0)])
def test_only_a_running_application_gets_time_for_its_queue(
    exit_code, patience_s, stored, monkeypatch
):
    parts = MagicMock()
    for name in ("running_application", "probe_class", "Monitor", "Watch", "cleanup", "writes"):
        monkeypatch.setattr(command, name, getattr(parts, name))
    monkeypatch.setattr(command, "ConnectionCheck", MagicMock())
    for name in ("_url_at", "_prepare_drill"):
        monkeypatch.setattr(command._Rehearsal, name, MagicMock())
    parts.running_application.return_value = nullcontext(MagicMock(exit_code=exit_code))
    parts.Watch().observe.return_value = stored.records["crash"], {"orders": 1}
    parts.writes.before_search.return_value = parts.writes.check.return_value = []
    plan, (spec,) = stored.manifest.plan, stored.manifest.clusters
    plan = replace(plan, workload=replace(plan.workload, app_folder="shop"))

    rehearsal = command._Rehearsal(plan, spec, None, "", MagicMock(), None)
    rehearsal._measure("crash", MagicMock(), records.folder_of(stored.folder, "crash"))

    assert parts.running_application.call_args.kwargs["folder"].name == "shop"
    assert parts.writes.check.call_args.args[2:] == (patience_s, {}, {"orders": 1})
    assert records.read(stored.folder).records["crash"].app_exit_code == exit_code
