"""The headline of a sweep: how much latency one write quorum adds."""

from collections.abc import Sequence
from statistics import median_low

import msgspec

from orchestration.analysis.stats import effect_of
from orchestration.config.limits import format_quorums
from orchestration.engines.interface.unknown import HiddenQuorum, SeenQuorum
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import Manifest, Run, TrialRow
from orchestration.latency.results import wording
from orchestration.latency.results.configurations import (
    Configuration,
    Operation,
    ThroughputChange,
    latency_effect,
    throughput_change,
)
from orchestration.latency.results.figure import text_of
from orchestration.latency.results.incidents import failure_in_words, often_failing
from orchestration.latency.results.ranking import slowest_request
from orchestration.latency.sweep.costs import leading_statistic, same_except_k
from orchestration.latency.sweep.derived import is_derived
from orchestration.latency.sweep.outcome import Outcome, Status, Sweep
from orchestration.report.markup import code
from orchestration.text import (
    count,
    decimals_for,
    exact,
    fixed,
    latency_decimals,
    ms,
    plural,
    series,
    shortened,
)

# One trial had a pause if its slowest request took this many times as long as that of most trials.
PAUSE_RATIO = 3.0
BEHIND = (Status.OVERLOAD, Status.BACKLOG, Status.FULL_MACHINE)


def page_decimals(configurations: Sequence[Configuration]) -> int:
    """Return the decimals of all latencies in a report."""
    return latency_decimals(
        mean.value
        for configuration in configurations
        if (mean := configuration.shown_ms.get("mean"))
    )


def headline(outcome: Outcome) -> list[str]:
    """Return the sentences without their final periods, starting with the title."""
    sentences = _sentences(outcome)
    sweep = outcome.sweep
    if outcome.status is not Status.REQUESTS_FAILED:  # otherwise that is the title
        sentences.append(_many_failures(sweep))
    has_failed = sweep.run.manifest.status == "failed" and sweep.main is not None
    if has_failed and outcome.status is not Status.REPLICAS_DIFFER:
        return ["An error stopped the run, so its results are incomplete", *sentences]
    return sentences


def _sentences(outcome: Outcome) -> list[str]:
    sweep = outcome.sweep
    title, second = _result(outcome)
    if outcome.status is Status.REPLICAS_DIFFER:
        return ["The replicas have different data, so this run gives no guarantee", title]
    if outcome.status is Status.FOLLOWER_MISSING:
        follower = wording.engine_of(sweep.run.manifest).follower_noun
        missing = f"A {follower} was missing, so this run is inconclusive"
        # Writes that wait for it fall behind at any rate.
        return [missing] if outcome.has(*BEHIND) else [missing, title, second]
    # A doubt about the wait takes the title, but does not hide that the load fell behind.
    overload = _overload(outcome)[0] if outcome.doubt_about_wait and outcome.has(*BEHIND) else ""
    if fault := _fault(outcome):
        return [f"{fault}, so this run is inconclusive", title, second, overload]
    if outcome.has(Status.NO_RESULT) and sweep.main:
        baseline = wording.as_seen(sweep.run.manifest, f"k={sweep.baseline_of(sweep.main).k}")
        result = "the run is inconclusive"
        if outcome.status is Status.OVERLOAD:
            result = "the latency that k adds is unknown"
        return [title, second, overload, f"Without a valid latency at {baseline}, {result}"]
    if outcome.doubt_about_wait:
        return [f"{title}, so this run gives no guarantee", second, overload]
    return [title, second]


def _fault(outcome: Outcome) -> str:
    if outcome.status is Status.REQUESTS_FAILED:
        return _many_failures(outcome.sweep) or f"Requests failed at {where_found(outcome)}"
    if outcome.status is Status.INVALID_TRIAL:
        return f"A trial at {where_found(outcome)} is invalid"
    if outcome.status is Status.OWN_CHECK:
        return f"A check of the locustfile failed at {where_found(outcome)}"
    return ""


