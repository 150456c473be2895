"""The locustfiles as a user runs them: by file, by folder, headless and in the web form."""

import os
import socket
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import httpx
import pytest

from orchestration.load.contract.results import read_trial
from orchestration.system.network import free_ports

LOCUSTFILES = Path(__file__).parents[3] / "locustfiles"
LIMIT_S = 20.0


def locust(*arguments, folder, variables=None):
    """Runs Locust to its end, in a folder that is not the project's."""
    return subprocess.run(
        [sys.executable, "-m", "locust", *arguments],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=folder,
        env={**os.environ, **(variables or {})},
    )


def test_folder_offers_every_scenario(tmp_path):
    """All files of the folder load together."""
    done = locust("-f", str(LOCUSTFILES), "--list", folder=tmp_path)
    assert {"Writes", "Mixed", "SeedWorkload", "Ycsb"} <= set(done.stdout.split())
    assert done.returncode == 0


# All operations and key choices of the six are in these.
MIX_OPERATIONS = {
    "ycsb-d": {"read", "write"},
    "ycsb-e": {"scan", "write"},
    "ycsb-f": {"read", "read_modify_write"},
}


@pytest.mark.parametrize("mix", MIX_OPERATIONS)
def test_ycsb_writes_its_records_and_sends_its_mix(mix, leader_url, tmp_path):
    """Every key is there before the load begins, and only the mix's operations are sent."""
    done = locust(
        *(
            "-f",
            str(LOCUSTFILES / "ycsb.py"),
            "--headless",
            "--host",
            leader_url,
            "--workload",
            mix,
        ),
        *("--rate", "200", "--warmup", "0", "--duration", "0.5", "--results-dir", "out"),
        *("--record-count", "300"),
        folder=tmp_path,
    )
    assert done.returncode == 0, done.stderr
    result = read_trial(tmp_path / "out", 1)
    assert {name for name, operation in result.operations.items() if operation.ok} == (
        MIX_OPERATIONS[mix]
    )
    assert sum(operation.ok for operation in result.operations.values()) == 100
    present = httpx.get(f"{leader_url}/dump").text
    assert all(f'"key-{number}"' in present for number in range(300))


def test_folder_runs_the_scenario_that_is_named(leader_url, tmp_path):
    """`locust -f locustfiles Writes` runs writes alone; all files register the options once."""
    done = locust(
        *("-f", str(LOCUSTFILES), "--headless", "--host", leader_url, "Writes"),
        *("--rate", "100", "--warmup", "0", "--duration", "0.5", "--results-dir", "out"),
        folder=tmp_path,
    )
    assert done.returncode == 0, done.stderr
    assert "Uncaught exception" not in done.stderr
    result = read_trial(tmp_path / "out", 1)
    assert {name: operation.ok for name, operation in result.operations.items()} == {"write": 50}


# On a busy machine, a time limit can expire before the first response.
QUIT_AFTER_A_READ = """
import gevent
from locust import events

@events.init.add_listener
def _(environment, **_):
    @events.request.add_listener
    def _(request_type, **_):
        if request_type == "GET":
            gevent.spawn(environment.runner.quit)
"""


