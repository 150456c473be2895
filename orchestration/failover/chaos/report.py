"""The report of a chaos run: its page and its other files."""

import statistics
from collections.abc import Callable, Iterator, Sequence
from copy import replace
from typing import Any

from orchestration.analysis.wait import MS_PER_S
from orchestration.config.cluster import ClusterRequest
from orchestration.config.limits import format_quorums
from orchestration.engines.base.faults.injection import MEANINGS, SILENT_FOLLOWER
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.registry import DEFAULT_ENGINE
from orchestration.errors import OF_VERDICT, ExitCode, UsageError
from orchestration.failover.chaos import charts, results
from orchestration.failover.chaos.plan import ChaosPlan, ChaosRequest, make_plan
from orchestration.failover.chaos.results import (
    ChaosManifest,
    ChaosRun,
    ChaosSummary,
    QuorumOutcome,
    Round,
    fault_name,
    in_own_words,
    read,
    summarise,
)
from orchestration.failover.chaos.risk import loss_bound
from orchestration.report import junit, sections
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Document,
    Judgement,
    Prose,
    Result,
    Table,
    Terms,
    Tone,
    words,
)
from orchestration.report.junit import Fault
from orchestration.report.markup import literal
from orchestration.report.settings import ack_in_short, ack_meaning, machine_line
from orchestration.report.suggestion import Suggestion
from orchestration.runner.run_types import RunType
from orchestration.runs.folder import MOST_VIOLATED, to_json
from orchestration.text import ABSENT, count, exact, fixed, plural, series, share, span

TONES: dict[str, Tone] = {"valid": "good", "violated": "bad", "unknown": "doubtful"}
# Each completes "The new leader is ...".
RULES = {
    "quorum": "the node that has received the most writes, provided that enough nodes are "
    "reachable",
    "most-received": "the node that has received the most writes, even if other nodes have writes "
    "that it is missing",
    "most-applied": "the node that has applied the most writes",
    "first": "the first reachable node, no matter how far it lags",
    OWN_RULE: "chosen by the cluster itself",
}


def document(run: ChaosRun, summary: ChaosSummary) -> Document:
    plan, engine = run.manifest.plan, run.manifest.plan.engine
    main_chart, *other_charts = _charts(run, summary)
    return Document(
        name=summary.run,
        sentence=results.headline(summary.outcomes, plan),
        judgements=[_judgement(plan, summary)],
        results=[*_results(run, summary)],
        chart=main_chart,
        table=_main_table(plan, summary),
        warnings=Suggestion(summary.advice).after([*_warnings(run, summary)]),
        next_command=summary.next_command,
        blocks=[_loss_table(plan, summary), _downtime_table(plan, summary), _zone_table(summary)],
        details=[
            *other_charts,
            _risk_table(plan, summary),
            _checks_table(summary),
            _writes_table(plan, summary),
            *charts.violation_chart(run, _caption(plan)),
            _violations_table(run),
            *(charts.response_times(run, fault) for fault in charts.drawn_faults(run)),
            _method(run.manifest),
            Terms(
                heading="Fault types",
                terms={
                    fault_name(fault, engine): in_own_words(MEANINGS[fault], engine)
                    for fault in plan.faults
                },
            ),
            _faults_table(run),
            sections.facts(run.manifest, _settings_shown(run.manifest)),
        ],
        footnote=footnote(run, summary),
    )


def _charts(run: ChaosRun, summary: ChaosSummary) -> list[Chart]:
    """Return the main chart first. Without failovers, the answer is the pause of the writes."""
    plan = run.manifest.plan
    throughput = Chart(
        name="outage",
        shows="Acknowledged writes per second around each fault",
        draw=lambda: charts.draw_faults(run, summary.outcomes, _caption(plan)),
        is_empty=not charts.drawn_faults(run),
    )
    if not (plan.leader_faults and summary.outcomes):
        return [throughput]
    losses = Chart(
        name="data_loss",
        shows="The failovers with data loss and the lost writes at each k",
        draw=lambda: charts.draw_losses(plan, summary.outcomes, _caption(plan)),
    )
    return [losses, replace(throughput, heading="Write throughput around each fault")]


