"""An application gets only GET and HEAD requests, and perhaps one login, until it has connected."""

import shutil
import socket
import sys
from pathlib import Path
from unittest.mock import MagicMock, Mock

import psutil
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest, CustomWorkload
from orchestration.system.network import HOST, free_ports
from orchestration.workload import connection_check as rules
from orchestration.workload.application import ApplicationError, running_application
from orchestration.workload.connection_check import ConnectionCheck
from orchestration.workload.idle_server import side_processes
from orchestration.workload.preparation import read_locustfile
from tests.certificates import temporary_certificates

DATABASE_URL = f"postgresql://owner@{HOST}:1/shop"
# It logs the first line of each request, in any protocol. "Connecting" adds a line to a file.
APPLICATION = """
import os, socketserver, ssl, sys
port, *causes = sys.argv[1:]
def log(name, text):
    with open(name, "a") as file:
        print(text, file=file)
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        if not (words := self.rfile.readline().decode().split()):
            return
        log("requests", " ".join(words[:2]))
        size = 0
        while line := self.rfile.readline().strip().lower():
            if line.startswith(b"content-length:"):
                size = int(line.split()[1])
        self.rfile.read(size)
        if words[1] in causes:
            log("connections", "")
        self.wfile.write(b"HTTP/1.1 200 OK\\r\\nConnection: close\\r\\n\\r\\n")
if "migration" in causes:
    log("connections", "")
server = socketserver.ThreadingTCPServer(("127.0.0.1", int(port)), Handler)
if os.path.exists("server.pem"):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("server.pem")
    server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
EVERY_CLIENT = """
import asyncio, os, socket, subprocess, sys, urllib.request
from contextlib import suppress
import httpx, requests
from locust import FastHttpUser, HttpUser, User, between, events, task

URL, ADDRESS = "{url}", ("127.0.0.1", {port})
OTHER_PROGRAM = [sys.executable, "-c", f"import httpx; httpx.put('{{URL}}/program')"]

def send_raw(data):
    with socket.create_connection(ADDRESS) as connection:
        connection.sendall(data)

async def send_later():
    async with httpx.AsyncClient() as client:
        await client.put(f"{{URL}}/asyncio")

def write_in_every_way(**_):
    for write in (
        lambda: requests.post(f"{{URL}}/requests"),
        lambda: httpx.patch(f"{{URL}}/httpx"),
        lambda: urllib.request.urlopen(f"{{URL}}/urllib", data=b"x"),
        lambda: asyncio.run(send_later()),
        lambda: subprocess.run(OTHER_PROGRAM),
        lambda: send_raw(b"ERASE all\\r\\n\\r\\n"),
        lambda: send_raw(b"GET /socket HTTP/1.1\\r\\nUpgrade: websocket\\r\\n\\r\\n"),
    ):
        with suppress(Exception):
            write()

write_in_every_way()
events.init.add_listener(write_in_every_way)
events.test_start.add_listener(write_in_every_way)
events.test_stop.add_listener(write_in_every_way)

class Visitor(User):
    abstract = True
    wait_time = between(60, 61)

    def on_start(self):
        self.client.post("/notes/delete-all", data="confirm=1")
        self.client.post("/admin/auth/group/add/")
        self.client.post("/auth/register", json={{"password": "x"}})
        self.client.post("/enter", data={{"user[password]": "x"}})
        self.client.post("/login")
        self.client.delete("/notes")

    def on_stop(self):
        self.client.post("/leave")

    @task
    def work(self):
        self.client.post("/notes")
        self.client.head(f"/{{type(self).__name__}}")

class Plain(HttpUser, Visitor):
    pass

class Fast(FastHttpUser, Visitor):
    pass
"""
LOGS_IN = """
from locust import HttpUser, task

class Visitor(HttpUser):
    def on_start(self):
        self.client.verify = False
        self.client.post("/enter", json={"password": "x"}).raise_for_status()

    @task(1000)
    def write(self):
        self.client.post("/notes")

    @task
    def read(self):
        self.client.get("/rare")
