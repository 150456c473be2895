"""The memo for MongoDB, added to a client's connection string."""

import json
import re

import pymongo
import pytest
from pymongo.errors import NotPrimaryError, WriteConcernError

from orchestration.engines.mongodb.runbook import WAIT_TIMEOUT_MS
from orchestration.engines.polling import wait_until
from tests.orchestration.engines.runbooks.memos import advice_for, memo_for, memo_of
from tests.orchestration.engines.runbooks.stock import HOST, SECRET


def test_memo_works_from_configuration_to_rollback(start_stock):
    servers = start_stock("mongodb")
    memo = memo_for("mongodb", ack="majority")
    (options,) = memo.code("Change")
    hosts = ",".join(f"{HOST}:{servers.port(index)}" for index in range(3))
    url = f"mongodb://quorumeter:{SECRET}@{hosts}/?replicaSet=quorumeter&retryWrites=false"

    def primary():
        wait_until(servers.is_whole, "the members do not follow", 90)
        return [node.url for node in servers.nodes].index(servers.leader_url)

    for index in (1, 2):
        servers.crash(index)
        servers.boot(index)
    first = primary()
    secondary, other_secondary = {0, 1, 2} - {first}
    with pymongo.MongoClient(f"{url}&{options}") as client:
        ((instruction, call),) = memo.pastes("Verify")
        status = client.admin.command(
            json.loads(re.fullmatch(r"db\.adminCommand\((.*)\)", call)[1])
        )
        assert f"`writeMajorityCount` is {status['writeMajorityCount']}," in instruction
        assert [member["stateStr"] for member in status["members"]].count("SECONDARY") == 2

        keys = client.shop.keys
        servers.crash(secondary)
        keys.insert_one({"_id": "one down"})
        assert f"an error after at most {WAIT_TIMEOUT_MS // 1_000} s" in memo.results["New risk"]
        servers.crash(other_secondary)
        with pytest.raises((WriteConcernError, NotPrimaryError)):
            keys.insert_one({"_id": "two down"})
        wait_until(lambda: not servers.leads(servers.url(first)), "the primary stays")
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
    with pymongo.MongoClient(url) as client:
        assert '`w: "majority"`' in memo["Undo"]
        assert client.admin.command("getDefaultRWConcern")["defaultWriteConcern"]["w"] == "majority"


def test_less_than_a_majority_is_never_recommended():
    advice = advice_for("mongodb", followers=4, ack="memory")
    assert advice.chosen == {"mongodb": 2}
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
