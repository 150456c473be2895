"""The commands of docs/store/fault-lab.md, as a student types them into a POSIX shell."""

import re
import shutil
import sys

import pytest

from orchestration.system.network import free_ports
from tests.cluster.background import tool
from tests.cluster.nodes import wait_until
from tests.cluster.tool import run_script
from tests.docs.pages import ROOT

__all__ = ["tool"]
PAGE = ROOT / "docs/store/fault-lab.md"
# These only read, and follow the end of a fault. A student types slower than the nodes catch up.
AFTER_RECOVERY = ("get admin/quorum;", "quorumeter status;")
MEDIAN = re.compile(r"p50 ([\d.]+) ms")


def page_at(port):
    """Return the page's text for a cluster at other ports."""
    text = PAGE.read_text("utf-8")
    return re.sub(r"\b810(\d)\b", lambda match: str(port + int(match[1])), text)


def commands_of(page):
    """Return each command after a prompt, and the lines of output below it."""
    found = re.findall(r"(?m)^\$ (.+)\n((?:(?!\$ |```).+\n)*)", page)
    return [(command, shown.splitlines()) for command, shown in found]


def is_in(output, line):
    """An ellipsis stands for any text, and a time for any time."""
    parts = (re.escape(part) for part in " ".join(line.split()).split("..."))
    pattern = re.sub(r"\d+\\\.\d+(?=\\ m?s\b)", lambda _: r"[\d.]+", ".*".join(parts))
    return re.search(pattern, output)


@pytest.mark.skipif(sys.platform == "win32", reason="needs a POSIX shell")
def test_each_step_prints_what_the_page_shows(tool, require_program):
    require_program("curl")
    shutil.copytree(ROOT / "locustfiles", tool.home / "locustfiles")
    page = page_at(*free_ports(1))
    (functions,) = re.findall(r"(?s)```sh\n(.+?)```", page)
    outputs = {}

    def missing(command, shown):
        # With -e, a command in the middle of a line fails the test too. Only this one is meant to.
        line = command.replace("put five;", "put five || true;")
        script = f"set -e\n{functions}{line}\nwait"
        exit_code, outputs[command] = run_script(tool, require_program("sh"), script)
        sys.stdout.write(f"$ {command}\n{outputs[command]}\n")
        assert exit_code == 0, command
        return [line for line in shown if not is_in(outputs[command], line)]

    medians_ms = []
    for command, shown in commands_of(page):
        if command.startswith(AFTER_RECOVERY):
            wait_until(lambda step=(command, shown): not missing(*step), f"{command}: {shown}", 60)
        else:
            assert not missing(command, shown), command
        medians_ms += map(float, MEDIAN.findall(outputs[command]))

    predicted_ms = map(int, re.findall(r"predicted median\D+(\d+) ms", page))
    assert len(medians_ms) == 2
    for median_ms, expected_ms in zip(medians_ms, predicted_ms, strict=True):
        # The median of 300 writes has a standard error of 1.4 ms, and a busy machine only adds.
        assert expected_ms - 7 < median_ms < 2 * expected_ms
    (to_both_leaders,) = (output for command, output in outputs.items() if "put eight" in command)
    assert re.search(r"}} 50[34] after", to_both_leaders)
