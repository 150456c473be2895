"""The report of a run with faults: its page, its charts and its other files."""

from __future__ import annotations

import statistics
from dataclasses import asdict, replace
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any

from orchestration.engines.faults import MEANINGS, SILENT_FOLLOWER
from orchestration.engines.registry import KV, OWN_RULE, find
from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.experiments.chaos import results
from orchestration.experiments.chaos.plan import ChaosRequest, make_plan
from orchestration.experiments.chaos.results import SHOWN_S, STEP_S, ChaosRun, read, summarise
from orchestration.experiments.kind import Kind
from orchestration.findings import wording
from orchestration.report import charts as report_charts
from orchestration.report import history_chart, junit, sections
from orchestration.report.charts import GREY, PALE, VERMILLION
from orchestration.report.document import (
    Chart,
    Column,
    Curves,
    Document,
    Judgement,
    Prose,
    Table,
    Terms,
    words,
)
from orchestration.runs.folder import MOST_VIOLATED, to_json
from orchestration.text import count, fixed

if TYPE_CHECKING:
    from collections.abc import Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.experiments.chaos.plan import ChaosPlan
    from orchestration.experiments.chaos.results import (
        ChaosManifest,
        ChaosSummary,
        Contradiction,
        Part,
        QuorumOutcome,
    )
    from orchestration.report.document import Point, Tone
    from orchestration.report.junit import Case, Fault


TONES: dict[str, Tone] = {"valid": "good", "violated": "bad", "unknown": "doubtful"}
CAPTIONS = {
    "lost with the leader": "Lost with the leader: faults after which an acknowledged write was "
    "gone; in brackets, how high their true share could be (95% confidence).",
    "a zone (forecast)": "A zone: mean of the writes that were lost with one; in brackets, the "
    "forecast from links and rate.",
    "outage": "Outage: median time without an acknowledged write.",
    "promoted": "Another node is promoted as soon as what the leader had sent has arrived: add the "
    "time until you notice a failure.",
    "at k=0": "With k=0 a leader that is cut off goes on acknowledging, and those writes are lost.",
    "unanswered": "Unanswered: writes without an answer, those found later / those not found.",
}
HOW = (
    "Two thirds of the writes went to keys that are written once. Only these writes are counted, "
    "since another write to the same key would hide a loss. After each fault the clients looked "
    "for all writes that had been acknowledged since the previous fault."
)
WAITS = (
    "A promotion waits 3 s for nodes that do not answer, such as a leader that is cut off or "
    "frozen. A crashed leader's machine refuses connections at once."
)
RESTORED = (
    "Where writes needed an operator, they resume in the chart only because the run restored the "
    "failed nodes."
)
RULES = {
    "quorum": "the one that holds most, if enough of the others answer",
    "most-received": "the one that has received most, and takes no entries from others",
    "most-applied": "the one that has applied most",
    "first": "the first that answers, however much it lacks",
    OWN_RULE: "the one that they choose themselves",
}


def document(run: ChaosRun, summary: ChaosSummary) -> Document:
    plan, engine = run.manifest.plan, find(summary.engine)
    verdict, meaning = results.verdict_in_words(summary), wording.ack_meaning(plan.ack, plan.engine)
    return Document(
        name=summary.run,
        sentence=summary.sentence,
        judgements=[Judgement("Verdict", verdict, TONES.get(verdict, "good"))],
        missing=None if summary.status == "complete" else f"Run {summary.status}.",
        notes=[
            *(f"k={one.k}: {'; '.join(one.why)}." for one in summary.goods if one.why),
            *(
                f"k={one.k}: {one.forced} of {one.faults} promotions had to be forced, because no "
                "reachable node was guaranteed to have every acknowledged write."
                for one in summary.goods
                if one.forced
            ),
            *(
                f"k={one.k}, {fault}: after {outage.blocked} of {outage.faults} faults, writes did "
                "not resume until the failed nodes were restored. An operator would have to add a "
                "follower or lower k."
                for one in summary.goods
                for fault, outage in one.outages.items()
                if outage.blocked
            ),
            *(
                f"k={one.k}: an old leader acknowledged {one.lost_late:,} of the lost writes when "
                "another node led already."
                for one in summary.goods
                if one.lost_late
            ),
            *(
                f"k={part.k}: what the nodes had on disk is kept in {part.data}, until there are "
                f"{MOST_VIOLATED} newer violations."
                for part in [part for part in run.parts if part.data][-MOST_VIOLATED:]
            ),
        ],
        blocks=[
            Table(columns=columns(summary.goods), caption=partial(caption, summary), look="main"),
            Chart(
                name="outage",
                shows="Acknowledged writes per second before and after each fault",
                brief="write throughput around each fault",
                draw=lambda: draw_faults(run, summary, footnote(run, summary)),
                caption=_chart_caption(run),
                is_empty=not any(part.timeline for part in run.parts),
                is_supplement=True,
            ),
            *(
                _response_times(run, fault)
                for fault in dict.fromkeys(one.fault for one in run.rounds)
            ),
            *_contradictions(run, summary),
            Prose(
                heading="What was done",
                paragraphs=[
                    _procedure(plan),
                    HOW,
                    f"An acknowledgment means: {meaning}. Its promise: {engine.promise}",
                ],
            ),
            Terms(heading="Faults", terms={fault: f"{MEANINGS[fault]}." for fault in plan.faults}),
            Table(
                heading="Operations that contradict each other",
                columns=_witness(run),
                is_detail=True,
            ),
            Table(
                heading="Every fault",
                columns=_rounds(run),
                folded=count(len(run.rounds), "fault"),
            ),
            sections.facts(run.manifest, _settings_shown(run.manifest)),
        ],
        footnote=footnote(run, summary),
    )


