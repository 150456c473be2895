"""The conditions under which a run was made, and how those of two runs differ; pure.

Every command that compares runs uses `RunConditions.differences`, and lists only the fields that
*may* differ. So a new field is compared everywhere until a command says otherwise.
"""

import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from copy import replace
from dataclasses import dataclass, field, fields
from typing import Any, Final, Literal, NamedTuple, cast

import msgspec

from orchestration.analysis.links import Link, leaders_zone, same_links
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.fault_names import shown_name
from orchestration.config.limits import format_quorums
from orchestration.engines.interface.cluster_fields import clusters_of
from orchestration.engines.interface.identity import Identity, Relation, identify
from orchestration.engines.interface.spec import NO_DELAY_MS, ClusterSpec, DelayModel
from orchestration.engines.interface.unknown import known_ack
from orchestration.failover.drill.records import DrillRun, Setting
from orchestration.failover.rehearsal.records import RehearsalManifest
from orchestration.latency.records.run import Manifest, Run
from orchestration.load.contract.passwords import mask_secrets, shown_command
from orchestration.report.markup import literal
from orchestration.report.settings import KEY_VALUE_SETTINGS, digest_text, label_of, value_text
from orchestration.runs.engines import recorded_engine
from orchestration.runs.manifest import RunHeader
from orchestration.text import exact, series

Group = Literal["cluster", "deployment", "workload", "load", "timing", "machine"]

DEFAULT: Final = "the default"
_VERSION: Final = re.compile(r"\d+(?:\.\d+)+")
_LOOPBACK: Final = re.compile(r"(?:127\.0\.0\.1|localhost|\[::1\])(?:[:/]|$)")


def _condition(group: Group, option: str = "", label: str = "", *, is_shown: bool = True) -> Any:
    """Declare a field of `RunConditions`. Without a label, it has that of the setting."""
    metadata = {"group": group, "option": option, "label": label, "is_shown": is_shown}
    return field(default=None, metadata=metadata)


class Difference(NamedTuple):
    """A field of `RunConditions` that differs between two runs.

    Attributes:
        option: the option that sets the field, if there is one.
        values: ours and theirs; None if they are not to be shown.
    """

    name: str
    label: str
    option: str
    values: tuple[str, str] | None

    def describe(self, ours: str, theirs: str) -> str:
        """Return "cores: 2 in BASE, 4 in NEW" as markup, given "in BASE" and "in NEW"."""
        if self.values is None:
            return literal(self.label)
        label, our_value, their_value = map(literal, (self.label, *self.values))
        return f"{label}: {our_value} {ours}, {their_value} {theirs}"


