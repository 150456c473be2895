"""A page that quotes an example names the processor on which it was measured."""

import json
import re

import pytest

from tests.docs.pages import ROOT

EXAMPLES = {
    "README.md": "reports/example/default",
    "docs/lab.md": "reports/example/lab",
    "docs/guides/application.md": "reports/example/shop",
    "docs/guides/comparing.md": "tests/docs/compared/new",
    "docs/guides/drills.md": "reports/example/drill",
    "docs/guides/estimate.md": "reports/example/estimate",
    "docs/guides/failovers.md": "reports/example/chaos",
    "docs/guides/sweeps.md": "reports/example",
    "docs/guides/throughput.md": "reports/example/saturate",
}
NAMED = re.compile(r"(?:two cores|`nox -s example`) \((.+?)\)")


@pytest.mark.parametrize(("page", "example"), EXAMPLES.items())
def test_page_names_the_processor_of_its_example(page, example):
    manifest = json.loads((ROOT / example / "manifest.json").read_bytes())
    (named,) = NAMED.findall((ROOT / page).read_text(encoding="utf-8"))
    assert named in manifest["machine"]["cpu"].replace("(R)", "")
