"""Code spans, the only markup in the text of a document, and how to include users' text.

A part of a string between backticks is code, by the rules of CommonMark. Each medium escapes
everything else. So a label, a zone or a path needs care only because it may contain backticks:
pass it through `literal`, and pass a command through `code`.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from orchestration.system.terminal import visible

_SPAN = re.compile(r"(?<!`)(`+)(?!`)(.+?)(?<!`)\1(?!`)")
# A file name that is not valid UTF-8 has lone surrogates. XML cannot hold any of these.
_UNENCODABLE = re.compile("[\ud800-\udfff\ufffe\uffff]")


class Span(NamedTuple):
    text: str
    is_code: bool


def code(text: object) -> str:
    """Return a command, an option or a path as a code span, whatever it contains."""
    content = _escape_line_breaks(str(text))
    if not content:
        return ""
    ticks = fence(content, shortest=1)
    if "`" in {content[0], content[-1]} or _has_padding(content):
        content = f" {content} "
    return f"{ticks}{content}{ticks}"


def literal(text: object) -> str:
    """Return a user's text in a form that every medium shows as it was typed."""
    content = _escape_line_breaks(str(text))
    return code(content) if "`" in content else content


def spans(text: str) -> Iterator[Span]:
    """Split a text into its plain parts and its code spans, on one line."""
    line = printable(text).replace("\n", " ").replace("\t", " ")
    position = 0
    for match in _SPAN.finditer(line):
        yield Span(line[position : match.start()], is_code=False)
        yield Span(match[2][1:-1] if _has_padding(match[2]) else match[2], is_code=True)
        position = match.end()
    yield Span(line[position:], is_code=False)


def printable(text: str) -> str:
    r"""Return the text with control characters spelled out, such as \x1b; line breaks stay."""
    return _UNENCODABLE.sub(lambda match: ascii(match[0])[1:-1], visible(text))


def fence(content: str, *, shortest: int) -> str:
    """Return a run of backticks that is longer than every run in the content."""
    return "`" * max([shortest, *(len(ticks) + 1 for ticks in re.findall("`+", content))])


def _escape_line_breaks(text: str) -> str:
    return printable(text).replace("\n", r"\n").replace("\t", r"\t")


def _has_padding(content: str) -> bool:
    """Whether CommonMark removes one space from each end of this content."""
    return content[0] == content[-1] == " " and bool(content.strip(" "))


def plain(text: str) -> str:
    """Return a document's text without its markup."""
    return "".join(span.text for span in spans(text))


def split_first_sentence(text: str) -> tuple[str, str]:
    # A period within a code span ends no sentence.
    masked = re.sub(r"(`+).+?\1", lambda span: "x" * len(span[0]), text)
    end = re.search(r"\. (?![^(]*\))", masked)
    return (text[: end.start() + 1], text[end.end() :]) if end else (text, "")
