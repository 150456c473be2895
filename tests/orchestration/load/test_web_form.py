"""Locust's web UI as a process: what forged requests reach, and where the cluster's token goes."""

import html
import json
import socket
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest

from orchestration.workload.locust import locustfile_path
from tests import chromium
from tests.orchestration.load.web_form import FORM, TOKEN, wait_for, web_ui

pytestmark = pytest.mark.extended  # each test starts Locust

WITH_LOGIN = Path(__file__).parent / "programs" / "with_login.py"
MEASURED = f"{locustfile_path('writes')},{WITH_LOGIN.with_name('measured_form.py')}"


class Store(ThreadingHTTPServer):
    """Answers as a leader would, and keeps what it was sent: (path, Authorization) each."""

    daemon_threads = True

    def __init__(self):
        self.heard: list[tuple[str, str | None]] = []
        self.error: dict[str, object] | None = None  # what a write gets instead of an answer
        super().__init__(("127.0.0.1", 0), Answer)
        self.url = f"http://127.0.0.1:{self.server_port}"

    def hears(self, path):
        return any(asked.startswith(path) for asked, _ in self.heard)

    @property
    def tokens(self):
        return {token for _, token in self.heard}


class Answer(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Store

    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.server.heard.append((self.path, self.headers.get("Authorization")))
        body = b'{"role": "leader", "epoch": 1, "seq": 1, "follower_acks": 0, "write_quorum": 0}'
        is_refused = self.server.error and self.path.startswith("/kv/")
        if is_refused:
            body = json.dumps({"error": self.server.error}).encode()
        self.send_response(503 if is_refused else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = answer  # noqa: N815 -- the library's names

    def log_message(self, *_):
        pass


@pytest.fixture
def store():
    with serving() as server:
        yield server


@pytest.fixture
def stranger():
    """A server that only a form names."""
    with serving() as server:
        yield server


@contextmanager
def serving():
    """A store that answers for as long as the block lasts."""
    with Store() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def untouched(tmp_path_factory):
    """A web UI whose store must not hear anything, and that store."""
    with serving() as store, web_ui(tmp_path_factory.mktemp("web"), store) as url:
        yield url, store


def start(url, headers=None, **fields):
    return httpx.post(f"{url}/swarm", data=FORM | fields, headers=headers, timeout=10)


def test_token_goes_only_to_the_store_of_the_start(tmp_path, store, stranger):
    """A form may name any server; it is loaded without the token."""
    with web_ui(tmp_path, store) as url:
        assert start(url, host=stranger.url).json()["success"]
        wait_for(lambda: stranger.hears("/kv/"))
        httpx.post(f"{url}/stop", timeout=10)
        assert start(url, host=store.url).json()["success"]
        wait_for(lambda: store.hears("/kv/"))
    assert stranger.tokens == {None}
    assert store.tokens == {f"Bearer {TOKEN}"}


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Host": "evil.example", "Origin": "http://evil.example"},
    ],
)
def test_other_pages_start_nothing(untouched, headers):
    """They get 403 and a message, and the store receives no request."""
    url, store = untouched
    answer = start(url, headers)
    assert answer.status_code == 403
    assert "web UI" in answer.json()["message"]
    assert not store.heard


def test_load_can_be_started_by_the_name_of_this_machine(tmp_path, store):
    with web_ui(tmp_path, store) as url:
        answer = start(url, {"Host": socket.gethostname()}, host=store.url)
        assert answer.status_code == 200, answer.text


@pytest.mark.parametrize("value", ["many", "-1"])
@pytest.mark.parametrize("field", ["user_count", "spawn_rate", "run_time"])
def test_form_that_locust_rejects_does_not_change_k(untouched, field, value):
    url, store = untouched
    assert not start(url, write_quorum="0", **{field: value}).json()["success"]
    assert not store.heard


def test_program_cannot_start_a_load_with_a_field_that_locust_would_ignore(untouched):
    url, store = untouched
    answer = start(url, write_quorum="0", write_qourum="1", mix="a").json()
    assert answer["success"] is False
    assert answer["message"].startswith("Unknown fields: mix, write_qourum.")
    assert not store.heard


def test_page_can_start_a_load_with_a_field_that_it_has_respelled(tmp_path, store):
    with web_ui(tmp_path, store) as url:
        assert start(url, {"Origin": url}, s_3bucket="mine").json()["success"]
        wait_for(lambda: store.hears("/kv/"))


