"""The page of `quorumeter advise`: the cost and benefit of each k, and which to use."""

from collections.abc import Iterator
from copy import replace

from orchestration.config.limits import format_quorums
from orchestration.decide.advise.choice.decision import decide, has_unfinished_outage
from orchestration.decide.advise.choice.in_force import given_up, least_quorum
from orchestration.decide.advise.choice.next_command import option_to_drill
from orchestration.decide.advise.choice.reasons import how_to_price_list
from orchestration.decide.advise.choice.requirements import about, users_rate
from orchestration.decide.advise.observations.cost import main_cost
from orchestration.decide.advise.observations.existing import ANY_DRILL
from orchestration.decide.advise.observations.facts import facts_of
from orchestration.decide.advise.observations.policy import (
    is_measured_differently,
    option_with_same_cost,
    policy_of,
    surplus_candidates,
)
from orchestration.decide.advise.summary import MET, Advice, ExistingCluster, Option
from orchestration.decide.advise.wording import before_after, drills, hidden, memo
from orchestration.decide.advise.wording.chart import draw_frontier
from orchestration.decide.advise.wording.headline import headline
from orchestration.decide.advise.wording.tables import cautions_of, label_of, tables
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.runbook import left_out_clause, runbook_of, safe_failover
from orchestration.latency.records.run import Run
from orchestration.latency.results import wording
from orchestration.report.document import (
    Caution,
    Chart,
    Document,
    Judgement,
    Passage,
    Prose,
    Section,
    Table,
    words,
)
from orchestration.report.markup import literal, plain
from orchestration.report.media import render_markdown
from orchestration.runs.engines import recorded_engine


def document(advice: Advice, sweep: Run | None = None) -> Document:
    decision = decide(advice)
    with_steps = _option_with_steps(advice)
    shown, folded = memo.sections(with_steps, advice) if with_steps else ([], [])
    evidence, *further = tables(advice)
    marks = cautions_of(main_cost(option, advice).added for option in advice.options)
    table: Table | None = evidence
    below = []
    # On the user's own cluster, the first screen is about one change, and not about every k.
    if advice.existing and (recommended := advice.recommended):
        legend = " ".join(filter(None, [evidence.caption, *map(str, marks)]))
        below = [replace(evidence, heading="Results at each k", caption=legend)]
        measured = option_with_same_cost(recommended, advice)
        figures = [main_cost(measured, advice).added] if measured and measured.latency else []
        table = None
        if before_after.is_shown(recommended, advice):
            table = before_after.table(recommended, advice)
            figures += before_after.latencies(recommended, advice)
        marks = cautions_of(figures)
    footnote = ""
    caption = [f"Cluster: {advice.engine}.", "No sweep measured the latency."]
    if sweep and sweep.rows:
        footnote, caption = wording.footnote(sweep), wording.caption(sweep)
    commands = "\n".join(advice.commands)
    sentence = headline(advice, decision)
    finding = f"{plain(sentence)} Result: {decision.status.badge}."
    return Document(
        name="advice",
        index_url="../index.html",
        judgements=[Judgement("Result", decision.status.badge, decision.status.tone)],
        sentence=sentence,
        results=[*memo.results(advice)],
        chart=Chart(
            name="frontier",
            shows="The added latency of each k, beside its failovers with data loss",
            draw=lambda: draw_frontier(advice, finding, caption),
            is_empty=all(option.hidden for option in advice.options),
        ),
        table=table,
        warnings=[*dict.fromkeys([*marks, *_warnings(advice)])],
        next_command=_drill_command(advice),
        blocks=[
            *(section for section in shown if section.passages),
            *below,
            *([drills.table(advice.existing, advice)] if advice.existing else []),
            Prose(
                heading="Other values of k",
                paragraphs=[] if advice.chosen is None else _reasons(advice),
            ),
            _runs(advice),
        ],
        details=[
            *(section for section in folded if section.passages),
            *further,
            Section(
                heading="How to repeat",
                passages=[Passage("These commands made the runs.", commands, "sh")],
            ),
            Prose(
                heading="Conditions of the sweep", paragraphs=[*map(literal, footnote.splitlines())]
            ),
        ],
    )


