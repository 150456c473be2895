"""The page of `quorumeter advise`: the cost and benefit of each k, and which to use."""

from __future__ import annotations

import statistics
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from orchestration.commands.advise import memo
from orchestration.commands.advise.results import (
    LOSS_EVENTS,
    MET,
    MISSED,
    UNKNOWN,
)
from orchestration.commands.chaos.results import (
    downtimes_in_words,
    failovers_with_loss,
    fault_name,
    losses_in_words,
)
from orchestration.commands.saturate.results import sustained_in_words
from orchestration.config.limits import format_quorums
from orchestration.engines.engine import OWN_RULE
from orchestration.findings.wording import percent_change, with_ends
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, GREY, INK, VERMILLION
from orchestration.report.document import (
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
from orchestration.runs.engines import recorded_engine
from orchestration.text import ABSENT, count, estimated, exact, fixed, latency_decimals, ms, series

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.advise.results import Advice, Option
    from orchestration.report.document import Tone


TONES: dict[str, Tone] = {MET: "good", MISSED: "bad", UNKNOWN: "doubtful"}
NO_RISE: Final = {"none": "no effect", "noisy": "too noisy"}
ASSESSMENTS: Final = {MET: "safe", MISSED: "unsafe", UNKNOWN: "inconclusive"}
NOT_TESTED = "not tested"
EVIDENCE = (
    "Added latency is compared with the smallest k, with its 95% confidence interval in "
    'parentheses. "At most" is the 95% upper bound on the probability that a failover loses data. '
    "If no reachable node is guaranteed to have every acknowledged write, an operator has to force "
    "the promotion, which the tests did. "
    "Data loss is then possible, even if none occurred."
)
DETAILS = (
    '"Writes lost" is the number of acknowledged writes that one failover lost, among the '
    'failovers with data loss. "Write downtime" is the median time without an acknowledged write. '
    '"Max followers down" is the number of followers that can fail without blocking new writes.'
)
SPLIT_BRAIN = (
    "In a split brain, the partitioned leader keeps acknowledging writes, and those writes are "
    "lost."
)
RATES = (
    "Max {unit} is the highest throughput that met the SLO. It was measured separately by "
    "`quorumeter saturate`, with clients and all nodes on one machine."
)
LOWER_BOUND = "≥ marks a lower bound, and a dash means that the throughput is not known."
ASSUMPTIONS = (
    "Loss events per year assume {failures} leader failures per year (--leader-failures-per-year)."
)


def document(advice: Advice, footnote: str) -> Document:
    # First, because the memo reports a baseline without a valid latency.
    memos = [part for option in advice.chosen_options for part in memo.sections(option, advice)]
    advice = replace(advice, options=_with_baseline(advice.options))
    options = advice.options
    evidence, details, capacity = tables(advice)
    return Document(
        name="advice",
        index_url="../index.html",
        sentence=headline(advice),
        judgements=[_judgement(advice)],
        warnings=advice.warnings,
        notes=[
            f"The maximum throughput of {option.engine} at k={option.k} is not known: "
            f"{option.sustained.why}."
            for option in options
            if option.sustained and option.sustained.found == "unknown"
        ],
        blocks=[
            *memos[:1],
            evidence,
            *memos[1:],
            Chart(
                heading="Latency against risk",
                name="frontier",
                shows="Failovers with data loss and forced promotions, against the added latency",
                brief="risk against added latency",
                draw=lambda: draw_frontier(advice, footnote),
                is_empty=not any(option.price and option.goods for option in options),
                is_supplement=True,
            ),
            Table(
                heading="Why other values of k were not chosen",
                columns=_reasons(advice),
                look="words",
            ),
            details,
            capacity,
            Prose(
                heading="Runs and assumptions",
                paragraphs=[
                    *[ASSUMPTIONS.format(failures=exact(advice.conditions.failures_per_year))]
                    * bool(_losses_per_year(advice)),
                    f"This advice is based on the runs {series(map(literal, advice.runs))}.",
                ],
            ),
            *_how_to_repeat(advice),
        ],
        footnote=footnote,
    )


def _how_to_repeat(advice: Advice) -> list[Section]:
    text = (
        "These commands produced this advice. When you repeat the runs, replace the last command "
        "with plain `quorumeter advise`, which uses the newest runs."
    )
    passage = Passage(text, "\n".join(advice.commands), "sh")
    return [Section(heading="How to repeat", passages=[passage])] if advice.commands else []


def _with_baseline(options: Sequence[Option]) -> list[Option]:
    """Return the options with +0 ms at each engine's smallest k, even if its latency is unknown."""
    least: dict[str, int] = {}
    for option in options:
        if option.price is not None:
            least.setdefault(option.engine, option.k)
    return [
        replace(option, added_ms=0.0) if least.get(option.engine) == option.k else option
        for option in options
    ]


def _judgement(advice: Advice) -> Judgement:
    if not advice.chosen:
        about = f"Some k {needs(advice)}"
        return Judgement(about, *(("not known", "doubtful") if advice.is_open else ("no", "bad")))
    if requirements := advice.conditions.requirements:
        return Judgement(
            " and ".join(requirement.text for requirement in requirements), "yes", "good"
        )
    outcomes = [option.goods for option in advice.chosen_options if option.goods is not None]
    faults = min(outcome.faults for outcome in outcomes)
    is_bound_tight = all(
        (outcome.losing_share_at_most or 0.0) <= memo.TIGHT_LOSS_BOUND for outcome in outcomes
    )
    return Judgement(
        "Failovers with data loss", f"0 of {faults}", "good" if is_bound_tight else "doubtful"
    )


def tables(advice: Advice) -> tuple[Table, Table, Table]:
    """Return the evidence for the choice, further results, and the rates; five columns at most."""
    options = advice.options
    costs = [option.price.cost_ms if option.price else None for option in options]
    decimals = latency_decimals(cost.p50 for cost in costs if cost)
    has_requirements = advice.conditions.requirements or advice.rate_needed
    engines = [f"{option.engine} " * advice.has_several_engines for option in options]
    quorums = [
        f"{name}{option.k} of {option.followers}"
        for name, option in zip(engines, options, strict=True)
    ]
    key = Column("k", quorums, is_key=True)
    evidence = [
        key,
        _answers(options) if has_requirements else _assessments(options),
        Column("added p50 (ms)", [_added(option, "p50", decimals) for option in options]),
        Column("failovers with data loss", [_lost(option) for option in options]),
        Column("forced promotions", [_forced(option) for option in options]),
    ]
    added_p99 = [
        _added(option, "p99", decimals) if memo.has_p99_baseline(option, advice) else ABSENT
        for option in options
    ]
    throughputs = [
        percent_change(change)[0]
        if (change := option.price and option.price.throughput)
        else ABSENT
        for option in options
    ]
    details = [
        key,
        *[Column("throughput change", throughputs)] * any(text != ABSENT for text in throughputs),
        *[Column("added p99 (ms)", added_p99)] * any(text != ABSENT for text in added_p99),
        words("writes lost", [_writes_lost(option) for option in options]),
        words("write downtime", [_downtime(option) for option in options]),
        Column(
            "max followers down",
            [
                str(recorded_engine(option.engine).tolerated_failures(option.followers, option.k))
                for option in options
            ],
        ),
    ]
    capacity = [*_losses_per_year(advice), *_rates(options, advice.rate_unit)]
    return (
        Table(
            columns=evidence,
            caption=lambda _: " ".join([*_workloads(advice), EVIDENCE]),
            look="main",
        ),
        Table(
            heading="Further results",
            columns=details,
            caption=lambda _: _details_caption(options),
            look="words",
        ),
        Table(
            columns=[key, *capacity] if capacity else [],
            caption=lambda _: _rates_caption(options, advice.rate_unit),
        ),
    )


def _workloads(advice: Advice) -> list[str]:
    return [
        f"The latency{f' of {engine}' * advice.has_several_engines} is that of "
        f"{literal(own.description)}, but the failovers were tested with single writes."
        for engine, own in advice.workloads.items()
    ]


def _answers(options: Sequence[Option]) -> Column:
    tones = {ANSWERS[answer]: tone for answer, tone in TONES.items()}
    return words("meets requirements", [ANSWERS[option.answer] for option in options], tones=tones)


def _assessments(options: Sequence[Option]) -> Column:
    texts = [
        ASSESSMENTS[option.answer] if option.goods else "no failover test" for option in options
    ]
    tones = {ASSESSMENTS[answer]: tone for answer, tone in TONES.items()}
    return words("assessment", texts, tones=tones)


def _details_caption(options: Sequence[Option]) -> str:
    outcomes = [option.goods for option in options if option.goods]
    is_split = any(
        outcome.is_split_brain(fault) for outcome in outcomes for fault in outcome.outages
    )
    rates = [outcome.writes_per_s for outcome in outcomes if outcome.writes_per_s]
    load = f"The failover tests ran at about {estimated(max(rates, default=0))} writes/s."
    return " ".join([DETAILS, *[load] * bool(rates), *[SPLIT_BRAIN] * is_split])


def _forced(option: Option) -> str:
    if option.goods is None:
        return NOT_TESTED
    is_elected = OWN_RULE in recorded_engine(option.engine).promotes
    return ABSENT if is_elected else f"{option.goods.forced} of {option.goods.faults}"


def _added(option: Option, name: str, decimals: int) -> str:
    if option.price is None:
        return "not measured"
    if option.price.cost_ms is None:
        return fixed(option.added_ms, decimals, sign=True)
    estimate = option.price.cost_ms.estimate(name)
    return NO_RISE.get(memo.effect_on(option, name)) or with_ends(estimate, decimals)


def _losses_per_year(advice: Advice) -> list[Column]:
    """Return this column if --require asks for it: injected faults are no sample of real ones."""
    if all(requirement.quantity != LOSS_EVENTS for requirement in advice.conditions.requirements):
        return []
    return [words("loss events per year", [loss_events(option) for option in advice.options])]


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


def _rates_caption(options: Sequence[Option], unit: str) -> str:
    outcomes = {option.sustained.found for option in options if option.sustained}
    return " ".join(
        [RATES.format(unit=unit)] * bool(outcomes)
        + [LOWER_BOUND] * bool(outcomes & {"at-least", "unknown"})
    )


def _lost(option: Option) -> str:
    if option.goods is None:
        return NOT_TESTED
    # At k=0 losses depend on the link delays, so the bound of this run holds for no other network.
    return losses_in_words(option.goods) if option.k else failovers_with_loss(option.goods)


def _writes_lost(option: Option) -> str:
    if option.goods is None:
        return NOT_TESTED
    if option.writes_lost is None:
        return "unknown" if option.goods.lost else "none"
    scaled = " (scaled to your rate)" if option.is_scaled else ""
    by_fault = option.goods.lost_by_fault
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
        downtimes_in_words(option.goods, recorded_engine(option.engine))
        if option.goods
        else NOT_TESTED
    )


