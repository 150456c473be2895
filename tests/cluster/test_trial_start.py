"""A trial begins with a healthy application, and with users who behave as in a long run."""

import time
from collections import Counter

import pytest

from orchestration.findings.settling import may_depend_on_age
from orchestration.runs.records import read_run
from tests.cluster.plain_users import WRITER, run, server, spawn, sweep, write
from tests.cluster.tool import run_folder

__all__ = ["run", "server", "spawn", "sweep", "write"]
pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

# It reads in its first 20 tasks, and only writes afterward.
LEARNER = """
class Learner(FastHttpUser):
    wait_time, lessons = constant(0.2), 0
    def on_start(self):
        self.session = {"Session": uuid.uuid4().hex}
    @task
    def work(self):
        self.lessons += 1
        self.client.get("/write" if self.lessons > 20 else "/read", headers=self.session)
"""


def words_of(result):
    return " ".join(f"{result.stdout} {result.stderr}".split())


@pytest.mark.parametrize("load", [["--rate=10"], []])
def test_users_are_measured_at_an_age_at_which_their_mix_has_settled(sweep, load):
    result, (row,), (young, *_) = sweep(LEARNER, *load, "-u3", "-t2", "--warmup=0")
    assert young["operations"].keys() == {"all", "GET /read"}
    assert row["operations"].keys() == {"all", "GET /write"}
    assert "each user will first run at least 36 tasks" in words_of(result)
    assert "settled" not in words_of(result)


@pytest.mark.parametrize("processes", [1, 2])
def test_a_head_start_has_few_requests_open_and_differs_between_users(run, server, processes):
    server.status_of = lambda _: time.sleep(0.01) or 200
    result = run(LEARNER, 1, 0.1, head_start=16, processes=processes)
    ages = Counter(session for _, session in server.log).values()
    assert len(ages) == 20
    assert 16 <= min(ages) < max(ages) <= 21
    assert (server.most_open <= 4, result.completed) == (True, 1)


def test_a_head_start_ends_in_time_with_users_of_one_age(run, server):
    server.status_of = lambda _: time.sleep(0.05) or 200
    limit = "from orchestration.load.integration import new_users as n\nn.LONGEST_HEAD_START_S = 2"
    run(LEARNER + limit, 1, 0.1, head_start=256)
    ages = Counter(session for _, session in server.log).values()
    assert len(ages) == 20
    assert max(ages) <= 12


def test_a_head_start_stops_at_a_rate_limit(run, server):
    server.status_of = lambda _: 429 if len(server.log) > 10 else 200
    assert run(LEARNER, 1, 0.1, head_start=16).behavior.was_turned_away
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
    first_stage, *_ = run(source, 1, 0.1, users=100, head_start=4).behavior.stages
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
    assert recovery.failed_checks >= 2
    assert "Waiting up to 180 s for the application to recover" in words_of(result)
    assert "The application recovered within" in words_of(result)
