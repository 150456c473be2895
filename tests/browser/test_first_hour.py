"""What someone who knows FastAPI and Locust tries first, by habit and without the manual."""

import contextlib
import json
import re
import subprocess
import sys

import httpx
import psutil
import pytest
from playwright.sync_api import expect

from orchestration.system.network import free_ports
from tests.cluster.nodes import (
    ROOT,
    START_TIMEOUT_S,
    build_cluster,
    clean_environment,
    http_client,
    wait_until,
)

TOKEN = "a-token-for-swagger"
RECIPE = {"ROLE": "leader", "NODE_ID": "leader-local", "WRITE_QUORUM": "1"}


# --- the store under uvicorn ------------------------------------------------------------------


@contextlib.contextmanager
def uvicorn_with_reload(variables, terminal):
    """Runs `uvicorn kv_app.main:app --reload` with its output in a file; yields a client."""
    [port] = free_ports(1)
    command = [sys.executable, "-m", "uvicorn", "kv_app.main:app", "--reload", f"--port={port}"]
    # It watches an empty folder, so that an edit in the checkout cannot restart the node.
    command.append(f"--reload-dir={terminal.parent}")
    environment = clean_environment(**variables)
    with terminal.open("wb") as output, http_client(timeout_s=20) as client:
        client.base_url = f"http://127.0.0.1:{port}"
        reloader = psutil.Popen(
            command, cwd=ROOT, env=environment, stdout=output, stderr=subprocess.STDOUT
        )

        def is_up():
            assert reloader.poll() is None, terminal.read_text(encoding="utf-8")
            with contextlib.suppress(httpx.TransportError):
                return client.get("/health").is_success
            return False

        try:
            wait_until(is_up, "uvicorn responds", START_TIMEOUT_S)
            yield client
        finally:
            kill_tree(reloader)


def kill_tree(parent):
    with contextlib.suppress(psutil.NoSuchProcess):
        for process in [parent, *parent.children(recursive=True)]:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
    parent.wait()


@pytest.mark.parametrize(
    "variables",
    [
        pytest.param({**RECIPE, "FOLLOWER_URLS": ""}, id="empty FOLLOWER_URLS"),
        pytest.param(RECIPE, id="unset FOLLOWER_URLS, as in PowerShell"),
        pytest.param({}, id="no variables"),
    ],
)
def test_uvicorn_runs_a_single_node_that_warns_once_and_stores_a_key(variables, tmp_path):
    terminal = tmp_path / "terminal.txt"
    with uvicorn_with_reload(variables, terminal) as client:
        assert client.put("/kv/greeting", json={"value": "hello"}).status_code == 200
        assert client.get("/kv/greeting").json()["value"] == "hello"
        assert client.get("/admin/quorum").json() == {"write_quorum": 0, "followers": 0}
        assert client.get("/admin/replica-status").json()["leader"] == {"greeting": "hello"}
        as_curl = {"Content-Type": "application/x-www-form-urlencoded"}
        response = client.post("/admin/quorum", content='{"write_quorum": 0}', headers=as_curl)
        assert response.status_code == 200
    lines = terminal.read_text(encoding="utf-8").splitlines()
    [warning] = [line for line in lines if "WARNING kv_app" in line and "ulimit" not in line]
    assert "single node with k=0" in warning
    assert "FOLLOWER_URLS" in warning


# --- Swagger UI -------------------------------------------------------------------------------


@pytest.fixture
def start_cluster(xprocess):
    """Starts a leader with two followers and k=1: ``start_cluster(NAME=…)``."""
    with contextlib.ExitStack() as stack:

        def start(**settings):
            cluster = build_cluster(xprocess, 2, 1, **settings)
            stack.callback(cluster.stop)
            if "CLUSTER_TOKEN" in settings:
                cluster.client.headers["Authorization"] = f"Bearer {settings['CLUSTER_TOKEN']}"
            cluster.wait_connected()
            return cluster

        yield start


