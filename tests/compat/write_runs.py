"""Records what the tool of a released version stores, as fixtures for `test_stored.py`.

Run it on an idle machine that has PostgreSQL, with the interpreter of an environment in which the
released version is installed::

    RELEASE/.nox/dev/bin/python tests/compat/write_runs.py COMMIT
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import click

from orchestration.cli.main import cli
from orchestration.engines.cluster import ClusterOrder, make_cluster, wait_until

PASSWORD = "example"
TWO_STANDBYS = "--engine postgres --followers 2 --delay 1:3 --ack fsync --k 0,1"
# By the folder that each command writes to.
COMMANDS = {
    "finished": "sweep --k 0,2 --trials 2 --followers 2 --delay 0:20 --threshold p99<500ms",
    "saturate": "saturate --k 0 --followers 1 --delay 0:5 --precision 25% --confirm 1 --duration 2",
    "calibrated": "calibrate --runs 2 --trials 2 --k 1 --followers 1 --delay 0:20 --duration 1",
    "postgres": f"sweep {TWO_STANDBYS} --trials 3 --rate 100 --duration 2",
    "chaos": f"chaos {TWO_STANDBYS} --kills 2 --rate 200",
}
STOPPED = "sweep --k 1 --trials 3 --followers 1 --delay 0:5 --duration 1 --rate 200"
ATTACHED = "sweep --yes --k 0,1 --trials 3 --rate 100 --duration 2 --attach"
KEPT = {
    *("manifest.json", "trials.jsonl", "set_aside.jsonl", "rounds.jsonl", "parts.jsonl"),
    *("summary.json", "saturation.json", "noise_floor.json", "comparison.json"),
}


def start(*words):
    return subprocess.Popen([sys.executable, "-P", "-m", "orchestration", *map(str, words)])


def start_run(folder, command):
    return start(*command.split(), "--seed", "7", "--out", folder)


def record_stopped_sweep():
    sweep = start_run("stopped", STOPPED)

    def trials_done():
        return sum(
            path.read_text().count("\n") for path in Path("stopped").glob("*/*/trials.jsonl")
        )

    wait_until(lambda: trials_done() == 2, "two trials have not finished", 120)
    sweep.send_signal(signal.SIGINT)
    sweep.wait()


def record_attached_sweep():
    order = ClusterOrder(
        place="local",
        followers=2,
        log_dir=Path("servers").resolve(),
        data_dir=Path("servers").resolve(),
        ack="fsync",
        delay_ms=(1.0, 3.0),
        secret=PASSWORD,
    )
    cluster = make_cluster("postgres", order)
    try:
        cluster.start()
        cluster._ask(cluster.leader_url, "DROP SCHEMA quorumeter CASCADE")
        start_run("attached", f"{ATTACHED} {cluster.leader_url}").wait()
    finally:
        cluster.stop()


def background_cluster():
    """Returns the state file of `quorumeter up`, without what identifies this machine."""
    start("up", "--followers", "2", "--k", "1", "--delay", "0:5", "--port", "28000").wait()
    state = json.loads(Path("state/cluster.json").read_text())
    start("down").wait()
    state["place"] = {"host": "example", "boot": "0", "pids": "pid:[0]"}
    return json.dumps(state, indent=2) + "\n"


def options():
    """Returns a line for each option of each command, with its values if it has a list of them."""
    return "".join(
        " ".join([name, word, *getattr(parameter.type, "choices", ())]) + "\n"
        for name, command in {"quorumeter": cli, **cli.commands}.items()
        for parameter in command.get_params(click.Context(command))
        for word in parameter.opts
    )


def record(target):
    os.environ |= {"QUORUMETER_STATE_DIR": str(Path("state").resolve())}
    for folder, command in COMMANDS.items():
        start_run(folder, command).wait()
    record_stopped_sweep()
    os.environ["QUORUMETER_PASSWORD"] = PASSWORD
    record_attached_sweep()
    start("compare", *sorted(Path("calibrated").glob("*/*/2*")), "--out", "compared").wait()
    for path in Path().rglob("*.json*"):
        if path.name in KEPT and not path.is_symlink():
            text = path.read_text().replace(f"{Path.cwd()}/", "")
            text = re.sub(r'("machine_id": ?)"\w+"', r'\1"000000000000"', text)
            (target / path).parent.mkdir(parents=True, exist_ok=True)
            (target / path).write_text(text)
    (target / "cluster.json").write_text(background_cluster())
    (target / "options.txt").write_text(options())


if __name__ == "__main__":
    fixtures = Path(__file__).parent.resolve() / sys.argv[1]
    os.chdir(scratch := tempfile.mkdtemp())
    record(fixtures)
    shutil.rmtree(scratch)
