"""The report of a drill."""

from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from typing import Final, Literal

from orchestration import shell
from orchestration.analysis.intervals import worst
from orchestration.analysis.stats import greatest_share
from orchestration.config.limits import format_duration
from orchestration.failover.drill import application_sentences, charts, results, sentences
from orchestration.failover.drill.analysis.doubts import Doubt, find_doubts
from orchestration.failover.drill.records import NS_PER_S, DrillManifest, DrillRun, read
from orchestration.failover.drill.sentences import (
    SYMPTOMS,
    TOPIC_OF_QUANTITY,
    Topic,
    measured_value,
    short_name,
)
from orchestration.failover.drill.summary import DrillSummary, OutageResult, RequestResult
from orchestration.failover.drill.verdict import conclude
from orchestration.load.contract.passwords import shown_command
from orchestration.report import junit, sections
from orchestration.report.document import (
    Block,
    Caution,
    Chart,
    ClusterInfo,
    Column,
    Document,
    Judgement,
    Passage,
    Prose,
    Result,
    Section,
    Table,
    Tone,
    words,
)
from orchestration.report.markup import code, literal
from orchestration.runner.run_types import RunType
from orchestration.runs.engines import recorded_engine
from orchestration.runs.folder import to_json
from orchestration.text import ABSENT, count, exact, seconds, series, share

MAX_ROWS: Final = 20
Status = Literal[
    "valid", "violated", "split", "missing", "breached", "broken", "undecided", "unknown"
]
STATUSES: Final[dict[Status, tuple[str, Tone]]] = {
    "valid": ("valid", "good"),
    "violated": ("data loss", "bad"),
    "split": ("split brain", "bad"),
    "missing": ("missing writes", "bad"),
    "breached": ("breached", "bad"),
    "broken": ("application not recovered", "bad"),
    "undecided": ("requirement not decided", "doubtful"),
    "unknown": ("inconclusive", "doubtful"),
}
_METHOD: Final = (
    (
        "Downtime is the time between two acknowledged writes. The interval between "
        "attempts, and a login, add to it."
    ),
    (
        "A lost write was acknowledged, but is missing. An interrupted write got no definite "
        "response, so it is not a loss. Only the drill's own writes are checked."
    ),
    "The results apply only to the failure that you caused.",
)
JUNIT_FAULTS: Final[dict[str, junit.Fault]] = {
    "violated": "failure",
    "breached": "failure",
    "unknown": "error",
}


def document(run: DrillRun, summary: DrillSummary) -> Document:
    manifest, plan = run.manifest, run.manifest.plan
    conditions = (
        f"Measured on {manifest.engine_version} ({manifest.durability}) at {plan.url}, with "
        f"{exact(plan.rate_per_s)} writes/s."
    )
    footnote = conditions.replace("\n", " ") + f"\n{summary.run}"
    chart, *other_charts = _charts(run, summary)
    warnings = [*sentences.warnings(summary)]
    if summary.doubts:
        reasons = series(summary.doubts)
        warnings.append(Caution(literal(f"The evidence is incomplete, because {reasons}.")))
    return Document(
        name=summary.run,
        judgements=[Judgement("Verdict", *STATUSES[_status(manifest, summary)])],
        sentence=sentences.headline(summary),
        results=[*_results(manifest, summary), *_circumstances(manifest, summary)],
        chart=chart,
        table=_main_table(summary),
        warnings=warnings,
        blocks=_problems(run, summary),
        details=[
            *(replace(other, heading=other.shows) for other in other_charts),
            _all_outages(summary),
            *_details(summary),
            Prose(heading="Method", paragraphs=[*_METHOD, *_loss_bound(summary)]),
            _settings(manifest),
        ],
        footnote=footnote,
    )


def violation(summary: DrillSummary) -> Status:
    """Return the status of a drill whose verdict is ``violated``."""
    if summary.lost:
        return "violated"
    return "split" if summary.has_split_brain else "missing"


