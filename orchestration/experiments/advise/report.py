"""The page of `quorumeter advise`: what each write quorum costs and saves, and which to take."""

from __future__ import annotations

import statistics
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from orchestration.engines.registry import OWN_RULE, find
from orchestration.experiments.advise import memo
from orchestration.experiments.advise.results import (
    LOSS_EVENTS,
    MET,
    MISSED,
    UNKNOWN,
)
from orchestration.experiments.chaos.results import losses_in_words
from orchestration.experiments.saturate.results import sustained_in_words
from orchestration.findings.wording import with_interval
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
from orchestration.spec.limits import format_quorums
from orchestration.text import ABSENT, count, decimals_for, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.experiments.advise.results import Advice, Option
    from orchestration.report.document import Tone


TONES: dict[str, Tone] = {MET: "good", MISSED: "bad", UNKNOWN: "doubtful"}
NOT_TESTED = "not tested"
EVIDENCE = (
    "Added latency is relative to the smallest k, ± half the 95% interval. The percentage is a 95% "
    "upper bound on the probability that a failover loses data. A promotion is forced when no "
    "reachable node is guaranteed to have every acknowledged write."
)
DETAILS = (
    "Writes lost: the median and the maximum over the failovers that lost any. Downtime: the "
    "median time without an acknowledged write. Spare: how many nodes besides the leader can fail "
    "without blocking writes."
)
RATES = (
    "Writes/s: the highest rate that met the objective, with clients and all nodes on one machine. "
    f"≥ marks a lower bound, and {ABSENT} an unknown rate."
)
ASSUMPTIONS = (
    "Loss events per year assume {failures:g} leader failures per year "
    "(--leader-failures-per-year)."
)


def document(advice: Advice, footnote: str) -> Document:
    # First, because the memo reports a baseline without a valid latency.
    memos = [part for option in advice.chosen_options for part in memo.sections(option, advice)]
    advice = replace(advice, options=_with_baseline(advice.options))
    options = advice.options
    evidence, details, capacity = tables(advice)
    return Document(
        name="advice",
        sentence=headline(advice),
        judgements=[_judgement(advice)],
        warnings=advice.warnings,
        notes=[
            f"{one.engine}: no highest rate is known at k={one.k}, because {one.sustained.why}."
            for one in options
            if one.sustained and one.sustained.found == "unknown"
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
                is_empty=not any(one.price and one.goods for one in options),
                is_supplement=True,
            ),
            Table(heading="Why not the others", columns=_reasons(advice), look="words"),
            details,
            capacity,
            Prose(
                heading="Runs and assumptions",
                paragraphs=[
                    ASSUMPTIONS.format(failures=advice.conditions.failures_per_year),
                    f"Runs: {', '.join(advice.runs)}.",
                ],
            ),
            *_how_to_repeat(advice),
        ],
        footnote=footnote,
    )


def _how_to_repeat(advice: Advice) -> list[Section]:
    passage = Passage("These commands repeat the runs.", "\n".join(advice.commands), "sh")
    return [Section(heading="How to repeat", passages=[passage])] if advice.commands else []


def _with_baseline(options: Sequence[Option]) -> list[Option]:
    """Return the options with +0 ms at each engine's smallest k, even if its latency is unknown."""
    least: dict[str, int] = {}
    for one in options:
        if one.price is not None:
            least.setdefault(one.engine, one.k)
    return [
        replace(one, added_ms=0.0) if least.get(one.engine) == one.k else one for one in options
    ]


def _judgement(advice: Advice) -> Judgement:
    if not advice.chosen:
        about = f"Some k {needs(advice)}"
        return Judgement(about, *(("not known", "doubtful") if advice.is_open else ("no", "bad")))
    if demands := advice.conditions.requirements:
        return Judgement(" and ".join(one.text for one in demands), "yes", "good")
    taken = [one.goods for one in advice.chosen_options if one.goods is not None]
    faults = min(goods.faults for goods in taken)
    is_sure = all((goods.losing_share_at_most or 0.0) <= memo.SURE_SHARE for goods in taken)
    return Judgement(
        "Failovers without data loss", f"{faults} of {faults}", "good" if is_sure else "doubtful"
    )


