"""A user's own locustfile in one trial, in workers, and on the live page."""

import json
import shlex
from pathlib import Path

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest, CustomWorkload
from orchestration.config.workers import WorkerOptions
from orchestration.errors import UsageError
from orchestration.latency.records.run import read_run
from orchestration.latency.worker import _own_copy
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import MAX_REQUEST_NAMES
from orchestration.workload.inspection import inspect_locustfile
from orchestration.workload.locust import LoadgenError, LocustRun, run_locust
from orchestration.workload.preparation import read_locustfile
from orchestration.workload.worker_protocol import digest_of
from orchestration.workload.workers import Workers
from tests.cluster.background import tool
from tests.cluster.closed_loop import application, run, spawn, write
from tests.cluster.nodes import ROOT
from tests.cluster.web import playing

__all__ = ["application", "run", "spawn", "tool", "write"]
SHOP = """
import neighbor
PATH = open("path.txt").read()

@events.init_command_line_parser.add_listener
def _(parser):
    parser.add_argument("--duration", required=True)  # the name of an option of ours
    parser.add_argument("--color")

@events.quitting.add_listener
def _(environment, **_):
    environment.process_exit_code = 3

class Ramp(LoadTestShape):
    def tick(self):
        return None

class Steps(SequentialTaskSet):
    @task
    def look(self):
        options = self.user.environment.parsed_options
        self.client.get(f"{PATH}/{options.duration}/{options.color}/{os.environ['LOCUST_SIZE']}")
    @task
    def fail(self):
        self.client.post("/broken", name="POST /broken")
    @tag("admin")
    @task
    def erase(self):
        self.client.delete("/everything")
    @task
    def crash(self):
        neighbor.crash()

class Browser(HttpUser):
    wait_time = constant(0.01)
    tasks = [Steps]

class Fast(FastHttpUser):
    wait_time = constant(0.01)
    @task
    def check(self):
        with self.client.get("/check", catch_response=True) as response:
            response.failure("wrong text")
        with self.environment.events.request.measure("rpc", "ping"):
            pass
"""


@pytest.fixture
def shop(write, tmp_path, monkeypatch):
    path = write(SHOP)
    path.with_name("neighbor.py").write_text("def crash():\n    return {}['id']\n")
    (tmp_path / "path.txt").write_text("/item")
    (tmp_path / "locust.conf").write_text("color = red\nrun-time = 1h\nexclude-tags = [admin]\n")
    monkeypatch.setenv("LOCUST_SIZE", "xl")
    monkeypatch.setenv("LOCUST_MODE_WORKER", "true")
    return path


@pytest.mark.parametrize("mode", ["alone", "processes", "workers"])
def test_file_runs_with_its_own_features_and_settings(shop, run, tmp_path, mode):
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        more = {"processes": {"processes": 2}, "workers": {"workers": workers}}.get(mode, {})
        result = run(shop, "--duration=long", users=4, **more)
    assert {name: (bool(part.ok), *part.errors) for name, part in result.operations.items()} == {
        "GET /item/long/red/xl": (True,),
        "rpc ping": (True,),
        "POST /broken": (False, "http_500"),
        "GET /check": (False, "failed_check"),
        "(task exceptions)": (False, "KeyError at neighbor.py:2"),
    }
    assert (result.measured_s, result.ended_early, result.unfinished) == (1, False, 0)
    assert result.generator_cpu_share > 0
    assert result.generator_lag_ms > 0
    assert result.generator_mean_lag_ms > 0


STAGES = """
class Visitor(HttpUser):
    abstract = True
    wait_time = constant(0.01)
    @task
    def visit(self):
        self.client.get(f"/{type(self).__name__}")

class Early(Visitor): pass
class Late(Visitor): pass
class Never(Visitor): pass

class Stages(LoadTestShape):
    def tick(self):
        return (1, 1, [Early]) if self.get_run_time() < 600 else LATER
"""


