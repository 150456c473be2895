"""The command that repeats a sweep with a load that this machine can measure."""

from __future__ import annotations

import math
import os
import re
import shlex
from statistics import fmean
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestration.analysis.links import same_links
from orchestration.config import limits
from orchestration.config.limits import format_quorums
from orchestration.findings import wording
from orchestration.load.contract.passwords import has_password
from orchestration.runner.pilot import lighter_cluster
from orchestration.runs.reasons import Code
from orchestration.text import exact

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from orchestration.config.custom_workload import CustomWorkload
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
# The values of these options may look like options.
FREE_TEXT_OPTIONS: Final = frozenset(
    {
        "-H",
        "--label",
        "--out",
        "--scenario",
        "--password-file",
        "-f",
        "--locustfile",
        "--host",
        "--init",
        "--pgbench",
        "--locust-options",
        "--pgbench-options",
    }
)


class Suggestion(NamedTuple):
    """A sentence on what to change, and the command; None if it cannot be reproduced exactly."""

    advice: str
    command: str | None


def suggest(run: Run, configurations: Sequence[Configuration]) -> Suggestion:
    """Return how to measure what the load generator or a busy machine has hidden."""
    change, options, dropped = _change(run, configurations)
    words = _original_command(run, configurations)
    if words is None:
        changed = shlex.join(word for option in options.items() for word in option)
        return Suggestion(f"Repeat the sweep {change}{f' ({changed})' if changed else ''}.", None)
    unchanged = _without(words, {*options, *dropped})
    added = [word for option in options.items() for word in option]
    return Suggestion(f"Repeat the sweep {change}:", shlex.join([*unchanged, *added]))


