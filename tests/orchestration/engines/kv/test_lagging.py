"""Why a follower is not at the leader's position."""

from copy import replace

from orchestration.engines.kv.client import Link, Positions
from orchestration.engines.kv.digests import lagging


def test_each_follower_that_is_elsewhere_has_its_reason():
    """One without data is as far as an empty leader, and does not count all the same."""
    well = Link(
        url="http://a",
        node_id="a",
        epoch=1,
        contiguous=7,
        holes=0,
        is_connected=True,
        is_learner=False,
        detail="",
    )
    links = (
        well,
        replace(well, url="http://b", contiguous=3),
        replace(well, url="http://c", is_learner=True),
        replace(well, url="http://d", is_connected=False),
    )
    assert lagging(Positions(epoch=1, last_seq=7, stable_seq=7, links=links)) == {
        "http://b": "is behind the leader (position 3 of 7)",
        "http://c": "started without its data, and is still catching up",
        "http://d": "is not connected to the leader",
    }