def _status(manifest: DrillManifest, summary: DrillSummary) -> Status:
    if summary.verdict == "violated":
        return violation(summary)
    if summary.result == "breached":
        return "breached"
    if summary.verdict == "valid":
        return "valid"
    doubts = [*find_doubts(summary, manifest.plan)]
    if doubts == [Doubt.NOT_RECOVERED]:
        return "broken"
    return "unknown" if doubts else "undecided"


def _charts(run: DrillRun, summary: DrillSummary) -> list[Chart]:
    """Return the main chart first."""
    manifest = run.manifest
    load = f"{exact(manifest.plan.rate_per_s)} writes/s"
    if summary.application:
        load += ", and the application's requests"
    caption = [f"Cluster: {manifest.engine_version} ({manifest.durability}).", f"Load: {load}."]
    timeline = Chart(
        name="timeline",
        shows=charts.TIMELINE,
        draw=lambda: charts.draw_timeline(
            run, summary, charts.TIMELINE, sentences.headline(summary), caption
        ),
        is_empty=not summary.duration_s,
    )
    if not (reader := summary.reader) or not reader.writes:
        return [timeline]
    visibility = Chart(
        name="visibility",
        shows=charts.VISIBILITY,
        draw=lambda: charts.draw_visibility(run, reader, caption),
    )
    return [timeline, visibility] if summary.outages or summary.lost else [visibility, timeline]


def _results(manifest: DrillManifest, summary: DrillSummary) -> Iterator[Result]:
    values = sentences.main_results(summary, manifest.plan)
    for topic in Topic:
        tests = [
            test for test in summary.requirements if TOPIC_OF_QUANTITY.get(test.quantity) is topic
        ]
        verdicts = []
        for test in tests:
            label = "FAILED" if test.result == "breached" else test.result
            verdicts.append(f"{label}: {test.text}")
        tone = sections.TONES[worst(test.result for test in tests) or "passed"]
        if tests or topic in values:
            value = values.get(topic, "not measured")
            yield Result(topic.value, value, literal("; ".join(verdicts)), tone)


def _replication(manifest: DrillManifest, summary: DrillSummary) -> str:
    hidden = recorded_engine(manifest.plan.engine).hidden_quorum(manifest.revealed)
    if hidden and hidden.owner:
        return f"managed by {hidden.owner}; k not known"
    if not manifest.replication:
        return ""
    text = f"set to {manifest.replication} at the start"
    if manifest.replication == "asynchronous":
        if summary.outages and not summary.lost:
            # A managed service can replicate below the server, whatever its settings.
            text += " (a cloud provider may also replicate the disk)"
    elif summary.outages:
        k = summary.outages[-1].k_after
        text += "; k not known at the end" if k is None else f"; k={k} at the end"
    return text


def _circumstances(manifest: DrillManifest, summary: DrillSummary) -> Iterator[Result]:
    if replication := _replication(manifest, summary):
        yield Result("Replication", replication)
    if len(summary.outages) == 1:
        (outage,) = summary.outages
        symptoms = (
            f"{SYMPTOMS[name]} for {seconds(time_s)}"
            for name, time_s in outage.seconds_by_symptom.items()
        )
        facts = {
            "Primary": _change(outage, summary.addresses),
            "Attempts": ", ".join(symptoms),
            "Interrupted": _interrupted(outage),
        }
        yield from (Result(name, text) for name, text in facts.items() if text)
    elif summary.outages:
        text = f"{summary.failovers:,} in {len(summary.outages):,} outages"
        if summary.possible_failovers:
            text += f" (unknown for {summary.possible_failovers:,})"
        if summary.losing_share_at_most is not None:
            text += f"; {summary.losing_failovers:,} lost data"
        yield Result("Failovers", text)
    elif summary.has_fault:  # no failover was expected, and there was no outage
        yield Result("Primary", "did not change")


def _loss_bound(summary: DrillSummary) -> Iterator[str]:
    if summary.losing_share_at_most is not None:
        yield (
            "If the failovers were independent, the 95% upper bound on the probability that one "
            f"loses data is {share(summary.losing_share_at_most)}."
        )


