"""Simulated runs of a custom workload, in which each commit waits 4 ms per k."""

import functools
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from orchestration.analysis import stats
from tests.orchestration.report import simulated

WAIT_MS = 4.0
RATES_PER_S = (609.0, 350.0, 133.0, 120.0, 110.0, 100.0)
LOCUSTFILE = {
    "kind": "locust",
    "path": "/home/ada/shop/shop.py",
    "digest": "a1" * 32,
    "host": "http://127.0.0.1:9000",
}
PGBENCH = {"kind": "pgbench", "path": "tpcb-like"}
SQL = {"kind": "sql", "path": "/srv/checkout.py", "digest": "b2" * 32, "init": "/srv/schema.sql"}


class Request(NamedTuple):
    commits: int
    per_trial: int = 1_000
    work_ms: float = 3.0
    errors_per_k: tuple[str, ...] = ()


SHOP = {
    "GET /products": Request(commits=0),
    "POST /cart": Request(commits=1),
    "POST /checkout": Request(commits=5, per_trial=100),
}


@functools.cache
def _measured(requests: tuple[Request, ...], k: int, block: int, seed: int) -> tuple[Any, Any]:
    rng = np.random.default_rng([seed, block, k])
    # The whole machine is slower in later blocks, which only pairing by block removes.
    values_ms = [
        request.work_ms * rng.lognormal(0, 0.2, request.per_trial)
        + request.commits * k * WAIT_MS
        + 0.2 * block
        for request in requests
    ]
    histogram = simulated.histogram_of(np.concatenate([[], *values_ms]))
    return stats.describe_ms(histogram), histogram.encode()


def trial(
    k: int, block: int, requests: Mapping[str, Request] = SHOP, *, seed: int = 1, **changes: Any
) -> dict[str, Any]:
    def operation(*merged: Request) -> dict[str, Any]:
        _, encoded = _measured(merged, k, block, seed)
        codes = [code for request in merged for code in request.errors_per_k]
        return {
            "ok": sum(request.per_trial for request in merged),
            "errors": {code: k * codes.count(code) for code in codes if k},
            "histograms": {"response": encoded, "service": encoded},
        }

    overall = operation(*requests.values())
    rate_per_s = RATES_PER_S[k] * (1 + 0.01 * (block - 1) * (-1) ** k)
    row = {
        "scenario": "shop",
        "workload": "custom",
        "operation": "all",
        "rate": None,
        "users": 8,
        "offered": overall["ok"],
        "samples": overall["ok"],
        "errors": overall["errors"],
        "offered_rate": rate_per_s,
        "achieved_rate": rate_per_s,
        "response_ms": _measured(tuple(requests.values()), k, block, seed)[0],
        "operations": {"all": overall} | {name: operation(part) for name, part in requests.items()},
    }
    return simulated.trial(k, block, writes=20, delay_ms=(1.0, 5.0), **row | changes)


def sweep(
    requests: Mapping[str, Request] = SHOP, ks: Iterable[int] = range(3), **changes: Any
) -> list[dict[str, Any]]:
    return [trial(k, block, requests, **changes) for block in range(3) for k in ks]


def manifest(custom: Mapping[str, Any] = LOCUSTFILE, **settings: Any) -> dict[str, Any]:
    workload = ["--pgbench" if custom["kind"] == "pgbench" else "-f", custom["path"]]
    return {
        "run": "shop/2025-06-01T12-00-00Z",
        "command": ["quorumeter", "sweep", *workload, "--users", "8"],
        "scenario": {"name": "shop", "workload": "custom", "custom": dict(custom), **settings},
        "planned_trials": None,
    }


def write_run(
    folder: Path,
    rows: Iterable[dict[str, Any]],
    custom: Mapping[str, Any] = LOCUSTFILE,
    **settings: Any,
) -> Path:
    return simulated.write_run(folder, rows, **manifest(custom, **settings))
