"""Measures the layout of a page in a browser."""

import json
import re
import subprocess
from typing import Any

import pytest

from orchestration.latency.sweep.report import RUN_TYPE as SWEEP
from tests.chromium import find_chromium
from tests.orchestration.report import simulated

MEASURE = """
<script>
  if (innerWidth < 1000) for (const fold of document.querySelectorAll("details")) fold.open = true;
  const scrolls = [...document.querySelectorAll(".wide:not(details:not([open]) *)")]
    .map(e => e.scrollWidth - e.clientWidth);
  const dark = getComputedStyle(document.querySelector("figure svg")).filter;
  const hint = getComputedStyle(document.querySelector("details .wide"), "::before").content;
  const page = document.documentElement;
  const chart = document.querySelector("main figure svg").getBoundingClientRect();
  const isWhole = chart.left >= 0 && chart.right <= innerWidth && chart.top < innerHeight;
  const noKeys = [...document.querySelectorAll("main *")].filter(
    e => e.scrollWidth > e.clientWidth && getComputedStyle(e).overflowX == "auto" && e.tabIndex < 0
  ).length;
  document.title = JSON.stringify({
    scrolls, dark, hint, isWhole, noKeys, isWider: page.scrollWidth > page.clientWidth});
</script>
"""


@pytest.fixture(scope="module")
def page(tmp_path_factory):
    """Measure a page with intervals, statuses, replica checks and errors, but no ack column."""
    rows = simulated.sweep()
    for row in rows:
        row |= {"uncorrected_ms": row["response_ms"], "uncorrected_samples": 1_000}
        if row["k"] == 3:
            row |= {"stamp": "generator-bound", "reason": "x"}
        if row["k"] == 5:
            row |= {"dropped": 5, "parity": {"status": "error", "replicas": []}}
            row["errors"] = {"outcome_unknown": 3}
    run_dir = simulated.write_run(tmp_path_factory.mktemp("run"), rows)
    SWEEP.write(run_dir)
    path = run_dir / "report.html"
    path.write_text(path.read_text().replace("</body>", f"{MEASURE}</body>"))
    return path


def measured(page, *options):
    """Return the page's layout measurements in a browser with these options."""
    command = [find_chromium(), "--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]
    profile = f"--user-data-dir={page.parent / 'profile'}"
    done = subprocess.run(
        [*command, profile, *options, page.as_uri()],
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    (title,) = re.findall(r"<title>(.*?)</title>", done.stdout)
    layout: dict[str, Any] = json.loads(title)
    return layout


def test_everything_fits_a_usual_window_and_charts_keep_their_colours(page):
    """At 1280 pixels nothing has to be scrolled sideways."""
    layout = measured(page, "--window-size=1280,900", "--blink-settings=preferredColorScheme=1")
    assert max(layout["scrolls"]) == 0
    assert layout["hint"] == "none"
    assert layout["dark"] == "none"
    assert not layout["isWider"]


def test_narrow_window_says_what_to_scroll_and_darkness_reaches_the_charts(page):
    """Tables scroll within themselves, by keyboard too, never the page; a hint stands above them.

    The first chart is on the first screen, and whole.
    """
    layout = measured(page, "--window-size=500,900", "--blink-settings=preferredColorScheme=0")
    assert layout["isWhole"]
    assert not layout["noKeys"]
    assert max(layout["scrolls"]) > 0
    assert "scroll" in layout["hint"]
    assert "invert" in layout["dark"]
    assert not layout["isWider"]
