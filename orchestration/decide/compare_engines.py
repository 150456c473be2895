"""Runs ``quorumeter compare-engines``: sweeps engines one by one, and compares the runs.

The added latency of a k is its paired difference from the smallest k of the same engine. Between
engines only total latency can be compared, and that includes the client library: a library that
needs 0.3 ms of CPU time per request adds that to each. docs/reference/run-files.md explains
``engines.json``.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import replace
from dataclasses import dataclass
from itertools import chain, combinations, pairwise
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestration.analysis.links import same_links
from orchestration.config.limits import format_duration, format_quorums, parse_quorums
from orchestration.config.links import followers_of
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import expected_duration_s
from orchestration.decide.conditions import can_reorder, implied_by_k, of_sweep
from orchestration.engines.base.programs import availability
from orchestration.engines.interface.engine import USUAL_FOLLOWERS
from orchestration.engines.interface.registry import all_engines, find, known
from orchestration.engines.interface.spec import NO_DELAY_MS
from orchestration.engines.interface.unknown import UNKNOWN_ACK
from orchestration.errors import ExitCode, UsageError
from orchestration.latency.measuring.benchmark import resolve
from orchestration.latency.measuring.pilot import forecast, planned_pilot
from orchestration.latency.records.run import Run, read_run
from orchestration.latency.results import blocks, wording
from orchestration.latency.results.chart_marks import HOLLOW, explain_marks
from orchestration.latency.results.configurations import Configuration, latency_effect, valid_among
from orchestration.latency.results.figure import Figure as Latency
from orchestration.latency.results.figure import text_of
from orchestration.latency.results.incidents import incidents, wait_doubts
from orchestration.latency.results.marks import LEGEND, cautions, origin_notes
from orchestration.latency.results.outcomes import BEST_FIRST, EXIT_CODES
from orchestration.latency.results.plan_warnings import foreseen
from orchestration.latency.results.waiting import doubt_about_wait
from orchestration.latency.results.wording import ack_meaning_in, hidden_quorum, load
from orchestration.latency.sweep.cautions import badge
from orchestration.latency.sweep.command import sweep_all
from orchestration.latency.sweep.costs import reported_configurations
from orchestration.latency.sweep.outcome import outcome_of
from orchestration.report import charts as report_charts
from orchestration.report.chart_frame import add_note, explain, frame
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Document,
    Judgement,
    Prose,
    Table,
    Terms,
    words,
)
from orchestration.report.markup import literal, plain
from orchestration.report.settings import machine_line
from orchestration.runner.index import INDEX
from orchestration.runner.outcome import worst
from orchestration.runner.output import OutputOptions, print_plan, report_page
from orchestration.runner.progress import announcement
from orchestration.runs.truncation import clause
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import ABSENT, count, fixed, latency_decimals, series

if TYPE_CHECKING:
    from matplotlib.figure import Figure


FOLDER = "engines"
# The conditions that may differ: what belongs to an engine or its cluster, and which trials are
# run. The page shows each acknowledgment level, because the engines have no level in common.
FREE = frozenset(
    {"engine", "engine_version", "ack", "cluster", "replica_names", "quorum_command"}
    | {"quorums", "trials"}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class EnginesOptions:
    """Which engines to sweep, and how.

    If ``engines`` is None, these are all that can start here. Options that an engine cannot take
    are adapted for it, and `adaptations` says how.
    """

    request: SweepRequest
    engines: tuple[str, ...] | None
    seed: int
    out: Path

    def sweeps(self) -> dict[str, SweepRequest]:
        """The sweep of each engine; refuses named engines that cannot start here."""
        requests = {}
        for name in all_engines() if self.engines is None else self.engines:
            engine = find(name)
            why = availability(engine).why_not
            if why and self.engines is not None:
                raise UsageError(f"Cannot start {name} on this machine. {why}")
            if not why:
                requests[engine.name] = self.sweep_of(engine.name)
        return _with_one_delay_model(requests)

    def sweep_of(self, name: str) -> SweepRequest:
        """The sweep adapted to the engine: by sizes if k cannot be chosen."""
        engine = find(name)
        cluster = self.request.cluster
        followers = followers_of(cluster.links, cluster.followers, USUAL_FOLLOWERS)
        cluster = replace(cluster, engine=engine.name, followers=followers)
        if engine.axis == "size":
            largest = min(followers + 1, engine.largest_size or followers + 1)
            possible = range((largest + 1) // 2)  # a cluster of 2k + 1 members waits for k
            wanted = parse_quorums(cluster.quorums or "all", cluster.quorums_name, followers)
            ks = [k for k in possible if k in wanted] or possible
            sizes = ",".join(str(2 * k + 1) for k in ks)
            cluster = replace(cluster, followers=None, quorums=None, sizes=sizes)
        elif cluster.quorums is None:
            cluster = replace(cluster, quorums=f"0-{engine.quorums(followers)[-1]}")
        # A link for each follower does not fit clusters of several sizes.
        if engine.delay_ms is None or (engine.axis == "size" and len(cluster.links or ()) > 1):
            cluster = replace(cluster, links=None, delay_model=None)
        else:
            cluster = replace(cluster, links=cluster.links or same_links(1, NO_DELAY_MS))
        return replace(self.request, cluster=cluster, out=self.out / FOLDER, seed=self.seed)

    def adaptations(self, sweeps: Mapping[str, SweepRequest]) -> Iterator[str]:
        """Yield a sentence for each option that a sweep does not follow."""
        asked = self.request.cluster
        followers = followers_of(asked.links, asked.followers, USUAL_FOLLOWERS)
        for name, sweep in sweeps.items():
            cluster = sweep.cluster
            if cluster.sizes:
                sizes = cluster.selected_sizes
                ks = tuple(size // 2 for size in sizes)
                unmet = []
                if asked.quorums and asked.quorums != "all":
                    wanted = parse_quorums(asked.quorums, asked.quorums_name, followers)
                    unmet += [f"--k {asked.quorums}"] if wanted != ks else []
                if followers != sizes[-1] - 1:
                    unmet.append(count(followers, "follower"))
                if unmet:
                    yield (
                        f"{name} always waits for a majority, so it is measured at "
                        f"k={format_quorums(ks)}, with a cluster size of "
                        f"{series(map(str, sizes))}, instead of with {series(unmet)}."
                    )
            if asked.links and not cluster.links:
                why = "a list of delays does not fit clusters of several sizes"
                if find(name).delay_ms is None:
                    why = "it does not support link delays"
                yield f"--delay is ignored for {name}, because {why}."
            if cluster.delay_model and cluster.delay_model != asked.delay_model:
                yield (
                    f"{name} uses the delay model {cluster.delay_model}, like the other engines, "
                    "so that no write overtakes another."
                )


def _with_one_delay_model(sweeps: Mapping[str, SweepRequest]) -> dict[str, SweepRequest]:
    """Keep writes in order on all engines if one must, because overtaking lowers latency."""
    delayed = [name for name, sweep in sweeps.items() if can_reorder(sweep.cluster.links or ())]
    adapted = dict(sweeps)
    if any(find(name).delay_models == ("fifo",) for name in delayed):
        for name in delayed:
            if "fifo" in find(name).delay_models[1:]:
                cluster = replace(sweeps[name].cluster, delay_model="fifo")
                adapted[name] = replace(sweeps[name], cluster=cluster)
    return adapted


def dry_run(options: EnginesOptions, *, is_json: bool) -> int:
    """Print what would be swept and for how long; start nothing."""
    sweeps = options.sweeps()
    scenarios = {name: resolve(request, fresh_seed=0) for name, request in sweeps.items()}
    sentences = chain(options.adaptations(sweeps), *map(foreseen, scenarios.values()))
    for sentence in dict.fromkeys(sentences):
        print_problem(sentence)
    times_s = {name: expected_duration_s(scenario) for name, scenario in scenarios.items()}
    total_s = sum(times_s.values())
    plan = {
        "engines": {name: round(time_s, 1) for name, time_s in times_s.items()},
        "scenarios": {name: scenario.as_dict() for name, scenario in scenarios.items()},
        "seed": options.seed,
        "expected_duration_s": round(total_s, 1),
    }
    parts = series(f"{format_duration(time_s)} for {name}" for name, time_s in times_s.items())
    text = f"The comparison will take about {format_duration(total_s)}: {parts}."
    levels = _levels({name: scenario.cluster.ack for name, scenario in scenarios.items()})
    text = f"{text} The acknowledgment level is {levels}."
    for scenario in [*scenarios.values()][:1]:  # all have the same load
        if pilot := planned_pilot(options.request, scenario):
            text = f"{text} {forecast(scenario, pilot)}"
    return print_plan(plan, text, is_json=is_json)


def _levels(acks: Mapping[str, str]) -> str:
    """Return the levels of engines: "memory on kv and valkey; fsync on postgres"."""
    names_by_ack: dict[str, list[str]] = {}
    for name, ack in acks.items():
        names_by_ack.setdefault(ack or UNKNOWN_ACK, []).append(name)
    return "; ".join(f"{ack} on {series(names)}" for ack, names in names_by_ack.items())


def run(options: EnginesOptions, *, is_quiet: bool, is_json: bool) -> int:
    """Sweep the engines, then compare the results, even if the run was interrupted."""
    sweeps = options.sweeps()
    # This also refuses options that a later engine cannot take, before any is measured.
    scenarios = [resolve(request, fresh_seed=0) for request in sweeps.values()]
    for sentence in options.adaptations(sweeps):
        print_problem(sentence)
    if not is_quiet:
        print_note(
            announcement(count(len(sweeps), "engine"), sum(map(expected_duration_s, scenarios)))
        )
    lines = [f"Engine {number} of {len(sweeps)}: {name}" for number, name in enumerate(sweeps, 1)]
    requests = dict(zip(lines, sweeps.values(), strict=True))
    with SignalGuard(watch_parent=True) as guard:
        folders, code = sweep_all(requests, guard, ends_at=("interrupted",), is_quiet=is_quiet)
        with guard.held():
            return worst([code, compare(folders, options.out, is_quiet=is_quiet, is_json=is_json)])


def compare(folders: Sequence[Path], out: Path, *, is_quiet: bool, is_json: bool) -> int:
    all_runs = [read_run(folder) for folder in folders]
    runs = [run for run in all_runs if run.rows]
    if not runs:
        print_problem("There is nothing to compare, because none of the runs completed a trial.")
        return ExitCode.UNKNOWN
    comparison = compare_engines(runs)
    comparison.warnings.extend(
        f"The run {literal(run.manifest.run)} ({literal(run.manifest.engine)}) is left out, "
        "because it has no trial that measured latency."
        for run in all_runs
        if not run.rows
    )
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    worst_outcome = max(
        map(outcome_of, all_runs), key=lambda each: BEST_FIRST.index(each.conclusion)
    )
    page = document(comparison, _footnote(runs, comparison))
    if worst_outcome.conclusion != "valid":
        page = replace(page, judgements=[badge(worst_outcome)])
    report_page(out / FOLDER, "engines.json", comparison, page, output)
    if worst_outcome.conclusion != "valid":
        manifest = worst_outcome.sweep.run.manifest
        print_problem(
            f"The sweep of {manifest.cluster.engine} has the outcome {page.judgements[0].text}. "
            f"See the report of {manifest.run}."
        )
        return EXIT_CODES[worst_outcome.conclusion]
    if not _has_valid_latency(comparison):
        print_problem("The comparison is inconclusive, because no run has a valid latency.")
        return ExitCode.UNKNOWN
    return ExitCode.OK


def _footnote(runs: Sequence[Run], comparison: EngineComparison) -> str:
    """The conditions of the first run, which stand for all unless they differ."""
    first = runs[0]
    load = f"{wording.load(first.rows[0])}, {wording.trials(first.rows)}"
    delays = wording.delays(first.rows[0])
    machine = machine_line(first.manifest.machine)
    opening = "The first run was measured" if comparison.differences else "Measured"
    return f"{opening} with {delays}. {load}.\n{machine}"


# --------------------------------------------------------------------------------------------------
# Runs of several engines compared, in numbers.

US_PER_MS = 1_000.0
SCHEMA = 1


class Measured(msgspec.Struct, frozen=True, kw_only=True):
    """One k of one engine.

    Attributes:
        version: the engine's version.
        meaning, waits_for: what an acknowledgment means, and which followers a write waits for.
        client_ms: the load generator's CPU time per request.
    """

    engine: str
    version: str
    followers: int
    meaning: str
    waits_for: str
    configuration: Configuration = msgspec.field(name="cell")
    client_ms: float | None

    @property
    def median(self) -> Latency | None:
        """The median latency, if it is valid."""
        return valid_among(self.configuration.shown_ms).get("p50")


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """Two neighbors in the list of engines, sorted by median latency.

    Attributes:
        is_resolved: whether the difference is statistically significant.
    """

    quicker: str
    slower: str
    is_resolved: bool


class EngineComparison(msgspec.Struct, frozen=True, kw_only=True):
    """All engines; written as ``engines.json``.

    Attributes:
        runs, loads: the runs that are compared, and their loads.
        measured: one per engine and k.
        orders: by k, pairs of engines from the fastest to the slowest.
        promises: by engine, the guarantee that its documentation gives.
        differences: the conditions that differ between the runs.
        warnings: sentences on settings that favor an engine, on replicas or conditions that differ,
            on failed requests and stalls, and on runs that are incomplete or left out.
    """

    schema: int = SCHEMA
    runs: list[str]
    loads: list[str]
    measured: list[Measured]
    orders: dict[int, list[Step]]
    promises: dict[str, str]
    differences: list[str] = []
    warnings: list[str] = []


def compare_engines(runs: Sequence[Run]) -> EngineComparison:
    measured: list[Measured] = []
    for run in runs:
        taken = {result.engine for result in measured}
        measured += [
            replace(result, engine=_unique_name(result.engine, taken)) for result in _measured(run)
        ]
    ks = sorted({result.configuration.k for result in measured})
    engines = {run.manifest.engine: known(run.manifest.cluster.engine) for run in runs}
    differences = _differences(runs)
    unequal = f"The runs are not comparable, because they differ in {'; '.join(differences)}."
    return EngineComparison(
        runs=[run.manifest.run for run in runs],
        loads=list(dict.fromkeys(load(row) for run in runs for row in run.rows)),
        measured=measured,
        orders={
            k: _rank([result for result in measured if result.configuration.k == k]) for k in ks
        },
        promises={
            name: engine.promise for name, engine in engines.items() if engine and engine.promise
        },
        differences=differences,
        warnings=[
            *_mismatches(runs),
            *([unequal] if differences else []),
            *_mixed_loads(runs),
            *(
                incident.cause
                for name, run in _by_name(runs).items()
                for incident in (
                    *incidents(run, reported_configurations(run), name),
                    *wait_doubts(doubt_about_wait(run.rows), name),
                )
            ),
            *(
                f"{literal(run.manifest.cluster.engine)}: {wording.missing(run, '')}"
                for run in runs
                if run.manifest.status != "complete" or run.manifest.skipped_quorums
            ),
            *(
                f"{literal(run.manifest.run)} is inconclusive: {literal(clause(run.truncated))}."
                for run in runs
                if run.truncated
            ),
            *sorted({text for run in runs for text in wording.server_warnings(run)}),
        ],
    )


def _mismatches(runs: Sequence[Run]) -> list[str]:
    """Return a warning if the replicas differed after any trial, even a discarded one."""
    names = sorted({run.manifest.cluster.engine for run in runs if run.has_mismatch})
    return [f"The replicas differ on {series(names)}."] if names else []


def _by_name(runs: Sequence[Run]) -> dict[str, Run]:
    by_name: dict[str, Run] = {}
    for run in runs:
        by_name[_unique_name(run.manifest.cluster.engine, by_name)] = run
    return by_name


def _differences(runs: Sequence[Run]) -> list[str]:
    """Return a phrase for each condition that differs, about the first two runs that show it."""
    by_name = _by_name(runs)
    conditions = {name: of_sweep(run) for name, run in by_name.items()}
    phrases: dict[str, str] = {}
    for one, other in combinations(by_name, 2):
        free = FREE | implied_by_k(by_name[one], by_name[other])
        for difference in conditions[one].differences(conditions[other], free):
            phrase = difference.describe(f"on {literal(one)}", f"on {literal(other)}")
            phrases.setdefault(difference.label, phrase)
    return [*phrases.values()]


def _mixed_loads(runs: Sequence[Run]) -> Iterator[str]:
    """A search has several loads, whose latencies would pass for those of one."""
    for run in runs:
        if len(loads := dict.fromkeys(map(load, run.rows))) > 1:
            yield f"The run {literal(run.manifest.run)} has several loads: {series(loads)}."


def _unique_name(engine: str, taken: Collection[str]) -> str:
    """Number the engine if an earlier run has its name: "valkey (2)"."""
    names = [engine, *(f"{engine} ({number})" for number in range(2, len(taken) + 3))]
    return next(name for name in names if name not in taken)


def _measured(run: Run) -> list[Measured]:
    manifest = run.manifest
    name = manifest.cluster.engine
    engine = known(name)
    configurations = reported_configurations(run)
    has_several = len({configuration.ack for configuration in configurations}) > 1
    measured = []
    for configuration in configurations:
        rows = [row for row in run.rows if configuration.has(row)]
        times = [row.machine.generator_cpu_us for row in rows]
        known_times = [time for time in times if time is not None]
        measured.append(
            Measured(
                engine=f"{name}, {configuration.ack}" if has_several else name,
                version=manifest.engine_version or str(manifest.versions.get("quorumeter", "")),
                followers=rows[0].followers,
                meaning=ack_meaning_in(manifest, configuration.ack),
                waits_for=engine.who_counts(configuration.k, rows[0].engine_settings)
                if engine and not hidden_quorum(manifest)
                else "not known",
                configuration=configuration,
                client_ms=sum(known_times) / len(known_times) / US_PER_MS if known_times else None,
            )
        )
    return measured


def _rank(measured: Sequence[Measured]) -> list[Step]:
    medians = {result.engine: result.median.value for result in measured if result.median}
    shown = [result for result in measured if result.median]
    shown.sort(key=lambda result: medians[result.engine])
    return [
        Step(quicker=result.engine, slower=other.engine, is_resolved=is_resolved(result, other))
        for result, other in pairwise(shown)
    ]


def is_resolved(quicker: Measured, slower: Measured) -> bool:
    """Whether one engine's p50 is known to be lower than another's.

    Their intervals must lie apart by more than the difference between their clients.
    """
    below, above = (result.median.ci95 if result.median else None for result in (quicker, slower))
    if not below or not above or quicker.client_ms is None or slower.client_ms is None:
        return False
    return above[0] - below[1] > abs(slower.client_ms - quicker.client_ms)


# --------------------------------------------------------------------------------------------------
# A comparison of engines in sentences.

WITHOUT_DIFFERENCE = {
    "none": "{step} has no measurable effect on median latency",
    "noisy": "what {step} adds is uncertain",
    "untested": "there are too few valid trials to tell what {step} adds",
}
NOT_SIGNIFICANT = "\N{ALMOST EQUAL TO}"


def sentence(comparison: EngineComparison) -> str:
    """Return what each engine adds from its smallest k to the next.

    Only engines that were measured at the same two k share a sentence.
    """
    added: dict[str, dict[str, Configuration]] = {}
    without: dict[str, list[str]] = {}
    for name, configuration in _first_steps(comparison.measured).items():
        cost = configuration.cost_ms
        is_valid = "p50" in valid_among(configuration.added_ms)
        effect = latency_effect(configuration, "p50") if is_valid else "untested"
        step = f"raising k from {cost.against} to {configuration.k}" if cost else "k"
        if effect in WITHOUT_DIFFERENCE:
            without.setdefault(WITHOUT_DIFFERENCE[effect].format(step=step), []).append(name)
        elif cost:
            if (cost.against, configuration.k) == (0, 1):
                step = "waiting for one replica (k=1)"
            added.setdefault(step, {})[name] = configuration
    labels = _labels(comparison.measured)
    sentences = [
        f"{step.capitalize()} increases median latency by {_amounts(configurations, labels)}."
        for step, configurations in added.items()
    ]
    sentences += [f"On {series(names)}, {clause}." for clause, names in without.items()]
    if _has_several_levels(comparison.measured):
        sentences.append("The acknowledgment levels differ.")
    if comparison.differences:
        sentences.append("The runs had different conditions.")
    return " ".join(sentences)


def _has_several_levels(measured: Sequence[Measured]) -> bool:
    return len({result.configuration.ack for result in measured}) > 1


def _labels(measured: Sequence[Measured]) -> dict[str, str]:
    """Return each engine's name, with its acknowledgment level unless all have the same."""
    labels = {}
    for result in measured:
        ack = result.configuration.ack or UNKNOWN_ACK
        needs_level = _has_several_levels(measured) and ack not in result.engine
        labels[result.engine] = f"{result.engine} ({ack})" if needs_level else result.engine
    return labels


