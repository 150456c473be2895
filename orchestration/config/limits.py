"""Parsers of the values that a user writes, with their allowed ranges. Does no I/O.

An option, its variable and its key in a scenario file share one parser, and so its errors.
"""

import re
import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import Field, dataclass, fields
from typing import Any, Final

from orchestration.errors import bad_value
from orchestration.load.contract import plan
from orchestration.text import exact, series

_NUMBER = r"(?:\d+(?:\.\d*)?|\.\d+)"
_DURATION = re.compile(rf"{_NUMBER}|(?:{_NUMBER}\s*(?:ms|s|m|h)\s*)+")
_DURATION_PART = re.compile(rf"({_NUMBER})\s*(ms|s|m|h|)")
_UNIT_S = {"": 1.0, "s": 1.0, "ms": 0.001, "m": 60.0, "h": 3600.0}
_QUORUM_PART = re.compile(r"(\d{1,4})(?:-(\d{1,4}))?")


@dataclass(frozen=True, slots=True)
class Limit[N: (int, float), V]:
    """Values from ``low`` to ``high``, both allowed; of a pair, such as 0:100, both ends.

    Attributes:
        read: turns a text into a value, or raises a ValueError.
        range: the allowed values in words, for errors.
        write: the inverse of `read`.
    """

    low: N
    high: N
    read: Callable[[str], V]
    range: str
    write: Callable[[V], str] = str

    def parse(self, text: str, name: str) -> V:
        """Parse ``text``; ``name`` is the option or variable that the error names."""
        try:
            value = self.read(text)
        except ValueError:
            raise bad_value(name, text, self.range) from None
        return self._checked(value, name, text)

    def check(self, value: V, name: str) -> V:
        return self._checked(value, name, self.write(value))

    def _checked(self, value: V, name: str, given: str) -> V:
        ends: Any = value if isinstance(value, tuple) else (value, value)
        first, last = ends
        if not self.low <= first <= last <= self.high:
            raise bad_value(name, given, self.range)
        return value


def whole(low: int, high: int) -> Limit[int, int]:
    return Limit(low, high, int, f"a whole number from {low:,} to {high:,}")


def real(low: float, high: float, unit: str = "") -> Limit[float, float]:
    allowed = f"a number from {exact(low)} to {exact(high)} {unit}".rstrip()
    return Limit(low, high, float, allowed, _plain)


def duration(low_s: float, high_s: float) -> Limit[float, float]:
    """Lengths of time in seconds: ``10``, ``500ms``, ``1m30s``."""
    allowed = f"a duration from {exact(low_s)}s to {exact(high_s)}s, such as 10s, 500ms or 1m30s"
    return Limit(low_s, high_s, _seconds, allowed, lambda seconds: f"{_plain(seconds)}s")


def _seconds(text: str) -> float:
    if _DURATION.fullmatch(text.strip()) is None:
        raise ValueError(text)
    return sum(float(part) * _UNIT_S[unit] for part, unit in _DURATION_PART.findall(text))


def _plain(number: float) -> str:
    """Return a number as a user would type it."""
    return exact(number).replace(",", "")


def _span[N: (int, float)](
    low: N, high: N, number: Callable[[str], N], allowed: str
) -> Limit[N, tuple[N, N]]:
    """Ranges: ``0:100``; ``20`` stands for ``20:20``."""

    def read(text: str) -> tuple[N, N]:
        first, _, last = text.partition(":")
        return number(first), number(last or first)

    return Limit(low, high, read, allowed, lambda ends: ":".join(map(_plain, ends)))


SYNONYMS: Final[Mapping[str, str]] = {
    "postgresql": "postgres",
    "pg": "postgres",
    "mongo": "mongodb",
    "jetstream": "nats",
    "built-in": "kv",
    "builtin": "kv",
    # The levels of PostgreSQL's synchronous_commit.
    "remote_write": "memory",
    "on": "fsync",
    "remote_apply": "apply",
    "lab": "seed",
}
"""Other spellings of a choice, each with the word that is stored in run files."""


def canonical(text: str) -> str:
    """Return the standard spelling of a choice: postgres for PostgreSQL."""
    return SYNONYMS.get(text.lower(), text.lower())


def option_of(setting: str) -> str:
    return f"--{setting.replace('_', '-')}"


def shown_spelling(word: str) -> str:
    """Return the spelling of a stored choice for messages. There, "seed" would suggest --seed."""
    return "lab" if word == "seed" else word


@dataclass(frozen=True, slots=True)
class Choice:
    """A value that is one of these words."""

    words: tuple[str, ...]

    def parse(self, text: str, name: str) -> str:
        """Return the word that ``text`` stands for, in any accepted spelling."""
        return self.check(canonical(text) if canonical(text) in self.words else text, name)

    def check(self, word: str, name: str) -> str:
        if word not in self.words:
            raise bad_value(name, word, series([*map(shown_spelling, self.words)], "or"))
        return word