def _reasons(advice: Advice) -> list[Column]:
    """Return why each other k was not chosen; those with the same reason share a row: "k=4-5"."""
    options = advice.options
    rows: dict[tuple[str, str], list[int]] = {}
    for option in options:
        also = (
            [_describe_alternative(option)]
            if option.answer == MET and option.k != advice.chosen.get(option.engine)
            else []
        )
        for why in option.why + also:
            rows.setdefault(
                (f"{option.engine} " if advice.has_several_engines else "", why), []
            ).append(option.k)
    return [
        words(
            "k", [f"{engine}k={format_quorums(quorums)}" for (engine, _), quorums in rows.items()]
        ),
        words("reason", [why for _, why in rows]),
    ]


def _describe_alternative(option: Option) -> str:
    """Return what this larger k would cost, and what it would add."""
    text = "also qualifies"
    if option.added_ms is not None and memo.effect_on(option, "p50") not in NO_RISE:
        text += f", and adds {ms(option.added_ms)}"
    if option.goods is not None:
        engine = recorded_engine(option.engine)
        lost, spare = (
            count(number, engine.follower_noun)
            for number in (option.goods.further_losses, option.goods.followers_may_fail)
        )
        text += (
            f"; writes survive the failure of the {engine.leader_noun} and {lost}, and continue "
            f"with {spare} down"
        )
    return text


