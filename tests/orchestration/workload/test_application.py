"""The processes behind --app. These tests also run on Windows."""

import json
import os
import re
import shlex
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest

from orchestration.config.application import listening_address
from orchestration.config.target import refuse_passwords
from orchestration.errors import UsageError
from orchestration.system import keeper
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from orchestration.system.user_command import KEPT_BYTES
from orchestration.workload import application
from orchestration.workload.application import ApplicationError, running_application
from orchestration.workload.connection_check import how_to_pass_database

PASSWORD = "p@ss/of-the-test"
DATABASE_URL = f"postgresql://owner@{HOST}:1/shop"
SERVER = """
import http.server, json, os, pathlib, signal, socketserver, sys
signal.signal(signal.SIGTERM, signal.SIG_IGN)
pathlib.Path("pid").write_text(str(os.getpid()))
pathlib.Path("variables").write_text(json.dumps(dict(os.environ)))
statuses = [503, 404]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(statuses.pop(0))
socketserver.TCPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
DAEMON = f"""
import subprocess, sys
subprocess.Popen(
    [sys.executable, "-c", {SERVER!r}, sys.argv[1]],
    start_new_session=True,
    env={{}} if sys.platform == "linux" else None,
)
"""
KEEPER_ON_MACOS = """
import sys, psutil
from orchestration.system import keeper
psutil.LINUX, sys.platform = False, "darwin"
psutil.Process.environ = lambda process: {}
sys.exit(keeper.keep(sys.argv[1]))
"""
needs_sessions = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no POSIX sessions")
SERVERS = pytest.mark.parametrize("source", [SERVER, DAEMON], ids=["foreground", "daemon"])


@pytest.fixture
def options(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (port,) = free_ports(1)
    return {
        "command": f'"{sys.executable}" app.py {port}',
        "host": f"http://{HOST}:{port}",
        "database_url": DATABASE_URL,
        "password": PASSWORD,
    }


def start(source, options, **more):
    Path("app.py").write_text(source)
    return running_application(**options, log_path=Path("app.log"), **more)


def server():
    return psutil.Process(int(Path("pid").read_text("utf-8")))


def is_gone():
    with suppress(psutil.NoSuchProcess):
        return server().status() == psutil.STATUS_ZOMBIE
    return True


def test_the_application_gets_our_database_and_no_inherited_one(options, monkeypatch):
    for name in ("DATABASE_URL", "PGHOST"):
        monkeypatch.setenv(name, "inherited")
    with start(SERVER, options):
        variables = json.loads(Path("variables").read_text("utf-8"))
    assert "inherited" not in variables.values()
    assert variables["DATABASE_URL"] == f"postgresql://owner:p%40ss%2Fof-the-test@{HOST}:1/shop"
    parts = [variables[f"DATABASE_{part}"] for part in ("HOST", "PORT", "USER", "PASSWORD", "NAME")]
    assert parts == [HOST, "1", "owner", PASSWORD, "shop"]
    assert "code 404" in Path("app.log").read_text("utf-8"), "status 503 does not count as ready"


@SERVERS
def test_an_interrupt_leaves_no_process(options, source):
    with suppress(KeyboardInterrupt), start(source, options) as application:
        assert application.exit_code is None
        assert not is_gone()
        raise KeyboardInterrupt
    assert is_gone()


@needs_sessions
@pytest.mark.parametrize("ending", ["; true", "&"], ids=["child", "orphan"])
def test_a_server_with_unreadable_variables_is_stopped(options, monkeypatch, tmp_path, ending):
    """Imitates macOS, which hides them once a process has set its title, as npm does."""
    Path("keeper_on_macos.py").write_text(KEEPER_ON_MACOS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(keeper, "__name__", "keeper_on_macos")
    options["command"] += ending
    try:
        with start(SERVER, options) as application:
            assert application.exit_code is None
        assert is_gone()
    finally:
        wait_until(Path("variables").exists, "the application has not started")
        if not is_gone():
            server().kill()


@needs_sessions
def test_the_kernel_is_not_part_of_the_application():
    """On macOS it is process 0, and the ancestor of all others."""
    check = "from orchestration.system import keeper; assert not keeper._is_in_our_session(0)"
    subprocess.run([sys.executable, "-c", check], check=True, start_new_session=True)


def test_no_process_is_left_if_the_tool_is_killed(options):
    Path("app.py").write_text(DAEMON)
    tool = f"""
