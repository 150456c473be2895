"""The observations of drills in words: the memo's lines on them, and their list; pure."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestration.analysis.wait import MS_PER_S
from orchestration.decide.advise.choice.reasons import delay_in_words, evidence_in_words
from orchestration.decide.advise.evidence import (
    APP_DOWNTIME,
    DOWNTIME,
    LOST,
    LOST_SPAN,
    PAUSE,
    Ending,
    Observation,
    evidence_of,
    of_quantity,
)
from orchestration.decide.advise.observations.existing import quorum_in_words, settings_in_words
from orchestration.decide.advise.summary import Advice, ExistingCluster
from orchestration.failover.drill import sentences
from orchestration.report.document import Table, words
from orchestration.report.markup import code, literal
from orchestration.text import ABSENT, count, seconds, seconds_span, series, shortened, span

_ENDINGS: Final = {
    Ending.FAILOVER: " in a failover",
    Ending.SAME_SERVER: " without a failover",
    Ending.UNKNOWN_SERVER: " in a failover or a restart",
    Ending.SPLIT_BRAIN: " with a split brain",
    Ending.UNFINISHED: " without recovery",
}


class _Circumstances(NamedTuple):
    """What drills must have in common for their results to add up.

    Attributes:
        settings: in words, those that differ from the memo's.
    """

    k: int | None
    settings: str
    trigger: str

    def describe(self, *, has_trigger: bool = True) -> str:
        """Return "At k=1 with `crash.sh`"."""
        trigger = code(shortened(self.trigger)) if has_trigger else ""
        details = " and ".join(filter(None, [self.settings, trigger]))
        text = f"At {quorum_in_words(self.k)}"
        return f"{text} with {details}" if details else text


def conflicts(recorded: Mapping[str, str], planned: Mapping[str, str]) -> dict[str, str]:
    """Return the recorded settings that have another value; one that either lacks is unknown."""
    return {name: value for name, value in recorded.items() if planned.get(name, value) != value}


def setting_in_words(quorum: str, settings: Mapping[str, str]) -> str:
    return f"{quorum} with {settings_in_words(settings)}" if settings else quorum


def _groups(
    observations: Iterable[Observation], advice: Advice, first_k: int | None = None
) -> dict[_Circumstances, list[Observation]]:
    groups: dict[_Circumstances, list[Observation]] = {}
    for each in sorted(observations, key=lambda observation: observation.known_k != first_k):
        others = advice.other_settings.get(each.run, {}) if each.known_k != 0 else {}
        key = _Circumstances(each.known_k, settings_in_words(others), each.subject)
        groups.setdefault(key, []).append(each)
    return groups


def _has_several_triggers(advice: Advice) -> bool:
    """A switchover says little about a crash, so their results are then named."""
    drills = advice.existing.drills if advice.existing else []
    return len({drill.trigger for drill in drills}) > 1


def losses(
    observations: Iterable[Observation], advice: Advice, first_k: int | None = None
) -> Iterator[str]:
    for when, group in _groups(observations, advice, first_k).items():
        if text := _loss(group):
            yield f"{when.describe(has_trigger=_has_several_triggers(advice))}, {text}."


def loss_cell(observations: Iterable[Observation], advice: Advice) -> str:
    return _cell(observations, advice, _loss)


def downtime_cell(observations: Iterable[Observation], advice: Advice) -> str:
    return _cell(observations, advice, _downtime)


def _cell(
    observations: Iterable[Observation],
    advice: Advice,
    describe: Callable[[Sequence[Observation]], str],
) -> str:
    """Describe drills of one setting, by their triggers."""
    texts = []
    for when, group in _groups(observations, advice).items():
        if not (text := describe(group)):
            continue
        if _has_several_triggers(advice):
            text = f"{code(shortened(when.trigger)) or 'by hand'}: {text}"
        texts.append(text if when.k is not None else f"{text} (k was not read)")
    return "; ".join(texts)


def _loss(group: Sequence[Observation]) -> str:
    """Return a clause, or "" if nothing is known."""
    all_checks = of_quantity(group, LOST)
    checks = [check for check in all_checks if check.is_loss or check.is_conclusive]
    failovers = count(sum(observation.failovers for observation in checks), "failover")
    possible = _possible_failovers(group)
    if losing := sum(observation.losing for observation in checks):
        return f"{losing} of {failovers} lost data: {_lost_writes(group)}"
    if any(observation.is_loss for observation in checks):
        how = _ENDINGS[Ending.UNKNOWN_SERVER if possible else Ending.SAME_SERVER]
        return f"data was lost{how}: {_lost_writes(group)}"
    if checks:
        return f"{failovers} lost no test writes"
    if possible and all(check.most == 0 for check in all_checks):
        outages = count(possible, "outage")
        return f"{outages} lost no test writes, but a failover was not confirmed"
    return ""


def _downtime(group: Sequence[Observation]) -> str:
    if not (outages := of_quantity(group, DOWNTIME)):
        return ""
    text = _database_downtime(outages)
    if application := of_quantity(group, APP_DOWNTIME):
        text += f", and the application for {_duration(application)}"
    return text


def _possible_failovers(observations: Iterable[Observation]) -> int:
    return sum(observation.ending is Ending.UNKNOWN_SERVER for observation in observations)


def _lost_writes(observations: Sequence[Observation]) -> str:
    """Unlike the number of lost writes, their time span does not depend on the drill's rate."""
    checks = of_quantity(observations, LOST)
    if not (lost := [observation for observation in checks if observation.is_loss]):
        return "not checked" if any(observation.most is None for observation in checks) else "none"
    text = count(round(sum(observation.least for observation in lost)), "test write")
    if any(observation.most is None for observation in lost):
        text = f"at least {text}"
    if spans := of_quantity(observations, LOST_SPAN):
        span = seconds(max(observation.least for observation in spans) / MS_PER_S)
        if any(observation.most is None for observation in spans):
            span = f"at least {span}"
        text += f", spanning {span}"
        if sum(observation.losing for observation in lost) > 1:
            text += " in the worst one"
    return text


