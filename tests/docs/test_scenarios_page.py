"""What docs/reference/scenarios.md says of scenario files is what can be written."""

import re
from typing import get_args

import pytest

from orchestration.config.scenario import WORKLOADS
from orchestration.config.scenario_file import KEYS, TABLES, read_scenario, shipped_scenarios
from orchestration.load.contract.plan import YCSB_WORKLOADS, RequestDistribution
from orchestration.load.contract.workload import YCSB
from tests.docs.pages import ROOT, code_after, table_after

PAGE = ROOT / "docs" / "reference" / "scenarios.md"


def test_settings_are_those_of_a_file():
    """Every setting is in the table, and none that is not there."""
    rows = table_after(PAGE, "Settings")
    assert {name.strip(" `") for row in rows for name in row[0].split(",")} == KEYS.keys() - TABLES


def test_example_can_be_run(tmp_path):
    """The file that the page shows is a scenario."""
    (text,) = re.findall(r"```toml\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    path = tmp_path / "my-experiment.toml"
    path.write_text(text, encoding="utf-8")
    assert read_scenario(str(path)).name == "checkout"


def test_shipped_scenarios_are_named():
    """Whoever reads the page knows what comes along."""
    text = PAGE.read_text(encoding="utf-8")
    assert all(f"[`{name}`]" in text for name in shipped_scenarios())


@pytest.mark.parametrize("mix", YCSB_WORKLOADS)
def test_workloads_are_what_the_page_says(mix):
    """Each mix is one that can be chosen, and its keys are the ones named."""
    assert mix in WORKLOADS
    assert YCSB[mix].request_distribution in get_args(RequestDistribution)
    assert re.search(
        rf"\| `{mix}` \|.*\| {YCSB[mix].request_distribution} \|", PAGE.read_text("utf-8")
    )


def test_guide_shows_the_short_scenario_of_the_shop():
    shown = code_after(ROOT / "docs/guides/application.md", "Describe it", "toml")
    assert shown == (ROOT / "docs/examples/shop/shop.toml").read_text("utf-8")
    assert len(shown.splitlines()) <= 15
