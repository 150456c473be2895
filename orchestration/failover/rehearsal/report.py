"""The report of a rehearsal."""

from collections import defaultdict
from collections.abc import Iterator
from copy import replace
from functools import partial
from pathlib import Path
from typing import Final

from orchestration.config.limits import format_duration
from orchestration.config.rehearsal import CRASHES, MEANINGS
from orchestration.engines.interface.registry import find
from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.failover.drill import application_sentences, charts
from orchestration.failover.drill import report as drill_report
from orchestration.failover.drill import sentences as drill_sentences
from orchestration.failover.drill.analysis.kinds import is_read
from orchestration.failover.drill.summary import RequirementResult
from orchestration.failover.rehearsal import records, results, sentences, write_sentences
from orchestration.failover.rehearsal.records import APP_LOG, CheckedWrites, RehearsalRun
from orchestration.failover.rehearsal.summary import FaultResult, RehearsalSummary
from orchestration.installation import manual_folder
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
    Section,
    Table,
    Terms,
    words,
)
from orchestration.report.markup import code, literal, plain
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import to_json
from orchestration.text import ABSENT, count, exact, series

_METHOD: Final = (
    "Each fault had a new local cluster and a newly started application. The rehearsal chose how "
    "long the database was down, so these times do not predict the downtime of your own cluster. "
    "A diagnosis follows from the application's connections and responses, not from its settings."
)
_NOT_REHEARSED: Final = (
    "The application had one address, which led to the primary. Reads from replicas and a driver's "
    "own list of hosts were not rehearsed. To test them, use `quorumeter drill` on your cluster."
)


def document(run: RehearsalRun, summary: RehearsalSummary) -> Document:
    engine = find(summary.engine)
    faults = summary.faults
    version = next((fault.drill.version for fault in faults if fault.drill), engine.name)
    followers = count(summary.followers, engine.follower_noun)
    users = count(summary.users, "user")
    footnote = (
        f"Rehearsed on a local cluster of {version} with {followers}, k={summary.k} and {users}."
        f"\n{summary.run}"
    )
    caption = [f"Cluster: {version}, local, with {followers} and k={summary.k}.", f"Load: {users}."]
    columns = [
        words("fault", [fault.name for fault in faults], is_key=True),
        Column("database down", [*map(sentences.database_downtime, faults)]),
        words("application down", [*map(sentences.application_downtime, faults)]),
    ]
    if any(fault.writes for fault in faults):
        columns.append(words("application's writes", [*map(write_sentences.outcome, faults)]))
    return Document(
        name=summary.run,
        judgements=[_judgement(summary)],
        sentence=summary.sentence,
        table=Table(look="words", columns=columns),
        warnings=[*_warnings(run, summary), *sentences.explain_ranges(faults)],
        blocks=[*_blocks(run, summary, caption)],
        details=[
            Terms(heading="Faults", terms={fault.name: MEANINGS[fault.fault] for fault in faults}),
            Prose(heading="Method", paragraphs=[_METHOD, _NOT_REHEARSED]),
            _settings(run),
        ],
        footnote=footnote,
    )


def _judgement(summary: RehearsalSummary) -> Judgement:
    faults = summary.faults
    incomplete = [fault for fault in faults if fault.is_unpermitted("app_lost")]
    has_lost = any(fault.app_wholly_lost for fault in incomplete)
    if summary.verdict == "violated" and not has_lost:
        if drills := [fault.drill for fault in faults if fault.drill and fault.has_unexpected_loss]:
            worst = max(drills, key=lambda drill: drill.lost)
            return Judgement("Verdict", *drill_report.STATUSES[drill_report.violation(worst)])
        if incomplete:
            return Judgement("Verdict", "partly stored writes", "bad")
        has_duplicates = any(fault.is_unpermitted("app_duplicates") for fault in faults)
        problem = "duplicated writes" if has_duplicates else "writes without a quorum"
        return Judgement("Verdict", problem, "bad")
    is_broken = summary.verdict == "breached" and any(fault.has_failed for fault in faults)
    return Judgement("Verdict", *drill_report.STATUSES["broken" if is_broken else summary.verdict])


