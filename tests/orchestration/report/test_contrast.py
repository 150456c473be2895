"""The text of every chart can be read: its colour against the page's, by day and in the dark."""

import re
from functools import cache

import numpy as np
import pytest
from matplotlib.colors import to_rgb

from orchestration.decide.advise.wording.report import document as advice_page
from orchestration.decide.compare_engines import compare_engines
from orchestration.decide.compare_engines import document as engines_page
from orchestration.failover.chaos.report import document as chaos_page
from orchestration.failover.chaos.results import summarise as summarise_chaos
from orchestration.report.charts import to_svg
from tests.orchestration.decide.advise.local_runs import advice, measured, run_with_losses
from tests.orchestration.failover.chaos.contradicting import contradiction
from tests.orchestration.failover.chaos.simulated import MS, cluster, lost_leader
from tests.orchestration.report.approval import FOLDER

# WCAG 2.2, for text of usual size.
LEAST = 4.5


@cache
def drawings():
    """Charts of each kind of run as SVG: those that are approved, and of the kinds without any."""
    chaos = run_with_losses(10)
    chaos.rounds.append(lost_leader(k=0, fault="isolate", led_ns=3_000 * MS))
    lines = {fault: [100.0] * 59 for fault in ("crash", "isolate")}
    chaos.parts = [cluster(k=k, part=k, timeline=lines) for k in range(4)]
    chaos.parts[1].contradiction = contradiction("a scandal")
    pages = [
        chaos_page(chaos, summarise_chaos(chaos)),
        advice_page(advice(), ""),
        engines_page(compare_engines([measured()])),
    ]
    svgs = {chart.name: to_svg(chart.draw()).decode() for page in pages for chart in page.charts}
    return svgs | {path.name: path.read_text("utf-8") for path in FOLDER.glob("*.svg")}


def in_the_dark(colour):
    """What `invert(91.4%) hue-rotate(180deg)` makes of it, as the page does (filter-effects-1)."""
    inverted = 0.914 - 0.828 * colour
    grey = np.array([0.213, 0.715, 0.072])
    return np.clip(2 * grey @ inverted - inverted, 0, 1)


def luminance(colour):
    """Of an sRGB colour, 0 to 1."""
    linear = np.where(colour <= 0.04045, colour / 12.92, ((colour + 0.055) / 1.055) ** 2.4)
    return float(linear @ [0.2126, 0.7152, 0.0722])


def contrast(first, second):
    """The ratio of WCAG, 1 to 21."""
    dark, light = sorted(map(luminance, (first, second)))
    return (light + 0.05) / (dark + 0.05)


@pytest.mark.parametrize("is_dark", [False, True])
def test_text_of_every_chart_can_be_read(*, is_dark):
    """Labels of curves too, whatever the colour of the curve."""
    shown = in_the_dark if is_dark else np.array
    pale = {}
    for name, svg in drawings().items():
        texts = re.findall(r"<text style=\"([^\"]*)\"", svg)
        assert texts, name
        for style in texts:
            fill = re.search("fill: (#[0-9a-f]{6})", style)
            colour = np.array(to_rgb(fill[1] if fill else "black"))
            ratio = contrast(shown(colour), shown(np.ones(3)))
            if ratio < LEAST:
                pale[name, fill and fill[1]] = round(ratio, 2)
    assert not pale
