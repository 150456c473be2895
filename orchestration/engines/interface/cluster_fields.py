"""Converts between a `ClusterSpec` and the separate fields that describe it in run files.

Manifests have those fields beside ``clusters``, for users' programs. A noise floor has only them.
"""

from collections.abc import Mapping, Sequence
from copy import replace
from typing import Any, cast, get_args

import msgspec

from orchestration.analysis.links import Link, links_per_follower, same_links
from orchestration.engines.interface.registry import ENGINES, engine_field, engine_name
from orchestration.engines.interface.spec import (
    Ack,
    Attached,
    ClusterSpec,
    Compose,
    DelayModel,
    Local,
    Location,
)


class _Levels(msgspec.Struct):
    acks: list[str] = []


def scenario_fields(spec: ClusterSpec) -> dict[str, Any]:
    """Return the fields of ``scenario`` that describe the cluster."""
    return {
        "engine": engine_field(spec),
        "place": spec.place,
        "followers": spec.followers,
        "delay_ms": list(spec.delay_ms) if spec.delay_ms else None,
        "links": msgspec.to_builtins(list(links_per_follower(spec.custom_links, spec.followers))),
        "delay_model": spec.delay_model,
        "settings": list(spec.assignments),
    }


def manifest_fields(spec: ClusterSpec) -> dict[str, Any]:
    """Return the top-level fields that describe the cluster of a sweep or a search."""
    fields = {"engine": engine_field(spec), "followers": spec.followers}
    if spec.attached is None:
        return fields
    attach = {
        "leader_url": spec.attached.url,
        "reached_urls": list(spec.attached.follower_urls),
        "replica_names": list(spec.attached.replica_names),
        "delay_ms": spec.delay_ms,
    }
    return {**fields, "attach": attach}


def clusters_of(
    scenario: Mapping[str, Any], attach: Mapping[str, Any], *, engine: str, followers: int, ack: str
) -> tuple[ClusterSpec, ...]:
    """Return the clusters of a sweep or a search, given those fields that its files have."""
    place = engine if engine in {"compose", "attached"} else scenario.get("place")
    location: Location = Compose() if place == "compose" else Local()
    if attach or place == "attached":
        location = Attached(
            attach.get("leader_url", ""),
            tuple(attach.get("reached_urls", ())),
            tuple(attach.get("replica_names", ())),
        )
    name = engine_name(engine)
    is_attached = isinstance(location, Attached)
    delay_ms = attach.get("delay_ms") if attach else scenario.get("delay_ms")
    spec = ClusterSpec(
        engine=name,
        location=location,
        followers=followers,
        settings=settings_of(scenario),
        links=links_of(scenario, delay_ms),
        delay_model=None
        if is_attached
        else scenario.get("delay_model") or default_delay_model(name),
    )
    acks = msgspec.convert(scenario, _Levels).acks
    if not acks:
        acks = ack.split(" and ") if spec.place == "local" else [""]
    is_resized = name in ENGINES and ENGINES[name].axis == "size" and not is_attached
    sizes = [2 * k for k in scenario.get("quorums", ())] if is_resized else []
    return tuple(
        replace(spec, ack=cast("Ack", level if level in get_args(Ack) else "")).with_followers(size)
        for level in acks
        for size in sizes or [followers]
    )


def settings_of(fields: Mapping[str, Any]) -> dict[str, str]:
    assignments = (text.replace(" ", "").partition("=") for text in fields.get("settings", ()))
    return {name: value for name, _, value in assignments}


def links_of(fields: Mapping[str, Any], delay_ms: Sequence[float] | None) -> tuple[Link, ...]:
    links = msgspec.convert(fields.get("links") or (), tuple[Link, ...])
    if not links and delay_ms:
        return same_links(1, delay_ms)
    return links


def default_delay_model(engine: str) -> DelayModel | None:
    return ENGINES[engine].delay_models[0] if engine in ENGINES else None
