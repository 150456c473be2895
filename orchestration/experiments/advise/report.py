"""The page of `quorumeter advise`: what each write quorum costs and saves, and which to take."""

from __future__ import annotations

import statistics
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from orchestration.engines.registry import OWN_RULE, find, settings_of
from orchestration.experiments.advise.results import (
    AT_K0,
    LOSS_EVENTS,
    MET,
    MISSED,
    UNKNOWN,
    leaving_zone,
)
from orchestration.experiments.chaos.results import SCOPE, losses_in_words, share
from orchestration.experiments.saturate.results import sustained_in_words
from orchestration.findings.wording import ABSENT, count, decimals_for, fixed, ms, with_interval
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, GREY, INK, VERMILLION
from orchestration.report.document import (
    Chart,
    Column,
    Document,
    Judgement,
    Prose,
    Table,
    Terms,
    words,
)
from orchestration.spec.limits import format_quorums

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.analysis.stats import Estimate
    from orchestration.experiments.advise.results import Advice, Option
    from orchestration.report.document import Tone


# Losses may be up to this share of faults: 0 of 60 (at most 4.9%) is good, 0 of 10 (26%) is not.
SURE_SHARE = 0.05
SURE_FAULTS = 60
TONES: dict[str, Tone] = {MET: "good", MISSED: "bad", UNKNOWN: "doubtful"}
# Each explains the columns that have its key in their heading.
CAPTIONS = {
    "more at": "More at p50, p99: how much longer a write takes than at the smallest k; ±: half "
    "the 95% interval.",
    "lost with the leader": "Lost with the leader: faults of its process, links or disk, not power "
    "cuts, after which an acknowledged write was gone; in brackets, the upper bound of their share "
    "(95% confidence).",
    "writes/s at": "Writes/s: the highest rate that met the objective, with clients and all nodes "
    f"on one machine. ≥: a lower bound, the store was not the limit. {ABSENT}: not known.",
    "each time": "Writes lost each time: the median and the most, by kind of fault.",
    "outage": "Outage: median time without an acknowledged write, if another node is elected, or "
    "promoted at once. If k is all followers, the lost node has to come back, too.",
    "can fail": "Can fail: how many followers can fail before writes stop.",
    "can be lost": "Can be lost: how many nodes besides the leader can be lost before acknowledged "
    "writes are; in brackets, before no node can be promoted safely.",
}
CAN_BE_LOST = "acknowledged writes can be lost, since no other node need have them."
ASSUMPTIONS = (
    "Losses a year assume {failures:g} leader failures a year (--leader-failures-per-year). "
    "docs/choosing.md has the setting of k in further systems, such as MongoDB."
)


def document(advice: Advice, footnote: str) -> Document:
    text = sentence(advice)  # first: it reports a baseline without a valid latency
    advice = replace(advice, options=_with_baseline(advice.options))
    options = advice.options
    settings = "\n".join(setting(one, advice) for one in advice.chosen_options)
    if settings.startswith("#"):
        text += (
            f" To survive the loss of its zone, too, writes wait for another zone{_price(advice)}. "
            "That setting depends on the leader:"
        )
    return Document(
        name="advice",
        sentence=text,
        next_command=settings or None,
        judgements=[_judgement(advice)],
        warnings=advice.warnings,
        notes=[
            f"{one.engine}: no highest rate is known at k={one.k}, because {one.sustained.why}."
            for one in options
            if one.sustained and one.sustained.found == "unknown"
        ],
        blocks=[
            *(memo(one, advice) for one in advice.chosen_options),
            Table(columns=columns(advice), caption=_caption, look="main", is_grouped=True),
            Chart(
                name="frontier",
                shows="Share of faults that lost writes, against the latency that each k adds",
                brief="losses against added latency",
                draw=lambda: draw_frontier(advice, footnote),
                is_empty=not any(one.price and one.goods for one in options),
                is_supplement=True,
            ),
            Table(heading="Why not the others", columns=_reasons(advice), look="words"),
            Prose(
                heading="Runs and assumptions",
                paragraphs=[
                    ASSUMPTIONS.format(failures=advice.conditions.failures_per_year),
                    f"Runs: {', '.join(advice.runs)}.",
                    *(
                        f"{name}: {find(name).promise}"
                        for name in dict.fromkeys(one.engine for one in options)
                    ),
                ],
            ),
        ],
        footnote=footnote,
    )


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
    is_sure = all((goods.losing_share_at_most or 0.0) <= SURE_SHARE for goods in taken)
    return Judgement(
        "Acknowledged writes survived the loss of the leader",
        f"in {faults} of {faults} faults",
        "good" if is_sure else "doubtful",
    )