# Every node is a process or a container of this machine.
FOLLOWERS = whole(0, 20)
TRIALS = whole(1, 1_000)
WARMUP = duration(0.0, 3_600.0)
DURATION = duration(0.1, 86_400.0)
WATCHED = duration(2.0, 900.0)
WATCH_AFTER = duration(0.5, 3_600.0)
RATE = real(0.1, 100_000.0, "requests per second")
SCALE = whole(1, 10_000)
USERS = whole(1, 10_000)
TOTAL_REQUESTS = whole(1, 1_000_000)
RECORD_COUNT = whole(1, 1_000_000)
PROCESSES = whole(1, 64)
# From the smallest size that keeps values distinct to the store's limit.
VALUE_BYTES = _span(
    plan.MIN_VALUE_BYTES,
    plan.MAX_VALUE_BYTES,
    int,
    f"a size in bytes from {plan.MIN_VALUE_BYTES} to {plan.MAX_VALUE_BYTES:,}, or a range such as "
    "64:1024",
)
FAILURES = real(0.001, 100_000.0, "per year")
MOST_KILLS_PER_K = 100_000
KILLS = whole(1, MOST_KILLS_PER_K)
SEARCH_STEPS = whole(1, 1_000_000_000)
# Locust's own --seed and numpy's both take 32 bits.
SEED = whole(0, 2**32 - 1)
PORT = whole(1_024, 65_535)
DELAY_MS = _span(0.0, 60_000.0, float, "a range of delays in ms, such as 0:100, within 0:60,000")


def random_seed() -> int:
    return secrets.randbelow(SEED.high + 1)


def _limit_of(setting: Field[Any]) -> Limit[Any, Any] | Choice:
    metadata = setting.metadata
    if "choices" in metadata:
        return Choice(metadata["choices"])
    if isinstance(setting.default, tuple):
        return VALUE_BYTES
    if isinstance(setting.default, int):
        return whole(metadata["low"], metadata["high"])
    return real(metadata["low"], metadata["high"], metadata.get("unit", ""))


LOAD = {setting.name: _limit_of(setting) for setting in fields(plan.LoadSettings)}
LOAD["record_count"] = RECORD_COUNT
"""What a sweep accepts for each of `LoadSettings`."""


def parse_quorums(text: str, name: str, followers: int) -> tuple[int, ...]:
    """The write quorums in ``text`` (``0-2,5``, ``all``), ascending, each once."""
    allowed = (
        f"a list of write quorums from 0 to {followers} (the number of followers), such as "
        f"0-{followers} or 0,{followers}"
        if followers
        else "0, because there are no followers"
    )
    quorums: set[int] = set()
    for part in text.replace(" ", "").replace("all", f"0-{followers}").split(","):
        match = _QUORUM_PART.fullmatch(part)
        if match is None:
            raise bad_value(name, text, allowed)
        low = int(match[1])
        high = int(match[2]) if match[2] else low
        if low > high or high > followers:
            raise bad_value(name, text, allowed)
        quorums.update(range(low, high + 1))
    return tuple(sorted(quorums))


def parse_sizes(text: str, name: str) -> tuple[int, ...]:
    """The numbers of members in ``text`` (``1,3,5``), ascending, each once.

    Sizes must be odd: an even size needs one more acknowledgment, but tolerates no more failures.
    """
    allowed = f"a list of odd cluster sizes up to {FOLLOWERS.high + 1}, such as 1,3,5"
    try:
        sizes = sorted({int(part) for part in text.split(",")})
    except ValueError:
        raise bad_value(name, text, allowed) from None
    if any(size % 2 == 0 or not 1 <= size <= FOLLOWERS.high + 1 for size in sizes):
        raise bad_value(name, text, allowed)
    return tuple(sizes)


def format_duration(seconds: float) -> str:
    """Format a duration for display: ``95 s``, ``12 min``, ``3.5 h``, ``2.2 days``."""
    for unit, length_s in (("days", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * length_s:
            digits = 0 if unit == "min" else 1
            return f"{seconds / length_s:.{digits}f} {unit}"
    return f"{seconds:.0f} s"


def format_quorums(quorums: Iterable[int]) -> str:
    """Format write quorums in the syntax of ``--k``: ``0-2,5``."""
    runs: list[list[int]] = []
    for k in sorted(set(quorums)):
        if runs and k == runs[-1][1] + 1:
            runs[-1][1] = k
        else:
            runs.append([k, k])
    return ",".join(str(low) if low == high else f"{low}-{high}" for low, high in runs)
