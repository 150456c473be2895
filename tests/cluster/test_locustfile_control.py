"""A locustfile sees what it would in plain Locust, but Quorumeter starts and stops its load."""

import sys

import pytest

from orchestration.config.workers import WorkerOptions
from orchestration.errors import ExitCode, UsageError
from orchestration.load.contract.behavior import LONGEST_HEAD_START_S
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.system.network import free_ports
from orchestration.workload.inspection import inspect_locustfile
from orchestration.workload.locust import LoadgenError, own_exit_code
from orchestration.workload.workers import Workers
from tests.cluster.background import tool
from tests.cluster.closed_loop import application, run, spawn, write
from tests.cluster.web import playing

__all__ = ["application", "run", "spawn", "tool", "write"]
pytestmark = pytest.mark.extended

BUYER = """
import gevent, sys

class Buyer(HttpUser):
    wait_time = constant(0.05)
    @task
    def buy(self):
        self.client.get(PATH)
"""
COUNTING_BUYER = BUYER.replace("PATH", 'f"/{self.environment.runner.target_user_count}"')
PLAIN_BUYER = BUYER.replace("PATH", '"/"')
PARSER = "@events.init_command_line_parser.add_listener\ndef _(parser):\n    "
INIT = "@events.init.add_listener\ndef _(environment, **_):\n    "


@pytest.mark.parametrize(
    "source",
    [
        "os.environ['LOCUST_HEADFUL'] = os.environ['LOCUST_MODE_MASTER'] = 'true'",
        PARSER + "parser.set_defaults(master=True)",
        "sys.argv += ['--users=7', '--host=http://127.0.0.1:1', '--list']",
        INIT + "vars(environment.parsed_options).update(num_users=7, run_time=0.01)",
        INIT + "environment.parsed_options.headless = False",
        INIT + "environment.shape_class = type('Shape', (LoadTestShape,), {'tick': print})()",
        "Buyer.on_start = lambda self: self.environment.runner.start(7, 7)",
        "Buyer.tasks = [lambda self: (self.buy(), time.sleep(3600))]\n"
        + INIT
        + "environment.stop_timeout = 3600",
    ],
    ids=["variable", "default", "argv", "options", "headless", "shape", "start", "stop-timeout"],
)
def test_file_cannot_change_the_load_of_a_trial(write, run, application, source):
    result = run(write(COUNTING_BUYER + source), users=2)
    assert not result.ended_early
    assert set(application.requests) == {"/2"}


def test_file_cannot_start_the_load_of_the_live_page(tool, write, application):
    path = write(
        COUNTING_BUYER
        + "os.environ.update(LOCUST_AUTOSTART='true', LOCUST_USERS='7')\n"
        + INIT
        + "environment.runner.start(8, 8)"
    )
    tool.run("up", "--followers", "1")
    with playing(tool, "-f", path, "--host", application.url) as web:
        web.click("load", "5")
        web.until(lambda state: state["rows"])
    assert set(application.requests) == {"/5"}


def test_ignored_variables_are_named(write, monkeypatch):
    monkeypatch.setenv("LOCUST_USERS", "7")
    path = write(PLAIN_BUYER + "os.environ.update(LOCUST_HEADLESS='true', LOCUST_SIZE='xl')")
    (note,) = inspect_locustfile(path).notes
    assert "ignoring LOCUST_HEADLESS, LOCUST_USERS." in note


def test_import_sees_the_users_options_and_may_consume_them(write, run, application):
    source = """
import argparse
parser = argparse.ArgumentParser()
parser.add_argument("--mode", default="read")
parser.add_argument("--duration", default="long")  # the name of an option of ours
own, sys.argv[1:] = parser.parse_known_args()
"""
    path = write(BUYER.replace("PATH", 'f"/{own.mode}/{own.duration}"') + source)
    run(path, "--mode", "write")
    assert set(application.requests) == {"/write/long"}


def test_two_hyphens_end_the_users_options(write, run, application):
    source = PLAIN_BUYER + "Buyer.buy = tag('buy')(Buyer.buy)\n"
    path = write("from locust import tag\n" + source + "class Other(Buyer): host = 'unused'")
    result = run(path, "--tags", "buy", "--", "Buyer")
    assert not result.ended_early
    assert set(application.requests) == {"/"}


def test_file_sees_the_profile(write, run, application):
    run(write(BUYER.replace("PATH", 'f"/{self.environment.profile}"')), "--profile", "sale")
    assert set(application.requests) == {"/sale"}


@pytest.mark.parametrize("mode", ["alone", "processes", "workers", "head start"])
def test_run_time_covers_the_trial(write, run, application, tmp_path, mode):
    path = write(BUYER.replace("PATH", 'f"/{self.environment.parsed_options.run_time}"'))
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        more = {
            "alone": {},
            "processes": {"processes": 2},
            "workers": {"workers": workers},
            "head start": {"head_start": 1},
        }
        run(path, warmup_s=0.5, duration_s=1.5, users=2, **more[mode])
    expected_s = 2 + CLIENT_TIMEOUT_S
    if mode == "head start":
        expected_s += LONGEST_HEAD_START_S
    assert set(application.requests) == {f"/{expected_s:.0f}"}


