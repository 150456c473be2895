"""What holds for every test."""

import os
import signal
import sys
from tempfile import TemporaryDirectory

from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.suites"]

# Time limits would make the result depend on the load of the machine. Every run tries the same
# examples, unless --hypothesis-seed chooses others.
settings.register_profile(
    "repeatable",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not any(word.startswith("--hypothesis-seed") for word in sys.argv),
)
settings.load_profile("repeatable")

# No test may end or change the cluster that a user has kept: `quorumeter down` is among the tests.
_state = TemporaryDirectory(prefix="quorumeter-tests-", ignore_cleanup_errors=True)
os.environ["QUORUMETER_STATE_DIR"] = _state.name

# Under nohup, or in the background of a script, some signals are ignored, by all children too: what
# is to end by Ctrl-C or with its terminal would go on. A terminal's own tests begin without that.
for name in ("SIGINT", "SIGHUP"):
    signum = getattr(signal, name, None)
    if signum is not None and signal.getsignal(signum) == signal.SIG_IGN:
        is_ctrl_c = signum == signal.SIGINT
        signal.signal(signum, signal.default_int_handler if is_ctrl_c else signal.SIG_DFL)
