"""The command ``quorumeter``; ``python -m orchestration`` is the same."""

import signal
import sys
from importlib.util import find_spec

from orchestration.errors import ExitCode
from orchestration.installation import command_to_add_extra

# One module of each package of the [bench] extra that the node does without.
_BENCH_MODULES = (
    "filelock",
    "hdrh",
    "jinja2",
    "locust",
    "matplotlib",
    "platformdirs",
    "psutil",
    "rich",
)


def main() -> None:
    """Run the command line and exit with its code; if the extra is missing, say so."""
    missing = [name for name in _BENCH_MODULES if find_spec(name) is None]
    if missing:
        sys.stderr.write(
            "quorumeter: This installation can only run a node of the built-in store. The command "
            f"line needs the bench extra (missing: {', '.join(missing)}). To install it, run: "
            f"{command_to_add_extra('bench')}\n"
        )
        sys.exit(ExitCode.USAGE)
    try:
        # Imported late, because it needs the modules that were just checked.
        from orchestration.cli.exit_codes import run_to_exit_code  # noqa: PLC0415
    except KeyboardInterrupt:
        sys.stderr.write("quorumeter: stopped by SIGINT\n")
        sys.exit(128 + signal.SIGINT)

    sys.exit(run_to_exit_code(_run))


def _run() -> int:
    from orchestration.cli.main import run  # noqa: PLC0415 - late, to report a failed import

    return run(sys.argv[1:])


if __name__ == "__main__":
    main()
