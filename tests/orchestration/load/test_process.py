"""What every Locust process does when it starts and exits."""

import subprocess
import sys

import pytest

SLOW_EXIT = """
import atexit, gevent, locust.stats
from locust import User, constant, task

locust.stats.CSV_STATS_INTERVAL_SEC = 0.01
atexit.register(gevent.sleep, 0.1)

class Reporter(User):
    wait_time = constant(0.01)

    @task
    def report(self):
        self.environment.events.request.fire(
            request_type="GET", name="/", response_time=1, response_length=0
        )
"""


@pytest.mark.extended
def test_slow_exit_leaves_whole_csv_files_and_no_traceback(tmp_path):
    (tmp_path / "slow.py").write_text(SLOW_EXIT, "utf-8")
    options = ["--locustfile=slow.py", "--headless", "--users=1", "--run-time=1", "--csv=out"]
    done = subprocess.run(
        [sys.executable, "-m", "orchestration.load.launcher", *options],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert "Traceback" not in done.stderr
    assert "GET,/," in (tmp_path / "out_stats.csv").read_text("utf-8")
