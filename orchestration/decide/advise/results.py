"""Joins the latency, data loss and throughput of each write quorum into the advice; pure."""

import statistics
from collections.abc import Iterator, Mapping, Sequence
from copy import replace

from orchestration import shell
from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.links import zones_of_nodes
from orchestration.config.limits import format_quorums
from orchestration.decide.advise.choice import in_force, limits
from orchestration.decide.advise.choice.next_command import TOO_NOISY, NextRuns, option_to_drill
from orchestration.decide.advise.choice.reasons import Reasons
from orchestration.decide.advise.choice.requirements import check_requirements, permits_loss
from orchestration.decide.advise.evidence import LOSS_EVENTS, Observation, evidence_of
from orchestration.decide.advise.observations import existing, observing, waiting
from orchestration.decide.advise.observations.cost import main_cost
from orchestration.decide.advise.observations.facts import coverage_of, has_only_stale_reads
from orchestration.decide.advise.observations.load import (
    is_users_own,
    latencies_at,
    load_of,
    requests_per_task,
)
from orchestration.decide.advise.observations.policy import (
    configured_engine,
    k_with_same_cost,
    policy_of,
)
from orchestration.decide.advise.sources import rehearsals
from orchestration.decide.advise.sources.history import first_quorum, quorum_in_force
from orchestration.decide.advise.sources.joining import (
    acks_of,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    join,
    unusual_options,
)
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.sources.stored import origin_of
from orchestration.decide.advise.summary import (
    MET,
    MISSED,
    Advice,
    Conditions,
    Estimated,
    Option,
    OwnWorkload,
    Sustained,
)
from orchestration.decide.advise.wording import application
from orchestration.decide.advise.wording.drills import conflicts
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.runbook import decisive_settings, runbook_of
from orchestration.engines.interface.unknown import acks_differ, known_ack
from orchestration.failover.chaos.results import ChaosSummary, QuorumOutcome
from orchestration.latency.records.run import Manifest, Run
from orchestration.latency.results.configurations import Configuration, valid_among
from orchestration.latency.results.incidents import application_warnings, failed_starts, incidents
from orchestration.latency.results.ranking import slowest_request
from orchestration.latency.results.wording import (
    piloted_options,
    request_noun,
    server_warnings,
    workload,
)
from orchestration.latency.saturate.report import at_final_rates
from orchestration.latency.saturate.results import (
    QuorumResult,
    describe_search_limit,
    rate_in_words,
    summarise,
)
from orchestration.latency.sweep.cautions import badge
from orchestration.latency.sweep.costs import as_reported, main_configuration
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.load.contract.passwords import shown_command
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.runs.manifest import RunHeader
from orchestration.text import exact


def advise(subject: Subject, conditions: Conditions, folders: Mapping[str, str] = {}) -> Advice:
    """Check each k of the subject against the requirements.

    Args:
        folders: the folder of each run, quoted for a shell, by the name of the run.

    Raises:
        UsageError: The runs differ in followers or acknowledgments.
    """
    is_loss_permitted = permits_loss(conditions.requirements)
    needs_protection = bool(conditions.requirements) and not is_loss_permitted
    conditions = replace(conditions, needs_protection=needs_protection)
    blocking = _advise(subject, conditions, folders, blocks=True)
    # Writes that continue without followers can be lost, so only a limit can make that the advice.
    # They are no cure for a loss that occurred although writes blocked.
    may_continue = is_loss_permitted and not blocking.refuted_options
    if blocking.chosen is None and may_continue and subject.drills:
        continuing = _advise(subject, conditions, folders, blocks=False)
        if continuing.chosen is not None:
            return continuing
    return blocking


def _advise(
    subject: Subject, conditions: Conditions, folders: Mapping[str, str], *, blocks: bool
) -> Advice:
    advice = Advice(engine=subject.engine, conditions=conditions, blocks=blocks, folders=folders)
    _Advisor(subject, advice).fill_in()
    return replace(
        advice,
        runs=[*dict.fromkeys(advice.runs)],
        commands=[*dict.fromkeys(advice.commands)],
        warnings=[*dict.fromkeys(advice.warnings)],
    )


