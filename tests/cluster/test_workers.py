"""A sweep whose load workers carry, as a user runs it."""

import json
import signal

from tests.cluster.nodes import wait_until
from tests.cluster.tool import rows_of


def test_a_trial_that_lost_a_worker_names_it_and_ctrl_c_leaves_nothing(tool, tmp_path):
    """The trial's row has the reason; the remaining workers exit with the sweep."""
    out = tmp_path / "out"
    arguments = ("--workers", "2", "--k", "0", "--followers", "1", "--delay", "0", "--trials", "1",
                 "--warmup", "0", "--duration", "30s", "--rate", "100", "--out", out)  # fmt: skip
    with tool.started("sweep", *arguments) as sweep:
        wait_until(lambda: list(out.glob("*/*/trials/*/timeline-1.csv")), "both workers send", 60)
        victim = tool.processes("worker")[0]
        victim.kill()
        (run,) = out.glob("*/*/")
        rows = run / "set_aside.jsonl"
        wait_until(lambda: rows.exists() and rows.read_text().endswith("\n"), "a trial ends", 30)
        row = json.loads(rows.read_text())
        assert row["stamp"] == "invalid"
        assert f"(process {victim.pid}) was lost" in row["reason"]
        sweep.send_signal(signal.SIGINT)
        sweep.communicate(timeout=60)
    assert sweep.returncode == 130
    tool.assert_nothing_left()


HELPED_USER = """
import subprocess
from orchestration.load.user import KvUser

class Helped(KvUser):
    def on_start(self):
        subprocess.run(["sleep", "1"])

    def next_request(self):
        return self.write()
"""


def test_program_of_a_locustfile_is_no_lost_load_process(tool, tmp_path):
    (tmp_path / "helped.py").write_text(HELPED_USER)
    cluster = ("--followers=1", "--k=1", "--trials=1", "--warmup=0", "--duration=3s")
    load = ("--users=2", "--processes=2", "-f", tmp_path / "helped.py")
    done = tool.run("sweep", *cluster, *load, "--out", tmp_path / "out")
    assert rows_of(tmp_path / "out")[0]["samples"], done.stderr
