"""A user's own workload: which options combine, and what its trials record."""

import hashlib
import json
import os
from contextlib import nullcontext
from copy import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from orchestration.cli.sweep import sweep as sweep_cli
from orchestration.cluster.web import workload as web_workload
from orchestration.config.custom_workload import CustomWorkload, parse_arguments, parse_host
from orchestration.config.request import SweepRequest, to_scenario
from orchestration.config.scenario import Scenario, burn_ins, plan
from orchestration.config.scenario_file import read_scenario
from orchestration.config.target import refuse_passwords
from orchestration.engines.interface.replica_check import compare_positions
from orchestration.engines.interface.status import FollowerPosition, Positions, Written
from orchestration.errors import UsageError
from orchestration.failover.drill.live import application as drill_application
from orchestration.latency.measuring import benchmark
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.records.reasons import Reason
from orchestration.latency.sweep import command as sweep_command
from orchestration.latency.sweep.command import open_run
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.load.contract.locustfile import URL_VARIABLE, Locustfile, UserClass
from orchestration.load.contract.results import OperationResult
from orchestration.workload import preparation
from orchestration.workload.locust import LoadgenError, load_plan, secret_variables
from tests.orchestration.latency.sweep.faked import (
    SCENARIO,
    FakeCluster,
    good_result,
    new_run,
    rows,
)
from tests.orchestration.stand_ins import group_of

APPLICATION = "http://127.0.0.1:1"
DATABASE = "postgresql://app@127.0.0.1:1/shop"


@pytest.fixture
def resolve(tmp_path, monkeypatch, as_if_installed):  # noqa: ARG001 - fixtures cannot be marked
    """Resolves options. A locustfile is not imported: its name says which kind of users it has."""
    monkeypatch.chdir(tmp_path)
    for name in ("locust.py", "hostless.py", "kv.py", "sql.py", "schema.sql"):
        Path(name).write_text(f"# {URL_VARIABLE}\n")
    Path("shop.py").write_text("")

    def inspect(path, *_, host):
        kind = {"kv": "key-value", "sql": "sql"}.get(path.stem, "locust")
        default = None if path.stem == "hostless" else ""
        host = host or os.environ.get("LOCUST_HOST", "")
        return Locustfile(kind, host=host, classes=(UserClass("Shopper", host or default),))

    monkeypatch.setattr(preparation, "inspect_locustfile", inspect)

    def resolve(locustfile=None, **options):
        request = SweepRequest.from_options(
            {"locustfile": locustfile and Path(locustfile), **options}
        )
        return benchmark.resolve(request.without_unused()[0], fresh_seed=1)

    return resolve


@pytest.mark.parametrize(
    ("locustfile", "options", "message"),
    [
        ("kv.py", {"workload": "mixed"}, "--workload and --locustfile each choose"),
        ("kv.py", {"pgbench": ("tpcb-like",)}, "--locustfile and --pgbench each choose"),
        ("kv.py", {"is_quick": True}, "--quick cannot be used with kv.py"),
        ("kv.py", {"host": APPLICATION}, "--host cannot be used with kv.py"),
        ("kv.py", {"scale": 2}, "--scale applies only to --pgbench"),
        ("kv.py", {"init_file": Path("schema.sql")}, "--init requires a SQL database"),
        ("sql.py", {"engine": "valkey"}, "SqlUser in sql.py requires a SQL database"),
        ("sql.py", {"attach_url": DATABASE, "init_file": Path("schema.sql")}, "--init cannot"),
        ("sql.py", {"engine": "postgres", "init_file": Path("no.sql")}, "Cannot read .*no.sql"),
        ("kv.py", {"rate_per_s": 5.0, "users": 3}, "only for an ordinary locustfile"),
        ("locust.py", {"engine": "mongodb"}, "each client chooses k"),
        ("locust.py", {"engine": "valkey"}, "each client chooses k"),
        ("locust.py", {"thresholds": ("p99 of write < 1s",)}, "in quotes"),
        ("http://127.0.0.1:1/a.py", {}, "cannot be a URL"),
        ("hostless.py", {"engine": "postgres"}, "Pass the address of your application with --host"),
        ("shop.py", {"host": APPLICATION}, f"(?s)no effect.* add `--attach {APPLICATION}`"),
        ("shop.py", {"host": APPLICATION, "engine": "postgres"}, "effect.\n- For a running"),
        (None, {"host": APPLICATION}, "--host applies only to --locustfile.*--attach"),
        (None, {"init_file": Path("schema.sql")}, "--init applies only to"),
        (None, {"thresholds": ('p99 of "pay" < 1s',)}, "only your own workload"),
        (None, {"pgbench": ("tpcb-like",), "workers": 2}, "Use --processes"),
        (None, {"pgbench": ("tpcb-like",), "arrivals": "constant"}, "Omit --arrivals"),
        (None, {"pgbench": ("no.sql@2",), "engine": "postgres"}, "Cannot read .*no.sql:"),
    ],
)
def test_options_that_do_not_fit_the_workload_are_refused(resolve, locustfile, options, message):
    with pytest.raises(UsageError, match=message):
        resolve(locustfile, **options)


