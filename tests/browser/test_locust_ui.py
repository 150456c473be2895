"""Locust's own page under ``quorumeter web``. These tests fail if Locust renames its elements."""

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect

from tests.browser.both_pages import BothPages
from tests.browser.live_page import press
from tests.cluster.tool import Tool
from tests.cluster.web import HELD_STOP, await_row, playing

NAME = "key-value store"
LAPTOP = {"width": 1366, "height": 768}
ENDLESS_START = """
import time
from locust import User, events, task

@events.test_start.add_listener
def prepare(**_):
    while True:
        events.request.fire(request_type="SQL", name="seed", response_time=1, response_length=0)
        time.sleep(0.1)

class NeverStarted(User):
    @task
    def nothing(self):
        pass
"""


@pytest.fixture(scope="module")
def served_web(tmp_path_factory):
    tool = Tool(tmp_path_factory.mktemp("web"))
    with playing(tool, "--followers", "3") as web:
        yield web
    tool.assert_nothing_left()


@pytest.fixture
def web(served_web):
    """With a load at k=1, in a new test."""
    for action, value in (("load", "0"), ("k", "1"), ("load", "50")):
        served_web.click(action, value)
        served_web.until(lambda state, key=action, due=value: state["chosen"][key] == due)
    await_row(served_web, NAME)
    return served_web


def open_edit(page):
    """Returns the names of the fields that Edit shows."""
    page.get_by_role("button", name="Edit").click()
    expect(page.get_by_role("button", name="Update")).to_be_in_viewport(ratio=1)
    expect(page.get_by_role("button", name="Update")).to_be_visible()
    fields = page.locator("form input[name]:visible").all()
    return [field.get_attribute("name") for field in fields]


def test_report_names_the_k_of_each_latency(web, new_page, tmp_path):
    page = new_page(str(web.base_url), viewport=LAPTOP)
    assert open_edit(page) == ["writeQuorum", "rate"]
    page.locator("[name=writeQuorum]").fill("2")
    page.get_by_role("button", name="Update").click()
    await_row(web, f"{NAME} (k=2)")
    page.get_by_role("tab", name="Cluster").click()
    press(page.frame_locator("iframe"), "Write quorum k", "3")
    await_row(web, f"{NAME} (k=3)")

    open_edit(page)
    # It is empty, so that another edit sends neither the 2 from before nor a k that nobody typed.
    expect(page.locator("[name=writeQuorum]")).to_have_attribute("placeholder", "now 3")
    expect(page.locator("[name=writeQuorum]")).to_have_value("")
    # Locust's own style hides a placeholder.
    with_hint = page.locator("[name=writeQuorum]").screenshot(animations="disabled")
    page.add_style_tag(content="input::placeholder { color: transparent !important }")
    assert page.locator("[name=writeQuorum]").screenshot(animations="disabled") != with_hint
    page.keyboard.press("Escape")

    (path := tmp_path / "report.html").write_bytes(web.get("/stats/report?download=1").content)
    names = new_page(path.as_uri()).locator("table").first.locator("tbody td:nth-child(2)")
    names = names.filter(has_not_text="(k changing)")
    expect(names).to_have_text([f"{NAME} (k=1)", f"{NAME} (k=2)", f"{NAME} (k=3)", "Aggregated"])


def test_open_form_follows_a_click_but_keeps_what_was_typed(web, new_page):
    page = new_page(str(web.base_url), viewport=LAPTOP)
    open_edit(page)
    web.click("load", "10")
    expect(page.locator("[name=rate]")).to_have_value("10")
    page.locator("[name=rate]").fill("30")
    web.click("load", "50")
    web.click("k", "2")
    expect(page.locator("[name=writeQuorum]")).to_have_attribute("placeholder", "now 2")
    expect(page.locator("[name=rate]")).to_have_value("30")


def test_new_test_shows_users_and_start_and_a_closed_loop_can_edit_its_users(web, new_page):
    page = new_page(str(web.base_url), viewport=LAPTOP)
    page.get_by_role("button", name="Stop").click()
    page.get_by_role("button", name="New").click()
    expect(page.locator("[name=userCount]")).to_be_in_viewport(ratio=1)
    expect(page.get_by_role("button", name="Start")).to_be_in_viewport(ratio=1)
    page.locator("[name=rate]").fill("fast")
    page.get_by_role("button", name="Start").click()
    expect(page.get_by_text("--rate must be a number")).to_be_in_viewport(ratio=1)
    page.locator("[name=rate]").fill("0")
    page.get_by_role("button", name="Start").click()
    web.until(lambda state: state["chosen"]["load"] == "1 client")
    assert open_edit(page) == ["userCount", "spawnRate", "writeQuorum"]


def assert_form_outlasts_polls(page):
    for route in ("stats/requests", "running-load") * 2:
        with page.expect_response(f"**/{route}"):
            pass
    assert page.get_by_role("button", name="Update").is_visible()


