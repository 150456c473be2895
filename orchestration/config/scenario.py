"""The frozen, validated settings of a sweep, and the order of its trials. Does no I/O."""

import random
from collections.abc import Collection, Mapping
from copy import replace
from dataclasses import dataclass, fields
from itertools import groupby
from typing import Literal, Self, get_args

import msgspec

from orchestration.config import limits
from orchestration.config.custom_workload import ALL_REQUESTS, CustomWorkload
from orchestration.config.thresholds import parse_thresholds
from orchestration.engines.interface import registry
from orchestration.engines.interface.cluster_fields import scenario_fields
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import Ack, ClusterSpec
from orchestration.errors import UsageError
from orchestration.load.contract.plan import LoadPlan, LoadSettings
from orchestration.load.contract.workload import YCSB
from orchestration.text import series

BuiltInWorkload = Literal[
    "writes", "mixed", "seed", "ycsb-a", "ycsb-b", "ycsb-c", "ycsb-d", "ycsb-e", "ycsb-f"
]
Workload = Literal[BuiltInWorkload, "custom"]

WORKLOADS: tuple[Workload, ...] = get_args(BuiltInWorkload)

# Reports show the latency of the first of these operations that the workload has.
HEADLINES = ("write", "read_modify_write", "read", ALL_REQUESTS)
# The `attempt` of a trial that never counts.
BURN_IN = 0
LONGEST_BURN_IN_S = 10.0
# Estimates for two cores: Locust's start and end around each trial, drawing the report, and writing
# a workload's records before the first trial.
TRIAL_OVERHEAD_S = 0.5
REPORT_S = 3.0
# A guess at the time that the command of --app needs to start a small application.
APP_START_S = 3.0
LOADED_KEYS_PER_S = 10_000.0
LOADED_BYTES_PER_S = 10 * 2**20
# One change of k with --set-quorum. Patroni applies it in a loop that runs every 10 s by default.
QUORUM_COMMAND_S = 10.0
# A node's memory for each key besides its value: name, version, places in tables.
KEY_BYTES = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario(LoadSettings):
    """Everything that decides what a sweep does; the same scenario gives the same plan.

    Attributes:
        name: the run's name, and that of its results' folder.
        cluster: the cluster under test. If the sweep runs several, it is the largest of
            `clusters`, with the first of ``acks``.
        workload: the kind of load; ``locustfiles/`` has each, except for "custom".
        custom: the user's own workload, if ``workload`` is "custom".
        quorums: the write quorums k to measure, ascending, each within 0..n.
        trials: the number of trials per k, which is also the number of blocks.
        warmup_s: discarded at the start of each trial.
        duration_s: the measured window; None ends a trial by ``total_requests`` alone.
        rate_per_s: arrivals per second of an open loop; None for a closed loop.
        users: clients of a closed loop, back to back. In an open loop it is None, unless it fixes
            the number of an ordinary locustfile's users that take the tasks.
        total_requests: requests after which a trial ends; None ends it by ``duration_s``.
        record_count: number of distinct keys; None uses the workload's default.
        value_bytes: smallest and largest size of a value; None uses the workload's default.
        processes: load processes that share the load.
        seed: decides the order of trials, the arrivals, the keys and the link delays.
        acks: when nodes acknowledge, such as "memory" or "fsync"; every k is measured with each.
            "" for a cluster that is not started here.
        is_pinned: nodes and load generator run on separate cores.
        is_quick: one run at k=0 measures every k of a block, from the times at which the leader
            received each follower's acknowledgment.
        thresholds: objectives that decide the exit code, such as "p99 < 50ms at k=3".
    """

    workload: Workload
    cluster: ClusterSpec
    quorums: tuple[int, ...]
    trials: int
    warmup_s: float
    duration_s: float | None
    rate_per_s: float | None
    users: int | None
    total_requests: int | None
    record_count: int | None = None  # type: ignore[assignment]
    value_bytes: tuple[int, int] | None = None  # type: ignore[assignment]
    seed: int
    name: str = ""
    processes: int = 1
    acks: tuple[Ack, ...] = ("memory",)
    is_pinned: bool = False
    is_quick: bool = False
    thresholds: tuple[str, ...] = ()
    custom: CustomWorkload | None = None

    def __post_init__(self) -> None:
        """Raise UsageError, naming the option, for a value that cannot be run."""
        limits.TRIALS.check(self.trials, "--trials")
        limits.WARMUP.check(self.warmup_s, "--warmup")
        limits.SEED.check(self.seed, "--seed")
        if not self.quorums:
            raise UsageError("--k is empty. Pass at least one write quorum, such as --k 1.")
        for k in self.quorums:
            limits.whole(0, self.cluster.followers).check(k, "--k")
        limits.PROCESSES.check(self.processes, "--processes")
        if self.is_pinned and self.cluster.place != "local":
            raise UsageError(
                "--pin (or pin in a scenario file) applies only to local nodes. Omit it, or run "
                "the nodes as local processes."
            )
        if self.read_from == "followers" and not self.cluster.followers:
            raise UsageError(
                "--read-from followers requires at least one follower. Add a follower, or read "
                "from the leader."
            )
        self._check_custom()
        self._check_thresholds()
        self._check_loop()
        self._check_load()
        self._check_quick()

    def _check_custom(self) -> None:
        custom, engine = self.custom, self.engine
        attached = self.cluster.attached
        has_command = attached is not None and bool(attached.quorum_command)
        has_application = custom is not None and custom.kind == "locust"
        if has_command and engine.quorum_is_of == "client" and not has_application:
            raise UsageError(
                f"With {engine.display_name}, --set-quorum reconfigures your application, but this "
                "load sends k itself. Omit --set-quorum, or pass the application's locustfile "
                "with -f."
            )
        if custom is None:
            return
        if self.is_quick:
            raise UsageError(
                f"--quick cannot be used with {custom.name}, because it assumes that each request "
                "waits for the quorum exactly once. Omit --quick."
            )
        if custom.kind == "locust" and not has_command:
            custom.check_quorum_applies(engine)

    def _check_thresholds(self) -> None:
        for threshold in parse_thresholds(self.thresholds, "--threshold"):
            if threshold.quorums and not set(threshold.quorums) & set(self.quorums):
                raise UsageError(
                    f"The threshold {threshold.text!r} does not apply to any measured write quorum "
                    f"(--k is {limits.format_quorums(self.quorums)}). Change the threshold or --k."
                )
            if threshold.request and self.custom is None:
                raise UsageError(
                    f"The threshold {threshold.text!r} names a request, but only your own workload "
                    "has named requests. Remove the name, or pass -f or --pgbench."
                )
            if self.custom is not None:
                if threshold.operation and self.custom.kind != "key-value":
                    raise UsageError(
                        f"The threshold {threshold.text!r} refers to an operation of the built-in "
                        f"workloads. Put the name of a request of {self.custom.name} in quotes."
                    )
            elif threshold.operation and threshold.operation not in self.shares:
                raise UsageError(
                    f"The threshold {threshold.text!r} refers to an operation that the "
                    f"{limits.shown_spelling(self.workload)} workload does not have. Use "
                    f"{series(sorted(self.shares), 'or')}, or choose another workload."
                )

    def _check_loop(self) -> None:
        if self.rate_per_s is None and self.users is None:
            raise UsageError("Pass either --rate (open loop) or --users (closed loop).")
        if self.rate_per_s is not None and self.users is not None and not self.has_plain_users:
            raise UsageError(
                "--users can be combined with a rate only for an ordinary locustfile, whose "
                "users take the tasks. This workload needs no users for that, so omit --users."
            )
        if self.schedules_tasks and self.total_requests is not None:
            raise UsageError(
                "total_requests cannot limit a locustfile that runs at a fixed rate, because that "
                "rate counts tasks. Remove it from the scenario file, and pass --duration."
            )

    def _check_load(self) -> None:
        if self.rate_per_s is not None:
            limits.RATE.check(self.rate_per_s, "--rate")
        if self.users is not None:
            limits.USERS.check(self.users, "--users")
            if self.users < self.processes:
                raise UsageError(
                    f"--users is {self.users}, but each of the {self.processes} load generator "
                    "processes needs at least one client. Increase --users, or use fewer "
                    "processes."
                )
        if self.duration_s is None and self.total_requests is None:
            raise UsageError("The trials have no time limit and no request limit. Pass --duration.")
        if self.duration_s is not None:
            limits.DURATION.check(self.duration_s, "--duration")
        if self.total_requests is not None:
            limits.TOTAL_REQUESTS.check(self.total_requests, "TOTAL_WRITES")
        for name, limit in limits.LOAD.items():
            if (value := getattr(self, name)) is not None:
                limit.check(value, limits.option_of(name))

    def _check_quick(self) -> None:
        if not self.is_quick:
            return
        if not self.engine.reports_waits:
            raise UsageError(
                f"--quick works only with the built-in store, because {self.engine.name} does not "
                "report when each acknowledgment arrives. Omit --quick."
            )
        if self.rate_per_s is None:
            raise UsageError(
                "--quick requires a fixed --rate (open loop), because clients that wait for "
                "responses would send fewer requests at a higher k. Use --rate, or omit --quick."
            )
        if self.cluster.place == "attached" and 0 not in self.quorums:
            raise UsageError(
                "--quick runs your cluster at k=0, where a leader failure can lose acknowledged "
                "writes. Add 0 to --k to allow that, or omit --quick."
            )

    def as_dict(self) -> dict[str, object]:
        """Return the settings as they are stored in the manifest."""
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        values |= scenario_fields(values.pop("cluster"))
        values["custom"] = msgspec.json.decode(msgspec.json.encode(self.custom))
        return {name: list(v) if isinstance(v, tuple) else v for name, v in values.items()}

    @classmethod
    def from_dict(cls, values: Mapping[str, object], cluster: ClusterSpec) -> Self:
        """The inverse of `as_dict`; a ValueError names an invalid setting."""
        return msgspec.convert({**values, "cluster": msgspec.to_builtins(cluster)}, cls)

    @property
    def shares(self) -> dict[str, float]:
        """The fraction of each operation, by recorded name. Inserts count as writes."""
        if self.custom is not None:
            return {ALL_REQUESTS: 1.0}
        if self.workload in YCSB:
            shares = YCSB[self.workload].shares
            return {"write" if name == "insert" else name: share for name, share in shares.items()}
        if self.workload == "mixed":
            mixed = {"write": 1 - self.read_share, "read": self.read_share}
            return {name: share for name, share in mixed.items() if share}
        return {"write": 1.0}

    @property
    def headline(self) -> str:
        """The operation whose latencies are reported first."""
        return next(name for name in HEADLINES if name in self.shares)

    @property
    def has_plain_users(self) -> bool:
        """Whether the load comes from Locust users that know nothing of Quorumeter."""
        return self.custom is not None and self.custom.kind == "locust"

    @property
    def schedules_tasks(self) -> bool:
        """Whether an ordinary locustfile's users take their tasks from a schedule."""
        return self.has_plain_users and self.rate_per_s is not None

    @property
    def rate_unit(self) -> str:
        return "tasks/s" if self.has_plain_users else "requests/s"

    @property
    def uses_locust(self) -> bool:
        return self.custom is None or self.custom.kind != "pgbench"

    @property
    def engine(self) -> Engine:
        return registry.find(self.cluster.engine)

    def clusters(self) -> tuple[ClusterSpec, ...]:
        """Return the clusters that run side by side: one per acknowledgment level and size."""
        specs = (self._cluster_at(ack, k) for ack in self.acks for k in self.quorums)
        return tuple(dict.fromkeys(specs))

    def cluster_of(self, trial: PlannedTrial) -> ClusterSpec:
        return self._cluster_at(trial.ack, trial.k)

    def _cluster_at(self, ack: Ack, k: int) -> ClusterSpec:
        spec = replace(self.cluster, ack=ack)
        is_resized = self.engine.axis == "size" and spec.attached is None
        return spec.with_followers(2 * k) if is_resized else spec

    def run_of(self, trial: PlannedTrial) -> PlannedTrial:
        """The run of the load generator that measures a trial; trials of a quick sweep share it."""
        return replace(trial, k=0) if self.is_quick else trial

    @property
    def start_s(self) -> float:
        """Expected time to start all clusters, and any application."""
        clusters_s = self.engine.places.get(self.cluster.place, 0.0) * len(self.clusters())
        return clusters_s + (APP_START_S if self.custom and self.custom.app else 0.0)


