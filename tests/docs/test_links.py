"""Links between the pages and into the code."""

from __future__ import annotations

import pytest

from tests.docs.pages import PAGES, anchors_of, links_of, name_of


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
    reached, waiting = set(), [PAGES[0].parents[0] / "README.md"]
    while waiting:
        page = waiting.pop()
        if page in reached:
            continue
        reached.add(page)
        targets = [(page.parent / link.partition("#")[0]).resolve() for link in links_of(page)]
        waiting += [page for page in targets if page.suffix == ".md" and page.exists()]
        waiting += [page for folder in targets if folder.is_dir() for page in folder.glob("*.md")]
    assert not set(PAGES) - reached
