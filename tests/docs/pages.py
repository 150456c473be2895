"""The documentation as the tests read it: pages, links, code, tables."""

import re
import shlex
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
PAGES = sorted([ROOT / "README.md", *ROOT.glob("docs/**/*.md")])

_FENCE = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)
_INLINE_CODE = re.compile(r"`([^`\n]+)`")
_LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
_IMAGE = re.compile(r'<img src="([^"]+)"')
_HEADING = re.compile(r"^#+ +(.+?) *$", re.MULTILINE)
_PROMPT = "$ "
# What ends a command in a shell.
_BREAKS = {"|", "||", "&", "&&", ";", ">", "2>", "#"}


class Invocation(NamedTuple):
    """A program's arguments as a page shows them, and the line that they stand on."""

    arguments: list[str]
    line: str


def name_of(page: Path) -> str:
    """A page's path inside the project, as the tests name it."""
    return page.relative_to(ROOT).as_posix()


def prose_of(page: Path) -> str:
    """A page without its blocks of code."""
    return _FENCE.sub("", page.read_text(encoding="utf-8"))


def links_of(page: Path) -> list[str]:
    """The targets of a page's links to files of the project."""
    targets = _LINK.findall(_INLINE_CODE.sub("", prose_of(page)))
    targets += _IMAGE.findall(prose_of(page))
    return [target for target in targets if "://" not in target]


def anchor_of(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def anchors_of(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them: of equal ones the second gets -1."""
    anchors: set[str] = set()
    for heading in _HEADING.findall(prose_of(page)):
        words = anchor_of(heading)
        number = sum(anchor == words or anchor.startswith(f"{words}-") for anchor in anchors)
        anchors.add(words if words not in anchors else f"{words}-{number}")
    return anchors


def inline_code_of(page: Path) -> list[str]:
    return _INLINE_CODE.findall(prose_of(page))


def commands_of(page: Path) -> list[str]:
    """The commands that a page asks the reader to type, and its inline code.

    In a block that shows a prompt, the other lines are output. A block that is marked as a language
    or as text contains no commands.
    """
    lines = inline_code_of(page)
    for block in _FENCE.findall(page.read_text(encoding="utf-8")):
        kind, *inside, _ = block.replace("\\\n", " ").splitlines()
        if kind != "```":  # a drawing, or code in a language
            continue
        typed = [line.removeprefix(_PROMPT) for line in inside if line.startswith(_PROMPT)]
        lines += typed or inside
    return lines


def invocations_of(page: Path, program: str) -> list[Invocation]:
    """Each time that a page runs a program: ``quorumeter sweep --k 3 | less`` as three words."""
    invocations: list[Invocation] = []
    for line in commands_of(page):
        words = _words(line)
        for index, word in enumerate(words):
            # After these words, it is the name of an environment or an image.
            if word == program and words[index - 1 : index] not in (["inject"], ["-t"]):
                arguments = words[index + 1 :]
                end = next((i for i, each in enumerate(arguments) if each in _BREAKS), None)
                invocations.append(Invocation(arguments[:end], line))
    return invocations


def code_after(page: Path, heading: str, language: str = "") -> str:
    """The first block of code in this language below a heading."""
    rest = page.read_text(encoding="utf-8").partition(f"# {heading}\n")[2]
    for block in _FENCE.findall(rest):
        fence, _, code = block.partition("\n")
        if fence == f"```{language}":
            return code.removesuffix("```")
    raise LookupError(f"{name_of(page)} has no such code below {heading!r}")


def table_after(page: Path, heading: str) -> list[list[str]]:
    """The rows of the first table below a heading, without its head."""
    text = page.read_text(encoding="utf-8")
    _, separator, rest = text.partition(f"# {heading}\n")
    if not separator:
        raise LookupError(f"{name_of(page)} has no heading {heading!r}")
    rows: list[list[str]] = []
    for line in rest.splitlines():
        if line.startswith("|"):
            cells = re.split(r"(?<!\\)\|", line.strip("|"))
            rows.append([cell.strip() for cell in cells])
        elif rows:
            break
    return rows[2:]


def fields_below(page: Path, heading: str) -> list[str]:
    """The names in the first column of a table."""
    return [
        name for first, *_ in table_after(page, heading) for name in _INLINE_CODE.findall(first)
    ]


def _words(line: str) -> list[str]:
    try:
        return shlex.split(line.replace(";", " ; "), comments=False)
    except ValueError:  # a sentence's apostrophe, or an ellipsis of output
        return line.split()