@dataclass(frozen=True, slots=True)
class PlannedTrial:
    """One trial of the plan: block ``block``, write quorum ``k``.

    All trials of a block share ``seed``, so that they see the same arrivals and keys, and their
    differences are paired.

    Attributes:
        ack: when the nodes of the trial's cluster acknowledge.
        rate_per_s: arrivals per second; None for the scenario's rate.
        attempt: above 1 for a trial that is measured again; `BURN_IN` for one that never counts.
        duration_s: the measured window; None for the scenario's.
        pilot_step: its number among the trials of the pilot, from 1; 0 for other trials.
        key_prefix: what an existing cluster requires before the keys of its load.
        users, warmup_s: what scheduled tasks need; None for the scenario's.
        head_start: how many tasks each user of an ordinary locustfile runs before the warm-up.
        purpose: the name of a load that only prepares trials, such as "survey".
    """

    block: int
    k: int
    seed: int
    ack: Ack = ""
    rate_per_s: float | None = None
    attempt: int = 1
    duration_s: float | None = None
    pilot_step: int = 0
    key_prefix: str = ""
    users: int | None = None
    warmup_s: float | None = None
    head_start: int = 0
    purpose: str = ""

    @property
    def folder(self) -> str:
        """Name of the trial's folder, unique in the run."""
        if self.purpose:
            return self.purpose
        first = "burnin" if self.attempt == BURN_IN else f"block{self.block}"
        parts = [f"pilot{self.pilot_step}" if self.pilot_step else first, f"k{self.k}", self.ack]
        if self.rate_per_s is not None:
            parts.append(f"rate{self.rate_per_s:g}")
        if self.attempt > 1:
            parts.append(f"attempt{self.attempt}")
        return "-".join(part for part in parts if part)