def _judgement(plan: ChaosPlan, summary: ChaosSummary) -> Judgement:
    text, tone = summary.verdict, TONES[summary.verdict]
    if summary.is_loss_expected:
        text, tone = "data loss (expected)", "good"
    elif summary.verdict != "violated" and _blocked_quorums(summary):
        text, tone = "writes did not resume", "bad"
    elif summary.verdict == "unknown":
        text = "inconclusive"
    is_partial = summary.status != "complete"
    if tone == "good" and (is_partial or results.exposure(summary.outcomes, plan)):
        tone = "doubtful"
    if is_partial:
        text += f", {summary.status}"
    return Judgement("Verdict", text, tone)


def _blocked_quorums(summary: ChaosSummary) -> str:
    return format_quorums(outcome.k for outcome in summary.outcomes if outcome.is_blocked)


def _describe_blocking(quorums: str) -> str:
    return f"At k={quorums}, writes did not resume until the failed nodes were restored."


def _results(run: ChaosRun, summary: ChaosSummary) -> Iterator[Result]:
    plan, engine = run.manifest.plan, run.manifest.plan.engine
    injected = {round_.fault for round_ in run.rounds}
    shown = [fault for fault in plan.faults if fault in injected] or plan.faults
    faults = series(dict.fromkeys(fault_name(fault, engine) for fault in shown))
    if plan.further:
        faults += f", each with a crash of {count(plan.further, engine.follower_noun)}"
    yield Result("Faults", faults)
    if uncounted := _describe_uncounted(run, summary):
        yield Result("Not counted", uncounted)


def _describe_uncounted(run: ChaosRun, summary: ChaosSummary) -> str:
    """Return why the table has fewer failovers than ``--kills``, or ""."""
    plan = run.manifest.plan
    clauses = []
    idle = [f"{outcome.idle:,} at k={outcome.k}" for outcome in summary.outcomes if outcome.idle]
    if idle:
        condition = results.counting_condition(is_aimed=plan.is_aimed)
        clauses.append(f"faults that did not occur {condition} ({series(idle)})")
    if plan.leader_faults and any(round_.fault == SILENT_FOLLOWER for round_ in run.rounds):
        clauses.append(f"an {fault_name(SILENT_FOLLOWER, plan.engine)}, which causes no failover")
    return "; ".join(clauses)


def _warnings(run: ChaosRun, summary: ChaosSummary) -> Iterator[Caution]:
    plan, pilot, outcomes = run.manifest.plan, run.manifest.pilot, summary.outcomes
    # Without a failover that lost data, `_reasons` has this.
    differing = {part.k for part in run.parts if part.replicas == "mismatch"}
    if ks := format_quorums(differing & {outcome.k for outcome in outcomes if outcome.losing}):
        yield Caution(f"At k={ks}, the replicas also differed at the end.")
    if exposure := results.exposure(outcomes, plan):
        yield Caution(exposure)
    if blocked := _blocked_quorums(summary):
        yield Caution(_describe_blocking(blocked), f"Add a {plan.engine.follower_noun} or lower k.")
    untested = format_quorums({*plan.quorums} - {outcome.k for outcome in outcomes})
    if untested:
        yield Caution(f"The run is incomplete, without k={untested}.")
    elif summary.status != "complete":
        yield Caution("The run is incomplete.")
    if pilot and not pilot.is_sustained:
        yield Caution("This machine was overloaded, so downtimes are too long.", "Use more cores.")
    if saved := [part.data for part in run.parts if part.data][-MOST_VIOLATED:]:
        yield Caution(f"The nodes' data was saved in {series(saved)} for inspection.")
    yield from map(Caution, _reasons(summary))  # last, because the next command follows them


def _reasons(summary: ChaosSummary) -> list[str]:
    """Return why verdicts are not valid, except for failovers with data loss and their effects."""
    quorums: dict[str, list[int]] = {}
    for outcome in summary.outcomes:
        is_explained = outcome.losing or (summary.truncated and outcome.verdict == "unknown")
        for clause in () if is_explained else outcome.why:
            quorums.setdefault(clause, []).append(outcome.k)
    return [f"At k={format_quorums(ks)}, {clause}." for clause, ks in quorums.items()]