def test_class_that_no_stage_of_a_shape_selects_sends_nothing(write, run, application):
    run(write(STAGES.replace("LATER", "(9, 1, [Late])")), users=3)
    assert set(application.requests) == {"/Early", "/Late"}


@pytest.mark.parametrize(
    ("later", "arguments", "expected"),
    [
        ("None", [], {"Early"}),
        ("None", ["Never"], {"Never"}),
        ("(9, 1)", [], {"Early", "Late", "Never"}),
    ],
)
def test_shape_selects_the_classes_unless_they_are_named(write, later, arguments, expected):
    locustfile = inspect_locustfile(write(STAGES.replace("LATER", later)), arguments)
    assert {user.name for user in locustfile.classes} == expected


def test_inspection_says_how_the_file_was_understood(shop):
    locustfile = inspect_locustfile(shop, ["--duration", "long"])
    assert (locustfile.kind, locustfile.classes[0].host) == ("locust", None)
    assert locustfile.notes == (
        (
            "Locust settings in locust.conf: using color, exclude-tags; ignoring run-time. Set the "
            "load on the command line, as with -u."
        ),
        (
            "Locust settings in the environment: ignoring LOCUST_MODE_WORKER. Set the load on the "
            "command line, as with -u."
        ),
        (
            "The user counts of the load shape Ramp are ignored, because the load is constant in a "
            "trial. Set the number of users with -u."
        ),
        "Tasks with these tags are skipped: admin.",
    )


def test_request_counts_if_it_starts_in_the_window(write, run, application):
    path = write("""
        class Slow(HttpUser):
            def on_start(self):
                self.client.get("/login")
            @task
            def wait_for_answer(self):
                time.sleep(0.7)
                self.client.get("/slow")
                time.sleep(3600)
    """)
    result = run(path, warmup_s=0.6, duration_s=1.5)
    assert application.requests == {"/login": 1, "/slow": 1}
    assert {name: part.ok for name, part in result.operations.items()} == {"GET /slow": 1}
    assert (result.ok_in_window, result.open_at_end, result.unfinished) == (0, 1, 0)


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("def on_start(self): 1 / 0", "on_start.* shop.py:5: ZeroDivisionError"),
        ("tasks = [lambda self: self.missing]", "No request succeeded.* shop.py:5: AttributeError"),
        ("@task\n  def leave(self): raise StopUser", "All users of shop.py stopped"),
    ],
)
@pytest.mark.parametrize("processes", [1, 2])
def test_trial_without_its_load_fails_with_the_cause(write, run, method, message, processes):
    path = write(f"class Broken(User):\n  {method}\n  wait_time = constant(0.1)")
    with pytest.raises(LoadgenError, match=message) as failure:
        run(path, duration_s=0.5, users=processes, processes=processes)
    assert "shop.py" in failure.value.reason


def test_process_whose_only_user_always_fails_is_part_of_the_result(write, run):
    path = write("""
        class Buyer(HttpUser):
            wait_time = constant(0.02)
            tasks = [lambda self: self.client.get("/")]

        class Admin(HttpUser):
            wait_time = constant(0.1)
            tasks = [lambda self: self.client.get("/broken")]
    """)
    operations = run(path, users=2, processes=2).operations
    assert operations["GET /"].ok
    assert operations["GET /broken"].errors


def test_failed_login_of_many_users_is_the_cause(write, run):
    path = write("class Member(HttpUser):\n  def on_start(self): {}['token']\n  tasks = [print]")
    with pytest.raises(LoadgenError) as failure:
        run(path, users=50)
    assert "shop.py:5: KeyError" in failure.value.reason


def test_trial_fails_if_some_users_stop(write, run):
    path = write("""
        numbers = iter(range(3))
        class Leaver(HttpUser):
            def on_start(self):
                self.number = next(numbers)
            @task
            def look(self):
                if self.number:
                    raise StopUser
                self.client.get("/")
    """)
    with pytest.raises(LoadgenError, match=r"2 of 3 users of shop\.py stopped"):
        run(path, users=3)


