"""Load from workers: separate processes, on this machine or others, that share a trial."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
from copy import replace

import psutil
import pytest

from orchestration.config.workers import Address, WorkerOptions
from orchestration.errors import UsageError
from orchestration.latency import worker
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import read_process
from orchestration.system.network import HOST, free_ports
from orchestration.workload.locust import LocustRun, LostWorkerError, UnfitWorkerError, run_locust
from orchestration.workload.workers import Workers

pytestmark = pytest.mark.extended  # each test starts Locust

PLAN = LoadPlan(rate_per_s=400, warmup_s=0.2, duration_s=2, record_count=50, seed=5)
# Of the warm-up, too.
ARRIVALS = 880


def trial_of(url, folder, workers, count):
    return LocustRun(
        scenario="writes", url=url, folder=folder, plan=PLAN, processes=count, workers=workers
    )


def sent_by(folder, process):
    """The numbers of the arrivals that a worker's own file says it has sent."""
    spans = read_process(folder / f"process-{process}.json").sent_arrivals
    return [number for span in spans for number in range(*span)]


def started_workers():
    workers = []
    for child in psutil.Process().children():
        with contextlib.suppress(psutil.NoSuchProcess):  # of others some have just ended
            if "worker" in child.cmdline():
                workers.append(child)
    return workers


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    """Three workers of this machine; none is left at the end."""
    with Workers(WorkerOptions(3, None), tmp_path_factory.mktemp("logs"), say=print) as workers:
        yield workers
    assert not started_workers()


def test_each_arrival_of_the_schedule_is_sent_by_one_worker(leader_url, tmp_path, three):
    """The workers' own files show it: none twice, none missing, and each has its share."""
    result = run_locust(trial_of(leader_url, tmp_path, three, 3))
    shares = [sent_by(tmp_path, process) for process in range(3)]
    assert sorted(number for share in shares for number in share) == list(range(ARRIVALS))
    assert {len(share) for share in shares} == {293, 294}
    assert (result.offered, result.operations["write"].ok) == (800, 800)


def test_a_worker_that_is_killed_is_named_and_replaced(leader_url, tmp_path, three):
    """Its trial measures nothing, and the next one has all its workers again."""
    killed: list[int] = []

    def kill_one(_):
        if not killed:
            victim = started_workers()[1]
            killed.append(victim.pid)
            victim.kill()

    with pytest.raises(LostWorkerError) as caught:
        run_locust(trial_of(leader_url, tmp_path / "first", three, 3), on_progress=kill_one)
    assert f"(process {killed[0]}) was lost" in caught.value.reason
    result = run_locust(trial_of(leader_url, tmp_path / "second", three, 3))
    assert result.operations["write"].ok == 800


class Elsewhere:
    """`quorumeter worker` as on another machine: no folder in common."""

    def __init__(self, folder, sweep):
        folder.mkdir()
        self._process = subprocess.Popen(
            [sys.executable, "-m", "orchestration", "worker", str(sweep)],
            cwd=folder,
            env={**os.environ, "TMPDIR": str(folder), "NO_COLOR": "1"},
            stderr=subprocess.PIPE,
            text=True,
        )
        self._folder = folder

    def first_line(self):
        assert self._process.stderr is not None
        return self._process.stderr.readline()

    def interrupt(self):
        self._process.send_signal(signal.SIGINT)

    def end(self):
        _, stderr = self._process.communicate(timeout=30)
        assert not list(self._folder.iterdir())
        return self._process.returncode, stderr


@pytest.fixture
def address():
    """A free port, with the next one free, too."""
    while True:
        [port] = free_ports(1)
        with contextlib.suppress(OSError):
            socket.create_server((HOST, port + 1)).close()
            return Address(HOST, port)


