"""The commands of the guide to the example shop."""

import re

from orchestration.system.network import free_ports
from tests.docs.pages import ROOT

DELAY_MS = 50


def documented_script():
    page = (ROOT / "docs/guides/own-workload.md").read_text(encoding="utf-8")
    script = re.sub(r"(?m)^\$ ", "", page.partition("### An example")[2].split("```")[1])
    assert f"--delay {DELAY_MS} " in script
    return script.replace("28000", str(free_ports(1)[0]))
