"""A trial begins with a healthy application, and with users who behave as in a long run."""

import json
import time
from collections import Counter, defaultdict

import pytest

from orchestration.latency.records.run import read_run
from orchestration.latency.results.settling import may_depend_on_age
from orchestration.workload.locust import LoadgenError
from tests.cluster.plain_users import WRITER, run, server, spawn, sweep, write
from tests.cluster.small_application import sweep as sweep_with_app
from tests.cluster.tool import rows_of, run_folder

__all__ = ["run", "server", "spawn", "sweep", "write"]
pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

# It reads in its first 20 tasks, and only writes afterward.
LEARNER = """
class Learner(FastHttpUser):
    wait_time, lessons = constant(0.02), 0
    def on_start(self):
        self.session = {"Session": uuid.uuid4().hex}
    @task
    def work(self):
        self.lessons += 1
        self.client.get("/write" if self.lessons > 20 else "/read", headers=self.session)
"""


def words_of(result):
    return " ".join(f"{result.stdout} {result.stderr}".split())


@pytest.mark.parametrize("load", [["--rate=100"], []])
def test_users_are_measured_at_an_age_at_which_their_mix_has_settled(
    tool, write, require_server, load
):
    require_server("postgres")
    options = ("-f", write(LEARNER), "--engine=postgres", "--followers=1", "-u3", *load)
    result = tool.run(*sweep_with_app(tool, "pool", *options))
    (row,), (young, *_) = rows_of(tool.home / "out"), rows_of(tool.home / "out", "set_aside.jsonl")
    assert "GET /read" in young["operations"]
    assert row["operations"].keys() == {"all", "GET /write"}
    assert "each user will first run at least 36 tasks" in words_of(result)
    assert "settled" not in words_of(result)
    assert "were new" not in words_of(result)


def test_users_stay_new_without_app(sweep):
    result, *_ = sweep(LEARNER, "-u3", "-t1", "--warmup=0")
    assert "Finding out" not in result.stderr
    assert "The users were new in each trial" in words_of(result)


@pytest.mark.parametrize("rate", [0, 100])
def test_a_pause_within_a_task_is_kept_in_a_head_start(run, server, rate):
    source = """
    class Poller(FastHttpUser):
        wait_time = constant(0.3)
        @task
        def poll(self):
            self.client.get("/first")
            self.wait()
            self.client.get("/second")
    """
    run(source, rate, 0.01, users=1, head_start=1, app="started")
    assert server.times_s[1] - server.times_s[0] > 0.25


def test_a_user_who_only_prepares_data_does_not_fail_a_check(run):
    seeder = """
class Seeder(User):
    fixed_count = 1
    @task
    def seed(self):
        time.sleep(0.1)
        self.stop()
"""
    assert run(WRITER.format(path="/write") + seeder, 10, 1).completed == 10


JOURNEY = """
import os
def step(number):
    return lambda self: self.client.get(f"/step-{number}")
class Journey(SequentialTaskSet):
    tasks = [step(number) for number in range(STEPS)]
class Buyer(FastHttpUser):
    wait_time, tasks = constant(3_600), [Journey]
"""


@pytest.mark.parametrize(
    ("steps", "users", "processes", "expected"),
    [(7, 10, 1, range(7)), (9, 3, 1, (0, 3, 6)), (8, 8, 2, range(8))],
)
def test_users_of_a_closed_loop_begin_at_different_steps(
    run, server, steps, users, processes, expected
):
    source = JOURNEY.replace("STEPS", str(steps)).replace(
        '{number}")', '{number}", headers={"Session": f"{os.getpid()} {id(self)}"})'
    )
    run(source, 0, 0.5, users=users, processes=processes, app="started")
    last_steps = {session: path for path, session in server.log}
    assert set(last_steps.values()) == {f"/step-{number}" for number in expected}


@pytest.mark.parametrize("rate", [0, 10])
def test_users_are_staggered_at_their_own_pace_without_app(run, server, rate):
    source = JOURNEY.replace("STEPS", "4").replace("3_600", "0.3")
    source = source.replace('{number}")', '{number}", headers={"Session": str(id(self))})')
    result = run(source, rate, 0.4, users=4)
    assert len(result.operations.keys() - {"all"}) == 4
    times_s = defaultdict(list)
    for (_, session), time_s in zip(server.log, server.times_s, strict=True):
        times_s[session].append(time_s)
    first, second, third, *_ = max(times_s.values(), key=len)
    assert min(second - first, third - second) > 0.25


