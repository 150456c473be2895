"""The page of `quorumeter advise`: the cost and benefit of each k, and which to use."""

from __future__ import annotations

import statistics
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestration.commands.advise import memo
from orchestration.commands.advise.cost import DISTORTED, NOISY, cost_of, main_cost, slowest_request
from orchestration.commands.advise.existing import (
    ANY_DRILL,
    conclusive,
    loss_evidence,
    lost_writes,
)
from orchestration.commands.advise.requirements import LOSS_EVENTS
from orchestration.commands.advise.summary import MET, MISSED, UNKNOWN
from orchestration.commands.chaos.results import (
    downtimes_in_words,
    failovers_with_loss,
    fault_name,
    losses_in_words,
)
from orchestration.commands.saturate.results import sustained_in_words
from orchestration.config.limits import format_quorums
from orchestration.engines.engine import OWN_RULE
from orchestration.findings.wording import percent_change, with_interval
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, VERMILLION
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Document,
    Judgement,
    Passage,
    Prose,
    Section,
    Table,
    words,
)
from orchestration.report.markup import literal
from orchestration.report.media import render_markdown
from orchestration.report.sections import shortened
from orchestration.runs.engines import recorded_engine
from orchestration.text import (
    ABSENT,
    count,
    estimated,
    exact,
    fixed,
    latency_decimals,
    plural,
    seconds_span,
    series,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.advise.cost import Cost
    from orchestration.commands.advise.summary import Advice, Option
    from orchestration.report.document import Tone


ANSWERS: Final = {MET: "yes", MISSED: "no", UNKNOWN: "not known"}
ASSESSMENTS: Final = {MET: "no loss seen", MISSED: "unsafe", UNKNOWN: "inconclusive"}
TONES: Final[dict[str, Tone]] = {
    **dict.fromkeys((ANSWERS[MET], ASSESSMENTS[MET]), "good"),
    **dict.fromkeys((ANSWERS[MISSED], ASSESSMENTS[MISSED]), "bad"),
    **dict.fromkeys((ANSWERS[UNKNOWN], ASSESSMENTS[UNKNOWN]), "doubtful"),
}
NOT_TESTED = "not tested"
MARKS: Final = {
    NOISY: Caution("The trials are too noisy to tell.", "Sweep with more or longer trials.", NOISY),
    DISTORTED: Caution(
        "The sweep was distorted.", "Its report says how, and what to do.", DISTORTED
    ),
}
MARGIN = "± is the 95% confidence margin."
EVIDENCE = (
    '± is the 95% confidence margin, and "at most" the 95% upper bound. A promotion is forced if '
    "no reachable node is guaranteed to have every acknowledged write."
)
FAILOVERS = (
    "Writes lost are counted per failover that lost data, and downtime is a median. In a split "
    "brain, the partitioned leader keeps acknowledging writes, which are lost."
)


def document(advice: Advice, footnote: str) -> Document:
    chosen = advice.chosen_options
    memos = [memo.sections(option, advice) for option in chosen]
    evidence, *further = tables(advice)
    runs = f"This advice is based on the runs {series(map(literal, advice.runs))}."
    return Document(
        name="advice",
        index_url="../index.html",
        judgements=[_judgement(advice)],
        sentence=sentence(advice),
        results=[result for option in chosen for result in memo.results(option, advice)],
        chart=Chart(
            name="frontier",
            shows="The added latency of each k, beside its failovers with data loss",
            draw=lambda: draw_frontier(advice, footnote),
        ),
        table=evidence,
        warnings=[*_warnings(advice)],
        next_command=_drill_command(advice),
        blocks=[
            *(section for shown, _ in memos for section in shown if section.passages),
            Prose(heading="Other values of k", paragraphs=_reasons(advice) if chosen else []),
        ],
        details=[
            *(section for _, folded in memos for section in folded if section.passages),
            *further,
            Section(
                heading="How to repeat", passages=[Passage(runs, "\n".join(advice.commands), "sh")]
            ),
            Prose(
                heading="Conditions of the sweep", paragraphs=[*map(literal, footnote.splitlines())]
            ),
        ],
    )


def memo_text(page: Document) -> str:
    """Return ``summary.md``. Unlike a run's, it has the details, which a reviewer must approve."""
    return render_markdown(replace(page, blocks=[*page.blocks, *page.details]), has_charts=False)


def _warnings(advice: Advice) -> Iterator[Caution]:
    yield from _cautions([main_cost(option, advice) for option in advice.options])
    yield from map(Caution, advice.warnings)
    if any(option.ack != memo.policy_of(option, advice).ack for option in advice.chosen_options):
        yield Caution("The runs used a weaker `--ack` than recommended, so the cost can be higher.")
    if not all(option.is_tested for option in advice.chosen_options):
        yield Caution(
            "No failover was tested at this k, so the advice relies on its guarantees.",
            "Apply it in staging, and cause a failover during a drill."
            * bool(_drill_command(advice)),
        )
    if advice.existing and not any(option.k for option in advice.options):
        yield Caution("Only k=0 was measured.", "Sweep with `--set-quorum`, or use `estimate`.")
    if not advice.chosen:
        yield from map(Caution, _reasons(advice))


def _drill_command(advice: Advice) -> str | None:
    """Return the command that tests a recommended k, if no run has."""
    for option in advice.chosen_options:
        if not option.is_tested and recorded_engine(option.engine).probe:
            cluster = advice.existing.get(option.engine)
            return cluster.drill_command if cluster else ANY_DRILL
    return None


def _cautions(costs: Sequence[Cost]) -> list[Caution]:
    return [caution for mark, caution in MARKS.items() if any(cost.mark == mark for cost in costs)]


def _judgement(advice: Advice) -> Judgement:
    if not advice.chosen:
        return Judgement(
            "Result",
            *(("inconclusive", "doubtful") if advice.is_open else ("no k qualifies", "bad")),
        )
    chosen = advice.chosen_options
    if not all(memo.is_cost_known(option, advice) for option in chosen):
        return Judgement("Result", "cost not known", "doubtful")
    if not all(option.is_tested for option in chosen):
        return Judgement("Result", "no failover tested", "doubtful")
    if any(lost_writes(option.drills) for option in chosen if option.k):
        return Judgement("Result", "a drill lost data", "bad")
    if advice.conditions.requirements or all(map(memo.is_bound_tight, chosen)):
        return Judgement("Result", "recommended", "good")
    return Judgement("Result", "few failovers tested", "doubtful")


def _label(option: Option, advice: Advice) -> str:
    return f"{option.engine} " * advice.has_several_engines + f"k={option.k}"


def _metric(advice: Advice) -> str:
    """Return what `main_cost` is added to."""
    requests = (slowest_request(advice, option.engine) for option in advice.options)
    return " or ".join(dict.fromkeys(shortened(request, 24) or "median" for request in requests))


def tables(advice: Advice) -> tuple[Table, Table, Table]:
    """Return the evidence for the choice, and further results on failovers and on performance."""
    options, conditions = advice.options, advice.conditions
    key = words("quorum", [_label(option, advice) for option in options], is_key=True)
    evidence = [
        key,
        _added(
            f"ms added to\n{literal(_metric(advice))}",
            [main_cost(option, advice) for option in options],
        ),
        *_drill_columns(options),
        *_chaos_columns(options, "local " * bool(advice.existing)),
        words(
            "meets\nrequirements",
            [ANSWERS[option.answer] for option in options],
            tones=TONES,
            rank=1,
        )
        if conditions.requirements or advice.rate_needed
        else _assessments(options),
    ]
    has_chaos, local = any(option.outcome for option in options), "local " * bool(advice.existing)
    caption = EVIDENCE if has_chaos else MARGIN * any(option.latency for option in options)
    nouns = {recorded_engine(option.engine).follower_noun for option in options}
    followers = plural(nouns.pop()) if len(nouns) == 1 else "followers"
    failovers = [
        key,
        *[
            words(f"{local}writes lost", [_writes_lost(option) for option in options]),
            words(f"{local}write downtime", [_downtime(option) for option in options]),
        ]
        * has_chaos,
        Column(
            f"max {followers} down",
            [
                str(recorded_engine(option.engine).tolerated_failures(option.followers, option.k))
                for option in options
            ],
        ),
        *_losses_per_year(advice),
    ]
    p99 = [cost_of(option, advice, "p99") for option in options]
    changes = [option.latency.throughput if option.latency else None for option in options]
    throughputs = [percent_change(change)[0] if change else ABSENT for change in changes]
    performance = [
        key,
        _added("ms added to p99", p99),
        *[Column("throughput change", throughputs)] * any(changes),
        *_rates(options, advice.rate_unit),
    ]
    return (
        Table(columns=evidence, caption=caption, look="main"),
        Table(
            heading="Failovers at each k",
            columns=failovers,
            caption=FAILOVERS * has_chaos,
            look="words",
        ),
        Table(
            heading="Performance at each k",
            columns=performance,
            caption=" ".join(map(str, _cautions(p99))),
        ),
    )


def _chaos_columns(options: Sequence[Option], prefix: str) -> list[Column]:
    return [
        Column(
            f"{prefix}failovers with\ndata loss",
            [_lost(option) for option in options],
            short=[_losing(option) for option in options],
        ),
        Column("forced\npromotions", [_forced(option) for option in options], rank=2),
    ] * any(option.outcome for option in options)


def _drill_columns(options: Sequence[Option]) -> list[Column]:
    losses, downtimes = [], []
    for option in options:
        drills = loss_evidence(option.drills)
        times_s = [time_s for drill in conclusive(option.drills) for time_s in drill.downtimes_s]
        losses.append(f"{lost_writes(drills):,}" if drills else ABSENT)
        downtimes.append(seconds_span(times_s) if times_s else ABSENT)
    return [
        Column("writes lost\nin drills", losses),
        Column("database\ndowntime", downtimes, rank=2),
    ] * any(option.drills for option in options)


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


def _added(heading: str, costs: Sequence[Cost]) -> Column:
    values = [cost.added.value if cost.added else None for cost in costs]
    decimals = latency_decimals(values)
    return Column(
        heading,
        [with_interval(cost.added, decimals, sign=True) + cost.mark for cost in costs],
        short=[
            fixed(value, decimals, sign=True) + cost.mark
            for value, cost in zip(values, costs, strict=True)
        ],
        spares_at=2,
    )


def _losses_per_year(advice: Advice) -> list[Column]:
    """Return this column if --require asks for it: injected faults are no sample of real ones."""
    if all(requirement.quantity != LOSS_EVENTS for requirement in advice.conditions.requirements):
        return []
    heading = f"loss events per year, in {exact(advice.conditions.failures_per_year)} failovers"
    return [words(heading, [loss_events(option) for option in advice.options])]


def _rates(options: Sequence[Option], unit: str) -> list[Column]:
    objectives = dict.fromkeys(option.sustained.objective for option in options if option.sustained)
    return [
        Column(
            f"max {unit} ({literal(objective)})",
            [
                sustained_in_words(option.sustained.found, option.sustained.rate)
                if option.sustained and option.sustained.objective == objective
                else "not measured"
                for option in options
            ],
        )
        for objective in objectives
    ]


def _losing(option: Option) -> str:
    return failovers_with_loss(option.outcome) if option.outcome else NOT_TESTED


def _lost(option: Option) -> str:
    # At k=0 losses depend on the link delays, so the bound of this run holds for no other network.
    return losses_in_words(option.outcome) if option.outcome and option.k else _losing(option)


def _writes_lost(option: Option) -> str:
    if option.outcome is None:
        return NOT_TESTED
    if option.writes_lost is None:
        return "unknown" if option.outcome.lost else "none"
    rate = option.outcome.writes_per_s
    scaled = (
        " (scaled to your rate)"
        if option.is_scaled
        else f" (at {estimated(rate)} writes/s)"
        if rate
        else ""
    )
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


def _reasons(advice: Advice) -> list[str]:
    """Return why each k does not qualify; those with the same reason share a line: "k=4-5"."""
    quorums: dict[tuple[str, str], list[int]] = {}
    for option in advice.options:
        for why in option.why:
            engine = f"{option.engine} " * advice.has_several_engines
            quorums.setdefault((engine, why), []).append(option.k)
    return [f"{engine}k={format_quorums(ks)}: {why}." for (engine, why), ks in quorums.items()]


# --------------------------------------------------------------------------------------------------
# The chart: the latency that each k adds, beside the data loss that remains.


def draw_frontier(advice: Advice, footnote: str) -> Figure:
    options = advice.options
    costs = [main_cost(option, advice) for option in options]
    is_forced = any(
        option.outcome and option.outcome.forced > option.outcome.losing for option in options
    )
    legend = ["Hollow bars are doubtful."] * bool(_cautions(costs))
    legend += ["Pale bars are forced promotions, which risked data loss."] * is_forced
    width, height = report_charts.MAIN_SIZE_INCHES
    with report_charts.style():
        figure = report_charts.new_figure(
            "Cost and data loss",
            " ".join(legend),
            footnote,
            (width, max(height, 0.4 * len(options))),
        )
        grid = {"left": 0.17, "right": 0.98, "top": 0.76, "wspace": 0.08}
        latency, loss = figure.subplots(1, 2, sharey=True, gridspec_kw=grid)
        bars = latency.barh(
            [_label(option, advice) + "\nasync" * (not option.k) for option in options],
            [max(cost.added.value, 0) if cost.added else 0 for cost in costs],
            height=0.6,
            color=["white" if cost.mark else BLUE for cost in costs],
            edgecolor=BLUE,
        )
        latency.bar_label(bars, _added("", costs).short, padding=4, size=13)
        latency.set(title=f"Latency added to\n{_metric(advice)} (ms)", xmargin=0.5, xticks=[])
        latency.set_xlim(left=0)
        loss.set(title="Failovers with\ndata loss", xlim=(0, 1.7), xticks=[])
        loss.invert_yaxis()
        for row, option in enumerate(options):
            _draw_loss(loss, row, option, "local\n" * (option.engine in advice.existing))
            if option in advice.chosen_options:
                latency.get_yticklabels()[row].set(weight="bold", color=BLUE, size=15)
        for axes in (latency, loss):
            axes.grid(visible=False)
            axes.spines["bottom"].set_visible(False)
    return figure


def _draw_loss(axes: Axes, row: int, option: Option, prefix: str) -> None:
    losing, forced, label = 0.0, 0.0, _losing(option)
    if drills := loss_evidence(option.drills):
        # Writes can also be lost in a restart, which is not a failover.
        failed = sum(max(drill.losing_failovers, bool(drill.lost)) for drill in drills)
        total = sum(max(drill.failovers, 1) for drill in drills)
        losing, label = failed / total, f"{failed} of {total}\nin {count(len(drills), 'drill')}"
    elif (outcome := option.outcome) and outcome.faults:
        losing, forced = outcome.losing / outcome.faults, outcome.forced / outcome.faults
        label = prefix + label
    axes.barh(row, forced, height=0.6, color=report_charts.faded(VERMILLION, 0.75))
    bar = axes.barh(row, losing, height=0.6, color=VERMILLION)
    axes.bar_label(bar, [label], padding=4, size=13)


# --------------------------------------------------------------------------------------------------
# Advice in sentences.


# A lower bound below this fraction of the upper one is omitted: "at most 0.1", not "0.0004 to 0.1".
LEAST_SHOWN: Final = 0.005


def sentence(advice: Advice) -> str:
    if not advice.chosen:
        subject = "It is not known yet whether any" if advice.is_open else "No"
        return f"{subject} k {needs(advice)}."
    choices = series(
        memo.replication(memo.policy_of(option, advice))
        + f" on {option.engine}" * advice.has_several_engines
        for option in advice.chosen_options
    )
    has_requirements = bool(advice.conditions.requirements or advice.rate_needed)
    return f"Use {choices}." + f" It {needs(advice)}." * has_requirements


def needs(advice: Advice) -> str:
    """Return the requirements as a predicate: "meets p99<80ms and sustains 300 writes/s"."""
    requirements = " and ".join(requirement.text for requirement in advice.conditions.requirements)
    text = f"meets {requirements}" if requirements else "prevents data loss in a failover"
    rate = advice.rate_needed
    return text if rate is None else f"{text} and sustains {exact(rate)} {advice.rate_unit}"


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
