"""Links between the pages and into the code."""

import re
import tomllib

import pytest

from tests.docs.pages import PAGES, ROOT, anchors_of, inline_code_of, links_of, name_of


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_relative_link_leads_somewhere(page):
    """Every link leads to an existing file and heading."""
    broken: list[str] = []
    for link in links_of(page):
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        if not target.exists() or (anchor and anchor not in anchors_of(target)):
            broken.append(link)
    assert not broken, f"{name_of(page)} links to what is not there: {broken}"


def test_pages_are_all_reachable_from_the_readme():
    """No page is written that nobody finds."""
    reached, waiting = set(), [ROOT / "README.md"]
    while waiting:
        page = waiting.pop()
        if page in reached:
            continue
        reached.add(page)
        targets = [(page.parent / link.partition("#")[0]).resolve() for link in links_of(page)]
        waiting += [page for page in targets if page.suffix == ".md" and page.exists()]
        waiting += [page for folder in targets if folder.is_dir() for page in folder.glob("*.md")]
    assert not set(PAGES) - reached


def test_manual_links_only_to_files_that_are_installed_with_it():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    installed = project["tool"]["hatch"]["build"]["targets"]["wheel"]["shared-data"]
    outside = []
    for page in ROOT.glob("docs/**/*.md"):
        for link in links_of(page):
            target = (page.parent / link.partition("#")[0]).resolve()
            if not any(target.is_relative_to((ROOT / folder).resolve()) for folder in installed):
                outside.append((name_of(page), link))
    assert not outside


def test_source_files_that_pages_name_exist():
    """These paths are not links, because the installed manual would lack their targets."""
    source_path = re.compile(r"(kv_app|orchestration|tests)/[\w/.]+")
    paths = {code for page in PAGES for code in inline_code_of(page) if source_path.fullmatch(code)}
    assert paths
    assert not [path for path in paths if "NAME" not in path and not (ROOT / path).exists()]
