"""Converts between a cluster's links and the delay setting of the node that is the leader.

Links are always those between the first leader and its followers, as in `ClusterSpec.links`.
"""

from collections.abc import Sequence
from copy import replace

from orchestration.analysis.links import Link, range_of, same_links
from orchestration.engines.kv.client import Delays, by_url


class LinkSettings:
    """Remembers the delay settings that were seen first or requested since.

    Args:
        zoned_links: supply the zones, which the nodes do not know.
    """

    def __init__(self, zoned_links: Sequence[Link]) -> None:
        self._zones = [link.zone for link in zoned_links]
        self._first_leader = ""
        self._followers: list[str] = []
        self._known: dict[tuple[Link, ...], Delays] = {}

    def note_new_leader(self) -> None:
        """Drop the zones if the original leader was never seen, because they are in its order."""
        if not self._first_leader:
            self._zones = []

    def knows(self, links: tuple[Link, ...]) -> bool:
        return links in self._known

    def links_of(self, delays: Delays, leader_url: str, urls: Sequence[str]) -> tuple[Link, ...]:
        """Return the links that a leader's setting stands for; ``urls`` are its followers."""
        if not self._first_leader:
            self._first_leader, self._followers = leader_url, list(urls)
            self._known[self._as_links(delays)] = delays
        for links in self._known:
            expected = self.delays_for(links, leader_url)
            if (expected.of(urls), expected.range_ms) == (delays.of(urls), delays.range_ms):
                return links
        return self._as_links(delays)

    def delays_for(self, links: tuple[Link, ...], leader_url: str) -> Delays:
        """Return the setting that a leader needs for these links.

        The link between the first leader and another one stays the same. As on the nodes, the link
        between two other nodes is the slower of their links to the first leader.
        """
        if links not in self._known:
            custom = () if links == same_links(1, range_of(links)) else links
            self._known[links] = Delays(*range_of(links), links=by_url(self._followers, custom))
        delays = self._known[links]
        if leader_url == self._first_leader or leader_url not in delays.links:
            return delays
        medians_ms = {url: link_to(url, delays).median_ms for url in delays.links}
        converted = {
            url: delays.links[max(leader_url, url, key=medians_ms.__getitem__)]
            for url in delays.links
        }
        return replace(delays, links=converted | {self._first_leader: delays.links[leader_url]})

    def _as_links(self, delays: Delays) -> tuple[Link, ...]:
        links = delays.of(self._followers)
        if not links:
            return same_links(1, delays.range_ms)
        zones = self._zones * len(links) if len(self._zones) == 1 else self._zones
        if len(zones) != len(links):
            return links
        return tuple(replace(link, zone=zone) for link, zone in zip(links, zones, strict=True))


def link_to(url: str, delays: Delays) -> Link:
    return (delays.of([url]) or same_links(1, delays.range_ms))[0]