def test_staggering_keeps_to_the_rate_without_app(run, server):
    run(JOURNEY.replace("STEPS", "4").replace("3_600", "0"), 5, 0.2, users=4)
    assert server.times_s[5] - server.times_s[0] > 0.7


def test_a_step_can_keep_its_pause_while_the_users_are_staggered(run, server):
    source = """
    class Journey(SequentialTaskSet):
        @task
        def order(self):
            self.client.get("/order", headers={"Session": str(id(self))})
            self.wait()
        @task
        def pay(self):
            self.client.get("/pay", headers={"Session": str(id(self))})
    class Buyer(FastHttpUser):
        wait_time, tasks = constant(0.3), [Journey]
    """
    run(source, 0, 0.5, users=2, app="started")
    first_pay = next(index for index, (path, _) in enumerate(server.log) if path == "/pay")
    order = server.log.index(("/order", server.log[first_pay][1]))
    assert server.times_s[first_pay] - server.times_s[order] > 0.25


def test_a_request_that_was_seen_but_not_measured_is_named(sweep):
    source = """
class Visitor(FastHttpUser):
    wait_time, is_new = constant(1), True
    @task
    def visit(self):
        self.client.get("/welcome" if self.is_new else f"/item/{time.time_ns()}")
        self.is_new = False
"""
    result, *_ = sweep(source, "-u2", "-t3", "--warmup=2")
    warning = "The users sent `GET /welcome`, but never in a measured period."
    assert warning in " ".join(result.stdout.split())


@pytest.mark.parametrize("processes", [1, 2])
def test_a_head_start_has_few_requests_open_and_differs_between_users(run, server, processes):
    server.status_of = lambda _: time.sleep(0.01) or 200
    result = run(LEARNER, 1, 0.1, head_start=16, processes=processes, app="started")
    ages = Counter(session for _, session in server.log).values()
    assert len(ages) == 20
    assert 16 <= min(ages) < max(ages) <= 21
    assert (server.most_open <= 4, result.completed) == (True, 1)


def test_a_head_start_ends_in_time_with_users_of_one_age(run, server):
    server.status_of = lambda _: time.sleep(0.05) or 200
    limit = "from orchestration.load.integration import new_users as n\nn.LONGEST_HEAD_START_S = 2"
    run(LEARNER + limit, 1, 0.1, head_start=256, app="started")
    ages = Counter(session for _, session in server.log).values()
    assert len(ages) == 20
    assert max(ages) <= 12


def test_a_head_start_stops_at_a_rate_limit(run, server):
    server.status_of = lambda _: 429 if len(server.log) > 10 else 200
    assert run(LEARNER, 1, 0.1, head_start=16, app="started").behavior.was_turned_away
    assert len(server.log) <= 15


def test_users_without_state_need_no_survey(run):
    source = WRITER.replace('"{path}"', 'f"/write/{uuid.uuid4()}?n={time.time_ns()}"')
    behavior = run(source, 20, 1).behavior
    assert behavior.mix["Writer.write"].requests == {"POST /write/*?n=*": 20}
    assert not may_depend_on_age(behavior)


def test_users_who_stay_in_one_task_set_are_divided_by_its_weight(run):
    source = """
    class Browse(TaskSet):
        tasks = [lambda self: self.client.get("/read")]
    class Buy(TaskSet):
        tasks = [lambda self: self.client.post("/write")]
    class Visitor(FastHttpUser):
        tasks = {Browse: 50, Buy: 50}
    """
    first_stage, *_ = run(source, 1, 0.1, users=100, head_start=4, app="started").behavior.stages
    assert first_stage["Visitor.Buy.<lambda>"].runs / 4 == pytest.approx(50, abs=1)


@pytest.mark.parametrize("load", ["--rate=20", "--users=20"])
def test_a_failed_login_is_reported_and_supports_no_answer(sweep, server, tool, load):
    statuses = iter([429] * 3)
    server.status_of = lambda path: next(statuses, 200) if path == "/login" else 200
    login = "    def on_start(self):\n        self.client.post('/login')"
    result, (row,), _ = sweep(WRITER.format(path="/write") + login, load, "-t2", "--warmup=0")
    assert row["behavior"]["start_errors"] == {"POST /login": {"http_429": 3}}
    assert "POST /login failed 3 times in on_start (http_429)" in " ".join(result.stdout.split())
    assert (row["stamp"], row["reason_code"]) == ("invalid", "start_failed")
    assert result.returncode == 2
    memo = tool.run("advise", "--writes-per-s=5", "--out", tool.home / "out")
    assert "POST /login failed 3 times" in words_of(memo)
    assert memo.returncode == 2


