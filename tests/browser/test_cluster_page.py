"""The page of ``quorumeter web``, used as a teacher and a class would."""

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.test_web import playing
from tests.cluster.tool import Tool


@pytest.fixture
def tool(tmp_path):
    yield (tool := Tool(tmp_path))
    tool.assert_nothing_left()


def press(page, group, text):
    buttons = page.get_by_role("group", name=group, exact=True)
    (button := buttons.get_by_role("button", name=text, exact=True)).click()
    return button


def card(page, name):
    return page.get_by_role("article", name=name, exact=True)


def expect_acknowledged(page, pattern):
    expect(page.locator("#outcomes .legend span").first).to_have_text(re.compile(f": {pattern}$"))


def test_lesson_on_what_k_buys(tool, new_page, assert_usable, tmp_path):
    with playing(tool) as web:
        page = new_page(web.page)
        sentence = expect(page.locator("h1"))
        expect_acknowledged(page, r"[45]\d")
        press(page, "Write quorum k", "5")
        sentence.to_have_text(
            "A write waits for 5 of 5 followers: it survives the loss of the leader and 4 more."
        )
        expect(page.locator("#costs .good")).to_have_text(re.compile(r"k=5[\d.]+ ms"))
        press(page, "follower5", "Freeze")
        sentence.to_have_text(
            "Writes wait for 5 followers, and 4 answer: no write is acknowledged."
        )
        expect_acknowledged(page, "0")
        expect(page.locator("#times .legend")).to_contain_text("p50: \N{EN DASH}")
        expect(page.locator("#costs .good")).to_contain_text("too few answer")
        press(page, "Write quorum k", "3")
        sentence.to_have_text(
            "A write waits for 3 of 5 followers: it survives the loss of the leader and 2 more."
        )
        expect_acknowledged(page, r"[45]\d")
        # The outage is a gap in the line, and shaded.
        assert page.locator("[data-name=p50]").get_attribute("d").count("M") > 1
        assert page.locator("#times rect").count()
        press(page, "leader", "Kill")
        sentence.to_have_text("No node leads: no write is acknowledged.")
        expect_acknowledged(page, "0")
        press(page, "follower1", "Lead")
        expect(card(page, "follower1")).to_contain_text("leads")
        expect(page.locator("#failover")).to_contain_text("with every acknowledged write")
        expect(card(page, "leader")).to_contain_text("old leader")
        expect_acknowledged(page, r"[45]\d")
        for name, action, state in (
            ("follower5", "Thaw", "follows"),
            ("leader", "Start", "follows"),
            ("follower2", "Cut off", "cut off"),
        ):
            press(page, name, action)
            expect(card(page, name)).to_contain_text(state)
        expect(card(page, "follower2")).to_contain_text("in 0% of quorums")
        expect(press(page, "Link delays", "none")).to_have_attribute("aria-pressed", "true")
        for rate, seen in (("200", r"(19|20)\d"), ("10", "10")):
            press(page, "Writes/s", rate)
            expect_acknowledged(page, seen)
        expect(page.locator("tbody tr").first).to_contain_text(
            "k=3, delays none, 10/s, follower2 cut off"
        )
        assert_usable(page)
        with page.expect_download() as download:
            page.get_by_text("Save this page").click()
        download.value.save_as(tmp_path / "saved.html")
    expect(page.get_by_role("status")).to_contain_text("does not answer")
    saved = new_page((tmp_path / "saved.html").as_uri(), offline=True)
    expect(saved.locator("h1")).to_contain_text("3 of 5 followers")
    expect(saved.locator("[data-name=p50]")).to_be_visible()
    expect(saved.get_by_role("button")).to_have_count(0)
    assert tool.run(*saved.locator("pre").inner_text().split()[1:], "--dry-run").returncode == 0


def test_class_watches_what_the_teacher_does_in_locusts_tab(tool, new_page):
    """This fails if Locust changes the names that tab.html relies on."""
    with playing(tool, "--followers", "2", "--web-host", "127.0.0.1") as web:
        teacher, student = new_page(web.printed), new_page(web.page)
        assert teacher.url == web.page
        expect_acknowledged(teacher, r"[45]\d")
        teacher.get_by_text("Locust's own page").click()
        expect(teacher.get_by_text("The cluster's page")).to_be_visible()
        teacher.get_by_role("tab", name="Cluster").click()
        press(teacher.frame_locator("iframe"), "Write quorum k", "2")
        expect(student.locator("h1")).to_contain_text("2 of 2 followers")
        expect(student.get_by_role("button")).to_have_count(0)
        teacher.get_by_role("button", name="Edit").click()
        expect(teacher.locator("[name=rate]")).to_have_value("50")
        expect(teacher.locator("[name=userCount]")).to_be_hidden()
        teacher.locator("[name=rate]").fill("0")
        expect(teacher.locator("[name=userCount]")).to_be_visible()