def where_found(outcome: Outcome) -> str:
    """Return the configurations to which the status applies, such as "k=1 and 2"."""
    keys = [configuration.key for configuration in outcome.sweep.configurations]
    where = wording.listed([each.key for each in outcome.at(outcome.status)], among=keys)
    return wording.as_seen(outcome.sweep.run.manifest, where)


def finding_of(outcome: Outcome) -> str:
    """Return the headline for a chart, whose caption has the conditions."""
    sweep = outcome.sweep
    conditions = _conditions(sweep.run, sweep.main) if sweep.main else ""
    sentences = headline(outcome)
    return " ".join(f"{sentence}." for sentence in sentences if sentence not in {"", conditions})


def _result(outcome: Outcome) -> tuple[str, str]:
    """Return what the trials show, and a second sentence or ""."""
    sweep, main = outcome.sweep, outcome.sweep.main
    if doubt := outcome.doubt_about_wait:
        return wording.WAIT_DOUBTS[doubt].capitalize(), wording.CHECK_WAIT.capitalize()
    if outcome.has(*BEHIND):
        return _overload(outcome)
    if main is None:
        return "The run ended before it had a result", ""
    manifest = sweep.run.manifest
    action = _action(wording.seen_quorum(manifest, main.k), main.ack, manifest)
    if outcome.has(Status.TOO_FEW_REQUESTS):
        requests = count(main.headline_ok, wording.request_noun(manifest))
        return f"Only {requests} succeeded when {action}, which is too few for a result", ""
    if whole_range := _range_of_lab(sweep, main):
        return whole_range, _load_sentence(sweep.run, main, sweep.baseline_of(main))
    return _cost(outcome, main, action)


def _range_of_lab(sweep: Sweep, main: Configuration) -> str:
    """Return how the lab's mean rose from its first k to its last, or "" if that is in doubt.

    The lab asks how latency depends on k, and not what one k costs.
    """
    compared = same_except_k(sweep.configurations, main)
    first, last = compared[0], compared[-1]
    if sweep.run.manifest.settings.workload != "seed" or is_derived(sweep.run, last.k):
        return ""
    # The outcome rests on the main k, so the sentence must not be more certain than that k is.
    if not (_has_higher_mean(main) and _has_higher_mean(last)):
        return ""
    old, new = first.shown_ms["mean"], last.shown_ms["mean"]
    decimals = latency_decimals([old.value, new.value])
    change = (
        f"mean write latency rose from {old.text(decimals)} ms at k={first.k} "
        f"to {new.text(decimals)} ms at k={last.k}"
    )
    if min(first.trials, last.trials) == 1:
        return f"With one trial per k, the {change}"
    return f"The {change}"


def _has_higher_mean(configuration: Configuration) -> bool:
    """Whether the mean is above that of the smallest k, as far as the trials can tell."""
    added = configuration.added_ms.get("mean")
    if added is None or not added.is_conclusive or added.value <= 0:
        return False
    return latency_effect(configuration, "mean") in {"higher", "untested"}


def _cost(outcome: Outcome, main: Configuration, action: str) -> tuple[str, str]:
    sweep = outcome.sweep
    run, baseline = sweep.run, sweep.baseline_of(main)
    noun = wording.request_noun(run.manifest)
    subject = plural(noun if run.manifest.custom else main.operation.replace("_", "-"))
    if sweep.request:
        subject = code(shortened(sweep.request, 80))
    result = sweep.result_at(main)
    if outcome.status is Status.VALID and not sweep.shows_cost_at(main):
        # The question was a threshold, which needs no comparison with the baseline.
        # For a union, mypy does not know the type that copy.replace returns.
        result = msgspec.structs.replace(result, added_ms={})
    was_run = not is_derived(run, main.k)
    latency = _latency(
        action, subject, result, sweep.result_at(baseline), baseline.k, was_run=was_run
    )
    if not was_run:
        latency += f", as derived from {count(main.trials, 'trial')} at k=0"
    if leading_statistic(result) != "mean":
        return latency, _why_not_the_mean(run, [baseline, main])
    return latency, _load_sentence(run, main, baseline)