class _Advisor:
    """Sorts the results of the subject by k, and fills in the advice."""

    def __init__(self, subject: Subject, advice: Advice) -> None:
        self._subject, self._advice = subject, advice
        self._cluster = existing.existing_cluster(subject)
        self._followers, self._ack, self._mismatches = _common_cluster(subject)
        if self._cluster and self._cluster.quorum_of_service and not subject.sweep:
            # An estimate has the read replicas too.
            self._followers = max(reading.followers or 0 for reading in self._cluster.readings)
        self._latencies = _latencies(subject, self._ack)
        swept = [*self._latencies.values()]
        main = main_configuration(swept, subject.sweep.manifest) if subject.sweep else None
        self._request = slowest_request(swept, main)
        self._per_task = requests_per_task(_benchmarks(subject), advice.conditions)
        self._waits = _estimated_waits(subject, self._ack)
        self._rates = _max_throughputs(subject, self._ack)
        self._breaches = [*limits.breaches(subject)]
        self._chaos = {
            outcome.k: (run.run, outcome) for run in subject.chaos for outcome in run.outcomes
        }

    def fill_in(self) -> None:
        subject, advice = self._subject, self._advice
        self._describe_existing_cluster()
        quorums = self._quorums()
        self._describe_conditions()
        self._group_drills(quorums)
        self._describe_runs()
        advice.options = [*map(self._option, quorums)]
        self._describe_waiting()
        next_runs = NextRuns(self._ack, quorums, subject, self._request)
        # The answers do not depend on the suggested runs, but those omit each k that is ruled out.
        checked = self._check_options(next_runs)
        ruled_out = frozenset(option.k for option, _ in checked if option.answer == MISSED)
        next_runs = next_runs._replace(ruled_out=ruled_out)
        checked = self._check_options(next_runs)
        advice.options = [option for option, _ in checked]
        advice.missing = {option.k: missing for option, missing in checked}
        self._choose()
        if advice.recommended:
            advice.warnings.extend(in_force.production_warnings(subject, advice.recommended.k))
        if self._cluster:
            url = self._cluster.url
            if option := option_to_drill(advice):
                url = runbook_of(policy_of(option, advice)).drill_url or url
            command = existing.drill_command(subject, url)
            advice.existing = replace(self._cluster, drill_command=command)
        advice.warnings.extend([*self._cost_remedies(next_runs), *self._untested_rate()])
        if (subject.application or subject.rehearsals) and not subject.hidden:
            k = application.quorum_in_question(advice)
            option = advice.option_at(k) or self._option(k)
            advice.answers = application.answers(option, advice, next_runs)

    def _check_options(self, next_runs: NextRuns) -> list[tuple[Option, str]]:
        advice, coverage = self._advice, coverage_of(self._subject)
        return [
            check_requirements(option, advice, coverage, Reasons(option, advice, next_runs))
            for option in advice.options
        ]

    def _choose(self) -> None:
        """Choose the smallest k that qualifies. Too few failovers never lead to a larger one."""
        advice = self._advice
        for option in advice.options:
            if not in_force.is_eligible(option, advice):
                continue
            if option.answer == MET:
                advice.chosen = option.k
                return
            if option.lacks_only_failovers:
                advice.provisional = option.k
                return

    def _group_drills(self, quorums: Sequence[int]) -> None:
        """Find the drills whose recorded settings are not those that the memo gives for their k."""
        advice, drills = self._advice, self._subject.drills
        engine = configured_engine(advice.engine, self._cluster)
        by_run = {drill.summary.run: existing.highest_quorum(drill) for drill in drills}
        for drill in drills:
            settings = decisive_settings(engine, drill.manifest.revealed)
            advice.drill_settings[drill.summary.run] = settings
            if settings and (k := by_run[drill.summary.run]):
                advice.tested_settings[k] = settings
        planned = {
            k: runbook_of(policy_of(self._option(k), advice)).settings
            for k in quorums
            if k and k in by_run.values()
        }
        for run, k in by_run.items():
            if k in planned and (others := conflicts(advice.drill_settings[run], planned[k])):
                advice.other_settings[run] = others

    def _describe_waiting(self) -> None:
        subject, advice = self._subject, self._advice
        for option in advice.options:
            if evidence := waiting.not_waiting(option, advice, subject):
                advice.not_waiting[option.k] = evidence
            elif option.k and waiting.is_observed(option, advice, subject):
                advice.seen_waiting.add(option.k)

    def _untested_rate(self) -> list[str]:
        """A synthetic load decides nothing about the user's rate, unless it is that of a search."""
        sweep, stated = self._subject.sweep, self._advice.conditions.writes_per_s
        if sweep is None or stated is None or self._rates or is_users_own(sweep):
            return []
        swept = [result.rate or result.achieved_rate or 0.0 for result in self._latencies.values()]
        if stated <= min(swept, default=stated):
            return []
        warning = (
            f"The cost was measured at {rate_in_words(min(swept))} requests/s, and may be higher "
            f"at your {exact(stated)} writes/s. To test that, run `quorumeter saturate`."
        )
        return [warning]

    def _cost_remedies(self, next_runs: NextRuns) -> list[str]:
        """Return which sweep would give a cost that is missing or noisy."""
        sweep = self._subject.sweep
        if sweep and not self._cluster and self._lacks_k_for_cost():
            swept = format_quorums(self._latencies)
            return [f"The sweep has only k={swept}; {next_runs.for_missing_k(sweep)}."]
        for option in self._advice.options:
            if option.latency and main_cost(option, self._advice).is_noisy:
                remedy = next_runs.for_narrower_interval(option.latency, otherwise=TOO_NOISY)
                return [f"The cost of k={option.k} is unclear; {remedy}."]
        return []

    def _lacks_k_for_cost(self) -> bool:
        """Whether the sweep left out a k that is needed to say what a quorum costs."""
        advice, engine = self._advice, recorded_engine(self._subject.engine)
        unswept = {*engine.quorums(self._followers, [self._ack])} - {*self._latencies}
        if engine.axis == "size" or not unswept:
            return False
        if (option := advice.recommended) and option.k:
            return len(self._latencies) == 1 or k_with_same_cost(option, advice) in unswept
        return self._quorums() == [0]

    def _describe_runs(self) -> None:
        subject, advice = self._subject, self._advice
        others: list[ChaosSummary | RunHeader] = [*subject.chaos_runs]
        advice.warnings.extend([*existing.drill_warnings(subject, advice), *subject.warnings])
        if estimate := subject.estimate:
            others.append(estimate)
            advice.warnings.extend(map(literal, [*estimate.notes, *estimate.estimate.warnings]))
        advice.warnings.extend([*_fault_warnings(subject.chaos), *self._mismatches])
        advice.warnings.extend(
            f"{literal(run.manifest.run)}: The replicas differed after a trial. Find out why "
            "before you rely on any k."
            for run in _benchmarks(subject)
            if run.has_mismatch
        )
        advice.warnings.extend([*map(str, self._breaches), *self._incidents()])
        others += [drill.manifest for drill in subject.drills]
        commands = [(run.manifest.run, _command_of(run)) for run in _benchmarks(subject)]
        commands += [(run.run, run.command) for run in others]
        commands += [(run.run, run.command) for run in subject.rehearsals]
        advice.runs.extend([*(name for name, _ in commands), *subject.setting_runs])
        if subject.rehearsals:
            advice.rehearsed = [*rehearsals.rehearsed_faults(subject.rehearsals)]
        advice.warnings.extend(rehearsals.warnings(subject.rehearsals))
        advice.unpassed_rehearsals = [*rehearsals.unpassed(subject.rehearsals)]
        advice.commands.extend(
            shell.join(map(shown_command, command)) for _, command in commands if command
        )
        advice.repeat_commands = _repeat_commands(subject, self._ack)
        if subject.skipped_losses:
            advice.skipped_losses = subject.skipped_losses

    def _incidents(self) -> list[str]:
        """Return the failed requests and the stalls of the sweep and of the search."""
        sweep, search = self._subject.sweep, self._subject.search
        found = {}
        if sweep:
            found[sweep.manifest.run] = [
                *incidents(sweep, [*self._latencies.values()]),
                *failed_starts(sweep),
                *application_warnings(sweep),
            ]
        if search:
            found[search.run.manifest.run] = [*at_final_rates(search, summarise(search))]
        return [f"{literal(run)}: {each.cause}" for run, all_ in found.items() for each in all_]

    def _describe_existing_cluster(self) -> None:
        subject, advice = self._subject, self._advice
        if self._cluster:
            advice.existing = self._cluster
            if self._rates and subject.search and not origin_of(subject.search).url:
                advice.warnings.append(
                    "The throughput was measured on a local cluster, not on yours."
                )
        today = quorum_in_force(subject.history, self._followers)
        if today is not None and not subject.hidden:
            advice.in_force = today
            advice.first_k = first_quorum(subject.history, self._followers)
        if subject.estimate and subject.estimate.follower_names:
            advice.follower_names = subject.estimate.follower_names

    def _describe_conditions(self) -> None:
        subject, advice = self._subject, self._advice
        for chaos in subject.chaos:
            advice.fault_settings = chaos.settings
            if chaos.zones:
                advice.zones = chaos.zones
        for run in _benchmarks(subject):
            advice.warnings.extend(server_warnings(run))
            if zones := zones_of_nodes(clusters_of_benchmark(run).specs[0].link_per_follower):
                advice.zones = zones
            if run.manifest.custom:
                advice.workload = OwnWorkload(
                    workload(run.manifest),
                    request_noun(run.manifest),
                    self._per_task,
                    is_built_in=run.manifest.custom.is_built_in,
                    is_sql=run.manifest.custom.kind in {"pgbench", "sql"},
                )
        if subject.sweep:
            self._describe_sweep(subject.sweep.manifest)

    def _describe_sweep(self, manifest: Manifest) -> None:
        advice = self._advice
        advice.settings = [*manifest.cluster.assignments]
        advice.request = self._request
        outcome, needs_cost = self._subject.outcome, not advice.conditions.requirements
        is_ignored = outcome and outcome.sweep.run.rows and not self._latencies  # for its level
        if outcome and not is_ignored and outcome.is_inconclusive(needs_cost=needs_cost):
            advice.inconclusive_sweep = badge(outcome).text
        if manifest.cluster.has_delays:
            advice.is_simulated = True
        delays = {link.delay_ms for link in manifest.cluster.link_per_follower}
        if not manifest.cluster.attached and len(delays) <= 1:
            advice.has_equal_links = True
        if manifest.follower_names:
            advice.follower_names = manifest.follower_names
        if manifest.left_out_names:
            advice.left_out_names = manifest.left_out_names

    def _quorums(self) -> list[int]:
        if self._subject.hidden:
            return sorted({0, *self._latencies})
        if self._cluster and (k := self._cluster.quorum_of_service):
            return sorted({k, *self._latencies, *({0} & self._waits.keys())})
        quorums = {*self._latencies, *self._waits, *self._rates, *self._chaos}
        if quorums and (today := self._advice.in_force):
            quorums.add(today)
        if self._cluster and self._followers:
            drilled = {
                observation.k
                for observation in self._cluster.observations
                if observation.k is not None
            }
            quorums |= {k for k in drilled if k <= self._followers}
            if quorums and coverage_of(self._subject).has_only_drills:
                needs_majority = recorded_engine(self._subject.engine).needs_majority
                quorums.add(majority_quorum(self._followers) if needs_majority else 1)
        return sorted(quorums)

    def _rehearsed(self) -> Iterator[Observation]:
        subject = self._subject
        # A rehearsal does not try to make the database lose writes. So it replaces neither a drill
        # of the user's cluster nor a k of a chaos run, and "no loss seen" must cover all writes.
        has_lost = any(
            result.app_wholly_lost for run in subject.rehearsals for result in run.faults
        )
        can_show_no_loss = not (self._cluster or subject.chaos or has_lost)
        for run in subject.rehearsals:
            yield from observing.of_rehearsal(run)
            yield from observing.of_own_rehearsal(run, can_show_no_loss=can_show_no_loss)

    def _option(self, k: int) -> Option:
        subject, conditions = self._subject, self._advice.conditions
        latency, wait = self._latencies.get(k), self._waits.get(k)
        chaos_run, outcome = self._chaos.get(k, ("", None))
        hidden = None if k else subject.hidden
        observations = [] if hidden else [*observing.of_guarantees(max(self._followers, k), k)]
        if subject.sweep and latency:
            observations += observing.of_sweep(subject.sweep.manifest.run, latency, self._request)
        sustained = None
        if subject.search and (result := self._rates.get(k)):
            observations += observing.of_search(subject.search.run.manifest.run, result)
            sustained = _sustained(subject.search.goal.objective, result)
        if outcome:
            observations += observing.of_chaos(
                chaos_run, outcome, conditions.failures_per_year, is_stand_in=bool(self._cluster)
            )
        others = self._advice.other_settings if k else {}
        drills = [
            each for each in existing.outcomes_at(k, subject.drills) if each.run not in others
        ]
        if self._cluster and hidden:  # every drill had the replication that this option stands for
            drills = self._cluster.drills
            observations += [replace(each, is_k_known=True) for each in self._cluster.observations]
        elif self._cluster:
            at_k = [each for each in self._cluster.observations if each.k == k]
            observations += [each for each in at_k if each.run not in others]
        if self._cluster:
            # Another address may have had other timeouts, or no proxy.
            observations += [
                delay for delay in self._cluster.delays if delay.subject == self._cluster.url
            ]
        if not hidden:
            observations += [each for each in self._rehearsed() if each.k == k]
        load, loaded_ms, search, tested = None, {}, None, []
        if subject.sweep and latency:
            rate = conditions.writes_per_s or 0.0
            is_own = is_users_own(subject.sweep)
            load = load_of(subject.sweep, latency, self._per_task, conditions) if is_own else None
            if load and sustained and subject.search and rate > load.rate:
                search = subject.search
                loaded_ms = latencies_at(rate, search, k, self._request)
            tested = [
                *limits.tested_figures(conditions, subject.sweep, latency, self._request, search)
            ]
        added_ms = wait.wait_ms["p50"] if wait else _added_ms(latency)
        events = evidence_of(observations, LOSS_EVENTS)
        breaches = [each for each in self._breaches if each.run not in others]
        return Option(
            engine=subject.engine,
            k=k,
            followers=max(self._followers, k),
            candidates=_candidates(subject, k, wait),
            latency=latency,
            added_ms=None if hidden else added_ms,
            outcome=outcome,
            loss_events=events.interval if events else None,
            writes_lost=_writes_lost(outcome, conditions.writes_per_s),
            is_scaled=conditions.writes_per_s is not None,
            sustained=sustained,
            folder=self._advice.folders.get(chaos_run, "FOLDER") if outcome else "",
            estimated=wait,
            drills=drills,
            observations=observations,
            load=load,
            loaded_ms=loaded_ms,
            hidden=hidden,
            tested=tested,
            breached=sorted({each.text for each in breaches if hidden or k in each.quorums}),
        )