def plan(scenario: Scenario) -> tuple[PlannedTrial, ...]:
    """Return the trials in execution order, as randomized complete blocks.

    Each block has every k once, in shuffled order, so that a machine that becomes slower affects
    all k alike.
    """
    shuffler = random.Random(scenario.seed)  # noqa: S311 - reproducible order, no secret
    trials: list[PlannedTrial] = []
    for block in range(scenario.trials):
        order = [(k, ack) for ack in scenario.acks for k in scenario.quorums]
        shuffler.shuffle(order)
        seed = (scenario.seed + block) % (limits.SEED.high + 1)
        trials.extend(PlannedTrial(block=block, k=k, seed=seed, ack=ack) for k, ack in order)
    return tuple(trials)


def burn_ins(scenario: Scenario) -> tuple[PlannedTrial, ...]:
    """For each cluster, a first trial that never counts; none if trials have no warm-up.

    The first trial after a start is slower: code runs for the first time, connections are opened.
    It uses the largest k, whose writes wait for the most followers. A quick sweep has none.
    """
    if not scenario.warmup_s or scenario.is_quick:
        return ()
    by_k = sorted(plan(scenario), key=lambda trial: trial.k)
    largest = {scenario.cluster_of(trial): trial for trial in by_k}
    duration_s = LONGEST_BURN_IN_S if (scenario.duration_s or 0.0) > LONGEST_BURN_IN_S else None
    return tuple(
        replace(trial, attempt=BURN_IN, duration_s=duration_s) for trial in largest.values()
    )