# --------------------------------------------------------------------------------------------------
# The chart: the risk that remains with each k, against the latency that it adds.

PERCENT = 100.0
# Labels overlap if their dots are this close: a fraction of the x axis, and percent on the y axis.
NEAR = 0.15
NEAR_PERCENT = 20.0


def draw_frontier(advice: Advice, footnote: str) -> Figure:
    engines = list(dict.fromkeys(option.engine for option in advice.options))
    has_zones = any(option.goods and "zone" in option.goods.outages for option in advice.options)
    scope = "These failovers include zone failures" if has_zones else "One node failed at a time"
    with report_charts.style():
        figure = report_charts.new_figure(
            "Added latency and remaining risk of each write quorum",
            "Dots: failovers with data loss, with a line to the 95% upper bound. Triangles: forced "
            "promotions.",
            f"{scope}; power failures were not tested.\n{footnote}",
        )
        grid = figure.add_gridspec(
            1, len(engines), left=0.08, right=0.97, top=0.8, bottom=0.27, wspace=0.12
        )
        for index, engine in enumerate(engines):
            axes = figure.add_subplot(grid[index])
            axes.set_title(engine if len(engines) > 1 else "", size=12, loc="left")
            options = [option for option in advice.options if option.engine == engine]
            _draw_panel(axes, options, advice.chosen.get(engine))
            axes.set_xlabel("added median latency (ms)")
            if not index:
                axes.set_ylabel("failovers (%)")
    return figure


