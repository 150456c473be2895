"""A locustfile's secrets are not stored, and its exceptions are not blamed on the application."""

import gzip

import pytest

from orchestration.config.workers import WorkerOptions
from orchestration.load.contract.first_failures import read_first_failures
from orchestration.workload.inspection import inspect_locustfile
from orchestration.workload.locust import LoadgenError
from orchestration.workload.workers import Workers
from tests.cluster.plain_users import run, server, spawn, sweep, write
from tests.cluster.small_application import sweep as sweep_with_app
from tests.cluster.tool import run_folder
from tests.cluster.web import Web, served

__all__ = ["run", "server", "spawn", "sweep", "write"]
pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

SECRET = "hush4711hush"
CARELESS = """
import os
class Caller(HttpUser):
    wait_time = constant(0.05)
    @task
    def call(self):
        token = os.environ["HOOK_TOKEN"]
        print("sending", token)
        self.client.get(f"/hooks/{token}")
        with self.client.get("/check", catch_response=True) as response:
            response.failure(f"refused {token}")
        raise ValueError(token)
"""
RECEIVER = """
import gevent, threading
def receive(delivered):
    {{}}["no_such_field"]
    delivered.set()
class Member(HttpUser):
    wait_time = constant(0.1)
    @task
    def post(self):
        delivered = threading.Event()
        self.client.get("/post")
        {start}
        delivered.wait({timeout_s})
"""
GREENLET = "gevent.spawn(receive, delivered)"
THREAD = "threading.Thread(target=receive, args=[delivered]).start()"
RAISED = "A greenlet or thread of the locustfile raised KeyError at shop.py:6: 'no_such_field'."


def files_with_secret(folder):
    contents = {
        path.name: gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file()
    }
    return [name for name, content in contents.items() if SECRET.encode() in content]


def test_a_variables_value_reaches_no_file_and_no_terminal(tool, write, require_server):
    require_server("postgres")
    out = tool.home / "out"
    options = ("-f", write(CARELESS), "--engine=postgres", "--followers=1")
    swept = tool.run(*sweep_with_app(tool, "pool", *options), HOOK_TOKEN=SECRET)
    results = [swept, tool.run("advise", "--out", out)]
    assert "GET /hooks/***" in (run_folder(out) / "app.log").read_text("utf-8")
    assert "GET /hooks/***" in (run_folder(out) / "trials.jsonl").read_text("utf-8")
    assert files_with_secret(out) == []
    assert not any(SECRET in result.stdout + result.stderr for result in results)


def test_a_killed_load_leaves_no_secret(run, tmp_path, monkeypatch):
    """The tool is gone too, so it masks nothing."""
    monkeypatch.setattr("orchestration.workload.locust.mask_files", lambda _: None)
    killer = """
import gevent
from locust import stats
stats.CSV_STATS_FLUSH_INTERVAL_SEC = stats.CSV_STATS_INTERVAL_SEC = 0.01
events.test_start.add_listener(lambda **_: gevent.spawn_later(1, os._exit, 9))
"""
    with pytest.raises(LoadgenError):
        run(CARELESS + killer, 0, 30, users=1, environment={"HOOK_TOKEN": SECRET})
    assert "sending ***" in (tmp_path / "trial/locust.log").read_text("utf-8")
    assert "/hooks/***" in (tmp_path / "trial/locust_stats.csv").read_text("utf-8")
    assert files_with_secret(tmp_path / "trial") == []


def test_a_secret_that_only_a_worker_has_does_not_reach_the_master(run, tmp_path):
    own = f'if "--worker" in sys.argv:\n    os.environ["HOOK_TOKEN"] = "{SECRET}"'
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        run(f"{CARELESS}import sys\n{own}", 0, 0.5, users=1, workers=workers, has_html=True)
    assert "/hooks/***" in (tmp_path / "trial/locust_stats.json").read_text("utf-8")
    assert files_with_secret(tmp_path / "trial") == []


@pytest.mark.parametrize(("start", "rate", "processes"), [(GREENLET, 4, 1), (THREAD, 0, 2)])
def test_tasks_that_hang_after_an_exception_end_the_trial(run, start, rate, processes):
    source = RECEIVER.format(start=start, timeout_s=None)
    with pytest.raises(LoadgenError) as failure:
        run(source, rate, 1, users=2, processes=processes)
    assert f"{RAISED} A task then stopped" in failure.value.reason


def test_an_exception_that_holds_up_no_task_is_only_reported(sweep):
    on_start = "    def on_start(self):\n        gevent.spawn_later(0.5, receive, None)\n"
    result, (row,), _ = sweep(RECEIVER.format(start="", timeout_s=0) + on_start, "-u2", "-t1")
    assert result.stderr.count(RAISED) == 1
    assert RAISED in " ".join(result.stdout.split())
    assert (row["samples"] > 0, row["errors"]) == (True, {})


@pytest.mark.parametrize("start", [f"gevent.joinall([{GREENLET}])", f"{GREENLET}.get()", THREAD])
def test_an_exception_in_what_a_task_has_spawned_counts_once(run, start):
    result = run(RECEIVER.format(start=start, timeout_s=0), 10, 1)
    assert result.operations["(task exceptions)"].errors == {"KeyError at shop.py:6": 10}


def test_a_worker_reports_its_exception(run, tmp_path):
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        run(RECEIVER.format(start=GREENLET, timeout_s=0), 0, 0.5, users=1, workers=workers)
    assert RAISED in [f"{each.sentence}." for each in read_first_failures(tmp_path / "trial")]


def test_a_rehearsal_names_the_exception(tool, write, require_server):
    require_server("postgres")
    _, app, host, *_ = sweep_with_app(tool, "pool")
    path = write(RECEIVER.format(start=GREENLET, timeout_s=None))
    result = tool.run("rehearse", app, host, "-f", path, "--faults=crash", "--out", tool.home)
    assert result.returncode == 2
    assert RAISED in " ".join(result.stderr.split())


def test_an_exception_is_named_if_the_application_never_connects(tool, write, require_server):
    require_server("postgres")
    path = write(RECEIVER.format(start=GREENLET, timeout_s=0))
    result = tool.run(*sweep_with_app(tool, "ignore", "-f", path, "--engine=postgres"))
    assert RAISED in " ".join(result.stderr.split())


def test_the_live_page_prints_the_exception(tool, write):
    path = write(RECEIVER.format(start=GREENLET, timeout_s=None))
    with tool.started("web", "-f", path, "--followers=1") as process, Web(served(process)) as web:
        web.click("load", "5", then="A task then stopped")
        assert any(RAISED in line for line in process.stdout)


def test_tests_in_the_style_of_pytest_run_at_a_rate(run, write):
    source = """
    def test_write(session):
        session.post("/write")
    def test_read(fastsession):
        fastsession.get("/read")
    """
    assert [user.host for user in inspect_locustfile(write(source)).classes] == [None, None]
    result = run(source, 20, 1)
    assert (set(result.operations), result.completed) == ({"POST /write", "GET /read"}, 20)


def test_an_exception_in_a_future_is_printed_unless_the_file_reads_it(run, tmp_path):
    source = """
    from concurrent.futures import ThreadPoolExecutor
    with ThreadPoolExecutor() as pool:
        pool.submit(int, "ignored")
        pool.submit(int, "handled").exception()
    class Member(HttpUser):
        @task
        def read(self):
            self.client.get("/read")
    """
    run(source, 10, 0.5)
    log = (tmp_path / "trial/locust.log").read_text("utf-8")
    assert ("'ignored'" in log, "'handled'" in log) == (True, False)