@dataclass(frozen=True, slots=True, kw_only=True)
class RunConditions:
    """Everything that can change the results of a run, in the order in which it is reported.

    A value is the text that the reader sees, so two values never differ while they read the same.
    None is unknown, and differs from nothing: the run did not record the field, or has no such
    setting. A tuple has a value per follower, and a mapping one per name. Only the entries that
    both runs have are compared.

    Shell commands are not shown, because they can contain passwords.
    """

    engine: str | None = _condition("cluster", "--engine")
    followers: str | None = _condition("cluster", "--followers", "number of followers")
    ack: str | None = _condition("cluster", "--ack", "acknowledgment level")
    settings: Mapping[str, str] | None = _condition("cluster", "--set", "setting")
    delays: tuple[str, ...] | None = _condition("cluster", "--delay", "link delay")
    zones: tuple[str, ...] | None = _condition("cluster", "--delay", "zone")
    leader_zone: str | None = _condition("cluster", "--leader-zone", "leader's zone")
    delay_model: str | None = _condition("cluster", "--delay-model")

    place: str | None = _condition("deployment", "--in")
    cluster: Identity | None = _condition("deployment", "--attach", is_shown=False)  # noqa: RUF009
    engine_version: str | None = _condition("deployment", label="server version")
    replica_names: str | None = _condition("deployment", "--replica", "followers that count")
    quorum_command: str | None = _condition(
        "deployment", "--set-quorum", "--set-quorum command", is_shown=False
    )

    workload_kind: str | None = _condition("workload", label="kind of workload")
    workload: str | None = _condition("workload", "--workload")
    operation: str | None = _condition("workload", "--workload")
    scripts: str | None = _condition("workload", "--pgbench", "mix of pgbench scripts")
    workload_digest: str | None = _condition("workload")
    workload_options: str | None = _condition("workload")
    scale: str | None = _condition("workload", "--scale")
    init_digest: str | None = _condition("workload", "--init")
    host: str | None = _condition("workload", "--host")
    app: str | None = _condition("workload", "--app", is_shown=False)
    record_count: str | None = _condition("workload", "--record-count")
    request_distribution: str | None = _condition("workload", "--request-distribution")
    value_bytes: str | None = _condition("workload", "--value-bytes")
    read_share: str | None = _condition("workload", "--read-share")
    read_from: str | None = _condition("workload", "--read-from", "source of reads")

    rate_per_s: str | None = _condition("load", "--rate")
    write_rate: str | None = _condition("load", "--rate")
    users: str | None = _condition("load", "--users", "number of users")
    spawn_rate: str | None = _condition("load", "--spawn-rate")
    arrivals: str | None = _condition("load", "--arrivals")
    processes: str | None = _condition("load", "--processes")
    reader: str | None = _condition("load", "--reader", "use of --reader")
    trigger: str | None = _condition("load", "--trigger", is_shown=False)
    faults: str | None = _condition("load", "--faults")

    machine_id: str | None = _condition("machine")
    cpu: str | None = _condition("machine")
    cores: str | None = _condition("machine")
    cpu_quota: str | None = _condition("machine")
    memory_gib: str | None = _condition("machine")
    kernel: str | None = _condition("machine")
    python: str | None = _condition("machine")
    locust: str | None = _condition("machine")
    is_pinned: str | None = _condition("machine", "--pin")

    is_quick: str | None = _condition("timing", "--quick")
    quorums: str | None = _condition("timing", "--k", "k")
    trials: str | None = _condition("timing", "--trials")
    fault_s: str | None = _condition("timing", label="length of a fault")
    timeout_s: str | None = _condition("timing", "--timeout", "timeout")
    settle_s: str | None = _condition("timing", "--settle", "settling time")
    total_requests: str | None = _condition("timing")
    duration_s: str | None = _condition("timing", "--duration")
    warmup_s: str | None = _condition("timing", "--warmup")

    def differences(self, other: RunConditions, free: Collection[str]) -> list[Difference]:
        """Return what both runs know and differ in, except for the fields named in `free`."""
        differences = []
        for condition in fields(self):
            name, about = condition.name, condition.metadata
            ours, theirs = getattr(self, name), getattr(other, name)
            if name in free or ours is None or theirs is None:
                continue
            differences += [
                Difference(name, label, about["option"], values if about["is_shown"] else None)
                for label, values in _unequal(about["label"] or label_of(name), ours, theirs)
            ]
        return differences

    def with_cluster(self, spec: ClusterSpec) -> RunConditions:
        """Return these conditions on another cluster. What the spec leaves open is unknown."""
        links = spec.link_per_follower if spec.links else ()
        attached = spec.attached
        engine = recorded_engine(spec.engine)
        # An existing cluster has its own configuration instead of the defaults.
        defaults = {name: next(iter(values)) for name, values in engine.settings.items()}
        return replace(
            self,
            engine=engine.display_name,
            followers=str(spec.followers),
            ack=known_ack(spec.ack),
            settings=spec.settings if attached else {**defaults, **spec.settings},
            delays=tuple(map(_delay_text, links)) or None,
            zones=tuple(link.zone or "none" for link in links) or None,
            leader_zone=leaders_zone(links)[0] or None,
            delay_model=spec.delay_model if can_reorder(links) else None,
            place=spec.place,
            replica_names=(series(sorted(attached.replica_names)) or "all") if attached else None,
            quorum_command=attached.quorum_command if attached else None,
        )


def names_in(*groups: Group) -> frozenset[str]:
    """Return the names of the fields of `RunConditions` in these groups."""
    return frozenset(
        condition.name
        for condition in fields(RunConditions)
        if condition.metadata["group"] in groups
    )