def tables(advice: Advice) -> tuple[Table, Table, Table]:
    """Return the evidence for the choice, further results, and the rates; five columns at most."""
    options = advice.options
    costs = [one.price.cost_ms if one.price else None for one in options]
    decimals = max(1, decimals_for(cost.p50 for cost in costs if cost))
    has_needs = advice.conditions.requirements or advice.rate_needed
    engines = [f"{one.engine} " * advice.has_several_engines for one in options]
    quorums = [
        f"{name}{one.k} of {one.followers}" for name, one in zip(engines, options, strict=True)
    ]
    key = Column("k", quorums, is_key=True)
    evidence = [
        key,
        words(
            "meets your needs?" if has_needs else "safe?",
            [ANSWERS[one.answer] for one in options],
            tones={ANSWERS[answer]: tone for answer, tone in TONES.items()},
        ),
        Column("added p50, ms", [_added(one, "p50", decimals) for one in options]),
        Column("failovers with data loss", [_lost(one) for one in options]),
        Column("forced promotions", [_forced(one) for one in options]),
    ]
    details = [
        key,
        Column("added p99, ms", [_added(one, "p99", decimals) for one in options]),
        words("writes lost", [_writes_lost(one) for one in options]),
        words("downtime", [_outage(one) for one in options]),
        Column(
            "spare", [str(one.goods.followers_may_fail) if one.goods else ABSENT for one in options]
        ),
    ]
    capacity = [*_losses_a_year(advice), *_rates(options)]
    return (
        Table(columns=evidence, caption=lambda _: EVIDENCE, look="main"),
        Table(heading="Further results", columns=details, caption=lambda _: DETAILS, look="words"),
        Table(
            columns=[key, *capacity] if capacity else [],
            caption=lambda _: RATES if _rates(options) else "",
        ),
    )


def _forced(one: Option) -> str:
    if one.goods is None:
        return NOT_TESTED
    is_elected = OWN_RULE in find(one.engine).promotes
    return ABSENT if is_elected else f"{one.goods.forced} of {one.goods.faults}"


def _added(one: Option, name: str, decimals: int) -> str:
    if one.price is None:
        return "not measured"
    if one.price.cost_ms is None:
        return fixed(one.added_ms, decimals, sign=True)
    found = one.price.cost_ms.estimate(name)
    if name == "p99" and memo.is_noise(found):
        return "not significant"
    return with_interval(found, decimals, sign=True)


def _losses_a_year(advice: Advice) -> list[Column]:
    """Return this column if --require asks for it: injected faults are no sample of real ones."""
    if all(one.quantity != LOSS_EVENTS for one in advice.conditions.requirements):
        return []
    return [words("loss events per year", [loss_events(one) for one in advice.options])]


def _rates(options: Sequence[Option]) -> list[Column]:
    objectives = dict.fromkeys(one.sustained.objective for one in options if one.sustained)
    return [
        Column(
            f"writes/s at {objective}",
            [
                sustained_in_words(one.sustained.found, one.sustained.rate)
                if one.sustained and one.sustained.objective == objective
                else "not measured"
                for one in options
            ],
        )
        for objective in objectives
    ]


def _lost(one: Option) -> str:
    if one.goods is None:
        return NOT_TESTED
    # At k=0 losses depend on the link delays, so the bound of this run holds for no other network.
    return losses_in_words(one.goods) if one.k else f"{one.goods.losing} of {one.goods.faults}"


def _writes_lost(one: Option) -> str:
    if one.writes_lost is None:
        return "none" if one.goods and not one.goods.losing else ABSENT
    scaled = " (scaled)" if one.is_scaled else ""
    by_fault = one.goods.lost_by_fault if one.goods else {}
    if len(by_fault) < 2:  # noqa: PLR2004 - one kind, or a run that does not tell them apart
        median, most = one.writes_lost
        return f"{median:,.0f}, at most {most:,.0f}{scaled}"
    scale = one.writes_lost[1] / max(map(max, by_fault.values()))
    texts = (
        f"{fault} {scale * statistics.median(lost):,.0f}, at most {scale * lost[-1]:,.0f}"
        for fault, lost in by_fault.items()
    )
    return f"{'; '.join(texts)}{scaled}"


def _outage(one: Option) -> str:
    if one.goods is None:
        return ABSENT
    return ", ".join(f"{kind} {one.goods.outage_in_words(kind)}" for kind in one.goods.outages)


def _reasons(advice: Advice) -> list[Column]:
    """Return why each other k was not chosen; those with the same reason share a row: "k=4-5"."""
    options = advice.options
    rows: dict[tuple[str, str], list[int]] = {}
    for one in options:
        also = (
            [_instead(one)] if one.answer == MET and one.k != advice.chosen.get(one.engine) else []
        )
        for why in one.why + also:
            rows.setdefault(
                (f"{one.engine} " if advice.has_several_engines else "", why), []
            ).append(one.k)
    return [
        words(
            "k", [f"{engine}k={format_quorums(quorums)}" for (engine, _), quorums in rows.items()]
        ),
        words("reason", [why for _, why in rows]),
    ]


