"""The options of sweep, saturate and calibrate, from the command line to each trial and the result.

Only the nodes and Locust's process are imitated, so no result depends on this machine. No value
here is a default.
"""

import json
import os
import shlex
from collections import Counter
from contextlib import nullcontext
from copy import replace
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.config.workers import Address
from orchestration.latency.measuring import benchmark
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.locustfile import Locustfile, UserClass
from orchestration.load.contract.results import OperationResult
from orchestration.system.cores import Cores
from orchestration.workload.locust import command_line
from tests.orchestration.latency.sweep.faked import LEADER, FakeCluster, good_result

pytestmark = pytest.mark.usefixtures("no_charts", "as_if_installed")

SWEEP = "sweep --rate 70 --trials 2"
SEARCH = "saturate --slo mean<50ms --start 100 --precision 50% --confirm 1"
CALIBRATION = "calibrate --runs 2 --rate 70 --trials 2"
in_both_commands = pytest.mark.parametrize("command", [SWEEP, SEARCH], ids=["sweep", "saturate"])


class Rig:
    """A store whose writes take 1 ms at k=0 and 7 ms at k=1, up to a rate for each k."""

    def __init__(self):
        self.capacity = {0: 450, 1: 250}
        self.started, self.quorums, self.loads = [], [], []

    def create_cluster(self, spec, context):
        self.started.append((spec, context))
        cluster = FakeCluster()
        cluster.quorums = self.quorums
        cluster.durable = dict.fromkeys(cluster.durable, spec.ack == "fsync")
        return cluster

    def run_locust(self, load, **_):
        k, rate = self.quorums[-1], load.plan.rate_per_s
        if not load.folder.name.startswith("burnin"):
            self.loads.append((k, load))
        latencies = LatencyCounts({(1 + 6 * k) * 1_000_000: 1_000})
        histograms = dict.fromkeys(("response", "service", "uncorrected"), latencies)
        histograms["send_delay"] = LatencyCounts({1_000: 1_000})
        result = replace(
            good_result(),
            operations={"write": OperationResult(ok=1_000, errors={}, histograms=histograms)},
        )
        return replace(result, dropped=500, offered=1_500) if rate > self.capacity[k] else result

    def run(self, command):
        self.loads.clear()
        return run([*shlex.split(command), "--followers", "1"])

    def received(self, option):
        """Return the values that Locust got for an option, over all trials."""
        return {
            word.partition("=")[2]
            for _, load in self.loads
            for word in command_line(load)
            if word.startswith(f"{option}=")
        }


@pytest.fixture
def rig(monkeypatch):
    rig = Rig()
    monkeypatch.setattr("orchestration.engines.lifecycle.create_cluster", rig.create_cluster)
    monkeypatch.setattr("orchestration.workload.locust.run_locust", rig.run_locust)
    monkeypatch.setattr(benchmark, "locust_spawner", lambda _: nullcontext())
    monkeypatch.setattr(benchmark.charts, "import_in_background", lambda _: None)
    return rig


@pytest.fixture
def shop(monkeypatch):
    """The option for a plain locustfile without a host."""
    (path := Path("shop.py").absolute()).touch()
    found = Locustfile("locust", (str(path),), classes=(UserClass("Buyer", None),))
    monkeypatch.setattr(
        "orchestration.workload.preparation.inspect_locustfile", lambda *_, **__: found
    )
    monkeypatch.setattr("orchestration.latency.measuring.measurement.positions_of", lambda _: None)
    return "-f shop.py"


def latest(name):
    return json.loads(Path("reports/latest", name).read_bytes())


# --- the load -------------------------------------------------------------------------------------


def test_every_trial_of_a_sweep_gets_the_chosen_load(rig):
    load = {
        "--rate": "70.0",
        "--duration": "2.5",
        "--warmup": "0.3",
        "--read-share": "0.8",
        "--read-from": "followers",
        "--record-count": "77",
        "--request-distribution": "hotspot",
        "--value-bytes": "100:4096",
        "--arrivals": "poisson",
    }
    options = " ".join(map("=".join, load.items()))
    assert rig.run(f"sweep --workload mixed --trials 3 {options}") == 0
    assert {name: rig.received(name) for name in load} == {name: {load[name]} for name in load}
    assert Counter((k, each.scenario) for k, each in rig.loads) == {
        (0, "mixed"): 3,
        (1, "mixed"): 3,
    }
    means = [cell["response_ms"]["mean"] for cell in latest("summary.json")["cells"]]
    assert means == pytest.approx([1, 7], rel=0.01)


