"""From options and the original workload's variables to a scenario."""

from pathlib import Path

import pytest

from orchestration.analysis.links import same_links
from orchestration.config.request import SweepRequest, to_scenario, with_environment
from orchestration.errors import UsageError
from tests.orchestration.requests import sweep_request


def resolve(request, environment=None):
    completed = with_environment(request, environment or {})
    return to_scenario(completed, fresh_seed=7)


def test_a_request_without_options_is_the_documented_default():
    """A bare sweep measures k 0 to 5, 5 trials of 4 s after 1 s, 260/s, delays 0:100."""
    scenario = resolve(SweepRequest())
    assert scenario.quorums == (0, 1, 2, 3, 4, 5)
    assert (scenario.trials, scenario.warmup_s, scenario.duration_s) == (5, 1.0, 4.0)
    assert (scenario.rate_per_s, scenario.users) == (260.0, None)
    assert (scenario.cluster.delay_ms, scenario.seed) == ((0.0, 100.0), 7)


def test_users_make_a_closed_loop():
    """Naming clients drops the default rate."""
    scenario = resolve(sweep_request(users=8))
    assert (scenario.rate_per_s, scenario.users) == (None, 8)


def test_an_attached_cluster_keeps_its_delays_by_default():
    """Without --delay an attached cluster's delays are left alone."""
    url = "http://127.0.0.1:8000"
    assert resolve(sweep_request(attach_url=url)).cluster.delay_ms is None
    assert resolve(
        sweep_request(attach_url=url, links=same_links(1, (1.0, 2.0)))
    ).cluster.delay_ms == (
        1.0,
        2.0,
    )


def test_a_chosen_workload_drops_the_settings_of_the_scenarios_workload():
    """Nobody has to edit a file to drive its cluster with another load."""
    load = {"read_share": 0.9, "read_from": "followers"}
    mixed = sweep_request(workload="mixed", load=load, rate_per_s=50.0)
    assert resolve(sweep_request(workload="ycsb-b").over(mixed)).read_from == "followers"
    assert resolve(sweep_request(workload="writes").over(mixed)).read_from == "leader"
    poisson = sweep_request(workload="writes", load={"arrivals": "poisson"}, rate_per_s=50.0)
    assert resolve(sweep_request(workload="seed").over(poisson)).users == 10


def test_links_are_independent_unless_an_ordered_stream_is_asked_for():
    """The delay model is explicit in the scenario, and not left to a node's default."""
    assert resolve(SweepRequest()).cluster.delay_model == "independent"
    assert resolve(sweep_request(delay_model="fifo")).cluster.delay_model == "fifo"
    assert (
        resolve(sweep_request(engine="compose", delay_model="fifo")).cluster.delay_model == "fifo"
    )


def test_an_attached_cluster_has_the_delay_model_that_it_was_started_with():
    """It cannot change while nodes run, so the option is refused rather than ignored."""
    url = "http://127.0.0.1:8000"
    assert resolve(sweep_request(attach_url=url)).cluster.delay_model is None
    with pytest.raises(UsageError, match=r"--delay-model .*when you start the nodes"):
        sweep_request(attach_url=url, delay_model="fifo")


def test_the_original_workload_without_variables_is_the_original():
    """100 writes, 10 at a time, 10 keys, k 1 to 5, delays 0:1000, one trial, no warm-up."""
    scenario = resolve(sweep_request(workload="seed"))
    assert scenario.quorums == (1, 2, 3, 4, 5)
    assert (scenario.total_requests, scenario.users, scenario.record_count) == (100, 10, 10)
    assert (scenario.trials, scenario.warmup_s, scenario.duration_s) == (1, 0.0, None)
    assert scenario.cluster.delay_ms == (0.0, 1_000.0)


def test_the_original_workload_honors_its_variables():
    """Each of its numbers comes from its variable."""
    environment = {
        "QUORUM_VALUES": "1, 3",
        "TOTAL_WRITES": "50",
        "WRITE_CONCURRENCY": "5",
        "KEY_COUNT": "4",
        "REPORT_DIR": "elsewhere",
    }
    request = with_environment(sweep_request(workload="seed"), environment)
    scenario = to_scenario(request, fresh_seed=7)
    assert scenario.quorums == (1, 3)
    assert (scenario.total_requests, scenario.users, scenario.record_count) == (50, 5, 4)
    assert request.out == Path("elsewhere")


def test_an_option_wins_over_its_variable():
    """The command line takes precedence over the environment."""
    environment = {"QUORUM_VALUES": "1", "WRITE_CONCURRENCY": "5", "REPORT_DIR": "elsewhere"}
    request = sweep_request(workload="seed", quorums="2", users=3, out=Path("here"))
    completed = with_environment(request, environment)
    scenario = to_scenario(completed, fresh_seed=7)
    assert (scenario.quorums, scenario.users, completed.out) == ((2,), 3, Path("here"))


