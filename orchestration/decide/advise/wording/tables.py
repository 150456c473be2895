"""The tables of the advice, with a row for each k."""

import statistics
from collections.abc import Iterable, Sequence
from typing import Final

from orchestration.decide.advise.evidence import (
    DOWNTIME,
    LOSS_EVENTS,
    LOST,
    evidence_of,
    of_quantity,
)
from orchestration.decide.advise.observations.cost import Cost, cost_of, main_cost
from orchestration.decide.advise.observations.load import is_paced
from orchestration.decide.advise.summary import (
    MET,
    MISSED,
    UNKNOWN,
    Advice,
    Answer,
    Option,
    Sustained,
)
from orchestration.decide.advise.wording import drills
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.failover.chaos.results import downtimes_in_words, failovers_with_loss, fault_name
from orchestration.latency.results.figure import TOO_HIGH, TOO_LOW, UNRELIABLE, Figure, text_of
from orchestration.latency.results.marks import BUSY_MACHINE, origin_notes
from orchestration.latency.results.wording import percent_change
from orchestration.latency.saturate.results import rate_in_words, sustained_in_words
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.report.document import Caution, Column, Table, Tone, words
from orchestration.report.markup import literal
from orchestration.report.names import short_names
from orchestration.runs.engines import recorded_engine
from orchestration.text import ABSENT, estimated, exact, fixed, latency_decimals, plural, share

ANSWERS: Final = {MET: "yes", MISSED: "no", UNKNOWN: "inconclusive"}
ASSESSMENTS: Final = {MET: "no loss seen", MISSED: "unsafe", UNKNOWN: "inconclusive"}
UNPROTECTED: Final = "no: can lose data"
TONES: Final[dict[str, Tone]] = {
    **dict.fromkeys((ANSWERS[MET], ASSESSMENTS[MET]), "good"),
    **dict.fromkeys((ANSWERS[MISSED], ASSESSMENTS[MISSED], UNPROTECTED), "bad"),
    **dict.fromkeys((ANSWERS[UNKNOWN], ASSESSMENTS[UNKNOWN]), "doubtful"),
}
NOT_TESTED = "not tested"
MARGIN = "± is the 95% confidence margin."
EVIDENCE = (
    "The risk is the 95% upper bound on data loss per failover, "
    "for the type of fault with the highest bound. A promotion is forced if no reachable node is "
    "guaranteed to have every acknowledged write."
)
FAILOVERS = (
    "Writes lost are per failover that lost data. `chaos` checks and reports only "
    f"{share(WATCHED_SHARE)} of its writes, so its counts are scaled up here. Downtime is a "
    "median. In a split brain, the partitioned leader keeps acknowledging writes, which are lost."
)
MARKS: Final = {
    TOO_HIGH: BUSY_MACHINE.cause,
    TOO_LOW: "This is a lower bound, as in an overload. The sweep's report says why.",
    UNRELIABLE: "This is unreliable, as when trials differ too much. The sweep's report says why.",
}
# A lower bound below this fraction of the upper one is omitted: "at most 0.1", not "0.0004 to 0.1".
LEAST_SHOWN: Final = 0.005


def cautions_of(figures: Iterable[Figure | None]) -> list[Caution]:
    """Explain the marks of these figures."""
    shown = [figure for figure in figures if figure]
    marks = {figure.mark for figure in shown}
    cautions = [Caution(meaning, mark=mark) for mark, meaning in MARKS.items() if mark in marks]
    return [*cautions, *origin_notes(shown)]


def label_of(option: Option) -> str:
    return "k unknown" if isinstance(option.quorum, HiddenQuorum) else f"k={option.quorum}"


def request_label(advice: Advice) -> str:
    """Return the short name of the memo's request; "" if the memo is about all writes."""
    swept = [option.latency for option in advice.options if option.latency]
    names = [name for configuration in swept for name in configuration.operations]
    return short_names([advice.request, *names])[advice.request]


def metric_of(advice: Advice) -> str:
    """Return what `main_cost` is added to."""
    metric = request_label(advice) or "median"
    swept = [option.k for option in advice.options if option.latency]
    return f"{metric} at k={swept[0]}" if len(swept) > 1 and swept[0] else metric


def tables(advice: Advice) -> tuple[Table, ...]:
    """Return the evidence for the choice, and then the tables for the details."""
    return _evidence(advice), _failovers(advice), _performance(advice), _risk(advice)


def _by_quorum(advice: Advice, columns: Sequence[Column]) -> list[Column]:
    """Leave out empty columns. If no other remains, there is no column of k either."""
    filled = [column for column in columns if {*column.texts} - {ABSENT}]
    labels = [label_of(option) for option in advice.options]
    return [words("quorum", labels, is_key=True), *filled] if filled else []


