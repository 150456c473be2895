"""A file within its limits is read unchanged, and any other is refused."""

import gzip
import io
import tracemalloc
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration import input_files
from orchestration.histories import files as histories
from orchestration.histories.operation import HistoryError
from orchestration.input_files import MIB, FileKind, FileLimitError

CONTENT = st.text("ab\n", max_size=24).map(str.encode)


@given(CONTENT, st.integers(1, 24), st.integers(3, 6), st.integers(1, 3))
def test_stream_is_refused_exactly_if_it_exceeds_a_limit(content, most, longest, chunk_bytes):
    chunks = [content[at : at + chunk_bytes] for at in range(0, len(content), chunk_bytes)]
    checked = input_files.within_limits(chunks, Path("x"), FileKind("a test", most, longest))
    if len(content) <= most and max(map(len, content.split(b"\n"))) <= longest:
        assert input_files.join_chunks(checked) == content
    else:
        with pytest.raises(FileLimitError, match="the limit for a test"):
            list(checked)


@given(CONTENT, st.integers(1, 5))
def test_lines_do_not_depend_on_the_chunks(tmp_path_factory, content, chunk_bytes):
    path = tmp_path_factory.getbasetemp() / "lines"
    path.write_bytes(content)
    with patch.object(input_files, "CHUNK_BYTES", chunk_bytes):
        lines = list(input_files.read_lines(path, FileKind("a test", len(content))))
    assert lines == content.splitlines(keepends=True)


def test_compressed_history_is_refused_without_holding_its_content(tmp_path, monkeypatch):
    monkeypatch.setattr(histories, "HISTORY", FileKind("a history", 32 * MIB))
    path = tmp_path / "history.gz"
    path.write_bytes(gzip.compress(b"\n" * MIB) * 33)
    tracemalloc.start()
    try:
        with pytest.raises(HistoryError, match="larger than 32 MiB"):
            histories.read(path)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 16 * MIB


def test_history_on_standard_input_has_the_same_limit(monkeypatch):
    monkeypatch.setattr(histories, "HISTORY", FileKind("a history", MIB))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"\n" * (MIB + 1))))
    with pytest.raises(HistoryError, match="larger than 1 MiB"):
        histories.read(histories.STDIN)
