"""Patroni with two members, of which every failover leaves one."""

from contextlib import contextmanager

from tests.journeys.deployments._patroni import running_patroni


@contextmanager
def running(folder, require_server, _require_program):
    with running_patroni(folder, require_server, 2) as patroni:
        patroni.before = {
            "Headline": r"^Use synchronous replication to 1 of 1 standby \(k=1\)",
            "Now": "wait for no standby",
            "After a failover": "continue unprotected.*would block.*add a member",
            "New risk": "commits block until Patroni lets them continue unprotected",
        }
        patroni.after = {
            "Headline": r"^Keep synchronous replication to 1 of 1 standby \(k=1\)",
            "Now": r'wait for 1 standby.*ANY 1 \("db-\d"\)',
            "After a failover": "block with.*unprotected without.*add a member",
            "New risk": "otherwise until Patroni lets them continue unprotected",
        }
        yield patroni
