"""Builds the rows of trials."""

from msgspec.structs import asdict

from orchestration.latency.records.run import OperationRow, Parity, TrialLatency, TrialRow
from tests.orchestration.report import simulated


def row(k, block=0, **changes):
    """A trial of 1,000 writes whose p99 is 40 ms plus a millisecond a block."""
    values = {
        "scenario": "writes",
        "k": k,
        "block": block,
        "followers": 5,
        "rate": 100.0,
        "samples": 1_000,
        "achieved_rate": 99.0,
        "response_ms": TrialLatency(10, 11, 30, 40 + block, 80),
        "parity": Parity("match"),
    }
    values |= changes
    if "operations" not in values:
        latencies = simulated.requests_with(asdict(values["response_ms"]), values["samples"])
        if latencies:
            values["operations"] = {values.get("operation", "write"): operation(*latencies)}
    return TrialRow(**values)


def operation(*values_ms):
    """One operation's share of a trial: requests of these response times."""
    return OperationRow(
        ok=len(values_ms),
        histograms={"response": simulated.histogram_of(values_ms).encode()},
    )