def _chart_caption(run: ChaosRun) -> str:
    plan = run.manifest.plan
    waits = find(plan.engine).is_own and bool({"isolate", "pause"} & {*plan.faults})
    return " ".join([WAITS] * waits + [RESTORED] * any(one.is_blocked for one in run.rounds))


def _procedure(plan: ChaosPlan) -> str:
    sentences = []
    if plan.leader_faults:
        sentences.append(
            f"The leader of {plan.followers} followers was lost under load, again and again; then "
            f"another node led: {RULES[plan.rule]}. {_scope(plan)}"
        )
    if SILENT_FOLLOWER in plan.faults:
        sentences.append("With a silent follower there was no failover; the leader kept running.")
    return " ".join(sentences)


def _scope(plan: ChaosPlan) -> str:
    if not plan.most_taken:
        return results.SCOPE
    taken = count(plan.most_taken, "follower")
    return f"Up to {taken} went with it. This does not cover power cuts."


def _contradictions(run: ChaosRun, summary: ChaosSummary) -> list[Chart]:
    """Return a chart of the contradiction at the largest k that has one."""
    found = [(part, part.contradiction) for part in run.parts if part.contradiction]
    if not found:
        return []
    part, contradiction = max(found, key=lambda one: one[0].k)
    return [
        Chart(
            name="contradiction",
            shows="Operations of clients around one that contradicts others",
            brief="what clients saw",
            draw=lambda: _draw_contradiction(run, part, contradiction, footnote(run, summary)),
            is_supplement=True,
        )
    ]


def caption(summary: ChaosSummary, shown: Sequence[Column]) -> str:
    headings = " ".join(column.heading for column in shown)
    applies = {
        "promoted": "outage" in headings and "leader" in headings and summary.rule != OWN_RULE,
        "at k=0": "isolate" in headings and any(one.k == 0 for one in summary.goods),
    }
    return " ".join(text for name, text in CAPTIONS.items() if applies.get(name, name in headings))


def columns(goods: Sequence[QuorumOutcome]) -> list[Column]:
    kinds = list(dict.fromkeys(fault for one in goods for fault in one.outages))
    return [
        Column("k", [str(one.k) for one in goods], is_key=True),
        *(
            [words("lost with the leader", [results.losses_in_words(one) for one in goods])]
            if kinds != [SILENT_FOLLOWER]
            else []
        ),
        Column("writes lost", [f"{one.lost:,} of {one.acknowledged:,}" for one in goods]),
        *(
            [Column("a zone (forecast)", [results.forecast_in_words(one) for one in goods])]
            if any(one.forecast is not None for one in goods)
            else []
        ),
        Column("writes/s", [f"{one.writes_per_s:,.0f}" for one in goods], rank=2),
        *(
            Column(
                f"outage, {kind}",
                [one.outage_in_words(kind) for one in goods],
            )
            for kind in kinds
        ),
        words("reads", [results.reads_in_words(one) for one in goods], rank=1),
        Column(
            "unanswered",
            [f"{one.survived:,} / {one.vanished:,}" for one in goods],
            rank=2,
        ),
        words(
            "verdict",
            [one.verdict for one in goods],
            tones={one.verdict: TONES[one.verdict] for one in goods},
        ),
    ]


def _witness(run: ChaosRun) -> list[Column]:
    shown = [(part, one) for part in run.parts for one in part.witness[:3]]
    return [
        Column("k", [str(part.k) for part, _ in shown]),
        words("process", [str(one["process"]) for _, one in shown]),
        words(
            "operation", [f"{one['kind']} {one['value']!r} at {one['key']!r}" for _, one in shown]
        ),
    ]