def test_users_replace_the_rate(rig):
    assert rig.run("sweep --users 7 --trials 1 --k 1") == 0
    assert (rig.received("--users"), rig.received("--rate")) == ({"7"}, {"0.0"})


@in_both_commands
def test_workload_and_cluster_are_those_of_the_options_and_the_scenario(rig, command):
    Path("mine.toml").write_text("load = {value_bytes = 300, warmup = 9}\ncluster.delay_ms = 7")
    options = "--k 1 --workload ycsb-b --warmup 0.3 --ack fsync --delay-model fifo"
    rig.run(f"{command} --scenario mine.toml {options}")
    assert {(k, load.scenario) for k, load in rig.loads} == {(1, "ycsb")}
    received = [*map(rig.received, ("--workload", "--value-bytes", "--warmup"))]
    assert received == [{"ycsb-b"}, {"300"}, {"0.3"}]
    ((spec, context),) = rig.started
    assert (spec.ack, spec.delay_ms, spec.delay_model) == ("fsync", (7, 7), "fifo")
    assert context.data_dir


def test_durable_measures_each_k_with_and_without_a_disk(rig):
    assert rig.run(f"{SWEEP} --durable") == 0
    disks = {spec.ack: bool(context.data_dir) for spec, context in rig.started}
    assert disks == {"memory": False, "fsync": True}
    trials = {(cell["ack"], cell["k"]): cell["trials"] for cell in latest("summary.json")["cells"]}
    assert trials == {(ack, k): 2 for ack in disks for k in (0, 1)}


@in_both_commands
def test_seed_decides_the_keys_and_the_link_delays(rig, command):
    def seeds(seed):
        rig.run(f"{command} --k 1 --seed {seed}")
        return rig.received("--load-seed")

    assert seeds(11) == seeds(11) != seeds(500)
    assert [context.delay_seed for _, context in rig.started] == [11, 11, 500]


@pytest.mark.skipif(os.name == "nt", reason="Locust cannot fork on Windows")
@in_both_commands
def test_load_processes_get_other_cores_than_the_nodes(rig, command, monkeypatch):
    monkeypatch.setattr(
        benchmark, "divide_cores", lambda count: Cores(store=(9,), generator=(*range(count),))
    )
    rig.run(f"{command} --k 1 --processes 3 --pin")
    assert {(load.processes, load.cores) for _, load in rig.loads} == {(3, (0, 1, 2))}
    assert [context.cores for _, context in rig.started] == [(9,)]


@in_both_commands
@pytest.mark.parametrize(
    ("options", "address"),
    [
        ("--workers 3", None),
        ("--expect-workers 3 --master-bind 127.0.0.1:6001", ("127.0.0.1", 6001)),
    ],
)
def test_workers_carry_every_trial(rig, command, options, address, monkeypatch, capsys):
    monkeypatch.setattr(benchmark, "Workers", lambda chosen, *_, **__: nullcontext(chosen))
    rig.run(f"{command} --k 1 {options}")
    used = {(load.processes, load.workers.count, load.workers.address) for _, load in rig.loads}
    assert used == {(3, 3, address)}
    assert "authentication" not in capsys.readouterr().err


