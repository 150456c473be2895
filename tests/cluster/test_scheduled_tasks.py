"""Unmodified locustfiles at a fixed rate, in real Locust, against a server with its own log."""

import itertools
import re
import shlex
import signal
import threading
from collections import defaultdict

import msgspec
import pytest

from orchestration.analysis.stats import describe_ms
from orchestration.config.request import SweepRequest
from orchestration.errors import UsageError
from orchestration.latency.records.run import TrialRow, read_run
from orchestration.latency.results.full_machine import is_machine_full
from orchestration.latency.sweep.next_command import suggest_search
from orchestration.workload.locust import LoadgenError
from orchestration.workload.preparation import read_workload
from tests.cluster.plain_users import WRITER, run, server, spawn, sweep, write
from tests.cluster.tool import rows_of, run_folder, wait_rows

__all__ = ["run", "server", "spawn", "sweep", "write"]
pytestmark = pytest.mark.usefixtures("no_charts_in_commands")


@pytest.mark.parametrize(("processes", "users"), [(1, 10), (2, 10), (1, 200)])
def test_a_stall_shows_in_full_and_the_server_counts_as_many_requests(
    run, server, processes, users
):
    """A third of the tasks is due in the stall, so their latencies are even from 0 to 2 s."""
    server.stall_s = 2.0, 4.0
    result = run(WRITER.format(path="/write"), 50, 6, processes=processes, users=users)
    writes = result.operations["POST /write"]
    assert writes.ok == server.counts["/write"] == result.tasks.total == 300
    latency_ms = describe_ms(writes.histograms["response"])
    assert 1_940 - 60 < latency_ms["p99"] < 1_940 + 500
    assert 1_700 - 60 < latency_ms["p95"] < 1_700 + 500
    assert (result.tasks.queued > 0) == (users < 100)


JOURNEY = """
class Journey(SequentialTaskSet):
    @task
    def cart(self):
        self.client.get("/cart")
    @task
    def pay(self):
        self.client.get("/form")
        self.client.post("/pay")
class Buyer(HttpUser):
    wait_time = constant(30)
    tasks = [Journey]
    def on_start(self):
        self.client.headers["Session"] = uuid.uuid4().hex
        self.client.post("/login")
"""


def test_users_log_in_once_keep_their_order_and_send_each_step_at_a_steady_rate(run, server):
    """Each user gets only one task, so without head starts nobody would pay."""
    result = run(JOURNEY, 20, 2, users=40, app="started")
    assert server.counts["/login"] == 40
    assert "POST /login" not in result.operations
    for session in {session for _, session in server.log}:
        paths = [path for path, sender in server.log if sender == session]
        assert paths == ["/login", *["/cart", "/form", "/pay"] * 20][: len(paths)]
    assert result.tasks.total == 40
    assert result.operations["GET /cart"].ok == pytest.approx(20, abs=3)
    assert result.operations["POST /pay"].ok == pytest.approx(20, abs=3)


@pytest.mark.parametrize("base", ["HttpUser", "FastHttpUser"])
def test_idle_users_do_not_use_up_the_connections_of_the_server(run, server, base):
    """The server takes 150 connections at once. About 70 users are busy, so some are reserves."""
    server.slots = threading.Semaphore(150)
    source = WRITER.format(path="/slow").replace("HttpUser", base)
    source += "    def on_start(self):\n        self.client.get('/read')"
    result = run(source, 70, 3, users=200)
    assert (result.operations["POST /slow"].ok, result.unfinished) == (210, 0)


CLASSES = """
TURNS = itertools.count()
class Reader(FastHttpUser):
    weight, wait_time = 3, {reader}
    @task
    def read(self):
        self.client.get("/read")
class Once(TaskSet):
    @task
    def write(self):
        self.client.post("/write")
        {then}
class Writer(FastHttpUser):
    wait_time, tasks = {writer}, [Once]
class Job(FastHttpUser):
    fixed_count, wait_time = 1, constant(1)
    @task
    def poll(self):
        self.client.get("/poll")
"""