def _instead(one: Option) -> str:
    """Return what this larger k would cost, and what it would add."""
    text = "also possible"
    if one.added_ms is not None:
        text += f", for {ms(one.added_ms, sign=True)}"
    if one.goods is not None:
        engine = find(one.engine)
        lost, spare = (
            count(number, engine.follower_noun)
            for number in (one.goods.further_losses, one.goods.followers_may_fail)
        )
        text += (
            f"; writes survive the loss of the {engine.leader_noun} and {lost}, and continue with "
            f"{spare} down"
        )
    return text


# --------------------------------------------------------------------------------------------------
# The chart: the risk that remains with each k, against the latency that it adds.

PERCENT = 100.0
# Labels overlap if their dots are this near: a share of the x axis, and percent on the y axis.
NEAR = 0.15
NEAR_PERCENT = 20.0


def draw_frontier(advice: Advice, footnote: str) -> Figure:
    engines = list(dict.fromkeys(one.engine for one in advice.options))
    has_zones = any(one.goods and "zone" in one.goods.outages for one in advice.options)
    scope = "These failovers include zone failures" if has_zones else "One node failed at a time"
    with report_charts.style():
        figure = report_charts.new_figure(
            "What a write quorum costs, and what risk remains",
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
            options = [one for one in advice.options if one.engine == engine]
            _draw_panel(axes, options, advice.chosen.get(engine))
            axes.set_xlabel("added median latency, ms")
            if not index:
                axes.set_ylabel("failovers, %")
    return figure


def _draw_panel(axes: Axes, options: Sequence[Option], chosen: int | None) -> None:
    highest = max((one.added_ms or 0.0 for one in options if one.goods), default=0.0)
    labels: list[tuple[float, float]] = []
    for one in options:
        goods, at = one.goods, one.added_ms
        if goods is None or at is None or not goods.faults:
            continue
        share = PERCENT * goods.losing / goods.faults
        most = PERCENT * (goods.losing_share_at_most or 0.0)
        colour = BLUE if one.k == chosen else VERMILLION if goods.losing or goods.forced else GREY
        axes.plot([at, at], [share, most], color=colour, lw=3, alpha=0.45, solid_capstyle="butt")
        axes.plot([at], [share], "o", color=colour, ms=9, clip_on=False)
        label = f"k={one.k}"
        if goods.forced:
            forced = PERCENT * goods.forced / goods.faults
            axes.plot([at, at], [share, forced], color=colour, lw=1, ls=":")
            axes.plot([at], [forced], "^", color=colour, ms=10, mfc="white", mew=2, clip_on=False)
            most, label = max(most, forced), f"{label}: {forced:.0f}% forced"
        # Labels that would overlap stand above one another.
        near = [
            each
            for each in labels
            if abs(each[0] - at) < NEAR * highest and abs(each[1] - most) < NEAR_PERCENT
        ]
        labels.append((at, most))
        axes.annotate(
            label,
            (at, most),
            xytext=(0, 9 + 14 * len(near)),
            textcoords="offset points",
            ha="left" if goods.forced and at < NEAR * highest else "center",
            color=INK,
            size=12,
            weight="bold" if one.k == chosen else "normal",
        )
    axes.set_ylim(0, 112)
    span = highest or 1.0
    axes.set_xlim(-0.06 * span, 1.06 * span)


# --------------------------------------------------------------------------------------------------
# Advice in sentences.


ANSWERS: Final[Mapping[str, str]] = {MET: "yes", MISSED: "no", UNKNOWN: "not known"}
# A lower bound below this share of the upper one is left out: "at most 0.1", not "0.0004 to 0.1".
LEAST_SHOWN: Final = 0.005


def headline(advice: Advice) -> str:
    if not advice.chosen:
        if advice.is_open:
            return f"It is not known yet whether any k {needs(advice)}: the report says why."
        return f"No k {needs(advice)}."
    if advice.has_several_engines:
        return f"Use {', '.join(f'k={k} on {engine}' for engine, k in advice.chosen.items())}."
    return f"Use k={advice.chosen_options[0].k}."


def sentence(advice: Advice) -> str:
    """Return which k to use, why, and what it costs."""
    reasons = (memo.reasons(option, advice) for option in advice.chosen_options)
    return " ".join([headline(advice), *reasons])


def needs(advice: Advice) -> str:
    """Return the demands as a predicate: "meets p99<80ms and sustains 300 writes/s"."""
    demands = " and ".join(one.text for one in advice.conditions.requirements)
    text = f"meets {demands}" if demands else "keeps acknowledged writes"
    rate = advice.rate_needed
    return text if rate is None else f"{text} and sustains {rate:,g} writes/s"


def loss_events(one: Option) -> str:
    if one.loss_events is None:
        return ABSENT
    low, high = one.loss_events
    if not one.k:
        return "depends on your links" if low < LEAST_SHOWN * high else f"at least {low:.2g}"
    return f"at most {high:.2g}" if low < LEAST_SHOWN * high else f"{low:.2g} to {high:.2g}"
