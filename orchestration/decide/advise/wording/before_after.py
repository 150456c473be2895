"""The table that compares the recommended setting with the one at which the runs began; pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestration.analysis.wait import MS_PER_S
from orchestration.decide.advise.evidence import DOWNTIME, LOST_SPAN, Observation, evidence_of
from orchestration.decide.advise.observations.cost import latencies_of, main_statistic
from orchestration.decide.advise.observations.policy import option_with_same_cost, policy_of
from orchestration.decide.advise.summary import Advice, Option
from orchestration.decide.advise.wording import drills
from orchestration.decide.advise.wording.tables import request_label
from orchestration.engines.interface.runbook import decisive_settings, runbook_of
from orchestration.latency.results.figure import Figure
from orchestration.report.document import Table, words
from orchestration.report.markup import code
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, latency_decimals, seconds

NOT_DRILLED: Final = "not drilled"


def is_shown(option: Option, advice: Advice) -> bool:
    """Whether the runs began at another setting, and have results that compare the two."""
    if advice.existing is None or advice.first_k is None or option != advice.recommended:
        return False
    is_changed = advice.first_k != option.k or bool(_former_settings(option, advice))
    has_results = latencies(option, advice) or shown_observations(option, advice)
    return is_changed and bool(has_results)


def table(option: Option, advice: Advice) -> Table:
    former = _former_settings(option, advice)
    planned = runbook_of(policy_of(option, advice)).settings
    before, after = _drilled_before(option, advice), option.drilled
    rows = {
        "setting": (
            drills.setting_in_words(_quorum_in_words(advice.first_k or 0, advice), former),
            drills.setting_in_words(
                _quorum_in_words(option.k, advice), {name: planned[name] for name in former}
            ),
        )
    }
    if figures := latencies(option, advice):
        decimals = latency_decimals(figure.value for figure in figures)
        name = f"mean of {code(request_label(advice))}" if advice.request else "median write"
        rows[name] = (f"{figures[0].text(decimals)} ms", f"{figures[1].text(decimals)} ms")
    for name, describe in {"data loss": drills.loss_cell, "downtime": drills.downtime_cell}.items():
        cells = describe(before, advice), describe(after, advice)
        if any(cells):
            rows[name] = (cells[0] or NOT_DRILLED, cells[1] or NOT_DRILLED)
    columns = [
        words("result", [*rows], is_key=True),
        words("before", [texts[0] for texts in rows.values()]),
        words("after", [texts[1] for texts in rows.values()]),
    ]
    return Table(columns=columns, look="words")


def longer_downtime(option: Option, advice: Advice) -> Iterator[str]:
    """Without this, a fault that used to lose writes looks like a slower failover."""
    before = _drilled_before(option, advice)
    lost = evidence_of(before, LOST_SPAN)
    earlier, later = evidence_of(before, DOWNTIME), evidence_of(option.drilled, DOWNTIME)
    if not (lost and earlier and later) or lost.interval.least < MS_PER_S:
        return
    if later.interval.least > earlier.interval.least + lost.interval.least / 2:
        yield (
            f"Before the change, the fault let writes succeed for "
            f"{seconds(lost.interval.least / MS_PER_S)}, and then lost them. Such writes now wait "
            "instead, which counts as downtime."
        )


def _quorum_in_words(k: int, advice: Advice) -> str:
    followers = count(k, recorded_engine(advice.engine).follower_noun)
    return f"wait for {followers} (k={k})" if k else "asynchronous (k=0)"


def latencies(option: Option, advice: Advice) -> Sequence[Figure]:
    """Return the sweep's latency before and after; nothing unless it has both."""
    first = advice.option_at(advice.first_k)
    if first is None or first.k == option.k:
        return ()
    figures = []
    for each in (first, option):
        measured = option_with_same_cost(each, advice)
        swept = latencies_of(measured.latency if measured else None, advice.request)
        if figure := swept.get(main_statistic(advice)):
            figures.append(figure)
        else:
            return ()
    return figures


def shown_observations(option: Option, advice: Advice) -> list[Observation]:
    return [*_drilled_before(option, advice), *option.drilled]


def _former_settings(option: Option, advice: Advice) -> Mapping[str, str]:
    """Return the decisive settings that the change replaces, with their values before it."""
    policy = policy_of(option, advice)
    first = decisive_settings(policy.engine, policy.start)
    return drills.conflicts(first, runbook_of(policy).settings) if option.k else {}


def _drilled_before(option: Option, advice: Advice) -> list[Observation]:
    observations = advice.existing.observations if advice.existing else []
    at_first_k = [each for each in observations if each.known_k == advice.first_k]
    if advice.first_k == 0 < option.k:  # no other setting matters while nothing waits
        return at_first_k
    policy = policy_of(option, advice)
    first = decisive_settings(policy.engine, policy.start)
    return [
        each
        for each in at_first_k
        if each not in option.drilled
        and not drills.conflicts(advice.drill_settings[each.run], first)
    ]