def memo_text(page: Document) -> str:
    """Return ``summary.md``. Unlike a run's, it has the details, which a reviewer must approve."""
    return render_markdown(replace(page, blocks=[*page.blocks, *page.details]), has_charts=False)


def _runs(advice: Advice) -> Table:
    links = [advice.links.get(run, "") for run in advice.runs]
    column = words("report", [*map(literal, advice.runs)], links=links)
    return Table(heading="Runs", columns=[column], look="words")


def _option_with_steps(advice: Advice) -> Option | None:
    """A suggested drill needs the steps to its k, even if that is not recommended yet."""
    return _undrilled_option(advice) or advice.described


def _warnings(advice: Advice) -> Iterator[Caution]:
    yield from map(Caution, advice.warnings)
    recommended = advice.recommended
    if recommended and (badge := advice.inconclusive_sweep):
        yield Caution(f"The sweep has the result: {badge}.", "Its report says why.")
    for option in advice.refuted_options:
        causes = runbook_of(policy_of(option, advice)).loss_causes
        losing = {observation.run for observation in option.drilled if observation.is_loss}
        remedy = drills.how_to_leave_out(losing, advice)
        yield Caution(causes or f"k={option.k} did not keep its guarantee.", remedy)
    if with_steps := _option_with_steps(advice):
        yield from _about_setting(with_steps, advice)
    if recommended and recommended.k and not recommended.is_tested_beyond_rehearsals:
        yield Caution(
            "A local rehearsal cannot predict your cluster's downtime or data loss at this k."
            if recommended.is_rehearsed
            else "Data loss and downtime were not tested with this setting.",
            "Apply it in staging, and cause a failover during a drill."
            if _drill_command(advice)
            else "",
        )
    yield from _missing_sweeps(advice)
    if advice.chosen is None:
        yield from map(Caution, _reasons(advice))
    if _may_have_outdated_drills(advice):
        yield Caution(
            "All drills with the same settings count, however old they are.",
            "To use only some runs, pass their folders.",
        )
    yield from _before_drill(advice)


def _may_have_outdated_drills(advice: Advice) -> bool:
    """Whether a drill from before a fix may be what keeps the memo from succeeding."""
    if advice.refuted_options or advice.existing is None:  # a loss has its own remedy
        return False
    if (option := advice.recommended) is None:
        return any(len(each.drills) > 1 for each in advice.options)
    has_failed = has_unfinished_outage(option, advice) or not facts_of(option, advice).is_recovered
    return has_failed and len(advice.existing.drills) > 1


def _before_drill(advice: Advice) -> Iterator[Caution]:
    option = _undrilled_option(advice)
    if option is None or option.hidden or option == advice.recommended:
        return
    if runbook_of(policy_of(option, advice)).configuration:
        yield Caution(
            f"This drill requires k={option.k}, so first follow Change in staging.",
            given_up(option, advice),
        )


def _about_setting(option: Option, advice: Advice) -> Iterator[Caution]:
    if option.hidden:
        yield from hidden.warnings(option.hidden, option, advice)
        return
    policy = policy_of(option, advice)
    yield from map(Caution, runbook_of(policy).cautions)
    can_exclude = policy.engine.takes_names
    if 0 < option.k <= len(policy.left_out) and not can_exclude and safe_failover(policy):
        yield Caution(
            f"{left_out_clause(policy)}, whose acknowledgments still count. A write may be only "
            "there, and is then lost in a failover to another server.",
            f"Avoiding that requires k={len(policy.left_out) + 1}.",
        )
    if option != advice.recommended:
        return
    if surplus_candidates(option, advice):
        yield Caution(f"{how_to_price_list(option).capitalize()}.")
    if is_measured_differently(option, advice):
        level = f"`--ack {policy.ack}`"
        if policy.is_existing and policy.ack not in policy.engine.attached_acks:
            level = f"the acknowledgment level `{policy.ack}`"
        yield Caution(f"The runs did not use {level}, so the cost can differ.")