def _change(outage: OutageResult, addresses: Mapping[str, str]) -> str:
    old, new = outage.old_server, outage.new_server
    name = literal(short_name(old, new, addresses))
    if new:
        return f"moved from {name} to {literal(short_name(new, old, addresses))}"
    if outage.is_failover_unknown:
        return f"unknown whether {name} resumed or was replaced"
    return f"{name} resumed, without a failover" if outage.is_over else name


def _failover(outage: OutageResult) -> str:
    if outage.is_failover_unknown:
        return "unknown"
    return "yes" if outage.new_server else "no"


def _interrupted(outage: OutageResult) -> str:
    if not outage.unknown:
        return ""
    text = f"{count(outage.unknown, 'write')} got no acknowledgment"
    if outage.committed is None:
        return text
    if not outage.committed:
        return f"{text}; none was committed"
    return f"{text}; {outage.committed:,} committed anyway, which a retry would duplicate"


def _unknown(outage: OutageResult) -> str:
    if outage.unknown and outage.committed is not None:
        return f"{outage.unknown:,} ({outage.committed:,} committed)"
    return f"{outage.unknown:,}"


def _problems(run: DrillRun, summary: DrillSummary) -> list[Block]:
    """Return a section on what went wrong. A terminal gets that with the exit code instead."""
    passages = []
    if run.manifest.message:
        first_line, _, other_lines = run.manifest.message.partition("\n")
        passages.append(Passage(literal(first_line), other_lines))
    if not summary.is_verified and not summary.is_check_misdirected:
        command = shell.join(["quorumeter", "drill", "--resume", str(run.folder)])
        passages.append(Passage("When the database is available, make the final check:", command))
    return [Section(heading="Problems", passages=passages)] if passages else []


def _main_table(summary: DrillSummary) -> Table | None:
    if summary.application and summary.has_fault:
        return request_table(summary.application.kinds)
    return _worst_outages(summary) if len(summary.outages) > 1 else None


def request_table(requests: Sequence[RequestResult]) -> Table:
    shown = requests[:MAX_ROWS]
    untils_s = [request.errors_until_s for request in shown]
    return Table(
        look="named",
        columns=[
            words(
                "request" if len(shown) == len(requests) else "worst requests",
                [literal(request.name) for request in shown],
                is_key=True,
            ),
            Column("down", [*map(_request_downtime, shown)]),
            Column(
                "errors until",
                [ABSENT if s is None else f"+{seconds(s)}" for s in untils_s],
                rank=1,
            ),
            Column("failed", [f"{request.errors:,}" for request in shown]),
            Column(
                "slowest",
                [seconds(request.slowest_s) if request.slowest_s else ABSENT for request in shown],
                rank=1,
            ),
        ],
        caption="Errors are timed from the start of the outage.",
    )


def _request_downtime(request: RequestResult) -> str:
    if request.state == "failing":
        verb = "fail" if request.errors else "hang"
        return f"{share(request.failing_share)} still {verb}"
    if request.state == "hanging":
        return "still hangs"
    return ABSENT if request.downtime_at_most_s == 0 else application_sentences.downtime(request)