def implied_by_k(*runs: Run) -> frozenset[str]:
    """Return the fields that cannot be made equal. With a majority quorum, k sets the size."""
    axes = {recorded_engine(run.manifest.cluster.engine).axis for run in runs}
    return frozenset({"followers"} if "size" in axes else ())


def can_reorder(links: Collection[Link]) -> bool:
    """Whether the delay model matters. With a constant delay, no write overtakes another."""
    return any(link.min_ms < link.max_ms for link in links)


def _unequal(label: str, ours: Any, theirs: Any) -> Iterator[tuple[str, tuple[str, str]]]:
    """Yield the label and both texts of each part in which two known values differ."""
    if isinstance(ours, Identity):
        relation = ours.relation_to(theirs)
        if relation is not Relation.SAME:
            yield label if relation is Relation.OTHER else "address", (ours.address, theirs.address)
    elif isinstance(ours, Mapping):
        for name, value in ours.items():
            if theirs.get(name, value) != value:
                yield f"{label} {name}", (value, theirs[name])
    elif isinstance(ours, tuple):
        pairs = [*zip(ours, theirs, strict=False)]
        for number, pair in enumerate(pairs, 1):
            if pair[0] != pair[1]:
                yield f"{label} of follower {number}" if len({*pairs}) > 1 else label, pair
                return
    elif ours != theirs:
        yield label, (ours, theirs)


# --------------------------------------------------------------------------------------------------
# The conditions of each type of run.

# The fields of `RunConditions` that have the name of a setting of the scenario, or of the machine.
_OF_SCENARIO: Final = names_in("workload", "load", "timing") | {"is_pinned"}
_OF_MACHINE: Final = names_in("machine")


def of_sweep(run: Run) -> RunConditions:
    """Return the conditions of a sweep or a search.

    The trials take precedence over the manifest, whose settings leave open what an existing cluster
    decides for itself.
    """
    manifest = run.manifest
    spec = max(manifest.observed_clusters, key=lambda cluster: cluster.followers)
    conditions = replace(_of_settings(manifest), **_machine(manifest))
    if run.rows:
        row = max(run.rows, key=lambda row: row.followers)
        rates = sorted({row.rate for row in run.rows if row.rate is not None})
        spec = replace(
            spec,
            followers=row.followers,
            links=row.links or same_links(1, row.delay_ms or NO_DELAY_MS),
            delay_model=cast("DelayModel", row.delay_model),
        )
        conditions = replace(
            conditions,
            operation=None if row.is_custom else row.operation,
            rate_per_s=series(value_text("rate_per_s", rate) for rate in rates) or "none",
            users=value_text("users", row.users or manifest.scenario.get("users")),
            duration_s=value_text("duration_s", row.duration_s or None),
            warmup_s=value_text("warmup_s", row.warmup_s),
        )
    conditions = conditions.with_cluster(spec)
    engine = recorded_engine(spec.engine)
    if spec.attached:
        identity = identify(engine, spec.attached.url, manifest.revealed)
        # A cluster on this machine gets a new port and identifier each time that it is created.
        is_nearby = not identity.address or _LOOPBACK.match(identity.address)
        conditions = replace(
            conditions,
            cluster=None if is_nearby else identity,
            settings={**dict.fromkeys(engine.settings, "not set"), **spec.settings},
        )
    return replace(
        conditions,
        ack=known_ack(series(sorted({row.ack or manifest.ack for row in run.rows}))),
        engine_version=_version(manifest.engine_version),
    )


def of_calibration(scenario: Mapping[str, Any]) -> RunConditions:
    """Return the conditions of a calibration, whose file has only the scenario of its first run."""
    of_cluster = {
        "engine": scenario.get("engine", "local"),
        "followers": scenario.get("followers", 0),
    }
    with suppress(AttributeError, TypeError, ValueError):  # the file was edited
        clusters = msgspec.to_builtins(clusters_of(scenario, {}, ack="memory", **of_cluster))
        fields = {"run": "", "scenario": scenario, "clusters": clusters, **of_cluster}
        manifest = msgspec.convert(fields, Manifest)
        conditions = _of_settings(manifest)
        if "followers" in scenario:
            conditions = conditions.with_cluster(manifest.cluster)
        return replace(conditions, ack=series(sorted(manifest.settings.acks)) or None)
    return RunConditions()