# --------------------------------------------------------------------------------------------------
# Tables.


def _quorums(outcomes: Sequence[QuorumOutcome]) -> Column:
    return Column("k", [str(outcome.k) for outcome in outcomes], is_key=True)


def _main_table(plan: ChaosPlan, summary: ChaosSummary) -> Table:
    outcomes = summary.outcomes
    is_promoter = bool(plan.leader_faults) and plan.rule != OWN_RULE
    losses = [*map(results.failovers_with_loss, outcomes)]
    lost = [f"{outcome.lost:,} of {outcome.acknowledged:,}" for outcome in outcomes]
    forced = [f"{outcome.forced:,} of {outcome.faults:,}" for outcome in outcomes]
    columns = [_quorums(outcomes)]
    if plan.leader_faults:
        columns.append(Column("failovers with\ndata loss", losses))
    columns.append(Column("lost writes", lost, rank=1))
    downtime_heading = "write downtime"
    caption = "Downtime is the median for the worst type of fault."
    if is_promoter:
        columns.append(Column("forced\npromotions", forced, rank=2))
        downtime_heading += "\nafter detection"
        caption += " A forced promotion risks data loss, even if none was observed."
    columns.append(Column(downtime_heading, [*map(_worst_downtime, outcomes)]))
    return Table(columns=columns, caption=caption, look="main")


def _worst_downtime(outcome: QuorumOutcome) -> str:
    severities = {
        fault: (outage.blocked, outcome.is_split_brain(fault), outage.median_ms)
        for fault, outage in outcome.outages.items()
    }
    return outcome.outage_in_words(max(severities, key=lambda fault: severities[fault], default=""))


def _columns_by_fault(
    plan: ChaosPlan, summary: ChaosSummary, cell: Callable[[QuorumOutcome, str], str]
) -> list[Column]:
    outcomes = summary.outcomes
    columns = [
        Column(
            fault_name(fault, plan.engine),
            [cell(outcome, fault) if fault in outcome.by_fault else ABSENT for outcome in outcomes],
        )
        for fault in dict.fromkeys(fault for outcome in outcomes for fault in outcome.by_fault)
    ]
    return [_quorums(outcomes), *columns] if columns else []


def _loss_table(plan: ChaosPlan, summary: ChaosSummary) -> Table:
    return Table(
        heading="Failovers with data loss (RPO)", columns=_columns_by_fault(plan, summary, _losses)
    )


def _losses(outcome: QuorumOutcome, fault: str) -> str:
    counts = outcome.by_fault[fault]
    text = f"{counts.losing:,} of {counts.faults:,}"
    if not counts.faults:
        return "unknown"
    if outcome.unattributed and counts.losing < counts.faults:
        return f"at least {text}" if counts.losing else "unknown"
    return text


def _risk_table(plan: ChaosPlan, summary: ChaosSummary) -> Table:
    return Table(
        heading="Risk of data loss",
        columns=_columns_by_fault(plan, summary, _risk),
        caption="This is the 95% upper bound on the probability that such a fault loses data. "
        "After a few faults it is high even without a loss. To lower it, add faults with "
        "`--resume` and a larger `--kills`.",
    )


def _risk(outcome: QuorumOutcome, fault: str) -> str:
    bound = loss_bound({fault: outcome.by_fault[fault]}, outcome.unattributed)
    return f"at most {share(bound.most)}" if bound else "unknown"


def _zone_table(summary: ChaosSummary) -> Table:
    outcomes = [outcome for outcome in summary.outcomes if outcome.forecast is not None]
    return Table(
        heading="Lost writes per zone failure",
        columns=[
            _quorums(outcomes),
            Column("measured", [_writes(_lost_per_zone_failure(outcome)) for outcome in outcomes]),
            Column("predicted", [_writes(outcome.forecast) for outcome in outcomes]),
        ],
        caption="Both are means. The prediction uses the link delays and the write rate.",
    )


def _lost_per_zone_failure(outcome: QuorumOutcome) -> float | None:
    zone = outcome.outages.get("zone")
    return sum(outcome.lost_by_fault.get("zone", ())) / zone.faults if zone else None


