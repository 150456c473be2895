"""The pages that are generated from the code."""

import re
from typing import Literal

import msgspec
import pytest

from tests.docs import run_files_page
from tests.docs.generated import PAGES
from tests.docs.options_page import markdown
from tests.docs.pages import anchor_of


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_generated_page_is_current(path):
    assert path.read_text(encoding="utf-8") == PAGES[path](), "Run nox -s docs."


def test_help_text_stays_text():
    text = "Like --k or -f in a non-empty DATA_DIR, such as 'p99 < 5ms' for `quorumeter up`."
    assert markdown(text) == (
        r"Like `--k` or `-f` in a non-empty `DATA_DIR`, such as 'p99 \< 5ms' for `quorumeter up`."
    )


class Sample(msgspec.Struct, omit_defaults=True):
    """A record.

    Attributes:
        high, low: the largest and the smallest
            ``value``, or None.
        cache: a private field.
    """

    low: float | None
    high: float | None
    status: Literal["ok", "bad"] = msgspec.field(name="stamp")
    counts: dict[str, int] | None = None
    cache: int = 0


def test_table_has_stored_names_in_the_order_of_their_meaning():
    public = {"low", "high", "stamp", "counts"}
    assert run_files_page.table(Sample, {}, public).splitlines()[2:] == [
        "| `high`, `low` | number or null | The largest and the smallest `value`, or null. |",
        "| `stamp` | `bad` or `ok` |  |",
        "| `counts` | map of integer or absent |  |",
    ]


def test_field_is_private_until_the_first_column_names_it():
    def regenerate(text):
        return run_files_page.table(Sample, {}, run_files_page.listed_names(text))

    table = regenerate("| `stamp` | | Not the `cache`. |")
    assert run_files_page.listed_names(table) == {"stamp"}
    assert regenerate(table) == table
    assert "| `cache` | integer or absent | A private field. |" in regenerate(
        f"{table}\n| `cache` |"
    )


@pytest.mark.parametrize("name", ["gone", "status"], ids=["removed", "stored under another name"])
def test_public_field_that_is_not_stored_is_refused(name):
    with pytest.raises(LookupError, match=name):
        run_files_page.table(Sample, {}, {name})


def test_public_meaning_that_describes_a_private_field_is_refused():
    class Counted(msgspec.Struct):
        """A record.

        Attributes:
            part: a part of ``total``.
        """

        part: int
        total: int

    with pytest.raises(ValueError, match="describes low"):
        run_files_page.table(Sample, {}, {"high"})
    with pytest.raises(ValueError, match="describes total"):
        run_files_page.table(Counted, {}, {"part"})


def test_meaning_of_a_missing_field_is_refused():
    class Stale(msgspec.Struct):
        """A record.

        Attributes:
            gone: a field that was removed.
        """

    with pytest.raises(LookupError, match="gone"):
        run_files_page.table(Stale, {}, public=())


def test_links_to_tables_are_unambiguous():
    headings = re.findall(r"^#+ (.+)", run_files_page.PAGE.read_text("utf-8"), re.MULTILINE)
    assert len({*map(anchor_of, headings)}) == len(headings)
