"""What a worker gives its Locust process, and which trials it refuses."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from orchestration.latency.worker import _Worker
from orchestration.workload.worker_protocol import Begin, digest_of


def begin(message):
    spawn, channel = Mock(), Mock()
    _Worker("sweep.example", Path.cwd(), spawn, channel)._handle(message)
    return spawn, channel.send.call_args.args[0]


@pytest.mark.parametrize(("token", "expected"), [("", "the password"), ("the token", "the token")])
def test_load_goes_to_the_sweep_with_the_token_or_else_the_password(monkeypatch, token, expected):
    monkeypatch.setenv("CLUSTER_TOKEN", token)
    monkeypatch.setenv("QUORUMETER_PASSWORD", "the password")
    spawn, _ = begin(Begin("mixed", 6002))
    command, variables, *_ = spawn.call_args.args
    assert variables["CLUSTER_TOKEN"] == expected
    assert {"--master-host=sweep.example", "--master-port=6002"} <= {*command}
    assert any(word.endswith("mixed.py") for word in command)


def test_file_that_differs_from_that_of_the_sweep_is_named():
    for name in ("same.py", "edited.py"):
        Path(name).write_text(name)
    digest = digest_of(Path("same.py"))
    spawn, answer = begin(Begin("/load/same.py,/load/edited.py", 6002, f"{digest},{digest}"))
    assert not spawn.called
    assert "no identical copy of edited.py" in answer.reason