@pytest.mark.parametrize(
    ("reader", "writer", "then", "processes", "share"),
    [
        ("between(2, 4)", "constant(1)", "", 1, 1 / 2),
        ("between(2, 4)", "constant(1)", "", 2, 1 / 2),
        ("constant_pacing(1)", "constant_throughput(3)", "", 1, 1 / 2),
        ("constant(0)", "constant(0)", "", 1, 1 / 4),
        # Locust skips the pause after interrupt(), here after every other task.
        ("constant(1)", "constant(1)", "if next(TURNS) % 2: self.interrupt()", 1, 2 / 5),
    ],
)
def test_classes_get_the_share_that_their_pauses_give_them_in_plain_locust(
    run, server, reader, writer, then, processes, share
):
    source = CLASSES.format(reader=reader, writer=writer, then=then)
    result = run(source, 200, 4, warmup_s=1, processes=processes, users=40)
    assert result.tasks.due["Writer"] / 800 == pytest.approx(share, abs=0.07)
    assert server.counts["/read"] + server.counts["/write"] == 1_000
    assert result.tasks.users == 40
    assert 4 <= server.counts["/poll"] <= 12


READ_MOSTLY = """
class Customer(FastHttpUser):
    @task(4)
    def browse(self):
        self.client.get("/read")
    @task
    def buy(self):
        self.client.post("/hot")
"""


def test_a_trial_has_each_task_in_proportion_to_its_weight_but_in_random_order(run, server):
    run(READ_MOSTLY.replace("/hot", "/write"), 100, 2, arrivals="poisson")
    assert server.counts == {"/read": 160, "/write": 40}
    order = "".join(path[1] for path, _ in server.log)
    assert "r" * 9 in order


def test_an_overload_of_one_request_is_a_result_and_leaves_no_queue(sweep, server):
    """The row takes 10 writes per second, and gets 20."""
    options = ("--rate=100", "--duration=4", "--warmup=0", "--users=200")
    result, (row,), repeated = sweep(READ_MOSTLY, *options)
    assert row["stamp"] == "saturated", row["reason"]
    headline = "k=0 does not sustain 100 tasks/s."
    if is_machine_full(msgspec.convert(row, TrialRow)):  # other tests run beside this one
        headline = "Whether k=0 sustains 100 tasks/s is inconclusive"
    assert " ".join(result.stdout.split()).startswith(headline)
    assert (row["unfinished"], server.open, row["arrivals"]) == (0, 0, "poisson")
    assert sum(each["samples"] for each in (row, *repeated)) == len(server.log)


@pytest.mark.alone
@pytest.mark.parametrize(("warmup_s", "is_overload"), [(2, True), (10, False)])
def test_a_longer_warm_up_tells_a_queue_that_levels_off_from_an_overload(
    sweep, warmup_s, is_overload
):
    """The latency grows for 6 s, so the number of open requests grows for 9.5 s."""
    options = ("--rate=20", "-t7", f"--warmup={warmup_s}", "--users=400", "--arrivals=constant")
    _, (row,), _ = sweep(WRITER.format(path="/batched"), *options)
    assert row["samples"] == 140
    assert (row["stamp"] == "saturated") == is_overload, row["reason"]


@pytest.mark.parametrize(("code", "status"), [(503, "saturated"), (500, "invalid")])
def test_only_the_errors_of_an_overload_count_as_one(sweep, server, code, status):
    """The server accepts 8 writes from each Locust process, however fast they come.

    A trial has 20. The light load with which a sweep waits for a recovery has 3, and succeeds.
    """
    writes = defaultdict(lambda: itertools.count(1))
    server.status_of = lambda path: code if path != "/read" and next(writes[path]) > 8 else 200
    source = READ_MOSTLY.replace('"/hot"', 'f"/{os.getpid()}", name="/write"')
    _, (row,), _ = sweep(f"import os{source}", "--rate=50", "--duration=2", "--warmup=0")
    assert row["errors"] == {f"http_{code}": 12}
    assert row["stamp"] in {status, "generator-bound"}
    assert row["tasks"]["overload_errors"] == (12 if status == "saturated" else 0)


def test_too_few_users_are_the_limit_of_the_load_generator(sweep):
    result, (row,), _ = sweep(WRITER.format(path="/slow"), "--rate=10", "-u5", "-t3", "--warmup=0")
    assert (row["stamp"], row["reason_code"]) == ("generator-bound", "few_users")
    assert "Raise --users, or omit it." in " ".join(result.stdout.split())
    assert "not sustain" not in result.stdout


