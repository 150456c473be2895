"""Lists the servers and proxies that are not installed, and exits with code 1 if there are any."""

import shutil
import sys

from orchestration.engines.base.programs import availability
from orchestration.engines.interface.registry import ENGINES
from tests.cluster.drill.proxies import HAPROXY, PGBOUNCER, PGPOOL


def main():
    reasons = {name: availability(engine).why_not for name, engine in ENGINES.items()}
    for names in (HAPROXY, PGBOUNCER, PGPOOL):
        reasons[names[0]] = "" if any(map(shutil.which, names)) else "It was not found."
    missing = [f"  {name}: {reason}" for name, reason in reasons.items() if reason]
    if missing:
        advice = "docs/testing.md lists the packages to install."
        sys.exit("\n".join(["The full test suite needs every server. Missing:", *missing, advice]))


if __name__ == "__main__":
    main()
