"""A page for a class listens at the chosen address, and only the teacher's URL has the secret."""

from types import SimpleNamespace

from orchestration.cluster.web.command import _announce
from orchestration.cluster.web.target import Target
from orchestration.cluster.web.workload import locust_command
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.kv import KV

CLUSTER = SimpleNamespace(leader_url="http://127.0.0.1:1")
TARGET = Target(ClusterSpec(engine="kv"), CLUSTER, None, "", keeps_running=True)


def test_locust_gets_the_chosen_address():
    command = locust_command(None, TARGET, "teacher.example", 8189)
    assert {"--web-host=teacher.example", "--web-port=8189"} <= {*command}


def test_viewers_get_the_name_of_this_machine_without_the_secret(monkeypatch, capsys):
    monkeypatch.setattr("socket.gethostname", lambda: "teacher.example")
    _announce("http://127.0.0.1:8189", "hush", TARGET, KV, is_everywhere=True)
    out, err = capsys.readouterr()
    assert out.strip() == "http://127.0.0.1:8189/cluster/?secret=hush"
    assert "keep it private. Others can watch at http://teacher.example:8189/cluster/" in err
    assert "The cluster keeps running." in err
    assert "hush" not in err
