"""Labels, zones and folder names stay text in every block and every medium."""

from copy import replace
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.report import charts, junit, media
from orchestration.report.chart_frame import frame
from orchestration.report.document import (
    Caution,
    Chart,
    ClusterInfo,
    Curves,
    Document,
    Judgement,
    Passage,
    Prose,
    Result,
    Section,
    Table,
    Terms,
    words,
)
from orchestration.report.markup import code, literal
from tests.orchestration.report.media import page, printed
from tests.orchestration.report.user_text import (
    SHOWN,
    SPELLED_OUT,
    UNCHANGED,
    Parsed,
    markdown,
)

each_name = pytest.mark.parametrize("name", SHOWN, ids=ascii)


def document_with(name: str) -> Document:
    """Return a document with the name in every place where a block can have text."""
    text = literal(name)
    verbatim = name.replace("\n", r"\n")
    table = Table(heading=text, columns=[words(text, [text, code(name)])], caption=text)
    passages = [Passage(text, f"echo {verbatim}", "sh"), Passage(f"Run {code(name)} again.")]
    return Document(
        name=f"writes/{verbatim}",
        label=verbatim,
        sentence=text,
        results=[Result(text, text, f"failed {text} here")],
        table=table,
        next_command=f"echo {verbatim}",
        judgements=[Judgement("Result", f"lost in {text}", "bad")],
        warnings=[Caution(f"Mind {text}.", text, "*")],
        details=[table],
        footnote=f"{verbatim}\n{verbatim}",
        blocks=[
            table,
            Chart(name="chart", shows=name, draw=lambda: drawing_with(name)),
            Curves(
                heading=text,
                caption=text,
                views={"p50": {verbatim.encode(errors="replace").decode(): [(0, 1)]}},
                x_label="k",
            ),
            Prose(heading=text, paragraphs=[text]),
            Terms(heading=text, terms={text: text}),
            Section(heading=text, passages=passages),
            Section(heading=text, passages=passages, is_numbered=True),
            ClusterInfo(heading=text, facts=[(verbatim, verbatim)]),
        ],
    )


def drawing_with(name: str):
    with charts.style():
        figure = charts.new_figure()
        figure.add_subplot().set_xlabel(f"Axis {name}")
        frame(figure, title=f"Title {name}", finding=f"Finding {name}", caption=[name])
    return figure


@each_name
@pytest.mark.parametrize("render", [markdown, page])
def test_name_is_shown_as_typed_and_adds_no_element(render, name):
    # A page splits its heading off the sentence at punctuation, and that is tested below.
    documents = (replace(document_with(text), sentence="Done.") for text in ("NAME", name))
    ordinary, parsed = (Parsed(render(document)) for document in documents)
    assert parsed.tags == ordinary.tags
    assert parsed.text == ordinary.text.replace("NAME", SHOWN[name])


@each_name
def test_console_shows_a_name_as_typed_and_on_its_own_line(name):
    ordinary, shown = (printed(document_with(text), 200) for text in ("NAME", name))
    assert shown.count(SHOWN[name]) >= ordinary.count("NAME")
    assert len(shown.splitlines()) == len(ordinary.splitlines())
    assert shown.replace("\n", "").isprintable()


@pytest.mark.parametrize("name", [" ".join(UNCHANGED[11:]), " ".join([*SPELLED_OUT][1:])], ids=len)
def test_chart_is_well_formed_and_keeps_a_name_on_the_page(name):
    document = document_with(name)
    files = media.pages(document)
    ET.fromstring(files["chart.svg"])  # noqa: S314 - our own file
    shown = Parsed(files["report.html"].decode()).text
    for place in ("Title", "Axis"):
        assert f"{place} {literal(name)}" in shown


@each_name
def test_junit_is_well_formed_and_keeps_a_label(name):
    suite = junit.Suite(name, "2026-01-01T00:00:00", {}, [], name, {}, {}, label=name)
    root = ET.fromstring(junit.render(suite))  # noqa: S314 - our own file
    (label,) = root.iterfind(".//property[@name='label']")
    assert (label.attrib["value"] == name) or name in SPELLED_OUT


@given(st.text("ab1 `*_\\|<>&;#[]()!~-+=.:$", min_size=1).map(str.strip).filter(bool))
def test_any_punctuation_survives_markdown(name):
    ordinary, parsed = (Parsed(markdown(document_with(text))) for text in ("NAME", name))
    assert (parsed.tags, parsed.text) == (ordinary.tags, ordinary.text.replace("NAME", name))


@each_name
def test_sentence_is_read_back_from_markdown(name):
    document = document_with(name)
    assert media.sentence_of(media.render_markdown(document, has_charts=False)) == literal(name)


def test_page_heading_does_not_end_within_a_command():
    document = Document(name="run", sentence=f"Run {code('echo a; b')} now. Then wait.", blocks=[])
    assert "<h1>Run <code>echo a; b</code> now.</h1>" in page(document)


def test_page_heading_is_escaped():
    document = Document(name="run", sentence=f"Zone {literal('<i>*a*')} is safe.", blocks=[])
    assert "<h1>Zone &lt;i&gt;*a* is safe.</h1>" in page(document)
