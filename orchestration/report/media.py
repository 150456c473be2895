"""A document in each medium: on the console, as HTML and as Markdown."""

from __future__ import annotations

import re
import textwrap
from operator import attrgetter
from typing import TYPE_CHECKING

from markupsafe import Markup, escape
from msgspec.json import encode
from rich import box
from rich.measure import Measurement
from rich.table import Table as RichTable
from rich.text import Text

from orchestration.report.document import Chart, Curves, Table

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from rich.console import Console

    from orchestration.report.document import Block, Column, Document, Section, Tone


# --------------------------------------------------------------------------------------------------
# All files that show a document: its charts, and the pages with them.


def pages(document: Document) -> dict[str, bytes]:
    """Return ``report.html``, ``report.md``, ``summary.md`` and the charts, by their names."""
    files = charts(document)
    drawings = {chart.name: files[f"{chart.name}.svg"].decode() for chart in document.charts}
    return files | {
        "report.html": render_html(document, drawings).encode(),
        "report.md": render_markdown(document, has_charts=True).encode(),
        "summary.md": render_markdown(document, has_charts=False).encode(),
    }


def charts(document: Document) -> dict[str, bytes]:
    """Return each chart as PNG and as SVG, by file name."""
    # Not at the top: the list of runs draws none, and numpy takes a quarter of a second.
    from orchestration.report import charts as report_charts  # noqa: PLC0415

    files = {}
    for chart in document.charts:
        figure = chart.draw()
        files[f"{chart.name}.png"] = report_charts.to_png(figure)
        files[f"{chart.name}.svg"] = report_charts.to_svg(figure)
    return files


# --------------------------------------------------------------------------------------------------
# A document on a terminal.

STYLES: Mapping[Tone, str] = {
    "good": "green",
    "bad": "bold red",
    "doubtful": "yellow",
    "absent": "dim",
}
# Characters, more than any table needs.
UNBOUNDED = 1_000


def print_document(console: Console, document: Document) -> None:
    """Print the document, its sentence last: a terminal is read from its end."""
    for line in document.warnings:
        console.print(Text(line, style="bold yellow"))
    shown = [table for table in document.tables if not table.is_detail and not table.folded]
    for table in shown:
        if not table.leads:
            _print_table(console, table)
    for line in [*document.notes, *filter(None, [document.missing])]:
        console.print(Text(line, style="yellow"))
    for table in shown:
        if table.leads:
            _print_table(console, table)
    console.print()
    console.print(Text(document.sentence, style="bold"))
    if document.next_command:
        # The terminal wraps the command: a line break of ours would be pasted with it.
        console.print(Text(document.next_command), soft_wrap=True)
    for section in filter(attrgetter("is_on_console"), document.sections):
        _print_section(console, section)
    for name, text, tone in document.judgements:
        console.print(Text.assemble(f"{name}: ", (text, STYLES[tone])))


def _print_section(console: Console, section: Section) -> None:
    console.print(Text(f"\n{section.heading}", style="bold"))
    for text, code, _ in section.passages:
        console.print(Text(text))
        if code:
            console.print(Text(f"\n{code}\n"), soft_wrap=True)


def _print_table(console: Console, table: Table) -> None:
    columns = fitting_columns(console, table)
    console.print(drawn(columns, is_grouped=table.is_grouped))
    if not table.brief and (caption := table.caption(columns)):
        console.print(Text(caption, style="dim"))


def fitting_columns(console: Console, table: Table) -> list[Column]:
    """Return the columns of the fullest table that fits the console's width."""
    unbounded = console.options.update(width=UNBOUNDED)
    choices = list(_choices(table.columns))
    for columns in choices:
        shown = drawn(columns, is_grouped=table.is_grouped)
        if Measurement.get(console, unbounded, shown).maximum <= console.width:
            return columns
    return choices[-1]


def _choices(columns: Sequence[Column]) -> Iterator[list[Column]]:
    """Yield possible tables, each narrower than the one before.

    Intervals are left out first, then columns that the caption can replace, then those of the
    highest rank. Columns of rank 0 always stay.
    """
    steps = [[column.at(step) for column in columns] for step in range(4)]
    needed = [[column for column in choice if not column.plain] for choice in steps]
    yield from steps[:3]
    yield from needed[:3]
    for step, ranks in ((2, (3, 2, 1)), (3, (1, 0))):
        yield from ([c for c in needed[step] if c.rank <= rank] for rank in ranks)


def drawn(columns: Sequence[Column], *, is_grouped: bool = False) -> RichTable:
    """Return a table for a terminal; rows with the same first text are a group if `is_grouped`."""
    padding = (0, 1, 0, 0) if is_grouped else (0, 1)
    table = RichTable(box=box.SIMPLE_HEAD, pad_edge=False, padding=padding)
    for column in columns:
        table.add_column(
            column.heading,
            justify="right" if column.is_number else "left",
            overflow="fold",
        )
    rows = list(zip(*(column.texts for column in columns), strict=True))
    for index, texts in enumerate(rows):
        cells = [_styled(text, column) for text, column in zip(texts, columns, strict=True)]
        if is_grouped and index and rows[index - 1][0] == texts[0]:
            cells[0] = Text()
        ends_group = is_grouped and index + 1 < len(rows) and rows[index + 1][0] != texts[0]
        table.add_row(*cells, end_section=ends_group)
    return table


def _styled(text: str, column: Column) -> Text:
    tone = column.tones.get(text)
    return Text(text, style=STYLES[tone] if tone else "bold" if column.is_key else "")


# --------------------------------------------------------------------------------------------------
# A document as Markdown: ``report.md`` with charts, ``summary.md`` without.
#
# ``summary.md`` is for pasting, or for a job's summary in CI: charts would be broken links there.