def _caption(shown: Sequence[Column]) -> str:
    texts = " ".join(text for column in shown for text in (column.heading, *column.texts))
    return " ".join(text for name, text in CAPTIONS.items() if name in texts)


def columns(advice: Advice) -> list[Column]:
    options = advice.options
    costs = [one.price.cost_ms if one.price else None for one in options]
    decimals = max(1, decimals_for(cost.p50 for cost in costs if cost))
    several = advice.has_several_engines
    has_needs = advice.conditions.requirements or advice.rate_needed
    return [
        *([words("engine", [one.engine for one in options], is_key=True)] if several else []),
        Column("k", [f"{one.k} of {one.followers}" for one in options], is_key=not several),
        words(
            "meets your needs?" if has_needs else "writes survive?",
            [ANSWERS[one.answer] for one in options],
            tones={ANSWERS[answer]: tone for answer, tone in TONES.items()},
        ),
        *(
            Column(f"more at {name}, ms", [_added(one, name, decimals) for one in options])
            for name in ("p50", "p99")
        ),
        words("lost with the leader", [_lost(one) for one in options]),
        *_losses_a_year(advice),
        *_rates(options),
        Column("writes lost each time", [_writes_lost(one) for one in options], rank=2),
        Column("outage", [_outage(one) for one in options], rank=1),
        Column(
            "can fail",
            [str(one.goods.followers_may_fail) if one.goods else ABSENT for one in options],
            rank=1,
        ),
        Column("can be lost", [_may_be_lost(one) for one in options], rank=1),
    ]


def _added(one: Option, name: str, decimals: int) -> str:
    if one.price is None:
        return "not measured"
    if one.price.cost_ms is None:
        return fixed(one.added_ms, decimals, sign=True)
    found = one.price.cost_ms.estimate(name)
    if name == "p99" and _is_unresolved(found):
        return "not resolved"
    return with_interval(found, decimals, sign=True)


def _losses_a_year(advice: Advice) -> list[Column]:
    """Return this column if --require asks for it: injected faults are no sample of real ones."""
    if all(one.quantity != LOSS_EVENTS for one in advice.conditions.requirements):
        return []
    return [words("losses a year", [loss_events(one) for one in advice.options])]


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
        return "not tried"
    # At k=0 losses depend on the link delays, so the bound of this run holds for no other network.
    return losses_in_words(one.goods) if one.k else f"{one.goods.losing} of {one.goods.faults} here"


def _writes_lost(one: Option) -> str:
    if one.writes_lost is None:
        return "not seen" if one.goods and not one.goods.losing else ABSENT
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


def _may_be_lost(one: Option) -> str:
    if one.goods is None:
        return ABSENT
    data, promotion = one.goods.further_losses, one.goods.losses_without_force
    return str(data) if data == promotion else f"{data} ({promotion})"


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


NO_SPARE = "one follower that is down stops all writes"


def _instead(one: Option) -> str:
    """Return "possible too, for +32.1 ms", and what this larger k saves."""
    text = "possible too"
    if one.added_ms is not None:
        text += f", for {ms(one.added_ms, sign=True)}"
    if one.goods is not None:
        nodes = count(one.goods.further_losses, "node")
        spare = one.goods.followers_may_fail
        then = f"writes go on with {count(spare, 'follower')} down" if spare else NO_SPARE
        text += f": {nodes} can be lost besides the leader, and {then}"
    return text


# --------------------------------------------------------------------------------------------------
# The memo: the setting of the chosen k, and what a pull request has to say about it.


