"""Explains the marks of figures."""

import re
from collections.abc import Iterable
from typing import Final

from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.results.figure import NOT_MEASURED, TOO_HIGH, TOO_LOW, UNRELIABLE, Figure
from orchestration.report.document import Caution
from orchestration.report.markup import literal
from orchestration.text import series

DIRECTIONS: Final = {
    TOO_HIGH: "an upper bound",
    TOO_LOW: "a lower bound",
    UNRELIABLE: "unreliable",
}
LEGEND: Final = (
    "Latency in ms, with its 95% confidence margin (±) or interval. A latency with * is an upper "
    "bound, one with ^ is a lower bound, and one with ? is unreliable. A marked difference can "
    "err in either direction. A dash means too few samples."
)
# It replaces the causes of that mark if they do not affect the answer. Differences get the
# mark too, and are no upper bounds.
BUSY_MACHINE: Final = Caution("This includes CPU contention or scheduling lag.", mark=TOO_HIGH)
ORIGINS: Final = {
    "derived": "These values are derived. With --quick, only k=0 was run, and each other k adds "
    "the time to the k-th acknowledgment.",
    "estimated": "These values are estimated from live traffic, not measured at that k.",
}
_OF_BUSY_MACHINE: Final = frozenset(
    {
        Code.CPU_CONTENTION,
        Code.LAG_IN_STATISTIC,
        Code.SEND_LAG,
        Code.GENERATOR_CPU,
        Code.CLIENT_PAUSES,
        Code.LOAD_NOT_DELIVERED,
    }
)


def cautions(
    values: Iterable[tuple[str, Figure | None]], engine: str = "", *, remedied: Iterable[Code] = ()
) -> list[Caution]:
    """Return one warning per cause of the marks. Each value comes with its place, such as "k=0".

    Args:
        remedied: The causes whose usual remedy is omitted, because the caller has a better one.
    """
    causes: dict[tuple[str, str], list[tuple[Reason, str]]] = {}
    for place, shown in values:
        if shown is None:
            continue
        for reason in shown.reasons:
            code = Code.LAG_IN_STATISTIC if reason.code == Code.LAG_SHARE else reason.code
            # Contention and lag have one cause, and so has the load that they hold back.
            cause = "busy" if code in _OF_BUSY_MACHINE else code
            causes.setdefault((shown.mark, cause), []).append((Reason(code, reason.values), place))
    warnings = []
    given_remedies = {Reason(code).remedy for code in remedied}
    for (mark, _), group in causes.items():
        reasons = [reason for reason, _ in merge_reasons(group)]
        places = series(dict.fromkeys(place for _, place in group))
        places = re.sub(r"(?<=\d)(,| and) k=", r"\1 ", places)  # "k=0, 1 and 2"
        why = literal(
            ", and ".join(reason.describe(engine).removesuffix(".") for reason in reasons)
        )
        remedies = {reason.remedy for reason in reasons} - given_remedies
        given_remedies |= remedies
        cause = f"{places}: the measured latency is {DIRECTIONS[mark]}, because {why}."
        warnings.append(Caution(cause, " ".join(sorted(remedies)).strip(), mark))
    return warnings


def origin_notes(figures: Iterable[Figure | None]) -> list[Caution]:
    """Explain the figures that were not measured."""
    origins = {figure.origin for figure in figures if figure}
    return [Caution(text, mark=NOT_MEASURED) for name, text in ORIGINS.items() if name in origins]
