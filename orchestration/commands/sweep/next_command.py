"""The command that repeats a sweep with a load that this machine can measure."""

from __future__ import annotations

import math
import os
from statistics import fmean
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestration import shell
from orchestration.analysis.links import same_links
from orchestration.config import limits
from orchestration.config.limits import format_quorums
from orchestration.config.options import cluster_options, workload_options
from orchestration.findings import wording
from orchestration.load.contract.passwords import has_password
from orchestration.runner.pilot import lighter_cluster
from orchestration.runs.reasons import Code

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.findings.configurations import Configuration
    from orchestration.runs.records import Run

# The fraction of the machine's highest rate that leaves cores idle. It is low, because a single
# request needs more CPU time than one of many.
QUIET_SHARE: Final = 0.1
LEAST_RATE: Final = 30.0  # three MongoDB members keep two cores busy at 100/s
# A trial's p99 needs this many writes.
WRITES: Final = 1_000
LEAST_S: Final = 3
# Below this use of a core, the load generator was delayed by something other than its own work.
IDLE_GENERATOR_SHARE: Final = 0.5
WORKER_OPTIONS: Final = ("--workers", "--expect-workers")


class Suggestion(NamedTuple):
    """A sentence on what to change, and the command; None if it cannot be reproduced exactly."""

    advice: str
    command: str | None


def suggest(run: Run, configurations: Sequence[Configuration]) -> Suggestion:
    """Return how to measure what the load generator or a busy machine has hidden."""
    change, options = _change(run, configurations)
    words = _original_command(run, configurations)
    if words is None:
        changed = shell.join(shell.to_words(options))
        return Suggestion(f"Repeat the sweep {change}{f' ({changed})' if changed else ''}.", None)
    return Suggestion(f"Repeat the sweep {change}:", shell.join(shell.with_options(words, options)))


def _change(run: Run, configurations: Sequence[Configuration]) -> tuple[str, Mapping[str, object]]:
    """Return the change in words and as options."""
    first, rejected = run.rows[0], [row for row in run.rows if row.status != "ok"]
    is_seed = run.manifest.settings.workload == "seed"
    if first.users and rejected and all(row.status == "generator-bound" for row in rejected):
        processes = min(2 * first.processes, first.users, _cores(run) or 1, limits.PROCESSES.high)
        has_workers = any(shell.value_of(run.manifest.command, name) for name in WORKER_OPTIONS)
        if processes > first.processes and not (has_workers or is_seed or os.name == "nt"):
            return "with more load processes", {"--processes": str(int(processes))}
    if (custom := run.manifest.custom) and custom.kind == "locust":
        # These users cannot follow a fixed rate.
        if (users := (first.users or 1) // 2) >= first.processes:
            return "with fewer users", {"--users": str(users)}
        return "while the machine is otherwise idle", {}
    pilot = run.manifest.pilot
    has_tried_rates = pilot is not None and (pilot.is_lowered or not pilot.is_sustained)
    # A scenario file may list values of k that fewer followers do not have.
    if (
        has_tried_rates
        and any(row.status == "machine-bound" for row in rejected)
        and not shell.value_of(run.manifest.command, "--scenario")
        and (options := lighter_cluster(run.manifest.cluster))
    ):
        dropped = {"--k": None} if "--followers" in options else {}
        return "with less CPU contention", options | dropped
    is_only_lag = all(
        row.cause.code == Code.LAG_SHARE and (row.generator_cpu_share or 0) < IDLE_GENERATOR_SHARE
        for row in rejected
    )
    # A lower rate does not reduce the lag of a load generator that is mostly idle.
    # Nor does it help if a pilot has tried lower rates in vain.
    is_futile = (rejected and is_only_lag) or (pilot is not None and not pilot.is_sustained)
    rate = _quiet_rate(run, configurations)
    if first.rate and (is_futile or rate == first.rate):
        return "while the machine is otherwise idle", wording.piloted_options(run.manifest)
    duration_s = max(LEAST_S, math.ceil(WRITES / rate))
    return "at a lower rate", {"--rate": rate, "--duration": duration_s, "--users": None}


def _original_command(run: Run, configurations: Sequence[Configuration]) -> list[str] | None:
    """Return a command that repeats the run, or None if there is none that can be shown."""
    command = run.manifest.command
    if any(has_password(word) for word in (*command, run.manifest.leader_url)):
        return None
    # The seed workload takes its settings from the environment, and has no fixed rate.
    if command[1:2] == ["sweep"] and run.manifest.settings.workload != "seed":
        return ["quorumeter", *command[1:]]
    manifest, first, engine = run.manifest, run.rows[0], wording.engine_of(run.manifest)
    delay = shell.value_of(command, "--delay")
    if {*first.links} <= {*(same_links(1, first.delay_ms) if first.delay_ms else ())}:
        has_delay = engine.delay_ms and first.delay_ms and max(*first.delay_ms, *engine.delay_ms)
        delay = ":".join(f"{end:.12g}" for end in first.delay_ms or ()) if has_delay else ""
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
    }
    pin = ["--pin"] if manifest.settings.is_pinned else []
    return ["quorumeter", "sweep", *shell.to_words(options), *pin]


def _cores(run: Run) -> float | None:
    available = [run.manifest.machine.get(name) for name in ("cores", "cpu_quota")]
    return min(filter(None, available), default=None)


def _quiet_rate(run: Run, configurations: Sequence[Configuration]) -> float:
    """Return a tenth of the rate that would use all cores, but at most the run's own rate.

    Without a record of CPU time, it is a tenth of the highest achieved rate.
    """
    highest = max(
        (configuration.achieved_rate or 0.0 for configuration in configurations), default=0.0
    )
    used_us = [
        row.machine.store_cpu_us + row.machine.generator_cpu_us
        for row in run.rows
        if row.machine.store_cpu_us and row.machine.generator_cpu_us
    ]
    if (cores := _cores(run)) and used_us:
        highest = cores * 1e6 / fmean(used_us)
    # A store that fell behind may be limited by its disk or its links rather than by the CPU.
    behind = [
        configuration.achieved_rate
        for configuration in configurations
        if configuration.status == "saturated"
    ]
    quiet = min([QUIET_SHARE * highest, *(rate / 2 for rate in behind if rate)])
    # A user's transactions may be limited by their locks, so that idle cores allow no higher rate.
    locked = [
        max(1.0, configuration.throughput.rate // 2)
        for configuration in configurations
        if configuration.throughput
    ]
    return min(
        [
            max(LEAST_RATE, quiet // 10 * 10),
            *locked,
            *(configuration.rate for configuration in configurations if configuration.rate),
        ]
    )