def test_plain_users_get_a_closed_loop_and_are_told_so(resolve, capsys):
    scenario = resolve("locust.py", host=APPLICATION, record_count=5)
    assert (scenario.name, scenario.workload, scenario.headline) == ("locust", "custom", "all")
    assert (scenario.users, scenario.rate_per_s, scenario.record_count) == (10, None, None)
    printed = capsys.readouterr().err
    assert f"Host: {APPLICATION}" in printed
    assert "closed loop" in printed
    assert "--record-count is ignored" in printed


@pytest.mark.parametrize(
    ("options", "users", "arrivals"),
    [({}, None, "poisson"), ({"users": 7, "arrivals": "constant"}, 7, "constant")],
)
def test_plain_users_take_a_rate_and_are_told_so(resolve, capsys, options, users, arrivals):
    scenario = resolve("locust.py", host=APPLICATION, rate_per_s=5.0, **options)
    assert (scenario.rate_per_s, scenario.users, scenario.arrivals) == (5.0, users, arrivals)
    printed = capsys.readouterr().err
    assert "the rate counts tasks" in printed
    assert "ignored" not in printed


def count_warnings_of_localhost(capsys):
    return capsys.readouterr().err.count("Use 127.0.0.1 instead")


@pytest.mark.parametrize(
    ("platform", "hosts", "warnings"),
    [
        ("win32", ["http://localhost:1"], 1),
        ("win32", [APPLICATION, "https://LocalHost/shop", "http://localhost:2"], 1),
        ("win32", ["localhost:1"], 1),
        ("win32", [f"{APPLICATION}/localhost", "http://localhost.example", "http://[", ""], 0),
        ("linux", ["http://localhost:1"], 0),
        ("darwin", ["http://localhost:1"], 0),
    ],
)
def test_localhost_in_any_class_gets_one_warning_on_windows(
    resolve, monkeypatch, capsys, platform, hosts, warnings
):
    classes = tuple(UserClass("Shopper", host) for host in hosts)
    locustfile = Locustfile("locust", classes=classes)
    monkeypatch.setattr(preparation, "inspect_locustfile", lambda *_, **__: locustfile)
    monkeypatch.setattr(preparation, "sys", SimpleNamespace(platform=platform))
    resolve("locust.py")
    assert count_warnings_of_localhost(capsys) == warnings