def _evidence(advice: Advice) -> Table:
    options = advice.options
    costs = [main_cost(option, advice) for option in options]
    downtimes = [of_quantity(option.drilled, DOWNTIME) for option in options]
    # Two short columns leave room for a heading of one line.
    space = "\n" if advice.existing or advice.workload else " "
    columns = [
        added_column(f"ms added to{space}{literal(metric_of(advice))}", costs),
        Column("writes lost\nin drills", [*map(_lost_in_drills, options)]),
        Column("longest\ndowntime", [*map(drills.longest_downtime, downtimes)], rank=2),
    ]
    caption = MARGIN if any(cost.added and cost.added.ci95 for cost in costs) else ""
    if any(option.outcome for option in options):
        heading = _chaos_heading(f"failovers with{space}data loss", advice)
        columns.append(Column(heading, [*map(losing_failovers, options)]))
    if advice.conditions.requirements or advice.rate_needed:
        answers = [_answer_in_words(option, advice) for option in options]
        columns.append(words(f"meets{space}requirements", answers, tones=TONES, rank=1))
    else:
        columns.append(_assessments(options))
    return Table(columns=_by_quorum(advice, columns), caption=caption, look="main")


def _answer_in_words(option: Option, advice: Advice) -> str:
    """A scenario's limits do not name the reason why k=0 misses them."""
    if option.quorum == 0 and advice.conditions.needs_protection:
        return UNPROTECTED
    return ANSWERS[_with_rehearsed_limits(option, advice)]


def _with_rehearsed_limits(option: Option, advice: Advice) -> Answer:
    """A scenario's limit that only a rehearsal has tested counts at every k."""
    if advice.conditions.breached_in_rehearsal:
        return MISSED
    if advice.conditions.undecided_in_rehearsal and option.answer == MET:
        return UNKNOWN
    return option.answer


def _failovers(advice: Advice) -> Table:
    options = advice.options
    columns, caption = [], ""
    if any(option.outcome for option in options):
        caption = FAILOVERS
        columns += [
            words(_chaos_heading("writes lost", advice), [*map(_writes_lost, options)]),
            words(_chaos_heading("write downtime", advice), [*map(_downtime, options)]),
        ]
    followers = plural(recorded_engine(advice.engine).follower_noun)
    tolerated = [_tolerated_failures(option, advice) for option in options]
    columns += [Column(f"max {followers} down", tolerated), *_losses_per_year(advice)]
    return Table(
        heading="Failovers at each k",
        columns=_by_quorum(advice, columns),
        caption=caption,
        look="words",
    )


def _risk(advice: Advice) -> Table:
    options = advice.options
    columns = [
        words("worst fault", [*map(_worst_fault, options)]),
        Column("risk in\nworst fault", [*map(_loss_bound, options)]),
        Column("forced\npromotions", [*map(_forced, options)]),
    ]
    is_tested = any(option.outcome for option in options)
    return Table(
        heading="Risk of data loss at each k",
        columns=_by_quorum(advice, columns if is_tested else []),
        caption=EVIDENCE,
    )


def _performance(advice: Advice) -> Table:
    options = advice.options
    p99 = [cost_of(option, "p99", advice.request) for option in options]
    swept = [option.latency for option in options]
    changes = [each.throughput if each and not is_paced(each) else None for each in swept]
    throughputs = [percent_change(change)[0] if change else ABSENT for change in changes]
    columns = [Column("throughput change", throughputs), *_rates(options, advice.rate_unit)]
    if any(cost.added and option.k for cost, option in zip(p99, options, strict=True)):
        columns.insert(0, added_column("ms added to p99", p99))
    return Table(
        heading="Performance at each k",
        columns=_by_quorum(advice, columns),
        caption=" ".join(map(str, cautions_of(cost.added for cost in p99))),
    )


def _chaos_heading(heading: str, advice: Advice) -> str:
    return f"local {heading}" if advice.existing else heading


def _tolerated_failures(option: Option, advice: Advice) -> str:
    """A manager can lower k or exclude a follower, and an existing cluster may have one."""
    engine = recorded_engine(option.engine)
    if engine.agent_of or advice.existing:
        return ABSENT
    return str(engine.tolerated_failures(option.followers, option.k))


def _lost_in_drills(option: Option) -> str:
    evidence = evidence_of(option.drilled, LOST)
    if evidence is None:
        return ABSENT
    lost = fixed(evidence.interval.least, 0)
    return (
        f"≥ {lost}"
        if any(observation.most is None for observation in evidence.observations)
        else lost
    )


