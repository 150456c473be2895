"""Branches of the pure modules that otherwise only real nodes reach, where coverage is not seen."""

import json

import pytest

from kv_app.core.delays import LinkDelay
from kv_app.core.messages import Entry, Operation, Version
from kv_app.core.new_epoch import SealQuorum
from kv_app.errors import SettingsError
from kv_app.replica.state import State
from kv_app.settings import Settings

FOLLOWER = "http://127.0.0.1:8001"


def link_delays(**delay):
    variables = {"FOLLOWER_URLS": FOLLOWER, "LINK_DELAYS": json.dumps({FOLLOWER: delay})}
    return Settings.from_environment(variables | {"WRITE_QUORUM": "1"}).link_delays


def test_link_delay_is_read_by_the_url_of_its_follower():
    assert link_delays(delay_ms=[1, 2], ack_ms=3) == {FOLLOWER: LinkDelay(((0, 1), (1, 2)), 3)}


def test_negative_delay_of_acknowledgments_is_refused():
    with pytest.raises(SettingsError, match="LINK_DELAYS is invalid: the acknowledgment delay"):
        link_delays(delay_ms=[1, 2], ack_ms=-1)


def test_promotion_without_any_data_says_so():
    quorum = SealQuorum(None, None, voters=(), missing=(), electors=3, majority=2, required=1)
    assert quorum.reason == "no reachable node has the cluster's data"


def test_entry_may_be_settled_after_a_snapshot_has_settled_its_key():
    state, entry = State(), Entry(1, 1, int(Operation.PUT), "key", "old", None)
    state.apply_unsettled(entry)
    state.install_settled("key", Version("new", 1, 2))
    state.settle([entry])
    assert (state.values(), state.has_unsettled) == ({"key": "new"}, False)
