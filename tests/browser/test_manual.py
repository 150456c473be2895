"""The site that `nox -s docs` has built, opened from its files."""

import pytest
from playwright.sync_api import expect

from tests.docs.pages import PAGES, ROOT, name_of

SITE = ROOT / "build" / "site"


@pytest.mark.parametrize(
    ("words", "page"),
    [
        ("--threshold", "docs/guides/ci.html"),
        ("asyncpg", "docs/reference/pools.html"),
        ("parity", "docs/reference/options.html"),
        ("exit code 99", "docs/reference/commands.html"),
    ],
)
def test_search_leads_to_the_right_page_without_a_network(new_page, words, page):
    site = new_page((SITE / "index.html").as_uri(), offline=True)
    site.get_by_placeholder("Search").fill(words)
    site.keyboard.press("Enter")
    expect(site.locator(".search-summary")).to_contain_text("Search finished")
    site.locator("ul.search > li > a").first.click()
    assert site.url.partition("#")[0] == (SITE / page).as_uri()


def test_every_page_fits_a_phone_and_needs_only_its_own_files(new_page):
    site = new_page("about:blank", viewport={"width": 390, "height": 800})
    failed = []
    site.on("requestfailed", lambda request: failed.append(request.url))
    site.context.set_offline(True)
    for page in PAGES:
        site.goto((SITE / name_of(page)).with_suffix(".html").as_uri())
        assert site.evaluate("document.documentElement.scrollWidth") <= 390, name_of(page)
    assert not failed