def runs(scenario: Scenario) -> set[PlannedTrial]:
    """All planned runs of the load generator."""
    return {scenario.run_of(trial) for trial in (*burn_ins(scenario), *plan(scenario))}


def expected_trial_s(scenario: Scenario, k: int, duration_s: float | None = None) -> float:
    """Expected time of a trial at ``k``, without Locust's start and end."""
    duration_s = duration_s or scenario.duration_s
    if scenario.total_requests is None:
        return scenario.warmup_s + (duration_s or 0.0)
    # The k-th of n uniform delays has the mean a + (b - a) k / (n + 1) (David and Nagaraja,
    # Order Statistics, 2003, 2.2).
    low, high = scenario.cluster.delay_ms or (0.0, 0.0)
    # On a fifo link a write waits for those of other clients: it takes about the longest delay.
    share = 1.0 if scenario.cluster.delay_model == "fifo" else k / (scenario.cluster.followers + 1)
    wait_s = (low + (high - low) * share) / 1_000 if k else 0.0
    spacing_s = 1 / scenario.rate_per_s if scenario.rate_per_s else wait_s / (scenario.users or 1)
    writes_s = scenario.total_requests * spacing_s
    return min(writes_s + 1.0, scenario.warmup_s + (duration_s or writes_s + 1.0))