def render_markdown(document: Document, *, has_charts: bool) -> str:
    """Return the text; its charts are links to PNG files beside it."""
    return "\n\n".join(filter(None, _parts(document, has_charts=has_charts))) + "\n"


def _parts(document: Document, *, has_charts: bool) -> Iterator[str]:
    charts = document.charts if has_charts else []
    tables = [table for table in document.tables if not table.folded]
    yield f"# {escaped(document.sentence)}"
    yield f"```\n{document.next_command}\n```" if document.next_command else ""
    if document.judgements:
        texts = "".join(f"{name}: **{text}**. " for name, text, _ in document.judgements)
        yield f"{texts}The run `{document.name}`." if "/" in document.name else texts.rstrip()
    yield from (f"**{escaped(line)}**" for line in document.warnings)
    yield escaped(document.missing or "")
    for section in document.sections:
        yield from _memo_section(section)
    yield "## Evidence" if document.sections else ""
    for table in tables:
        if table.leads:
            yield from _section(table)
    yield from (_picture(chart) for chart in charts if not chart.is_supplement)
    for table in tables:
        if not table.leads:
            yield from _section(table)
    yield "\n".join(f"- {escaped(line)}" for line in document.notes)
    yield from (_picture(chart) for chart in charts if chart.is_supplement)
    yield "\n".join(f"> {escaped(line)}  " for line in document.footnote.splitlines())


def _memo_section(section: Section) -> Iterator[str]:
    yield f"## {section.heading}"
    for number, (text, code, language) in enumerate(section.passages, 1):
        fence = "`" * max([3, *(len(ticks) + 1 for ticks in re.findall("`+", code))])
        block = f"{fence}{language}\n{code}\n{fence}" if code else ""
        if section.is_numbered:
            yield f"{number}. {_outside_code(text)}"
            yield textwrap.indent(block, "   ")
        else:
            yield _outside_code(text)
            yield block


def _outside_code(text: str) -> str:
    """Return a paragraph `escaped` except between backticks, where Markdown needs no escapes."""
    return "`".join(part if at % 2 else escaped(part) for at, part in enumerate(text.split("`")))


def _section(block: Table) -> Iterator[str]:
    if block.heading:
        yield f"{', '.join(filter(None, (block.heading, block.brief)))}:"
    yield table(block.columns)
    if not block.brief:
        yield escaped(block.caption(block.columns))


def _picture(chart: Chart) -> str:
    return f"![{chart.brief or chart.name.replace('_', ' ')}]({chart.name}.png)"


def table(columns: Sequence[Column]) -> str:
    rows = [
        [column.heading for column in columns],
        ["--:" if column.is_number else ":--" for column in columns],
        *zip(*(map(escaped, column.texts) for column in columns), strict=True),
    ]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def escaped(text: str) -> str:
    """Return a text that Markdown shows unchanged, also in a table."""
    return text.replace("|", "\\|").replace("<", "&lt;").replace("\n", " ")


# --------------------------------------------------------------------------------------------------
# A document as one HTML file that loads no other, for screens, phones and paper.


def render_html(document: Document, drawings: Mapping[str, str]) -> str:
    """Return the page.

    Args:
        drawings: The SVG text of each chart by its name. It is trusted; all else is escaped.
    """
    figures = {
        # Safe: matplotlib has escaped all texts in it.
        chart.name: Markup(inline(drawings[chart.name], chart.shows, prefix=f"chart{index}-"))  # noqa: S704
        for index, chart in enumerate(document.charts)
    }
    blocks = [block for block in document.blocks if _has_content(block)]
    title, rest = _split_title(document.sentence)
    return render_template(
        "page",
        name=document.name,
        document=document,
        title=title,
        rest=rest,
        notes=[*document.warnings, *filter(None, [document.missing]), *document.notes],
        blocks=blocks,
        figures=figures,
    )


def _split_title(sentence: str) -> tuple[str, str]:
    """Split off the first clause: "Take k=2: it is safe." is "Take k=2." and "It is safe."."""
    title, *rest = re.split(r"[.:;] (?![^(]*\))", sentence, maxsplit=1)
    if not rest:
        return title, ""
    return f"{title}.", re.sub(r"^[a-z]+(?= )", lambda word: word[0].capitalize(), rest[0])


def render_template(template: str, **values: object) -> str:
    """Return a page of ``templates``; it needs a ``name``. Values are escaped."""
    from jinja2 import Environment, PackageLoader, StrictUndefined  # noqa: PLC0415 - takes long

    environment = Environment(
        loader=PackageLoader("orchestration.report"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["with_code"] = _with_code
    environment.policies["json.dumps_function"] = lambda value, **_: encode(value).decode()
    return environment.get_template(f"{template}.html.j2").render(values)


def _with_code(text: str) -> Markup:
    """Return the text as HTML, with parts in backticks as code."""
    return Markup(re.sub("`([^`]+)`", r"<code>\1</code>", str(escape(text))))  # noqa: S704 - is escaped


def _has_content(block: Block) -> bool:
    if isinstance(block, Table):
        return any(block.rows)
    return not (isinstance(block, Chart | Curves) and block.is_empty)


def inline(svg: str, name: str, *, prefix: str) -> str:
    """Return an SVG document as an element of a page, with a name for screen readers.

    Its metadata, which contains URLs, is removed. The prefix keeps ids unique on the page.
    """
    element = svg[svg.index("<svg") :]
    element = re.sub(r"<metadata>.*?</metadata>", "", element, flags=re.DOTALL)
    element = re.sub(r'( id="|href="#|url\(#)', rf"\g<1>{prefix}", element)
    return element.replace("<svg", f'<svg role="img" aria-label="{escape(name)}"', 1)
