"""Drills through faults that loopback does not have, against an independent log."""

import re
import time
from contextlib import contextmanager

import pytest

from orchestration.failover.drill.sentences import delay_remedy
from tests.cluster.drill.drills import running_drill, wait_for
from tests.hosts.databases import FOLLOWERS, PASSWORD, Galera, Mariadb, Mongodb, Postgres, Redis
from tests.hosts.witness import writing

DETECTION_S = 3
LIMIT = "downtime<20s"
# The drill looks at each host once per second, and a login can take as long.
TOLERANCE_S = 2


@contextmanager
def drilling(folder, url, *options):
    variables = {} if url.startswith("mongodb") else {"QUORUMETER_PASSWORD": PASSWORD}
    with running_drill(folder, url, "--rate=20", *options, variables=variables) as drill:
        drill.wait_for_writes()
        yield drill


def fail_over(database, log):
    time.sleep(DETECTION_S)  # a part of the fault, and no wait for a condition
    database.fail_over()
    log.wait_for_writes("db2", 5)


def with_remedy(url, engine):
    """Return the URL with the parameters that a drill suggests for connections that hang."""
    (parameters,) = re.findall("`(.*?)`", delay_remedy({"open_connections"}, engine))
    return f"{url}{'&' if '?' in url else '?'}{parameters}"


@pytest.mark.parametrize(
    ("kind", "engine"), [(Postgres, "postgres"), (Mariadb, "mariadb"), (Redis, "redis")]
)
def test_silent_primary_meets_a_limit_only_with_the_suggested_timeout(
    kind, engine, hosts, require_server, tmp_path
):
    database = kind(hosts, require_server)
    options = (f"--require={LIMIT}", "--require=rpo<1s")
    with (
        writing(database) as log,
        drilling(tmp_path / "plain", database.url, *options) as plain,
        drilling(tmp_path / "careful", with_remedy(database.url, engine), *options) as careful,
    ):
        hosts.cut_off("db1")
        fail_over(database, log)
        careful.wait_for_writes(100)
        assert (plain.finish(), careful.finish()) == (2, 0)
    for drill in (plain, careful):
        (outage,) = drill.summary["outages"]
        assert outage["downtime_s"] == pytest.approx(log.gap_s(), abs=TOLERANCE_S)
        assert (outage["split_brain_s"], drill.summary["skipped_hosts"]) == (0, [])
    (hang,) = plain.summary["delays"]
    assert (hang["cause"], hang["is_over"]) == ("open_connections", False)
    assert with_remedy("", engine)[1:] in plain.output


def test_silent_primary_of_mongodb(hosts, require_server, tmp_path):
    """Its driver gives up most connections to a silent member, and the timeout ends the others."""
    database = Mongodb(hosts, require_server)
    url, options = with_remedy(database.url, "mongodb"), ("--require=downtime<40s and rpo<1s",)
    with writing(database) as log, drilling(tmp_path, url, *options) as drill:
        hosts.cut_off("db1")
        log.wait_for_writes("db2", 12)
        assert drill.finish() == 0
    (outage,) = drill.summary["outages"]
    assert outage["downtime_s"] == pytest.approx(log.gap_s(), abs=TOLERANCE_S)


@pytest.mark.parametrize("kind", [Postgres, Mariadb, Mongodb, Redis])
def test_partition_with_the_old_primary_first(kind, hosts, require_server, tmp_path):
    database = kind(hosts, require_server)
    with writing(database) as log, drilling(tmp_path, database.url) as drill:
        hosts.cut_off("db1", FOLLOWERS)
        fail_over(database, log)
        rows = database.drill_rows("db1", drill.table)
        hosts.kill("db1")
        log.wait_for_writes("db2", 4)
        gone = rows - database.drill_rows("db2", drill.table)
        assert drill.finish() == 1
    (outage,) = drill.summary["outages"]
    assert outage["split_brain_s"] == pytest.approx(log.overlap_s("db1", "db2"), abs=TOLERANCE_S)
    assert kind is Mongodb or "Split brain" in drill.output
    assert outage["downtime_s"] == pytest.approx(log.gap_s(), abs=TOLERANCE_S)
    lost_s = log.lost_span_s("db1", database.numbers("db2"))
    assert outage["lost_span_s"] == pytest.approx(lost_s, abs=TOLERANCE_S)
    # The old primary went on between the reading of its rows and its end.
    acknowledged = [
        write for write in drill.acknowledged() if write["node"] == outage["old_server"]
    ]
    later = {write["key"] for write in acknowledged} - rows
    assert drill.summary["lost"] == len(gone & {write["key"] for write in acknowledged} | later)
    assert re.search(r"moved from (db1|10\.77\.0\.2)", drill.output)


def test_galera_is_not_split_when_its_first_host_returns(hosts, require_server, tmp_path):
    database = Galera(hosts, require_server)
    with writing(database) as log, drilling(tmp_path, database.url) as drill:
        hosts.cut_off("db1")
        drill.wait_for_output("Writes resumed")
        hosts.heal()
        wait_for(lambda: database.is_synced("db1"), "db1 to rejoin")
        log.wait_for_writes("db1", 6)
        assert drill.finish() == 0
    assert any(write.get("found") for write in drill.acknowledged())
    outages = drill.summary["outages"]  # writes can pause again while db1 rejoins
    assert outages[0]["downtime_s"] == pytest.approx(log.gap_s(), abs=TOLERANCE_S)
    assert not any(outage["split_brain_s"] or outage["lost"] for outage in outages)
    assert "plit brain" not in drill.output
    assert database.ask("db2", "SHOW TABLES FROM shop") == {"witness"}