def _amounts(configurations: Mapping[str, Configuration], labels: Mapping[str, str]) -> str:
    """Return the least and the most that an engine adds."""
    by_cost = sorted(configurations, key=lambda name: configurations[name].added_ms["p50"].value)
    ends = {name: configurations[name] for name in (by_cost[0], by_cost[-1])}
    texts = []
    for name, configuration in ends.items():
        cost = configuration.added_ms["p50"]
        texts.append(f"{cost.text(latency_decimals([cost.value]))} ms on {labels[name]}")
    amounts = series(texts)
    return f"between {amounts}" if len(ends) > 1 else amounts


def _first_steps(measured: Sequence[Measured]) -> dict[str, Configuration]:
    """Return each engine's second smallest k, or its only one."""
    by_engine: dict[str, list[Configuration]] = {}
    for result in measured:
        by_engine.setdefault(result.engine, []).append(result.configuration)
    return {name: configurations[:2][-1] for name, configurations in by_engine.items()}


def _decimals(measured: Sequence[Measured]) -> int:
    """Return the decimals of all latencies on the page."""
    return latency_decimals(result.median.value for result in measured if result.median)


def order_in_words(steps: Sequence[Step], measured: Sequence[Measured], decimals: int) -> str:
    """Return engines from fastest to slowest: "valkey 0.4 < kv 0.9 ≈ postgres 1.1"."""
    labels = _labels(measured)
    texts = {
        result.engine: f"{labels[result.engine]} {text_of(result.median, decimals)}"
        for result in measured
    }
    parts = [texts[steps[0].quicker]]
    for step in steps:
        parts += ["<" if step.is_resolved else NOT_SIGNIFICANT, texts[step.slower]]
    return " ".join(parts)


