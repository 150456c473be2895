"""Reports and the list of runs, opened as files without a network."""

import pytest
from playwright.sync_api import expect

from orchestration.cli.main import run
from orchestration.commands.engines import compare as compare_engines
from orchestration.engines.interface.registry import ENGINES
from tests.cluster.tool import ROOT
from tests.orchestration.report import approval, simulated
from tests.orchestration.report.timelines import write_timeline

UNFOLD = "folds => folds.forEach(fold => fold.open = true)"


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("reports")
    for name, day in (("old", 1), ("new", 2)):
        rows = simulated.sweep([0, 3], cost_ms=day)
        more = {"label": "</script><b>", "started_at": f"2026-01-0{day}T00:00:00Z"}
        write_timeline(simulated.write_run(root / name, rows, **more))
        assert run(["report", str(root / name)]) == 0
    assert run(["runs", "--out", str(root)]) == 0
    return root


def test_chart_over_time_follows_switches_pointer_and_keys(root, new_page, assert_usable):
    page = new_page((root / "new" / "report.html").as_uri(), offline=True)
    page.locator("details").evaluate_all(UNFOLD)
    chart, legend = page.locator(".plot svg"), expect(page.locator(".legend"))
    chart.press("ArrowLeft")
    legend.to_have_text("━ k=0: 3━ k=3: 33seconds: 7")
    for name in ("p99", "k=0"):
        page.get_by_role("button", name=name).click()
    chart.hover(position={"x": chart.bounding_box()["width"] - 5, "y": 50})
    legend.to_have_text("━ k=3: 99seconds: 7")
    page.get_by_role("button", name="log scale").click()
    expect(chart).to_contain_text("p99 (ms)seconds102050100")
    assert_usable(page)


def test_report_has_its_drawings_without_scripts(root, new_page):
    page = new_page((root / "new" / "report.html").as_uri(), java_script_enabled=False)
    expect(page.locator("figure svg").first).to_be_in_viewport()


@pytest.mark.parametrize("width", [390, 900])
def test_only_a_table_that_overflows_has_the_hint_to_scroll(root, new_page, width):
    page = new_page(
        (root / "new" / "report.html").as_uri(), viewport={"width": width, "height": 900}
    )
    page.locator("details").evaluate_all(UNFOLD)
    page.wait_for_function(
        """() => {
          const tables = [...document.querySelectorAll(".wide:not(.answer *)")];
          const overflows = table => table.scrollWidth > table.clientWidth;
          const hasHint = table => getComputedStyle(table, "::before").fontSize != "0px";
          return tables.some(overflows) && tables.every(each => hasHint(each) == overflows(each));
        }"""
    )


def test_two_ticked_runs_are_compared(root, new_page, assert_usable, monkeypatch):
    page = new_page((root / "index.html").as_uri(), offline=True)
    for box in page.get_by_role("checkbox").all():
        box.check()
    expect(page.locator(".plot path")).to_have_count(2)
    assert_usable(page)
    command = page.locator("pre").inner_text().split()
    assert command[:4] == ["quorumeter", "compare", "old", "new"]
    page.get_by_role("link", name="old").click()
    expect(page.locator("h1")).to_contain_text("k=3")
    monkeypatch.chdir(root)
    assert run(command[1:]) == 0
    page.goto((root / "comparison" / "comparison.html").as_uri())
    expect(page.locator(".legend")).to_have_text("━ BASE━ NEW")
    assert_usable(page)


@pytest.mark.parametrize("width", [375, 1_024, 1_366])
def test_list_of_runs_shows_whole_sentences(root, new_page, width):
    page = new_page((root / "index.html").as_uri(), offline=True)
    page.set_viewport_size({"width": width, "height": 768})
    is_whole = "texts => texts.map(text => text.scrollWidth <= text.clientWidth)"
    assert {*page.locator(".what").evaluate_all(is_whole)} == {True}


def write_report(kind, folder):
    """Write an ordinary report of this kind, and return its page."""
    example = ROOT / "reports" / "example"
    if kind == "engines":
        runs = [
            simulated.write_run(folder / name, simulated.sweep([0, 1, 2]), engine=name)
            for name in ENGINES
        ]
        assert compare_engines(runs, folder, is_quiet=True, is_json=True) == 0
    elif kind == "advice":
        assert run(["advise", str(example), str(example / "chaos"), "--out", str(folder)]) == 0
    else:
        approval.RUNS[kind](folder / kind)
    return next((folder / kind).glob("*.html"))


@pytest.mark.parametrize(
    "kind", ["clean", "custom", "saturate", "chaos", "drill", "advice", "compare", "engines"]
)
def test_first_screen_has_the_answer(kind, tmp_path, new_page, assert_usable):
    page = new_page(write_report(kind, tmp_path).as_uri())
    chart, table = ".answer figure svg", ".answer table"
    for width, height, parts in ((390, 844, ["h1", chart]), (1280, 800, ["h1", chart, table])):
        page.set_viewport_size({"width": width, "height": height})
        for part in parts:
            box = page.locator(part).bounding_box()
            assert box["y"] + box["height"] <= height, (width, part)
        overflow = "({parentNode: frame}) => frame.scrollWidth - frame.clientWidth"
        assert page.locator(table).evaluate(overflow) == 0, width
    page.locator("details").evaluate_all(UNFOLD)
    assert_usable(page)


def test_chart_caption_is_readable_on_a_phone(root, new_page):
    page = new_page((root / "new" / "report.html").as_uri(), viewport={"width": 390, "height": 900})
    size = page.locator("figcaption").first.evaluate("text => getComputedStyle(text).fontSize")
    assert float(size.removesuffix("px")) >= 13


@pytest.mark.parametrize("folder", ["writes/now", "latest"])
def test_report_links_to_the_index(tmp_path, folder, new_page):
    run_dir = simulated.write_run(tmp_path / "writes/now", simulated.sweep([0]), run="writes/now")
    (tmp_path / "latest").symlink_to(run_dir)
    assert run(["report", str(run_dir)]) == run(["runs", "--out", str(tmp_path)]) == 0
    page = new_page((tmp_path / folder / "report.html").as_uri())
    page.get_by_role("link", name="All runs").click()
    expect(page.locator("h1")).to_have_text("1 run, newest first")
