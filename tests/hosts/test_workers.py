"""`sweep` and `saturate` with workers on other hosts, against the servers' own counts."""

import json
import signal
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path
from uuid import uuid4

import psutil
import pytest

from tests.cluster.drill.drills import wait_for
from tests.cluster.tool import ROOT, Tool, rows_of, run_folder
from tests.hosts.databases import PASSWORD, Postgres, Redis, wait_until_it_works
from tests.hosts.network import WORKERS

CAPACITY_PER_S, PACED_PORT = 3_000, 6_380
REDIS_URL = "redis://db1.test"


@contextmanager
def running(folder, command, url, workers, *options):
    """Yield the process of a command that waits for so many workers."""
    (password := folder / "password").write_text(PASSWORD)
    password.chmod(0o600)
    with Tool(folder).started(
        *(
            command,
            f"--attach={url}",
            "--yes",
            "--password-file",
            password,
            "--out",
            folder / "out",
        ),
        *(f"--expect-workers={workers}", "--master-bind=ctl.test", *options),
    ) as process:
        yield process


def start_worker(hosts, host):
    command = (sys.executable, "-m", "orchestration", "worker", "ctl.test")
    return hosts.start(host, *command, QUORUMETER_PASSWORD=PASSWORD, PYTHONPATH=str(ROOT))


def finish(process, exit_codes=(0, 2)):
    """On a busy machine, the latencies are marked and the exit code is 2."""
    output, _ = process.communicate()
    sys.stdout.write(output)
    assert process.returncode in exit_codes
    return " ".join(output.split())


@pytest.fixture
def redis_server(hosts, require_server):
    """A primary on db1 with a replica on db2."""
    options = ("--requirepass", PASSWORD, "--masterauth", PASSWORD, "--save", "")
    hosts.start("db1", require_server("redis"), *options, "--repl-diskless-sync-delay", 0)
    hosts.start("db2", require_server("redis"), *options, "--replicaof", "db1.test", 6379)
    with Redis.client("db1") as client:
        wait_until_it_works(lambda: client.wait(1, 100) == 1, "the replica")
        yield client


@pytest.mark.parametrize("workers", [2, 32])
def test_sweep_counts_each_write_of_its_workers(workers, hosts, redis_server, tmp_path):
    for number in range(workers):
        start_worker(hosts, WORKERS[number % len(WORKERS)])
    load = ("--k=0,1", "--trials=1", "--warmup=0", "--duration=4s", "--rate=64")
    with running(tmp_path, "sweep", REDIS_URL, workers, *load, "--arrivals=constant") as sweep:
        finish(sweep)
    files = run_folder(tmp_path / "out").glob("trials/*/process-*.json")
    attempts = len([*files]) / workers
    assert [row["samples"] for row in rows_of(tmp_path / "out")] == [256, 256]
    privilege_checks = 2
    calls = redis_server.info("commandstats")["cmdstat_set"]["calls"]
    assert calls - privilege_checks == 256 * attempts


def test_worker_that_cannot_reach_the_database_stops_the_run(hosts, require_server, tmp_path):
    url = Postgres(hosts, require_server).url
    hosts.cut_off("w2", ["db1"])
    for host in WORKERS[:2]:
        start_worker(hosts, host)
    with running(tmp_path, "saturate", url, 2, "--k=1") as search:
        assert "The worker on w2 did not start" in finish(search, [2])
    assert len([*run_folder(tmp_path / "out").glob("trials/*")]) == 1


@contextmanager
def limited(worker, cores):
    """Put a worker into a control group with a CPU limit."""
    # The period varies instead of the quota, because Linux refuses a quota below 1 ms.
    root, quota_us = Path("/sys/fs/cgroup"), 1_500
    period_us = round(quota_us / cores)
    settings = {"cpu.max": f"{quota_us} {period_us}"}
    if not (root / "cgroup.controllers").exists():
        root /= "cpu"
        settings = {"cpu.cfs_period_us": period_us, "cpu.cfs_quota_us": quota_us}
    (group := root / f"quorumeter-{uuid4().hex}").mkdir()
    try:
        for setting, value in settings.items():
            (group / setting).write_text(str(value))
        process = psutil.Process(worker.pid)
        for member in (process, *process.children(recursive=True)):
            (group / "cgroup.procs").write_text(str(member.pid))
        yield
    finally:
        for pid in (group / "cgroup.procs").read_text().split():
            (root / "cgroup.procs").write_text(pid)
        group.rmdir()


def search_with(workers, cores, hosts, folder):
    """Return the result of a search on the paced server, and the command's output."""
    folder.mkdir()
    options = ("--k=0", "--slo=p99<100ms", "--duration=3s", "--precision=5%", "--start=700")
    started = [start_worker(hosts, host) for host in WORKERS[:workers]]
    url = f"{REDIS_URL}:{PACED_PORT}"
    with running(folder, "saturate", url, workers, *options) as search, ExitStack() as stack:
        # The imports would take too long under the limit.
        wait_for(lambda: [*folder.glob("out/*/*/trials/*/timeline-0.csv")], "the first trial")
        for worker in started:
            stack.enter_context(limited(worker, cores))
        output = finish(search, [0])
    for worker in started:
        worker.wait(60)
    (result,) = json.loads((run_folder(folder / "out") / "saturation.json").read_text())["results"]
    return result, output


@pytest.mark.usefixtures("redis_server")
def test_one_slow_worker_gives_a_lower_bound_and_three_find_the_capacity(hosts, tmp_path):
    pacer = (sys.executable, Path(__file__).with_name("pacer.py"))
    hosts.start("db1", *pacer, PACED_PORT, 6379, CAPACITY_PER_S)
    with Redis.client("db1", PACED_PORT) as client:
        wait_until_it_works(client.ping, "the pacer")

    cores = 0.1
    alone, output = search_with(1, cores, hosts, tmp_path / "one")
    assert (alone["found"], alone["ended_by"]) == ("at-least", "the load generator")
    assert alone["rate"] < 0.9 * CAPACITY_PER_S
    assert "--expect-workers 2" in output

    # However fast this machine is, each worker can then send about half of the capacity.
    cores *= CAPACITY_PER_S / 2 / alone["rate"]
    together, _ = search_with(3, cores, hosts, tmp_path / "three")
    assert (together["found"], together["ended_by"]) == ("sustained", "the store")
    assert together["rate"] == pytest.approx(CAPACITY_PER_S, rel=0.1)


@pytest.mark.usefixtures("redis_server")
def test_search_repeats_the_trial_of_a_silent_worker(hosts, tmp_path):
    for host in WORKERS[:2]:
        start_worker(hosts, host)
    out = tmp_path / "out"
    options = ("--k=1", "--start=200", "--duration=4s", "--slo=p50<1s")
    with running(tmp_path, "saturate", REDIS_URL, 2, *options) as search:
        wait_for(lambda: [*out.glob("*/*/trials/*/timeline-1.csv")], "both workers to send")
        hosts.cut_off("w2")
        start_worker(hosts, "w3")
        wait_for(lambda: rows_of(out), "the repetition")
        search.send_signal(signal.SIGINT)
        assert "Worker w2" in finish(search, [130])
    first = rows_of(out)[0]
    assert (first["rate"], first["attempt"], first["errors"]) == (200, 2, {})
