"""Converts between a `ClusterSpec` and the separate fields that released run files have for it.

Manifests still contain those fields, for programs that read them. Manifests of released versions
contain nothing else, so their spec is derived from them.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from orchestration.analysis.links import Link, each_of, same_links
from orchestration.compat import renamed
from orchestration.engines.spec import Attached, ClusterSpec, Compose, Local, Location


def scenario_fields(spec: ClusterSpec) -> dict[str, Any]:
    """Return the fields of ``scenario`` that describe the cluster."""
    return {
        "engine": renamed.engine_field(spec.engine, spec.place),
        "place": spec.place,
        "followers": spec.followers,
        "delay_ms": spec.delay_ms and list(spec.delay_ms),
        "links": msgspec.to_builtins(list(each_of(spec.custom_links, spec.followers))),
        "delay_model": spec.delay_model,
        "settings": list(spec.assignments),
    }


def attach_field(spec: ClusterSpec) -> dict[str, Any]:
    """Return the manifest's field ``attach`` for an existing cluster, and otherwise nothing."""
    if spec.attached is None:
        return {}
    attach = {
        "leader_url": spec.attached.url,
        "reached_urls": list(spec.attached.follower_urls),
        "replica_names": list(spec.attached.replica_names),
        "delay_ms": spec.delay_ms,
    }
    return {"attach": attach}


def cluster_of_scenario(scenario: Mapping[str, Any], attach: Mapping[str, Any]) -> ClusterSpec:
    """Return the spec of a sweep's first cluster, from ``scenario`` and ``attach``."""
    location: Location = Compose() if scenario.get("place") == "compose" else Local()
    if attach:
        location = Attached(
            attach["leader_url"],
            tuple(attach["reached_urls"]),
            tuple(attach.get("replica_names", ())),
        )
    delay_ms = attach["delay_ms"] if attach else scenario["delay_ms"]
    links = msgspec.convert(scenario.get("links", ()), tuple[Link, ...])
    spec = {
        "engine": renamed.engine_name(scenario["engine"]),
        "location": location,
        "followers": scenario["followers"],
        "ack": scenario["acks"][0],
        "settings": dict(
            text.replace(" ", "").split("=", 1) for text in scenario.get("settings", ())
        ),
        "links": links or (same_links(1, delay_ms) if delay_ms else ()),
        "delay_model": scenario.get("delay_model"),
    }
    return msgspec.convert(msgspec.to_builtins(spec), ClusterSpec)