class Leader(NamedTuple):
    """A node that may lead, and the followers that have to confirm its writes.

    Attributes:
        name: empty if the runs name no zones, so that all nodes are alike.
        k: how many followers.
        names: which ones, in order; empty if any k will do.
        keeps_zone: whether one of them stands in another zone.
        costs_as: the k of any followers that takes about as long. To wait for one elsewhere by its
            name takes as long as to wait for all nearer ones and for it.
    """

    name: str
    k: int
    names: str = ""
    keeps_zone: bool = False
    costs_as: int = 0


def leaders(one: Option, advice: Advice) -> list[Leader]:
    """Return who may lead.

    Followers in the leader's own zone answer first, and are lost with it. So if they are k or more,
    one elsewhere has to confirm as well: by its name, or by a larger k if names cannot be given.
    """
    zones = advice.zones.get(one.engine, {})
    has_names = "{names}" in find(one.engine).manual.setting
    found = []
    for name, zone in zones.items():
        near = [other for other, at in zones.items() if other != name and at == zone != ""]
        far = [other for other in zones if other not in {name, *near}]
        k = max(one.k, leaving_zone(one.engine, zones, name)) if one.k else 0
        names = ", ".join([*far, *near]) if has_names and far and 0 < k <= len(near) else ""
        place = f"{name} (zone {zone})" if zone else name
        costs_as = min(k + len(near), one.followers) if names else k
        found.append(Leader(place, k, names, bool(far and (names or k > len(near))), costs_as))
    return found or [Leader("", one.k, costs_as=one.k)]


def _priced_as(one: Option, advice: Advice) -> Option | None:
    """Return the option whose measured price is that of the setting, while the leader leads."""
    at = one.engine, leaders(one, advice)[0].costs_as
    return next((each for each in advice.options if (each.engine, each.k) == at), None)


def _price(advice: Advice) -> str:
    """Return ", for about +6.39 ms" if the first setting costs more than its k."""
    one = advice.chosen_options[0]
    like = _priced_as(one, advice)
    if like is None or like.added_ms is None:
        return ", at a price that was not measured"
    return f", for about {ms(like.added_ms, sign=True)}" * (like.k != one.k)


def setting(one: Option, advice: Advice) -> str:
    """Return the lines that set k; if they depend on the leader, one for each node."""
    places = leaders(one, advice)
    found = {f"# while {each.name} leads": _line(one, advice, each) for each in places}
    lines = list(dict.fromkeys(found.values()))
    if len(lines) > 1:
        lines = [line for pair in found.items() for line in pair]
    manual, ack = find(one.engine).manual, one.price.ack if one.price else ""
    beside = manual.by_ack.get(ack, "").format(k=max(each.k for each in places))
    return "\n".join([*lines, *filter(None, [beside * (one.k > 0)])])


def _line(one: Option, advice: Advice, leader: Leader) -> str:
    engine = find(one.engine)
    if not leader.k:
        return engine.manual.at_k0
    values = {name: next(iter(known)) for name, known in engine.settings.items()}
    values |= settings_of(engine, advice.settings.get(one.engine, ()))
    if leader.names:
        values["synchronous_standbys"] = "FIRST"
    nodes = [f"follower{number}" for number in range(1, one.followers + 1)]
    # With the leader among them, the line fits each node: no server is its own standby.
    names = leader.names or ", ".join(nodes + ["leader"] * bool(leader.name))
    w = '"majority"' if one.price and one.price.ack == "majority" else leader.k + 1
    return engine.manual.setting.format(
        k=leader.k, w=w, members=2 * leader.k + 1, names=names, **values
    )