@pytest.mark.parametrize("port", [1, 2, 3, 4], ids=["class", "conf", "variable", "option"])
def test_locust_chooses_the_host_which_is_announced_once(write, monkeypatch, capsys, port):
    path = write("""
        class Buyer(HttpUser):
            host, tasks = "http://127.0.0.1:1", [print]
        class Monitor(Buyer):
            fixed_count = 3
    """)
    host = f"http://127.0.0.1:{port}"
    if port >= 2:
        Path("locust.conf").write_text("host = http://127.0.0.1:2")
    if port >= 3:
        monkeypatch.setenv("LOCUST_HOST", "http://127.0.0.1:3")
    options = CustomRequest(host=host if port == 4 else None)
    assert read_locustfile(path, options, ClusterRequest()).host == (host if port > 1 else "")
    printed = capsys.readouterr().err
    assert printed.count(f"Host: {host}") == 1
    assert "Monitor" not in printed


@pytest.mark.parametrize("paths", ["load", "load/shop.py, load/more.py"])
def test_folder_or_list_runs_all_of_its_files(write, run, tmp_path, paths):
    source = "class {0}(HttpUser): tasks = [lambda self: self.client.get('/{0}')]"
    write(source.format("B")).rename("load/more.py")
    write(source.format("A"))
    options = CustomRequest(host="http://127.0.0.1:1")
    custom = read_locustfile(Path(paths), options, ClusterRequest())
    assert [Path(file).name for file in custom.files] == ["more.py", "shop.py"]
    with Workers(WorkerOptions(1, None), tmp_path, say=print) as workers:
        result = run(custom.path, files=custom.scripts, users=2, workers=workers)
    assert set(result.operations) == {"GET /A", "GET /B"}


@pytest.mark.parametrize(
    ("event", "processes"), [("test_start", 1), ("request", 2), ("test_stop", 1)]
)
def test_exception_in_a_listener_fails_the_trial(write, run, event, processes):
    path = write(f"""
        events.{event}.add_listener(lambda **_: open("prices.csv"))
        class Buyer(HttpUser):
            wait_time = constant(0.1)
            @task
            def buy(self):
                self.client.get("/")
                self.client.get("/broken")
    """)
    with pytest.raises(LoadgenError, match=r"FileNotFoundError.*prices\.csv"):
        run(path, users=2, processes=processes)


@pytest.mark.parametrize("hanging", [0, 1])
def test_only_a_request_without_a_response_is_unfinished(write, run, hanging):
    path = write(f"""
        import gevent.pool, socket
        silent = socket.create_server(("127.0.0.1", 0))
        class Tabs(FastHttpUser):
            @task
            def load(self):
                gevent.pool.Pool().map(self.client.get, ["/a", "/b"])
        class Stuck(HttpUser):
            weight = {hanging}
            @task
            def load(self):
                self.client.get("http://%s:%d" % silent.getsockname())
    """)
    result = run(path, users=2)
    assert (set(result.operations), result.unfinished) == ({"GET /a", "GET /b"}, hanging)


@pytest.mark.parametrize("processes", [1, 2])
def test_user_with_a_fixed_count_may_stop_in_the_warmup(write, run, processes):
    path = write("""
        class Setup(User):
            fixed_count = 1
            @task
            def leave(self):
                raise StopUser
        class Buyer(HttpUser):
            tasks = [lambda self: self.client.get("/")]
    """)
    result = run(path, users=3, processes=processes, warmup_s=0.5)
    assert (set(result.operations), result.ended_early) == ({"GET /"}, False)


