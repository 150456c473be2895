"""The suggested sweep repeats the run's own links and options, and changes only the load."""

import shlex

import msgspec
import pytest

from orchestration.analysis.links import Link, same_links
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.latency.sweep.next_command import suggest_search
from orchestration.latency.sweep.results import summarise
from tests.orchestration.latency.sweep.link_plans import CLOSED, lab, planned
from tests.orchestration.latency.sweep.statuses import stamped

LOAD = {"rate_per_s", "rate", "users", "duration_s", "seed"}
SCENARIO = """
[[followers]]
zone = "eu-west"
delay_ms = [[0, 0.35], [0.5, 0.4], [1, 12]]
count = 2
"""


@pytest.mark.parametrize(
    "options",
    [
        "--scenario 'my links.toml' --rate 400",
        "--scenario zones --rate=400 --duration=2s",
        "--delay 'a=ping times.txt,b=5:6' --users 20",
        "--delay b=1:2,c=3:4 --leader-zone a --users=20",
        "--users 8 --record-count 1 --value-bytes 100:200",
        "--workload mixed --read-share 0.9 --read-from followers",
        "--threshold 'p99 < 50ms at k=3' --threshold 'errors < 1%'",
        """--label "it's \\`ssd\\` \\$HOME; *" --out 'my runs'""",
        "--label --rate --users 3",
        "--engine postgres --set synchronous_standbys=FIRST --ack fsync --k 0,2 --trials 7",
    ],
)
def test_only_the_load_changes(make_run, options, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my links.toml").write_text(SCENARIO)
    (tmp_path / "ping times.txt").write_text("".join(f"{1 + n / 10}\n" for n in range(30)))
    words = ["quorumeter", "sweep", *shlex.split(options)]
    command = summarise(make_run(lab(), command=words)).next_command
    assert command is not None
    before, after = planned(shlex.join(words), capsys), planned(command, capsys)
    assert (after["rate_per_s"], after["users"]) == (260.0, None)
    assert {name for name in before if before[name] != after[name]} <= LOAD
    if "--label" in words:
        assert shlex.split(command)[2:4] == words[2:4]


def test_the_advice_says_that_a_rate_replaces_the_clients(make_run):
    """Clients that contend for one row measure something that a fixed rate does not."""
    summary = summarise(make_run(stamped("generator-bound", 0, pause_ms=50.0, **CLOSED)))
    assert "instead of in a closed loop" in summary.advice


def test_no_lower_rate_is_suggested_if_an_idle_load_generator_lagged(make_run):
    summary = summarise(make_run(stamped("generator-bound", 3)[:6]))
    assert summary.next_command is None
    assert "This machine cannot measure" in summary.advice


def test_the_rate_is_below_what_a_saturated_store_achieved(make_run, capsys):
    """Its CPU time says nothing about a store that waits for its disk."""
    used = {"store_cpu_us": 40.0, "generator_cpu_us": 10.0}
    rows = stamped("saturated", 3, rate=900.0, achieved_rate=200.0, machine=used)
    assert planned(summarise(make_run(rows)).next_command, capsys)["rate_per_s"] == 100.0


def test_no_command_is_better_than_one_with_other_links(make_run):
    links = msgspec.to_builtins([Link(((0.0, 0.1), (0.5, 0.2), (1.0, 1.0)))] * 5)
    summary = summarise(make_run(lab(links=links), command=["a_program.py"]))
    assert summary.next_command is None
    assert summary.advice.endswith("(--rate 260 --duration 10).")


def test_a_password_that_an_old_version_stored_is_not_repeated(make_run):
    words = ["quorumeter", "sweep", "--attach", "postgresql://127.0.0.1/db?password=hunter2"]
    assert "hunter2" not in summarise(make_run(lab(), command=words)).sentence


def test_suggested_search_has_only_options_of_saturate(make_run):
    words = "quorumeter sweep --k 1 --quick --value-bytes 9 --record-count=5 --arrivals poisson"
    command = suggest_search(make_run(lab(), command=words.split())).command
    assert command == "quorumeter saturate --k 1 --arrivals poisson"


def test_delays_that_the_parent_command_did_not_pass_on_are_not_suggested(make_run):
    words = ["quorumeter", "compare-engines", "--delay", "1:2,30:40"]
    command = summarise(make_run(lab(), command=words)).next_command
    assert command is not None
    assert "1:2,30:40" not in command


@pytest.mark.parametrize("engine", ["mariadb", "mysql", "nats"])
def test_a_delay_is_suggested_if_no_rate_avoids_cpu_contention(make_run, capsys, engine):
    words = ["quorumeter", "sweep", "--engine", engine, "--ack", "memory"]
    spec = ClusterSpec(engine=engine, followers=4, ack="memory", links=same_links(1, (0.0, 0.0)))
    rows = stamped("machine-bound", *range(6), delay_ms=(0.0, 0.0))
    summary = summarise(make_run(rows, command=words, clusters=[msgspec.to_builtins(spec)]))
    assert summary.next_command == f"{' '.join(words)} --delay 10:20"
    assert planned(summary.next_command, capsys)["delay_ms"] == [10.0, 20.0]
