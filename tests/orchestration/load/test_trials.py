"""Trials for real: Locust as a process, a leader to load, nothing left behind."""

import contextlib
import json
import os
import signal
import threading
import time
from typing import Any

import httpx
import psutil
import pytest

from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import TimelineRow, read_trial
from orchestration.workload.locust import LoadgenError, LocustRun, run_locust
from orchestration.workload.locust_process import locust_spawner

FORKS = pytest.mark.skipif(os.name == "nt", reason="Locust cannot fork on Windows")
SHORT = LoadPlan(rate_per_s=300, warmup_s=0.2, duration_s=1, record_count=50, seed=5)


def trial_of(url, folder, **changes):
    plain: dict[str, Any] = {"scenario": "writes", "url": url, "folder": folder, "plan": SHORT}
    return LocustRun(**plain | changes)


def locust_request_count(folder):
    entries = json.loads((folder / "locust_stats.json").read_bytes())
    return sum(entry["num_requests"] for entry in entries)


def test_open_loop_trial_offers_its_rate_and_reports_live(leader_url, tmp_path):
    """Every planned write is sent, answered and counted, by the recorder as by Locust."""
    rows: list[TimelineRow] = []
    result = run_locust(trial_of(leader_url, tmp_path), on_progress=rows.append)
    write = result.operations["write"]
    assert (result.offered, result.dropped, result.unfinished) == (300, 0, 0)
    assert (write.ok, write.errors) == (300, {})
    assert result.measured_s == 1
    assert result.offered_rate_per_s == 300
    assert 0 < result.generator_cpu_share < 1
    assert not result.ended_early
    counts = {name: each.total for name, each in write.histograms.items()}
    # A client that waits does not send while it does: where a machine is in use, it sends less.
    assert 0 < counts.pop("uncorrected") <= 300
    assert set(counts.values()) == {300}
    # Rows show the warm-up too, each request once.
    assert sum(row.ok for row in rows) == locust_request_count(tmp_path) == result.recorded == 360
    assert not (tmp_path / "locust.html").exists()
    assert (tmp_path / "locust_stats.csv").is_file()


@FORKS
def test_processes_share_the_rate(leader_url, tmp_path):
    """Two processes together offer what one would. Locust forks them after it was forked itself."""
    with locust_spawner() as spawn:
        result = run_locust(trial_of(leader_url, tmp_path, processes=2), start=spawn)
    parts = [path.name for path in sorted(tmp_path.glob("process-*.json"))]
    assert parts == ["process-0.json", "process-1.json"]
    assert (result.offered, result.operations["write"].ok) == (300, 300)
    assert result.offered_rate_per_s == 300


def test_seed_workload_writes_exactly_as_often_as_asked(leader_url, tmp_path):
    """A closed loop that ends by count, with its rate from the time that it took."""
    plan = LoadPlan(rate_per_s=0, warmup_s=0, total_requests=100, record_count=10)
    result = run_locust(
        trial_of(leader_url, tmp_path, scenario="seed_workload", plan=plan, users=10)
    )
    assert (result.offered, result.operations["write"].ok) == (100, 100)
    assert 0 < result.measured_s < 10
    assert locust_request_count(tmp_path) == 100


def test_mixed_reads_and_writes_at_the_share(leader_url, tmp_path):
    """Reads of keys that are not there yet are answers, too."""
    data = {"key_prefix": "mixed-", "record_count": 7, "value_bytes": (300, 400)}
    plan = LoadPlan(rate_per_s=1000, warmup_s=0, duration_s=0.4, read_share=0.8, seed=2, **data)
    result = run_locust(trial_of(leader_url, tmp_path, scenario="mixed", plan=plan))
    read, write = (result.operations[name] for name in ("read", "write"))
    assert (read.errors, write.errors) == ({}, {})
    # Five standard deviations of a binomial.
    assert read.ok == pytest.approx(320, abs=40)
    assert read.ok + write.ok == 400
    stored = httpx.get(f"{leader_url}/dump", trust_env=False, timeout=30).json()
    sizes = [len(value) for key, value in stored.items() if key.startswith("mixed-")]
    assert len(sizes) == 7
    assert 300 <= min(sizes) < max(sizes) <= 400


