"""Operates the live page in a browser."""

import re

from playwright.sync_api import expect


def press(page, group, text):
    buttons = page.get_by_role("group", name=group, exact=True)
    (button := buttons.get_by_role("button", name=text, exact=True)).click()
    return button


def expect_loss(page):
    expect(page.locator("#failovers .lost")).to_have_text(
        re.compile(
            r"follower2 was promoted \(forced\)\. At least [\d,]+ writes acknowledged at k=0"
        )
    )
    row = page.locator("tr.lost", has_text="k=0, leader partitioned").first
    expect(row.locator(".bad")).to_have_text(re.compile(r"≥ [\d,]+"))
    expect(page.locator("#outcomes text.loss")).to_have_text(re.compile(r"\d lost( at k=0)?$"))