def _worst_outages(summary: DrillSummary) -> Table:
    shown, heading = summary.outages, "outage"
    if len(shown) > MAX_ROWS:
        by_harm = sorted(shown, key=lambda outage: (outage.lost or 0, outage.downtime_s))
        by_length = sorted(shown, key=lambda outage: outage.downtime_s)
        worst = [*by_harm[-MAX_ROWS // 2 :], *by_length[-MAX_ROWS // 2 :]]
        shown = [outage for outage in shown if outage in worst]
        heading = "worst outages"
    return Table(columns=_outage_columns(heading, shown, is_verified=summary.is_verified))


def _outage_columns(
    heading: str, outages: Sequence[OutageResult], *, is_verified: bool
) -> list[Column]:
    return [
        Column(heading, [str(outage.number) for outage in outages], is_key=True),
        words("started", [f"{outage.started_at:%H:%M:%S}" for outage in outages], rank=2),
        words("failover", [*map(_failover, outages)]),
        Column("k", [ABSENT if outage.k is None else str(outage.k) for outage in outages], rank=1),
        Column("downtime", [*map(_outage_downtime, outages)]),
        Column(
            "lost writes" if is_verified else "lost so far",
            ["unknown" if outage.lost is None else f"{outage.lost:,}" for outage in outages],
        ),
    ]


def _outage_downtime(outage: OutageResult) -> str:
    text = seconds(outage.downtime_s)
    return text if outage.is_over else f"> {text}"


def _all_outages(summary: DrillSummary) -> Table:
    outages, caption = summary.outages, ""
    optional = {
        heading: [outage.seconds_by_symptom.get(symptom, 0.0) for outage in outages]
        for symptom, heading in SYMPTOMS.items()
    } | {
        "span of loss": [outage.lost_span_s for outage in outages],
        "split brain": [outage.split_brain_s for outage in outages],
    }
    if summary.failovers > 1 and outages[-1].is_over:
        caption = (
            f"With 95% confidence, at most {share(greatest_share(0, summary.failovers))} of such "
            "failovers take longer than the longest one here."
        )
    return Table(
        heading="All outages",
        look="main",
        columns=[
            *_outage_columns("outage", outages, is_verified=summary.is_verified),
            Column("interrupted writes", [*map(_unknown, outages)], rank=1),
            *(
                Column(heading, [seconds(time_s) if time_s else ABSENT for time_s in times_s])
                for heading, times_s in optional.items()
                if any(times_s)
            ),
            words("primary", [_change(outage, summary.addresses) for outage in outages]),
        ],
        caption=caption,
    )


def _details(summary: DrillSummary) -> Iterator[Table]:
    rounds = summary.rounds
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
    )
    yield Table(
        heading="First errors",
        look="words",
        columns=[
            Column("attempts", [f"{attempts:,}" for attempts in summary.errors.values()]),
            words("error", [*map(literal, summary.errors)]),
        ],
    )


def _settings(manifest: DrillManifest) -> ClusterInfo:
    plan = manifest.plan
    return sections.facts(
        manifest,
        {
            "address": plan.url,
            "reader_address": plan.reader_url,
            "table": manifest.place,
            "server": manifest.engine_version,
            "durability": manifest.durability,
            "write_rate": f"{exact(plan.rate_per_s)} per second",
            "locustfile": plan.workload.path if plan.workload else None,
            "application": plan.workload.host if plan.workload else None,
            "users": plan.users or None,
            "spawn_rate": plan.spawn_rate,
            "trigger": shown_command(plan.trigger),
            "expected": plan.expect,
            "rounds": plan.times or None,
            "settling_time": format_duration(plan.settle_s) if plan.trigger else "",
            "timeout": format_duration(plan.timeout_s),
        },
    )


def files(run: DrillRun, summary: DrillSummary) -> dict[str, bytes]:
    is_violated = summary.verdict == "violated"
    # An undecided requirement has a test case of its own.
    verdict = summary.verdict if is_violated or summary.doubts else "valid"
    drill = junit.Case(
        "drill",
        "conclusive, and without unexpected data loss",
        time_s=summary.duration_s,
        fault=JUNIT_FAULTS.get(verdict),
        kind=verdict,
        details=conclude(summary)[1] if is_violated else series(summary.doubts),
        text=summary.sentence,
    )
    requirements = [
        junit.Case(
            "requirements",
            test.text,
            fault=JUNIT_FAULTS.get(test.result),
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
    truncated=lambda run: run.truncated,
    has_results=lambda run: any(True for _ in run.attempts()),
    conclude=conclude,
    why_incomparable="a drill, which can be compared only with another drill",
    why_unresumable="a drill. To finish its check, use `quorumeter drill --resume FOLDER`",
)
