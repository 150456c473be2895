"""Reports and the list of runs, opened as files without a network."""

import shutil

import pytest
from playwright.sync_api import expect

from orchestration.cli.main import run
from orchestration.decide.compare_engines import compare as compare_engines
from orchestration.engines.interface.registry import ENGINES
from orchestration.report.document import Document, Prose
from tests.cluster.tool import ROOT
from tests.orchestration.failover.rehearsal.simulated import save, storing
from tests.orchestration.report import approval, media, simulated, simulated_custom
from tests.orchestration.report.timelines import write_timeline

UNFOLD = "folds => folds.forEach(fold => fold.open = true)"
PHONE = {"width": 390, "height": 844}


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
    page.get_by_role("link", name="All runs").click()
    expect(page.locator("h1")).to_have_text("2 runs and 1 comparison, newest first")
    expect(page.get_by_role("checkbox")).to_have_count(2)
    assert_usable(page)
    page.get_by_role("link", name="comparison").click()
    expect(page.locator(".results")).to_contain_text("BASE")


@pytest.mark.parametrize("is_rewritten", [False, True])
def test_selection_survives_back(root, tmp_path, new_page, is_rewritten):
    """A run that ends in the meantime moves the others down the list."""
    for name in ("old", "new"):
        shutil.copytree(root / name, tmp_path / name)
    shutil.copytree(root / "old", tmp_path / "another")
    assert run(["runs", "--out", str(tmp_path)]) == 0
    page = new_page((tmp_path / "index.html").as_uri())
    for name in ("old", "new"):
        page.get_by_label(f"Compare {name}").check()
    page.get_by_role("link", name="old").click()
    expect(page.locator("h1")).to_contain_text("k=3")
    if is_rewritten:
        shutil.copytree(root / "new", tmp_path / "recent")
        assert run(["runs", "--out", str(tmp_path)]) == 0
    page.go_back()
    expect(page.locator("pre")).to_have_text("quorumeter compare old new --out comparison")
    expect(page.locator(".plot svg")).to_be_visible()
    expect(page.get_by_role("checkbox", checked=True)).to_have_count(2)
    expect(page.get_by_label("Compare another")).to_be_disabled()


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
    elif kind in {"lab", "estimate"}:
        run(["report", str(shutil.copytree(example / kind, folder / kind))])
    elif kind == "names":
        requests = {f"PUT /api/v1/{'customers/' * 4}cancel": simulated_custom.Request(1)}
        rows = simulated_custom.sweep(requests | simulated_custom.SHOP)
        simulated_custom.write_run(folder / kind, rows, simulated_custom.LOCUSTFILE)
        run(["report", str(folder / kind)])
    elif kind == "rehearsal":
        run(["report", str(save(folder / kind, {"crash": storing(lost=3)}))])
    elif kind in {"drills", "rehearsals"}:
        compared = example / "drill"
        if kind == "rehearsals":
            compared = save(folder / "run", {"crash": storing(lost=3)})
        assert run(["compare", str(compared), str(compared), "--out", str(folder / kind)]) == 0
    else:
        approval.RUNS[kind](folder / kind)
    return next((folder / kind).glob("*.html"))


KINDS = ["clean", "custom", "saturate", "chaos", "drill", "advice", "compare", "engines"]


