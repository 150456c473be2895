"""Load that Locust's page drives, while its user and the cluster change things."""

from types import SimpleNamespace

import httpx

from orchestration.load.contract.results import TimelineTail
from tests.cluster.nodes import wait_until
from tests.orchestration.load.web_form import FORM, web_ui


def slowest_ms(url):
    stats = httpx.get(f"{url}/stats/requests", timeout=20).json()["stats"]
    return max(entry["max_response_time"] for entry in stats)


def test_load_takes_a_new_rate_and_follows_the_leader(make_cluster, tmp_path):
    """Each change appears in the timeline; a second without a response has no latency."""
    cluster = make_cluster(2, 1, REQUEST_TIMEOUT="1")
    cluster.wait_connected()
    old, new = cluster.leader, cluster.followers[0]
    tail, rows = TimelineTail(tmp_path / "out" / "timeline-0.csv"), []

    def seen(condition):
        rows.extend(tail.new_rows())
        return any(condition(row) for row in rows)

    def swarm(url, rate):
        form = FORM | {"duration": "0", "rate": str(rate)}
        answer = httpx.post(f"{url}/swarm", data=form, timeout=20).json()
        assert answer["success"], answer

    options = ("--results-dir", str(tmp_path / "out"))
    with web_ui(tmp_path, SimpleNamespace(url=old.url), *options) as url:
        swarm(url, 20)
        wait_until(lambda: seen(lambda row: row.ok >= 15), "it writes")
        assert all(row.ok < 40 for row in rows)
        swarm(url, 80)
        wait_until(lambda: seen(lambda row: row.ok >= 70), "it writes more")
        assert any(row.change == "rate 80/s" for row in rows)
        with cluster.followers[0].paused(), cluster.followers[1].paused():
            wait_until(lambda: seen(lambda row: row.errors and not row.ok), "none is answered")
            assert slowest_ms(url) >= 1_000  # what failed has its own time in Locust's page, too
        wait_until(lambda: seen(lambda row: row.t_s == rows[-1].t_s and row.ok), "it goes on")
        del rows[:]
        old.kill()
        wait_until(lambda: seen(lambda row: row.errors and not row.ok), "it notices")
        cluster.promote(new)
        wait_until(lambda: seen(lambda row: row.change == f"leader {new.url}"), "it follows")
        del rows[:]
        wait_until(lambda: seen(lambda row: row.ok >= 70), "it goes on")