def test_long_tasks_get_more_users_and_a_longer_warm_up(sweep):
    source = WRITER.format(path="/form") + "        time.sleep(2)\n        self.client.post('/pay')"
    _, (row,), repeated = sweep(source, "--rate=20", "-t4", "--warmup=0", "--arrivals=constant")
    assert repeated[0]["reason_code"] == "few_users"
    assert row["tasks"]["users"] > 40
    assert row["tasks"]["queued"] == 0
    assert row["operations"]["POST /pay"]["ok"] == pytest.approx(80, abs=4)


def test_a_queue_is_bounded_by_dropping_tasks(run, server):
    result = run(WRITER.format(path="/hot"), 100, 8, users=5)
    assert result.dropped > 500
    assert result.offered == result.dropped + result.completed == 800
    assert result.completed == len(server.log)


def test_a_task_that_loops_forever_is_refused(run):
    source = """
    from orchestration.load.measuring import task_observer
    task_observer.LONGEST_TASK_NS //= 10
    class Looper(HttpUser):
        @task
        def forever(self):
            while True:
                self.client.get("/read")
                time.sleep(0.5)
    """
    with pytest.raises(LoadgenError, match="The task forever of Looper did not end once in 6 s"):
        run(source, 1, 2)


def test_a_task_that_outlasts_the_trial_is_awaited_for_its_length(run):
    result = run(WRITER.format(path="/read") + "        time.sleep(3)", 5, 1)
    assert 3 <= result.tasks.pause_s < 4


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("fixed_count = 3", "all of its user classes have a fixed_count"),
        ("def run(self): pass", "Writer has a loop of its own"),
    ],
)
def test_a_file_that_cannot_be_scheduled_is_refused_only_with_a_rate(write, line, reason):
    options = {"locustfile": write(f"{WRITER}    {line}")}
    assert read_workload(SweepRequest.from_options(options))[0].kind == "locust"
    with pytest.raises(UsageError, match=reason):
        read_workload(SweepRequest.from_options(options | {"rate_per_s": 5.0}))


def test_the_suggested_search_runs_with_the_workload_of_the_sweep(sweep, tool):
    options = ("--strict", "--threshold=p50<1s", "--rate=20", "-t1", "--warmup=0")
    sweep(WRITER.format(path="/write"), *options)
    out = tool.home / "out"
    _, *command = shlex.split(suggest_search(read_run(run_folder(out))).command)
    with tool.started(*command, "--duration=1", "--out", tool.home / "search"):
        first, *_ = wait_rows(tool.home / "search", 1)
    assert first["operations"]["POST /write"]["ok"]


def test_an_interrupted_sweep_resumes_with_its_schedule(tool, server, write):
    path = write(f"{WRITER.format(path='/write')}\n# QUORUMETER_DATABASE_URL")
    out = tool.home / "out"
    command = ("sweep", "-f", path, "-H", server.url, "--followers=1", "--trials=1", "--out", out)
    with tool.started(*command, "--rate=20", "-t2", "--warmup=0", "--arrivals=constant") as first:
        wait_rows(out, 1)
        first.send_signal(signal.SIGINT)
        first.communicate(timeout=60)
    assert len(rows_of(out)) == 1
    tool.run("sweep", "--resume", run_folder(out))
    due = {row["k"]: (row["arrivals"], row["tasks"]["due"]) for row in rows_of(out)}
    assert due == dict.fromkeys((0, 1), ("constant", {"Writer": 40}))


def test_the_report_warns_if_slow_responses_would_change_the_mix_in_plain_locust(sweep):
    source = """
class Reader(HttpUser):
    @task
    def read(self):
        self.client.get("/read")
class Exporter(HttpUser):
    @task
    def export(self):
        self.client.get("/slow")
"""
    result, _, _ = sweep(source, "--rate=30", "-t3", "--warmup=1", "--users=100")
    assert re.search(r"Exporter ran \d+% of the tasks\. In Locust", " ".join(result.stdout.split()))


def test_ten_users_log_in_at_once_and_a_login_that_never_ends_is_an_error(run, server):
    source = """
    from orchestration.load.integration import new_users
    new_users.LOGIN_SILENCE_S = 3
    class Stuck(HttpUser):
        def on_start(self):
            self.client.post("/login")
            time.sleep(600)
        @task
        def write(self):
            self.client.post("/write")
    """
    with pytest.raises(LoadgenError, match="20 of 20 users have not reached their first task"):
        run(source, 20, 1)
    assert server.counts == {"/login": 10}