def _writes(mean: float | None) -> str:
    """Return a mean number of writes; a small one must not read as none."""
    return "< 0.1" if mean and not round(mean, 1) else fixed(mean, 1)


def _downtime_table(plan: ChaosPlan, summary: ChaosSummary) -> Table:
    outcomes, engine = summary.outcomes, plan.engine
    faults = dict.fromkeys(fault for outcome in outcomes for fault in outcome.outages)
    downtimes = [
        Column(fault_name(fault, engine), [outcome.outage_in_words(fault) for outcome in outcomes])
        for fault in faults
    ]
    caption = (
        "This is the median time without an acknowledged write. In a split brain, the old "
        f"{engine.leader_noun} keeps acknowledging writes that are then lost. "
    )
    if plan.leader_faults:
        caption += engine.promotion_note
    return Table(
        heading="Write downtime (RTO)",
        columns=[_quorums(outcomes), *downtimes] if downtimes else [],
        caption=caption,
    )


def _checks_table(summary: ChaosSummary) -> Table:
    outcomes = summary.outcomes
    return Table(
        heading="Checks",
        columns=[
            _quorums(outcomes),
            words("verdict", [outcome.verdict for outcome in outcomes], tones=TONES),
            words("read consistency", [*map(_read_consistency, outcomes)]),
            Column("reads", [f"{outcome.reads:,}" for outcome in outcomes]),
            Column("stale reads", [fixed(outcome.stale, 0) for outcome in outcomes]),
            words("reasons", ["; ".join(outcome.why) for outcome in outcomes]),
        ],
        caption="Session consistency allows stale reads, but none older than what the same client "
        "wrote or read before.",
        look="main",
    )


def _writes_table(plan: ChaosPlan, summary: ChaosSummary) -> Table:
    outcomes = summary.outcomes
    columns = [
        _quorums(outcomes),
        Column("writes/s", [fixed(outcome.writes_per_s, 0) for outcome in outcomes]),
        Column("lost", [f"{outcome.lost:,}" for outcome in outcomes]),
        Column("lost per failover with data loss", [*map(_lost_per_failover, outcomes)]),
        Column("lost after promotion", [f"{outcome.lost_late:,}" for outcome in outcomes]),
    ]
    if plan.engine.is_idempotent:
        columns += [
            Column("in doubt, applied", [f"{outcome.survived:,}" for outcome in outcomes]),
            Column("in doubt, not applied", [f"{outcome.vanished:,}" for outcome in outcomes]),
        ]
    return Table(
        heading="Writes",
        columns=columns,
        caption="Lost writes are counted among the checked writes, which are two thirds of all. "
        "The memo of `advise` scales them to all writes, so at the same rate its figures are 1.5 "
        "times these. A write in doubt was never acknowledged, so it does not count as lost.",
    )


def _lost_per_failover(outcome: QuorumOutcome) -> str:
    if not (lost := outcome.lost_in_a_fault):
        return ABSENT
    return f"median {statistics.median(lost):,.0f}, max {max(lost):,}"


def _read_consistency(outcome: QuorumOutcome) -> str:
    if outcome.history == "unknown":
        return "not checked"
    model = "linearizable" if outcome.model == "linearizable" else "session-consistent"
    return model if outcome.history == "valid" else f"not {model}"


def _violations_table(run: ChaosRun) -> Table:
    parts = [part for part in run.parts if part.witness]
    return Table(
        heading="Consistency violations",
        columns=[
            Column("k", [str(part.k) for part in parts]),
            words("history", [literal(part.history) for part in parts]),
            words("first violation", [part.reason for part in parts]),
        ],
        look="words",
    )