def test_secrets_in_urls_reach_no_file(write, run, tmp_path):
    path = write("""
        SECRET = "hunter2"
        class Buyer(HttpUser):
            wait_time = constant(0.1)
            @task
            def buy(self):
                response = self.client.get("/", params={"id": 1, "api_key": SECRET, "n": 2})
                self.client.get(f"http://ann:{SECRET}@127.0.0.1:1/?token={SECRET}")
                raise ValueError(response.url)
    """)
    assert "GET /?id=1&api_key=***&n=2" in run(path, has_html=True).operations
    files = {file.name: file.read_text() for file in (tmp_path / "trial").iterdir()}
    assert [name for name, text in files.items() if "hunter2" in text] == []
    assert len(json.loads(files["locust_stats.json"])) == 2
    program, _, data = files["locust.html"].partition("window.templateArgs = ")
    assert "=***" not in program
    assert json.loads(data.partition("\n")[0])["requests_statistics"]


@pytest.mark.parametrize("processes", [1, 2])
def test_secrets_in_urls_are_masked_if_the_tool_is_gone(
    write, run, tmp_path, monkeypatch, processes
):
    """If the tool is killed, Locust still writes its files."""
    monkeypatch.setattr("orchestration.workload.locust.mask_files", lambda _: None)
    path = write("""
        SECRET = "hunter2"
        class Buyer(HttpUser):
            wait_time = constant(0.1)
            tasks = [lambda self: self.client.get(f"/?token={SECRET}")]
    """)
    run(path, users=2, processes=processes, has_html=True)
    files = (tmp_path / "trial").iterdir()
    assert [file.name for file in files if "hunter2" in file.read_text()] == []


def test_each_trial_draws_other_random_numbers(write, run, application):
    path = write("""
        import random
        KEY = random.getrandbits(64)
        class Buyer(HttpUser):
            tasks = [lambda self: self.client.get(f"/{KEY}")]
    """)
    run(path, duration_s=0.3)
    run(path, duration_s=0.3)
    assert len(application.requests) == 2


def test_file_that_quits_ends_the_trial_early(write, run):
    path = write("""
        class Quitter(HttpUser):
            @task
            def leave(self):
                self.client.get("/")
                self.environment.runner.quit()
    """)
    assert run(path, duration_s=30).ended_early


@pytest.mark.parametrize(
    ("source", "arguments", "message"),
    [
        ("def broken(:", [], r"shop\.py:4: SyntaxError"),
        ("import no_such_module", [], r"shop\.py:4: ModuleNotFoundError.* Install it"),
        ("class A(User): tasks = [print]", ["-Hx"], "cannot set -H"),
        ("", [], "has no user class"),
        ("class A(User): tasks = [print]", ["--logfile=x"], "cannot set --logfile"),
        ("class A(User): tasks = [print]", ["--nonsense"], "unrecognized arguments: --nonsense"),
    ],
)
def test_unusable_file_is_refused(write, source, arguments, message):
    with pytest.raises(UsageError, match=message):
        inspect_locustfile(write(source), arguments)


def test_locust_options_cannot_replace_the_k_of_a_trial(write):
    path = write("""
        from orchestration.load.user import KvUser

        class Writer(KvUser):
            pass
    """)
    with pytest.raises(UsageError, match="cannot set --write-quorum"):
        inspect_locustfile(path, ["--max-in-flight=5", "--write-quorum", "0"])


def test_remote_worker_runs_only_an_identical_file_below_its_directory(write, monkeypatch):
    path = write("")
    name, digest = "C:\\Users\\ann\\load\\shop.py", digest_of(path)
    assert _own_copy(name, digest) == path
    assert _own_copy(name, "another digest") is None
    (path.parent / "empty").mkdir()
    monkeypatch.chdir(path.parent / "empty")
    assert _own_copy("/load/../shop.py", digest) is None