def _benchmarks(subject: Subject) -> list[Run]:
    runs = [subject.sweep, subject.search.run if subject.search else None]
    return [run for run in runs if run]


def _common_cluster(subject: Subject) -> tuple[int, str, list[str]]:
    """Return the number of followers, the acknowledgment level, and how the runs differ."""
    clusters = [*map(clusters_of_chaos, subject.chaos)]
    if subject.cost:
        clusters.append(clusters_of_cost(subject.cost))
    if subject.search:
        clusters.append(clusters_of_benchmark(subject.search.run))
    if not clusters:
        # A drill can begin while a follower is still down after the previous one.
        follower_counts = (drill.manifest.revealed.followers or 0 for drill in subject.drills)
        return max(follower_counts, default=0), "", []
    spec, warnings = join(clusters)
    return spec.followers, spec.ack, warnings


def _fits(ack: str, common: str) -> bool:
    return not acks_differ(known_ack(ack), known_ack(common))


def _latencies(subject: Subject, ack: str) -> dict[int, Configuration]:
    if subject.outcome is None:
        return {}
    configurations = as_reported(subject.outcome.sweep.run, subject.outcome.sweep.measured)
    return {result.k: result for result in configurations if _fits(result.ack, ack)}


def _added_ms(latency: Configuration | None) -> float | None:
    """Return what k adds to the median of the smallest k. Only k=0 is known to add nothing."""
    if latency is None:
        return None
    if latency.k == 0:
        return 0.0 if "p50" in valid_among(latency.shown_ms) else None
    added = valid_among(latency.added_ms).get("p50")
    return added.value if added else None


