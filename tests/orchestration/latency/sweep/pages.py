"""Parses the HTML report of a sweep."""

from html.parser import HTMLParser

VOID = {"meta", "link", "img", "br", "hr", "input"}
NO_ICON = "data:,"  # keeps a browser from asking for one


class Page(HTMLParser):
    """Collects what a page refers to, and checks that its tags are closed in order."""

    def __init__(self):
        super().__init__()
        self.references: list[str] = []
        self.ids: list[str] = []
        self.open: list[str] = []

    def handle_starttag(self, tag, attrs):
        """Note references and ids."""
        for name, value in attrs:
            if name in {"src", "href", "xlink:href", "action", "data"} and value != NO_ICON:
                self.references.append(value or "")
            if name == "id":
                self.ids.append(value or "")
        if tag not in VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag, attrs):
        self.handle_starttag(tag, attrs)
        if tag not in VOID:
            self.open.pop()

    def handle_endtag(self, tag):
        assert self.open.pop() == tag
