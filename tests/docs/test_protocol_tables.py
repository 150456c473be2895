"""Names and numbers that the pages share with the code."""

import re

import pytest

from kv_app.api import admin, batch
from kv_app.core import bounds, membership, messages
from kv_app.failover import survey
from kv_app.replica import snapshot, state
from kv_app.replica.recovery import EXIT_STORAGE
from kv_app.replication import delay_queue, link, reconnecting, session
from kv_app.roles import follower
from kv_app.server import channel_protocol, connections, request_limits, server
from kv_app.storage import folders
from orchestration.analysis import stats
from orchestration.analysis.search import trials_to_find
from orchestration.engines import cluster as engines_cluster
from orchestration.load.contract import plan
from orchestration.spec import limits
from orchestration.spec.goal import make_goal
from orchestration.spec.request import SweepRequest, to_scenario
from orchestration.trials import audit
from tests.docs.pages import ROOT, table_after

DOCS = ROOT / "docs"
# What `quorumeter saturate` looks for in trials of the default length.
GOAL = make_goal(
    to_scenario(SweepRequest(), followers=5, fresh_seed=7),
    "p99<50ms",
    precision=0.1,
    confirm=3,
)


def names_below(page, heading):
    """The names in the first column of a table."""
    rows = table_after(DOCS / page, heading)
    return [name.strip(" `") for row in rows for name in row[0].split(",")]


def test_close_codes_are_those_of_the_protocol():
    """Each code with which a channel is closed is in the table."""
    codes = {str(code) for name, code in vars(messages).items() if name.startswith("CLOSE_")}
    assert set(names_below("protocol.md", "Close codes")) == codes


def test_messages_are_those_of_the_protocol():
    """Each message of the channel is in its table, with its fields in wire order."""
    rows = table_after(DOCS / "protocol.md", "Messages")
    written = {row[1].strip("`"): re.findall(r"`(\w+)`", row[3]) for row in rows}
    known = (*messages.LeaderMessage.__args__, *messages.FollowerMessage.__args__)
    assert written == {one.__name__: list(one.__struct_fields__) for one in known}


@pytest.mark.parametrize(
    ("page", "numbers"),
    [
        (
            "measurement.md",
            [
                f"at most {audit.FOREIGN_SHARE:.0%} of it was added by the load generator",
                f"more than {audit.FOREIGN_SHARE:.0%} to every figure",
                f"more than {audit.FOREIGN_SHARE:.0%} of the mean service time",
                f"{stats.SAMPLES_NEEDED['p99']:,} acknowledged writes for p99",
                f"p95, {stats.SAMPLES_NEEDED['p50']} for the median",
                f"{audit.ACCOUNTED_SHARE:.0%} of the arrivals",
                f"{audit.BUSY_CPU_SHARE:.0%} of a core",
                f"{engines_cluster.SETTLE_TIMEOUT_S:g} s",
                f"{plan.CLIENT_TIMEOUT_S:g} s",
            ],
        ),
        (
            "choosing.md",
            [
                f"at most {audit.ERROR_SHARE:.0%} of the requests failed",
                f"{audit.ACCOUNTED_SHARE:.0%} finished",
                f"At most {GOAL.search.most_trials} trials per k",
                f"within {GOAL.search.lowest_rate_per_s:g} and {limits.RATE.high:,.0f}/s",
                f"it would take {trials_to_find(GOAL.search, 5_000)} trials each",
            ],
        ),
        (
            "protocol.md",
            [
                f"{bounds.MAX_BATCH_ENTRIES:,} entries",
                f"{delay_queue.MAX_BATCH_BYTES >> 20} MiB",
                f"{snapshot.KEYS_PER_CHUNK} keys",
                f"A try has {link.CONNECT_TIMEOUT_S:g} s to be welcomed",
                f"waits {session.HELLO_TIMEOUT_S:g} s for the hello",
                f"from {reconnecting.FIRST_RETRY_S * 1000:g} ms",
                f"the protocol's version ({messages.PROTOCOL_VERSION})",
                f"A follower accepts messages of up to {server.MAX_FRAME_BYTES >> 20} MiB",
                f"a leader up to {link.MAX_ACK_BYTES >> 20} MiB",
                f"in at most {bounds.MAX_FRAGMENTS:,} frames",
                f"a channel may send {channel_protocol.MAX_HELLO_BYTES >> 10} KiB",
                f"room for {connections.MAX_CHANNELS} channels",
                f"for {connections.MAX_NEW_CHANNELS} channels whose hello is not accepted yet",
                f"for {connections.MAX_GUESTS} connections that may become a channel",
                f"{state.BUCKETS} buckets",
                f"mode 0{folders.PRIVATE:o}",
                f"the format's version ({membership.FORMAT})",
            ],
        ),
        (
            "operations.md",
            [
                f"Past {follower.MAX_UNSYNCED_BYTES >> 20} MiB a follower stops reading",
                f"ends with exit code {EXIT_STORAGE}",
                f"waits {survey.PROBE_TIMEOUT_S:g} second for nodes that do not answer",
            ],
        ),
        (
            "api.md",
            [
                f"`MAX_BATCH_OPERATIONS`, or {batch.MAX_BATCH_BYTES >> 20} MiB",
                f"with its headers has more than {request_limits.MAX_HEAD_BYTES >> 10} KiB",
                f"more than {connections.UNFINISHED_REQUESTS} times `MAX_BODY_BYTES` and",
                f"{request_limits.MAX_PIPELINED_REQUESTS} requests on one connection wait",
                f"or for {connections.CROWDED_KEEP_ALIVE_S:g} seconds while",
                f"nothing of its answer for {connections.ANSWER_STALL_TIMEOUT_S:g} seconds",
                f"closes the connection after {connections.LINGER_S:g} seconds",
                f"{connections.MAX_CHANNELS} replication channels always have room",
                f"does not answer within {admin.FOLLOWER_ANSWER_TIMEOUT_S:g} seconds",
                f"has more than {admin.MAX_FOLLOWER_ANSWER_BYTES >> 20} MiB",
            ],
        ),
    ],
)
def test_limits_in_sentences_are_those_of_the_code(page, numbers):
    """A limit that changes in the code has to change on the page."""
    text = " ".join((DOCS / page).read_text(encoding="utf-8").split())
    assert [number for number in numbers if number not in text] == []
