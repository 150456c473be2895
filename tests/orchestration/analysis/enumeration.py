"""A brute-force model of guarantees: every set of acknowledging followers, every failure."""

from itertools import combinations

LEADER = "leader"


def followers_of(layout):
    return set(range(len(layout.zones)))


def counted_of(layout):
    return followers_of(layout) if layout.counted is None else set(layout.counted)


def nodes_in(layout, zone):
    zones = {LEADER: layout.leader_zone, **dict(enumerate(layout.zones))}
    return {node for node, where in zones.items() if where == zone}


def keeps_writes(layout, k, failed):
    return all({LEADER, *holders} - failed for holders in combinations(counted_of(layout), k))


def accepts_writes(layout, k, failed):
    nodes = {LEADER, *followers_of(layout)}
    alive = nodes - failed
    if layout.needs_majority and len(alive) <= len(failed):
        return False
    if LEADER in alive:
        return any(True for _ in combinations(counted_of(layout) & alive, k))
    return any(True for leader in alive for _ in combinations(alive - {leader}, k))


def _most_failures(nodes, holds):
    sizes = range(len(nodes) + 1)
    return max(n for n in sizes if all(holds(set(failed)) for failed in combinations(nodes, n)))


def failures_without_loss(layout, k):
    nodes = {LEADER, *followers_of(layout)}
    return _most_failures(nodes, lambda failed: keeps_writes(layout, k, failed))


def failures_without_blocking(layout, k):
    return _most_failures(followers_of(layout), lambda failed: accepts_writes(layout, k, failed))
