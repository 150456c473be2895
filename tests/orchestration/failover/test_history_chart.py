"""The picture of a history: a bar for each operation, in the order of what happened."""

import pytest
from hypothesis import given, settings
from matplotlib.colors import same_color

from orchestration.failover import history_chart
from orchestration.failover.history_chart import Span
from orchestration.report import charts as report_charts
from tests.orchestration.histories.small import did, registers
from tests.orchestration.report.chart_rules import faults_of, key_of, text_named

pytestmark = pytest.mark.extended

OLD = did("write", "a", 0, 4_000_000, key="x", process=1)
NEW = did("write", "b", 5_000_000, 900_000_000, key="x", process=2)
STALE = did("read", "a", 1_000_000_000, 1_000_500_000, key="x", process=3)
OTHER = did("write", "c", 1_000_000, 2_000_000, key="y", process=4)


def drawn(operations, witness, *spans):
    """The axes, and all that is written on the picture."""
    figure = history_chart.draw(operations, witness, "What happened.", spans=spans)
    [axes] = figure.axes
    with report_charts.style():
        figure.canvas.draw()  # ticks have their texts from then on
    texts = [*figure.texts, *axes.texts, *axes.get_xticklabels(), *axes.get_yticklabels()]
    return axes, "\n".join([*(text.get_text() for text in texts), *key_of(figure)])


def test_each_event_is_one_step_from_the_next():
    """On a true time scale, an operation of one millisecond would be invisible."""
    axes, texts = drawn([OLD, OTHER, NEW, STALE], [OLD, NEW, STALE])
    bars = [(bar.get_x(), bar.get_width()) for bar in axes.patches]
    assert bars == [(0, 3), (1, 1), (4, 1), (6, 1)]
    assert {"0.0", "5.0", "900.0", "1,000.5"} <= {*texts.split("\n")}


@pytest.mark.parametrize("origin_ns", [1_700_000_000 * 10**9, 2**64])
def test_large_times_are_drawn_like_small_ones(origin_ns):
    """A float cannot tell apart the nanoseconds since 1970."""
    write = did("write", "a", origin_ns, origin_ns + 10, key="x", process=1)
    read = did("read", "b", origin_ns + 20, origin_ns + 30, key="x", process=2)
    axes, _ = drawn([write, read], [])
    assert [(bar.get_x(), bar.get_width()) for bar in axes.patches] == [(0, 1), (2, 1)]


def test_contradicting_operations_stand_out():
    """They say what they did; other keys are grey, and the legend names only what is there."""
    axes, texts = drawn([OLD, OTHER, NEW, STALE], [OLD, NEW, STALE])
    colours = [bar.get_facecolor() for bar in axes.patches]
    assert same_color(colours[0], report_charts.VERMILLION)
    assert same_color(colours[3], report_charts.BLUE)
    assert same_color(colours[1], report_charts.faded(report_charts.GREY, 0.8))
    assert all(words in texts for words in ('wrote "a"', 'wrote "b"', 'read "a"', "other keys"))
    assert '"c"' not in texts
    assert "outcome unknown" not in texts


def test_failed_write_is_hollow():
    """Else the read after it would look stale."""
    failed = did("write", "b", 5_000_000, 6_000_000, key="x", outcome="failed")
    axes, _ = drawn([OLD, failed, STALE], [])
    assert [same_color(bar.get_facecolor(), "white") for bar in axes.patches] == [
        False,
        True,
        False,
    ]


def test_long_sentence_is_wrapped_into_lines_that_can_be_read():
    """It would else shrink to a hairline."""
    figure = history_chart.draw(
        [OLD], [], "Process 3 read what was replaced long ago. " * 9, ["History: h.jsonl"]
    )
    assert text_named(figure, "subtitle").split().count("Process") == 9
    assert faults_of(figure) == []


def test_fault_is_shaded_where_it_was():
    """One outside of the picture is not."""
    during = Span("crash", 900_000_000, 1_000_000_000)
    before = Span("isolate", -10, -5)
    axes, texts = drawn([OLD, NEW, STALE], [NEW, STALE], during, before)
    [shade] = [bar for bar in axes.patches if same_color(bar.get_facecolor()[:3], "#D9D9D9")]
    assert (shade.get_x(), shade.get_width()) == (3, 1)
    assert "crash" in texts
    assert "isolate" not in texts


def test_names_of_faults_overlap_neither_labels_nor_each_other():
    others = [did("read", None, 6 + n, 7 + n, key="y", process=10 + n) for n in range(14)]
    spans = Span("network partition", 0, 6), Span("long network partition", 7, 12)
    axes, texts = drawn([OLD, *others, STALE], [OLD, STALE], *spans)
    boxes = [text.get_window_extent() for text in axes.texts]
    assert all(not box.count_overlaps(boxes[:n]) for n, box in enumerate(boxes))
    assert {" network partition", 'wrote "a"'} <= {*texts.split("\n")}


def test_labels_keep_apart_and_inside():
    """However close the operations are, and however long their names and values."""
    process = "client-3f2504e0-4f89-11d3-9a0c-0305e82c3301"
    near = [
        did("write", "order-1001", 10, 11, process=process),
        did("write", "order-1002", 12, 13, process=process),
        did("read", "order-1001", 14, 15, process=process),
        did("read", "\N{CJK UNIFIED IDEOGRAPH-8336}", 16, 17, process="b"),
        did("read", "v" * 200, 18, 19, process="b"),
    ]
    axes, texts = drawn(near, near)
    boxes = [text.get_window_extent() for text in axes.texts]
    assert all(not box.count_overlaps(boxes[:n]) for n, box in enumerate(boxes))
    figure = axes.figure.bbox
    assert all(figure.x0 <= box.x0 and box.x1 <= figure.x1 for box in boxes)
    assert {'wrote "order-1001"', 'wrote "order-1002"', 'read "order-1001"'} <= {*texts.split("\n")}
    assert "clie\N{HORIZONTAL ELLIPSIS}c3301" in texts


@settings(max_examples=15, deadline=None)
@given(registers("read", "write", "delete", "cas", most=8).filter(bool))
def test_any_history_can_be_drawn(history):
    """Unknown outcomes and operations that never ended reach to the right edge or have dots."""
    history.sort(key=lambda operation: operation.start_ns)
    axes, texts = drawn(history, [])
    assert len(axes.patches) == len(history)
    assert ("outcome unknown" in texts) == any(
        operation.outcome in history_chart.OPEN for operation in history
    )
    assert ("hollow" in texts) == any(operation.outcome == "failed" for operation in history)
