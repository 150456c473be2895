"""The format of ``advice.json``, which has an entry per engine although a memo has only one."""

import msgspec

from orchestration.decide.advise.summary import (
    Advice,
    Answers,
    Conditions,
    ExistingCluster,
    Option,
    OwnWorkload,
    RehearsedFault,
    UnpassedRehearsal,
)


class AdviceFile(msgspec.Struct, frozen=True, kw_only=True):
    """The results. A field that is by engine has at most one entry.

    Attributes:
        runs, warnings: the runs that were combined, and reasons to doubt the combination.
        conditions: the user's inputs.
        options: one per k.
        chosen: by engine, the smallest k that meets all requirements. It is below ``in_force`` only
            with ``--require``, or if that k does not sustain the rate.
        in_force: by engine, the k that the user's cluster has today, if it is known.
        equal_links: the engines whose sweep was local, with the same delays for every follower.
        zones: by engine, the zone of each node, starting with the leader.
        settings, fault_settings: by engine, the ``--set`` values of the sweep and of the chaos run.
        commands: the command lines of the runs and of ``advise``.
        follower_names, left_out_names: by engine, the replicas that an attached sweep or an
            estimate counted and excluded.
        repeat_commands: by engine and by each other acknowledgment level, the commands that repeat
            the runs with that level.
        workloads: by engine, the custom workload if it gave the costs.
        existing: by engine, the user's own cluster.
        rehearsed: by engine, the newest result of each rehearsed fault.
        simulated: the engines whose sweep had simulated link delays.
        requests: by engine, the request whose latency is shown and tested; empty for all writes.
        provisional: by engine, the smallest k that may meet all requirements, if it lacks only
            further failovers in ``chaos``. The memo describes it, and no larger k is ``chosen``.
        skipped_losses: by engine, the skipped runs that lost writes and may be of this cluster.
        unpassed_rehearsals: by engine, the rehearsals that the headline warns of.
        inconclusive_sweeps: by engine, the badge of the sweep if that is inconclusive as a whole.
        answers: by engine, the three answers if the runs measured an application.
    """

    schema: int = 1
    runs: list[str]
    warnings: list[str]
    conditions: Conditions
    options: list[Option]
    chosen: dict[str, int]
    in_force: dict[str, int] = {}
    equal_links: list[str] = []
    zones: dict[str, dict[str, str]] = {}
    settings: dict[str, list[str]] = {}
    fault_settings: dict[str, tuple[str, ...]] = {}
    commands: list[str] = []
    follower_names: dict[str, tuple[str, ...]] = {}
    left_out_names: dict[str, tuple[str, ...]] = {}
    repeat_commands: dict[str, dict[str, list[str]]] = {}
    workloads: dict[str, OwnWorkload] = {}
    existing: dict[str, ExistingCluster] = {}
    rehearsed: dict[str, list[RehearsedFault]] = {}
    simulated: list[str] = []
    requests: dict[str, str] = {}
    provisional: dict[str, int] = {}
    skipped_losses: dict[str, list[str]] = {}
    unpassed_rehearsals: dict[str, list[UnpassedRehearsal]] = {}
    inconclusive_sweeps: dict[str, str] = {}
    answers: dict[str, Answers] = {}


def as_file(advice: Advice) -> AdviceFile:
    def by_engine[Value](value: Value | None) -> dict[str, Value]:
        return {} if value is None else {advice.engine: value}

    is_swept = any(option.latency for option in advice.options)
    has_chaos = any(option.outcome for option in advice.options)
    return AdviceFile(
        runs=advice.runs,
        warnings=advice.warnings,
        conditions=advice.conditions,
        options=advice.options,
        chosen=by_engine(advice.chosen),
        in_force=by_engine(advice.in_force),
        equal_links=[advice.engine] if advice.has_equal_links else [],
        zones=by_engine(advice.zones or None),
        settings=by_engine(advice.settings if is_swept else None),
        fault_settings=by_engine(advice.fault_settings if has_chaos else None),
        commands=advice.commands,
        follower_names=by_engine(advice.follower_names or None),
        left_out_names=by_engine(advice.left_out_names or None),
        repeat_commands=by_engine(advice.repeat_commands),
        workloads=by_engine(advice.workload),
        existing=by_engine(advice.existing),
        rehearsed=by_engine(advice.rehearsed or None),
        simulated=[advice.engine] if advice.is_simulated else [],
        requests=by_engine(advice.request if is_swept else None),
        provisional=by_engine(advice.provisional),
        skipped_losses=by_engine(advice.skipped_losses or None),
        unpassed_rehearsals=by_engine(advice.unpassed_rehearsals or None),
        inconclusive_sweeps=by_engine(advice.inconclusive_sweep or None),
        answers=by_engine(advice.answers),
    )
