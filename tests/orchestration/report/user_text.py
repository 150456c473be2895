"""Finds a user's text in rendered reports."""

from html.parser import HTMLParser

from markdown_it import MarkdownIt

from orchestration.report import media
from orchestration.report.document import (
    Document,
)

MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
UNCHANGED = [
    "eu-central-1a",
    "*rack*",
    "__init__",
    "`rack`",
    "one ` tick",
    "``` sh",
    "use `<u>nvme</u>`",
    "</script><img src=x>",
    "a|b",
    "`a\\|b`",
    "C:\\runs\\*\\",
    "[text](page.html)",
    "![text](picture.png)",
    "&amp; &#42; &lt;",
    "~~old~~",
    "# 1 #",
    "1. first",
    "- item",
    "> quoted",
    "---",
    "[bold]x[/bold]",
    'url(#a) id="b"',
    "]]> {{ 1 }} $x$",
    "東京",
]
SPELLED_OUT = {
    "two\n# lines": r"two\n# lines",
    "back\rover": r"back\rover",
    "\x1b[2Jclear": r"\x1b[2Jclear",
    "nul\x00": r"nul\x00",
    "turn\u202eed": r"turn\u202eed",
    "latin\udce9": r"latin\udce9",
    "no\uffff": r"no\uffff",
}
SHOWN = {name: name for name in UNCHANGED} | SPELLED_OUT


class Parsed(HTMLParser):
    """The elements of an HTML text other than code, and its visible text."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.text = ""
        self.feed(html)
        self.close()

    def handle_starttag(self, tag, attrs):  # noqa: ARG002 - as in the base class
        if tag != "code":
            self.tags.append(tag)

    def handle_data(self, data):
        self.text += "" if self.cdata_elem else data


def markdown(document: Document) -> str:
    return MARKDOWN.render(media.render_markdown(document, has_charts=True))