def test_ports_that_other_machines_can_reach_get_a_warning(rig, monkeypatch, capsys):
    monkeypatch.setattr(benchmark, "Workers", lambda *_, **__: nullcontext())
    monkeypatch.setattr(Address, "is_loopback", False)
    monkeypatch.setattr("orchestration.config.request.is_loopback", lambda _: False)
    rig.run(f"{SWEEP} --k 1 --expect-workers 1 --master-bind 127.0.0.1:6001")
    assert "only your workers to reach ports 6001 and 6002" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", {"--users": "10", "--rate": "0.0", "--duration": "10.0", "--warmup": "2.0"}),
        ("-u 3 -t 5s", {"--users": "3", "--rate": "0.0", "--duration": "5.0"}),
        ("--rate 30 -u 7", {"--users": "7", "--rate": "30.0", "--arrivals": "poisson"}),
        ("--rate 30 --arrivals constant", {"--arrivals": "constant", "--host": LEADER}),
    ],
)
def test_plain_users_get_their_load_and_show_the_cost(rig, shop, options, expected, capsys):
    assert rig.run(f"sweep {shop} --trials 2 --locust-options=--tags=buy {options}") == 0
    for name, value in (expected | {"--tags": "buy"}).items():
        assert rig.received(name) == {value}, name
    assert "from 1.0 to 7.0 ms" in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize(
    ("options", "rate"), [("", "40.0"), ("--users 3", "0.0"), ("--users 3 --rate 25", "25.0")]
)
def test_users_drop_the_rate_of_a_scenario_with_a_note(rig, shop, options, rate, capsys):
    Path("shop.toml").write_text('require = "mean < 5ms"\nload.rate = 40')
    assert rig.run(f"sweep --scenario shop.toml {shop} --k 1 --trials 2 {options}") == 99
    assert rig.received("--rate") == {rate}
    assert ("--users replaces the scenario's rate" in capsys.readouterr().err) == (rate == "0.0")


def test_rate_keeps_the_users_that_take_a_scenarios_tasks(rig, shop, capsys):
    file = shop.split()[1]
    Path("shop.toml").write_text(f"[load]\nlocustfile = '{file}'\nrate = 40\nusers = 7")
    assert rig.run("sweep --scenario shop.toml --k 1 --trials 2 --rate 25") == 0
    assert (rig.received("--rate"), rig.received("--users")) == ({"25.0"}, {"7"})
    assert "users=7" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("load", "options", "advises_users"),
    [
        ("users = 7", "", False),
        ("users = 7\nlocustfile = '{file}'", "", True),
        ("users = 7\nlocustfile = '{file}'\nrate = 40", "--workload writes", False),
    ],
)
def test_rate_drops_other_users_with_a_note(rig, shop, load, options, advises_users, capsys):
    Path("shop.toml").write_text("[load]\n" + load.format(file=shop.split()[1]))
    assert rig.run(f"sweep --scenario shop.toml --k 1 --trials 2 --rate 25 {options}") == 0
    assert "7" not in rig.received("--users")
    printed = capsys.readouterr().err
    assert "--rate replaces the scenario's users=7" in printed
    assert ("pass --users too" in printed) == advises_users


@pytest.mark.parametrize("command", ["sweep", "saturate", "rehearse --app true"])
def test_init_replaces_that_of_a_scenario_with_a_note(rig, shop, command, capsys):
    Path("tables.sql").touch()
    Path("rows.sql").touch()
    Path("shop.toml").write_text("require = []\nload.init = 'tables.sql'")
    options = f"--scenario shop.toml --engine postgres {shop} --host http://127.0.0.1:1 --dry-run"
    rig.run(f"{command} {options} --init tables.sql")
    assert "--init replaces" not in capsys.readouterr().err
    rig.run(f"{command} {options} --init rows.sql")
    assert "--init replaces the scenario's tables.sql" in capsys.readouterr().err


def test_calibration_repeats_the_chosen_sweep(rig):
    options = "--runs 3 --trials 2 --k 1 --rate 70 --duration 2.5 --delay 3:4 --delay-model fifo"
    assert rig.run(f"calibrate {options}") == 0
    assert [(spec.delay_ms, spec.delay_model) for spec, _ in rig.started] == [((3, 4), "fifo")] * 3
    loads = [(k, load.plan.rate_per_s, load.plan.duration_s) for k, load in rig.loads]
    assert loads == [(1, 70, 2.5)] * 6
    assert Path("reports/noise_floor.json").exists()
    assert not Path("reports/latest").exists()


# --- the search -----------------------------------------------------------------------------------