def _faults_table(run: ChaosRun) -> Table:
    rounds, engine = run.rounds, run.manifest.plan.engine
    return Table(
        heading="All faults",
        columns=[
            Column("k", [str(fault.k) for fault in rounds]),
            words("fault", [fault_name(fault.fault, engine) for fault in rounds]),
            words("node", [literal(fault.node) for fault in rounds]),
            Column("writes in flight", [f"{fault.in_flight:,}" for fault in rounds]),
            Column(
                "writes checked",
                [ABSENT if fault.is_interrupted else f"{fault.checked:,}" for fault in rounds],
            ),
            Column("lost writes", [f"{len(fault.lost):,}" for fault in rounds]),
            Column("write downtime", [*map(_downtime, rounds)]),
            Column("time to promotion", [*map(_time_to_promotion, rounds)]),
            words(
                "counted",
                ["yes" if fault.could_lose_write or fault.lost else "no" for fault in rounds],
            ),
        ],
        caption="A fault counts if it lost data, or if it was completed and occurred "
        f"{results.counting_condition(is_aimed=run.manifest.plan.is_aimed)}. The main table also "
        "counts the writes that only the final check read.",
    )


def _downtime(fault: Round) -> str:
    if fault.is_interrupted:
        return "interrupted"
    return "until repaired" if fault.is_blocked else f"{fixed(fault.outage_ms / MS_PER_S, 2)} s"


def _time_to_promotion(fault: Round) -> str:
    if fault.is_interrupted or fault.fault == SILENT_FOLLOWER:
        return ABSENT
    return f"{fixed((fault.led_ns - fault.began_ns) / 1e9, 2)} s"


# --------------------------------------------------------------------------------------------------
# How the run was made.


def describe_cluster(plan: ChaosPlan) -> str:
    """Return "postgres with 2 standbys and simulated link delays of 0 to 5 ms"."""
    engine = plan.engine
    name = engine.display_name
    low, high = map(exact, plan.delay_ms)
    span = low if low == high else f"{low} to {high}"
    delays = f"simulated link delays of {span} ms" if max(plan.delay_ms) else "no link delays"
    return f"{name} with {count(plan.cluster.followers, engine.follower_noun)} and {delays}"


def promotion_rule(plan: ChaosPlan) -> str:
    """Return "the new primary is ..."."""
    return f"the new {plan.engine.leader_noun} is {RULES[plan.rule]}"


def _method(manifest: ChaosManifest) -> Prose:
    plan, engine = manifest.plan, manifest.plan.engine
    paragraphs = [f"The test ran {describe_cluster(plan)}. It does not cover power failures."]
    if plan.leader_faults:
        paragraphs.append(f"In each failover, {promotion_rule(plan)}.")
    paragraphs += [
        "Two thirds of the writes go to keys that are written once. Only those are checked.",
        f"Acknowledgment: {ack_meaning(plan.cluster.ack, plan.cluster.engine)}.",
    ]
    if engine.promise:
        paragraphs.append(f"Documented guarantee: {engine.promise}")
    if manifest.pilot and (pilot := manifest.pilot.describe()):
        paragraphs.append(pilot)
    return Prose(heading="Method", paragraphs=paragraphs)


def _settings_shown(manifest: ChaosManifest) -> dict[str, Any]:
    plan, engine = manifest.plan, manifest.plan.engine
    layout = plan.layout
    followers = plural(engine.follower_noun)
    zones = ""
    if any(layout.zones):
        zones = ", ".join(zone or "none" for zone in layout.zones)
    settings = {
        "engine": manifest.engine_version or plan.cluster.engine,
        "existing cluster": plan.cluster.attached.url if plan.cluster.attached else "",
        followers: str(plan.cluster.followers),
        f"zone of the {engine.leader_noun}": layout.leader_zone,
        f"zones of the {followers}": zones,
        "engine settings": ", ".join(plan.cluster.assignments),
        f"lagging {followers}": str(plan.lagging),
        "most nodes down at once": str(plan.most_taken + 1),  # with the leader
        "faults": ", ".join(plan.faults),
        "promotion rule": plan.rule,
        "fault timing": "just after an acknowledgment" if plan.is_aimed else "random",
        "link delays": span(map(exact, plan.delay_ms)) + " ms",
        "operations per second": exact(plan.rate_per_s),
        "seed": str(plan.seed),
    }
    return {name: text for name, text in settings.items() if text}


def _caption(plan: ChaosPlan) -> list[str]:
    load = f"up to {exact(plan.rate_per_s)} operations/s"
    return [
        f"Cluster: {describe_cluster(plan)}.",
        f"{ack_in_short(plan.cluster.ack)} Load: {load}.",
    ]


