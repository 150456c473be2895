"""Real sweeps get their answers: healthy ones pass, and bad ones do not.

They were recorded on two cores (2.0 GHz Xeon). On the busy machine, another process used one core.
"""

import json
import shutil
from itertools import product
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.latency.records.run import read_run
from orchestration.latency.results.threshold_results import evaluate
from orchestration.latency.sweep.costs import reported_configurations
from tests.orchestration.decide.advise.joined import advise

pytestmark = pytest.mark.usefixtures("no_charts")

RECORDED = Path(__file__).with_name("recorded") / "answers"
# The mean at k=1 in ms: of the link delays alone, and as measured on the idle machine.
MEANS_MS = {"store": (16.7, 17.3), "postgres": (16.7, 19.1), "locustfile": (16.7, 19.0)}

on_every_setup = pytest.mark.parametrize(
    ("workload", "machine"),
    [(workload, machine) for workload in MEANS_MS for machine in ("idle", "busy")],
)


def with_limit(name, limit=None):
    """Return a copy of a recording in the test's working folder, with this threshold."""
    folder = shutil.copytree(RECORDED / name, Path("runs", name, "run"), dirs_exist_ok=True)
    manifest = json.loads((folder / "manifest.json").read_bytes())
    manifest["scenario"]["thresholds"] = [limit] if limit else []
    (folder / "manifest.json").write_text(json.dumps(manifest), "utf-8")
    return str(folder)


def answers(name, limit):
    """Return the exit code of `report`, and whether `advise` finds the limit met at each k."""
    folder = with_limit(name, limit)
    run(["advise", folder, "--require", limit, "--out", "out"])
    options = json.loads(Path("out/advice/advice.json").read_bytes())["options"]
    return run(["report", folder]), {option["k"]: option["answers"][0] for option in options}


def compared(base, new):
    return run(["compare", str(RECORDED / base), str(RECORDED / new), "--fail-on-regression"])


def printed(capsys):
    return " ".join(capsys.readouterr().out.split())


@on_every_setup
def test_healthy_run_passes_a_generous_limit_without_a_warning(workload, machine, capsys):
    name, limit = f"{workload}-{machine}", f"mean<{3 * MEANS_MS[workload][1] + 20:.0f}ms"
    assert run(["report", with_limit(name, f"{limit} and p95<500ms and errors<1%")]) == 0
    text = printed(capsys)
    assert "raises the mean latency" in text
    assert "inconclusive" not in text
    assert "Warning" not in text
    assert answers(name, limit) == (0, {0: "met", 1: "met"})


@on_every_setup
def test_limit_below_the_link_delays_never_passes(workload, machine):
    name, links_ms = f"{workload}-{machine}", MEANS_MS[workload][0]
    code, by_k = answers(name, f"mean<{links_ms - 0.1:.1f}ms")
    assert (code, by_k[1]) in {(2, "unknown"), (99, "missed")}
    assert run(["report", with_limit(name, f"mean<{links_ms / 2:.1f}ms")]) == 99


@on_every_setup
def test_equal_runs_pass_and_slower_links_do_not(workload, machine, capsys):
    name = f"{workload}-{machine}"
    assert compared(name, f"{name}-again") == compared(f"{name}-again", name) == 0
    assert printed(capsys).startswith("No regression")
    assert compared(name, f"{name}-slower") in {2, 99}


@on_every_setup
def test_overload_passes_nothing(workload, machine):
    name = f"{workload}-{machine}-overload"
    code, by_k = answers(name, "mean<60s")
    assert code in {2, 99}
    assert by_k[1] != "met"
    assert compared(name, name) == 2


@pytest.mark.parametrize("name", sorted(path.name for path in RECORDED.iterdir()))
def test_no_limit_that_the_sweep_breaches_is_met_in_the_advice(name):
    """The limits lie on both sides of every figure."""
    sweep = read_run(RECORDED / name)
    configurations = reported_configurations(sweep)
    texts = {"errors=0", "errors>1%"}
    for configuration, factor in product(configurations, (0.3, 0.95, 2)):
        texts.add(f"rate>={factor * (configuration.achieved_rate or 0):f}/s")
        for statistic, figure in configuration.shown_ms.items():
            texts.add(f"{statistic}<{factor * figure.value:f}ms")
    limits = parse(" and ".join(texts), "--require")
    conditions = Conditions(failures_per_year=2, writes_per_s=None, requirements=limits)
    answers = {option.k: option.answers for option in advise([sweep], [], conditions).options}
    pairs = {
        (check.status, answers[check.k][index])
        for index, limit in enumerate(limits)
        for check in evaluate(limit, configurations, sweep.rows).checks
    }
    assert ("breached", "met") not in pairs
    decides_nothing = name == "locustfile-busy-overload"
    assert any(status == "breached" for status, _ in pairs) != decides_nothing


def test_busy_machine_does_not_breach_what_the_idle_one_meets():
    """Ten users without pauses measure 37 ms when idle, and 45 ms in this run."""
    assert answers("unpaced-busy", "mean<39ms") == (2, {2: "unknown"})
    assert answers("unpaced-busy", "mean<90ms") == (0, {2: "met"})


def test_busier_base_does_not_hide_slower_links():
    """The links are 50% slower, but the mean is only 21% higher."""
    assert compared("locustfile-busier", "locustfile-busy-slower") == 2


def test_generator_that_did_not_deliver_its_load_passes_nothing(capsys):
    assert answers("undelivered", "mean<60s") == (2, {0: "unknown", 2: "met"})
    assert "load not delivered at k=0" in printed(capsys)


def test_one_pause_leaves_the_median_as_the_answer(capsys):
    assert run(["report", with_limit("pause")]) == 0
    assert printed(capsys).startswith(
        "Waiting for 1 standby (k=1) raises the median latency of writes from 1.1 to 8.6 ms. The "
        "change in the mean is uncertain, because the slowest request took 340 ms at k=0."
    )
