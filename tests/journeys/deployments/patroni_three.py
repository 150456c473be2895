"""Patroni with three members, which stays protected after a failover."""

from contextlib import contextmanager

from tests.journeys.deployments._patroni import running_patroni


@contextmanager
def running(folder, require_server, _require_program):
    with running_patroni(folder, require_server, 3) as patroni:
        patroni.before = {
            "Headline": r"^Use synchronous replication to 1 of 2 standbys \(k=1\)",
            "Now": "wait for no standby",
            "After a failover": "^Writes wait for 1 of 1 remaining",
            "New risk": "commits block until one returns",
        }
        patroni.after = {
            "Headline": r"^Keep synchronous replication to 1 of 2 standbys \(k=1\)",
            "Now": r'wait for 1 standby.*ANY 1 \("db-\d","db-\d"\)',
            "After a failover": "^Writes wait for 1 of 1 remaining",
            "New risk": "commits block: in strict mode until one returns",
        }
        yield patroni