def test_no_trial_begins_while_the_application_turns_requests_away(sweep, server, tool):
    """The outage begins in the first trial, and outlasts it by 20 requests."""
    server.status_of = lambda _: 503 if 10 < len(server.log) <= 40 else 200
    options = ("--rate=10", "-t2", "--warmup=0", "--trials=2")
    result, (_, second), _ = sweep(WRITER.format(path="/write"), *options)
    assert (second["errors"], second["samples"]) == ({}, 20)
    (recovery, *_) = read_run(run_folder(tool.home / "out")).manifest.recoveries
    assert recovery.failed_checks >= 1
    assert "Waiting up to 20 s for the application to recover" in words_of(result)
    assert "The application recovered within" in words_of(result)


@pytest.mark.parametrize("load", ["--rate=10", "--users=2"])
def test_a_wrong_password_stops_the_run_after_the_burn_in(sweep, server, tool, load):
    server.status_of = lambda path: 200 if path == "/form" else 401
    login = "    def on_start(self):\n        self.client.get('/form'); self.client.post('/login')"
    source = WRITER.format(path="/write").replace("between(1, 2)", "constant(0.1)") + login
    result, *_ = sweep(source, load, "-t2", "--warmup=0.5", has_rows=False)
    folder = run_folder(tool.home / "out")
    assert (result.returncode, read_run(folder).manifest.recoveries) == (2, [])
    assert "POST /login failed with http_401." in result.stderr
    assert "in on_start (http_401)" in (folder / "report.md").read_text(encoding="utf-8")
    assert "--resume" not in result.stderr


def test_a_failed_login_is_named_if_nothing_else_succeeds_either(run, server):
    server.status_of = lambda _: 401
    login = "    def on_start(self):\n        self.client.post('/login')"
    with pytest.raises(LoadgenError, match="after POST /login had failed with http_401"):
        run(WRITER.format(path="/write") + login, 10, 0.5)


def test_a_failure_outside_the_measured_periods_is_reported(sweep, server):
    statuses = iter([410])
    server.status_of = lambda _: next(statuses, 200)
    result, (row,), _ = sweep(WRITER.format(path="/write"), "--rate=10", "-t1", "--warmup=0.5")
    assert not row["errors"]
    assert "results failed: `POST /write` with http_410." in " ".join(result.stdout.split())


def test_an_application_that_exits_stops_the_run_with_its_results(sweep, server, tool):
    def exit_in_the_second_trial(_path):
        if [*(tool.home / "out").glob("*/*/trials/block1-*")] and server.fileno() >= 0:
            server.shutdown()
            server.server_close()
        return 200

    server.status_of = exit_in_the_second_trial
    source = WRITER.format(path="/write").replace('")', '", headers={"Connection": "close"})')
    result, (first,), _ = sweep(source, "--rate=10", "-t2", "--warmup=0", "--trials=4")
    assert (result.returncode, first["errors"]) == (2, {})
    assert result.stdout.lstrip().startswith("An error stopped the run")
    report = (run_folder(tool.home / "out") / "report.md").read_text(encoding="utf-8")
    for text in (words_of(result), report):
        assert "no longer succeeds" in text
        assert "POST /write failed with ConnectionRefusedError" in text
    assert "Waiting" not in result.stderr


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_users_who_send_nothing_to_the_leader_pass_no_limit(tool, server, write, is_elsewhere):
    """They only read, so the leader's log shows nothing in either case."""
    path = write(f"""
    class Reader(HttpUser):
        wait_time = constant(0.05)
        def __init__(self, environment):
            self.host = {server.url!r} if {is_elsewhere} else self.host
            super().__init__(environment)
        @task
        def read(self):
            self.client.get("/health")
    """)
    options = ("--followers=1", "--k=1", "--trials=1", "-t2", "-u2", "--threshold=errors<1%")
    result = tool.run("sweep", "-f", path, *options, "--warmup=0", "--out", tool.home / "out")
    assert (
        "In this trial, the users sent nothing to the leader" in words_of(result)
    ) == is_elsewhere
    summary = json.loads((run_folder(tool.home / "out") / "summary.json").read_bytes())
    assert summary["thresholds"][0]["status"] == "unknown"