def test_no_visitor_reaches_the_store_before_the_login(tmp_path, store):
    """Not even to have its write quorum changed; the login is reached by any name."""
    with web_ui(tmp_path, store, "--web-login", locustfile=WITH_LOGIN) as url:
        answer = start(url, write_quorum="0")
        assert answer.is_redirect, answer.text
        by_name = {"Host": "load.example"}
        assert httpx.get(url, headers=by_name, timeout=10).is_redirect
        assert start(url, by_name, write_quorum="0").is_redirect
    assert not store.heard


def test_login_that_is_not_set_up_says_how(tmp_path, store):
    """Locust needs a list of users, and has a page on that."""
    with web_ui(tmp_path, store, "--web-login") as url:
        answer = httpx.get(url, timeout=10)
        assert answer.is_success
        assert "configuring authentication" in answer.text
        assert "configuring authentication" in start(url, write_quorum="0").text
    assert not store.heard


def test_failures_say_whether_a_write_may_be_there(tmp_path, store):
    """In Locust's own table, beside the store's code."""

    def failures(url):
        failures = httpx.get(f"{url}/stats/requests", timeout=10).json()["errors"]
        return {failure["error"] for failure in failures}

    with web_ui(tmp_path, store) as url:
        store.error = {"code": "outcome_unknown", "definite": False}
        assert start(url, duration="0").json()["success"]
        unknown = "outcome_unknown: may have taken effect"
        wait_for(lambda: failures(url) == {unknown})
        store.error = {"code": "not_leader", "definite": True}
        wait_for(lambda: failures(url) == {unknown, "not_leader: had no effect"})


def test_form_refuses_and_forgets_changes_that_a_running_load_cannot_make(
    tmp_path, store, stranger
):
    with web_ui(tmp_path, store) as url:
        assert start(url, duration="0").json()["success"]
        wait_for(lambda: store.hears("/kv/"))
        assert start(url, duration="0", rate="30").json()["success"]
        others = start(url, duration="0", rate="40", record_count="5", host=stranger.url).json()
        closed_loop = start(url, duration="0", rate="0").json()
        values = httpx.get(f"{url}/running-load", timeout=10).json()["values"]
    assert "cannot change its --host and --record-count." in others["message"]
    assert "cannot switch between a rate and a closed loop" in closed_loop["message"]
    assert (values["rate"], values["record_count"]) == (30, 1000)
    assert not stranger.heard


def test_form_begins_with_the_main_options(untouched):
    """Options that this scenario does not use are hidden, but still accepted."""
    url, store = untouched
    page = httpx.get(url, timeout=10).text
    order = ["write_quorum", "rate", "warmup", "record_count", "arrivals"]
    places = [page.index(f'"{name}": {{') for name in order]
    assert places == sorted(places)
    assert '"read_share"' not in page
    answer = start(url, None, read_share="0.5", engine="a.b").json()
    assert answer["message"].startswith("engine can only be set on")
    assert not store.heard


def test_form_shows_host_k_and_rate_without_scrolling_and_in_tab_order(
    tmp_path, store, require_program
):
    """This runs in a browser, because the layout depends on Locust's internal names."""
    browser = require_program(*chromium.NAMES)
    command = [browser, "--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]
    command += [f"--user-data-dir={tmp_path / 'profile'}", "--virtual-time-budget=20000"]
    command.append("--window-size=1366,768")
    with web_ui(tmp_path, store, locustfile=MEASURED) as url:
        page = subprocess.run(
            [*command, url], capture_output=True, text=True, timeout=120, check=True
        ).stdout
    title = page.partition("<title>")[2].partition("</title>")[0]
    places = json.loads(html.unescape(title))  # in the order of the document, which Tab follows
    assert places == sorted(places)
    tops = {name: top for top, _, name in places}
    assert max(tops[name] for name in ("userCount", "host", "writeQuorum", "rate")) < 500
    assert {"warmup", "recordCount", "loadSeed", "runTime"} <= {*tops}


def test_form_sets_no_option_that_it_does_not_show(untouched, tmp_path):
    """Only the command line can set output paths and the client module."""
    url, store = untouched
    folder = tmp_path / "made" / "by" / "a" / "form"
    hidden = {"results_dir": str(folder), "html_file": str(tmp_path / "x.html"), "engine": "a.b"}
    answer = start(url, None, **hidden).json()
    assert answer["success"] is False
    assert answer["message"].startswith("engine, html_file, results_dir can only be set on")
    assert not store.heard
    assert not folder.exists()