def records_of(scenario: Scenario) -> tuple[int, int]:
    """Number of keys that a workload writes before the first trial, and a value's mean size."""
    if not scenario.workload.startswith("ycsb"):
        return 0, 0
    return scenario.record_count or LoadPlan().record_count, sum(
        scenario.value_bytes or LoadPlan().value_bytes
    ) // 2


def records_bytes(scenario: Scenario) -> int:
    """Expected memory of all nodes for the workload's records."""
    keys, value_bytes = records_of(scenario)
    nodes = sum(cluster.followers + 1 for cluster in scenario.clusters())
    return keys * (value_bytes + KEY_BYTES) * nodes


def written_bytes(scenario: Scenario) -> int:
    """Expected size of all writes of a sweep on one node, as if each had a new key.

    Writes of a closed loop are left out, since their number is not known. So are those of a user's
    own transactions, whose size is not known.
    """
    if scenario.custom is not None and scenario.custom.kind != "key-value":
        return 0
    in_trial = scenario.total_requests or (scenario.rate_per_s or 0) * expected_trial_s(scenario, 0)
    writes = in_trial * len(runs(scenario)) + records_of(scenario)[0]
    value_bytes = sum(scenario.value_bytes or LoadPlan().value_bytes) // 2
    return round(writes * (value_bytes + KEY_BYTES))


def expected_loading_s(scenario: Scenario) -> float:
    """Expected time to write the records once on each cluster."""
    keys, value_bytes = records_of(scenario)
    once_s = max(keys / LOADED_KEYS_PER_S, keys * value_bytes / LOADED_BYTES_PER_S)
    return once_s * len(scenario.clusters())


def _remaining_runs(scenario: Scenario, done: Collection[PlannedTrial]) -> list[PlannedTrial]:
    """The runs of the load generator for the missing trials and their burn-ins, in order."""
    missing = [trial for trial in plan(scenario) if trial not in done]
    in_use = {scenario.cluster_of(trial) for trial in missing}
    warming = [trial for trial in burn_ins(scenario) if scenario.cluster_of(trial) in in_use]
    return list(dict.fromkeys(map(scenario.run_of, (*warming, *missing))))


def quorum_commands(scenario: Scenario, done: Collection[PlannedTrial] = ()) -> int:
    """How often the command of ``--set-quorum`` runs: for each change of k, and to restore k."""
    attached = scenario.cluster.attached
    if attached is None or not attached.quorum_command:
        return 0
    return len(list(groupby(run.k for run in _remaining_runs(scenario, done)))) + 1


def expected_measuring_s(scenario: Scenario, done: Collection[PlannedTrial] = ()) -> float:
    """Expected time of the trials that are not done, with their burn-ins and changes of k."""
    remaining = _remaining_runs(scenario, done)
    trials_s = sum(
        expected_trial_s(scenario, run.k, run.duration_s) + TRIAL_OVERHEAD_S for run in remaining
    )
    changes_s = quorum_commands(scenario, done) * QUORUM_COMMAND_S
    return expected_loading_s(scenario) + trials_s + changes_s


def expected_duration_s(scenario: Scenario, done: Collection[PlannedTrial] = ()) -> float:
    """Expected time of a sweep, from its start to its report."""
    return scenario.start_s + expected_measuring_s(scenario, done) + REPORT_S