@pytest.mark.parametrize(
    ("given", "option"),
    [(sweep_request(quorums=""), "--k"), (sweep_request(engine="etcd", sizes=""), "--size")],
)
def test_an_option_that_is_left_empty_does_not_stand_for_its_default(given, option):
    """An unset shell variable, as in ``--k "$K"``, must not select the default."""
    with pytest.raises(UsageError, match=f"{option} was given ''"):
        resolve(given)


def test_other_workloads_ignore_the_original_ones_variables():
    """A stray QUORUM_VALUES changes nothing for --workload writes."""
    assert resolve(SweepRequest(), {"QUORUM_VALUES": "junk"}) == resolve(SweepRequest())


def test_spawn_cluster_false_attaches_to_the_leader_that_is_named():
    """LEADER_URL and FOLLOWER_URLS say where."""
    environment = {
        "SPAWN_CLUSTER": "False",
        "LEADER_URL": "http://leader:1",
        "FOLLOWER_URLS": "http://a:1, http://b:1",
    }
    request = with_environment(sweep_request(workload="seed"), environment)
    assert request.cluster.attach_url == "http://leader:1"
    assert request.cluster.follower_urls == ("http://a:1", "http://b:1")
    assert request.cluster.selected_place == "attached"


@pytest.mark.parametrize("variable", ["LEADER_URL", "FOLLOWER_URLS"])
def test_invalid_url_is_refused_by_the_name_of_its_variable(variable):
    """No connection is attempted."""
    environment = {"SPAWN_CLUSTER": "false", variable: "http://a:1b"}
    with pytest.raises(UsageError, match=f"{variable} must be the URL of a node"):
        with_environment(sweep_request(workload="seed"), environment)


@pytest.mark.parametrize(
    "variable",
    ["SPAWN_CLUSTER", "QUORUM_VALUES", "TOTAL_WRITES", "WRITE_CONCURRENCY", "KEY_COUNT"],
)
def test_a_bad_variable_is_refused_by_its_name(variable):
    """The refusal names the variable and what it held."""
    with pytest.raises(UsageError, match=f"{variable} was given 'junk'"):
        resolve(sweep_request(workload="seed"), {variable: "junk"})


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"attach_url": "http://a", "engine": "local"}, "--engine"),
        ({"attach_url": "http://a", "followers": 3}, "--followers"),
        ({"rate_per_s": 5.0, "users": 3}, "--users"),
        ({"acks": ("memory", "fsync"), "attach_url": "http://a"}, "--durable"),
        ({"acks": ("memory", "fsync"), "engine": "compose"}, "--durable"),
        ({"rate_per_s": 5.0, "workload": "seed"}, "--rate"),
    ],
)
def test_options_that_exclude_each_other_are_refused(options, name):
    """The refusal names what cannot go together."""
    with pytest.raises(UsageError, match=name):
        resolve(sweep_request(**options))


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"read_share": 0.0}, "--read-share"),
        ({"read_share": 0.5, "workload": "ycsb-a"}, "--read-share"),
        ({"read_from": "followers"}, "--read-from"),
        ({"read_from": "leader", "workload": "seed"}, "--read-from"),
        ({"arrivals": "poisson", "users": 3}, "--arrivals"),
        ({"arrivals": "constant", "workload": "seed"}, "--arrivals"),
        ({"follower_urls": ("http://127.0.0.1:1",)}, "--follower"),
        ({"password_file": Path("secret")}, "--password-file"),
    ],
)
def test_unused_load_setting_is_dropped_with_a_warning(options, name):
    """A user would assume that a silently ignored setting was measured."""
    request, (warning,) = SweepRequest.from_options(options).without_unused()
    assert warning.startswith(f"{name} is ignored, because ")
    assert request == sweep_request(
        workload=options.get("workload"),
        users=options.get("users"),
    )


def test_clients_replace_the_arrivals_of_a_file():
    """As they replace its rate."""
    file = sweep_request(rate_per_s=5.0, load={"arrivals": "poisson"})
    assert not sweep_request(users=3).over(file).load


def test_explicit_settings_override_the_original_workloads_defaults():
    """A file or an option that says how many writes and keys is not overruled."""
    asked = sweep_request(workload="seed", total_requests=500, load={"record_count": 50})
    request = with_environment(asked, {"TOTAL_WRITES": "7", "KEY_COUNT": "3"})
    assert (request.total_requests, request.load) == (500, {"record_count": 50})


def test_follower_option_wins_over_its_variable():
    environment = {"SPAWN_CLUSTER": "false", "FOLLOWER_URLS": "http://127.0.0.1:1"}
    typed = sweep_request(workload="seed", follower_urls=("http://127.0.0.1:2",))
    request, warnings = with_environment(typed, environment).without_unused()
    assert (request.cluster.follower_urls, warnings) == (typed.cluster.follower_urls, [])


def test_follower_option_applies_to_the_cluster_of_a_scenario():
    typed = sweep_request(follower_urls=("http://127.0.0.1:2",))
    request, warnings = typed.over(sweep_request(attach_url="http://127.0.0.1:1")).without_unused()
    assert (request.cluster.follower_urls, warnings) == (typed.cluster.follower_urls, [])
