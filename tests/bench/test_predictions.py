"""The ranges with which the part ``theory`` compares measured latencies."""

import numpy as np
import pytest

from orchestration.analysis.links import same_links
from orchestration.analysis.wait import QuorumWait
from tests.bench.predictions import PERCENTILES, sampling_bands


@pytest.mark.parametrize("k", [1, 3, 5])
def test_sampled_waits_leave_each_range_as_often_as_stated(k):
    runs, writes, tail = 1_000, 500, 0.05
    bands = sampling_bands(QuorumWait(same_links(5, (0.0, 100.0)), k), writes, tail)
    delays_ms = np.random.default_rng(k).uniform(0, 100, (runs, writes, 5))
    waits_ms = np.sort(delays_ms, axis=2)[:, :, k - 1]
    sampled = {"mean": waits_ms.mean(axis=1)} | {
        name: np.percentile(waits_ms, percentile, axis=1, method="inverted_cdf")
        for name, percentile in PERCENTILES.items()
    }
    for name, (_, low_ms, high_ms) in bands.items():
        assert np.mean(sampled[name] < low_ms) == pytest.approx(tail, abs=0.025), name
        assert np.mean(sampled[name] > high_ms) == pytest.approx(tail, abs=0.025), name