def downtimes(observations: Iterable[Observation], advice: Advice, k: int | None) -> Iterator[str]:
    """Yield the downtimes at this k. Only if there are none, yield those at any other."""
    shown = of_quantity(observations, DOWNTIME, APP_DOWNTIME)
    if not of_quantity(shown, DOWNTIME):
        yield "Not measured on your cluster."
    elif k is not None:
        if any(observation.k == k for observation in shown):
            shown = [observation for observation in shown if observation.k in {k, None}]
        else:
            yield f"Not measured at k={k}."
    yield from downtimes_of(shown, advice, k)


def downtimes_of(
    observations: Iterable[Observation], advice: Advice, first_k: int | None = None
) -> Iterator[str]:
    for when, group in _groups(observations, advice, first_k).items():
        if text := _downtime(group):
            yield f"{when.describe()}, the database was down for {text}."


def delays(cluster: ExistingCluster, engine: str) -> Iterator[str]:
    """Yield the longest delay of each kind and address. Only the newest address goes unnamed."""
    by_length = sorted(cluster.delays, key=lambda delay: (delay.least, delay.most or 0.0))
    longest = {(delay.subject, delay.quantity): delay for delay in by_length}
    for (url, _), delay in longest.items():
        where = "" if url == cluster.url else f" at the earlier address {code(url)}"
        yield f"{delay_in_words(delay)}{where}."
    if longest:
        yield "That does not depend on k."
    if causes := {cause for url, cause in longest if url == cluster.url}:
        yield sentences.delay_remedy(causes, engine)


def longest_downtime(outages: Sequence[Observation]) -> str:
    """Return what ``--require downtime`` tests."""
    evidence = evidence_of(outages, DOWNTIME)
    return evidence_in_words(DOWNTIME, evidence) if evidence else ABSENT


def _database_downtime(outages: Sequence[Observation]) -> str:
    """Return "21.3 to 25.0 s", or "21.3 s in a failover and 10.1 s without a failover"."""
    if {observation.ending for observation in outages} == {Ending.FAILOVER}:
        return _duration(outages)
    texts = [
        _duration(alike) + suffix
        for ending, suffix in _ENDINGS.items()
        if (alike := [observation for observation in outages if observation.ending is ending])
    ]
    return series(texts) if texts else ABSENT


def _duration(observations: Sequence[Observation]) -> str:
    least_s = [observation.least / MS_PER_S for observation in observations]
    most_s = [
        observation.most / MS_PER_S for observation in observations if observation.most is not None
    ]
    if len(most_s) < len(observations):
        return f"at least {seconds(max(least_s))}" if any(least_s) else "an unknown time"
    return seconds_span(least_s + most_s) if any(least_s) else f"at most {seconds(max(most_s))}"


def table(cluster: ExistingCluster, advice: Advice) -> Table:
    """Return a row for each drill and k, oldest first."""
    rows = []
    for drill in cluster.drills:
        of_drill = [
            observation for observation in cluster.observations if observation.run == drill.run
        ]
        for (k, _, trigger), group in _groups(of_drill, advice, drill.k).items():
            setting = code(drill.client_setting) or ("unknown" if k is None else f"k={k}")
            if k != 0:
                setting = setting_in_words(setting, advice.drill_settings[drill.run])
            application = of_quantity(group, APP_DOWNTIME)
            failovers = sum(observation.failovers for observation in group)
            row = {
                "date (UTC)": f"{drill.began_at:%Y-%m-%d %H:%M}",
                "trigger": code(trigger) if trigger else "by hand",
                "setting": setting,
                "failovers": span(map(str, (failovers, failovers + _possible_failovers(group)))),
                "database downtime": _database_downtime(of_quantity(group, DOWNTIME, PAUSE)),
                "application downtime": _duration(application) if application else ABSENT,
                "data loss": _lost_writes(group),
                "folder": literal(drill.run),
            }
            rows.append(row)
    names = dict.fromkeys(name for row in rows for name in row)
    columns = [words(name, [row[name] for row in rows]) for name in names]
    filled = [column for column in columns if {*column.texts} != {ABSENT}]
    return Table(heading="Drills", columns=filled, look="words")


def how_to_leave_out(runs: Collection[str], advice: Advice) -> str:
    """Return a sentence on how to get a memo without these drills."""
    folders = [advice.folders.get(run, "FOLDER") for run in advice.runs if run not in runs]
    text = "Once you have fixed the cause, repeat the drill, and pass its folder to `advise`"
    return f"{text} together with {code(' '.join(folders))}." if folders else f"{text}."