"""
AT_DJANGO = LOGS_IN.replace('"/enter", json={"password": "x"}', '"/admin/login/"')
AT_REGISTRY = LOGS_IN.replace("/enter", "/registry/login")
SHARES_A_LOGIN = """
import requests
from locust import HttpUser, events, task

@events.test_start.add_listener
def log_in(environment, **_):
    requests.post(f"{environment.host}/api/access-token")

class Visitor(HttpUser):
    @task
    def write(self):
        self.client.post("/notes")
"""


class Database:
    """The connection of ``--init`` has ended, and one of ours is open."""

    def total_connections(self):
        return 2 + len(Path("connections").read_text().splitlines())

    def client_ids(self):
        return {1}


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Starts the application, which connects for each of the causes, and waits for that."""
    monkeypatch.chdir(tmp_path)
    Path("app.py").write_text(APPLICATION)
    Path("connections").touch()

    def run(source, *causes, scheme="http", beside=""):
        (port,) = free_ports(1)
        url = f"{scheme}://{HOST}:{port}"
        if source is EVERY_CLIENT:
            source = source.format(url=url, port=port)
        (path := tmp_path / "users.py").write_text(source)
        connection_check = ConnectionCheck(Database(), DATABASE_URL)
        with running_application(
            f'{beside}"{sys.executable}" app.py {port} {" ".join(causes)}',
            host=url,
            database_url=DATABASE_URL,
            password="password-of-the-test",
            log_path=tmp_path / "app.log",
        ) as application:
            workload = CustomWorkload(kind="locust", path=str(path), host=url)
            connection_check.await_connection(application, workload)

    return run


def received():
    return [line for line in Path("requests").read_text().splitlines() if line != "GET /"]


def writes():
    return [line for line in received() if not line.startswith(("GET", "HEAD"))]


def test_no_client_writes_to_an_application_that_has_not_connected(check):
    with pytest.raises(ApplicationError, match=r"withheld POST /requests(?s:.*)without a login"):
        check(EVERY_CLIENT)
    assert set(received()) == {"HEAD /Plain", "HEAD /Fast"}


def test_a_migration_permits_one_login_and_nothing_else(check):
    with pytest.raises(ApplicationError, match=r"Only its startup .* one login \(POST /enter\)"):
        check(EVERY_CLIENT, "migration")
    assert writes() == ["POST /enter"]


@pytest.mark.parametrize(
    ("source", "causes", "sent"),
    [
        (LOGS_IN, ["migration", "/enter"], ["POST /enter"]),
        (AT_DJANGO, ["migration", "/admin/login/"], ["POST /admin/login/"]),
        (AT_REGISTRY, ["migration", "/registry/login"], ["POST /registry/login"]),
        (LOGS_IN, ["/rare"], []),
        (SHARES_A_LOGIN, ["migration", "/api/access-token"], ["POST /api/access-token"]),
        ("raise SystemExit(3)", ["/"], []),
    ],
    ids=[
        "login",
        "login-path",
        "registry",
        "rare-read-without-login",
        "shared-login",
        "no-need-for-users",
    ],
)
def test_an_application_may_connect_only_when_a_request_needs_it(check, source, causes, sent):
    check(source, *causes)
    assert writes() == sent


def test_a_client_in_native_code_does_not_run(check, tmp_path):
    (tmp_path / "grpc.py").write_text("open('imported', 'w')")
    with pytest.raises(ApplicationError, match="the requests of grpc"):
        check(f"import grpc\n{LOGS_IN}", "/rare")
    assert not Path("imported").exists()