def _load_sentence(run: Run, main: Configuration, baseline: Configuration) -> str:
    trials = [row for row in run.rows if main.has(row)]
    change = throughput_change(trials, [row for row in run.rows if baseline.has(row)])
    if change and run.manifest.settings.workload != "seed":
        return _throughput(change, wording.request_noun(run.manifest))
    return _conditions(run, main)


def _conditions(run: Run, main: Configuration) -> str:
    trial = next(row for row in run.rows if main.has(row))
    if run.manifest.settings.workload == "seed":  # its delays are not those of other sweeps
        return f"The load was {wording.load(trial)}, with {wording.delays(trial)}"
    delays = f", with {wording.delays(trial)}" if any(trial.delay_ms or ()) else ""
    return f"The load was {_load(trial, main, wording.request_noun(run.manifest))}{delays}"


def _why_not_the_mean(run: Run, configurations: Sequence[Configuration]) -> str:
    pauses = []
    for configuration in configurations:
        slowest_ms = [row.response_ms.max or 0.0 for row in run.rows if configuration.has(row)]
        if max(slowest_ms) > PAUSE_RATIO * median_low(slowest_ms):
            pauses.append(f"{ms(max(slowest_ms))} at k={configuration.k}")
    cause = f", because the slowest request took {series(pauses)}" if pauses else ""
    return f"The change in the mean is uncertain{cause}"


def _action(k: SeenQuorum, ack: str, manifest: Manifest) -> str:
    """Return "waiting for 1 replica (k=1, WAIT 1)"."""
    engine = wording.engine_of(manifest)
    if isinstance(k, HiddenQuorum):
        where = f"on {k.owner}" if k.owner else f"without a visible {engine.follower_noun}"
        return f"running {where} (k unknown)"
    labels = [f"k={k}"]
    if engine.axis == "size":
        labels.append(wording.members(manifest, k))
    if setting := engine.client_setting(k, ack):
        labels.append(setting)
    action = f"waiting for {count(k, engine.follower_noun)}" if k else "replicating asynchronously"
    return f"{action} ({', '.join(labels)})"


def _load(trial: TrialRow, configuration: Configuration, noun: str) -> str:
    """Return "20 tasks/s (31.4 requests/s)"; a task can send any number of requests."""
    if configuration.tasks and (rate := configuration.offered_rate):
        return wording.load(trial, noun, f"{fixed(rate, decimals_for([rate]))} requests/s")
    return wording.load(trial, noun)


def _overload(outcome: Outcome) -> tuple[str, str]:
    """Return the headline if the workload fell behind its rate at any k."""

    def named(some: Sequence[Configuration], singular: str, several: str) -> str:
        quorums = format_quorums(each.k for each in some)
        return f"k={quorums} {singular if len(some) == 1 else several}"

    failing, doubtful = outcome.at(Status.OVERLOAD), outcome.at(Status.BACKLOG)
    behind = failing or doubtful or outcome.at(Status.FULL_MACHINE)
    # Of two acknowledgment levels, the sentence is about the last one that fell behind.
    alike = same_except_k(outcome.sweep.configurations, behind[-1])
    behind = same_except_k(behind, behind[-1])
    sustaining = [each for each in alike if each.kept_up == "yes"]
    noun = wording.rate_noun(outcome.sweep.run.manifest)
    rate = f"{exact(behind[0].rate or 0.0)} {plural(noun)}/s"
    if failing:
        title = f"{named(behind, 'does', 'do')} not sustain {rate}"
    elif doubtful:
        cause = _why_doubtful(outcome.sweep.run, behind)
        title = f"{named(behind, 'may', 'may')} not sustain {rate}, because {cause}"
    else:
        where = format_quorums(each.k for each in behind)
        cause = "this machine's CPUs were overloaded"
        return f"Whether k={where} sustains {rate} is inconclusive, because {cause}", ""
    clauses = []
    if sustaining:
        requests_per_s = sustaining[0].achieved_rate or 0.0
        amount = f"{fixed(requests_per_s, decimals_for([requests_per_s]))} requests/s"
        sustains = f"{named(sustaining, 'sustains', 'sustain')} that rate"
        clauses.append(f"{sustains} ({amount})" if sustaining[0].tasks else sustains)
    slowest = slowest_request(behind, None)
    if slowest and len(behind[0].operations) > 1 and sustaining:
        clauses.append(f"{code(shortened(slowest, 80))} slows most, apart from queueing")
    return title, ", and ".join(clauses)


