"""The memo for MongoDB, added to a client's connection string."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pymongo
import pytest
from pymongo.errors import (
    NotPrimaryError,
    ServerSelectionTimeoutError,
    WaitQueueTimeoutError,
    WriteConcernError,
    WTimeoutError,
)

from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import Policy, decisive_settings, runbook_of
from orchestration.engines.mongodb import MONGODB
from orchestration.engines.mongodb.probe import MongoProbe
from orchestration.engines.mongodb.revealed import DATA_VOTERS, OPTIONS, VOTERS, W
from orchestration.system.polling import wait_until
from tests.cluster.drill.stock_mongodb import Members
from tests.orchestration.engines.runbooks.clients import mongosh, verify_mongodb
from tests.orchestration.engines.runbooks.memos import advice_for, memo_for, memo_of
from tests.orchestration.engines.runbooks.stock import HOST, SECRET


def test_memo_works_from_configuration_to_failover(start_stock):
    servers = start_stock("mongodb")
    memo = memo_for("mongodb", ack="majority")
    (options,) = memo.code("Change")
    hosts = ",".join(f"{HOST}:{servers.port(index)}" for index in range(3))
    url = f"mongodb://quorumeter:{SECRET}@{hosts}/?replicaSet=quorumeter"

    def primary():
        wait_until(servers.is_whole, "the members do not follow", 90)
        return [node.url for node in servers.nodes].index(servers.leader_url)

    for index in (1, 2):
        servers.crash(index)
        servers.boot(index)
    first = primary()
    secondary, other_secondary = {0, 1, 2} - {first}
    with pymongo.MongoClient(f"{url}&{options}") as client:
        keys = client.shop.keys
        unprotected = keys.with_options(write_concern=pymongo.WriteConcern(w=1))
        verify = partial(verify_mongodb, memo.pastes("Verify"), client)
        assert not verify(lambda: unprotected.insert_one({}))
        wait_until(lambda: verify(lambda: keys.insert_one({})), "Verify fails")
        servers.crash(secondary)
        assert not verify(lambda: keys.insert_one({}))
        keys.insert_one({"_id": "one down"})
        servers.crash(other_secondary)
        assert "each write waits 5 s and fails" in memo.results["New risk"]
        began_s = time.monotonic()
        # If the primary steps down during the wait, the driver looks for another one to retry on.
        with pytest.raises((WriteConcernError, NotPrimaryError, ServerSelectionTimeoutError)):
            keys.update_one({"_id": "one down"}, {"$inc": {"n": 1}})
        assert time.monotonic() - began_s >= 4.9
        wait_until(lambda: not servers.leads(servers.url(first)), "the primary stays")
        login = {"username": "quorumeter", "password": SECRET}
        with pymongo.MongoClient(HOST, servers.port(first), directConnection=True, **login) as old:
            assert old.shop.keys.find_one("one down")["n"] == 1
        assert "serverSelectionTimeoutMS" in memo.results["New risk"]
        with (
            pymongo.MongoClient(url, w=1, serverSelectionTimeoutMS=500) as impatient,
            pytest.raises(ServerSelectionTimeoutError),
        ):
            impatient.shop.keys.insert_one({})
        servers.boot(secondary)
        servers.boot(other_secondary)
        second = primary()

    with pymongo.MongoClient(f"{url}&{options}") as client:
        client.shop.keys.insert_many([{"_id": number} for number in range(50)])
        servers.crash(second)
        servers.promote("own")
    with pymongo.MongoClient(f"{url}&{options}") as client:
        client.shop.keys.insert_one({"_id": "later"})
        assert {key["_id"] for key in client.shop.keys.find()} >= {"one down", *range(50), "later"}


def existing(*readings, followers=2, url="", left_out=()):
    return runbook_of(
        Policy(
            engine=MONGODB,
            k=1,
            followers=followers,
            ack="majority",
            is_existing=True,
            url=url,
            left_out=left_out,
            readings=readings,
        )
    )


def test_majority_fails_after_a_failover_with_an_arbiter(require_server, tmp_path):
    with closing(Members(require_server("mongodb"), tmp_path)) as members:
        members.start(arbiters=1, electionTimeoutMillis=3_000)
        with closing(MongoProbe(members.url, "", "unused").connect(for_writes=True)) as session:
            runbook = existing(session.describe().revealed, followers=1, url=members.url)
        assert "default is `w=1`" in runbook.now
        assert "every write with `w=majority` fails" in runbook.after_failover
        assert runbook.choice is None
        members.crash(members.primary())
        members.primary()

        small_pool = {"maxPoolSize": 1, "waitQueueTimeoutMS": 100}
        (emergency,) = runbook.emergency
        with (
            pymongo.MongoClient(runbook.drill_url, **small_pool) as protected,
            pymongo.MongoClient(f"{members.url}&{emergency.code}") as unprotected,
            ThreadPoolExecutor(1) as pool,
        ):
            write = pool.submit(protected.shop.orders.insert_one, {"_id": 1})
            wait_until(lambda: unprotected.shop.orders.find_one(1), "the write has not begun")
            with pytest.raises(WaitQueueTimeoutError):
                protected.shop.orders.find_one(1)
            assert isinstance(write.exception(), WTimeoutError)
            unprotected.shop.orders.insert_one({"_id": 2})
            assert unprotected.shop.orders.count_documents({}) == 2


def test_change_has_the_drilled_settings_of_the_replica_set(require_server, tmp_path):
    with closing(Members(require_server("mongodb"), tmp_path)) as members:
        members.start()
        client = members.clients[members.primary()]

        def read():
            with closing(MongoProbe(members.url, "", "unused").connect(for_writes=True)) as session:
                return session.describe().revealed

        def verify():
            pastes = [(step.text, step.code) for step in runbook.verification]
            return verify_mongodb(pastes, client, lambda: client.shop.orders.insert_one({}))

        first = read()
        assert existing(first).settings == {}
        tested = {"electionTimeoutMillis": "12000", "writeConcernMajorityJournalDefault": "false"}
        runbook = existing(first, Revealed(settings=first.settings | tested))
        assert runbook.settings == tested
        assert "if a majority of the members crash" in " ".join(runbook.conditions)
        assert not verify()
        mongosh(client, runbook.configuration[0].code)
        assert decisive_settings(MONGODB, read()) == tested
        wait_until(verify, "Verify fails")
        mongosh(client, runbook.rollback[-1].code)
        assert read().settings == first.settings


@pytest.mark.parametrize(
    ("voters", "data_voters", "followers", "consequence"),
    [
        (3, 3, 2, "^Writes wait for 1 of 1 remaining"),
        (2, 2, 1, "too few to elect"),
        (3, 3, 1, "too few to elect"),  # one is down already
        (3, 2, 2, "Too few secondaries"),  # an arbiter, and a secondary without a vote
    ],
)
def test_only_voting_members_help_after_a_failover(voters, data_voters, followers, consequence):
    reading = Revealed(settings={VOTERS: str(voters), DATA_VOTERS: str(data_voters)})
    assert re.search(consequence, existing(reading, followers=followers).after_failover)


def test_excluded_member_may_not_acknowledge_after_a_failover():
    reading = Revealed(settings={VOTERS: "3", DATA_VOTERS: "3"})
    assert "If it is delayed" in existing(reading, followers=1, left_out=("db3",)).after_failover
    assert "1 of 1 remaining" in existing(reading, followers=2, left_out=("db4",)).after_failover


def test_drill_with_majority_says_nothing_about_the_application():
    before = Revealed(settings={W: "1", OPTIONS: "w=1&journal=true"})
    after = Revealed(settings={W: "majority", OPTIONS: "w=majority"})
    runbook = existing(before, after, url="mongodb://app@a,b?W=1;appName=x")
    assert runbook.title == "Use `w=majority`"
    assert [step.code for step in runbook.configuration] == ["w=majority&wtimeoutMS=5000"]
    assert [step.code for step in runbook.rollback] == ["w=1&journal=true"]
    assert runbook.drill_url == "mongodb://app@a,b/?appName=x&w=majority&wtimeoutMS=5000"
    assert [step.code for step in existing(after).rollback] == [""]


def test_less_than_a_majority_is_never_recommended():
    advice = advice_for("mongodb", followers=4, ack="memory")
    assert advice.chosen == 2
    assert "less than a majority" in advice.options[1].why[0]
    memo = memo_of(advice)
    assert memo.code("Change")[0].startswith("w=majority&")
    assert "continue with up to 2 of the 4 secondaries down" in memo["Downtime (RTO)"]
    assert [option.outcome.followers_may_fail for option in advice.options] == [2, 2, 2, 1, 0]


def test_majority_within_one_zone_is_not_said_to_survive_that_zone():
    memo = memo_for("mongodb", followers=4, ack="majority", zones="aabb")
    assert "can be lost in a failure of zone a" in memo["Data loss (RPO)"]


def test_member_that_was_left_out_may_raise_the_majority():
    memo = memo_for("mongodb", left_out=["db-4:27017"])
    assert "excluded `db-4:27017`. If an excluded member has a vote" in memo["Data loss (RPO)"]