def footnote(run: ChaosRun, summary: ChaosSummary) -> str:
    plan = run.manifest.plan
    conditions = (
        f"Measured on {describe_cluster(plan)}, at up to {exact(plan.rate_per_s)} operations/s."
    )
    machine = machine_line(run.manifest.machine)
    return "\n".join([conditions, " · ".join(filter(None, [machine, summary.run]))])


# --------------------------------------------------------------------------------------------------
# The exit code, the files and the `RunType` of a chaos run.

_FAULTS: dict[str, Fault] = {"violated": "failure", "unknown": "error"}


def conclude(summary: ChaosSummary, **_: bool) -> tuple[ExitCode, str]:
    code = OF_VERDICT[summary.verdict]
    if code is not ExitCode.VIOLATED and (blocked := _blocked_quorums(summary)):
        return ExitCode.BREACHED, _describe_blocking(blocked)
    return code, "" if code is ExitCode.OK else " ".join([summary.sentence, *_reasons(summary)])


def files(run: ChaosRun, summary: ChaosSummary) -> dict[str, bytes]:
    suite = junit.Suite(
        name=summary.run,
        label=run.manifest.label,
        started_at=run.manifest.started_at,
        properties={
            "verdict": summary.verdict,
            "seed": str(summary.seed),
            "engine": summary.engine,
            "followers": str(summary.followers),
            "rule": summary.rule,
        },
        cases=[
            *(_case(k, run.manifest.plan, summary) for k in run.manifest.plan.quorums),
            *(_case_of_blocking(outcome.k) for outcome in summary.outcomes if outcome.is_blocked),
        ],
        sentence=summary.sentence,
        settings=_settings(run.manifest.plan),
        usual=_usual_settings(summary.engine),
    )
    return {"summary.json": to_json(summary), "junit.xml": junit.render(suite)}


def _case(k: int, plan: ChaosPlan, summary: ChaosSummary) -> junit.Case:
    name = f"k={k} keeps acknowledged writes"
    outcome = next((outcome for outcome in summary.outcomes if outcome.k == k), None)
    if outcome is None:
        fault: Fault = "skipped" if summary.status == "interrupted" else "error"
        why = "the run ended before this k was tested"
        return junit.Case("quorums", name, fault=fault, kind="unknown", details=why)
    return junit.Case(
        "quorums",
        name,
        fault=_FAULTS.get(outcome.verdict),
        kind=outcome.verdict,
        details="; ".join(outcome.why),
        text=results.losses_in_words(outcome, plan.engine),
    )


def _case_of_blocking(k: int) -> junit.Case:
    details = _describe_blocking(str(k))
    return junit.Case("quorums", f"k={k} resumes writes", 0.0, "failure", "blocked", details)


def _settings(plan: ChaosPlan) -> dict[str, Any]:
    """Return the settings that tell runs apart, so without seed, k and number of faults."""
    spec = plan.cluster
    values = replace(plan, seed=0, kills=0, quorums=()).as_dict()
    if spec.attached:
        return values | {"attached": spec.attached.url}
    return values | {"delay_model": spec.delay_model or plan.engine.delay_models[0]}


def _usual_settings(engine: str) -> dict[str, Any]:
    try:
        plan = make_plan(ChaosRequest(cluster=ClusterRequest(engine=engine)), fresh_seed=0)
    except UsageError:  # the engine is not installed
        return {"engine": DEFAULT_ENGINE.name}
    return _settings(plan) | {"engine": DEFAULT_ENGINE.name}


RUN_TYPE = RunType(
    read=read,
    summarise=summarise,
    document=document,
    files=files,
    truncated=lambda run: run.truncated,
    has_results=lambda run: bool(run.parts),
    conclude=conclude,
    to_finish="To add more faults to this run, use:\n  quorumeter chaos --resume {folder}",
    why_incomparable="a chaos run, which measures data loss and downtime rather than latency",
    why_unresumable="a chaos run. To continue it, use `quorumeter chaos --resume FOLDER`",
)
