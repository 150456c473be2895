"""The recent quorum waits, and how often each follower was part of a quorum."""

from collections import Counter, deque
from collections.abc import Sequence
from statistics import median_low

from orchestration.analysis.catch_up import mean_catch_up_ms
from orchestration.analysis.stats import SAMPLES_NEEDED
from orchestration.cluster.web.view import View
from orchestration.engines.interface.status import Acknowledgments

# Waits and shares cover the writes of this many polls: about five seconds.
RECENT_POLLS = 10
# A wait is labeled with a zone only if that zone completed more than this fraction of the quorums.
USUAL_SHARE = 2 / 3
# The load is running, so at both ends of those seconds some writes are on only some followers.
IN_FLIGHT_SHARE = 0.1


class RecentWaits:
    def __init__(self) -> None:
        self._polls: deque[Acknowledgments] = deque(maxlen=RECENT_POLLS)
        self._conditions: object = None

    def add_to(self, view: View, urls: Sequence[str], totals: Acknowledgments) -> None:
        """Set the view's waits, catch-up times and shares; ``urls`` are those of its cards."""
        conditions = view.leader_url, view.delays, [card.state for card in view.cards]
        if conditions != self._conditions:
            self._polls.clear()
            self._conditions = conditions
        self._polls.append(totals)
        waits, ranks = totals.waits - self._polls[0].waits, totals.ranks - self._polls[0].ranks
        followers = {
            url: card for url, card in zip(urls, view.cards, strict=True) if not card.leads
        }
        for k in range(len(view.cards)):
            times = Counter({ms: count for (rank, ms), count in waits.items() if rank == k})
            zones = Counter[str]()
            for url, card in followers.items():
                zones[card.zone] += ranks[url, k]
            zone = next((name for name in zones if zones[name] > USUAL_SHARE * zones.total()), "")
            has_enough = times.total() >= SAMPLES_NEEDED["p50"]
            view.waits.append((median_low(times.elements()) if has_enough else None, zone))
            view.catch_up_ms[k] = mean_catch_up_ms(
                waits, k, len(followers), in_flight_share=IN_FLIGHT_SHARE
            )
        writes = sum(ranks[url, 1] for url in followers)
        for url, card in followers.items() if writes and 0 < view.k <= len(view.reachable) else ():
            card.share = min(sum(ranks[url, rank + 1] for rank in range(view.k)) / writes, 1)
