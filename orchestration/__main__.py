"""The command ``quorumeter``; ``python -m orchestration`` is the same."""

import gc
import signal
import sys


def main() -> None:
    """Run the command line and exit with its code."""
    gc.set_threshold(20_000)  # with the default, collections take a tenth of the imports' time
    try:
        # Imported late, so that Ctrl-C during the import prints no traceback.
        from orchestration.cli.exit_codes import run_to_exit_code  # noqa: PLC0415
    except KeyboardInterrupt:
        sys.stderr.write("quorumeter: stopped by SIGINT\n")
        sys.exit(128 + signal.SIGINT)

    exit_code = run_to_exit_code(_run)
    gc.freeze()  # collecting the objects of the charts and modules would delay the exit by 0.5 s
    sys.exit(exit_code)


def _run() -> int:
    from orchestration.cli.main import run  # noqa: PLC0415 - late, to report a failed import

    return run(sys.argv[1:])


if __name__ == "__main__":
    main()