def _why_doubtful(run: Run, behind: Sequence[Configuration]) -> str:
    saturated = [row for row in run.rows if row.status == "saturated"]
    codes = {row.cause.code for row in saturated if any(each.has(row) for each in behind)}
    if codes == {Code.OVERLOAD_ERRORS}:
        return "requests timed out or were turned away"
    return "a backlog grew"


def _many_failures(sweep: Sweep) -> str:
    """Return a sentence on the k at which most requests failed, unless all had only a few."""
    failing = [pair for pair in wording.labeled(sweep.measured) if often_failing(pair[1])]
    if not failing:
        return ""
    label, worst = max(failing, key=lambda pair: (sum(pair[1].errors.values()), pair[1].k))
    return f"At {label}, {failure_in_words(worst, wording.request_noun(sweep.run.manifest))}"


def _latency(
    action: str,
    subject: str,
    main: Configuration | Operation,
    baseline: Configuration | Operation,
    base_k: int,
    *,
    was_run: bool,
) -> str:
    statistic = leading_statistic(main)
    metric = f"{'mean' if statistic == 'mean' else 'median'} latency of {subject}"
    new, old = main.shown_ms.get(statistic), baseline.shown_ms.get(statistic)
    cost = main.added_ms.get(statistic)
    if new is None:
        return f"No latency could be measured when {action}"
    decimals = latency_decimals(shown.value for shown in (new, old) if shown)
    before, after = text_of(old, decimals), text_of(new, decimals)
    if cost is None:
        return f"The {metric} is {after} ms when {action}"
    span = f"from {before}{f' ms at k={base_k}' if base_k else ''} to {after} ms"
    effect = latency_effect(main, statistic) if cost.is_conclusive else "noisy"
    opening = action[0].upper() + action[1:]  # `capitalize` would change WAIT to lower case
    if effect == "untested" and not was_run:
        return f"{opening} takes the {metric} {span}"
    return {
        "higher": f"{opening} raises the {metric} {span}",
        "lower": f"{opening} lowers the {metric} {span}",
        "none": f"{opening} has no measurable effect on the {metric} ({after} ms)",
        "noisy": f"{opening} took the {metric} {span}, but that change is uncertain",
        "untested": f"In a single trial, {action} took the {metric} {span}",
    }[effect]


def _throughput(change: ThroughputChange, noun: str) -> str:
    """Describe the throughput of a closed loop, which is valid even on a busy machine."""
    decimals = decimals_for([change.base_rate, change.rate])
    after = f"{fixed(change.rate, decimals)} {plural(noun)}/s"
    span = f"from {fixed(change.base_rate, decimals)} to {after}"
    return {
        "higher": f"Throughput rises {span}",
        "lower": f"Throughput falls {span}",
        "none": f"Throughput stays at {after}",
        "noisy": f"Throughput went {span}, but that change is uncertain",
        "untested": f"Throughput went {span}",
    }[effect_of(change.ci95)]
