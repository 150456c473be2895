"""How late the load generator is taken to have read its responses."""

from copy import replace

from orchestration.latency.records.run import MachineUse
from orchestration.latency.trials.row import _receive_delay, empty_result


def test_probed_lag_replaces_the_wait_for_a_core_per_request():
    """A few requests would otherwise be blamed for all waits of a mostly idle process."""
    result = replace(empty_result(), measured_s=10.0, generator_lag_ms=9.0)
    machine = MachineUse(generator_wait=0.05)
    assert _receive_delay(result, machine).p50 == 500
    probed = _receive_delay(replace(result, generator_mean_lag_ms=3.0), machine)
    assert (probed.p50, probed.p99) == (2, 8)
