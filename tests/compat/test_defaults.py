"""The documented commands of each released version keep their cluster and their load.

`write_defaults.py` recorded the expected values with each version's own code. If this test fails,
restore the default. A new default is acceptable only for a command line that no version accepted.
"""

import json
import re
import shutil
from contextlib import chdir
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from orchestration.runner import custom
from tests.compat import plans
from tests.compat.released import VERSIONS

HERE = Path(__file__).parent
ROOT = HERE.parents[1]


class Change(NamedTuple):
    """A default that a later release has changed, so that restoring it would break that release.

    Attributes:
        up_to: the last version with the old default.
        commands: a pattern for the command lines that it concerns.
        remedy: what the upgrading page says.
        values: the name, the old value and the new value of each field.
    """

    up_to: str
    commands: str
    remedy: str
    values: list

    def explains(self, version, command, difference):
        is_older = VERSIONS.index(version) <= VERSIONS.index(self.up_to)
        return is_older and re.search(self.commands, command) and difference in self.values


LOWEST_RATE = "saturation.search.lowest_rate_per_s"
CHANGES = (
    Change("f8e61800", "^locust .* -u 10", "`--rate 100`", [("rate_per_s", 100, 0)]),
    # The arrivals of pgbench were always random, whatever its plan said.
    Change(
        "f8e61800", " -f |--pgbench", "`--arrivals constant`", [("arrivals", "constant", "poisson")]
    ),
    Change(
        "f8e61800",
        "compare-engines .*--delay",
        "`fifo`",
        [("scenarios.delay_model", ["independent", "fifo"], "fifo")],
    ),
    Change(
        "f8e61800",
        "compare-engines .*--k",
        "2k + 1 members",
        [
            ("scenarios.followers", 2, [0, 2, 0]),
            ("scenarios.quorums", [[0, 1], [0, 2], [0, 1]], [[0], [0, 2], [0]]),
        ],
    ),
    Change(
        "f8e61800",
        "saturate .*(-f |--pgbench)",
        "longer trials",
        [(LOWEST_RATE, 262.5, 19.19692), (LOWEST_RATE, 287.953802, 19.19692)],
    ),
    Change(
        "7f12491",
        "chaos --engine etcd",
        "`--delay 0 --faults crash`",
        [("delay_ms", [0, 0], [0, 5]), ("faults", ["crash"], ["crash", "isolate"])],
    ),
    Change("7f12491", "--scenario wan", "`--duration 5`", [("duration_s", 5, 6)]),
    Change(
        "b25db94", "sweep", "`--rate 100 --trials 3`", [("rate_per_s", 100, 260), ("trials", 3, 5)]
    ),
    Change(
        "b25db94",
        "saturate",
        "`--start 100 --precision 5%`",
        [
            ("rate_per_s", 100, 1000),
            ("saturation.search.first_rate_per_s", 100, 1000),
            ("saturation.search.precision", 0.05, 0.1),
            (LOWEST_RATE, 26.25, 262.5),
            (LOWEST_RATE, 35, 350),
        ],
    ),
)


def recorded_plans(version):
    for kind in json.loads((HERE / version / "defaults.json").read_bytes()):
        usual = kind.pop("usual")
        yield from ((command, usual | own) for command, own in kind.items())


@pytest.fixture(scope="module")
def plan_of(tmp_path_factory):
    folder = tmp_path_factory.mktemp("defaults")
    with chdir(folder):
        plans.write_inputs(ROOT)
    inspect, inspected = custom.inspect_locustfile, {}

    def inspect_once(path, arguments, environment, **options):
        """Each inspection starts Locust. None of these files reads the environment."""
        key = (path, *arguments, *options.values())
        if key not in inspected:
            inspected[key] = inspect(path, arguments, environment, **options)
        return inspected[key]

    @cache
    def plan_of(command):
        with chdir(folder):
            return plans.plan_of(command)

    for version in VERSIONS:
        shutil.copy(HERE / version / "my-experiment.toml", folder / f"{version}.toml")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUMETER_STATE_DIR", str(folder / "state"))
        patch.setattr(custom, "inspect_locustfile", inspect_once)
        yield plan_of


def test_documented_commands_keep_their_cluster_and_load(plan_of):
    """It is one test, because the versions share most commands, which each worker would plan."""
    differences, seen = [], set()
    for version in VERSIONS:
        for command, recorded in recorded_plans(version):
            today = plan_of(command.replace("my-experiment", version))
            for name, old in recorded.items():
                new = today.get(name, "missing")
                known = {
                    each.remedy
                    for each in CHANGES
                    if each.explains(version, command, (name, old, new))
                }
                seen |= known
                if new != old and not known:
                    differences.append(f"{version}: {command}: {name} is {new} instead of {old}")
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)
    assert seen == {change.remedy for change in CHANGES}


def test_every_released_version_is_recorded():
    page = (ROOT / "docs" / "architecture.md").read_text("utf-8")
    assert re.findall(r"\b[0-9a-f]{7,8}\b", page.partition("## What is public")[2]) == VERSIONS


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.remedy)
def test_upgrading_page_names_the_change(change):
    page = (ROOT / "docs" / "upgrading.md").read_text("utf-8")
    assert change.remedy in page.partition("## Check your cluster")[0]