def of_drill(run: DrillRun) -> RunConditions:
    manifest, plan = run.manifest, run.manifest.plan
    engine = recorded_engine(plan.engine)
    later = (setting.revealed for setting in run.events(Setting))
    return RunConditions(
        engine=engine.display_name,
        cluster=identify(engine, plan.url, manifest.revealed, later),
        engine_version=_version(manifest.engine_version),
        write_rate=exact(plan.rate_per_s),
        reader=value_text("reader", bool(plan.reader_url)),
        trigger=shown_command(plan.trigger),
        trials=str(plan.times),
        duration_s=exact(plan.duration_s),
        timeout_s=exact(plan.timeout_s),
        settle_s=exact(plan.settle_s),
        **_users(plan.workload, plan.users, plan.spawn_rate),
        **_machine(manifest),
    )


def of_rehearsal(manifest: RehearsalManifest) -> RunConditions:
    plan = manifest.plan
    return RunConditions(
        quorums=str(plan.k),
        write_rate=exact(plan.rate_per_s),
        faults=series(sorted(map(shown_name, plan.faults))),
        fault_s=exact(plan.fault_s),
        timeout_s=exact(plan.timeout_s),
        settle_s=exact(plan.settle_s),
        **_users(replace(plan.workload, app=plan.app), plan.users, plan.spawn_rate),
        **_machine(manifest),
    ).with_cluster(manifest.clusters[0])


def _of_settings(manifest: Manifest) -> RunConditions:
    custom = manifest.custom
    names = _OF_SCENARIO & manifest.scenario.keys()
    if custom and custom.kind != "key-value":
        names -= KEY_VALUE_SETTINGS
    texts: dict[str, Any] = {name: _setting_text(name, manifest.scenario[name]) for name in names}
    texts["quorums"] = format_quorums(manifest.settings.quorums) or None
    return RunConditions(**texts | (_workload(custom) if custom else {"workload_kind": "built-in"}))


def _setting_text(name: str, value: object) -> str:
    return DEFAULT if value is None and name in KEY_VALUE_SETTINGS else value_text(name, value)


def _users(workload: CustomWorkload | None, users: int, spawn_rate: float | None) -> dict[str, Any]:
    if workload is None:
        return {"workload_kind": "none"}
    spawning = DEFAULT if spawn_rate is None else exact(spawn_rate)
    return _workload(workload) | {"users": str(users), "spawn_rate": spawning}


def _workload(custom: CustomWorkload) -> dict[str, Any]:
    """Files are given by their digests, because their paths differ between checkouts."""
    texts = {
        "workload_kind": custom.kind,
        "workload": None,
        "workload_digest": digest_text(custom.digest) or None,
        "workload_options": mask_secrets(shlex.join(custom.arguments)) or "none",
        "init_digest": (digest_text(custom.init_digest) or None) if custom.init else "none",
    }
    if custom.kind != "pgbench":
        return texts | {
            "host": mask_secrets(custom.host) or "none",
            "app": shown_command(custom.app),
        }
    return texts | {
        "scripts": series(custom.mix) or (custom.name if custom.is_built_in else "file"),
        "scale": exact(custom.scale) if custom.scale else DEFAULT,
    }


def _machine(header: Manifest | RunHeader) -> dict[str, Any]:
    recorded = header.versions | header.machine
    # Without a quota there is no limit. Any other empty value could not be read.
    return {
        name: value_text(name, recorded[name])
        for name in _OF_MACHINE & recorded.keys()
        if recorded[name] or name == "cpu_quota"
    }


def _version(text: str) -> str | None:
    """Only the number counts, because the words around it depend on how the server was asked."""
    number = _VERSION.search(text)
    return number[0] if number else None


def _delay_text(link: Link) -> str:
    """Return "1 to 3 ms", followed by whatever else sets the link's delays apart."""
    (_, shortest_ms), *between, (_, longest_ms) = link.delay_ms
    text = value_text("delay_ms", (shortest_ms, longest_ms))
    if quantiles := [f"p{exact(100 * share)} {exact(ms)}" for share, ms in between]:
        text += f" ({', '.join(quantiles)})"
    if link.ack_ms:
        text += f" plus {exact(link.ack_ms)} ms per acknowledgment"
    return text