# --------------------------------------------------------------------------------------------------
# The page of a comparison of engines.

CHART = "engines"
CHART_TITLE = "Median latency by write quorum and engine"
KS_ON_PHONE = 4
SEE_SWEEP = "For a remedy, see the report of that engine's sweep."
CAPTION = f"{LEGEND} Each latency includes the CPU time of the engine's client library."
RANKING_CAPTION = (
    f"{NOT_SIGNIFICANT} means that noise or the client libraries could explain the difference."
)


def _judgement(comparison: EngineComparison, *, is_clean: bool) -> Judgement:
    if not _has_valid_latency(comparison):
        return blocks.badge("inconclusive", "no valid latency", "complete")
    return blocks.badge("valid", "" if is_clean else "with warnings", "complete")


def _has_valid_latency(comparison: EngineComparison) -> bool:
    return any(result.configuration.is_quotable for result in comparison.measured)


def document(comparison: EngineComparison, footnote: str = "") -> Document:
    measured = comparison.measured
    guarantees = {find(name).name: text for name, text in comparison.promises.items()}
    warnings = [*map(Caution, comparison.warnings)]
    # The usual remedies name options of `sweep` that this command lacks.
    warnings += [
        caution._replace(remedy=SEE_SWEEP if caution.remedy else "")
        for caution in cautions(pair for result in measured for pair in _shown_figures(result))
    ]
    at_largest_k = {result.engine: result for result in measured}.values()
    is_valid = not comparison.warnings and all(result.median for result in measured)
    added = (result.configuration.added_ms.get("p50") for result in measured)
    is_valid &= all(figure.is_valid for figure in added if figure)
    warnings += origin_notes(result.configuration.shown_ms.get("mean") for result in measured)
    return Document(
        judgements=[_judgement(comparison, is_clean=is_valid)],
        name="engines",
        index_url=f"../{INDEX}",
        sentence=sentence(comparison),
        chart=Chart(
            name=CHART,
            shows=CHART_TITLE,
            draw=lambda: draw_engines(comparison, footnote),
        ),
        table=Table(
            columns=_medians(measured),
            caption="A write waits for k replicas. The engine kv is the built-in store.",
            look="main",
        ),
        warnings=warnings,
        blocks=[
            Table(heading="All results", columns=_columns(comparison), caption=CAPTION),
            Table(
                heading="Engines ranked by latency",
                columns=_rankings(comparison),
                caption=RANKING_CAPTION,
                look="words",
            ),
            Table(
                heading="What an acknowledgment means",
                columns=[
                    words("engine", [result.engine for result in at_largest_k]),
                    words("version", [literal(result.version) for result in at_largest_k]),
                    words("meaning", [result.meaning for result in at_largest_k]),
                    words("the largest k waits for", [result.waits_for for result in at_largest_k]),
                ],
                look="words",
            ),
        ],
        details=[
            Prose(
                heading="Missing or unreliable results",
                paragraphs=[
                    f"{result.engine}, k={result.configuration.k}: {note}"
                    for result in measured
                    for note in result.configuration.notes
                ],
            ),
            Terms(heading="Documented guarantees", terms=guarantees),
            Terms(heading="Conditions", terms={"First run": literal(footnote.replace("\n", " "))}),
        ],
        footnote=footnote,
    )