import os, pathlib
from orchestration.workload.application import running_application
with running_application(**{options!r}, log_path=pathlib.Path("app.log")):
    os._exit(0)
"""
    subprocess.run([sys.executable, "-c", tool], check=True)
    wait_until(is_gone, "the application still runs")


@SERVERS
def test_an_exit_is_noticed(options, source):
    with start(source, options) as application:
        server().kill()
        wait_until(lambda: application.exit_code is not None, "the exit was not noticed")


def test_a_failed_start_shows_the_last_lines_without_secrets(options, monkeypatch):
    monkeypatch.setenv("MAIL_API_KEY", "key-of-the-test")
    source = """
import os
print("noise\\n" * 500_000)
print("no table", *map(os.getenv, ["DATABASE_URL", "DATABASE_PASSWORD", "MAIL_API_KEY"]))
raise SystemExit(3)
"""
    with pytest.raises(ApplicationError, match="with code 3") as error, start(source, options):
        pass
    for text in (str(error.value), Path("app.log").read_text("utf-8")):
        assert text.rstrip().endswith(f"no table postgresql://owner:***@{HOST}:1/shop *** ***")
    assert KEPT_BYTES / 2 < Path("app.log").stat().st_size <= KEPT_BYTES


def test_passwords_in_urls_are_masked_whatever_their_characters(options):
    logins = ["app:hun,ter", "app:hun'ter", "app:hun/ter", "app@server:hunter"]
    harmless = "http://shop:80/@ann http://shop:80,ann@shop http://[::1]:80/@ann"
    text = " ".join([*(f"amqp://{login}@queue" for login in logins), harmless])
    with pytest.raises(ApplicationError), start(f"raise SystemExit({text!r})", options):
        pass
    masked = "amqp://app:***@queue " * 3 + "amqp://app@server:***@queue"
    assert f"{masked} {harmless}" in Path("app.log").read_text("utf-8")


def test_an_application_that_never_listens_is_an_error(options):
    sleeper = start("import time; time.sleep(3600)", options, timeout_s=0.5)
    with pytest.raises(ApplicationError, match=r"within 0\.5 s: nothing listens"), sleeper:
        pass


def test_a_slow_start_names_the_port_that_the_application_has_opened(options, monkeypatch):
    """The application opens the right port only after the note."""
    source = SERVER.replace(
        "socketserver.TCPServer(",
        """import time
