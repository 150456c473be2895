"""Different names never share a label, however short it is."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording import report as advise_report
from orchestration.decide.compare import report as compare_report
from orchestration.decide.compare.results import compare
from orchestration.report.names import short_names
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.latency.sweep.custom_reports import reported
from tests.orchestration.report.chart_rules import faults_of
from tests.orchestration.report.simulated_custom import Request, sweep

KINDS = ("orders", "invoices", "subscriptions")
CANCELS = [f"PUT /api/v1/customers/{kind}/{{id}}/payments/cancel" for kind in KINDS]
LABELS = [f"PUT …/{kind}…/cancel" for kind in KINDS]
# Arbitrary texts hardly ever look alike, so most names are made of the same few parts.
PARTS = st.sampled_from(["GET ", "/api", "/a", "/b", "x" * 20, "…", " #1", " #2", " ", "\n", "\\n"])
NAMES = st.lists(PARTS, max_size=8).map("".join) | st.text()


@given(st.lists(NAMES, max_size=12), st.integers(10, 30))
@example(["a", "a ", "a #1"], 10)
@example(["\x1b", r"\x1b"], 10)
def test_different_names_have_labels_that_read_differently(names, characters):
    labels = short_names(names, characters)
    assert len({" ".join(labels[name].split()) for name in names}) == len({*names})
    assert all(len(label) <= characters + len(" #12") for label in labels.values())
    assert labels == short_names(reversed(names), characters)


@pytest.mark.parametrize(
    ("names", "labels"),
    [
        (["GET /a", "GET /b"], ["GET /a", "GET /b"]),
        (CANCELS[:1], ["PUT /api/v1/cu…payments/cancel"]),
        (CANCELS, LABELS),
        (
            [*CANCELS, *(name.replace("cancel", "refund") for name in CANCELS)],
            [*LABELS, *(label.replace("cancel", "refund") for label in LABELS)],
        ),
    ],
)
def test_label_keeps_what_tells_the_names_apart(names, labels):
    found = short_names(names)
    assert [found[name] for name in names] == labels


def run_of(folder, commits):
    requests = {name: Request(number) for name, number in zip(CANCELS, commits, strict=True)}
    return reported(folder, sweep(requests))


def row_labels(chart):
    figure = chart.draw()
    assert faults_of(figure) == []
    return [label.get_text() for label in figure.axes[0].get_yticklabels()]


def test_chart_of_a_sweep_tells_the_requests_apart(tmp_path):
    *_, document = run_of(tmp_path, [3, 2, 1])
    (chart,) = [chart for chart in document.charts if chart.name == "added_latency"]
    assert row_labels(chart) == LABELS


def test_chart_of_a_comparison_says_which_request_changed(tmp_path):
    base, new = run_of(tmp_path / "base", [1, 1, 1])[0], run_of(tmp_path / "new", [1, 5, 1])[0]
    document = compare_report.document(compare(base, new), base, new)
    assert any("invoices" in label for label in row_labels(document.chart))


def test_chart_of_a_memo_says_which_request_it_shows(tmp_path):
    run, *_ = run_of(tmp_path, [1, 5, 1])
    conditions = Conditions(failures_per_year=1, writes_per_s=None, requirements=())
    document = advise_report.document(advise([run], [], conditions), run)
    assert "invoices" in document.chart.draw().axes[0].get_title("left")


def test_each_of_many_look_alikes_keeps_its_own_part():
    names = [f"PUT /api/v1/customers/{number}/payments/cancel" for number in range(200)]
    labels = short_names(names)
    assert [labels[name] for name in names] == [f"PUT …/{n}…/cancel" for n in range(200)]