def _estimated_waits(subject: Subject, ack: str) -> dict[int, Estimated]:
    if subject.estimate is None or subject.hidden or subject.estimate.estimate.ack != ack:
        return {}
    quorums = subject.estimate.estimate.quorums
    commits_per_s = subject.estimate.estimate.commits_per_s
    waits = {
        wait.k: Estimated(ack, wait.wait_ms, wait.hangs, wait.consequences, commits_per_s)
        for wait in quorums
        if wait.k <= subject.estimate.clusters[0].followers
    }
    return waits | {0: Estimated(ack, dict.fromkeys(quorums[0].wait_ms, 0.0))}


def _candidates(subject: Subject, k: int, wait: Estimated | None) -> int | None:
    for row in subject.sweep.rows if subject.sweep else ():
        if row.k == k and (setting := row.quorum_setting):
            return k if setting.is_by_priority else len(setting.followers)
    return len(wait.consequences.among) if wait and wait.consequences.among else None


def _max_throughputs(subject: Subject, ack: str) -> dict[int, QuorumResult]:
    if subject.search is None or not any(_fits(own, ack) for own in acks_of(subject.search.run)):
        return {}
    return {result.k: result for result in summarise(subject.search).results}


def _sustained(objective: str, result: QuorumResult) -> Sustained:
    return Sustained(
        objective=objective,
        found=result.found,
        rate=result.rate,
        next_rate=result.next_rate,
        why=result.reason or describe_search_limit(result),
        limited_by=result.limited_by,
        is_breached=result.breach is not None,
    )