def test_an_unreachable_store_is_an_error_with_locusts_message(tmp_path):
    """The message says what happened, and where the log is."""
    with pytest.raises(LoadgenError, match="connection_refused") as caught:
        run_locust(trial_of("http://127.0.0.1:1", tmp_path))
    assert "Check that the leader is running" in caught.value.reason
    assert str(tmp_path / "locust.log") in str(caught.value)


def test_a_quorum_out_of_range_starts_nothing(leader_url, tmp_path):
    """The store's own message reaches the user."""
    plan = LoadPlan(duration_s=1, write_quorum=4)
    with pytest.raises(LoadgenError) as caught:
        run_locust(trial_of(leader_url, tmp_path, plan=plan))
    assert "the number of followers, 0" in caught.value.reason
    assert not list(tmp_path.glob("process-*.json"))


def test_results_of_an_earlier_run_are_not_taken_for_new(tmp_path):
    """A failed Locust has no result, whatever files its folder contains."""
    (tmp_path / "process-0.json").write_text("{}", encoding="utf-8")
    with pytest.raises(LoadgenError):
        run_locust(trial_of("http://127.0.0.1:1", tmp_path))
    assert not (tmp_path / "process-0.json").exists()


LONG = LoadPlan(rate_per_s=500, warmup_s=0, duration_s=600)


def last_seq(client):
    seq: int = client.get("/admin/links").json()["last_seq"]
    return seq


class Underway:
    """A long trial in a thread, of which the store has seen 50 writes and more."""

    def __init__(self, trial):
        self.outcome: Any = None
        self._thread = threading.Thread(target=self._run, args=(trial,))
        with httpx.Client(base_url=trial.url, trust_env=False) as client:
            goal = last_seq(client) + 50
            self._thread.start()
            deadline_s = time.monotonic() + 15
            while last_seq(client) < goal:
                assert time.monotonic() < deadline_s
                time.sleep(0.02)
        self.locust = self._locust(trial.folder)

    def end(self):
        """Waits for the trial's end, and for its process's."""
        self._thread.join(20)
        assert not self._thread.is_alive()
        assert not self.locust.is_running()

    def _run(self, trial):
        try:
            self.outcome = run_locust(trial)
        except LoadgenError as error:
            self.outcome = error

    def _locust(self, folder):
        locusts = []
        for child in psutil.Process().children():
            with contextlib.suppress(psutil.NoSuchProcess):  # of others some have just ended
                if any(str(folder) in part for part in child.cmdline()):
                    locusts.append(child)
        (locust,) = locusts
        return locust


@pytest.mark.skipif(os.name == "nt", reason="Windows has no such signals")
@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM])
def test_locust_ended_by_a_signal_writes_its_results(leader_url, tmp_path, signum):
    """Ctrl-C in Locust's own terminal loses nothing that was measured."""
    underway = Underway(trial_of(leader_url, tmp_path, plan=LONG))
    underway.locust.send_signal(signum)
    underway.end()
    result = read_trial(tmp_path, 1)
    assert result.ended_early
    assert result.operations["write"].ok >= 25


def test_a_killed_locust_is_an_error(leader_url, tmp_path):
    """A process that died left no result, and the message says how it ended."""
    underway = Underway(trial_of(leader_url, tmp_path, plan=LONG))
    underway.locust.kill()
    underway.end()
    assert isinstance(underway.outcome, LoadgenError)
    assert "left no result" in str(underway.outcome)
    assert f"(process {underway.locust.pid}) was killed by SIGKILL" in str(underway.outcome)


@FORKS
def test_a_killed_load_process_ends_the_trial_at_once(leader_url, tmp_path):
    """Locust would wait for its share until the trial's deadline, without a reason."""
    underway = Underway(trial_of(leader_url, tmp_path, plan=LONG, processes=2))
    worker = underway.locust.children()[0]
    deadline_s = time.monotonic() + 10
    while not (tmp_path / "timeline-1.csv").exists() and time.monotonic() < deadline_s:
        time.sleep(0.05)
    worker.kill()
    underway.end()
    assert isinstance(underway.outcome, LoadgenError)
    assert str(worker.pid) in str(underway.outcome)
    assert "left no result" in underway.outcome.reason