def _missing_sweeps(advice: Advice) -> Iterator[Caution]:
    """Say how to get a cost on an existing cluster that reveals its k."""
    cluster, options = advice.existing, advice.options
    measured = [option.k for option in options if option.has_cost]
    if cluster is None or len(measured) > 1 or any(option.hidden for option in options):
        return
    if measured or any(reading.quorum is not None for reading in cluster.readings):
        cause = f"Only k={measured[0]} was measured." if measured else "No cost was measured."
        yield Caution(cause, _how_to_measure_cost(advice.engine, cluster, options))


def _how_to_measure_cost(name: str, cluster: ExistingCluster, options: list[Option]) -> str:
    """Name only commands that this cluster accepts."""
    engine = recorded_engine(name)
    is_swept = any(option.has_cost for option in options)
    if is_swept and not options[0].followers:
        return f"Another k requires a visible {engine.follower_noun}."
    if engine.axis == "size":
        return "Here k follows from the number of members, which only a local sweep can vary."
    sweep = "`quorumeter sweep --attach URL`"
    if service_named(cluster.manager):
        sweep = "" if is_swept else sweep
    elif engine.attached_acks:
        sweep += f" with `--ack {engine.attached_acks[0]}`"
    elif cluster.manager:
        sweep += " with `--set-quorum`"
    elif is_swept:
        sweep += " with several values of `--k`"
        if engine.quorum_is_of == "cluster":
            sweep += " and a user that may change k"
    commands = [*filter(None, [sweep, "`quorumeter estimate URL`" if engine.observer else ""])]
    return f"Run {', or '.join(commands)}." if commands else "The service lets no run change k."


def _undrilled_option(advice: Advice) -> Option | None:
    """Return the k of an existing cluster that the next drill should test."""
    option = option_to_drill(advice)
    can_help = advice.existing and not advice.refuted_options
    if option is None or option.k in advice.not_waiting:
        return None
    if not (can_help and recorded_engine(advice.engine).probe):
        return None
    is_drilled = bool(option.drills) if option.hidden else option.is_drilled
    return None if is_drilled else option


def _drill_command(advice: Advice) -> str | None:
    """Return the command that tests a k, if no run has."""
    if advice.existing and _undrilled_option(advice):
        return advice.existing.drill_command
    option = advice.recommended
    if option is None or not recorded_engine(advice.engine).probe:
        return None
    relies_on_guarantees = option.k and not option.is_tested_beyond_rehearsals
    return ANY_DRILL if relies_on_guarantees and option.answer == MET else None


def _reasons(advice: Advice) -> list[str]:
    """Return why each k does not qualify; those with the same reason share a line: "k=4-5"."""
    quorums: dict[str, list[int]] = {}
    lines = []
    for option in advice.options:
        if not advice.conditions.requirements and any(
            observation.is_loss for observation in option.drilled
        ):
            continue  # the lines on the drills say so, with the figures
        if option.k in advice.not_waiting and not advice.recommended:
            continue  # the headline says so
        least_k = least_quorum(advice.options, advice)
        if option.answer == MET and option.k < least_k:
            why = f"it is weaker than today's k={least_k}, which only `--require` permits"
            quorums.setdefault(why, []).append(option.k)
        unmet = (answer for answer in option.answers if answer != MET)
        for answer, why in zip(unmet, option.why, strict=False):
            if answer != option.answer:
                continue  # no further run can help a k that is ruled out
            if _is_answered(why, advice):
                continue
            if isinstance(option.quorum, int):
                quorums.setdefault(why, []).append(option.quorum)
            elif advice.conditions.requirements or advice.rate_needed:
                lines.append(f"{label_of(option)}: {why}.")
    return lines + [f"k={format_quorums(ks)}: {why}." for why, ks in quorums.items()]


def _is_answered(why: str, advice: Advice) -> bool:
    """Whether the answer on the application's load already gives this reason for the rate."""
    answers = advice.answers
    rate = users_rate(advice)
    if answers is None or rate is None or advice.chosen is not None:
        return False
    return why == about(rate, answers.load.why)