def _repeat_commands(subject: Subject, measured: str) -> dict[str, list[str]]:
    """Return the commands that repeat the runs with each other acknowledgment level."""
    engine = recorded_engine(subject.engine)
    commands = [run.command for run in subject.chaos]
    if subject.sweep:
        commands.insert(0, _command_of(subject.sweep))
    return {
        ack: [*dict.fromkeys(_with_ack(command, ack, engine) for command in commands if command)]
        for ack in engine.acks
        if ack != measured
    }


def _with_ack(command: Sequence[str], ack: str, engine: Engine) -> str:
    command = [*map(shown_command, command)]
    if shell.value_of(command, "--attach") and ack not in engine.attached_acks:
        return shell.join(command)  # the deployment's own settings decide
    changes: dict[str, object] = {"--ack": ack}
    if ack == "majority":  # which is only one k
        changes["--k"] = None
    remaining = [word for word in command if word != "--durable"]
    return shell.join(shell.with_options(remaining, changes))


def _command_of(run: Run) -> list[str]:
    """Return the command of a run; for a sweep, with the load that its pilot chose."""
    command = run.manifest.command
    if command[1:2] != ["sweep"]:
        return command
    given_options = {word.partition("=")[0] for word in command}
    options = piloted_options(run.manifest).items()
    return [
        *command,
        *(word for option in options if option[0] not in given_options for word in option),
    ]


def _fault_warnings(runs: Sequence[ChaosSummary]) -> list[str]:
    warnings = [
        f"{literal(summary.run)} used unusual faults ({unusual}), so its data "
        "loss may not be typical."
        for summary in runs
        if (unusual := unusual_options(summary))
    ]
    warnings += [
        f"k={outcome.k} lost none of the checked writes, but {outcome.why[0]}."
        for summary in runs
        for outcome in summary.outcomes
        if has_only_stale_reads(outcome)
    ]
    return warnings


def _writes_lost(
    outcome: QuorumOutcome | None, writes_per_s: float | None
) -> tuple[float, float] | None:
    """Return the median and the largest loss of a failover, at the user's rate if it is known.

    Chaos verifies only `WATCHED_SHARE` of its writes, so its counts are scaled up. Each task,
    request or transaction of the user's rate counts as one write.
    """
    if outcome is None or not outcome.lost_in_a_fault:
        return None
    scale = 1 / WATCHED_SHARE
    if writes_per_s and outcome.writes_per_s:
        scale *= writes_per_s / outcome.writes_per_s
    return statistics.median(outcome.lost_in_a_fault) * scale, max(outcome.lost_in_a_fault) * scale