@pytest.mark.parametrize(
    ("event", "argument", "processes", "exit_code"),
    [
        ("quitting", 3, 1, 3),
        ("quitting", 3, 2, 3),
        ("test_stop", "too slow", 1, 1),
        ("test_stopping", 3, 1, 3),
        ("quit", 3, 1, 3),
        ("quitting", None, 1, 0),
    ],
)
def test_exit_after_the_load_only_sets_the_files_own_code(
    write, run, tmp_path, event, argument, processes, exit_code
):
    path = write(PLAIN_BUYER + f"events.{event}.add_listener(lambda **_: sys.exit({argument!r}))")
    assert not run(path, users=2, processes=processes).ended_early
    assert own_exit_code(tmp_path / "trial") == exit_code
    assert (tmp_path / "trial" / "locust_stats.json").exists()


@pytest.mark.parametrize("processes", [1, 2])
def test_file_that_stops_the_runner_ends_the_trial_early(write, run, processes):
    source = """
@events.init.add_listener
def _(environment, **_):
    def stop(**_):
        if not environment.parsed_options.worker:
            gevent.spawn(environment.runner.stop)
    events.request.add_listener(stop)
    events.worker_report.add_listener(lambda data, **_: data["stats"] and stop())
"""
    result = run(write(PLAIN_BUYER + source), duration_s=60, users=2, processes=processes)
    assert result.ended_early


WITHOUT_TASKS = "class Base(HttpUser): pass\n"
NO_TASK = "A user of Base started without a task"


@pytest.mark.parametrize(
    "source",
    [
        WITHOUT_TASKS + INIT + "environment.user_classes = [Buyer]",
        WITHOUT_TASKS
        + "@events.test_start.add_listener\n"
        + "def _(environment): environment.user_classes.remove(Base)",
        "class Late(Buyer):\n    def on_start(self): self.tasks = Buyer.tasks\nLate.tasks = []",
    ],
    ids=["init", "test_start", "on_start"],
)
def test_class_without_tasks_is_accepted_if_no_user_lacks_one(write, run, source):
    path = write(PLAIN_BUYER + source)
    inspect_locustfile(path)
    assert set(run(path, users=2).operations) == {"GET /"}


@pytest.mark.parametrize("mode", ["alone", "processes", "workers"])
def test_user_without_a_task_stops_the_trial(write, run, tmp_path, mode):
    path = write(PLAIN_BUYER + WITHOUT_TASKS)
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        more = {"processes": {"processes": 2}, "workers": {"workers": workers}}.get(mode, {})
        with pytest.raises(UsageError, match=NO_TASK):
            run(path, duration_s=20, users=4, **more)
    assert "No tasks defined" not in (tmp_path / "trial" / "locust.log").read_text()


KV_BASE = "from orchestration.load.user import KvUser\nclass Base(KvUser): pass"
SQL_BASE = """
from orchestration.load.sql import SqlUser
class Base(SqlUser): pass
class Reader(Base):
    def on_start(self):
        self.tasks = [Reader.read]
    def read(self):
        with self.transaction("read") as db:
            db.execute("SELECT 1")
"""
SHORT = "--followers", "1", "--k", "1", "--trials", "1", "--warmup", "0", "--duration", "1s"


@pytest.mark.parametrize(
    ("source", "words"),
    [
        (WITHOUT_TASKS, ["sweep", *SHORT, "--rate", "5"]),
        (WITHOUT_TASKS, ["saturate", "--followers", "1"]),
        (KV_BASE, ["sweep", *SHORT, "--locust-options", "--tags none"]),
    ],
    ids=["rate", "saturate", "key-value"],
)
def test_user_without_a_task_is_a_usage_error(tool, write, source, words):
    done = tool.run(*words, "-f", str(write(source)))
    assert done.returncode == ExitCode.USAGE, done.stderr
    assert NO_TASK in " ".join(done.stderr.split())


def test_sql_user_needs_its_tasks_only_after_on_start(tool, write, require_server):
    require_server("postgres")
    words = "sweep", *SHORT, "--engine", "postgres", "--rate", "20", "-f", str(write(SQL_BASE))
    done = tool.run(*words)
    assert done.returncode == ExitCode.USAGE, done.stderr
    assert NO_TASK in " ".join(done.stderr.split())
    done = tool.run(*words, "--locust-options", "Reader")
    assert "Report:" in done.stdout + done.stderr


@pytest.mark.parametrize(
    ("source", "load"), [(WITHOUT_TASKS, "5"), (KV_BASE, "10")], ids=["plain", "key-value"]
)
def test_live_page_names_the_class_without_a_task(tool, write, source, load):
    options = "--followers", "1", "--locust-options", "--tags none"
    with playing(tool, "-f", write(source), *options) as web:
        web.click("load", load, then=NO_TASK)


def test_rehearsal_with_a_user_without_a_task_is_a_usage_error(tool, write, require_server):
    require_server("postgres")
    (port,) = free_ports(1)
    app = f'"{sys.executable}" -m http.server {port} --bind 127.0.0.1'
    load = "-f", str(write(WITHOUT_TASKS)), "--host", f"http://127.0.0.1:{port}"
    done = tool.run("rehearse", "--engine", "postgres", "--app", app, *load)
    assert done.returncode == ExitCode.USAGE, done.stderr
    assert NO_TASK in " ".join(done.stderr.split())


@pytest.mark.parametrize("processes", [1, 2])
def test_exit_during_the_load_is_named_as_the_cause(write, run, processes):
    path = write(PLAIN_BUYER + "Buyer.tasks = [lambda self: sys.exit(0)]")
    with pytest.raises(LoadgenError) as failure:
        run(path, duration_s=60, users=2, processes=processes)
    assert "The locustfile called sys.exit. shop.py:12" in failure.value.reason