def memo(one: Option, advice: Advice) -> Terms:
    """Return what k costs, keeps and asks of its operators, and where each statement comes from."""
    manual, places = find(one.engine).manual, leaders(one, advice)
    cost = _cost(like) if (like := _priced_as(one, advice)) else "Not known."
    if like and places[0].names:
        cost = f"About as much as k={like.k}, which also waits for another zone. {cost}"
    before = Leader("", one.price.cost_ms.against if one.price and one.price.cost_ms else 0)
    spare = one.followers - max(each.k for each in places)
    goes_on = f"Writes go on with {spare} of {one.followers} down. " * (spare > 0)
    is_elected = OWN_RULE in find(one.engine).promotes
    how = "In the runs" if is_elected else "With another node promoted at once"
    stopped = f" {how}, writes stopped for: {_outage(one)} (median)."
    has_names = one.k and "{names}" in manual.setting
    terms = {
        **({"Before you paste it": manual.names} if has_names else {}),
        "What it costs": cost,
        "If the leader is lost": _without_leader(one),
        "If its zone is lost": _without_zone(places) + _lost_zones(one),
        "If the leader and a follower are lost": f"Follows from k={one.k}: "
        + ("another follower has each acknowledged write." if one.k > 1 else CAN_BE_LOST),
        "If followers reboot": f"{goes_on}With {spare + 1} down {manual.too_few} until one is "
        "back, as long as its reboot takes."
        if one.k
        else "Writes go on.",
        "After a failure": manual.next_leader + stopped * bool(one.goods and one.goods.outages),
        "Not tried": f"{'; '.join(_not_tried(one, advice, places))}. Losses were measured on one "
        "machine, under steady load, with the link delays of the runs.",
        "To go back": f"Set the old value again; for k={before.k} that is "
        f"`{_line(one, advice, before)}`. {manual.change}",
        "To repeat it": ", then ".join(f"`{each}`" for each in advice.commands),
    }
    return Terms(heading=one.engine * advice.has_several_engines, terms=terms, leads=True)


def _without_leader(one: Option) -> str:
    seen = f"Seen in runs with faults: {_survived(one) or 'nothing'}"
    if not one.k:
        return f"{seen}; {AT_K0}."
    is_few = one.goods and not one.goods.losing and one.goods.faults < SURE_FAULTS
    more = f" More faults lower that bound: `--kills {SURE_FAULTS}`." if is_few else ""
    return f"{seen}.{more} Follows from k={one.k}: a follower has each acknowledged write."


def _is_unresolved(found: Estimate | None) -> bool:
    """Whether chance explains a cost: waiting for more followers makes no write quicker."""
    return bool(found and found.interval and found.interval[0] < 0)


def _cost(one: Option) -> str:
    cost = one.price.cost_ms if one.price else None
    known = {name: cost.estimate(name) for name in ("p50", "p99")} if cost else {}
    unclear = ""
    if _is_unresolved(known.get("p99")):
        known["p99"], unclear = None, " At p99 the trials differ too much to tell."
    texts = [
        f"{with_interval(found, decimals_for([found.value]))} ms at {name}"
        for name, found in known.items()
        if found
    ]
    if cost is None or not texts:
        return "Not known." if one.added_ms is None else "Nothing: no smaller k was measured."
    return (
        f"With k={one.k} a write takes longer than with k={cost.against}, by {' and '.join(texts)} "
        f"(measured; ±: half the 95% interval).{unclear}"
    )


def _without_zone(places: Sequence[Leader]) -> str:
    if not places[0].name:
        return (
            "With each node in a zone of its own, that is a lost leader. If a follower shares the "
            "leader's zone, name the zones: in `--delay a=0.3:0.6,b=1:2` the leader stands in a."
        )
    if not all(each.keeps_zone for each in places):
        return f"Follows from k and the zones: {CAN_BE_LOST}"
    unless = ", unless all of those are down" * any(each.names for each in places)
    return (
        "Follows from the setting and the zones: each acknowledged write is on a follower "
        f"elsewhere{unless}."
    )


def _lost_zones(one: Option) -> str:
    """Return what runs in which zones were lost have shown; empty if there were none."""
    if one.goods is None or "zone" not in one.goods.outages:
        return ""
    zones, taken = one.goods.outages["zone"].faults, one.goods.lost_by_fault.get("zone", [])
    return f" Seen: {len(taken)} of {zones} lost zones took acknowledged writes with them."


