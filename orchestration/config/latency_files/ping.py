"""Parses the output of ping (Linux, macOS, Windows; any language), fping, psping, tcping, hping."""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from orchestration.config.latency_files.samples import (
    Samples,
    UnreadableError,
    loss_warning,
    quoted,
)
from orchestration.decoding import decode_log
from orchestration.text import count, exact

_NUMBER: Final = r"\d+(?:[.,]\d+)?"
# Where ping does not write "ms", with the code pages in which cmd.exe saves its output. The longer
# forms are those of a summary, in which the unit's last byte and the next ones look like UTF-8.
_LOCAL_UNITS: Final = {
    "мс": ("cp866", "cp1251"),
    "мсек": ("cp866",),
    "毫秒": ("gbk", "cp950"),
    "毫秒\N{FULLWIDTH COMMA}": ("gbk",),
    "ミリ秒": ("cp932",),
}
_LOCAL_UNIT: Final = "|".join(
    re.escape(decode_log(unit.encode(encoding)))
    for unit, code_pages in _LOCAL_UNITS.items()
    for encoding in ("utf-8", *code_pages)
)
# Windows in Spanish cuts "tiempo<1ms" off after the m.
_UNIT: Final = rf"(?:ms|{_LOCAL_UNIT}|m\b)"
# "time=0.31 ms", "Zeit=2ms", "temps=1,2 ms", "time<1ms".
_PING_TIME: Final = re.compile(rf"([=<])\s*({_NUMBER})\s*{_UNIT}", re.IGNORECASE)
# From fping -c, as in "db2 : [0], 64 bytes, 2.04 ms (2.04 avg, 0% loss)"
_FPING_TIME: Final = re.compile(rf"(\S+) +: \[\d+\], \d+ bytes, ({_NUMBER}) ms")
# "db2 : 2.05 - 2.15", from fping -C; a dash is a lost packet.
_FPING_LIST: Final = re.compile(rf"(\S+) +:((?: +(?:{_NUMBER}|-))+)")
# As in "Connecting to 10.0.0.2:5432: from 10.0.0.1:50101: 2.17ms" or "Reply from db2: 0.52ms".
_PSPING_TIME: Final = re.compile(rf"(?:Connecting to|Reply from) .*: ({_NUMBER})ms")
_PSPING_WARM_UP: Final = re.compile(r"\(warmup (\d+)\)")
# A name after "from", an IPv4 address, or an IPv6 address (which a time of day must not match).
_HOST: Final = re.compile(
    r"(?<=from )[\w.-]+(?=: )|\b\d{1,3}(?:\.\d{1,3}){3}\b"
    r"|(?<![\w:])(?=[\da-f:]*::|(?:[\da-f]+:){7})[\da-f:]*[\da-f]"
)
_SEQUENCE: Final = re.compile(r"(?:seq[= ]|icmp_req=|: \[)(\d+)")
_NO_REPLY: Final = re.compile(
    r"no (?:response|reply)|timed out|timeout period|unreachable", re.IGNORECASE
)
# In a line with a time, more words mean that. They must stand alone, because a host can have a name
# such as "failed-over". Without a time they mean nothing: a summary says "0 failed". Each reply
# of tcping.exe says "is open".
_UNANSWERED: Final = re.compile(
    rf"(?<![\w./-])(?:{_NO_REPLY.pattern}|timeout|failed)(?![.=-]?\w)"
    r"|\bProbing \S+/tcp - (?!.* is open)",
    re.IGNORECASE,
)
# Packets sent and received, in the summaries of Unix ping, of fping, and of Windows.
_COUNTS: Final = re.compile(
    r"^(\d+) [^\d,]+, (\d+) [^\d,]+,.*%"
    r"|%loss = (\d+)/(\d+)/"
    r"|^[^=]+= (\d+)[^\d=]+= (\d+)[^\d=]+= \d+ ?(?:\(|$)"
)
_UNIX_EXTREMES: Final = re.compile(rf"min/avg/max\S* = ({_NUMBER})/{_NUMBER}/({_NUMBER})")
# A summary has other digits than the replies: Linux prints 12.3 there, and 12.345 here.
_ROUNDING: Final = 0.05
_WINDOWS_SUMMARY_TIMES: Final = 3
_DIGITS_AS_ZEROS: Final = str.maketrans("123456789", "0" * 9)


def read_ping_output(lines: Sequence[str]) -> Samples | None:
    """Return the times of the replies; None if the lines are not the output of a ping tool."""
    log = _Log()
    for line in lines:
        log.add(line.strip())
    if not log.sent:
        log.add_fping_lists(lines)
    if not (log.samples.times_ms or log.sent or log.timeouts):
        return None
    return log.checked()


class _Form(NamedTuple):
    """What is the same for all lines that differ only in their digits."""

    is_unanswered: bool
    host: slice


def _form_of(line: str) -> _Form:
    return _search_form(line.translate(_DIGITS_AS_ZEROS))


# These searches are slow, and the 86,400 replies of a day have only a few forms.
@lru_cache(maxsize=256)
def _search_form(line: str) -> _Form:
    address = _HOST.search(line)
    host = slice(*address.span()) if address else slice(0)
    return _Form(_UNANSWERED.search(line) is not None, host)


