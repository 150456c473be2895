"""The `quorumeter` command with blank charts, which saves a third of a short run's CPU time.

A test asks for it with the fixture `no_charts_in_commands`. The fixture `no_charts` does the same
for reports that a test writes in its own process.
"""

import sys

from orchestration.__main__ import main

# Any other command would only be slowed down by the imports below.
DRAWING_COMMANDS = {"sweep", "saturate", "chaos", "drill", "rehearse"}
is_requested = False


def command_line(*arguments):
    """Returns the words that start `quorumeter` for the current test."""
    is_blank = is_requested and arguments and arguments[0] in DRAWING_COMMANDS
    return [sys.executable, "-m", __name__ if is_blank else "orchestration", *map(str, arguments)]


def draw_no_charts():
    from orchestration.report import charts, media  # noqa: PLC0415 - only the command needs them

    blank = {
        # A later run replaces only a picture that has this signature.
        "png": f"Software\0{charts.MADE_BY}".encode(),
        "svg": b'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1 1"></svg>',
    }

    def blank_charts(document):
        return {
            f"{chart.name}.{suffix}": content
            for chart in document.charts
            for suffix, content in blank.items()
        }

    media.charts = blank_charts
    charts.import_in_background = lambda _executor: None


if __name__ == "__main__":
    draw_no_charts()
    main()