other = socketserver.TCPServer(("127.0.0.1", 0), Handler)
pathlib.Path("port").write_text(str(other.server_address[1]))
while not pathlib.Path("note").exists(): time.sleep(0.01)
socketserver.TCPServer(""",
    )

    def why_not_ready(host):
        if Path("port").exists():
            monkeypatch.setattr(application, "SLOW_START_S", 0)
        return original(host)

    original = application._why_not_ready
    monkeypatch.setattr(application, "_why_not_ready", why_not_ready)
    monkeypatch.setattr(application, "SLOW_START_S", 3_600)
    monkeypatch.setattr(application, "print_note", Path("note").write_text)
    with start(source, options):
        note = Path("note").read_text()
    assert "nothing listens there." in note
    if sys.platform == "linux":  # Wine does not list a process's sockets
        assert f"It listens on port {Path('port').read_text()}." in note


@pytest.fixture
def impatient(monkeypatch):
    if sys.platform != "linux":
        pytest.skip("Wine does not list a process's sockets")
    for name in ("IDLE_ELSEWHERE_S", "IDLE_WITH_ERROR_S"):
        monkeypatch.setattr(application, name, 0.3)
    monkeypatch.setattr(application, "DIAGNOSE_EVERY_S", 0)


def answering(status):
    return SERVER.replace("self.send_error(statuses.pop(0))", f"self.send_error({status})").replace(
        "    def do_GET", "    log_error = lambda *_: None\n    def do_GET"
    )


@pytest.mark.usefixtures("impatient")
def test_an_idle_server_on_another_port_is_named_at_once(options):
    (port,) = free_ports(1)
    options["command"] = f'"{sys.executable}" app.py {port}'
    cause = f"responds at http://{HOST}:{port}, but nothing listens at {options['host']}"
    with pytest.raises(ApplicationError, match=cause), start(answering(404), options):
        pass


@pytest.mark.usefixtures("impatient")
def test_an_idle_server_with_an_error_is_named_at_once(options):
    cause = "with status 503, and has shown no sign of a start"
    with pytest.raises(ApplicationError, match=cause), start(answering(503), options):
        pass


def test_a_server_without_tls_is_named_at_once(options):
    options["host"] = options["host"].replace("http", "https")
    with pytest.raises(ApplicationError, match="without TLS"), start(answering(404), options):
        pass


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(
    "rest",
    ["& sleep 600", "{port}"],
    ids=["another-step", "told-the-port"],
)
def test_a_start_in_progress_gets_the_whole_time_beside_another_server(options, rest):
    (port,) = free_ports(1)
    rest = rest.format(port=listening_address(options["host"])[1])
    options["command"] = f'"{sys.executable}" app.py {port} {rest}'
    slow = start(answering(404), options, timeout_s=1.5)
    with pytest.raises(ApplicationError, match=r"not ready at \S+ within 1\.5 s"), slow:
        pass


@pytest.mark.usefixtures("impatient")
def test_a_slow_server_is_not_idle_because_its_child_listens(options):
    (port,) = free_ports(1)
    options["command"] = f'"{sys.executable}" app.py {port} & exec sleep 600'
    slow = start(answering(404), options, timeout_s=3)
    with pytest.raises(ApplicationError, match=r"not ready at \S+ within 3 s"), slow:
        pass


def test_a_start_survives_that_windows_fails_to_list_its_ports(options, monkeypatch):
    process = Mock()
    process.net_connections.side_effect = RuntimeError("GetExtendedTcpTable failed")
    process.cpu_times.return_value = (0.0, 0.0)  # a start of over a second is watched for idleness
    monkeypatch.setattr(application, "SLOW_START_S", 0)
    monkeypatch.setattr(application, "print_note", Path("note").write_text)
    monkeypatch.setattr(application.RunningApplication, "members", lambda _: [process])
    wait = "import pathlib, time\nwhile not pathlib.Path('note').exists(): time.sleep(0.01)\n"
    with start(wait + SERVER, options):
        assert process.net_connections.called


def test_nothing_is_started_if_the_address_is_in_use(options):
    with (
        socket.create_server(listening_address(options["host"])),
        pytest.raises(ApplicationError, match="already answers"),
        start(SERVER, options),
    ):
        pass
    assert not Path("app.log").exists()


@pytest.mark.parametrize("host", ["", HOST, f"http://{HOST}:port", f"grpc://{HOST}"])
def test_the_host_needs_a_port(host):
    with pytest.raises(UsageError, match="--app requires --host"):
        listening_address(host)


@pytest.mark.parametrize(
    "command",
    [
        "DB_PASSWORD={} serve",
        'serve --db-password="{}"',
        'set "DB_PASSWORD={}" && serve',
        "DB=postgres://$DATABASE_USER:{}@$DATABASE_HOST:$DATABASE_PORT/shop ADMIN=me@shop serve",
    ],
)
def test_a_command_may_refer_to_a_password_but_not_contain_it(command):
    for reference in ("$DATABASE_PASSWORD", "${DATABASE_PASSWORD}", "%DATABASE_PASSWORD%"):
        refuse_passwords(["--app", command.format(reference)])
    with pytest.raises(UsageError, match="--app contains a password"):
        refuse_passwords(["--app", command.format("hunter2")])


def test_the_advice_on_passing_a_variable_works_in_this_shell(options, monkeypatch):
    """Runs it with sh, or with cmd.exe on Windows and under Wine."""
    monkeypatch.setenv("DATABASE_URL", "inherited")
    options["password"] = "0123abcd"  # like a real one; Wine expands a % in a value again
    advice = how_to_pass_database()
    with pytest.raises(UsageError) as refusal:
        refuse_passwords(["--app", "DB_PASSWORD=hunter2 serve"])
    advice += str(refusal.value)
    (port,) = free_ports(1)
    command = f'"{sys.executable}" app.py {port}'
    if sys.platform == "win32":
        lines = [*re.findall(r"`(set .*?)` in a batch file", advice), "%*"]
        Path("serve.bat").write_text("\n".join(lines))
        command = f"serve.bat {command}"
    else:
        for example in re.findall(r"--app ('.*?')", advice):
            command = shlex.split(example)[0].replace("COMMAND", command)
    refuse_passwords(["--app", command])
    with start(SERVER, options | {"command": command, "host": f"http://{HOST}:{port}"}):
        variables = json.loads(Path("variables").read_text("utf-8"))
    assert variables["MY_DATABASE"] == variables["DATABASE_URL"] != "inherited"
    assert variables["DB_PASSWORD"] == options["password"]