def test_ordinary_locustfile_runs_in_plain_locust(leader_url, tmp_path):
    """Locust exits with 1 if a request has failed."""
    (tmp_path / "ending.py").write_text(QUIT_AFTER_A_READ)
    files = f"{LOCUSTFILES / 'http_user.py'},ending.py"
    done = locust("-f", files, "--headless", "--host", leader_url, folder=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "PUT" in done.stderr + done.stdout


def test_seed_workload_alone_needs_no_options(leader_url, tmp_path):
    """Its numbers come from the environment."""
    variables = {"TOTAL_WRITES": "30", "WRITE_CONCURRENCY": "3", "KEY_COUNT": "2"}
    done = locust(
        *("-f", str(LOCUSTFILES / "seed_workload.py"), "--headless"),
        *("--host", leader_url, "--results-dir", "out"),
        folder=tmp_path,
        variables=variables,
    )
    assert done.returncode == 0, done.stderr
    assert '"SeedWorkload": 3' in done.stderr
    assert read_trial(tmp_path / "out", 1).operations["write"].ok == 30


def test_seed_workload_refuses_a_bad_number_in_the_environment(tmp_path):
    """The environment is checked like the command line."""
    done = locust(
        *("-f", str(LOCUSTFILES / "seed_workload.py"), "--headless", "--host", "http://x"),
        folder=tmp_path,
        variables={"TOTAL_WRITES": "many"},
    )
    assert done.returncode == 2
    assert "--total-requests must be a whole number, not 'many'" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("processes", [[], ["--processes", "2"]], ids=["local", "workers"])
def test_users_without_a_rate_form_a_closed_loop(processes, leader_url, tmp_path):
    if processes:
        if sys.platform == "win32":
            pytest.skip("Locust cannot fork on Windows")
        port = str(free_ports(1)[0])
        processes = [
            *processes,
            "--master-bind-host=127.0.0.1",
            "--master-bind-port",
            port,
            "--master-port",
            port,
        ]
    done = locust(
        *("-f", str(LOCUSTFILES / "writes.py"), "--headless", "--host", leader_url, *processes),
        *("-u", "4", "-r", "4", "--warmup", "0", "--duration", "0.5", "--results-dir", "out"),
        folder=tmp_path,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("--users selects a closed loop") == 1
    assert "add no load" not in done.stderr
    assert read_trial(tmp_path / "out", 2 if processes else 1).offered > 50


# It prints the settings with which the load would start, and exits before anything is sent.
SETTINGS = """
import os
from locust import events
from orchestration.load.user import KvUser

class Mine(KvUser):
    {body}
    def next_request(self):
        return self.write()

@events.init.add_listener
def show(environment, **_):
    print(environment.host, environment.parsed_options.rate, flush=True)
    os._exit(0)
"""


def settings_of(folder, *options, body=""):
    (folder / "mine.py").write_text(SETTINGS.format(body=body))
    done = locust("-f", "mine.py", "--headless", *options, folder=folder)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.mark.parametrize(
    ("body", "options", "host"),
    [
        ("", [], "http://127.0.0.1:8000"),
        ("host = 'http://127.0.0.1:1'", [], "http://127.0.0.1:1"),
        ("host = 'http://127.0.0.1:1'", ["-H", "http://127.0.0.1:2"], "http://127.0.0.1:2"),
    ],
)
@pytest.mark.extended  # it starts Locust
def test_host_is_the_option_or_that_of_the_class_or_composes_leader(body, options, host, tmp_path):
    assert settings_of(tmp_path, *options, body=body) == [host, "100.0"]


@pytest.mark.parametrize(
    "arguments",
    [["checkout.py", "--engine", "postgres"], ["checkout.py"], ["writes.py", "--engine", "valkey"]],
)
@pytest.mark.extended  # it starts Locust
def test_other_databases_have_no_default_host(arguments, tmp_path):
    name, *options = arguments
    done = locust("-f", str(LOCUSTFILES / name), "--headless", *options, folder=tmp_path)
    assert done.returncode == 2
    assert "No host was specified" in done.stderr


@pytest.mark.extended  # it starts Locust
def test_users_without_a_rate_get_a_warning_that_names_the_option(tmp_path):
    (tmp_path / "mine.py").write_text(SETTINGS.format(body=""))
    done = locust("-f", "mine.py", "--headless", "-u", "10", "-L", "WARNING", folder=tmp_path)
    assert "without a rate limit" in done.stderr
    assert "For a fixed rate, pass --rate." in done.stderr


@pytest.mark.extended  # it starts Locust
def test_rate_counts_as_chosen_wherever_it_is_set(tmp_path):
    """Even if it equals the default."""
    assert settings_of(tmp_path, "-u", "5")[1] == "0.0"
    assert settings_of(tmp_path, "-u", "1")[1] == "100.0"  # the one user that a rate needs
    assert settings_of(tmp_path, "-u", "5", body="option_defaults = {'rate': '100'}")[1] == "100.0"
    (tmp_path / "locust.conf").write_text("rate = 100\n")
    assert settings_of(tmp_path, "-u", "5")[1] == "100.0"


def test_additional_users_add_no_load_and_cause_a_warning(leader_url, tmp_path):
    """In an open loop, only the rate determines the load."""
    done = locust(
        *("-f", str(LOCUSTFILES / "writes.py"), "--headless", "--host", leader_url),
        *("--users", "3", "--spawn-rate", "3", "--rate", "100", "--warmup", "0"),
        *("--duration", "0.5", "--results-dir", "out"),
        folder=tmp_path,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("Additional users add no load") == 1
    assert read_trial(tmp_path / "out", 1).offered == 50


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--record-count=many"], "--record-count must be a whole number, not 'many'"),
        (["--host=ftp://x"], "'ftp://x' is not a valid node URL"),
    ],
)
@pytest.mark.extended  # it starts Locust
def test_a_bad_option_is_rejected_with_a_message(tmp_path, arguments, message):
    """Nothing starts, no traceback, and the message names the option."""
    done = locust("-f", str(LOCUSTFILES / "writes.py"), "--headless", *arguments, folder=tmp_path)
    assert done.returncode == 2
    assert message in done.stderr
    assert "Traceback" not in done.stderr
    assert "All users spawned" not in done.stderr


@pytest.fixture(scope="module")
def web_url(leader_url, tmp_path_factory):
    """Locust's web UI on the folder, with results kept in `out`."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    url, folder = f"http://127.0.0.1:{port}", tmp_path_factory.mktemp("web")
    with (folder / "locust.log").open("wb") as log:
        process = subprocess.Popen(
            [
                *(sys.executable, "-m", "locust", "-f", str(LOCUSTFILES), "--host", leader_url),
                *("--web-host", "127.0.0.1", "--web-port", str(port)),
            ],
            stdout=log,
            stderr=log,
            stdin=subprocess.DEVNULL,
        )
    try:
        wait_for(lambda: _answers(url))
        yield url
    finally:
        process.terminate()
        process.wait(timeout=60)


def _answers(url):
    try:
        return httpx.get(url).is_success
    except httpx.TransportError:
        return False


def wait_for(condition):
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


FORM = {"user_count": "1", "spawn_rate": "1", "user_classes": "Writes", "warmup": "0"}


def start(web_url, **fields):
    answer: dict[str, object] = httpx.post(f"{web_url}/swarm", data=FORM | fields).json()
    return answer


def test_web_form_shows_the_options(web_url):
    """The parameters are fields of Locust's own form; where files go is not."""
    page = httpx.get(web_url).text
    for name in ("rate", "arrivals", "value_bytes", "write_quorum"):
        assert f'"{name}"' in page
    assert '"results_dir"' not in page


def test_web_form_of_a_folder_offers_its_scenarios(web_url):
    """One of them can be chosen."""
    assert '"show_userclass_picker": true' in httpx.get(web_url).text


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"rate": "-5"}, "--rate must be between"),
        ({"record_count": ""}, "--record-count must be a whole number"),
        ({"duration": "soon"}, "--duration must be a number"),
        ({"write_quorum": "3"}, "the number of followers, 0"),
        ({"host": "http://127.0.0.1:1"}, "Check that the leader is running"),
    ],
)
def test_web_form_rejects_a_bad_value_with_a_message(web_url, fields, message):
    """The form gets the message, and nothing starts."""
    answer = start(web_url, **fields)
    assert answer["success"] is False
    assert message in str(answer["message"])
    assert "(malformed)" not in str(answer["message"])
    assert httpx.get(f"{web_url}/stats/requests").json()["state"] == "ready"


def test_web_form_runs_a_plan_to_its_end_twice(web_url):
    """The test stops when the plan is done, the UI stays, and another run starts."""
    for writes in (50, 100):
        answer = start(web_url, rate=str(4 * writes), duration="0.25")
        assert answer["success"] is True
        wait_for(partial(_finished, web_url, writes))


def _finished(web_url, requests):
    """Whether the test has stopped by itself, after so many successes."""
    report = httpx.get(f"{web_url}/stats/requests").json()
    total = report["stats"][-1]
    counts = (total["num_requests"], total["num_failures"])
    return report["state"] == "stopped" and counts == (requests, 0)
