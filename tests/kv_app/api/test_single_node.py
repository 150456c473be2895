"""A leader without followers and without a DATA_DIR runs alone; no other leader lowers its k."""

import logging

import pytest

from tests.kv_app.support.nodes import error_of, serving


def warnings_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize("write_quorum", [0, 1, 3])
async def test_single_node_accepts_writes_and_reports_k_0(write_quorum):
    async with serving(write_quorum=write_quorum, is_write_quorum_set=True) as client:
        written = await client.put("/kv/a", json={"value": "1"})
        assert (written.status_code, written.json()["follower_acks"]) == (200, 0)
        assert (await client.get("/admin/quorum")).json() == {"write_quorum": 0, "followers": 0}
        status = (await client.get("/admin/status")).json()
        assert (status["write_quorum"], status["floor"], status["wanted"]) == (0, 0, 0)
        replicas = (await client.get("/admin/replica-status")).json()
        assert (replicas["leader"], replicas["followers"]) == ({"a": "1"}, {})
        assert "_write_quorum 0.0\n" in (await client.get("/metrics")).text


@pytest.mark.parametrize("write_quorum", [0, 1])
async def test_single_node_warns_once_and_names_a_write_quorum_that_it_ignores(
    caplog, write_quorum
):
    async with serving(write_quorum=write_quorum, is_write_quorum_set=True) as client:
        await client.put("/kv/a", json={"value": "1"})
    [warning] = warnings_in(caplog)
    assert "single node with k=0" in warning
    assert "FOLLOWER_URLS" in warning
    assert ("WRITE_QUORUM=1 is ignored" in warning) is (write_quorum == 1)


async def test_single_node_refuses_a_later_k_above_0():
    async with serving(write_quorum=1) as client:
        error_of(await client.post("/admin/quorum", json={"write_quorum": 1}), "malformed")
        assert (await client.get("/admin/quorum")).json()["write_quorum"] == 0


async def assert_refuses_writes(caplog, **settings):
    async with serving(request_timeout_s=0.01, **settings) as client:
        error = error_of(await client.put("/kv/a", json={"value": "1"}), "not_attempted")
    assert error["required"] == settings["write_quorum"]
    assert "exceeds the number of followers" in error["message"]
    assert "single node" not in caplog.text


async def test_leader_with_too_few_followers_refuses_writes(make_network, caplog):
    urls = tuple(make_network(1).followers)
    await assert_refuses_writes(caplog, follower_urls=urls, write_quorum=2)


async def test_leader_with_a_data_dir_and_no_followers_refuses_writes(tmp_path, caplog):
    """Its members would be stored for good, so a forgotten FOLLOWER_URLS must not pass."""
    await assert_refuses_writes(caplog, data_dir=tmp_path, write_quorum=1)
