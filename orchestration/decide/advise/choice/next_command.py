"""Clauses on which run would decide an open requirement; pure.

If a run has tried and failed, its own remedy is passed on, because repeating it would fail again.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, cast

from orchestration import shell
from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.stats import samples_for
from orchestration.config import rehearsal
from orchestration.config.limits import format_quorums
from orchestration.config.options import cluster_options, workload_options
from orchestration.decide.advise.choice.in_force import is_eligible
from orchestration.decide.advise.observations.cost import latencies_of
from orchestration.decide.advise.sources.joining import unusual_options
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import UNKNOWN, Advice, Option
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.failover.chaos.results import counting_condition
from orchestration.latency.records.run import Run
from orchestration.latency.results.configurations import HANDFUL, Configuration, configurations_of
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.incidents import failure_in_words, often_failing
from orchestration.latency.results.wording import (
    engine_of,
    piloted_options,
    rate_noun,
    request_noun,
)
from orchestration.latency.saturate import next_command as after_search
from orchestration.latency.saturate.results import summarise
from orchestration.latency.sweep import next_command as after_sweep
from orchestration.report.markup import code, literal
from orchestration.report.suggestion import Suggestion, repeat, repeatable

TRIAL_COUNTS: Final = (5, 20)
# The number of requests varies between trials.
SAMPLES_MARGIN: Final = 1.1
TOO_NEAR: Final = "that is too near the limit to decide on this machine"
TOO_NOISY: Final = "more trials are unlikely to help, so this machine cannot measure it"
LINK_OPTIONS: Final = ("--scenario", "--delay", "--delay-model")


def option_to_drill(advice: Advice) -> Option | None:
    """Return the recommended option, or else the smallest synchronous one that may qualify."""
    if advice.recommended:
        return advice.recommended
    eligible = [option for option in advice.options if is_eligible(option, advice)]
    return next((option for option in eligible if option.quorum and option.answer == UNKNOWN), None)


class NextRuns(NamedTuple):
    """The runs from which further commands are derived."""

    ack: str
    quorums: Sequence[int]
    subject: Subject
    request: str
    ruled_out: frozenset[int] = frozenset()

    @property
    def sweep(self) -> Run | None:
        return self.subject.sweep

    def for_failovers(self, k: int) -> str:
        tested = {
            outcome.k: (run, outcome) for run in self.subject.chaos for outcome in run.outcomes
        }
        if k in tested:
            run, outcome = tested[k]
            if outcome.has_too_few_faults:
                remedy = Suggestion(run.advice, run.next_command).as_clause()
                return (
                    f"too few faults occurred {counting_condition(is_aimed=run.is_aimed)}; {remedy}"
                )
        untested = sorted({k} | ({*self.quorums} - {*tested} - self.ruled_out))
        is_rehearsed = any(each.k == k for each in self.subject.rehearsals)
        why = "the rehearsal cannot show that" if is_rehearsed else "failovers were not tested"
        return f"{why}; {self._run('chaos', untested, self._same_faults())}"

    def for_rehearsal(self, k: int) -> str:
        subject, custom = self.subject, self.subject.application
        if subject.engine not in rehearsal.ENGINES:
            return "run `quorumeter drill URL -f FILE` at this k, with the application's locustfile"
        for run in subject.rehearsals:
            if run.k == k and (command := repeatable(run.command, "rehearse")):
                return f"run {code(shell.join(shell.with_options(command, {'--faults': None})))}"
        swept = repeatable(self.sweep.manifest.command, "sweep") if self.sweep else None
        if custom is None or swept is None:
            return (
                f"run `quorumeter rehearse --engine {subject.engine} --k {k} --app COMMAND -f FILE`"
            )
        options = {"--engine": subject.engine, **workload_options(custom)}
        if not custom.app:  # it ran elsewhere, but a rehearsal must start it on this machine
            options |= {"--app": "COMMAND", "--host": "LOCAL_URL"}
        elif shell.value_of(swept, "--scenario") and not shell.value_of(swept, "--app"):
            names = ("--scenario", "--locustfile", *options)
            options = {name: shell.value_of(swept, name) for name in names}
        options |= {"--k": k, "--out": shell.value_of(swept, "--out")}
        text = f"run {code(shell.join(['quorumeter', 'rehearse', *shell.to_words(options)]))}"
        return text if custom.app else f"{text}, where COMMAND starts the application at LOCAL_URL"

    def for_latency(
        self, latency: Configuration | None, statistic: str = "mean", figure: Figure | None = None
    ) -> str:
        run = self.sweep
        if run is None:
            return self._for_first_sweep()
        if latency is None:
            return f"not measured; {self.for_missing_k(run)}"
        if latency.status == "invalid" or self.request in often_failing(latency):
            why = literal(latency.reason) or failure_in_words(latency, request_noun(run.manifest))
            return f"not measured, because {why}"
        figure = figure or latencies_of(latency, self.request).get(statistic)
        result = latency.operations.get(self.request)
        mean = latency.shown_ms.get("mean")
        if figure or not (mean and mean.is_bounded):
            suggestion = after_sweep.suggest(
                run, configurations_of(run.rows, run.manifest.ack), needs_p99=statistic == "p99"
            )
            return f"the sweep has no clear result; {suggestion.as_clause()}"
        samples = result.ok if result else latency.headline_ok
        factor = SAMPLES_MARGIN * max(samples_for(statistic), HANDFUL) / max(samples, 1)
        longer = {"--duration": math.ceil(factor * latency.measured_s / latency.trials)}
        if latency.trials == 1:  # a requirement needs an interval too
            longer["--trials"] = TRIAL_COUNTS[0]
        return f"too few samples; {self._repeat_sweep('with longer trials', longer)}"

    def _for_first_sweep(self) -> str:
        if hidden := self.subject.hidden:
            return f"not measured; {self._on_hidden(hidden, 'sweep')}"
        if self.subject.estimate:  # it would outrank a local or a synthetic sweep
            manager = self.subject.estimate.revealed.manager
            command = "quorumeter sweep --attach URL"
            if manager and not service_named(manager):
                command += " --set-quorum CMD"
            return (
                f"not measured by the estimate; in staging, run {code(command)}, and pass its "
                "folder to `advise`"
            )
        return "not measured; run `quorumeter sweep`"

    def for_missing_k(self, sweep: Run) -> str:
        """The cost of one k can depend on others, so a local sweep is repeated with all of them.

        On an existing cluster, a k that its owner has not chosen could lose or block writes.
        """
        engine = engine_of(sweep.manifest)
        attached, manager = sweep.manifest.cluster.attached, sweep.manifest.revealed.manager
        if attached and manager and not attached.quorum_command and not service_named(manager):
            return "repeat the sweep with this k, which requires `--set-quorum`"
        if attached or engine.axis == "size":
            return self._repeat_sweep("with this k", self._select(self.quorums))
        quorums = engine.quorums(sweep.manifest.followers, [self.ack])
        return self._repeat_sweep("with every k", self._select(quorums))

    def for_narrower_interval(self, latency: Configuration, *, otherwise: str = TOO_NEAR) -> str:
        if larger_counts := [trials for trials in TRIAL_COUNTS if trials > latency.trials]:
            return self._repeat_sweep("with more trials", {"--trials": larger_counts[0]})
        return otherwise

    def for_sweep_at(self, rate_per_s: float) -> str:
        changes: dict[str, object] = {"--rate": rate_per_s}
        how = "at your rate"
        if self.sweep and self.sweep.rows[0].users:
            changes["--users"] = None
            if rate_noun(self.sweep.manifest) == "task":
                how += ", counted in tasks"
        return self._repeat_sweep(how, changes)

    def for_limit(self) -> str:
        return after_sweep.suggest_search(cast("Run", self.sweep)).as_clause()

    def for_rate(self, k: int, rate_per_s: float) -> str:
        """A search that starts at a rate tests exactly that rate, and so decides it."""
        start = {"--start": rate_per_s}
        quorums = sorted({*self.quorums, k})
        if (search := self.subject.search) is None:
            custom = self.sweep.manifest.custom if self.sweep else None
            workload = workload_options(custom) if custom else {}
            return self._run("saturate", quorums, {**workload, **start})
        run = search.run
        summary = summarise(search)
        result = next((result for result in summary.results if result.k == k), None)
        if result and (result.limited_by or result.found in {"at-least", "unknown"}):
            return after_search.suggest(run, [result]).as_clause()
        rates = search.goal.search
        if result and rate_per_s < math.ceil(rates.lowest_rate_per_s):
            return ""  # the search would not start there
        if result and rate_per_s == rates.first_rate_per_s:
            return TOO_NEAR
        command = repeatable(run.manifest.command, "saturate")
        changes = self._select(quorums) | start
        return repeat("Repeat the search from this rate", command, changes).as_clause()

    def _same_faults(self) -> dict[str, object]:
        """With milder faults than the other k had, a k would look safer than it is."""
        for run in self.subject.chaos:
            if not unusual_options(run):
                return {"--faults": shell.value_of(run.command, "--faults")}
        return {}

    def _repeat_sweep(self, how: str, changes: Mapping[str, object]) -> str:
        command = None
        if self.sweep and (words := repeatable(self.sweep.manifest.command, "sweep")):
            # A quick sweep has a single trial.
            words = [word for word in words if word != "--quick"]
            command = shell.with_options(words, piloted_options(self.sweep.manifest))
        return repeat(f"Repeat the sweep {how}", command, changes).as_clause()

    def _select(self, quorums: Sequence[int]) -> dict[str, object]:
        if self.sweep and engine_of(self.sweep.manifest).axis == "size":
            return {"--size": ",".join(str(2 * k + 1) for k in quorums)}
        return {"--k": format_quorums(quorums)}

    @staticmethod
    def _on_hidden(hidden: HiddenQuorum, command: str) -> str:
        if command == "chaos" or not hidden.can_sweep:
            return f"`{command}` cannot run on this cluster"
        return f"run {code(shell.join(['quorumeter', command, '--attach', 'URL']))}"

    def _run(self, name: str, quorums: Sequence[int], more: Mapping[str, object]) -> str:
        """Return a clause with another command on the cluster of the sweep, if that was local."""
        if hidden := self.subject.hidden:
            return self._on_hidden(hidden, name)
        if self.sweep is None or self.sweep.manifest.cluster.place != "local":
            return f"run `quorumeter {name}` with this k"
        manifest = self.sweep.manifest
        engine = engine_of(self.sweep.manifest)
        spec = max(
            manifest.clusters, key=lambda cluster: cluster.followers, default=manifest.cluster
        )
        options = cluster_options(spec, engine, [self.ack])
        # Chaos cannot partition links without a delay, so it needs its own default then.
        is_default = name == "chaos" and not spec.has_delays and not engine.delays_own_links
        for option in ("--out",) if is_default else (*LINK_OPTIONS, "--out"):
            options[option] = shell.value_of(manifest.command, option)
        # A chaos run has one size, which must be the largest of the sweep.
        if name != "chaos" or engine.axis == "k":
            options |= self._select(quorums)
        elif majority_quorum(spec.followers) not in quorums:
            return "advice can use a chaos run only for the largest size of a sweep"
        return f"run {code(shell.join(['quorumeter', name, *shell.to_words({**options, **more})]))}"