class _Log:
    """Collects the replies and the summaries of a log, which may hold several runs of the tool."""

    def __init__(self) -> None:
        self.samples = Samples("ping output")
        self.sent = self.received = 0
        self.timeouts = 0  # unanswered probes whose line says how long the tool waited
        self._extremes_ms: list[float] = []
        self._answered: set[int] = set()
        self._mentioned: set[int] = set()  # sequence numbers in lines without a time
        self._duplicates = self._warm_ups = self._warm_ups_left = 0
        self._since_reply: list[str] = []
        self._between_replies: list[str] = []

    def add(self, line: str) -> None:
        times = _PING_TIME.findall(line)
        if "DUP!" in line or "duplicate for [" in line:
            self._duplicates += 1
        elif times and _form_of(line).is_unanswered:
            self.timeouts += 1
            self._add_other(line)
        elif len(times) == 1:
            ((sign, number),) = times
            self.samples.below_resolution += sign == "<"
            self._add_reply(line, _number(number) / (2 if sign == "<" else 1))
        elif len(times) == _WINDOWS_SUMMARY_TIMES:  # minimum, maximum, average
            self._extremes_ms += [_number(number) for _, number in times[:2]]
        elif reply := _FPING_TIME.search(line):
            self.samples.source = "fping output"
            self._add_reply(line, _number(reply[2]), host=reply[1])
        elif self._warm_ups_left and line.startswith(("Connecting to", "Reply from", "Request")):
            self._warm_ups_left -= 1
            self._warm_ups += 1
        elif reply := _PSPING_TIME.fullmatch(line):
            self.samples.source = "psping output"
            self._add_reply(line, _number(reply[1]))
        elif line:
            self._add_other(line)

    def _add_reply(self, line: str, time_ms: float, host: str = "") -> None:
        if self.samples.times_ms:
            self._between_replies += self._since_reply
        self._since_reply = []
        self.samples.times_ms.append(time_ms)
        self.samples.hosts.append(host or line[_form_of(line).host])
        if sequence := _SEQUENCE.search(line):
            self._answered.add(int(sequence[1]))

    def _add_other(self, line: str) -> None:
        self._since_reply.append(line)
        if sequence := _SEQUENCE.search(line):
            self._mentioned.add(int(sequence[1]))
        if warm_up := _PSPING_WARM_UP.search(line):
            self._warm_ups_left = int(warm_up[1])
        if counts := _COUNTS.search(line):
            sent, received = (int(number) for number in counts.groups() if number)
            self.sent += sent
            self.received += received
        if extremes := _UNIX_EXTREMES.search(line):
            self._extremes_ms += map(_number, extremes.groups())

    def add_fping_lists(self, lines: Sequence[str]) -> None:
        """The lists are the summary of fping -C. With -q, only they have the times."""
        is_quiet = not self.samples.times_ms
        for listed in filter(None, (_FPING_LIST.fullmatch(line.strip()) for line in lines)):
            words = listed[2].split()
            self.samples.source = "fping output"
            if is_quiet:
                self.samples.times_ms += [_number(word) for word in words if word != "-"]
                self.samples.hosts += [listed[1] for word in words if word != "-"]
            self.sent += len(words)
            self.received += len(words) - words.count("-")

    def checked(self) -> Samples:
        samples = self.samples
        if not samples.times_ms and self.received:
            raise UnreadableError(
                "has a summary, but no reply with a time. Run ping without -q, and check that the "
                "host is reachable."
            )
        if not samples.times_ms:
            raise UnreadableError(
                f"has no reply: all {self.sent or self.timeouts:,} packets were lost. If ICMP is "
                "blocked, measure TCP round trips to the database port with psping or hping3."
            )
        skipped = ((self._duplicates, "duplicate reply"), (self._warm_ups, "warm-up ping"))
        samples.skipped = [count(number, noun) for number, noun in skipped if number]
        warnings = (self._loss_warning(), self._summary_warning())
        samples.warnings = [warning for warning in warnings if warning]
        return samples

    def _loss_warning(self) -> str:
        sent, lost = self.sent, self.sent - self.received
        if not sent and self._answered:
            numbers = self._answered | self._mentioned
            sent = max(numbers) - min(numbers) + 1
            lost = sent - len(self._answered)
        elif not sent and self.timeouts:
            sent, lost = len(self.samples.times_ms) + self.timeouts, self.timeouts
        if lost > 0:
            return loss_warning(lost, sent)
        # After the last reply, most lines are not about packets.
        skipped = [*self._between_replies, *filter(_NO_REPLY.search, self._since_reply)]
        if not sent and skipped:
            return (
                f"Skipped {count(len(skipped), 'line')} without a time, such as "
                f"{quoted(skipped[0])}. If packets were lost, tail latency will be "
                "higher than these times suggest."
            )
        return ""

    def _summary_warning(self) -> str:
        times_ms = self.samples.times_ms
        advice = "Check that the file is complete and unedited."
        if self.sent and self.received != len(times_ms):
            return (
                f"The tool's own summary counts {count(self.received, 'reply')}, but "
                f"{len(times_ms):,} with a time were found. {advice}"
            )
        if not self._extremes_ms or self.samples.below_resolution:
            return ""
        low, high = min(self._extremes_ms), max(self._extremes_ms)
        ends = ((low, min(times_ms)), (high, max(times_ms)))
        if all(abs(stated - read) <= _ROUNDING * max(stated, 1.0) for stated, read in ends):
            return ""
        return f"The tool's summary has another range: {exact(low)} to {exact(high)} ms. {advice}"


def _number(text: str) -> float:
    return float(text.replace(",", "."))
