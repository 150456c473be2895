"""A pytest plugin that limits `--xshow` and `--xkill` to nodes that are still running.

pytest-xprocess never removes a PID file. `--xshow` would list every node that a test has ever
started, and `--xkill` would stop any program that has since got one of their PIDs.
"""

import shutil

import psutil

# A PID file is written just after its process starts, but the two clocks are coarse.
CLOCK_TOLERANCE_S = 5


def is_running(pid_file):
    try:
        process = psutil.Process(int(pid_file.read_text()))
        is_newer = process.create_time() > pid_file.stat().st_mtime + CLOCK_TOLERANCE_S
        return "kv_app" in process.cmdline() and not is_newer
    except psutil.Error:
        return False


def pytest_configure(config):
    if not (config.getoption("xshow") or config.getoption("xkill")):
        return
    records = config.cache.mkdir(".xprocess")
    for log in records.glob("*.log"):  # the tests of 0.7.0 left these, and xprocess fails on them
        log.unlink()
    for pid_file in records.glob("*/xprocess.PID"):
        if not is_running(pid_file):
            pid_file.unlink()  # Windows keeps the folder while its log is open
            shutil.rmtree(pid_file.parent, ignore_errors=True)
