"""The cluster that a memo is about, and which of its runs count."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from orchestration.cli.main import run
from orchestration.config.links import parse_links
from orchestration.decide.advise.sources import stored
from orchestration.decide.advise.sources.selection import select
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.failover.chaos.results import ROUNDS_FILE
from tests.orchestration.decide.advise.folders import SHOP
from tests.orchestration.decide.advise.local_runs import write_losses
from tests.orchestration.decide.advise.sweeps import BACKLOG, scheduled
from tests.orchestration.failover.rehearsal.simulated import Behavior
from tests.orchestration.report import simulated, simulated_custom

OTHER_URL = "postgresql://app@other.example/shop"
FAR = parse_links("50,50", "--delay")


def store_sweep(reports, url=""):
    name = reports._name("writes")
    manifest = {"run": name, "leader_url": url}
    if url:
        spec = ClusterSpec(engine="kv", followers=5, location=Attached(url))
        manifest |= {"engine": "attached", "clusters": [msgspec.to_builtins(spec)]}
    simulated.write_run(reports.root / name, simulated.sweep([0, 1]), **manifest)
    return name


def store_chaos(reports):
    name = reports._name("chaos")
    write_losses(reports.root / name, 60)
    return reports.edit(name, run=name)


@pytest.fixture
def refusal(reports, capsys, monkeypatch):
    monkeypatch.chdir(reports.root)

    def refusal(*arguments):
        assert run(["advise", "--out", ".", *arguments]) == 64
        return " ".join(capsys.readouterr().err.split())

    return refusal


# --- the cluster ----------------------------------------------------------------------------------

WRITERS = {
    "store": store_sweep,
    "store of up": lambda reports: store_sweep(reports, "http://127.0.0.1:8000"),
    "local database": lambda reports: reports.sweep(simulated_custom.PGBENCH, url=""),
    "local application": lambda reports: reports.sweep(SHOP, url=""),
    "drill of a larger cluster": lambda reports: reports.drill(1, cluster_id="9", followers=3),
    "existing database": lambda reports: reports.sweep(simulated_custom.PGBENCH),
    "estimate": lambda reports: reports.estimate(cluster_id="8", url=OTHER_URL),
    "existing store": lambda reports: store_sweep(reports, "http://store.example:8000"),
}


@pytest.mark.parametrize("is_newer", [False, True])
@pytest.mark.parametrize(
    ("winner", "loser"),
    [
        ("local database", "store"),
        ("local database", "store of up"),
        ("local application", "local database"),
        ("local application", "store of up"),
        ("drill of a larger cluster", "local application"),
        ("existing database", "drill of a larger cluster"),
        ("existing database", "local application"),
        ("estimate", "store of up"),
        ("existing store", "local application"),
    ],
)
def test_practice_never_displaces_the_users_cluster(reports, answer, winner, loser, is_newer):
    order = (winner, loser) if is_newer else (loser, winner)
    names = {kind: WRITERS[kind](reports) for kind in order}
    result = answer()
    assert (result.advice["runs"], result.skipped) == ([names[winner]], {names[loser]})


@pytest.mark.parametrize(
    "kinds",
    [("store", "store of up"), ("existing database", "estimate"), ("estimate", "existing store")],
)
def test_among_equals_the_newest_cluster_counts(reports, answer, kinds):
    for kind in (*kinds, kinds[0]):
        newest = WRITERS[kind](reports)
        assert answer().advice["runs"] == [newest]


@pytest.mark.parametrize("is_newer", [False, True])
def test_practice_store_does_not_change_an_applications_exit_code(reports, answer, is_newer):
    if not is_newer:
        store_sweep(reports), store_chaos(reports)
    sweep = scheduled(reports, 20, custom=SHOP)
    if is_newer:
        store_sweep(reports), store_chaos(reports)
    result = answer("--writes-per-s=5000")
    assert (result.code, result.advice["runs"], result.advice["chosen"]) == (2, [sweep], {})


@pytest.mark.usefixtures("no_charts")
def test_newest_run_of_another_cluster_is_named_even_if_quiet(reports, capsys, monkeypatch):
    monkeypatch.chdir(reports.root)
    reports.estimate()
    newer = reports.sweep(url="")
    run(["advise", ".", "--quiet"])
    first, second = capsys.readouterr().err.splitlines()
    assert first == f"Skipped {Path(newer)}: it ran on a local cluster."
    assert "pass that cluster's folders" in second
    reports.estimate()
    run(["advise", ".", "--quiet"])
    assert capsys.readouterr().err == ""


def test_named_folders_exclude_all_others(reports, answer):
    reports.sweep(quorum=2), reports.drill(1, lost_s=1)
    named = [reports.sweep(quorum=0), reports.drill(1)]
    reports.sweep(quorum=2)
    result = answer(*reversed(named))
    assert (result.code, result.k, result.advice["runs"]) == (0, 1, named)
    assert len(result.advice["existing"]["postgres"]["initial_readings"]) == 2


@pytest.mark.parametrize(
    "kinds",
    [
        ("store", "local application"),
        ("existing database", "estimate"),
        ("existing database", "local application"),
        ("existing database", "drill of a larger cluster"),
        ("local application", "drill of a larger cluster"),
        ("store of up", "existing store"),
    ],
)
def test_folders_of_several_clusters_are_refused(reports, refusal, kinds):
    names = [WRITERS[kind](reports) for kind in kinds]
    assert "A memo is about one cluster, so run `quorumeter advise` once for each" in refusal(
        *names
    )


def test_folders_of_two_local_clusters_are_refused(reports, refusal, answer):
    older, newer, other = (reports.sweep(url="") for _ in range(3))
    assert answer(newer, older).advice["runs"] == [newer]
    spec = ClusterSpec(engine="postgres", followers=2, settings={"synchronous_standbys": "FIRST"})
    reports.edit(other, clusters=[msgspec.to_builtins(spec)])
    assert "A memo is about one cluster" in refusal(newer, other)


# --- the scenario ---------------------------------------------------------------------------------


def test_scenario_uses_only_its_own_sweeps(reports, answer, refusal):
    for name in ("far", "near"):
        (reports.root / f"{name}.toml").write_text('require = ["mean < 1s"]')
    (reports.root / "new.toml").write_text('[cluster]\nengine = "postgres"')
    far = reports.of_scenario(reports.sweep(SHOP, url=""), "/another/checkout/far.toml")
    near = reports.of_scenario(reports.sweep(SHOP, url=""), "near.toml")
    plain = reports.sweep(SHOP, url="")
    assert answer("--scenario", "far.toml").advice["runs"] == [far]
    assert answer("--scenario", "./near.toml").advice["runs"] == [near]
    assert "Run `quorumeter sweep --scenario new.toml` first" in refusal("--scenario", "new.toml")
    assert answer("--scenario", "new.toml", plain).advice["runs"] == [plain]


def test_scenarios_sweep_goes_before_an_estimate_and_a_drill_of_another_size(reports, answer):
    (reports.root / "shop.toml").write_text("")
    estimate = reports.estimate()
    assert answer("--scenario", "shop.toml").advice["runs"] == [estimate]
    own = reports.of_scenario(reports.sweep(SHOP, url=""), "shop.toml")
    reports.drill(1, cluster_id="8", followers=5)
    assert answer("--scenario", "shop.toml").advice["runs"] == [own]
    drill = reports.drill(1, cluster_id="9")
    assert answer("--scenario", "shop.toml").advice["runs"] == [own, drill]


# --- the cost -------------------------------------------------------------------------------------


def overloaded(reports):
    return scheduled(reports, 20, dict.fromkeys((1, 2), BACKLOG), SHOP)


def noisy(reports):
    return reports.sweep(SHOP, url="", busy_k=1)


def slower(reports):
    return scheduled(reports, 5, custom=SHOP)


def stopped(reports, trials=4):
    name = scheduled(reports, 20, custom=SHOP)
    path = reports.root / name / "trials.jsonl"
    path.write_text("".join(path.read_text().splitlines(keepends=True)[:trials]))
    return reports.edit(name, status="failed", message="The application exited with code 3.")


def never_started(reports):
    return stopped(reports, 0)


@pytest.mark.parametrize("write", [overloaded, noisy, slower, stopped, never_started])
def test_no_older_sweep_hides_the_newest(reports, answer, write):
    scheduled(reports, 20, custom=SHOP)
    assert answer("--writes-per-s=20").code == 0
    newest = write(reports)
    result = answer("--writes-per-s=20")
    assert result.advice["runs"] == [newest]
    assert result.code == (99 if write is overloaded else 2)


@pytest.mark.parametrize("write", [stopped, never_started])
def test_memo_says_why_the_sweep_stopped(reports, answer, write):
    name = write(reports)
    result = answer(has_page=True)
    assert f"{name} stopped early. The application exited with code 3." in result.memo.answer
    assert ("needs a sweep that the application" in result.memo.title) is (write is never_started)
    assert result.advice["answers"]["postgres"]["load"]["answer"] == "unknown"


@pytest.mark.parametrize("status", ["interrupted", "running"])
def test_unfinished_sweep_is_skipped(reports, answer, status):
    older = scheduled(reports, 20)
    newer = reports.edit(scheduled(reports, 20), status=status)
    assert (answer().advice["runs"], answer().skipped) == ([older], {newer})


def test_first_and_last_run_are_listed_if_they_saw_other_settings(reports, answer):
    first, between = reports.sweep(quorum=0), reports.sweep(quorum=1)
    sweep, last = reports.sweep(quorum=1), reports.estimate(quorum=2)
    result = answer()
    assert (result.k, result.advice["runs"], result.skipped) == (2, [sweep, first, last], {between})


# --- chaos ----------------------------------------------------------------------------------------


def failovers(result):
    outcome = result.advice["options"][1]["goods"]
    return outcome["faults"], outcome["losing"]


def lose_a_write(reports, name):
    path = reports.root / name / ROUNDS_FILE
    first, *others = path.read_text().splitlines(keepends=True)
    path.write_text("".join([json.dumps(json.loads(first) | {"lost": ["a"]}), "\n", *others]))
    return name


def test_equal_chaos_runs_add_up(reports, answer):
    names = [reports.sweep(url=""), reports.chaos(20), reports.chaos(40)]
    for result in (answer(), answer(*names)):
        assert (failovers(result), {*result.advice["runs"]}) == ((60, 0), {*names})
        bound = result.advice["options"][1]["goods"]["losing_share_at_most"]
        assert bound == pytest.approx(1 - 0.05 ** (1 / 60))


def test_copy_of_a_chaos_run_adds_nothing(reports, answer):
    reports.sweep(url="")
    shutil.copytree(reports.root / reports.chaos(20), reports.root / "chaos/99")
    assert failovers(answer()) == (20, 0)


def test_older_loss_stays_in_the_sum(reports, answer):
    reports.sweep(url="")
    lose_a_write(reports, reports.chaos(10))
    reports.chaos(60)
    assert (failovers(answer()), answer().k) == ((70, 1), None)


def test_older_loss_with_other_delays_is_not_added_but_named(reports, answer, refusal):
    sweep, older = reports.sweep(url=""), lose_a_write(reports, reports.chaos(10, links=FAR))
    newer = reports.chaos(60)
    result = answer()
    assert (failovers(result), result.code) == ((60, 0), 2)
    assert f"{older} lost 1 acknowledged write, but that is not counted" in result.memo.answer
    assert "Pass only one of them" in refusal(sweep, older, newer)


def test_other_settings_end_an_older_loss(reports, answer):
    reports.sweep(url="")
    lose_a_write(reports, reports.chaos(10, settings={"synchronous_standbys": "FIRST"}))
    reports.chaos(60)
    assert (failovers(answer()), answer().code) == ((60, 0), 0)


# --- reading --------------------------------------------------------------------------------------


def test_only_the_runs_that_count_are_read_whole(reports, monkeypatch):
    for _ in range(3):
        store_sweep(reports), store_chaos(reports)
        reports.drill(1, cluster_id="8"), reports.chaos(followers=3)
        used = {reports.sweep(SHOP), reports.rehearsal({"crash": Behavior()})}
    read = set()
    for kind, reader in stored._READERS.items():

        def recording(path, reader=reader):
            read.add(path.relative_to(reports.root).as_posix())
            return reader(path)

        monkeypatch.setitem(stored._READERS, kind, recording)
    select(stored.open_all(reports.root)[0], is_named=False)
    assert read == used


def test_truncated_chaos_run_adds_nothing(reports, answer):
    reports.sweep(url=""), reports.chaos(20)
    cut = reports.edit(reports.chaos(40), status="complete", record_lengths={ROUNDS_FILE: 41})
    assert (failovers(answer()), answer().skipped) == ((20, 0), {cut})


def test_sweep_with_damaged_trials_is_skipped(reports, answer):
    older, newer = reports.sweep(), reports.sweep()
    (reports.root / newer / "trials.jsonl").write_text("{}\n{}\n")
    assert (answer().advice["runs"], answer().skipped) == ([older], {newer})
