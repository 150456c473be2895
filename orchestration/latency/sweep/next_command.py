"""What to run after a distorted sweep: a lower load, a link delay, or nothing.

Each remedy belongs to a measured cause (`results/causes.py`). At most two commands follow each
other, whatever they measure:

- Every command has a load within the first of two ceilings, and has a link delay if one helps.
- After that only the load can change. It falls to the second ceiling, and never again.

For example, 1,000/s without a delay leads to 180/s with a delay, and that at worst to 30/s.
"""

import math
from collections.abc import Sequence
from statistics import fmean
from typing import TYPE_CHECKING, Final

from orchestration import shell
from orchestration.analysis.links import same_links
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.analysis.wait import MS_PER_S
from orchestration.config import limits
from orchestration.config.lengthening import duration_at
from orchestration.config.limits import format_quorums
from orchestration.config.options import cluster_options, workload_options
from orchestration.config.thresholds import parse_thresholds
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import Run
from orchestration.latency.results import causes, wording
from orchestration.latency.trials.delivery import was_delivered
from orchestration.load.contract.passwords import has_password, has_secret
from orchestration.report.suggestion import Suggestion, repeat, repeatable

if TYPE_CHECKING:
    from orchestration.latency.results.configurations import Configuration

# The fraction of the machine's highest rate that leaves cores idle. It is low, because a single
# request needs more CPU time than one of many.
QUIET_SHARE: Final = 0.1
LEAST_RATE: Final = 30.0  # three MongoDB members keep two cores busy at 100/s
RATE_CEILINGS: Final = (260.0, LEAST_RATE)
USER_CEILINGS: Final = (4, 1)
CANNOT_MEASURE: Final = "This machine cannot measure that more exactly."


def suggest(
    run: Run, configurations: Sequence[Configuration], *, needs_p99: bool = False
) -> Suggestion:
    """Return how to measure what the load generator or a busy machine has hidden."""
    if is_overloaded_application(configurations):
        return suggest_search(run)
    cores = causes.usable_cores(run.manifest.machine)
    delay = causes.separating_delay(run.manifest.cluster, run.rows, cores)
    most_per_s = _highest_rate_with(delay, run) if delay else math.inf
    change = ""
    options = dict[str, object]()
    if (run.rows[0].rate or 0.0) > most_per_s or causes.is_load_too_high(run.rows, cores):
        quiet_per_s = min(most_per_s, _quiet_rate(run, configurations))
        change, options = _lower_load(run, quiet_per_s, needs_p99=needs_p99)
    if delay:
        both = f"{change} and " if options else ""
        advice = (
            f"The nodes compete for cores at any rate. Repeat the sweep {both}with a simulated "
            "delay, which adds to the result"
        )
        options["--delay"] = str(delay)
        return repeat(advice, _original_command(run, configurations), options)
    if options:
        return repeat(f"Repeat the sweep {change}", _original_command(run, configurations), options)
    return Suggestion(_why_no_command(run))


def has_fault(run: Run) -> bool:
    """Whether something broke during a run, which another load would not correct."""
    return run.lacks_followers or run.manifest.status == "failed"


def is_overloaded_application(configurations: Sequence[Configuration]) -> bool:
    return any(each.tasks and each.kept_up not in {"yes", "unknown"} for each in configurations)


def suggest_search(run: Run) -> Suggestion:
    """Return the search on the cluster and the workload of a sweep."""
    advice = "To find the rate that each k sustains, run"
    if (words := repeatable(run.manifest.command, "sweep")) is None:
        return Suggestion(f"{advice} `quorumeter saturate`.")
    words = [word for word in words[2:] if word not in {"--strict", "--durable", "--quick"}]
    only_of_sweep = dict.fromkeys(("--rate", "--users", "--trials", "--duration", "--threshold"))
    only_of_sweep |= dict.fromkeys(map(limits.option_of, limits.LOAD.keys() - {"arrivals"}))
    if run.rows[0].tasks:
        del only_of_sweep["--users"]
    return repeat(advice, ["quorumeter", "saturate", *words], only_of_sweep)


def _highest_rate_with(delay: causes.Delay, run: Run) -> float:
    """A simulated delay takes CPU time, and a user's transactions may hold a lock during it."""
    return MS_PER_S // (2 * delay.longest_ms) if run.manifest.custom else RATE_CEILINGS[0]


