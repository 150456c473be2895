"""The commands of the guide to the example shop."""

import re

from orchestration.system.network import free_ports
from tests.docs.pages import ROOT

DELAY_MS = 50


def script_of(guide, heading):
    """Return the first commands below a heading, with a free port."""
    page = (ROOT / f"docs/guides/{guide}.md").read_text(encoding="utf-8")
    script = re.sub(r"(?m)^\$ ", "", page.partition(f"## {heading}")[2].split("```")[1])
    return script.replace("28000", str(free_ports(1)[0]))


def documented_script():
    script = script_of("own-workload", "An example")
    assert f"--delay {DELAY_MS} " in script
    return script
