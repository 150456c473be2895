"""The reference states the limits of every kind of file."""

from orchestration import input_files
from orchestration.input_files import FileKind, format_size
from tests.docs.pages import ROOT


def test_table_has_the_limits_of_the_code():
    lines = (ROOT / "docs/reference/commands.md").read_text(encoding="utf-8").splitlines()
    kinds = [kind for kind in vars(input_files).values() if isinstance(kind, FileKind)]
    assert kinds
    for kind in kinds:
        (row,) = (line for line in lines if line.lower().startswith(f"| {kind.name}"))
        assert [cell.strip() for cell in row.split("|")[2:-1]] == [
            format_size(kind.max_bytes),
            format_size(kind.max_line_bytes) if kind.max_line_bytes < kind.max_bytes else "",
            "yes" if kind.can_be_pipe else "no",
        ]
