"""Converts between a `ClusterSpec` and the separate fields that released run files have for it.

Manifests still contain those fields, for programs that read them. Manifests of released versions
contain nothing else, so their spec is derived from them.
"""

from collections.abc import Mapping, Sequence
from copy import replace
from pathlib import Path
from typing import Any, cast, get_args

import msgspec

from orchestration.analysis.links import Link, links_per_follower, same_links
from orchestration.compat import renamed
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.interface.spec import (
    NO_DELAY_MS,
    Ack,
    Attached,
    ClusterSpec,
    Compose,
    DelayModel,
    Local,
    Location,
)
from orchestration.errors import UsageError

_CLUSTER_FIELDS_OF_PLAN = frozenset(
    {"engine", "ack", "followers", "delay_ms", "links", "attached", "settings"}
)


def scenario_fields(spec: ClusterSpec) -> dict[str, Any]:
    """Return the fields of ``scenario`` that describe the cluster."""
    return {
        "engine": renamed.engine_field(spec.engine, spec.place),
        "place": spec.place,
        "followers": spec.followers,
        "delay_ms": list(spec.delay_ms) if spec.delay_ms else None,
        "links": msgspec.to_builtins(list(links_per_follower(spec.custom_links, spec.followers))),
        "delay_model": spec.delay_model,
        "settings": list(spec.assignments),
    }


def cluster_fields(spec: ClusterSpec) -> dict[str, Any]:
    """Return the top-level fields that describe the cluster of a sweep or a search."""
    fields = {"engine": renamed.engine_field(spec.engine, spec.place), "followers": spec.followers}
    if spec.attached is None:
        return fields
    attach = {
        "leader_url": spec.attached.url,
        "reached_urls": list(spec.attached.follower_urls),
        "replica_names": list(spec.attached.replica_names),
        "delay_ms": spec.delay_ms,
    }
    return {**fields, "attach": attach}


def check_resumable(path: Path, machine: Mapping[str, Any]) -> None:
    """Refuse to resume a sweep of the first version, the only one without a machine id."""
    if "machine_id" not in machine:
        raise UsageError(
            f"{path} cannot be resumed. It was measured by the first version of quorumeter, whose "
            "load generator added more latency, so old and new trials cannot be combined. Use "
            "quorumeter report to see its trials, or begin a new sweep."
        )


def clusters_of_sweep(
    scenario: Mapping[str, Any], attach: Mapping[str, Any], *, engine: str, followers: int, ack: str
) -> tuple[ClusterSpec, ...]:
    """Return the clusters of a sweep or a search, given the fields of its manifest.

    A field of ``scenario`` may be missing, because each version added some.
    """
    place = engine if engine in {"compose", "attached"} else scenario.get("place")
    location: Location = Compose() if place == "compose" else Local()
    if attach or place == "attached":
        location = Attached(
            attach.get("leader_url", ""),
            tuple(attach.get("reached_urls", ())),
            tuple(attach.get("replica_names", ())),
        )
    name = renamed.engine_name(engine)
    is_attached = isinstance(location, Attached)
    delay_ms = attach.get("delay_ms") if attach else scenario.get("delay_ms")
    spec = ClusterSpec(
        engine=name,
        location=location,
        followers=followers,
        settings=_settings(scenario),
        links=_links(scenario, delay_ms),
        delay_model=None if is_attached else scenario.get("delay_model") or _delay_model(name),
    )
    acks = scenario.get("acks")
    if not acks:
        acks = ack.split(" and ") if spec.place == "local" else [""]
    is_resized = name in ENGINES and ENGINES[name].axis == "size" and not is_attached
    sizes = [2 * k for k in scenario.get("quorums", ())] if is_resized else []
    return tuple(
        replace(spec, ack=cast("Ack", level if level in get_args(Ack) else "")).with_followers(size)
        for level in acks
        for size in sizes or [followers]
    )


def plan_fields(plan: object, spec: ClusterSpec) -> dict[str, Any]:
    """Return a `ChaosPlan` as ``plan`` in manifests and in the output of ``--dry-run --json``."""
    values: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(plan))
    del values["cluster"]
    membership = values.pop("membership")
    attached = None
    if spec.attached:
        attached = {
            "url": spec.attached.url,
            "reached_urls": list(spec.attached.follower_urls),
            **membership,
        }
    return {
        "engine": spec.engine,
        "ack": spec.ack,
        "followers": spec.followers,
        **values,
        "delay_ms": list(spec.delay_ms or NO_DELAY_MS),
        "links": scenario_fields(spec)["links"],
        "attached": attached,
        "settings": list(spec.assignments),
    }


def plan_of_chaos(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a manifest's `ChaosPlan`; the inverse of `plan_fields`."""
    plan = manifest["plan"]
    attached = plan.get("attached")
    if "clusters" in manifest:
        (cluster,) = manifest["clusters"]
    else:
        spec = ClusterSpec(
            engine=plan["engine"],
            location=Attached(attached["url"], attached["reached_urls"]) if attached else Local(),
            followers=plan["followers"],
            ack=plan["ack"],
            settings=_settings(plan),
            links=_links(plan, plan["delay_ms"]),
            delay_model=None if attached else _delay_model(plan["engine"]),
        )
        cluster = msgspec.to_builtins(spec)
    others = {name: plan[name] for name in plan.keys() - _CLUSTER_FIELDS_OF_PLAN}
    return {**others, "cluster": cluster, "membership": attached}


def lowered_k(spec: ClusterSpec) -> bool:
    """Whether a promotion lowered k to the number of remaining followers, up to version 0.2.0.

    Only the built-in store did that, and the runs did not record it.
    """
    return spec.engine == renamed.engine_name("local")


def _settings(fields: Mapping[str, Any]) -> dict[str, str]:
    assignments = (text.replace(" ", "").partition("=") for text in fields.get("settings", ()))
    return {name: value for name, _, value in assignments}


def _links(fields: Mapping[str, Any], delay_ms: Sequence[float] | None) -> tuple[Link, ...]:
    links = msgspec.convert(fields.get("links") or (), tuple[Link, ...])
    if not links and delay_ms:
        return same_links(1, delay_ms)
    return links


def _delay_model(engine: str) -> DelayModel | None:
    return ENGINES[engine].delay_models[0] if engine in ENGINES else None
