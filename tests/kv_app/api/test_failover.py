"""What a node answers an operator who thinks of promoting it."""

from tests.kv_app.support.nodes import error_of, serving, serving_follower, wait_ready

DRY_RUN = {"dry_run": True}


async def test_leader_that_is_asked_what_its_promotion_would_come_to_says_that_it_leads():
    """By force it would begin another epoch; neither question begins one."""
    async with serving(node_id="n") as client:
        await wait_ready(client)
        outlook = (await client.post("/admin/promote", json=DRY_RUN)).json()
        node = outlook.pop("nodes")[0]
        assert outlook == {
            "epoch": 1,
            "leader": "n",
            "leads_already": True,
            "refusal": "",
            "reason": "",
            "write_quorum": 0,
            "followers": 0,
            "electors": 1,
            "majority": 1,
            "answering": 1,
            "required": 1,
            "survivors": 0,
            "is_old_leader_here": True,
            "missing": [],
        }
        assert (node["node_id"], node["is_voter"], node["is_leading"]) == ("n", True, True)
        assert node["base_epoch"] == 1
        forced = (await client.post("/admin/promote", json={**DRY_RUN, "force": True})).json()
        assert (forced["epoch"], forced["leads_already"], forced["refusal"]) == (2, False, "")
        assert (await client.get("/admin/status")).json()["epoch"] == 1


async def test_node_that_knows_of_no_cluster_answers_a_dry_run_as_it_would_a_promotion():
    """With the error, whose message says what to do."""
    async with serving_follower() as client:
        errors = [
            error_of(await client.post("/admin/promote", json=body), "not_enough_survivors")
            for body in (DRY_RUN, {})
        ]
        assert errors[0] == errors[1]
