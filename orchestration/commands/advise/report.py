"""The page of `quorumeter advise`: the cost and benefit of each k, and which to use."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from orchestration.commands.advise import drills, memo
from orchestration.commands.advise.chart import draw_frontier
from orchestration.commands.advise.cost import main_cost
from orchestration.commands.advise.decision import decide
from orchestration.commands.advise.existing import ANY_DRILL
from orchestration.commands.advise.next_command import option_to_drill
from orchestration.commands.advise.policy import policy_of
from orchestration.commands.advise.summary import MET
from orchestration.commands.advise.tables import cautions_of, tables
from orchestration.config.limits import format_quorums
from orchestration.engines.runbook import runbook_of
from orchestration.report.document import (
    Caution,
    Chart,
    Document,
    Judgement,
    Passage,
    Prose,
    Section,
)
from orchestration.report.markup import literal
from orchestration.report.media import render_markdown
from orchestration.runs.engines import recorded_engine
from orchestration.text import (
    series,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from orchestration.commands.advise.summary import Advice, Option


def document(advice: Advice, footnote: str) -> Document:
    status, headline, _ = decide(advice)
    chosen = advice.recommended_options
    memos = [memo.sections(option, advice) for option in chosen]
    evidence, *further = tables(advice)
    runs = f"This advice is based on the runs {series(map(literal, advice.runs))}."
    return Document(
        name="advice",
        index_url="../index.html",
        judgements=[Judgement("Result", status.badge, status.tone)],
        sentence=headline,
        results=[*memo.results(advice)],
        chart=Chart(
            name="frontier",
            shows="The added latency of each k, beside its failovers with data loss",
            draw=lambda: draw_frontier(advice, footnote),
            is_empty=not advice.options,
        ),
        table=evidence,
        warnings=[*dict.fromkeys(_warnings(advice))],
        next_command=_drill_command(advice),
        blocks=[
            *(section for shown, _ in memos for section in shown if section.passages),
            *(
                drills.table(
                    cluster, f"{engine}: Drills" if advice.has_several_engines else "Drills"
                )
                for engine, cluster in advice.existing.items()
            ),
            Prose(
                heading="Other values of k", paragraphs=_reasons(advice) if advice.chosen else []
            ),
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
    yield from cautions_of([main_cost(option, advice) for option in advice.options])
    yield from map(Caution, advice.warnings)
    for option in _refuted_options(advice):
        causes = runbook_of(policy_of(option, advice)).loss_causes
        yield Caution(causes or f"k={option.k} did not keep its guarantee.", drills.LEAVE_OUT)
    for option in advice.recommended_options:
        policy = policy_of(option, advice)
        yield from map(Caution, runbook_of(policy).cautions)
        if option.k and option.ack not in {"", policy.ack}:
            yield Caution(
                "The runs used a weaker `--ack` than recommended, so the cost can be higher."
            )
    if any(option.k and not option.is_tested for option in advice.recommended_options):
        yield Caution(
            "No failover was tested at this k, so the advice relies on its guarantees.",
            "Apply it in staging, and cause a failover during a drill."
            if _drill_command(advice)
            else "",
        )
    if advice.existing and {option.k for option in advice.options} == {0}:
        yield Caution("Only k=0 was measured.", "Sweep with `--set-quorum`, or use `estimate`.")
    if not advice.chosen:
        yield from map(Caution, _reasons(advice))


def _refuted_options(advice: Advice) -> list[Option]:
    """Return those at which a drill lost writes despite synchronous replication."""
    return [
        option
        for option in advice.options
        if any(seen.is_loss and seen.known_k for seen in option.drilled)
    ]


def _drill_command(advice: Advice) -> str | None:
    """Return the command that tests a k, if no run has."""
    refuted = {option.engine for option in _refuted_options(advice)}
    for engine, cluster in advice.existing.items():
        option = option_to_drill(advice, engine)
        can_help = engine not in refuted and recorded_engine(engine).probe
        if option and not option.is_drilled and can_help:
            return cluster.drill_command
    for option in advice.recommended_options:
        if option.answer == MET and not option.is_tested and recorded_engine(option.engine).probe:
            return ANY_DRILL
    return None


def _reasons(advice: Advice) -> list[str]:
    """Return why each k does not qualify; those with the same reason share a line: "k=4-5"."""
    quorums: dict[tuple[str, str], list[int]] = {}
    for option in advice.options:
        for why in option.why:
            engine = f"{option.engine} " if advice.has_several_engines else ""
            quorums.setdefault((engine, why), []).append(option.k)
    return [f"{engine}k={format_quorums(ks)}: {why}." for (engine, why), ks in quorums.items()]
