"""From an asynchronous cluster to a tested memo and back, in five commands."""

import re
from importlib import import_module
from pathlib import Path

import pytest

from tests.cluster.drill.drills import wait_for
from tests.journeys.user import TRIGGER, User
from tests.journeys.witness import median_latency_ms

DEPLOYMENTS = sorted(path.stem for path in Path(__file__).with_name("deployments").glob("[!_]*.py"))
# At this rate, a commit does not queue behind the previous one.
SHORT_SWEEP = ("--rate", "15", "--trials", "3", "--duration", "5s")
DRILL_RATE = 50
MEASURED_LINES = {"Cost", "Benefit", "Downtime"}


@pytest.fixture(params=DEPLOYMENTS)
def deployment(request, tmp_path_factory, require_server, require_program):
    module = import_module(f"tests.journeys.deployments.{request.param}")
    with module.running(tmp_path_factory.mktemp("db"), require_server, require_program) as running:
        yield running


def test_journey(deployment, tmp_path):
    user = User(deployment, tmp_path / "user")
    original = deployment.state()

    user.run("sweep", *deployment.sweep_options, *SHORT_SWEEP, "--yes")
    assert deployment.state() == original
    unprotected = user.drill(deployment.url, "--trigger", TRIGGER, exit_code=1)
    first = user.advise()
    check_statements(first.lines, deployment.before)
    check_loss(first.lines["Benefit"], unprotected)
    assert "lost no" not in first.lines["Benefit"]
    check_downtime(first.lines["Downtime"], unprotected, k=0)

    verification = first.memo.pastes("Verify")
    assert not deployment.verify(verification)
    original_ms = median_latency_ms(deployment)
    deployment.apply(first.memo.pastes("Change"))
    wait_for(lambda: deployment.verify(verification), "Verify to pass")
    assert deployment.state() != original
    added_ms = median_latency_ms(deployment) - original_ms
    check_cost(first.lines["Cost"], added_ms)

    protected = user.drill(*first.suggested_drill, exit_code=0)
    assert (len(protected.downtimes_s), protected.lost_time_s) == (2, 0)
    second = user.advise()
    check_statements(second.lines, deployment.after)
    check_cost(second.lines["Cost"], added_ms)
    check_loss(second.lines["Benefit"], unprotected)
    assert "At k=1, 2 failovers lost no test writes." in second.lines["Benefit"]
    check_downtime(second.lines["Downtime"], protected, k=1)
    verification = second.memo.pastes("Verify")
    wait_for(lambda: deployment.verify(verification), "Verify to pass after the failovers")

    deployment.check_risk(second.memo)
    deployment.apply(second.memo.pastes("Undo"))
    wait_for(lambda: deployment.state() == original, f"the original state, {original}")
    wait_for(lambda: not deployment.verify(verification), "Verify to fail again")


def check_statements(lines, patterns):
    patterns = patterns | {"Capacity": "^Not measured for your application"}
    if "Connections" in lines:  # on a busy machine, a few logins can fail after a failover
        patterns["Connections"] = r"^New connections failed for up to \d\.\d+ s\. That does not"
    assert lines.keys() == patterns.keys() | MEASURED_LINES, "every line must be checked"
    for name, pattern in patterns.items():
        assert re.search(pattern, lines[name]), lines[name]


def figures(pattern, line):
    match = re.search(pattern, line)
    assert match, line
    return [float(figure.replace(",", "")) for figure in match.groups() if figure]


def check_cost(line, added_ms):
    """The two measurements are minutes apart, on a machine whose load changes."""
    assert figures(r"\+([\d.]+) ms", line) == [pytest.approx(added_ms, rel=0.5)]


def check_loss(line, witnessed):
    """The drill and the application write at different rates, but lose the same span of time."""
    assert witnessed.lost_time_s > 0
    pattern = r"At k=0, 1 of 1 failover lost data: ([\d,]+) test writes, spanning ([\d.]+) s"
    lost, span_s = figures(pattern, line)
    for time_s in (lost / DRILL_RATE, span_s):
        assert time_s == pytest.approx(witnessed.lost_time_s, rel=0.2, abs=0.6), line


def check_downtime(line, witnessed, k):
    pattern = rf"At k={k} with `{TRIGGER}`, the database was down for (?:([\d.]+) to )?([\d.]+) s"
    span_s = figures(pattern, line)
    assert min(span_s) == pytest.approx(min(witnessed.downtimes_s), rel=0.1, abs=1.0), line
    # The range ends at an upper bound, which includes the drill's slowest connection.
    longest_s = max(witnessed.downtimes_s)
    assert longest_s - max(0.1 * longest_s, 1.0) <= max(span_s) <= 1.1 * longest_s + 2.0, line