def test_kv_user_runs_in_the_open_loop(write, tool, spawn, tmp_path):
    path = write("""
        from orchestration.load.user import KvUser, Request
        class Renamed(KvUser):
            def next_request(self):
                return Request(f"save {self.next_number() % 60}", self.write().work)
    """)
    assert inspect_locustfile(path).kind == "key-value"
    locust_run = LocustRun(
        scenario="custom",
        custom=CustomWorkload(kind="key-value", path=str(path)),
        url=json.loads(tool.run("up", "--followers", "0", "--json").stdout)["leader_url"],
        folder=tmp_path / "trial",
        plan=LoadPlan(rate_per_s=400, warmup_s=0, duration_s=0.5),
    )
    result = run_locust(locust_run, start=spawn)
    assert result.offered == result.completed == 200
    assert len(result.operations) == MAX_REQUEST_NAMES + 1


def test_live_page_has_a_row_per_request_name(tool, write, application):
    path = write("""
        class Browser(HttpUser):
            wait_time = constant(0.05)
            @task
            def browse(self):
                print("no line break", end="")
                self.client.get("/stock")
                self.client.post("/broken")
            @tag("admin")
            @task(9)
            def erase(self):
                self.client.delete("/everything")
    """)
    tool.run("up", "--followers", "1")
    options = ("--host", application.url, "--locust-options", "--exclude-tags admin")
    with playing(tool, "-f", path, *options) as web:
        web.click("load", "5")
        state = web.until(lambda state: state["rows"])
        assert [(row["name"], row["error"]) for row in state["rows"][0]["requests"]] == [
            ("GET /stock", ""),
            ("POST /broken", "http_500"),
        ]
        assert state["chosen"]["load"] == "5"
        assert f"--host {application.url}" in state["command"]
        assert "--attach" in state["command"]
        assert state["command"].endswith("--users 5")
        web.click("load", "0", then="Choose a number of users")
    assert application.requests.keys() == {"/stock", "/broken"}


def test_example_for_the_store_runs_in_a_sweep(tool, tmp_path):
    short = "--k", "0,1", "--followers", "1", "--trials", "1", "--warmup", "1s", "--duration", "1s"
    done = tool.run(
        "sweep", "-f", str(ROOT / "locustfiles/http_user.py"), *short, "--out", tmp_path / "out"
    )
    assert "Host: the cluster" in done.stderr
    rows = read_run(tmp_path / "out" / "latest").rows
    assert [(row.k, row.errors) for row in sorted(rows, key=lambda row: row.k)] == [
        (0, {}),
        (1, {}),
    ]
    assert all(row.operations["PUT /kv/{key}"].ok for row in rows)


def test_example_for_the_store_runs_on_the_live_page(tool):
    with playing(tool, "--followers", "1", "-f", str(ROOT / "locustfiles/http_user.py")) as web:
        web.click("load", "5")
        state = web.until(lambda state: state["rows"] and len(state["rows"][0]["requests"]) == 2)
    assert state["rows"][0]["failed"] == "0"


def test_live_page_suggests_no_init_for_the_background_cluster(tool, require_server, write):
    require_server("postgres")
    path = write("""
        class Idle(HttpUser):
            @task
            def idle(self):
                pass
    """)
    tool.run("up", "--engine", "postgres", "--followers", "1")
    options = (
        "-f",
        path,
        "--host",
        "http://127.0.0.1:1",
        "--init",
        str(ROOT / "locustfiles/checkout.sql"),
    )
    with playing(tool, *options) as web:
        _, *arguments = shlex.split(web.shown()["command"])
    result = tool.run(*arguments, "--dry-run")
    assert result.returncode == 0, result.stderr


def test_live_page_runs_a_sql_user_on_tables_from_init(tool, require_server):
    require_server("postgres")
    files = (
        "-f",
        str(ROOT / "locustfiles/checkout.py"),
        "--init",
        str(ROOT / "locustfiles/checkout.sql"),
    )
    with playing(tool, "--engine", "postgres", "--followers", "1", *files) as web:
        web.click("load", "10")
        (row,) = web.until(lambda state: state["rows"])["rows"]
    assert (row["requests"][0]["name"], row["failed"]) == ("checkout", "0")