@pytest.fixture
def open_offline(new_page):
    """Opens a path of a node. A request to another origin is aborted, and fails the test."""
    foreign_urls, blocked = [], []

    def note_if_blocked(message):
        # What the page's policy blocks never becomes a request. ReDoc does without its logo.
        if "Content Security Policy" in message.text and "redoc/logo-mini.svg" not in message.text:
            blocked.append(message.text)

    def open_page(origin, path):
        def allow_only_the_node(route):
            if route.request.url.startswith(f"{origin}/"):
                route.continue_()
            else:
                foreign_urls.append(route.request.url)
                route.abort()

        page = new_page("about:blank")
        page.context.route("**/*", allow_only_the_node)
        page.on("console", note_if_blocked)
        page.goto(origin + path)
        return page

    yield open_page
    assert not foreign_urls
    assert not blocked


def try_out(page, method, path):
    """Expands an operation and clicks "Try it out"; returns its part of the page."""
    operation = page.locator(f'.opblock-{method.lower()}:has([data-path="{path}"])')
    operation.locator(".opblock-summary-control").click()
    operation.get_by_role("button", name="Try it out").click()
    return operation


def execute(operation, body=None):
    """Clicks "Execute", after typing a body if given; returns the status that the page shows."""
    if body is not None:
        operation.locator("textarea").fill(json.dumps(body))
    clear = operation.get_by_role("button", name="Clear")
    status = operation.locator(".live-responses-table tbody .response-col_status")
    if clear.is_visible():
        clear.click()
        expect(status).to_be_hidden()
    operation.get_by_role("button", name="Execute").click()
    return int(status.inner_text().split()[0])


def quorum_of(cluster):
    return cluster.client.get(f"{cluster.leader.url}/admin/quorum").json()["write_quorum"]


def test_swagger_ui_writes_a_key_and_changes_k(start_cluster, open_offline):
    cluster = start_cluster()
    page = open_offline(cluster.leader.url, "/")
    expect(page).to_have_url(re.compile("/docs$"))
    expect(page.locator(".opblock-summary").first).to_contain_text("PUT/kv/{key}")
    expect(page.get_by_role("button", name="Authorize")).to_have_count(0)

    assert execute(try_out(page, "PUT", "/kv/{key}")) == 200
    assert cluster.get("greeting").json()["value"] == "hello"

    assert execute(try_out(page, "POST", "/admin/quorum"), {"write_quorum": 2}) == 200
    assert quorum_of(cluster) == 2


def test_swagger_ui_changes_k_only_after_authorize(start_cluster, open_offline):
    cluster = start_cluster(CLUSTER_TOKEN=TOKEN)
    page = open_offline(cluster.leader.url, "/")
    set_quorum = try_out(page, "POST", "/admin/quorum")
    assert execute(set_quorum, {"write_quorum": 2}) == 401
    assert quorum_of(cluster) == 1

    page.get_by_role("button", name="Authorize", exact=True).click()
    dialog = page.locator(".modal-ux")
    dialog.get_by_role("textbox").fill(TOKEN)
    dialog.locator("button.authorize").click()
    dialog.locator("button.btn-done").click()

    assert execute(set_quorum) == 200
    assert quorum_of(cluster) == 2
    assert execute(try_out(page, "PUT", "/kv/{key}")) == 200
    assert cluster.get("greeting").json()["value"] == "hello"


def test_every_form_works_as_swagger_ui_fills_it_in(start_cluster, open_offline):
    cluster = start_cluster()
    paths = cluster.client.get(f"{cluster.leader.url}/openapi.json").json()["paths"]
    page = open_offline(cluster.leader.url, "/docs")
    refused = {}
    for path, operations in paths.items():
        for method, described in operations.items():
            if not {"parameters", "requestBody"} & described.keys():
                continue
            operation = try_out(page, method, path)
            if (status := execute(operation)) != 200:
                refused[path] = status
            operation.locator(".opblock-summary-control").click()
    assert refused == {"/admin/disk": 400}  # these nodes have no DATA_DIR


def test_redoc_shows_the_api(start_cluster, open_offline):
    page = open_offline(start_cluster().leader.url, "/redoc")
    expect(page.get_by_text("Writes a value, and responds once")).to_be_visible()