def _shown_figures(result: Measured) -> Iterator[tuple[str, Latency | None]]:
    configuration = result.configuration
    yield result.engine, configuration.shown_ms.get("p50")
    yield result.engine, configuration.added_ms.get("p50")
    if result.median:  # the main table has only medians, which this doubt does not concern
        yield f"{result.engine} (p99)", configuration.shown_ms.get("p99")


def _medians(measured: Sequence[Measured]) -> list[Column]:
    """Return a row for each engine, with a column for each k."""
    names = [*_first_steps(measured)]
    decimals = _decimals(measured)
    texts = {
        (result.engine, result.configuration.k): text_of(
            result.configuration.shown_ms.get("p50"), decimals
        )
        for result in measured
    }
    columns = (
        Column(
            f"k={k}",
            [texts.get((name, k), ABSENT) for name in names],
            rank=int(index >= KS_ON_PHONE),
        )
        for index, k in enumerate(sorted({k for _, k in texts}))
    )
    return [words("median latency (ms)", [*_labels(measured).values()], is_key=True), *columns]


def _columns(comparison: EngineComparison) -> list[Column]:
    measured = comparison.measured
    decimals = _decimals(measured)
    configurations = [result.configuration for result in measured]
    added = [configuration.added_ms.get("p50") for configuration in configurations]
    labels = _labels(measured)
    columns = [
        words("engine", [labels[result.engine] for result in measured], is_key=True),
        Column("k", [f"{result.configuration.k} of {result.followers}" for result in measured]),
        Column("added p50", [text_of(value, decimals, sign=True, margin=True) for value in added]),
        *(
            Column(
                name, [text_of(c.shown_ms.get(name), decimals, margin=True) for c in configurations]
            )
            for name in ("p50", "p99")
        ),
        Column("client CPU", [fixed(result.client_ms, 2) for result in measured], rank=1),
    ]
    statuses: list[str] = [configuration.status for configuration in configurations]
    if any(status != "ok" for status in statuses):
        columns.append(words("status", statuses, rank=2))
    return columns


