"""The load at which the user's own workload was measured, and so at which its cost holds; pure."""

from collections.abc import Sequence
from typing import Final

from orchestration.config.limits import format_quorums
from orchestration.decide.advise.evidence import LATENCIES
from orchestration.decide.advise.summary import (
    MISSED,
    Advice,
    Conditions,
    Load,
    Option,
    OwnWorkload,
)
from orchestration.latency.records.run import Run
from orchestration.latency.results.configurations import Configuration
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.validity import with_headline
from orchestration.latency.results.wording import rate_noun
from orchestration.latency.saturate.results import SearchRun, rate_in_words
from orchestration.load.contract.behavior import merged_runs
from orchestration.report.markup import code
from orchestration.text import exact, plural, shortened

REMEDIES: Final = (
    "The usual remedies are fewer commits per request, no row that many requests update, more "
    "workers and connections, or a nearer {follower}."
)
# If a closed loop's users wait for responses for less of their time, their pauses set its rate.
WAITING_SHARE: Final = 0.8


def is_users_own(run: Run) -> bool:
    """A script that is built into pgbench is as synthetic as a built-in workload."""
    return run.manifest.custom is not None and not run.manifest.custom.is_built_in


def requests_per_task(runs: Sequence[Run], conditions: Conditions) -> float | None:
    """Return None unless the user's rate counts tasks."""
    if scheduled := _per_scheduled_task(runs):
        return scheduled
    if not conditions.is_scenarios_rate:
        return None
    mixes = [row.behavior.mix for run in runs for row in run.rows if row.behavior]
    tasks = merged_runs(task for mix in mixes for task in mix.values())
    return sum(tasks.requests.values()) / tasks.runs if tasks.runs else None


def _per_scheduled_task(runs: Sequence[Run]) -> float | None:
    rows = [row for run in runs for row in run.rows if row.tasks and row.status != "saturated"]
    rows = rows or [row for run in runs for row in run.rows if row.tasks]
    tasks = sum(row.tasks.total for row in rows if row.tasks)
    return sum(row.offered for row in rows) / tasks if tasks else None


def load_of(
    run: Run, configuration: Configuration, per_task: float | None, conditions: Conditions
) -> Load:
    """A closed loop counts only requests, so ``per_task`` converts its rate if tasks are known."""
    if configuration.rate is not None:
        return Load(configuration.rate, configuration.kept_up)
    rate = (configuration.achieved_rate or 0.0) / (per_task or 1.0)
    is_in_tasks = conditions.is_scenarios_rate and rate_noun(run.manifest) == "task"
    if is_in_tasks and per_task is None:  # the run did not count them
        return Load(rate, "unknown", is_closed=True)
    return Load(rate, configuration.kept_up, is_closed=True)


def is_paced(configuration: Configuration) -> bool:
    """Whether the throughput of a closed loop mainly reflects its users' `wait_time`."""
    mean = configuration.shown_ms.get("mean")
    waiting = (configuration.achieved_rate or 0.0) * (mean.value if mean else 0.0) / 1_000
    return waiting < WAITING_SHARE * (configuration.users or 0)


def latency_at(
    rate_per_s: float, search: SearchRun, k: int, request: str, statistic: str
) -> Figure | None:
    """Return a search's latency at this rate or above, which bounds that at the rate itself.

    The trials nearest to the rate are merged until the interval is lowest.
    """
    rows = [row for row in search.run.rows if row.k == k and (row.rate or 0.0) >= rate_per_s]
    rows.sort(key=lambda row: row.rate or 0.0)
    if request:
        rows = [with_headline(row, request) for row in rows]
    merged = (latency_figure(rows[:end], statistic) for end in range(2, len(rows) + 1))
    figures = [figure for figure in merged if figure and figure.has_interval]
    return min(figures, key=lambda figure: figure.bounds.most, default=None)


def latencies_at(rate_per_s: float, search: SearchRun, k: int, request: str) -> dict[str, Figure]:
    figures = {name: latency_at(rate_per_s, search, k, request, name) for name in LATENCIES}
    return {name: figure for name, figure in figures.items() if figure}


# --- in words -------------------------------------------------------------------------------------


def load_in_words(option: Option, own: OwnWorkload | None) -> str:
    """Return the load of the sweep at this k, such as "6.3 requests/s"; "" without a sweep."""
    swept = option.latency
    if swept is None or not (swept.rate or swept.achieved_rate):
        return ""
    if option.load and own:
        rate = option.load.rate
        return f"{rate_in_words(rate) if option.load.is_closed else exact(rate)} {own.rate_unit}"
    rate_text = exact(swept.rate) if swept.rate else rate_in_words(swept.achieved_rate)
    return f"{rate_text} {plural(own.noun if own else 'request')}/s"


def how_understood(advice: Advice) -> str:
    """Return what ``--writes-per-s`` means for the user's own workload, or ""."""
    rate, own = advice.conditions.writes_per_s, advice.workload
    if not (rate and own and any(option.load or option.sustained for option in advice.options)):
        return ""
    text = f"{exact(rate)} {own.rate_unit}"
    if own.requests_per_task:
        text += f" (about {rate_in_words(rate * own.requests_per_task)} requests/s)"
    return f"It is taken as {text} of your workload, including any that only read."


def overloaded_quorums(advice: Advice) -> list[int]:
    """Return the k that could prevent data loss, if none of them sustains the user's rate."""
    protective = [option for option in advice.options if option.k and option.protection != MISSED]
    is_overloaded = all(option.sustains == MISSED for option in protective)
    return [option.k for option in protective] if is_overloaded else []


def is_due_to_quorum(advice: Advice) -> bool:
    """Whether the rate is missed by every protective k, but not by k=0."""
    is_missed_anyway = any(not option.k and option.sustains == MISSED for option in advice.options)
    return bool(overloaded_quorums(advice)) and not is_missed_anyway


def overload_in_words(advice: Advice) -> str:
    """Return the first sentences of a memo in which no protective k sustains the rate, or ""."""
    if not (quorums := overloaded_quorums(advice)):
        return ""
    rate = f"{exact(advice.rate_needed or 0.0)} {advice.rate_unit}"
    text = f"Synchronous replication (k={format_quorums(quorums)}) does not sustain {rate}"
    if not is_due_to_quorum(advice):
        return f"{text}, and neither does k=0."
    request = advice.request
    if not request:
        return f"{text}."
    return f"{text}. Apart from queueing, {code(shortened(request))} slows most."
