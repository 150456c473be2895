"""Translates the reasons that versions up to 0.2.0 stored as sentences into codes and values."""

import re
from collections.abc import Mapping
from typing import Final

_WAITED: Final = "nodes waited for a core, about {share}% of the mean service time: "
_FAILED: Final = "{failed} of {completed} requests failed, more than {limit}%: "
_ALLOWED: Final = "ms late (p99; allowed {limit_ms} ms)"
_COUNTED: Final = "the store counted {stored} writes, but "

# These are the contents of stored files: they must not be reworded.
_SENTENCES: Final[Mapping[str, str]] = {
    "the load ended before its plan was done": "ended_early",
    "no request succeeded": "no_success",
    "replicas differ from the leader": "replicas_differ",
    "not all replicas could be compared": "replicas_unchecked",
    "{writes} writes were answered as done, but the leader had stopped waiting for followers": (
        "quorum_bypassed"
    ),
    _COUNTED + "{written} were answered as done": "writes_missing",
    _COUNTED + "{sent} were sent: another client wrote, too": "other_writer",
    _FAILED + "the latencies of the others would flatter": "many_errors",
    _FAILED + "the latencies of the others would look too good": "many_errors",
    "the generator used {share}% of a core": "generator_cpu",
    "clients took {pause_ms} ms from an answer to their next request, {share}% of their time": (
        "client_pauses"
    ),
    "the generator was late, which is at least {share}% of every response time": "lag_share",
    "requests left up to {lag_ms} " + _ALLOWED: "send_lag",
    "the generator's event loop was {lag_ms} " + _ALLOWED: "loop_lag",
    "{dropped} of {offered} arrivals were dropped, too many requests were in flight": "dropped",
    "{completed} of {offered} requests came to an end": "unfinished",
    "{completed} of {offered} requests finished": "unfinished",
    "{open} requests were open at the end, {growth} more than at the start": "backlog",
    _WAITED + "try fewer clients or a lower rate, --pin, or a machine with more cores": (
        "cpu_contention"
    ),
    _WAITED + "a limit on processor time held them back, raise it": "cpu_throttled",
    _WAITED + "the host gave its cores to others, take another machine": "cpu_stolen",
}
_PERCENTAGES: Final = frozenset({"share", "limit"})
_NUMBER: Final = r"\d[\d,]*(?:\.\d+)?(?:e[+-]\d\d)?"


def translate(sentence: str) -> tuple[str, dict[str, float | str]]:
    """Return the code and the values of a stored sentence. An unknown one is kept as text."""
    for template, code in _SENTENCES.items():
        if match := re.fullmatch(_pattern(template), sentence):
            numbers = match.groupdict().items()
            return code, {name: _number(name, text) for name, text in numbers}
    return "other", {"text": sentence}


def _pattern(template: str) -> str:
    parts = re.split(r"\{(\w+)\}", template)
    return "".join(
        f"(?P<{part}>{_NUMBER})" if index % 2 else re.escape(part)
        for index, part in enumerate(parts)
    )


def _number(name: str, text: str) -> float:
    return float(text.replace(",", "")) / (100 if name in _PERCENTAGES else 1)