@pytest.mark.parametrize("route", ["stats/requests", "running-load"])
def test_late_response_from_before_a_start_does_not_close_edit(web, new_page, route):
    pages = BothPages(page := new_page(str(web.base_url), viewport=LAPTOP))
    held = []

    def hold_first_of_a_stopped_load(request):
        response = request.fetch()
        if not held and '"stopped"' in response.text():
            held.append((request, response))
            page.evaluate("window.isHeld = true")
        else:
            request.fulfill(response=response)

    page.route(f"**/{route}", hold_first_of_a_stopped_load)
    pages.button("Stop").click()
    page.wait_for_function("window.isHeld")
    pages.open_form("New")
    pages.submit()
    open_edit(page)
    ((request, response),) = held
    request.fulfill(response=response)
    assert_form_outlasts_polls(page)
    page.unroute_all(behavior="wait")


def test_edit_stays_open_while_the_locustfile_prepares_its_test(new_page, tmp_path):
    """Until then, Locust's statistics report the state from before the start."""
    (locustfile := tmp_path / "locustfile.py").write_text(ENDLESS_START)
    tool = Tool(tmp_path)
    with playing(tool, "--followers", "1", "-f", locustfile) as web:
        page = new_page(str(web.base_url), viewport=LAPTOP)
        BothPages(page).submit()
        open_edit(page)
        assert_form_outlasts_polls(page)
    tool.assert_nothing_left()


def test_edit_stays_open_while_users_restart_for_a_new_leader(new_page, tmp_path):
    (locustfile := tmp_path / "locustfile.py").write_text(HELD_STOP)
    tool = Tool(tmp_path)
    with playing(tool, "--followers", "2", "-f", locustfile) as web:
        pages = BothPages(page := new_page(str(web.base_url), viewport=LAPTOP))
        pages.submit()
        open_edit(page)
        web.click("lead", "follower1")
        try:
            expect(pages.header("Status")).to_have_text("paused")
        finally:
            (tmp_path / "may-stop").touch()
        expect(pages.header("Status")).to_have_text("running")
        assert_form_outlasts_polls(page)
    tool.assert_nothing_left()


def test_status_recovers_from_a_request_that_is_never_answered(web, new_page):
    pages = BothPages(page := new_page(str(web.base_url), viewport=LAPTOP))
    expect(pages.header("Status")).to_have_text("running")
    page.route("**/running-load", lambda _: page.evaluate("window.isHeld = true"), times=1)
    page.wait_for_function("window.isHeld")
    web.click("load", "0")
    expect(pages.header("Status")).to_have_text("stopped")


@pytest.mark.parametrize("system", ["light", "dark"])
def test_cluster_tab_follows_locusts_theme(web, new_page, system):
    backgrounds = {"light": "rgb(255, 255, 255)", "dark": "rgb(22, 22, 22)"}
    page = new_page(str(web.base_url), color_scheme=system)
    page.get_by_role("tab", name="Cluster").click()
    body = page.frame_locator("iframe").locator("body")
    expect(body).to_have_css("background-color", backgrounds.pop(system))
    page.locator("header .MuiIconButton-root:visible").click()
    (other,) = backgrounds.values()
    expect(body).to_have_css("background-color", other)
    page.reload()
    page.get_by_role("tab", name="Cluster").click()
    expect(body).to_have_css("background-color", other)


def test_labels_of_k_survive_later_events(web, new_page):
    page = new_page(web.page, viewport=LAPTOP)
    clicks = [("Write quorum k", "3"), *[("Writes/s", rate) for rate in ("10", "50") * 8]]
    for group, text in clicks:
        expect(press(page, group, text)).to_have_attribute("aria-pressed", "true")
    expect(page.locator("#times svg").get_by_text("k=3").last).to_be_visible()
    expect(page.locator("#times svg").get_by_text("writes/s")).to_have_count(0)
    expect(page.locator("#outcomes svg").get_by_text("50 writes/s").first).to_be_visible()


@contextmanager
def proxy_with_prefix(web):
    """Serves the web UI's GET routes below /lab/, and yields that address."""

    class Forward(BaseHTTPRequestHandler):
        def do_GET(self):
            if not self.path.startswith("/lab/"):
                self.send_error(404)
                return
            answer = web.get(self.path.removeprefix("/lab"))
            self.send_response(answer.status_code)
            for name in ("Content-Type", "Location", "May-Act"):
                if name in answer.headers:
                    self.send_header(name, answer.headers[name])
            self.end_headers()
            self.wfile.write(answer.content)

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Forward) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/lab/"
        finally:
            server.shutdown()


def test_links_keep_the_prefix_of_a_reverse_proxy(web, new_page):
    with proxy_with_prefix(web) as url:
        page = new_page(f"{url}cluster")
        expect(page).to_have_url(f"{url}cluster/")
        page.get_by_text("Open Locust").click()
        expect(page).to_have_url(url)
        page.get_by_role("tab", name="Cluster").click()
        expect(page.frame_locator("iframe").locator("h1")).to_contain_text("1 of 3 followers")
        page.close()