@pytest.mark.parametrize("kind", KINDS)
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


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize(
    "kind", [*KINDS, "lab", "names", "estimate", "rehearsal", "drills", "rehearsals"]
)
def test_every_column_can_be_seen_on_a_phone(kind, tmp_path, new_page):
    page = new_page(write_report(kind, tmp_path).as_uri(), viewport=PHONE)
    page.locator("details").evaluate_all(UNFOLD)
    hidden = page.locator("th:not(:visible), td:not(:visible)")
    switches = page.get_by_label("Show all columns")
    assert switches.count() == min(hidden.count(), 1)
    for switch in switches.all():
        switch.check()
    expect(hidden).to_have_count(0)
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    covered = page.locator("th").evaluate_all(
        """headings => headings.filter(heading => !["start", "end"].some(inline => {
          heading.scrollIntoView({ block: "center", inline });
          const { right, top, height } = heading.getBoundingClientRect();
          return heading.contains(document.elementFromPoint(right - 4, top + height / 2));
        })).map(heading => heading.textContent)"""
    )
    assert covered == []
    page.wait_for_function(
        """() => [...document.querySelectorAll(".wide")]
          .filter(table => table.scrollWidth > table.clientWidth)
          .map(table => getComputedStyle(table, "::before"))
          .every(hint => hint.content.includes("scroll") && hint.fontSize != "0px")"""
    )
    page.set_viewport_size({"width": 1280, "height": 800})
    expect(switches).to_be_hidden()


@pytest.mark.usefixtures("no_charts")
def test_sentences_in_a_table_leave_its_rows_low_on_a_phone(tmp_path, new_page):
    folder = shutil.copytree(ROOT / "reports" / "example" / "chaos", tmp_path / "chaos")
    run(["report", str(folder)])
    page = new_page((folder / "report.html").as_uri(), viewport=PHONE)
    page.locator("details").evaluate_all(UNFOLD)
    rows = page.get_by_role("group", name="Checks").locator("tbody tr")
    assert max(rows.evaluate_all("rows => rows.map(row => row.offsetHeight)")) < 150


def open_document(new_page, folder, **content):
    path = folder / "report.html"
    path.write_text(media.page(Document(name="run", sentence="It works.", **content)), "utf-8")
    return new_page(path.as_uri())


@pytest.mark.parametrize("place", ["h2 + p", "pre"])
def test_command_breaks_neither_in_an_option_nor_before_a_period(tmp_path, new_page, place):
    command = "quorumeter chaos --resume reports/chaos/20260101T000000Z --rate 100 --kills 61"
    prose = Prose(heading="Next", paragraphs=[f"Run `{command}`."])
    page = open_document(new_page, tmp_path, blocks=[prose], next_command=command)
    broken = page.locator(place).evaluate(
        """paragraph => {
          const walker = document.createTreeWalker(paragraph, NodeFilter.SHOW_TEXT);
          const letters = [];
          while (walker.nextNode()) {
            for (let index = 0; index < walker.currentNode.length; index++) {
              const range = new Range();
              range.setStart(walker.currentNode, index);
              range.setEnd(walker.currentNode, index + 1);
              letters.push(range);
            }
          }
          const box = index => letters[index].getBoundingClientRect();
          const broken = new Set();
          for (let width = 250; width < 700; width += 3) {
            paragraph.style.width = `${width}px`;
            for (const match of paragraph.textContent.matchAll(/--\\w+|\\d\\./g)) {
              const [first, last] = [box(match.index), box(match.index + match[0].length - 1)];
              if (last.left < first.left || last.top > first.top + 8) broken.add(match[0]);
            }
          }
          return [...broken];
        }"""
    )
    assert broken == []


def test_printed_heading_stays_with_its_text(tmp_path, new_page):
    """Columns break by the same rules as pages, and a script can measure them."""
    blocks = [Prose(heading=f"Part {number}", paragraphs=["Text."] * 2) for number in range(9)]
    page = open_document(new_page, tmp_path, blocks=blocks[:3], details=blocks[3:])
    page.emulate_media(media="print")
    alone = page.locator("main").evaluate(
        """main => {
          const left = element => element.getBoundingClientRect().left;
          const alone = new Set();
          for (let height = 200; height < 400; height += 5) {
            main.style = `columns: 300px; column-fill: auto; height: ${height}px`;
            for (const heading of main.querySelectorAll("h2, summary")) {
              const next = heading.nextElementSibling;
              const text = next.querySelector("summary") ?? next;
              if (left(text) > left(heading)) alone.add(heading.textContent);
            }
          }
          return [...alone];
        }"""
    )
    assert alone == []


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