def _not_tried(one: Option, advice: Advice, places: Sequence[Leader]) -> list[str]:
    """Return what no run has tried, as clauses."""
    ks = [each.k for each in advice.options if each.engine == one.engine and not each.goods]
    tried = advice.fault_settings.get(one.engine, ())
    settings = ["FIRST" for each in places if each.names] or [
        each for each in advice.settings.get(one.engine, []) if each not in tried
    ]
    return [
        "Power cuts",
        *([] if _lost_zones(one) else ["the loss of several nodes for one reason"]),
        *([f"faults at k={format_quorums(ks)}"] if ks else []),
        *([f"faults with {settings[0]}"] if settings else []),
    ]


# --------------------------------------------------------------------------------------------------
# The chart: the share of faults that lost writes, against the latency that each k adds.

PERCENT = 100.0
# Labels overlap if their dots are this near: a share of the x axis, and percent on the y axis.
NEAR = 0.15
NEAR_PERCENT = 20.0
WITH_ZONES = (
    "Leaders were lost by faults of their process, its links or its disk, or with their zone. This "
    "does not cover power cuts."
)


def draw_frontier(advice: Advice, footnote: str) -> Figure:
    engines = list(dict.fromkeys(one.engine for one in advice.options))
    scope = WITH_ZONES if any(map(_lost_zones, advice.options)) else SCOPE
    with report_charts.style():
        figure = report_charts.new_figure(
            "What a write quorum costs, and what it saves",
            "Dots: share of faults that lost acknowledged writes. Lines: up to its upper bound "
            "(95% confidence).",
            f"{scope}\n{footnote}",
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
                axes.set_ylabel("faults that lost writes, %")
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
        colour = BLUE if one.k == chosen else VERMILLION if goods.losing else GREY
        axes.plot([at, at], [share, most], color=colour, lw=3, alpha=0.45, solid_capstyle="butt")
        axes.plot([at], [share], "o", color=colour, ms=9, clip_on=False)
        # Labels that would overlap stand above one another.
        near = [
            each
            for each in labels
            if abs(each[0] - at) < NEAR * highest and abs(each[1] - most) < NEAR_PERCENT
        ]
        labels.append((at, most))
        axes.annotate(
            f"k={one.k}",
            (at, most),
            xytext=(0, 6 + 14 * len(near)),
            textcoords="offset points",
            ha="center",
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


def sentence(advice: Advice) -> str:
    """Return which k to take, what it costs and what it buys."""
    if not advice.chosen:
        if advice.is_open:
            return f"It is not known yet whether any k {needs(advice)}: the report says why."
        return f"No k {needs(advice)}."
    first = advice.chosen_options[0]
    text = _choice(first, advice.zones.get(first.engine, {}))
    if advice.has_several_engines:
        text = f"Take {', '.join(f'k={k} on {engine}' for engine, k in advice.chosen.items())}."
    if unpriced := [one.engine for one in advice.chosen_options if one.added_ms is None]:
        where = f" on {' and '.join(unpriced)}" if advice.has_several_engines else ""
        text += (
            f" What it costs{where} is not known, because response times in the sweep are not "
            "valid: run `quorumeter sweep` again."
        )
    return text


def _choice(one: Option, zones: Mapping[str, str]) -> str:
    cost = one.price.cost_ms if one.price else None
    price = ""
    if cost is not None and cost.p50 is not None:
        price = f"it costs {ms(cost.p50, sign=True)} at the median over k={cost.against}"
    why = ""
    # If no follower stands in the leader's zone, each k from 1 on leaves it.
    if one.k > 1 and one.k == leaving_zone(one.engine, zones):
        why = f", so that no write is in zone {zones['leader']} alone"
    return f"Take k={one.k}{why}: {', and '.join(filter(None, [price, _survived(one)]))}."


def _survived(one: Option) -> str:
    """Return how many lost leaders took writes with them, as a clause; empty if none was tried."""
    goods = one.goods
    if goods is None or goods.losing_share_at_most is None:
        return ""
    what = f"{goods.losing} of {goods.faults} lost leaders took acknowledged writes with them"
    if not goods.losing:
        what = f"none of {goods.faults} lost leaders took an acknowledged write with it"
    most = f" (their true share could be as high as {share(goods.losing_share_at_most)})"
    # At k=0 the bound holds for these links only.
    return what + most * (one.k > 0)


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
