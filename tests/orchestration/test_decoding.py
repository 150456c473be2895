"""Unicode text comes back exactly, and anything else is refused or passed on unchanged."""

from itertools import batched

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.decoding import NotTextError, as_utf8, decode_log, decode_text

TEXTS = st.text(st.characters(codec="utf-8", exclude_characters="\0\ufeff"))
SAVERS = st.sampled_from(
    [("", "utf-8"), ("\ufeff", "utf-8"), ("\ufeff", "utf-16-le"), ("\ufeff", "utf-16-be")]
)


def in_chunks(data, size):
    return [bytes(chunk) for chunk in batched(data, size, strict=False)]


@given(TEXTS, SAVERS, st.integers(1, 9))
def test_unicode_text_comes_back_exactly(text, saver, chunk_bytes):
    mark, encoding = saver
    data = (mark + text).encode(encoding)
    assert decode_text(data) == text
    assert decode_log(data) == text
    assert b"".join(as_utf8(in_chunks(data, chunk_bytes))) == text.encode()


@pytest.mark.parametrize(
    "data",
    [
        "sécret".encode("cp1252"),
        "пароль".encode("cp1251"),
        "secret".encode("utf-16-le"),
        "secret".encode("utf-32"),
        "secret".encode("utf-16")[:-1],
        "secré".encode()[:-1],
        b"secret\r\n" + "\r\n".encode("utf-16-le"),
    ],
)
def test_other_data_is_refused_without_quoting_it(data):
    with pytest.raises(NotTextError, match=r"^the file is neither .* Save it as UTF-8$") as refusal:
        decode_text(data)
    assert refusal.value.__cause__ is None


@given(st.binary(), st.integers(1, 9))
def test_binary_values_in_a_script_are_not_altered(value, chunk_bytes):
    data = b"INSERT " + value
    assert b"".join(as_utf8(in_chunks(data, chunk_bytes))) == data


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
def test_script_that_the_client_would_misread_is_not_passed_on(encoding):
    """psql ends a line at its first zero. The last byte is missing, which spoils valid UTF-16."""
    with pytest.raises(NotTextError):
        [*as_utf8(["SELECT 1".encode(encoding)[:-1]])]


def test_half_a_character_of_utf16_is_not_passed_on_as_bytes():
    with pytest.raises(NotTextError):
        [*as_utf8(["SELECT 'a\ude80b'".encode("utf-16", errors="surrogatepass")])]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_stray_byte_in_a_log_does_not_change_the_rest(encoding):
    assert decode_log("rtt (µs)".encode(encoding) + b"\xe9") == "rtt (µs)é"
