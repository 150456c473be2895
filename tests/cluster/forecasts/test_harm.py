"""The memo causes neither an unannounced outage nor data loss. These hold on a busy machine too."""

import pytest

from tests.cluster.forecasts.production import NAMES, ORDER, Workload, cost_ms, figure

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")


def test_small_pool_is_in_the_headline_and_falls_behind(start):
    site, pool = start(near=60, far=80), Workload("-c 4 -R 160", ORDER)
    memo, _ = site.follow_memo(pool, duration_s=8)
    assert figure(memo, r"^. At k=1, `app0`.* would need # connections.* has 4 open") > 4
    assert cost_ms(memo) >= 55
    assert site.measure(pool, duration_s=4).per_s < 75


def test_safer_setting_is_kept_and_survives_the_primarys_site(start):
    site = start(near=1, far1=60, far2=60)
    site.configure(NAMES, "ANY 2 (near, far1, far2)")
    memo, before = site.follow_memo(Workload("-c 10 -R 30", ORDER), duration_s=6)
    assert memo.answer.startswith("# Keep synchronous replication to 2 of 3 standbys")
    assert min(cost_ms(memo), before.median_ms) >= 55
    assert site.lost_with_site() == 0