def test_search_finds_the_capacity_of_each_k_with_the_chosen_precision(rig):
    assert rig.run("saturate --slo mean<50ms --start 130 --precision 3% --confirm 5 -t 6") == 0
    assert rig.loads[0][1].plan.rate_per_s == 130
    for k, result in enumerate(latest("saturation.json")["results"]):
        assert (result["found"], result["confirmed"]) == ("sustained", [5, 5])
        assert result["rate"] <= rig.capacity[k] < result["next_rate"] <= 1.03 * result["rate"]
    assert Counter(k for k, load in rig.loads if load.plan.duration_s == 6) == {0: 5, 1: 5}


def test_coarse_search_does_not_claim_that_k_costs_nothing(rig):
    rig.capacity = {0: 250, 1: 210}
    assert rig.run(SEARCH) == 0
    assert "To tell what k costs, pass --precision" in latest("saturation.json")["headline"]


def test_slo_decides_which_k_has_a_rate(rig):
    assert rig.run(f"{SEARCH} --slo p95<4ms") == 99
    assert [each["found"] for each in latest("saturation.json")["results"]] == ["sustained", "none"]


@pytest.mark.parametrize(
    ("options", "rate", "confirming_s"),
    [
        ("", 20, 20),  # 400 arrivals
        ("--slo mean<2s", 20, 40),  # 20 times the limit
        ("", 5, 60),
        ("--duration 7", 20, 7),
    ],
)
def test_trials_of_an_own_workload_grow_unless_they_have_a_duration(
    rig, shop, options, rate, confirming_s
):
    rig.capacity[1] = rate
    assert rig.run(f"{SEARCH} {shop} --k 1 --start {rate} -u 7 --arrivals constant {options}") == 0
    _, last = rig.loads[-1]
    assert (last.plan.rate_per_s, last.plan.duration_s) == (rate, confirming_s)
    assert (last.users, last.plan.arrivals) == (7, "constant")


# --- the exit code and the output -----------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "exit_code"),
    [
        ("--strict", 0),
        ("--rate 300", 99),
        ("--threshold 'mean<4ms at k=0' --threshold mean<9ms", 0),
        ("--threshold mean<9ms --threshold 'mean<4ms at k=1'", 99),
        ("--threshold mean<4ms --threshold mean<9ms", 99),
    ],
)
def test_exit_code_of_a_sweep(rig, options, exit_code):
    assert rig.run(f"{SWEEP} {options}") == exit_code


@pytest.mark.parametrize("command", [SWEEP, SEARCH, CALIBRATION], ids=lambda text: text.split()[0])
def test_dry_run_starts_nothing_and_quiet_json_is_only_the_result(rig, command, capsys):
    assert rig.run(f"{command} --dry-run --json") == 0
    assert json.loads(capsys.readouterr().out)
    assert (rig.started, Path("reports").exists()) == ([], False)
    assert rig.run(f"{command} --k 0 --quiet --json") == 0
    out, err = capsys.readouterr()
    assert json.loads(out)
    assert not err


@in_both_commands
def test_run_is_found_again_by_its_label_and_as_the_latest(rig, command, capsys):
    rig.run(f"{command} --k 0")
    assert len(rig.received("--html")) == len(rig.loads)
    capsys.readouterr()
    rig.run(f"{command} --k 1 --json")
    newest = json.loads(capsys.readouterr().out)
    rig.run(f"{command} --k 0 --out other --label 'new disks' --no-locust-html")
    assert not rig.received("--html")
    assert "Starting the cluster" in capsys.readouterr().err
    assert run(["report", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == newest
    assert run(["runs", "--out", "other"]) == 0
    assert "new disks" in capsys.readouterr().out


def test_dry_run_has_the_order_of_the_trials(rig, capsys):
    command = f"{SWEEP} --trials 4 --seed 3"
    rig.run(f"{command} --dry-run")
    lines = capsys.readouterr().out.splitlines()
    rig.run(command)
    blocks = [line.partition(": ")[2][:-1] for line in lines if line.startswith("Order of k")]
    assert ", ".join(blocks) == ", ".join(str(k) for k, _ in rig.loads)
