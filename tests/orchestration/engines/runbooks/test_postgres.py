"""The memo for PostgreSQL, pasted into psql."""

import re

from hypothesis import given
from hypothesis import strategies as st

from orchestration.engines.postgres.syntax import listed_names, quorum_of, standby_names
from tests.cluster.nodes import wait_until
from tests.orchestration.engines.runbooks.clients import (
    ADD_COUNTER,
    READ_COUNTER,
    increment_with_psycopg,
)
from tests.orchestration.engines.runbooks.memos import filled_in, memo_for
from tests.orchestration.engines.runbooks.stock import HOST, blocked

SETTINGS = "SHOW synchronous_standby_names; SHOW synchronous_commit;"


def is_verified(servers, memo):
    return not servers.error_of(0, "\n".join(memo.code("Verify")))


def position(servers, index, query):
    """Repeats the query until its result stops changing; returns it as a number."""
    results = [None]
    while len(results) < 3 or results[-1] != results[-2]:
        results.append(servers.sql(index, query)[0][0])
    high, low = results[-1].split("/")
    return int(high, 16) << 32 | int(low, 16)


def test_memo_after_an_attached_sweep_works_from_configuration_to_rollback(start_stock):
    servers = start_stock("postgres")
    memo = memo_for("postgres", names=("db-2", "db-3"))
    original = servers.sql(0, SETTINGS)
    save, precondition, configuration = memo.code("Change")
    saved = "".join(statement for (statement,) in servers.sql(2, save))
    servers.sql(0, precondition)
    assert not is_verified(servers, memo)
    for index in range(3):
        servers.sql(index, configuration)
        servers.reboot(index)
    wait_until(lambda: is_verified(servers, memo), "both standbys count")

    assert "commits block until a standby returns" in memo.results["New risk"]
    servers.crash(1)
    servers.write(0, "one down")
    servers.sql(0, ADD_COUNTER)
    assert not is_verified(servers, memo)
    servers.crash(2)
    with blocked(increment_with_psycopg, servers.url(0)):
        servers.boot(2)
    assert servers.sql(0, READ_COUNTER) == [["1"]]

    # Only db-3 has these. After its restart, it reports less as received than db-2 has replayed.
    acknowledged = ["one down", *(f"key {number}" for number in range(100))]
    servers.write(0, *acknowledged[1:])
    servers.crash(0)
    servers.reboot(2)
    servers.boot(1)
    compare, promote, repoint = memo.code("Failover")
    (unblock,) = memo.code("If writes block")
    assert "Both standbys must be reachable" in memo["Failover"]
    new = max((1, 2), key=lambda index: position(servers, index, compare))
    assert new == 2
    servers.sql(new, promote)
    address = {"NEW_HOST": HOST, "NEW_PORT": servers.port(new)}
    with blocked(servers.write, new, "after the failover"):
        servers.sql(
            1, filled_in(repoint, **address, REPLICATION_USER="quorumeter", STANDBY_NAME="db-2")
        )
    assert servers.contents(servers.url(new)).keys() == {*acknowledged, "after the failover"}

    servers.crash(1)
    with blocked(servers.write, new, "alone"):
        servers.sql(new, unblock)
    servers.sql(new, configuration)
    wait_until(lambda: servers.sql(new, SETTINGS) != original, "the configuration is back")
    (rollback,) = memo.code("Undo")
    with blocked(servers.write, new, "after the rollback"):
        servers.sql(new, saved + rollback)
    assert servers.sql(new, SETTINGS) == original


def test_memo_with_zones_keeps_every_commit_when_the_primarys_zone_fails(start_stock):
    servers = start_stock("postgres")
    memo = memo_for("postgres", zones="ab")
    indexes = {"primary": 0, "standby1": 1, "standby2": 2}
    for instruction, code in memo.pastes("Change")[1:]:
        assert code.count("synchronous_standby_names") == 1
        renamed = re.sub(r'"(\w+)"', lambda name: f'"{servers.name_of(indexes[name[1]])}"', code)
        for name in re.findall(r"`(\w+)`", instruction):
            servers.sql(indexes[name], renamed)
            servers.reboot(indexes[name])
    wait_until(lambda: is_verified(servers, memo), "the other zone counts")

    assert "If zone a or b fails, too few nodes remain" in memo.results["New risk"]
    servers.crash(2)
    with blocked(servers.write, 0, "acknowledged"):
        servers.boot(2)

    servers.crash(0)
    servers.crash(1)
    _, promote, _ = memo.code("Failover")
    (unblock,) = memo.code("If writes block")
    servers.sql(2, promote)
    with blocked(servers.write, 2, "later"):
        servers.sql(2, unblock)
    assert servers.contents(servers.url(2)).keys() == {"acknowledged", "later"}


def test_any_name_is_quoted_so_that_the_server_accepts_it(start_stock):
    servers = start_stock("postgres", followers=0)
    names = ["15/main", "db2.example", "it's $$", 'a "b"', "first", "x\\y"]
    _, precondition, configuration = memo_for("postgres", followers=6, names=names).code("Change")
    assert "Only 0 of 6 standbys" in servers.error_of(0, precondition)
    servers.sql(0, configuration)
    servers.reboot(0)
    assert listed_names(servers.sql(0, SETTINGS)[0][0]) == names


@given(st.lists(st.text(min_size=1), min_size=1, unique=True), st.integers(1, 9))
def test_quoted_names_are_read_back(names, k):
    setting = standby_names("ANY", k, names)
    assert (quorum_of(setting), listed_names(setting)) == (k, names)


def test_real_names_are_not_mixed_with_those_of_local_zones():
    configuration = memo_for("postgres", names=("db-2", "db-3"), zones="ab")["Change"]
    assert "Replace each name" in configuration
    assert "db-2" not in configuration