def test_each_reader_of_a_locustfile_warns_of_localhost(resolve, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(preparation, "sys", SimpleNamespace(platform="win32"))
    path, host = Path("locust.py"), "http://localhost:1"
    request = SweepRequest.from_options({"locustfile": path, "host": host})

    run = new_run(tmp_path / "out", resolve("locust.py", host=host))  # sweep and saturate
    assert count_warnings_of_localhost(capsys) == 1
    run.record(status="interrupted")
    open_run(run.folder.path)  # sweep --resume
    assert count_warnings_of_localhost(capsys) == 1
    web_workload.read_workload(request.custom, request.cluster)
    assert count_warnings_of_localhost(capsys) == 1
    drill_application.read_workload(path, request.custom, request.cluster)  # also a rehearsal
    assert count_warnings_of_localhost(capsys) == 1


def test_own_workloads_have_random_arrivals_only_in_an_open_loop(resolve):
    assert resolve("kv.py").arrivals == "poisson"
    assert resolve("kv.py", users=2).arrivals == resolve().arrivals == "constant"


def test_key_value_users_keep_the_key_value_options(resolve):
    scenario = resolve("kv.py", record_count=5, read_share=0.9)
    assert (scenario.record_count, scenario.read_share, scenario.users) == (5, 0.9, None)


def test_manifest_stores_the_workload_with_its_digests(resolve, tmp_path):
    scenario = resolve(
        "sql.py", engine="postgres", init_file=Path("schema.sql"), locust_options=("--tags", "a")
    )
    stored = json.loads(json.dumps(scenario.as_dict()))
    digest = hashlib.sha256(Path("sql.py").read_bytes()).hexdigest()
    assert stored["custom"]["path"] == str(tmp_path / "sql.py")
    assert stored["custom"]["digest"] == stored["custom"]["init_digest"] == digest
    assert Scenario.from_dict(stored, scenario.cluster) == scenario
    assert SCENARIO.as_dict()["custom"] is None


@pytest.mark.parametrize("name", ["sql.py", "schema.sql"])
def test_run_is_resumed_only_with_unchanged_files(resolve, tmp_path, name):
    scenario = resolve("sql.py", engine="postgres", init_file=Path("schema.sql"))
    run = new_run(tmp_path / "out", scenario)
    run.record(status="interrupted")
    original = Path(name).read_text("utf-8")
    Path(name).write_text("# another workload")
    with pytest.raises(UsageError, match=f"{name} has changed"):
        open_run(run.folder.path)
    Path(name).write_text(original)
    assert open_run(run.folder.path).scenario == scenario


def test_resuming_on_an_existing_cluster_requires_confirmation(
    resolve, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr("orchestration.runner.clusters.inspect_cluster", lambda *_: nullcontext())
    existing = SweepRequest.from_options({"attach_url": DATABASE}).cluster.to_spec()
    scenario = replace(resolve("sql.py", engine="postgres"), cluster=existing, quorums=(0,))
    run = new_run(tmp_path / "out", scenario)
    run.record(status="interrupted")
    with pytest.raises(UsageError, match="Pass --yes"):
        open_run(run.folder.path)
    assert "sql.py changes your own tables" in capsys.readouterr().err
    assert open_run(run.folder.path, is_confirmed=True).scenario.custom == scenario.custom


def test_run_is_not_resumed_against_another_host(resolve, tmp_path, monkeypatch):
    run = new_run(tmp_path / "out", resolve("locust.py"))
    run.record(status="interrupted")
    monkeypatch.setenv("LOCUST_HOST", APPLICATION)
    with pytest.raises(UsageError, match="LOCUST_HOST"):
        open_run(run.folder.path)


@pytest.mark.parametrize("host", ["http://me:hunter2@127.0.0.1:1", f"{APPLICATION}?token=hunter2"])
def test_secret_in_the_host_of_locust_is_refused(resolve, monkeypatch, capsys, host):
    monkeypatch.setenv("LOCUST_HOST", host)
    with pytest.raises(UsageError) as raised:
        resolve("locust.py")
    assert "hunter2" not in str(raised.value) + capsys.readouterr().err


def test_key_value_users_get_other_keys_in_each_trial(resolve):
    scenario = resolve("kv.py")
    trials = (*burn_ins(scenario), *plan(scenario))
    assert len({load_plan(scenario, trial).seed for trial in trials}) == len(trials)


def test_short_options_of_locust_are_accepted():
    params = sweep_cli.make_context("sweep", ["-f", ".", "-u", "3", "-H", APPLICATION]).params
    assert (params["locustfile"], params["users"], params["host"]) == (Path(), 3, APPLICATION)


def test_yes_is_allowed_beside_resume(monkeypatch):
    calls = []
    monkeypatch.setattr(sweep_command, "resume", lambda *_, **options: calls.append(options) or 0)
    CliRunner().invoke(sweep_cli, ["--resume", "folder", "--yes"], catch_exceptions=False)
    assert calls == [{"is_confirmed": True}]


@pytest.mark.usefixtures("resolve")
@pytest.mark.parametrize("engine", ["valkey", "mongodb"])
def test_live_page_refuses_plain_users_if_clients_choose_k(engine):
    request = SweepRequest.from_options({"locustfile": Path("locust.py"), "engine": engine})
    with pytest.raises(UsageError, match="each client chooses k"):
        web_workload.read_workload(request.custom, request.cluster)


@pytest.mark.parametrize("query", ["token", "a=1&API_KEY", "access%5Ftoken", "sig", "key"])
def test_host_with_a_secret_parameter_is_refused_and_not_repeated(query):
    with pytest.raises(UsageError, match="environment variable") as raised:
        parse_host(f"{APPLICATION}/?{query}=hunter2", "--host")
    assert "hunter2" not in str(raised.value)


def test_host_may_have_other_parameters():
    host = f"{APPLICATION}/token?keyword=token&author=me&design=1"
    assert parse_host(host, "--host") == host


def test_host_with_a_password_gets_advice_for_the_workload():
    with pytest.raises(UsageError, match="let the workload read") as raised:
        refuse_passwords(["sweep", "--host", "http://me:hunter2@127.0.0.1:1"])
    assert "QUORUMETER_PASSWORD" not in str(raised.value)


def test_paths_of_a_scenario_file_are_relative_to_it(tmp_path):
    path = tmp_path / "shop.toml"
    path.write_text('[load]\nlocustfile = "a.py"\ninit = "a.sql"\nlocust_options = "--tags a"')
    in_file = read_scenario(str(path))
    assert (in_file.custom.locustfile, in_file.custom.init_file) == (
        tmp_path / "a.py",
        tmp_path / "a.sql",
    )
    assert in_file.custom.locust_options == ("--tags", "a")
    assert not SweepRequest(workload="mixed").over(in_file).custom.option
    attached = SweepRequest.from_options({"attach_url": DATABASE, "pgbench": ("select-only",)})
    assert attached.over(in_file).custom == attached.custom
    path.write_text('[load]\nlocustfile = "a.py, more"', encoding="utf-16")
    assert (
        str(read_scenario(str(path)).custom.locustfile)
        == f"{tmp_path / 'a.py'},{tmp_path / 'more'}"
    )
    path.write_text('[load]\npgbench = ["a.sql@3", "tpcb-like"]')
    assert read_scenario(str(path)).custom.pgbench == (f"{tmp_path / 'a.sql'}@3", "tpcb-like")


@pytest.mark.parametrize(
    "line", ['host = "http://me:hunter2@127.0.0.1"', 'locust_options = "--api-key hunter2"']
)
def test_secrets_in_a_scenario_file_are_refused_and_not_repeated(tmp_path, line):
    path = tmp_path / "shop.toml"
    path.write_text(f"[load]\n{line}")
    with pytest.raises(UsageError, match=r"line 2.*environment variable") as raised:
        read_scenario(str(path))
    assert "hunter2" not in str(raised.value)


def test_options_are_split_at_spaces_and_keep_backslashes():
    words = parse_arguments(r'--data "C:\my data\a.csv" --tags a#b', "--locust-options")
    assert words == ("--data", r"C:\my data\a.csv", "--tags", "a#b")
    with pytest.raises(UsageError, match="not closed"):
        parse_arguments("--tags 'a", "--locust-options")


@pytest.mark.parametrize(
    ("path", "name"),
    [
        (r"C:\tests\My Shop (2).py", "my-shop-2"),
        ("/tests/latest.py", "custom-latest"),
        ("/tests/+.py", "custom"),
    ],
)
def test_run_is_named_after_the_file(path, name):
    workload = CustomWorkload(kind="key-value", path=path)
    assert to_scenario(SweepRequest(), fresh_seed=1, custom=workload).name == name


def test_plain_users_get_only_a_generated_password(resolve):
    scenario = resolve("locust.py", engine="postgres")
    assert secret_variables(scenario, "generated") == {"QUORUMETER_PASSWORD": "generated"}
    existing = SweepRequest.from_options({"attach_url": DATABASE}).cluster.to_spec()
    assert secret_variables(replace(scenario, cluster=existing, quorums=(0,)), "admin") == {}


# --------------------------------------------------------------------------------------------------
# Trials


class ApplicationDatabase(FakeCluster):
    """Its log grows while it is `in_use`, and it counts more writes than there are requests."""

    is_in_use = True
    position = 0

    def positions(self):
        self.position += self.is_in_use
        return Positions(self.position, (FollowerPosition("follower", self.position),))

    def written(self):
        return Written("start", 1_000_000 * self.position)

    def compare(self, *_):
        raise AssertionError("the user's tables must not be read")


def measure(resolve, tmp_path, result, cluster=None):
    def run_trial(trial, *_):
        if trial.purpose == "recovery":
            return good_result()
        return result() if callable(result) else result

    scenario = resolve("locust.py", engine="postgres", followers=1, trials=1)
    run = new_run(tmp_path / "out", scenario)
    outcome = Measurement(
        scenario,
        run,
        group_of({scenario.clusters()[0]: cluster or ApplicationDatabase()}),
        run_trial=run_trial,
        progress=TrialProgress(),
    ).execute(in_plan_order)
    return outcome, rows(run.folder)


def test_row_has_each_request_and_one_operation_that_merges_them(resolve, tmp_path):
    requests = good_result().operations["write"]
    operations = {"POST /pay": replace(requests, errors={"http_500": 1}), "all": requests}
    # The users think for a second between requests, and all have one open at the end.
    result = replace(
        good_result(), operations=operations, written=5, pause_ms=1_000.0, open_at_end=500
    )
    outcome, (row, _) = measure(resolve, tmp_path, result)
    assert (outcome.status, outcome.message) == ("complete", "")
    assert {name: part["ok"] for name, part in row["operations"].items()} == {
        "all": 2_000,
        "POST /pay": 1_000,
        "all (request)": 1_000,
    }
    assert (row["operation"], row["samples"], row["errors"]) == ("all", 2_000, {"http_500": 1})
    assert (row["stamp"], row["parity"]["status"]) == ("ok", "match")


def test_trial_in_which_a_user_hangs_is_invalid(resolve, tmp_path):
    result = replace(good_result(), offered=1_001, unfinished=1)
    _, (row, *_) = measure(resolve, tmp_path, result)
    assert (row["stamp"], row["reason_code"]) == ("invalid", "unanswered")
    assert row["reason"].startswith("1 request never finished")


@pytest.mark.parametrize(
    ("changes", "code", "cause"),
    [
        ({"ended_early": True}, "ended_early", "quit"),
        ({"generator_mean_lag_ms": 150.0, "generator_cpu_share": 0.1}, "lag_share", "blocking"),
        ({"generator_mean_lag_ms": 150.0, "generator_cpu_share": 0.9}, "lag_share", None),
    ],
)
def test_reason_names_the_locustfile_if_it_is_the_cause(resolve, tmp_path, changes, code, cause):
    result = replace(good_result(), has_arrival_times=False, **changes)
    _, (row, *_) = measure(resolve, tmp_path, result)
    assert (row["reason_code"], row["reason_values"].get("cause")) == (code, cause)
    assert ("locustfile" in Reason(code, row["reason_values"]).remedy) == bool(cause)


def test_sweep_stops_if_every_request_of_the_burn_in_fails(resolve, tmp_path):
    failed = replace(OperationResult.merged([]), errors={"refused": 1_000})
    outcome, measured = measure(resolve, tmp_path, replace(good_result(), operations={"a": failed}))
    assert (outcome.status, measured) == ("failed", [])
    assert "every request of locust.py failed in the burn-in trial: refused" in outcome.message


def test_sweep_stops_if_locust_fails_in_the_burn_in(resolve, tmp_path):
    def fail():
        raise LoadgenError("No request succeeded")

    outcome, measured = measure(resolve, tmp_path, fail)
    assert (outcome.status, measured) == ("failed", [])
    assert "locust.py failed in the burn-in trial. No request succeeded." in outcome.message


def test_trials_record_that_the_application_does_not_write_to_the_cluster(resolve, tmp_path):
    cluster = ApplicationDatabase()
    cluster.is_in_use = False
    outcome, measured = measure(resolve, tmp_path, good_result(), cluster)
    assert (outcome.status, {row["is_log_unchanged"] for row in measured}) == ("complete", {True})


def test_sweep_stops_if_the_file_changes(resolve, tmp_path):
    def edit():
        Path("locust.py").write_text("# another workload")
        return good_result()

    outcome, measured = measure(resolve, tmp_path, edit)
    assert (outcome.status, measured) == ("failed", [])
    assert "locust.py has changed" in outcome.message


def test_follower_that_does_not_reach_the_leaders_position_is_not_a_match():
    class Lagging(FakeCluster):
        def positions(self):
            followers = {"current": 7, "late": 6, "gone": None}
            return Positions(7, tuple(FollowerPosition(*pair) for pair in followers.items()))

    parity = compare_positions(Lagging(), timeout_s=0.0)
    assert [replica.status for replica in parity.replicas] == ["match", "error", "error"]


@pytest.mark.parametrize(
    ("kind", "names", "options", "is_refused"),
    [
        ("key-value", "AB", {"rate_per_s": 5.0}, True),
        ("key-value", "AB", {}, True),
        ("key-value", "AB", {"users": 2}, False),
        ("key-value", "A", {"rate_per_s": 5.0}, False),
        ("sql", "AB", {"rate_per_s": 5.0, "engine": "postgres"}, False),
    ],
)
def test_user_classes_that_a_rate_leaves_out_are_refused(
    resolve, monkeypatch, kind, names, options, is_refused
):
    found = Locustfile(kind, classes=tuple(UserClass(name, "") for name in names))
    monkeypatch.setattr(preparation, "inspect_locustfile", lambda *_, **__: found)
    refusal = pytest.raises(UsageError, match="only one of the classes A and B")
    with refusal if is_refused else nullcontext():
        assert resolve("kv.py", **options)