def _rounds(run: ChaosRun) -> list[Column]:
    rounds = run.rounds
    return [
        Column("k", [str(one.k) for one in rounds]),
        words("fault", [one.fault for one in rounds]),
        words("node", [one.node for one in rounds]),
        Column("writes under way", [str(one.in_flight) for one in rounds]),
        Column("looked for", [str(one.checked) for one in rounds]),
        Column("lost", [str(len(one.lost)) for one in rounds]),
        Column(
            "outage, ms",
            ["blocked" if one.is_blocked else fixed(one.outage_ms, 0) for one in rounds],
        ),
        Column(
            "new leader after, ms",
            [
                "" if one.fault == SILENT_FOLLOWER else fixed((one.led_ns - one.began_ns) / 1e6, 0)
                for one in rounds
            ],
        ),
    ]


def _settings_shown(manifest: ChaosManifest) -> dict[str, Any]:
    plan = manifest.plan
    return {
        "engine": manifest.engine_version or plan.engine,
        **({"attached to": plan.attached.url} if plan.attached else {}),
        "followers": plan.followers,
        **({"settings": ", ".join(plan.settings)} if plan.settings else {}),
        "rule of promotion": plan.rule,
        "moment of faults": "after an acknowledgment" if plan.is_aimed else "random",
        "link delays, ms": plan.delay_ms,
        "operations per second": f"{plan.rate_per_s:g}",
        "seed": plan.seed,
    }


def footnote(run: ChaosRun, summary: ChaosSummary) -> str:
    plan = run.manifest.plan
    low, high = plan.delay_ms
    done = (
        f"{summary.engine}, {plan.followers} followers, link delays {low:g} to {high:g} ms, "
        f"at most {plan.rate_per_s:g} operations/s."
    )
    machine = wording.machine_line(run.manifest.machine)
    return "\n".join([done, " · ".join(filter(None, [machine, summary.run]))])


def _draw_contradiction(
    run: ChaosRun, part: Part, contradiction: Contradiction, footnote: str
) -> Figure:
    first, last = contradiction.witness[0], contradiction.witness[-1]
    spans = [
        history_chart.Span(one.fault, one.began_ns, one.led_ns)
        for one in run.rounds
        if one.part == part.part and first.start_ns < one.led_ns and one.began_ns < last.start_ns
    ]
    sentence = f"k={part.k}: {contradiction.sentence}."
    return history_chart.draw(
        contradiction.operations, contradiction.witness, sentence, footnote, spans
    )


# --------------------------------------------------------------------------------------------------
# Acknowledged writes before and after a fault, a panel for each kind of fault.

TITLES = {
    "crash": "The leader crashes",
    "isolate": "The leader is cut off from its followers",
    "pause": "The leader freezes",
    "wipe": "The leader loses its disk",
    "full-disk": "The leader's disk is full",
    "zone": "The leader's zone is lost",
    "crash-server": "The leader's server crashes",
    "long-isolate": "The leader is partitioned for a long time",
    "silent-follower": "A follower goes silent",
}


def draw_faults(run: ChaosRun, summary: ChaosSummary, footnote: str) -> Figure:
    faults = [fault for fault in TITLES if any(fault in part.timeline for part in run.parts)]
    # Past the data, the line from a curve's end to its name would look like a steady rate.
    lines = [line for part in run.parts for line in part.timeline.values()]
    last_s = max(at_s for at_s, rate in _mean_line(lines) if rate is not None) + STEP_S / 2
    with report_charts.style():
        figure = report_charts.new_figure(
            "Write throughput around each fault",
            "Acknowledged writes per second, mean over faults."
            + " Grey: until the failover." * bool(run.manifest.plan.leader_faults),
            f"{summary.sentence}\n{footnote}",
        )
        grid = figure.add_gridspec(
            len(faults), 1, left=0.08, right=0.9, top=0.82, bottom=0.21, hspace=0.45
        )
        for index, fault in enumerate(faults):
            axes = figure.add_subplot(grid[index])
            _draw_panel(axes, run, fault, last_s)
        axes.set_xlabel("seconds from the fault")
    return figure


def _draw_panel(axes: Axes, run: ChaosRun, fault: str, last_s: float) -> None:
    axes.set_title(TITLES[fault], size=12, loc="left")
    led_s = _led_s(run, fault)
    if fault != SILENT_FOLLOWER:
        axes.axvspan(0, led_s, color=PALE, alpha=0.6, lw=0)
    most = max(run.manifest.plan.quorums)
    ends = []
    for k in run.manifest.plan.quorums:
        lines = [
            part.timeline[fault] for part in run.parts if part.k == k and fault in part.timeline
        ]
        if not lines:
            continue
        points = [(at_s, rate) for at_s, rate in _mean_line(lines) if rate is not None]
        colour = report_charts.quorum_colour(k, most)
        axes.plot(*zip(*points, strict=True), color=colour, lw=1.6)
        lost = [point for point in points if 0 <= point[0] <= led_s]
        if lost and k == 0 and fault in results.LEADS_ON:
            _draw_lost(axes, *zip(*lost, strict=True))
        ends.append((*points[-1], f"k={k}", colour))
    axes.set_xlim(SHOWN_S[0], last_s)
    axes.set_ylim(bottom=0)
    axes.set_ylabel("writes/s", color=GREY)
    # Curves end at different times; a solid line to the label would look like a steady rate.
    report_charts.label_line_ends(axes, ends, size=11, linestyle=":")


