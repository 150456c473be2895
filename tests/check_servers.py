"""Lists the engines whose servers are not installed, and exits with code 1 if there are any."""

import sys

from orchestration.engines.base.programs import availability
from orchestration.engines.registry import ENGINES


def main():
    reasons = {name: availability(engine).why_not for name, engine in ENGINES.items()}
    missing = [f"  {name}: {reason}" for name, reason in reasons.items() if reason]
    if missing:
        advice = "docs/testing.md lists the packages to install."
        sys.exit("\n".join(["The full test suite needs every engine. Missing:", *missing, advice]))


if __name__ == "__main__":
    main()