def _warnings(run: RehearsalRun, summary: RehearsalSummary) -> Iterator[Caution]:
    """A warning about the evidence appears once, with all faults to which it applies."""
    doubts = defaultdict[Caution, list[str]](list)
    for fault in summary.faults:
        yield from _findings(run, fault)
        yield from unmet_requirements(fault)
        for warning in _limits(fault, summary.k):
            doubts[warning].append(fault.name)
    for warning, names in doubts.items():
        yield warning._replace(mark=f"{', '.join(names)}:")
    kinds = [kind for fault in summary.faults if (app := fault.application) for kind in app.kinds]
    if kinds and all(is_read(kind.name) for kind in kinds):
        yield Caution(
            "The locustfile sent only GET or HEAD requests, so writes may not have been tested.",
            "Add a task that writes.",
        )
    elif kinds and not any(fault.writes for fault in summary.faults):
        yield Caution(
            "The application's writes were not checked, and retries were not tested.",
            write_sentences.HOW_TO_CHECK,
        )
    if places := " ".join(write_sentences.places(summary.faults)):
        yield Caution(places, "Rows without such a value were not checked.", mark="Checked:")
    if any(fault.diagnosis not in {None, "reads-stopped"} for fault in summary.faults):
        page = code(str(manual_folder() / "reference" / "pools.md"))
        yield Caution(f"{page} has tested settings for common drivers.", mark="Fixes:")


def _limits(fault: FaultResult, k: int) -> Iterator[Caution]:
    if fault.drill and not fault.has_failed:
        yield from drill_sentences.warnings(fault.drill, is_users_address=False)
    elif fault.drill:
        if fault.application:
            yield from application_sentences.unusual_redirects(fault.application)
        yield from drill_sentences.exception_warnings(fault.drill)
    yield from write_sentences.limits(fault, k)


def unmet_requirements(fault: FaultResult) -> Iterator[Caution]:
    for test in fault.requirements:
        if fault.drill and test.result != "passed":
            verdict = "was not met" if test.result == "breached" else "could not be decided"
            text = f"{code(test.text)} {verdict} ({_measured(test, fault)})."
            yield Caution(text, mark=f"{fault.name}:")


def _findings(run: RehearsalRun, fault: FaultResult) -> Iterator[Caution]:
    if fault.fault in run.manifest.unsupported:
        yield Caution(
            "This system cannot make a connection go silent.",
            "Run the rehearsal on Linux, or leave this fault out with `--faults`.",
            f"{fault.name}:",
        )
    yield from findings(fault, run.manifest.clusters[0].engine, Path())


def findings(fault: FaultResult, engine: str, run_folder: Path) -> Iterator[Caution]:
    """Yield what went wrong in a fault, and how to fix it. The memo repeats this."""
    mark = f"{fault.name}:"
    if fault.lost:
        yield Caution(f"The database lost {fault.lost:,} of the rehearsal's own writes.", mark=mark)
    for writes in fault.writes:
        yield from (finding._replace(mark=mark) for finding in write_sentences.findings(writes))
    if fault.canceled_commits:
        yield write_sentences.canceled_commits(fault)._replace(mark=mark)
    if fault.exempt_writes:
        yield Caution(
            f"The locustfile accepted {count(fault.exempt_writes, 'write')} with `catch_response` "
            "while the database could not commit.",
            mark=mark,
        )
    if fault.diagnosis and fault.connections:
        log = records.folder_of(run_folder, fault.fault) / APP_LOG
        yield sentences.diagnosis(fault, fault.connections, find(engine), log.as_posix())
    if fault.fault == "no-quorum" and fault.reads == "unknown":
        yield Caution(
            "Too few GET or HEAD requests were seen to tell whether reads stopped.",
            "The report has the downtime of every other request.",
            mark,
        )
    if fault.outcome == "inconclusive":
        remedy = ""
        if fault.unproven_writes and not fault.canceled_commits:
            remedy = "Let the rehearsal check them. If they store nothing, use `catch_response`."
        yield Caution(f"There is no result, because {series(fault.doubts)}.", remedy, mark)


def _measured(test: RequirementResult, fault: FaultResult) -> str:
    if fault.drill is None:
        return "not tested"
    return f"measured: {drill_sentences.measured_value(test, fault.drill)}"


def _blocks(run: RehearsalRun, summary: RehearsalSummary, caption: list[str]) -> Iterator[Block]:
    if run.manifest.message:
        first_line, _, other_lines = run.manifest.message.partition("\n")
        yield Section(heading="Problems", passages=[Passage(literal(first_line), other_lines)])
    if any(fault.writes for fault in summary.faults):
        yield _writes_table(summary)
    for fault in summary.faults:
        if fault.drill:
            title = f"Throughput during the fault {fault.name}"
            drill_run = results.drill_of(run, fault.fault)
            yield Chart(
                name=f"timeline-{fault.fault}",
                heading=fault.name,
                shows=title,
                draw=partial(
                    charts.draw_timeline,
                    drill_run,
                    fault.drill,
                    title,
                    sentences.finding(fault),
                    caption,
                ),
            )
        if fault.application:
            table = drill_report.request_table(fault.application.kinds)
            yield replace(table, heading=f"Requests during {fault.name}")


