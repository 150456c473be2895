"""The memo's lines on what a write quorum costs, and on what the runs cannot show about that."""

from collections.abc import Iterator
from typing import Final

from orchestration.analysis.stats import effect_of
from orchestration.analysis.wait import MS_PER_S
from orchestration.decide import capacity
from orchestration.decide.advise.choice.in_force import replaced_quorum
from orchestration.decide.advise.choice.reasons import latency_in_words
from orchestration.decide.advise.observations import load
from orchestration.decide.advise.observations.cost import cost_of, is_cost_known, main_cost
from orchestration.decide.advise.observations.facts import facts_of
from orchestration.decide.advise.observations.policy import (
    is_measured_differently,
    option_with_same_cost,
    policy_of,
    surplus_candidates,
)
from orchestration.decide.advise.summary import Advice, Option
from orchestration.decide.advise.wording.tables import request_label
from orchestration.decide.estimate import sentences as of_estimate
from orchestration.engines.interface.runbook import runbook_of
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.ranking import names_by_cost
from orchestration.latency.results.wording import percent_change
from orchestration.report.document import Passage
from orchestration.report.markup import code
from orchestration.report.names import short_names
from orchestration.runs.engines import recorded_engine
from orchestration.text import estimated, exact, latency_decimals, ms, series, span

MOST_NAMED_COSTS: Final = 3
UNKNOWN_COST: Final = (
    "The added latency is not known. It requires a clear result at this k and at k=0."
)


def cost(option: Option, advice: Advice) -> Iterator[str]:
    if _is_kept(option, advice):
        yield "Unchanged." if option == advice.recommended else f"Today's k={option.k}:"
    same_cost = option_with_same_cost(option, advice)
    added = main_cost(same_cost, advice).added if same_cost else None
    # In an overload, the mean only shows how long the trial was.
    if same_cost and added and (is_cost_known(option, advice) or not _is_saturated(same_cost)):
        text = _added_latency(option, same_cost, added, advice)
        setting = recorded_engine(option.engine).client_setting(same_cost.k, same_cost.ack or "")
        if setting and is_measured_differently(option, advice):
            text += f" with {code(setting)}"
        yield f"{text}." if same_cost is option else f"{text}, as at k={same_cost.k}."
        if is_cost_known(option, advice):
            yield from _replaced_cost(option, advice)
            yield from _slower_commits(same_cost, added, advice)
        else:
            yield "That figure is inconclusive."
    else:
        yield _inconclusive_cost(same_cost) if same_cost else UNKNOWN_COST
        mean = facts_of(option, advice).latencies.get("mean")
        if same_cost and same_cost.load and mean:
            rate = load.load_in_words(same_cost, advice.workload)
            yield f"At {rate}, the mean latency was {latency_in_words(mean, advice)}."
    swept = same_cost.latency if same_cost else None
    if swept and (change := swept.throughput) and not load.is_paced(swept):
        percent = percent_change(change)[0]
        unclear = {
            "none": "is unchanged",
            "noisy": "is uncertain",
            "untested": f"{percent} in a single trial",
        }
        yield f"Throughput {unclear.get(effect_of(change.ci95), percent)}."


def _is_saturated(measured: Option) -> bool:
    return measured.latency is not None and measured.latency.status == "saturated"


def _inconclusive_cost(measured: Option) -> str:
    if measured.latency is None or not _is_saturated(measured):
        return UNKNOWN_COST
    swept = measured.latency
    short = short_names(swept.operations)
    costs = [
        f"{code(short[name])} {ms(added_ms, sign=True)}"
        for name in names_by_cost([swept], swept)
        if (added_ms := swept.operations[name].unqueued_cost_ms or 0.0) > 0
    ]
    # Even the fastest request of an overloaded trial can have waited for seconds.
    if not (costs and swept.has_unqueued_latencies):
        return "Not known, because latency keeps growing in an overload. Use a lower `--rate`."
    return (
        f"{series(costs[:MOST_NAMED_COSTS])} without a queue (comparing the fastest responses "
        "under a light load)."
    )


def _is_kept(option: Option, advice: Advice) -> bool:
    return not runbook_of(policy_of(option, advice)).configuration


def _added_latency(option: Option, measured: Option, added: Figure, advice: Advice) -> str:
    """Return a cost, without a period. Any other load than the user's gives a lower bound."""
    is_lower_bound = added.is_conclusive and not surplus_candidates(option, advice)
    bound = "At least" if is_lower_bound else "About"
    if measured.latency is None:
        return f"{bound} {ms(added.value, sign=True)} for each commit (median, from live traffic)"
    amount, request = _in_ms(added, sign=True), request_label(advice)
    is_simulated = advice.is_simulated
    if measured.load:
        text = f"Median latency {amount}"
        if request:
            text = f"{code(request)} {amount} on average"
        if total := main_cost(measured, advice).total:
            text += f" ({_in_ms(total)} in total)"
    elif request:
        text = f"{bound} {amount} for {code(request)} (mean)"
    else:
        text = f"{bound} {amount} per write (median)"
    # A built-in load on simulated links is not the user's, and is among the sweep's conditions.
    rate = load.load_in_words(measured, advice.workload)
    if rate and (advice.workload or not is_simulated):
        text += f" at {rate}"
    text += " with simulated delays" if is_simulated else " in the sweep"
    if base_k := min(each.k for each in advice.options if each.latency):
        text += f" compared with k={base_k}"
    return text


