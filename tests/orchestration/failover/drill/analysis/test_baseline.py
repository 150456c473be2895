"""When the application's baseline is long enough for a fault."""

from unittest.mock import Mock

import msgspec

from orchestration.failover.drill.live import application
from orchestration.load.contract.request_log import Response, Waiting
from tests.orchestration.failover.drill.scripted import Simulation, ns


def test_baseline_begins_only_after_a_slow_login(tmp_path, monkeypatch):
    for name in ("processes", "LocustProcesses"):
        monkeypatch.setattr(application, name, Mock())
    monkeypatch.setattr(application.locust, "command_line", Mock())
    run = Simulation([]).save(tmp_path)
    users = application.Application(run, 0, [])

    def is_ready_after(*lines):
        with run.requests_path.open("ab") as log:
            log.write(msgspec.json.Encoder().encode_lines(lines))
        return users.is_ready()

    form = Response("GET /login", 0, ns(1), is_setup=True)
    assert not is_ready_after(form, Waiting(ns(20), {"POST /login": ns(1)}))
    assert not is_ready_after(Response("POST /login", ns(1), ns(21), is_setup=True))
    assert is_ready_after(*(Response("GET /", ns(s), ns(s + 0.1)) for s in range(21, 38)))
