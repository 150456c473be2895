"""Readings of servers that the tests cannot start."""

import pytest

from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.engines.mysql import MYSQL
from orchestration.engines.mysql.revealed import reveal


def reading(**values):
    return reveal(lambda _query: list(values.items()))


@pytest.mark.parametrize(
    ("version", "plugin", "switch", "keyword"),
    [
        ("5.7.24-log", "", "GLOBAL rpl_semi_sync_master_enabled", "SLAVE"),
        ("8.0.25", "", "PERSIST rpl_semi_sync_master_enabled", "REPLICA"),
        ("8.0.40-31", "master", "PERSIST rpl_semi_sync_master_enabled", "REPLICA"),
        ("8.0.40", "slave", "PERSIST rpl_semi_sync_master_enabled", "REPLICA"),
        ("8.0.40", "", "PERSIST rpl_semi_sync_source_enabled", "REPLICA"),
    ],
)
def test_steps_use_the_names_that_the_server_knows(version, plugin, switch, keyword):
    variables = {f"rpl_semi_sync_{plugin}_enabled": "OFF"} if plugin else {}
    readings = (reading(version=version, **variables),)
    policy = Policy(
        engine=MYSQL, k=1, followers=2, ack="fsync", is_existing=True, readings=readings
    )
    code = "\n".join(step.code for step in runbook_of(policy).configuration)
    assert f"SET {switch} = ON;" in code
    assert f"STOP {keyword} IO_THREAD;" in code
    assert ("_master" in code) != ("_source" in code)


def test_containers_with_the_same_mac_address_are_different_members():
    common = {"version": "10.11.19-MariaDB", "server_uid": "same", "server_id": "1"}
    first, second = (reading(hostname=name, **common).member_ids for name in ("a", "b"))
    assert first
    assert not set(first) & set(second)


@pytest.mark.parametrize(
    ("variables", "owner"),
    [
        ({"version": "8.0.32", "aurora_version": "3.05.2"}, "Amazon Aurora"),
        ({"version": "8.0.40", "basedir": "/rdsdbbin/mysql-8.0.40.R2/"}, "Amazon RDS"),
        ({"version": "8.0.31-google"}, "Cloud SQL"),
        ({"version": "8.0.42-azure"}, "Azure Database"),
    ],
)
def test_service_is_not_taken_for_asynchronous(variables, owner):
    revealed = reading(**variables)
    assert revealed.quorum is None
    assert MYSQL.hidden_quorum(revealed).owner == owner


def test_own_server_without_semi_synchronous_replicas_is_asynchronous():
    revealed = reading(version="8.0.40", basedir="/usr/")
    assert (revealed.quorum, MYSQL.hidden_quorum(revealed)) == (0, None)