def test_remote_workers_send_the_load_until_the_sweep_ends(leader_url, tmp_path, address):
    """They may start before the sweep, and they exit with it."""
    others = [Elsewhere(tmp_path / name, address) for name in ("one", "two")]
    assert "Waiting for a run to start" in others[0].first_line()
    messages: list[str] = []
    with Workers(WorkerOptions(2, address), tmp_path, say=messages.append) as workers:
        result = run_locust(trial_of(leader_url, tmp_path / "trial", workers, 2))
    assert result.operations["write"].ok == 800
    assert f"`quorumeter worker {address}`" in messages[0]
    for other in others:
        code, words = other.end()
        assert (code, "has ended" in words) == (0, True), words


def test_a_worker_waits_for_the_name_of_the_sweep_too(address, monkeypatch, capsys):
    """It may be started before the sweep's machine or container, which has no name until then."""
    unknown = iter([socket.gaierror(socket.EAI_NONAME, "Name or service not known")] * 2)
    look_up = socket.getaddrinfo

    def found_later(_host, *more):
        if error := next(unknown, None):
            raise error
        return look_up(HOST, *more)

    monkeypatch.setattr(socket, "getaddrinfo", found_later)
    monkeypatch.setattr(worker, "RETRY_S", 0.0)
    with socket.create_server(address):
        worker._connect(address._replace(host="sweep.example")).close()
    stderr = capsys.readouterr().err
    assert stderr.count("Waiting for a run to start at sweep.example") == 1
    assert "Name or service not known" in stderr


def test_a_worker_that_cannot_start_says_why(leader_url, tmp_path, three):
    """What its machine lacks, in the sweep's own log: here the client of an engine."""
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "client.py").write_text("from orchestration.load.drivers.kv import CLIENT")
    paths = os.pathsep.join([str(tmp_path), os.environ.get("PYTHONPATH", "")])
    trial = replace(
        trial_of(leader_url, tmp_path / "trial", three, 3),
        engine="own.client",
        environment={"PYTHONPATH": paths},
    )
    with pytest.raises(UnfitWorkerError, match=r"The worker on .* did not start: .*own\.client"):
        run_locust(trial)


def test_a_worker_of_another_version_is_refused(tmp_path, address):
    """One sentence names both versions, on either side."""
    messages: list[str] = []
    other = Elsewhere(tmp_path / "other", address)
    other.first_line()
    with Workers(
        WorkerOptions(1, address), tmp_path, say=messages.append, version="9.9"
    ) as workers:
        server = workers._server_socket()
        while not messages:
            workers._admit(server)
        assert not workers._joined
        code, words = other.end()
    assert re.search(
        r"runs quorumeter \S+, but the controller runs 9\.9\. Install the same", messages[0]
    )
    assert (code, messages[0] in words) == (64, True), words


def test_a_worker_at_the_port_of_another_program_claims_no_run(tmp_path):
    with socket.create_server((HOST, 0)) as database:
        other = Elsewhere(tmp_path / "other", Address(*database.getsockname()))
        database.accept()[0].close()
        _, words = other.end()
    assert "run at" not in words
    assert "--master-bind" in words


def test_a_waiting_worker_exits_on_ctrl_c(tmp_path, address):
    """With a signal's exit code, and without a traceback."""
    other = Elsewhere(tmp_path / "other", address)
    other.first_line()
    other.interrupt()
    assert other.end() == (130, "quorumeter: stopped by SIGINT\n")


@pytest.mark.parametrize("taken", [0, 1])
def test_a_port_that_is_taken_is_reported_before_any_wait(tmp_path, address, taken):
    """That of the sweep, or the next one, which is Locust's."""
    port = address.port + taken
    with (
        socket.create_server((HOST, port)),
        Workers(WorkerOptions(1, address), tmp_path, say=print) as workers,
        pytest.raises(
            UsageError, match=rf":{port} \(Address already in use\)\. Pass --master-bind"
        ),
    ):
        workers.gather()


def test_other_clients_are_not_accepted_as_workers(tmp_path, address):
    """Other clients are disconnected, and the sweep keeps waiting."""
    with Workers(WorkerOptions(1, address), tmp_path, say=print) as workers:
        server = workers._server_socket()
        with socket.create_connection(address) as stranger:
            stranger.sendall(b"GET / HTTP/1.1\r\n\r\n")
            workers._admit(server)
            assert stranger.recv(1) == b""
        assert not workers._joined