def _writes_table(summary: RehearsalSummary) -> Table:
    rows = [(fault, writes) for fault in summary.faults for writes in fault.writes]

    def column(heading: str, numbers: list[int | None]) -> Column:
        return Column(
            heading, ["not checked" if number is None else f"{number:,}" for number in numbers]
        )

    partly_stored = []
    if any(writes.partly_stored for _, writes in rows):
        numbers = [None if writes.obstacle else writes.partly_stored for _, writes in rows]
        partly_stored.append(column("partly stored", numbers))
    return Table(
        heading="The application's writes",
        caption="A write met the fault if it ran during the fault, or in the second before it. "
        "If few did, a loss can be missed. Retries are tested by dropping the response to a "
        "commit just before a crash.",
        columns=[
            words("fault", [fault.name for fault, _ in rows], is_key=True),
            words("request", [literal(writes.request) for _, writes in rows]),
            words(
                "found in", [literal(", ".join(writes.stored_in)) or ABSENT for _, writes in rows]
            ),
            column("acknowledged", [writes.acknowledged for _, writes in rows]),
            column("met the fault", [writes.met_fault for _, writes in rows]),
            column("lost", [writes.wholly_lost for _, writes in rows]),
            *partly_stored,
            column("stored twice", [fault.duplicates_of(writes) for fault, writes in rows]),
            words("retries", [_retries(fault, writes) for fault, writes in rows]),
        ],
    )


def _retries(fault: FaultResult, writes: CheckedWrites) -> str:
    if fault.fault not in CRASHES:
        return ABSENT
    return "not tested" if fault.duplicates_of(writes) is None else "tested"


def _settings(run: RehearsalRun) -> ClusterInfo:
    plan = run.manifest.plan
    return sections.facts(
        run.manifest,
        {
            "application_command": shown_command(plan.app),
            "application": plan.workload.host,
            "locustfile": plan.workload.path,
            "users": plan.users,
            "spawn_rate": plan.spawn_rate,
            "write_rate": f"{exact(plan.rate_per_s)} per second",
            "length_of_a_fault": format_duration(plan.fault_s),
            "settling_time": format_duration(plan.settle_s),
            "timeout": format_duration(plan.timeout_s),
        },
    )


def _cases(run: RehearsalRun, fault: FaultResult) -> Iterator[junit.Case]:
    problem: junit.Fault | None = None
    if fault.has_failed or fault.has_unexpected_loss:
        problem = "failure"
    elif fault.is_undecided:
        problem = "error"
    yield junit.Case(
        fault.fault,
        "recovers, and without unexpected data loss",
        time_s=fault.drill.duration_s if fault.drill else 0.0,
        fault=problem,
        kind="violated" if fault.has_unexpected_loss else fault.outcome,
        details=plain(sentences.application_downtime(fault)),
        text="\n".join(plain(str(finding)) for finding in _findings(run, fault)),
    )
    if fault.writes:
        yield _case_of_writes(fault, run.manifest.plan.k)
    for test in fault.requirements:
        yield junit.Case(
            fault.fault,
            test.text,
            fault=drill_report.JUNIT_FAULTS.get(test.result),
            kind=test.result,
            details=_measured(test, fault),
        )


def _case_of_writes(fault: FaultResult, k: int) -> junit.Case:
    problem: junit.Fault | None = None
    if fault.has_unexpected_writes:
        problem = "failure"
    elif None in (fault.app_lost, fault.app_duplicates):
        problem = "skipped"
    cautions = [caution for writes in fault.writes for caution in write_sentences.findings(writes)]
    cautions += write_sentences.limits(fault, k)
    return junit.Case(
        fault.fault,
        "stores each of the application's writes once",
        fault=problem,
        kind="violated" if fault.has_unexpected_writes else "unknown",
        details=plain(write_sentences.outcome(fault)),
        text="\n".join(plain(str(caution)) for caution in cautions),
    )


def files(run: RehearsalRun, summary: RehearsalSummary) -> dict[str, bytes]:
    suite = junit.Suite(
        name=summary.run,
        label=run.manifest.label,
        started_at=run.manifest.started_at,
        properties={"verdict": summary.verdict, "engine": summary.engine, "k": str(summary.k)},
        cases=[case for fault in summary.faults for case in _cases(run, fault)],
        sentence=summary.sentence,
        settings={},
        usual={},
    )
    return {"summary.json": to_json(summary), "junit.xml": junit.render(suite)}


def conclude(summary: RehearsalSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "valid":
        return ExitCode.OK, ""
    return OF_VERDICT.get(summary.verdict, ExitCode.BREACHED), summary.sentence


RUN_TYPE = RunType(
    read=records.read,
    summarise=results.summarise,
    document=document,
    files=files,
    truncated=lambda run: run.truncated,
    has_results=lambda run: bool(run.records),
    conclude=conclude,
    why_incomparable="a rehearsal, which can be compared only with another rehearsal",
    why_unresumable="a rehearsal. To run its remaining faults, use `quorumeter rehearse --faults`",
)
