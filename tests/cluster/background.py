"""The tool with a state folder of its own, for background clusters."""

import pytest


@pytest.fixture
def tool(tool):
    """Also stops a background cluster that the test has left running."""
    yield tool
    tool.run("down")


def served(process):
    """Return the output of `web` until its page is served."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line)
        if "Ctrl-C" in line:
            break
    return "".join(lines)
