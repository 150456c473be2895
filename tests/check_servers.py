"""Lists the servers and proxies that are not installed, and exits with code 1 if there are any.

Arguments name the engines to check. The default is all of them.
"""

import shutil
import sys

from orchestration.engines.base.programs import availability
from orchestration.engines.interface.registry import ENGINES
from tests.cluster.drill.proxies import HAPROXY, PGBOUNCER, PGPOOL


def main(engines):
    reasons = {name: availability(ENGINES[name]).why_not for name in engines}
    for names in (HAPROXY, PGBOUNCER, PGPOOL):
        reasons[names[0]] = "" if any(map(shutil.which, names)) else "It was not found."
    missing = [f"  {name}: {reason}" for name, reason in reasons.items() if reason]
    if missing:
        advice = "docs/testing.md lists the packages to install."
        sys.exit("\n".join(["The full test suite needs every server. Missing:", *missing, advice]))


if __name__ == "__main__":
    main(sys.argv[1:] or list(ENGINES))
