"""The report of a drill. A terminal shows the outages and the results; the pages add details."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from orchestration import shell
from orchestration.analysis.stats import greatest_share
from orchestration.commands.drill import results, sentences
from orchestration.commands.drill.records import NS_PER_S, DrillManifest, DrillRun, read
from orchestration.commands.drill.sentences import SYMPTOMS, measured_value, seconds
from orchestration.commands.drill.summary import DrillSummary, OutageResult, ReaderResult
from orchestration.commands.drill.verdict import conclude
from orchestration.commands.drill.writers import MAX_POOL
from orchestration.config.limits import format_duration
from orchestration.report import charts, junit, sections
from orchestration.report.document import (
    Block,
    Chart,
    ClusterInfo,
    Column,
    Document,
    Judgement,
    Passage,
    Prose,
    Section,
    Table,
    words,
)
from orchestration.report.markup import code, literal
from orchestration.runner.index import DRILL_VERDICTS, TONES
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import to_json
from orchestration.text import ABSENT, count, exact, ms, series, share

if TYPE_CHECKING:
    from matplotlib.figure import Figure

# A longer table is folded on a page, and left out elsewhere.
MAX_ROWS: Final = 20
_CHART_TITLE: Final = "Writes during the drill"
# The timeline uses the largest unit of which the drill lasted at least five.
_TIME_UNITS: Final = {"Hours": 3_600, "Minutes": 60, "Seconds": 1}
_FAULTS: Final[dict[str, "junit.Fault"]] = {
    "violated": "failure",
    "breached": "failure",
    "unknown": "error",
}


def document(run: DrillRun, summary: DrillSummary) -> Document:
    manifest, plan, verdict = run.manifest, run.manifest.plan, summary.verdict
    conditions = (
        f"Measured on {manifest.engine_version} ({manifest.durability}) at {plan.url}, with "
        f"{exact(plan.rate_per_s)} writes/s."
    )
    footnote = conditions.replace("\n", " ") + f"\n{summary.run}"
    judgements = [
        Judgement("Verdict", DRILL_VERDICTS.get(verdict, verdict), TONES.get(verdict, "doubtful"))
    ]
    if summary.result:
        judgements.append(Judgement("Requirements", summary.result, sections.TONES[summary.result]))
    sentence, *more_results = sentences.main_results(summary, plan)
    return Document(
        name=summary.run,
        sentence=sentence,
        more_results=more_results,
        remarks=[*_remarks(summary)],
        judgements=judgements,
        warnings=[*_warnings(manifest, summary)],
        blocks=[
            _outages(manifest, summary),
            *([_reader(summary.reader)] if summary.reader and summary.reader.writes else []),
            *_problems(run, summary),
            Chart(
                name="timeline",
                heading=_CHART_TITLE,
                shows="Acknowledged, lost and failed writes per second during the drill",
                brief="writes during the drill",
                draw=lambda: _draw_timeline(manifest, summary, footnote),
                is_empty=not summary.duration_s,
                is_supplement=True,
            ),
            *map(_as_detail, _details(manifest, summary)),
            Prose(heading="Method", paragraphs=_method(manifest)),
            _settings(manifest),
        ],
        footnote=footnote,
    )


def _warnings(manifest: DrillManifest, summary: DrillSummary) -> Iterator[str]:
    if split := [outage for outage in summary.outages if outage.split_brain_s]:
        others = f" and {count(len(split) - 1, 'other')}" if split[1:] else ""
        yield literal(
            f"The old server ({split[-1].old_server}){others} may still have {manifest.place}."
        )
    if summary.unattributed:
        yield f"No outage explains the loss of {count(summary.unattributed, 'write')}."
    if summary.reappeared:
        yield (
            f"{count(summary.reappeared, 'acknowledged write')} went missing after an outage, and "
            "reappeared later. A server that accepts writes before it has applied its whole log "
            "can cause this."
        )
    if summary.paused_s:
        yield (
            f"The drill itself was suspended or starved of CPU time for {seconds(summary.paused_s)}"
            ", and observed nothing meanwhile."
        )
    # The right address also leads to the leader for a while, if its replica is promoted.
    if (reader := summary.reader) and reader.writes and reader.on_leader and not summary.failovers:
        yield (
            f"{share(reader.on_leader / reader.writes)} of the reads went to the server that had "
            "acknowledged the write. Check that `--reader` leads to a replica."
        )


def _remarks(summary: DrillSummary) -> Iterator[str]:
    if summary.losing_share_at_most is not None and summary.failovers > 1:
        yield (
            f"{summary.losing_failovers:,} of {summary.failovers:,} failovers lost "
            f"data (95% upper bound: {share(summary.losing_share_at_most)} per failover)."
        )
    if same := sum(outage.is_over and not outage.new_server for outage in summary.outages):
        which = f" after {count(same, 'outage')}" if summary.outages[1:] else ""
        yield f"The same server resumed{which}, so there was no failover{' then' * bool(which)}."
    if summary.failovers:
        yield "A planned switchover says little about a crash or a network partition."


def _problems(run: DrillRun, summary: DrillSummary) -> list[Block]:
    """A terminal gets these with the exit code instead."""
    passages = []
    if summary.doubts:
        text = f"The evidence is incomplete, because {series(summary.doubts)}."
        passages.append(Passage(literal(text)))
    if run.manifest.message:
        first_line, _, other_lines = run.manifest.message.partition("\n")
        passages.append(Passage(literal(first_line), other_lines))
    if not summary.is_verified and not summary.is_check_misdirected:
        command = shell.join(["quorumeter", "drill", "--resume", str(run.folder)])
        passages.append(Passage("When the database is available, make the final check:", command))
    return [Section(heading="Problems", passages=passages)] if passages else []


def _numbers(outages: Sequence[OutageResult]) -> Column:
    return Column("outage", [str(outage.number) for outage in outages], is_key=True)


def _seconds_or_dash(times_s: Sequence[float | None]) -> list[str]:
    return [seconds(time_s) if time_s else ABSENT for time_s in times_s]


def _outages(manifest: DrillManifest, summary: DrillSummary) -> Table:
    by_harm = sorted(summary.outages, key=lambda outage: (outage.lost or 0, outage.downtime_s))
    by_length = sorted(summary.outages, key=lambda outage: outage.downtime_s)
    shown, caption = summary.outages, ""
    if len(shown) > MAX_ROWS:
        worst = [*by_harm[-MAX_ROWS // 2 :], *by_length[-MAX_ROWS // 2 :]]
        shown = [outage for outage in shown if outage in worst]
        caption = f"Of {len(by_harm):,} outages, these lasted longest or lost the most writes."
    return Table(
        columns=_outage_columns(shown, is_verified=summary.is_verified),
        caption=lambda _: caption,
        legend=(
            "The columns after the downtime divide it by what clients saw. Refused includes closed "
            "connections, and timed out includes writes that had to wait. A lost write was "
            "acknowledged, but is missing. An unknown write got no definite response, so it is not "
            f"a loss, whether or not it was committed. {sentences.resolution(manifest.plan)}"
        ),
    )


def _outage_columns(outages: Sequence[OutageResult], *, is_verified: bool) -> list[Column]:
    def downtime(outage: OutageResult) -> str:
        return f"{'> ' * (not outage.is_over)}{seconds(outage.downtime_s)}"

    def lost(outage: OutageResult) -> str:
        return (
            "unknown" if outage.lost is None else f"{outage.lost:,}{' so far' * (not is_verified)}"
        )

    def unknown(outage: OutageResult) -> str:
        committed = "?" if outage.committed is None else f"{outage.committed:,}"
        return f"{outage.unknown:,} ({committed})" if outage.unknown else "0"

    return [
        _numbers(outages),
        words("started", [f"{outage.started_at:%H:%M:%S}" for outage in outages], rank=2),
        Column("downtime", [*map(downtime, outages)]),
        *(
            Column(heading.replace(" ", "\n"), _seconds_or_dash(times_s), rank=1)
            for symptom, heading in SYMPTOMS.items()
            if any(times_s := [outage.seconds_by_symptom.get(symptom) for outage in outages])
        ),
        Column("lost\nwrites", [*map(lost, outages)]),
        Column("unknown\n(committed)", [*map(unknown, outages)]),
    ]


def _reader(reader: ReaderResult) -> Table:
    values = {
        "writes read": f"{reader.writes:,}",
        "stale reads": f"{reader.stale:,}",
        "visible p50": "too late" if reader.p50_ms is None else ms(reader.p50_ms),
        "visible p99": "too late" if reader.p99_ms is None else ms(reader.p99_ms),
        "failed reads": f"{reader.errors:,}",
    }
    return Table(
        heading="Read-your-writes",
        columns=[Column(heading, [text]) for heading, text in values.items()],
        legend="Times last from a write's acknowledgment until the response of the first read "
        "that saw it, so they include the reader's round trip.",
    )


def _as_detail(table: Table) -> Table:
    rows = len(table.rows)
    return replace(table, is_detail=True, folded=f"Show {rows:,} rows" * (rows > MAX_ROWS))


def _details(manifest: DrillManifest, summary: DrillSummary) -> Iterator[Table]:
    tests, outages, rounds = summary.requirements, summary.outages, summary.rounds
    yield Table(
        heading="Requirements",
        look="words",
        columns=[
            words("requirement", [literal(test.text) for test in tests]),
            Column("measured", [measured_value(test, summary) for test in tests]),
            words("result", [test.result for test in tests], tones=sections.TONES),
        ],
    )
    if len(outages) > MAX_ROWS:
        columns = _outage_columns(outages, is_verified=summary.is_verified)
        yield Table(heading="All outages", columns=columns)
    yield _servers(summary)
    starts_s = [round_.start_ns / NS_PER_S for round_ in rounds]
    runs_s = [(round_.end_ns - round_.start_ns) / NS_PER_S for round_ in rounds]
    codes = ["stopped" if round_.exit_code is None else str(round_.exit_code) for round_ in rounds]
    yield Table(
        heading="Trigger",
        columns=[
            Column("round", [str(round_.number) for round_ in rounds]),
            Column("started after", [*map(seconds, starts_s)]),
            Column("ran for", [*map(seconds, runs_s)]),
            Column("exit code", codes),
            words("output", [code(round_.output_file) for round_ in rounds]),
        ],
        legend=f"The command was {code(manifest.plan.trigger)}.",
    )
    yield Table(
        heading="First errors",
        look="words",
        columns=[
            Column("attempts", [f"{attempts:,}" for attempts in summary.errors.values()]),
            words("error", [*map(literal, summary.errors)]),
        ],
    )


def _servers(summary: DrillSummary) -> Table:
    def successor(outage: OutageResult) -> str:
        return literal(outage.new_server) or ("the same" if outage.is_over else "none")

    outages = summary.outages
    optional = {
        "span of loss": [outage.lost_span_s for outage in outages],
        "split brain": [outage.split_brain_s for outage in outages],
    }
    legend = "One failover is too few for a useful bound. Repeat it with `--trigger` and `--times`."
    if summary.failovers > 1:
        legend = (
            f"With 95% confidence, at most {share(greatest_share(0, summary.failovers))} of such "
            "failovers take longer than the longest one here."
        )
    return Table(
        heading="Servers",
        look="main" if summary.lost else "",
        columns=[
            _numbers(outages),
            words("before", [literal(outage.old_server) for outage in outages]),
            words("after", [*map(successor, outages)]),
            *(
                Column(heading, _seconds_or_dash(times_s))
                for heading, times_s in optional.items()
                if any(times_s)
            ),
        ],
        legend=legend if summary.failovers and outages[-1].is_over else "",
    )


def _method(manifest: DrillManifest) -> list[str]:
    return [
        (
            f"The drill wrote rows to {literal(manifest.place)} on up to {MAX_POOL} open "
            "connections, and opened a new connection at least once per second. Downtime is the "
            "time between two acknowledged writes. A read-only server counts as down."
        ),
        (
            "After each outage and at the end, the drill opened a new connection, wrote on it, and "
            "then read all rows. The span of a loss lasts from the first acknowledgment of a lost "
            "write to the last. A requirement on `rpo` also allows for the time between writes."
        ),
        (
            "A failover is an outage after which another server acknowledged writes. "
            "The confidence bounds assume that failovers are "
            "independent, and apply only to the kind that was tested: a planned switchover waits "
            "for replication, but a crash does not."
        ),
    ]


def _settings(manifest: DrillManifest) -> ClusterInfo:
    plan = manifest.plan
    return sections.facts(
        manifest,
        {
            "address": plan.url,
            "reader_address": plan.reader_url,
            "server": manifest.engine_version,
            "durability": manifest.durability,
            "write_rate": f"{exact(plan.rate_per_s)} per second",
            "trigger": plan.trigger,
            "rounds": plan.times or None,
            "settling_time": plan.trigger and format_duration(plan.settle_s),
            "timeout": format_duration(plan.timeout_s),
        },
    )


def _draw_timeline(manifest: DrillManifest, summary: DrillSummary, footnote: str) -> "Figure":
    timeline, outages = summary.timeline, summary.outages
    unit = next((name for name, s in _TIME_UNITS.items() if summary.duration_s >= 5 * s), "Seconds")
    unit_s = _TIME_UNITS[unit]
    edges = [step * timeline.step_s / unit_s for step in range(len(timeline.lost) + 1)]

    def rates(counts: Sequence[int]) -> list[float]:
        return [writes / timeline.step_s for writes in counts]

    with charts.style():
        subtitle = f"The drill began at {manifest.began_at:%Y-%m-%d %H:%M:%S %z}."
        figure = charts.new_figure(_CHART_TITLE, subtitle, footnote)
        axes = figure.add_axes((0.08, 0.19, 0.89, 0.58))
        # With this transform, y is a fraction of the plot's height.
        edge: dict[str, Any] = {"transform": axes.get_xaxis_transform(), "clip_on": False}
        acknowledged = rates(timeline.acknowledged)
        axes.stairs(acknowledged, edges, color=charts.BLUE, lw=1.6, label="acknowledged", zorder=3)
        if any(timeline.failed):
            axes.stairs(rates(timeline.failed), edges, color=charts.GREY, label="failed or unknown")
        if summary.lost:
            lost = rates(timeline.lost)
            axes.stairs(
                lost, edges, color=charts.VERMILLION, fill=True, label="later lost", zorder=2
            )
        if outages:
            spans = [
                (outage.start_s / unit_s, (outage.end_s - outage.start_s) / unit_s)
                for outage in outages
            ]
            # An outline keeps a short outage visible in a long drill, but many would fill the plot.
            outline = min(1, MAX_ROWS / len(outages))
            axes.broken_barh(
                spans, (0, 1), color=charts.PALE, lw=outline, zorder=0, label="outage", **edge
            )
        if summary.lost and timeline.step_s > 1:  # the area of a loss may be too small to see
            losses = [start for start, writes in zip(edges, timeline.lost, strict=False) if writes]
            axes.plot(losses, [0] * len(losses), "s", color=charts.VERMILLION, **edge)
        if summary.rounds:
            starts = [round_.start_ns / NS_PER_S / unit_s for round_ in summary.rounds]
            axes.plot(starts, [1.02] * len(starts), "v", color=charts.INK, label="trigger", **edge)
        axes.set(xlabel=f"{unit} since the start", ylabel="Writes/s", ylim=(0, None))
        # The last step is incomplete.
        axes.set_xlim(0, max(edges[-2], edges[1]))
        figure.legend(loc="upper left", bbox_to_anchor=(0.01, 0.875), ncols=5, frameon=False)
    return figure


def files(run: DrillRun, summary: DrillSummary) -> dict[str, bytes]:
    is_violated = summary.verdict == "violated"
    drill = junit.Case(
        "drill",
        "conclusive, and without unexpected data loss",
        time_s=summary.duration_s,
        fault=_FAULTS.get(summary.verdict),
        kind=summary.verdict,
        details=conclude(summary)[1] if is_violated else series(summary.doubts),
        text=summary.sentence,
    )
    requirements = [
        junit.Case(
            "requirements",
            test.text,
            fault=_FAULTS.get(test.result),
            kind=test.result,
            details=(
                "not measured"
                if test.value is None
                else f"measured {measured_value(test, summary)}"
            ),
        )
        for test in summary.requirements
    ]
    suite = junit.Suite(
        name=summary.run,
        label=run.manifest.label,
        started_at=run.manifest.started_at,
        properties={"verdict": summary.verdict, "engine": summary.engine, "url": summary.url},
        cases=[drill, *requirements],
        sentence=summary.sentence,
        settings={},
        usual={},
    )
    return {"summary.json": to_json(summary), "junit.xml": junit.render(suite)}


RUN_TYPE = RunType(
    read=read,
    summarise=results.summarise,
    document=document,
    files=files,
    conclude=conclude,
    why_incomparable="a drill, which measures downtime and data loss rather than latency",
    why_unresumable="a drill. To finish its check, use `quorumeter drill --resume FOLDER`",
)