def _led_s(run: ChaosRun, fault: str) -> float:
    """Return the median time from a fault until another node led."""
    rounds = [one for one in run.rounds if one.fault == fault]
    return statistics.median((one.led_ns - one.began_ns) / 1e9 for one in rounds)


def _mean_line(lines: Sequence[Sequence[float | None]]) -> list[Point]:
    """Return the mean over clusters for each step around a fault."""
    steps = ([one for one in step if one is not None] for step in zip_longest(*lines))
    return [
        (round(SHOWN_S[0] + STEP_S * (index + 0.5), 2), statistics.fmean(known) if known else None)
        for index, known in enumerate(steps)
    ]


def _response_times(run: ChaosRun, fault: str) -> Curves:
    parts = [part for part in run.parts if fault in part.response_ms]
    has_failover = fault != SILENT_FOLLOWER
    return Curves(
        heading=f"{TITLES[fault]}: response times",
        caption="Of acknowledged writes, also those that were lost later. A gap: none was "
        "acknowledged." + " Shaded: until the failover." * has_failover,
        views={
            name: {
                f"k={k}": _mean_line([one.response_ms[fault][name] for one in parts if one.k == k])
                for k in run.manifest.plan.quorums
            }
            for name in sections.PERCENTILES
        },
        x_label="seconds from the fault",
        shades=[(0, _led_s(run, fault))] * has_failover,
    )


def _draw_lost(axes: Axes, seconds: Sequence[float], writes: Sequence[float]) -> None:
    """Draw the writes that the old leader acknowledged, and that were lost with it."""
    axes.fill_between(seconds, writes, hatch="///", fc="white", ec=VERMILLION, lw=0)
    axes.plot(seconds, writes, color=VERMILLION, lw=2.4)
    axes.text(
        statistics.median(seconds),
        statistics.median(writes) / 2,
        "acknowledged, and lost",
        ha="center",
        va="center",
        color=VERMILLION,
        bbox={"facecolor": "white", "edgecolor": "none"},
    )


# --------------------------------------------------------------------------------------------------
# A run with faults as a kind of run.

_FAULTS: dict[str, Fault] = {"violated": "failure", "unknown": "error"}


def conclude(summary: ChaosSummary, **_: bool) -> tuple[ExitCode, str]:
    code = OF_VERDICT[summary.verdict]
    for one in summary.goods:  # the sentence has only the lost writes
        if one.why and one.verdict == summary.verdict and not one.lost:
            return code, f"{summary.sentence} But at k={one.k}: {one.why[0]}."
    return code, "" if code is ExitCode.OK else summary.sentence


def files(run: ChaosRun, summary: ChaosSummary) -> dict[str, bytes]:
    suite = junit.Suite(
        name=summary.run,
        started_at=run.manifest.started_at,
        properties={
            "verdict": summary.verdict,
            "seed": str(summary.seed),
            "engine": summary.engine,
            "followers": str(summary.followers),
            "rule": summary.rule,
        },
        cases=[_case(one) for one in summary.goods],
        sentence=summary.sentence,
        settings=_settings(run.manifest.plan),
        usual=_settings(make_plan(ChaosRequest(engine=summary.engine), fresh_seed=0))
        | {"engine": KV.name},
    )
    return {"summary.json": to_json(summary), "junit.xml": junit.render(suite)}


def _settings(plan: ChaosPlan) -> dict[str, Any]:
    """Return the settings that tell runs apart, so without seed, k and number of faults."""
    found = asdict(replace(plan, attached=None, seed=0, kills=0, quorums=()))
    return found | {"attached": plan.attached.url if plan.attached else None}


def _case(one: QuorumOutcome) -> Case:
    return junit.Case(
        "quorums",
        f"k={one.k} keeps acknowledged writes",
        fault=_FAULTS.get(one.verdict),
        kind=one.verdict,
        details="; ".join(one.why),
        text=results.losses_in_words(one),
    )


KIND = Kind(
    read=read,
    summarise=summarise,
    document=document,
    files=files,
    conclude=conclude,
    why_incomparable="a run of quorumeter chaos, which measures no latencies",
    why_unresumable="a run of quorumeter chaos: continue it by `quorumeter chaos --resume FOLDER`",
)