def _assessments(options: Sequence[Option]) -> Column:
    texts = [
        ASSESSMENTS[option.answer] if option.is_tested or option.answer == MISSED else NOT_TESTED
        for option in options
    ]
    return words("assessment", texts, tones=TONES, rank=1)


def _forced(option: Option) -> str:
    if option.outcome is None:
        return NOT_TESTED
    is_elected = OWN_RULE in recorded_engine(option.engine).promotes
    return ABSENT if is_elected else f"{option.outcome.forced} of {option.outcome.faults}"


def added_column(heading: str, costs: Sequence[Cost]) -> Column:
    decimals = latency_decimals(cost.added.value for cost in costs if cost.added)
    return Column(
        heading,
        [text_of(cost.added, decimals, sign=True, margin=True) for cost in costs],
        short=[text_of(cost.added, decimals, sign=True) for cost in costs],
        spares_at=2,
    )


def _losses_per_year(advice: Advice) -> list[Column]:
    """Return this column if --require asks for it: injected faults are no sample of real ones."""
    if all(requirement.quantity != LOSS_EVENTS for requirement in advice.conditions.requirements):
        return []
    failovers = exact(advice.conditions.failures_per_year)
    heading = f"loss events per year, in {failovers} failovers of the worst type"
    return [words(heading, [loss_events(option) for option in advice.options])]


def _rates(options: Sequence[Option], unit: str) -> list[Column]:
    objectives = dict.fromkeys(option.sustained.objective for option in options if option.sustained)
    return [
        Column(
            f"max {unit} ({literal(objective)})",
            [
                _rate(option.sustained)
                if option.sustained and option.sustained.objective == objective
                else "not measured"
                for option in options
            ],
        )
        for objective in objectives
    ]


def _rate(sustained: Sustained) -> str:
    if sustained.is_breached:
        return f"{rate_in_words(sustained.rate)} only in most trials"
    if sustained.limited_by:
        return sustained_in_words("at-least" if sustained.rate else "unknown", sustained.rate)
    return sustained_in_words(sustained.found, sustained.rate)


def losing_failovers(option: Option) -> str:
    return failovers_with_loss(option.outcome) if option.outcome else NOT_TESTED


def _loss_bound(option: Option) -> str:
    """At k=0, a bound would hold for no other network, so the cell has the observed losses."""
    if option.loss_bound:
        return f"≤ {share(option.loss_bound.most)}"
    if option.outcome and (fault := option.outcome.most_losing_fault):
        counts = option.outcome.by_fault[fault]
        return f"{counts.losing:,} of {counts.faults:,} lost data"
    return ABSENT


def _worst_fault(option: Option) -> str:
    fault = option.outcome.most_losing_fault if option.outcome else None
    if option.loss_bound:
        fault = option.loss_bound.fault
    return fault_name(fault, recorded_engine(option.engine)) if fault else ABSENT


def _writes_lost(option: Option) -> str:
    if option.outcome is None:
        return NOT_TESTED
    if option.writes_lost is None:
        return "unknown" if option.outcome.lost else "none"
    scaled = ""
    if option.is_scaled:
        scaled = " (scaled to your rate)"
    elif rate := option.outcome.writes_per_s:
        scaled = f" (at {estimated(rate)} writes/s)"
    by_fault = option.outcome.lost_by_fault
    if len(by_fault) < 2:  # noqa: PLR2004 - one fault type, or a run without counts by type
        median, most = option.writes_lost
        return f"median {median:,.0f}, max {most:,.0f}{scaled}"
    scale = option.writes_lost[1] / max(map(max, by_fault.values()))
    texts = (
        f"{fault_name(fault, recorded_engine(option.engine))}: "
        f"median {scale * statistics.median(lost):,.0f}, max {scale * lost[-1]:,.0f}"
        for fault, lost in by_fault.items()
    )
    return f"{'; '.join(texts)}{scaled}"


def _downtime(option: Option) -> str:
    return (
        downtimes_in_words(option.outcome, recorded_engine(option.engine))
        if option.outcome
        else NOT_TESTED
    )


def loss_events(option: Option) -> str:
    if option.loss_events is None:
        return ABSENT
    low, high = option.loss_events
    upper = exact(float(f"{high:.2g}"))
    if not option.k:
        return (
            "depends on replication lag"
            if low < LEAST_SHOWN * high
            else f"at least {estimated(low)}"
        )
    return f"at most {upper}" if low < LEAST_SHOWN * high else f"{estimated(low)} to {upper}"
