"""Reads and writes Clojure's data notation (EDN), as far as histories use it.

See https://github.com/edn-format/edn. EDN is translated to JSON, which a library parses much faster
than Python would parse EDN. The text between numbers and strings is mostly the same in each line
(``, :type :ok, :f :read, :value``), and is translated only once.
"""

import json
import re
from collections.abc import Iterator
from typing import Any

import msgspec

from orchestration.histories.operation import HistoryError

MAP = "{"
"""The first item of the list that stands for a map; the keys and values follow."""

_ENDS = r"\s,()\[\]{}"
_STRING = r'"[^"\\]*(?:\\.[^"\\]*)*(?:"|\\?\Z)'
# A text to translate, and the whole number after it, if any, which is already JSON.
_TOKEN = re.compile(
    rf"""( [^0-9"\\]+ (?<=[{_ENDS}]) | {_STRING} | (?: \\. | [^\\"{_ENDS}] )+ )
    ( (?: -?(?:0|[1-9][0-9]*) (?=[{_ENDS}]) )? )""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_BETWEEN = re.compile(rf"\#?[(\[{{] | [)\]}}] | [^{_ENDS}]+", re.VERBOSE | re.ASCII)
_WORD = re.compile(rf"[^{_ENDS}]+", re.ASCII)
_NUMBER = re.compile(r"([+-]?\d+(?:\.\d*)?(?:[eE][+-]?\d+)?)[NM]?", re.ASCII)
# Comments, and the tags of values, which are ignored.
_SKIPPED = re.compile(rf"({_STRING}|\\.)|;[^\n]*|\#[\w.\-/]+", re.DOTALL | re.ASCII)
_HIDING = re.compile(rf"{_STRING}|\\.|(\#_)", re.DOTALL)
_BRACKET = re.compile(rf"{_STRING}|\\.|[()\[\]{{}}]", re.DOTALL)
_QUOTED = re.compile(rf"{_STRING}|\\.", re.DOTALL)
_BRACKET_OR_BLANK = re.compile(rf"{_BRACKET.pattern}|\#[\w.\-/]+\s*|(\s)", re.DOTALL)
_NO_BRACKETS = bytes(byte for byte in range(256) if byte not in b"()[]{}")
_USUAL_DEPTH = 8
_LINE_OF_MAP = re.compile(r"\n\s*\{")
_CLOSES = {"(": ")", "[": "]", "{": "}"}
_PIECE = 1 << 20
_INVALID = "the file is not valid EDN"
_NAMED = {"nil": "null", "true": "true", "false": "false"}


def read_edn(text: str) -> tuple[Iterator[Any], bool]:
    """Return the values in a text, and whether the last one was truncated and dropped.

    If the text consists of vectors, lists or sets, their items are returned. Keywords and symbols
    become texts, keywords with their colon.
    """
    if "#_" in text and any(token[1] for token in _HIDING.finditer(text)):
        raise HistoryError(
            "the EDN discard marker #_ is not supported. Remove it and the value that follows it"
        )
    if ";" in text or "#" in text:
        text = _SKIPPED.sub(r"\1", text)
    opened = [] if _is_plainly_balanced(text) else _open_brackets(text)
    try:
        return _values(_to_json(_without_open(text, opened) if opened else text)), bool(opened)
    except msgspec.DecodeError, json.JSONDecodeError:
        raise HistoryError(_INVALID) from None


def first_value(text: str) -> str:
    """Return the value with which a text begins. What follows after a blank need not be EDN."""
    depth = 0
    for token in _BRACKET_OR_BLANK.finditer(text):
        if token[1] and not depth:
            return text[: token.start()]
        depth += (token[0] in _CLOSES) - (token[0] in _CLOSES.values())
    return text


def _values(data: bytes) -> Iterator[Any]:
    """Yields the values one by one, since all at once would take much memory."""
    decode = msgspec.json.Decoder().decode
    parts = msgspec.json.decode(data, type=list[msgspec.Raw])[1:]
    is_map = f'["{MAP}"'.encode()

    def generate() -> Iterator[Any]:
        try:
            for part in map(bytes, parts):
                if part[:1] == b"[" and not part.startswith(is_map):
                    yield from map(decode, msgspec.json.decode(part, type=list[msgspec.Raw]))
                else:
                    yield decode(part)
        except msgspec.DecodeError:  # a number is out of range
            raise HistoryError(_INVALID) from None

    return generate()


def _to_json(text: str) -> bytes:
    """A JSON list of 0 and all values in a text."""
    translate = _Translations().__getitem__
    pieces, offset, size = [b"[0"], 0, _PIECE
    while offset < len(text):
        end = text.find("\n", offset + size) + 1 or len(text)
        # With a blank at both ends, each number and string stands between two other tokens.
        tokens = _TOKEN.split(f" {text[offset:end]} ")
        if tokens[-3][0] == '"' and end < len(text):
            size *= 2  # the piece ends within a string
            continue
        tokens[1::3] = map(translate, tokens[1::3])
        piece = "".join(tokens).removesuffix(",").encode()
        if piece:
            pieces.append(piece.removeprefix(b",") if pieces[-1].endswith(b"[") else piece)
        offset, size = end, _PIECE
    return b"".join([*pieces, b"]"])


class _Translations(dict[str, str]):
    """Translates tokens to JSON, and keeps the translations of those that are repeated."""

    def __missing__(self, token: str) -> str:
        if token[0] == '"':
            # Strings may have line breaks in EDN, but not in JSON.
            return token if token.isprintable() else json.dumps(json.loads(token, strict=False))
        if "\\" in token or _WORD.fullmatch(token):
            return _scalar(token)
        translation = self[token] = _between(token)
        return translation


def _scalar(word: str) -> str:
    number = _NUMBER.fullmatch(word)
    if number is None:
        return _NAMED.get(word) or json.dumps(word)
    try:
        return str(int(number[1]))
    except ValueError:
        return json.dumps(float(number[1]))


def _between(text: str) -> str:
    """Translate the EDN between two numbers or strings to JSON.

    Every collection becomes an array, and a map's array begins with `MAP`.
    """
    parts = []
    comma = ","
    for word in _BETWEEN.findall(text):
        if word in ")]}":
            parts.append("]")
            comma = ","
        elif word == "{":
            parts.append(f'{comma}["{MAP}"')
            comma = ","
        elif word[-1] in "([{":
            parts.append(f"{comma}[")
            comma = ""  # before the first element
        else:
            parts.append(comma + _scalar(word))
            comma = ","
    return "".join([*parts, comma])


def _is_plainly_balanced(text: str) -> bool:
    """A fast test that spares most files `_open_brackets`. It may fail for deep nesting."""
    brackets = _QUOTED.sub("", text).encode().translate(None, _NO_BRACKETS)
    for pair in (b"()", b"[]", b"{}") * _USUAL_DEPTH:
        brackets = brackets.replace(pair, b"")
    return not brackets


def _open_brackets(text: str) -> list[int]:
    """Return the offsets of the brackets that are never closed. Others must match.

    The JSON parser cannot check that, because all brackets are translated to those of an array.
    """
    opened: list[int] = []
    for token in _BRACKET.finditer(text):
        if token[0] in _CLOSES:
            opened.append(token.start())
        elif token[0] in ")]}":
            offset = opened.pop() if opened else None
            if offset is None or _CLOSES[text[offset]] != token[0]:
                problem = "has no opening bracket"
                if offset is not None:
                    problem = f"does not match the {text[offset]} on line {_line(text, offset)}"
                raise HistoryError(f"the {token[0]} on line {_line(text, token.start())} {problem}")
    return opened


def _without_open(text: str, opened: list[int]) -> str:
    """Drop an unclosed map at the end of a text, and close the collections around it."""
    offset = next((offset for offset in opened if text[offset] == "{"), len(text))
    if _LINE_OF_MAP.search(text, offset):
        raise HistoryError(f"the {{ on line {_line(text, offset)} is never closed")
    return text[:offset] + "]" * sum(start < offset for start in opened)


def _line(text: str, at: int) -> int:
    return text.count("\n", 0, at) + 1


class Keyword(str):
    """A name that is written with a colon before it."""

    __slots__ = ()


def dump_edn(value: Any) -> str:
    """Return a value as EDN; a dict has keywords for its keys, and a tuple becomes a vector."""
    if isinstance(value, Keyword):
        return f":{value}"
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {dump_edn(item)}" for name, item in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        if value[:1] == [MAP]:
            return "{" + " ".join(map(dump_edn, value[1:])) + "}"
        return "[" + " ".join(map(dump_edn, value)) + "]"
    return "nil" if value is None else json.dumps(value, ensure_ascii=False)