def _lower_load(run: Run, quiet_per_s: float, *, needs_p99: bool) -> tuple[str, dict[str, object]]:
    """Return a load within the next ceiling, in words and as options; nothing after the last."""
    first, custom = run.rows[0], run.manifest.custom
    if first.tasks:
        return "", {}  # the rate is the user's question, so another one would not answer it
    if custom and custom.kind == "locust":
        # Each load process needs a user.
        ceilings = [max(users, first.processes) for users in USER_CEILINGS]
        if fewer := [users for users in ceilings if users < (first.users or 1)]:
            return "with fewer users", {"--users": fewer[0]}
    elif lower := [rate for rate in RATE_CEILINGS if rate < (first.rate or math.inf)]:
        rate = min(lower[0], quiet_per_s)
        thresholds = parse_thresholds(run.manifest.settings.thresholds, "A threshold of the run")
        if any(limit.quantity == "rate" and not limit.is_met_by(rate) for limit in thresholds):
            return "", {}
        trials = sum(row.key == first.key for row in run.rows)
        # The first or the last request of a schedule may fall outside the measured period.
        for_p99, for_p95 = (SAMPLES_NEEDED[name] / trials + 1 for name in ("p99", "p95"))
        if needs_p99 or thresholds:
            headline_share = first.headline_ok / first.samples if first.headline_ok else 1.0
            needed_s = for_p99 / (rate * headline_share)
        else:
            needed_s = duration_at(rate, (for_p99, for_p95))  # p95 if p99 takes too long
        duration_s = math.ceil(max(needed_s, first.duration_s))
        change = "at a lower rate" if first.rate else "at a low rate instead of in a closed loop"
        return change, {"--rate": rate, "--duration": duration_s, "--users": None}
    return "", {}


def _why_no_command(run: Run) -> str:
    if any(row.cause.code in {Code.FEW_USERS, Code.QUORUM_BYPASSED} for row in run.rows):
        return ""  # the warning has the remedy
    if any(row.status == "saturated" for row in run.rows):
        return "The cluster cannot sustain this rate, so it has no steady latency."
    if causes.were_others_running(run.rows, run.manifest.machine):
        return "Repeat the sweep on an idle machine."
    if run.manifest.cluster.attached:
        return CANNOT_MEASURE
    return f"{CANNOT_MEASURE} That would take more cores, or a cluster with longer link delays."


def _original_command(run: Run, configurations: Sequence[Configuration]) -> list[str] | None:
    """Return a command that repeats the run, or None if there is none that can be shown."""
    command = run.manifest.command
    if any(has_password(word) or has_secret(word) for word in (*command, run.manifest.leader_url)):
        return None
    # The lab workload takes its settings from the environment, and has no fixed rate.
    if (words := repeatable(command, "sweep")) and run.manifest.settings.workload != "seed":
        return words
    manifest = run.manifest
    first = run.rows[0]
    engine = wording.engine_of(run.manifest)
    delay = shell.value_of(command, "--delay")
    if {*first.links} <= {*(same_links(1, first.delay_ms) if first.delay_ms else ())}:
        delay = ""
        if engine.delay_ms and first.delay_ms and max(*first.delay_ms, *engine.delay_ms) > 0:
            delay = ":".join(f"{end:.12g}" for end in first.delay_ms)
    elif not delay:
        return None
    acks = list(dict.fromkeys(configuration.ack for configuration in configurations))
    ks = sorted({configuration.k for configuration in configurations})
    options = cluster_options(manifest.cluster, engine, acks)
    if engine.axis == "size":
        options["--size"] = ",".join(str(2 * k + 1) for k in ks)
    else:
        options["--k"] = format_quorums(ks)
    has_model = first.delay_model in engine.delay_models[1:] and not manifest.cluster.attached
    workload = manifest.settings.workload
    options |= {
        "--attach": manifest.cluster.attached and manifest.leader_url,
        "--delay": delay,
        "--delay-model": first.delay_model if has_model else None,
        "--password-file": shell.value_of(command, "--password-file"),
        **(workload_options(manifest.custom) if manifest.custom else {}),
        "--workload": None if manifest.custom or workload in {"writes", "seed"} else workload,
        "--record-count": manifest.settings.record_count or None,
        "--rate": first.rate,
        "--users": None if first.rate else first.users,
        "--duration": first.duration_s or None,
        "--pin": manifest.settings.is_pinned or None,
    }
    return ["quorumeter", "sweep", *shell.to_words(options)]


def _quiet_rate(run: Run, configurations: Sequence[Configuration]) -> float:
    """Return a tenth of the rate that would use all cores, and at most half of any other limit.

    Without a record of CPU time, it is a tenth of the highest achieved rate.
    """
    cores = causes.usable_cores(run.manifest.machine)
    highest = max(row.achieved_rate or 0.0 for row in run.rows)
    if used := fmean(map(causes.cores_used, run.rows)):
        highest = fmean(row.achieved_rate or 0.0 for row in run.rows) * cores / used
    # Idle cores allow no higher rate if a disk, a link or the locks of a user's workload limit it.
    reached = [row.achieved_rate for row in run.rows if row.rate and not was_delivered([row])]
    reached += [result.throughput.rate for result in configurations if result.throughput]
    halves = [max(1.0, rate // 2) for rate in reached if rate]
    return min([max(LEAST_RATE, round(QUIET_SHARE * highest, -1)), *halves])