def _change(
    run: Run, configurations: Sequence[Configuration]
) -> tuple[str, dict[str, str], set[str]]:
    """Return the change in words, the options to set, and the options to remove."""
    first, rejected = run.rows[0], [row for row in run.rows if row.stamp != "ok"]
    is_seed = run.manifest.scenario.get("workload") == "seed"
    if first.users and rejected and all(row.stamp == "generator-bound" for row in rejected):
        processes = min(2 * first.processes, first.users, _cores(run) or 1, limits.PROCESSES.high)
        has_workers = any(_values(run.manifest.command, name) for name in WORKER_OPTIONS)
        if processes > first.processes and not (has_workers or is_seed or os.name == "nt"):
            return "with more load processes", {"--processes": str(int(processes))}, set()
    if (custom := run.manifest.custom) and custom.kind == "locust":
        # These users cannot follow a fixed rate.
        if (users := (first.users or 1) // 2) >= first.processes:
            return "with fewer users", {"--users": str(users)}, set()
        return "while the machine is otherwise idle", {}, set()
    pilot = run.manifest.pilot
    has_tried_rates = pilot is not None and (pilot.is_lowered or not pilot.is_sustained)
    # A scenario file may list values of k that fewer followers do not have.
    if (
        has_tried_rates
        and any(row.stamp == "machine-bound" for row in rejected)
        and not _values(run.manifest.command, "--scenario")
        and (options := lighter_cluster(run.manifest.cluster))
    ):
        dropped = {"--k"} if "--followers" in options else set()
        return "on a cluster that needs fewer CPU cores", options, dropped
    is_only_lag = all(
        row.cause.code == Code.LAG_SHARE and (row.generator_cpu_share or 0) < IDLE_GENERATOR_SHARE
        for row in rejected
    )
    if first.rate is None:
        rate = _quiet_rate(run, configurations)
        change = "at a low, fixed request rate instead of a fixed number of clients"
    else:
        # A lower rate does not reduce the lag of a load generator that is mostly idle.
        # Nor does it help if a pilot has tried lower rates in vain.
        is_futile = pilot is not None and not pilot.is_sustained
        rate = (
            first.rate
            if is_futile or (rejected and is_only_lag)
            else _quiet_rate(run, configurations)
        )
        change = "at a lower rate" if rate < first.rate else "while the machine is otherwise idle"
    if rate == first.rate:
        return change, wording.piloted_options(run.manifest), set()
    duration_s = max(LEAST_S, math.ceil(WRITES / rate))
    return change, {"--rate": _number(rate), "--duration": str(duration_s)}, {"--users"}


def _original_command(run: Run, configurations: Sequence[Configuration]) -> list[str] | None:
    """Return a command that repeats the run, or None if there is none that can be shown."""
    command = run.manifest.command
    if any(has_password(word) for word in (*command, run.manifest.leader_url)):
        return None
    # The seed workload takes its settings from the environment, and has no fixed rate.
    if command[1:2] == ["sweep"] and run.manifest.scenario.get("workload") != "seed":
        return ["quorumeter", *command[1:]]
    # compare-engines does not pass a list of delays on to engines that vary their size.
    is_list = any("," in value for value in _values(command, "--delay")[-1:])
    has_delay = _values(command, "--delay") and not (is_list and _has_plain_range(run))
    names = ("--delay", "--leader-zone", "--password-file") if has_delay else ("--password-file",)
    inherited = [(name, value) for name in names for value in _values(command, name)[-1:]]
    first = run.rows[0]
    if not has_delay:
        if not _has_plain_range(run):
            return None
        default_ms = wording.engine_of(run.manifest).delay_ms
        if default_ms and first.delay_ms and max(*first.delay_ms, *default_ms):
            inherited.append(("--delay", ":".join(map(_number, first.delay_ms))))
    options = [*_cluster(run, configurations), *inherited, *_load(run)]
    return ["quorumeter", "sweep", *(word for option in options for word in option)]


def _has_plain_range(run: Run) -> bool:
    """Whether the links are one uniform range without zones, which ``--delay A:B`` describes."""
    first = run.rows[0]
    uniform = same_links(1, first.delay_ms) if first.delay_ms else ()
    return {*first.links} <= {*uniform}


def _cluster(run: Run, configurations: Sequence[Configuration]) -> Iterator[tuple[str, ...]]:
    """Yield the options for a cluster like the run's, if another command started the sweep."""
    manifest, spec = run.manifest, run.manifest.cluster
    engine, is_started = wording.engine_of(manifest), spec.place == "local"
    if spec.attached:
        yield "--attach", manifest.leader_url
        yield from (("--follower", url) for url in spec.attached.follower_urls)
        yield from (("--replica", name) for name in spec.attached.replica_names)
    else:
        yield "--engine", engine.name
        if not is_started:
            yield "--in", spec.place
    if is_started and engine.axis == "k":
        yield "--followers", str(manifest.followers)
    if engine.axis == "size":
        yield (
            "--size",
            ",".join(
                str(2 * k + 1)
                for k in sorted({configuration.k for configuration in configurations})
            ),
        )
    else:
        yield "--k", format_quorums(configuration.k for configuration in configurations)
    if run.rows[0].delay_model in engine.delay_models[1:] and not spec.attached:
        yield "--delay-model", run.rows[0].delay_model
    acks = list(dict.fromkeys(configuration.ack for configuration in configurations))
    if is_started and acks != [*engine.acks][:1]:
        yield "--ack", ",".join(acks)
    for setting in spec.assignments:
        yield "--set", setting
    if manifest.scenario.get("is_pinned"):
        yield ("--pin",)


def _load(run: Run) -> Iterator[tuple[str, str]]:
    """Yield the options for a load like the run's."""
    first, scenario = run.rows[0], run.manifest.scenario
    if custom := run.manifest.custom:
        yield from _custom_workload(custom)
    elif scenario.get("workload") not in {None, "writes", "seed"}:
        yield "--workload", scenario["workload"]
    if scenario.get("record_count"):
        yield "--record-count", str(scenario["record_count"])
    if first.rate is not None:
        yield "--rate", _number(first.rate)
    elif first.users is not None:
        yield "--users", str(first.users)
    if first.duration_s:
        yield "--duration", _number(first.duration_s)


def _custom_workload(custom: CustomWorkload) -> Iterator[tuple[str, str]]:
    generator = "pgbench" if custom.kind == "pgbench" else "locust"
    options = {
        "--pgbench" if custom.kind == "pgbench" else "-f": custom.path,
        "--host": custom.host,
        "--init": custom.init,
        f"--{generator}-options": shlex.join(custom.arguments),
    }
    return ((name, value) for name, value in options.items() if value)


def _options(words: Sequence[str], names: Collection[str]) -> Iterator[tuple[range, str]]:
    """Yield the positions and the value of each use of these options, with or without "="."""
    position = 0
    while position < len(words):
        word = re.sub(r"^-u(?=\d)", "--users=", words[position])
        name, has_value, value = ("--users" if word == "-u" else word).partition("=")
        takes_next = not has_value and (name in names or name in FREE_TEXT_OPTIONS)
        end = position + 1 + takes_next
        if name in names and end <= len(words):
            yield range(position, end), value if has_value else words[end - 1]
        position = end


def _values(words: Sequence[str], name: str) -> list[str]:
    return [value for _, value in _options(words, {name})]


def _without(words: Sequence[str], names: Collection[str]) -> list[str]:
    dropped = {position for positions, _ in _options(words, names) for position in positions}
    return [word for position, word in enumerate(words) if position not in dropped]


def _number(value: float) -> str:
    return exact(value).replace(",", "")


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
        if configuration.stamp == "saturated"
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