def test_the_first_import_cannot_reach_an_instance_that_already_runs(tmp_path):
    with socket.create_server((HOST, 0)) as instance:
        url = f"http://{HOST}:{instance.getsockname()[1]}"
        seeding = f"import requests\ntry: requests.post({url!r}, timeout=1)\nexcept OSError: pass"
        (path := tmp_path / "users.py").write_text(seeding + LOGS_IN)
        read_locustfile(path, CustomRequest(host=url, app="serve"), ClusterRequest())
        instance.setblocking(False)  # noqa: FBT003 - it takes no keywords
        with pytest.raises(BlockingIOError):
            instance.accept()


def test_requests_with_tls_are_guarded_too(check):
    with temporary_certificates() as certificates:
        shutil.copy(certificates.server.combined, "server.pem")
    check(LOGS_IN, "/rare", scheme="https")
    assert set(received()) == {"GET /rare"}


def test_a_request_that_was_not_taken_for_a_login_is_explained(check):
    with pytest.raises(ApplicationError, match=r"If POST /enter is the login, .* password field"):
        check(LOGS_IN.replace('"password"', '"pin"'), "migration", "/enter")
    assert writes() == []


def test_a_program_that_runs_on_import_gets_its_own_remedy(check):
    on_import = "import subprocess, sys\nsubprocess.run([sys.executable, '-V'])"
    with pytest.raises(ApplicationError, match="catch the exception") as failure:
        check(on_import + LOGS_IN, "/rare")
    assert "add a task" not in str(failure.value)


needs_sh = pytest.mark.skipif(sys.platform != "linux", reason="It needs sh, and lists of sockets")
# It begins only after the check has, which the first request of a user shows.
LATE_STEP = "(until grep -qs rare requests; do sleep 0.05; done; echo >> connections) & exec "


@needs_sh
def test_a_migration_beside_the_server_is_not_the_running_application(check, monkeypatch):
    monkeypatch.setattr(rules, "SIDE_STEP_S", 0)
    with pytest.raises(ApplicationError, match="did not connect"):
        check(LOGS_IN, beside=LATE_STEP)


@needs_sh
@pytest.mark.parametrize(
    ("worker", "causes"),
    [("sleep 600", ["/"]), ("while :; do echo >> connections; sleep 0.1; done", [])],
    ids=["server-connects", "only-worker-connects"],
)
def test_a_worker_may_run_beside_the_server(check, monkeypatch, worker, causes):
    monkeypatch.setattr(rules, "SIDE_STEP_S", 0)
    monkeypatch.setattr(rules, "LONGEST_MIGRATION_S", 1)
    check("raise SystemExit(3)", *causes, beside=f"({worker}) & exec ")
    assert writes() == []


HOLDS_A_CONNECTION = """
import socket, sys, time
connection = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
print(file=open("connections", "a"), flush=True)
time.sleep(600)
"""


@needs_sh
def test_a_worker_that_has_connected_need_not_connect_again(check, monkeypatch):
    monkeypatch.setattr(rules, "SIDE_STEP_S", 0)
    monkeypatch.setattr(rules, "LONGEST_MIGRATION_S", 1)
    Path("worker.py").write_text(HOLDS_A_CONNECTION)
    with socket.create_server((HOST, 0)) as database:
        port = database.getsockname()[1]
        monkeypatch.setitem(globals(), "DATABASE_URL", f"postgresql://{HOST}:{port}/shop")
        wait = "until [ -s connections ]; do sleep 0.05; done"
        check("raise SystemExit(3)", beside=f'"{sys.executable}" worker.py {port} & {wait}; exec ')
    assert writes() == []


def test_a_worker_with_absolute_paths_is_part_of_its_server():
    """The cluster of Node.js starts its workers in this way, and they do not listen."""
    server, worker, migration = (MagicMock() for _ in range(3))
    listening = Mock(status=psutil.CONN_LISTEN, laddr=(HOST, 3000))
    server.net_connections.return_value = [listening]
    server.cmdline.return_value = ["node", "app.js"]
    worker.cmdline.return_value = ["/usr/bin/node", "/srv/shop/app.js"]
    migration.cmdline.return_value = ["node", "migrate.js"]
    assert side_processes([server, worker, migration]) == {migration}
