"""An option removes only those settings of a scenario file that contradict it."""

import json

import pytest

from orchestration.analysis.links import same_links
from orchestration.cli.main import run
from orchestration.config.cluster import ClusterRequest as Request
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.options import workload_options

URL = "http://127.0.0.1:9"


@pytest.mark.parametrize(
    ("in_file", "options", "expected"),
    [
        ({"engine": "postgres"}, {"place": "local"}, {"engine": "postgres"}),
        ({"engine": "compose"}, {"place": "local"}, {"engine": None}),
        ({"place": "compose"}, {"engine": "kv"}, {"place": "compose"}),
        ({"place": "compose"}, {"engine": "postgres"}, {"place": None}),
        ({"engine": "etcd", "attach_url": URL}, {"attach_url": URL}, {"engine": "etcd"}),
        ({"engine": "postgres"}, {"attach_url": URL}, {"engine": None}),
        ({"settings": ("a=1", "b=1")}, {"settings": ("b=2",)}, {"settings": ("a=1", "b=2")}),
        ({"engine": "etcd", "sizes": "3,5"}, {"followers": 2}, {"sizes": None}),
        ({"engine": "etcd", "followers": 2}, {"sizes": "5"}, {"followers": None}),
        ({"engine": "postgres", "settings": ("a=1",)}, {"engine": "redis"}, {"settings": ()}),
        ({"engine": "postgres", "settings": ("a=1",)}, {"attach_url": URL}, {"settings": ()}),
        ({"engine": "etcd", "sizes": "3"}, {"links": same_links(4, (1, 2))}, {"sizes": None}),
        ({"quorums": "0-4"}, {"engine": "etcd"}, {"quorums": None}),
    ],
)
def test_combination(in_file, options, expected):
    combined = Request(**options).over(Request(**in_file))
    assert {name: getattr(combined, name) for name in expected} == expected


def test_one_delay_keeps_the_followers_of_the_file(capsys):
    assert run(["sweep", "--scenario=zones", "--delay=1:2", "--dry-run", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["clusters"][0]["followers"] == 4


def test_plan_names_a_threshold_that_cannot_pass(capsys):
    assert run(["sweep", "--k=1", "--threshold=p50<1s at k=1,3", "--dry-run"]) == 0
    assert "k=3 is not measured" in " ".join(capsys.readouterr().out.split())


def test_suggested_command_has_every_script_of_pgbench():
    scripts = ("r.sql@9", "w.sql@1")
    options = workload_options(
        CustomWorkload(kind="pgbench", path="r.sql", scripts=scripts, scale=50)
    )
    assert (options["--pgbench"], options["--scale"]) == (scripts, 50)
