"""Records what the tool of a released version stores, as fixtures for the tests in this folder.

Run it on an idle machine that has PostgreSQL, with the interpreter of an environment in which the
released version is installed::

    RELEASE/.nox/dev/bin/python tests/compat/write_runs.py COMMIT PART...

The parts are ``runs``, ``estimate``, ``rehearsal`` and ``examples``.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

import orchestration
from orchestration.analysis.links import same_links
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.lifecycle import open_cluster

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
REHEARSAL = "rehearse --engine postgres -f locustfile.py --host http://127.0.0.1:28000 --users 3"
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

    # The releases have their own polling functions in different modules.
    while trials_done() < 2:
        assert sweep.poll() is None, "The sweep ended before its second trial."
        time.sleep(0.02)
    sweep.send_signal(signal.SIGINT)
    sweep.wait()


@contextmanager
def postgres():
    os.environ["QUORUMETER_PASSWORD"] = PASSWORD
    links, folder = same_links(1, (1.0, 3.0)), Path("servers").resolve()
    spec = ClusterSpec(engine="postgres", followers=2, ack="fsync", links=links, delay_model="fifo")
    context = ClusterContext(log_dir=folder, data_dir=folder, secret=PASSWORD)
    with open_cluster(spec, context) as cluster:
        cluster._ask(cluster.leader_url, "DROP SCHEMA IF EXISTS quorumeter CASCADE")
        yield cluster


def background_cluster():
    """Returns the state file of `quorumeter up`, without what identifies this machine."""
    start("up", "--followers", "2", "--k", "1", "--delay", "0:5", "--port", "28000").wait()
    state = json.loads(Path("state/cluster.json").read_text())
    start("down").wait()
    state["place"] = {"host": "example", "boot": "0", "pids": "pid:[0]"}
    return json.dumps(state, indent=2) + "\n"


def without_this_machine(text):
    text = text.replace(f"{Path.cwd()}/", "")
    return re.sub(r'("machine_id": ?)"\w+"', r'\1"000000000000"', text)


def archive(run, target):
    """Zips the data of a run, without its pages, charts and logs."""
    with ZipFile(target, "w", ZIP_DEFLATED) as zipped:
        for path in sorted(run.rglob("*.json*")):
            zipped.writestr(str(path.relative_to(run)), without_this_machine(path.read_text()))


def record_estimate(target):
    with postgres() as cluster:
        cluster._ask(cluster.leader_url, "CREATE TABLE orders (n int)")
        estimate = start("estimate", cluster.leader_url, "--duration", "10")
        while estimate.poll() is None:
            cluster._ask(cluster.leader_url, "INSERT INTO orders VALUES (1)")
    (run,) = Path("reports/estimate").iterdir()
    archive(run, target / "estimate.zip")


def record_rehearsal(target):
    shop = Path(orchestration.__file__).parents[1] / "docs" / "examples" / "shop"
    shutil.copytree(shop, ".", dirs_exist_ok=True)
    start(*REHEARSAL.split(), "--app", "uvicorn app:app --port 28000").wait()
    archive(Path("reports/latest").resolve(), target / "rehearsal.zip")


def record_runs(target):
    for folder, command in COMMANDS.items():
        start_run(folder, command).wait()
    record_stopped_sweep()
    with postgres() as cluster:
        start_run("attached", f"{ATTACHED} {cluster.leader_url}").wait()
    start("compare", *sorted(Path("calibrated").glob("*/*/2*")), "--out", "compared").wait()
    for path in Path().rglob("*.json*"):
        if path.name in KEPT and not path.is_symlink():
            (target / path).parent.mkdir(parents=True, exist_ok=True)
            (target / path).write_text(without_this_machine(path.read_text()))
    (target / "cluster.json").write_text(background_cluster())


def record_examples(target):
    """Keeps real runs that were shipped with the release, because the next one replaces them."""
    examples = Path(orchestration.__file__).parents[1] / "reports" / "example"
    for name in ("drill", "shop", "shop-saturate"):
        archive(examples / name, target / f"{name}.zip")


PARTS = {
    "examples": record_examples,
    "runs": record_runs,
    "estimate": record_estimate,
    "rehearsal": record_rehearsal,
}
if __name__ == "__main__":
    fixtures = Path(__file__).parent.resolve() / sys.argv[1]
    os.chdir(scratch := tempfile.mkdtemp())
    os.environ["QUORUMETER_STATE_DIR"] = str(Path("state").resolve())
    fixtures.mkdir(exist_ok=True)
    for part in sys.argv[2:]:
        PARTS[part](fixtures)
    shutil.rmtree(scratch)
