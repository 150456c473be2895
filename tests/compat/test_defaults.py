"""The documented commands of the baseline keep their cluster and their load.

If this test fails, restore the default, or add a `Break` with its upgrade step.
"""

import json
import shutil
from contextlib import chdir
from pathlib import Path

import pytest

from orchestration.workload import preparation
from tests.compat import plans
from tests.compat.baseline import BREAKS, FOLDER

ROOT = Path(__file__).parents[2]


def recorded_plans():
    for kind in json.loads((FOLDER / "defaults.json").read_bytes()):
        usual = kind.pop("usual")
        yield from ((command, usual | own) for command, own in kind.items())


@pytest.fixture(scope="module")
def plan_of(tmp_path_factory):
    folder = tmp_path_factory.mktemp("defaults")
    with chdir(folder):
        plans.write_inputs(ROOT)
    inspect, inspected = preparation.inspect_locustfile, {}

    def inspect_once(path, arguments, environment, **options):
        """Each inspection starts Locust. None of these files reads the environment."""
        key = (path, *arguments, *options.values())
        if key not in inspected:
            inspected[key] = inspect(path, arguments, environment, **options)
        return inspected[key]

    def plan_of(command):
        with chdir(folder):
            return plans.plan_of(command)

    shutil.copy(FOLDER / "my-experiment.toml", folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUMETER_STATE_DIR", str(folder / "state"))
        patch.setattr(preparation, "inspect_locustfile", inspect_once)
        yield plan_of


def test_documented_commands_keep_their_cluster_and_load(plan_of):
    differences, seen = [], set()
    for command, recorded in recorded_plans():
        today = plan_of(command)
        for name, old in recorded.items():
            new = today.get(name, "missing")
            known = {each.step for each in BREAKS if each.explains(command, name, old, new)}
            seen |= known
            if new != old and not known:
                differences.append(f"{command}: {name} is {new} instead of {old}")
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)
    assert seen >= {each.step for each in BREAKS if each.defaults}