def _draw_panel(axes: Axes, options: Sequence[Option], chosen: int | None) -> None:
    highest = max((option.added_ms or 0.0 for option in options if option.goods), default=0.0)
    labels: list[tuple[float, float]] = []
    for option in options:
        outcome, added_ms = option.goods, option.added_ms
        if outcome is None or added_ms is None or not outcome.faults:
            continue
        share = PERCENT * outcome.losing / outcome.faults
        upper = PERCENT * (outcome.losing_share_at_most or 0.0)
        colour = (
            BLUE if option.k == chosen else VERMILLION if outcome.losing or outcome.forced else GREY
        )
        axes.plot(
            [added_ms, added_ms],
            [share, upper],
            color=colour,
            lw=3,
            alpha=0.45,
            solid_capstyle="butt",
        )
        axes.plot([added_ms], [share], "o", color=colour, ms=9, clip_on=False)
        label = f"k={option.k}"
        if outcome.forced:
            forced = PERCENT * outcome.forced / outcome.faults
            axes.plot([added_ms, added_ms], [share, forced], color=colour, lw=1, ls=":")
            axes.plot(
                [added_ms], [forced], "^", color=colour, ms=10, mfc="white", mew=2, clip_on=False
            )
            upper, label = max(upper, forced), f"{label}: {forced:.0f}% forced"
        # Labels that would overlap are stacked.
        near = [
            label_at
            for label_at in labels
            if abs(label_at[0] - added_ms) < NEAR * highest
            and abs(label_at[1] - upper) < NEAR_PERCENT
        ]
        labels.append((added_ms, upper))
        axes.annotate(
            label,
            (added_ms, upper),
            xytext=(0, 9 + 14 * len(near)),
            textcoords="offset points",
            ha="left" if outcome.forced and added_ms < NEAR * highest else "center",
            color=INK,
            size=12,
            weight="bold" if option.k == chosen else "normal",
        )
    axes.set_ylim(0, 112)
    span = highest or 1.0
    axes.set_xlim(-0.06 * span, 1.06 * span)


# --------------------------------------------------------------------------------------------------
# Advice in sentences.


ANSWERS: Final[Mapping[str, str]] = {MET: "yes", MISSED: "no", UNKNOWN: "not known"}
# A lower bound below this fraction of the upper one is omitted: "at most 0.1", not "0.0004 to 0.1".
LEAST_SHOWN: Final = 0.005


def headline(advice: Advice) -> str:
    if not advice.chosen:
        if advice.is_open:
            return f"It is not known yet whether any k {needs(advice)}. The report says why."
        return f"No k {needs(advice)}."
    if advice.has_several_engines:
        return f"Use {', '.join(f'k={k} on {engine}' for engine, k in advice.chosen.items())}."
    return f"Use k={advice.chosen_options[0].k}."


def sentence(advice: Advice) -> str:
    """Return which k to use, why, and what it costs."""
    reasons = (memo.reasons(option, advice) for option in advice.chosen_options)
    return " ".join([headline(advice), *reasons])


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
