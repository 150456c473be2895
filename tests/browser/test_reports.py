"""Reports and the list of runs, opened as files without a network."""

import pytest
from playwright.sync_api import expect

from orchestration.cli.main import run
from orchestration.commands.engines import compare as compare_engines
from tests.cluster.tool import ROOT
from tests.orchestration.report import simulated
from tests.orchestration.report.test_over_time import write_timeline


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


def test_two_ticked_runs_are_compared(root, new_page, assert_usable, monkeypatch):
    page = new_page((root / "index.html").as_uri(), offline=True)
    for box in page.get_by_role("checkbox").all():
        box.check()
    expect(page.locator(".plot path")).to_have_count(2)
    assert_usable(page)
    command = page.locator("pre").inner_text().split()
    assert command[:4] == ["quorumeter", "compare", "old", "new"]
    page.get_by_role("link", name="old").click()
    expect(page.locator("h1")).to_contain_text("k=3 adds")
    monkeypatch.chdir(root)
    assert run(command[1:]) == 0
    page.goto((root / "comparison" / "comparison.html").as_uri())
    expect(page.locator(".legend")).to_have_text("━ BASE━ NEW")
    assert_usable(page)


@pytest.mark.parametrize("kind", ["advice", "chaos", "saturate"])
def test_other_reports_are_usable(kind, new_page, assert_usable):
    page = new_page((ROOT / "reports" / "example" / kind / "report.html").as_uri())
    assert_usable(page)
    # Only a phone says that a table scrolls.
    assert page.locator(".wide").first.evaluate("table => table.scrollWidth <= table.clientWidth")


def test_chart_legend_and_footnote_are_readable_on_a_phone(root, new_page):
    page = new_page((root / "new" / "report.html").as_uri(), viewport={"width": 390, "height": 900})
    for text in ("figcaption", "figure .footnote"):
        size = page.locator(text).first.evaluate("element => getComputedStyle(element).fontSize")
        assert float(size.removesuffix("px")) >= 13


@pytest.mark.parametrize("folder", ["writes/now", "latest"])
def test_report_links_to_the_index(tmp_path, folder, new_page):
    run_dir = simulated.write_run(tmp_path / "writes/now", simulated.sweep([0]), run="writes/now")
    (tmp_path / "latest").symlink_to(run_dir)
    assert run(["report", str(run_dir)]) == run(["runs", "--out", str(tmp_path)]) == 0
    page = new_page((tmp_path / folder / "report.html").as_uri())
    page.get_by_role("link", name="All runs").click()
    expect(page.locator("h1")).to_have_text("1 run, newest first")


def test_comparison_of_engines_is_usable(tmp_path, new_page, assert_usable):
    folders = [
        simulated.write_run(tmp_path / name, simulated.sweep([0, 1]), engine=name)
        for name in ("local", "postgres", "mongodb")
    ]
    assert compare_engines(folders, tmp_path, is_quiet=True, is_json=True) == 0
    assert_usable(new_page((tmp_path / "engines" / "report.html").as_uri()))