def _in_ms(figure: Figure, *, sign: bool = False) -> str:
    return f"{figure.text(latency_decimals([figure.value]), sign=sign)} ms"


def _replaced_cost(option: Option, advice: Advice) -> Iterator[str]:
    k, name = replaced_quorum(option, advice)
    replaced = advice.option_at(k) if 0 < k != option.k else None
    if replaced and (measured := option_with_same_cost(replaced, advice)):
        ends = [replaced] if surplus_candidates(replaced, advice) else []
        costs = [main_cost(each, advice).added for each in (*ends, measured)]
        if all(costs):
            amounts = span(_in_ms(added, sign=True) for added in costs if added)
            yield f"{name.capitalize()} costs {amounts}."


def _slower_commits(measured: Option, added: Figure, advice: Advice) -> Iterator[str]:
    """Without its fastest follower, a write waits for no longer than it does now for one more."""
    if estimate := measured.estimated:
        yield from of_estimate.slower_commits(estimate.wait_ms, estimate.consequences)
        if estimate.consequences.among:  # it has measured that case itself
            return
    if advice.has_equal_links:
        return
    fastest = f"the fastest {recorded_engine(measured.engine).follower_noun}"
    without = f"If {fastest} fails"
    costs = {each.k: main_cost(each, advice) for each in advice.options}
    slower = costs.get(measured.k + 1)
    if slower is None or slower.added is None:
        if _has_spare_follower(measured, advice):
            yield f"It can be higher without {fastest} (not measured)."
    elif slower.is_overloaded:
        yield f"{without}, it can be overloaded, as k={measured.k + 1} was."
    elif capacity.is_much_slower(slower.added.bounds.least, added.value):
        yield f"{without}, it can reach {_in_ms(slower.added, sign=True)}."


def _has_spare_follower(measured: Option, advice: Advice) -> bool:
    """With a list by priority, only k followers count at a time, but another takes over."""
    cluster = advice.existing
    if cluster and cluster.is_by_priority:
        return measured.k < measured.followers
    return measured.k < (measured.candidates or measured.followers)


def _is_capacity_measured(option: Option, advice: Advice) -> bool:
    measured = option_with_same_cost(option, advice)
    workload = advice.workload
    is_own = workload is not None and not workload.is_built_in
    return is_own and measured is not None and bool(measured.load or measured.sustained)


def _needed_pool(measured: Option, advice: Advice) -> Iterator[str]:
    """A workload in SQL opens as many connections as it needs, unlike the application."""
    mean = measured.latency.shown_ms.get("mean") if measured.latency else None
    if mean and measured.load and advice.workload and advice.workload.is_sql:
        rate = advice.conditions.writes_per_s or measured.load.rate
        busy = estimated(rate * mean.value / MS_PER_S)
        yield f"Your pool, which was not tested, needs over {busy} connections."


def unmeasured_capacity(option: Option, advice: Advice) -> Iterator[str]:
    measured = option_with_same_cost(option, advice)
    if not measured or not measured.has_cost:
        return
    if _is_capacity_measured(option, advice):
        yield from _needed_pool(measured, advice)
        return
    yield capacity.not_measured(_staging_command(option, advice))
    if estimate := measured.estimated:
        if rate := advice.conditions.writes_per_s:
            seen = estimate.commits_per_s
            of_load = f" at {estimated(seen)} commits/s" if seen else ""
            yield f"An estimate{of_load} cannot show that {exact(rate)} writes/s are sustained."
        yield from of_estimate.capacity(
            estimate.wait_ms, estimate.consequences, estimate.commits_per_s
        )


def _staging_command(option: Option, advice: Advice) -> str:
    engine, cluster = recorded_engine(option.engine), advice.existing
    if cluster is None:
        return capacity.staging_command(engine)
    replicas = advice.follower_names if cluster.has_chosen_followers else ()
    return capacity.staging_command(engine, cluster.manager, replicas)


def capacity_section(option: Option, advice: Advice) -> Iterator[Passage]:
    """Yield the arithmetic for a synthetic sweep, and how to measure the application instead."""
    if not option.k or _is_capacity_measured(option, advice):
        return
    engine = recorded_engine(option.engine)
    sentences = ["A request waits once for each commit that it makes."]
    measured = option_with_same_cost(option, advice)
    added = cost_of(measured, "mean").added if measured and measured.latency else None
    # The cost of a pgbench script includes its own waits for locks.
    if added and added.is_valid and added.bounds.least > 0 and not advice.workload:
        if (rate := advice.conditions.writes_per_s) and not advice.first_k:
            sentences.append(capacity.more_connections(rate, added.value))
        sentences.append(capacity.commit_limit(added.value, has_row_locks=engine.has_row_locks))
    if command := _staging_command(option, advice):
        sentences.append(
            "To measure your application, run this on a staging system with the same replication "
            "settings, network delays and connection pool. FILE is a locustfile that has the "
            "application as its `host`, and N is your peak rate in tasks per second. Then repeat "
            "`advise`."
        )
    if engine.quorum_is_of == "client":
        sentences.append(
            "CMD must give the application the k in `$QUORUMETER_K`, and URL must state the "
            "application's present setting."
        )
    elif "CMD" in command:
        sentences.append("CMD must make the cluster's manager apply the k in `$QUORUMETER_K`.")
    yield Passage(" ".join(sentences), command, "sh")
