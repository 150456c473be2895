"""The measurements of a trial without any problem."""

from orchestration.latency.records.run import MachineUse, TrialLatency
from orchestration.latency.trials.evidence import Evidence


def machine(waited, ran, **others):
    """A leader and followers that wait and run for these shares of the time."""
    shares = {"leader_wait": waited, "followers_wait": waited}
    return MachineUse(leader_run=ran, followers_run=ran, **shares | others)


GOOD = Evidence(
    offered=1_000,
    completed=1_000,
    dropped=0,
    samples=1_000,
    headline_ok=1_000,
    response_ms=TrialLatency(50, 51, 80, 90, 95),
    service_ms=TrialLatency(49, 50, 79, 89, 94),
    receive_delay_ms=TrialLatency(),
    generator_cpu_share=0.2,
    pause_ms=None,
    open_at_start=5,
    open_at_end=6,
    usually_open=5.0,
    k=3,
    link_wait_ms=48.0,
    machine=machine(waited=0.01, ran=0.05),
    written=1_100,
    sent=1_100,
    stored=1_100,
    has_ended_early=False,
    parity="match",
)