def _rankings(comparison: EngineComparison) -> list[Column]:
    measured = comparison.measured
    rankings = {
        k: order_in_words(
            steps,
            [result for result in measured if result.configuration.k == k],
            _decimals(measured),
        )
        for k, steps in comparison.orders.items()
        if steps
    }
    return [
        Column("k", [str(k) for k in rankings]),
        words("median latency in ms", [*rankings.values()]),
    ]


def draw_engines(comparison: EngineComparison, footnote: str) -> Figure:
    """Return a group of bars for each engine, with a bar for each k."""
    names = [*_first_steps(comparison.measured)]
    ks = [*comparison.orders]
    colours = {k: report_charts.quorum_colour(k, ks[-1]) for k in ks}
    height = 0.8 / len(ks)
    medians = [result.configuration.shown_ms.get("p50") for result in comparison.measured]
    finding = plain(sentence(comparison))
    with report_charts.style():
        figure = report_charts.new_figure()
        axes = figure.subplots()
        for result in comparison.measured:
            configuration = result.configuration
            axes.barh(
                names.index(result.engine)
                + height * (ks.index(configuration.k) - (len(ks) - 1) / 2),
                configuration.shown_ms["p50"].value if "p50" in configuration.shown_ms else 0.0,
                0.8 * height,
                color=colours[configuration.k],
                edgecolor=colours[configuration.k],
                fill=result.median is not None,
            )
        # A saturated engine must not flatten the valid bars.
        if valid_ms := [result.median.value for result in comparison.measured if result.median]:
            axes.set_xlim(0, min(axes.get_xlim()[1], 2 * max(valid_ms)))
        for k in ks:
            explain(axes, f"k={k}", marker="s", ms=8, ls="", color=colours[k])
        if any(result.median is None for result in comparison.measured):
            text = "hollow: a bound or unreliable, and may be cut off"
            explain(axes, text, marker="s", ms=8, **HOLLOW)
        if origin_notes(medians):
            add_note(axes, "A quick sweep's bars above k=0 are derived.")
        explain_marks(axes, [], finding)
        axes.set_yticks(range(len(names)), [*_labels(comparison.measured).values()])
        axes.set(xlabel="Median latency (ms)", ylim=(len(names) - 0.5, -0.5))
        axes.grid(visible=False, axis="y")
        axes.grid(axis="x")
        frame(figure, title=CHART_TITLE, finding=finding, caption=[footnote.partition("\n")[0]])
    return figure
