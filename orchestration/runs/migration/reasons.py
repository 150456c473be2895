"""Translates the reasons that versions up to 0.2.0 stored as sentences into codes and values."""

import re
from collections.abc import Mapping
from typing import Final

from orchestration.runs.reasons import Code, Reason, Value

_WAITED: Final = "nodes waited for a core, about {share}% of the mean service time: "
_FAILED: Final = "{failed} of {completed} requests failed, more than {limit}%: "
_ALLOWED: Final = "ms late (p99; allowed {limit_ms} ms)"
_COUNTED: Final = "the store counted {stored} writes, but "

# These are the contents of stored files: they must not be reworded.
_SENTENCES: Final[Mapping[str, Code]] = {
    "the load ended before its plan was done": Code.ENDED_EARLY,
    "no request succeeded": Code.NO_SUCCESS,
    "replicas differ from the leader": Code.REPLICAS_DIFFER,
    "not all replicas could be compared": Code.REPLICAS_UNCHECKED,
    "{writes} writes were answered as done, but the leader had stopped waiting for followers": (
        Code.QUORUM_BYPASSED
    ),
    _COUNTED + "{written} were answered as done": Code.WRITES_MISSING,
    _COUNTED + "{sent} were sent: another client wrote, too": Code.OTHER_WRITER,
    _FAILED + "the latencies of the others would flatter": Code.MANY_ERRORS,
    _FAILED + "the latencies of the others would look too good": Code.MANY_ERRORS,
    "the generator used {share}% of a core": Code.GENERATOR_CPU,
    "clients took {pause_ms} ms from an answer to their next request, {share}% of their time": (
        Code.CLIENT_PAUSES
    ),
    "the generator was late, which is at least {share}% of every response time": Code.LAG_SHARE,
    "requests left up to {lag_ms} " + _ALLOWED: Code.SEND_LAG,
    "the generator's event loop was {lag_ms} " + _ALLOWED: Code.LOOP_LAG,
    "{dropped} of {offered} arrivals were dropped, too many requests were in flight": Code.DROPPED,
    "{completed} of {offered} requests came to an end": Code.UNFINISHED,
    "{completed} of {offered} requests finished": Code.UNFINISHED,
    "{open} requests were open at the end, {growth} more than at the start": Code.BACKLOG,
    _WAITED + "try fewer clients or a lower rate, --pin, or a machine with more cores": (
        Code.CPU_CONTENTION
    ),
    _WAITED + "a limit on processor time held them back, raise it": Code.CPU_THROTTLED,
    _WAITED + "the host gave its cores to others, take another machine": Code.CPU_STOLEN,
}
_PERCENTAGES: Final = frozenset({"share", "limit"})
_NUMBER: Final = r"\d[\d,]*(?:\.\d+)?(?:e[+-]\d\d)?"


def translate(sentence: str) -> Reason:
    """Return the reason that a stored sentence stands for. An unknown sentence is kept as text."""
    for template, code in _SENTENCES.items():
        if match := re.fullmatch(_pattern(template), sentence):
            numbers = match.groupdict().items()
            return Reason(code, {name: _number(name, text) for name, text in numbers})
    return Reason(Code.OTHER, {"text": sentence})


def _pattern(template: str) -> str:
    parts = re.split(r"\{(\w+)\}", template)
    return "".join(
        f"(?P<{part}>{_NUMBER})" if index % 2 else re.escape(part)
        for index, part in enumerate(parts)
    )


def _number(name: str, text: str) -> Value:
    return float(text.replace(",", "")) / (100 if name in _PERCENTAGES else 1)
