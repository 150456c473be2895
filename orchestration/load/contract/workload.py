"""The load's operations, keys, values and arrival times, drawn from the plan's seed. Pure.

`stream` is the number of a client: each has random numbers of its own.
"""

import itertools
import math
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import NamedTuple

from orchestration.load.contract.plan import MIN_VALUE_BYTES, NS_PER_S, LoadPlan, Share

# YCSB's constants: the exponent of its zipfian and latest choices, the longest scan, and the hot
# set's share of the keys and of the requests.
ZIPFIAN_EXPONENT = 0.99
MAX_SCAN_KEYS = 100
HOT_KEYS = 0.2
HOT_REQUESTS = 0.8


class CoreWorkload(NamedTuple):
    shares: Mapping[str, float]  # of each operation; they add up to 1
    request_distribution: str


YCSB: Mapping[str, CoreWorkload] = {
    "ycsb-a": CoreWorkload({"read": 0.5, "write": 0.5}, "zipfian"),
    "ycsb-b": CoreWorkload({"read": 0.95, "write": 0.05}, "zipfian"),
    "ycsb-c": CoreWorkload({"read": 1.0}, "zipfian"),
    "ycsb-d": CoreWorkload({"read": 0.95, "insert": 0.05}, "latest"),
    "ycsb-e": CoreWorkload({"scan": 0.95, "insert": 0.05}, "zipfian"),
    "ycsb-f": CoreWorkload({"read": 0.5, "read_modify_write": 0.5}, "zipfian"),
}
"""The core workloads of Cooper et al., Benchmarking Cloud Serving Systems with YCSB (SoCC 2010)."""


class Zipfian:
    """Draws ranks from 1 to n, rank i with a probability in proportion to i ** -exponent.

    By rejection-inversion (Hörmann and Derflinger, Rejection-inversion to generate variates from
    monotone discrete distributions, 1996). It is exact and needs no sum over all ranks, so that n
    may be large and may grow.

    Args:
        ranks: n, at least 1.
        exponent: above 0, not 1.
    """

    def __init__(self, ranks: int, exponent: float = ZIPFIAN_EXPONENT) -> None:
        self._exponent = exponent
        self._shortcut = 2 - self._inverse(self._integral(2.5) - 2**-exponent)
        self._above_first = self._integral(1.5) - 1
        self.grow(ranks)

    def grow(self, ranks: int) -> None:
        """Changes n."""
        self.ranks = ranks
        self._end = self._integral(ranks + 0.5)

    def draw(self, random: Callable[[], float]) -> int:
        """The next rank, from uniform random numbers in [0, 1)."""
        while True:
            area = self._end + random() * (self._above_first - self._end)
            x = self._inverse(area)
            rank = min(max(int(x + 0.5), 1), self.ranks)
            if rank - x <= self._shortcut:
                return rank
            if area >= self._integral(rank + 0.5) - rank**-self._exponent:
                return rank

    def _integral(self, x: float) -> float:
        """The integral of t ** -exponent from 1 to x."""
        power: float = x ** (1 - self._exponent)
        return (power - 1) / (1 - self._exponent)

    def _inverse(self, area: float) -> float:
        base = max(1 + area * (1 - self._exponent), 0.0)
        return math.exp(math.log(base) / (1 - self._exponent)) if base else 0.0


class InsertedKeys:
    """The keys that one process has inserted, by their numbers.

    With 1000 existing keys the first of two processes inserts 1000, 1002 ..., the second 1001 ... A
    key may be read once its insert and all earlier ones of this process have ended. Each trial
    starts over, and overwrites what earlier trials have inserted.
    """

    def __init__(self, plan: LoadPlan, share: Share) -> None:
        self._present = plan.record_count
        self._share = share
        self._begun = 0
        self._ended: set[int] = set()
        self.readable = 0  # how many inserted keys may be read

    def begin(self) -> int:
        """Returns a new key, whose insert begins."""
        self._begun += 1
        return self._number(self._begun - 1)

    def end(self, number: int) -> None:
        """The insert of a key from `begin` has ended, with any outcome."""
        self._ended.add((number - self._present - self._share.index) // self._share.count)
        while self.readable in self._ended:
            self._ended.remove(self.readable)
            self.readable += 1

    def newest(self, rank: int) -> int:
        """The `rank`-th newest readable key, from 1."""
        if rank <= self.readable:
            return self._number(self.readable - rank)
        return self._present - 1 - (rank - self.readable - 1)

    def _number(self, insert: int) -> int:
        return self._present + self._share.index + insert * self._share.count


# The prefix of all our keys in stores without tables, so that they can be found and removed.
PREFIX = "quorumeter/"


def key_name(number: int, prefix: str = "") -> str:
    return f"{prefix}key-{number}"


def key_chooser(
    plan: LoadPlan, stream: int, inserted: InsertedKeys, request_distribution: str = "uniform"
) -> Callable[[], int]:
    """A function that returns the number of the next key.

    Args:
        plan: has `record_count` keys, numbered from 0.
        stream: of the client.
        inserted: further keys, which only the distribution "latest" chooses.
        request_distribution: what "default" in the plan means.
    """
    random = plan.random("keys", stream)
    chosen = plan.request_distribution
    match request_distribution if chosen == "default" else chosen:
        case "zipfian":
            ranks = Zipfian(plan.record_count)
            return lambda: ranks.draw(random.random) - 1
        case "latest":
            return _latest(plan.record_count, inserted, random)
        case "hotspot":
            return _hotspot(plan.record_count, random)
        case _:
            randrange, keys = random.randrange, plan.record_count
            return lambda: randrange(keys)


def _latest(keys: int, inserted: InsertedKeys, random: Random) -> Callable[[], int]:
    ranks = Zipfian(keys + inserted.readable)

    def choose() -> int:
        if ranks.ranks != keys + inserted.readable:
            ranks.grow(keys + inserted.readable)
        return inserted.newest(ranks.draw(random.random))

    return choose


def _hotspot(keys: int, random: Random) -> Callable[[], int]:
    hot = max(1, round(keys * HOT_KEYS))

    def choose() -> int:
        if keys == hot or random.random() < HOT_REQUESTS:
            return random.randrange(hot)
        return random.randrange(hot, keys)

    return choose


def value_maker(plan: LoadPlan, stream: int) -> Callable[[], str]:
    """A function that returns the next value: ASCII, of the plan's sizes, and unique.

    Values differ between streams, and between trials that differ in seed or name. With one seed the
    sizes are the same, in the same order. A load without a name never repeats its values: MySQL and
    MongoDB skip a write that changes nothing, so a second start would measure no replication.
    """
    random = plan.random(f"values of {plan.trial or secrets.token_hex(8)}", stream)
    fingerprint = f"{random.getrandbits(40):010x}"
    counter = itertools.count()
    smallest, largest = plan.value_bytes
    padding = "." * (largest - MIN_VALUE_BYTES)
    if smallest == largest:
        return lambda: f"{fingerprint}{stream:06x}-{next(counter):010x}{padding}"
    randint = plan.random("sizes", stream).randint
    prefix = f"{fingerprint}{stream:06x}-"
    return lambda: f"{prefix}{next(counter):010x}{padding}"[: randint(smallest, largest)]


def read_chooser(plan: LoadPlan, stream: int) -> Callable[[], bool]:
    draw = plan.random("reads", stream).random
    read_share = plan.read_share
    return lambda: draw() < read_share


def operation_chooser(plan: LoadPlan, stream: int) -> Callable[[], str]:
    choices = plan.random("operations", stream).choices
    shares = YCSB[plan.workload].shares
    names = list(shares)
    bounds = list(itertools.accumulate(shares.values()))
    return lambda: choices(names, cum_weights=bounds)[0]


def scan_length_chooser(plan: LoadPlan, stream: int) -> Callable[[], int]:
    """A function that returns the number of keys of the next scan, uniform from 1."""
    randint = plan.random("scans", stream).randint
    return lambda: randint(1, MAX_SCAN_KEYS)


def node_chooser(plan: LoadPlan, stream: int, nodes: int) -> Callable[[], int]:
    randrange = plan.random("nodes", stream).randrange
    return lambda: randrange(nodes)


# --------------------------------------------------------------------------------------------------
# Arrival schedules: the same plan yields the same schedule for any number of processes.


def arrival_offsets_ns(plan: LoadPlan, share: Share) -> Iterator[int]:
    """Yields when this process's requests are due, in ns from the start, ascending.

    Each of 4 processes draws the whole schedule and takes every fourth arrival: together they offer
    exactly what one process would.
    """
    if plan.arrivals == "constant":
        offsets = _constant_ns(plan.rate_per_s)
    elif plan.end_ns is None:
        offsets = _poisson_ns(plan)
    else:
        offsets = itertools.chain(
            _scattered_ns(plan, 0, plan.warmup_ns), _scattered_ns(plan, plan.warmup_ns, plan.end_ns)
        )
    if plan.total_requests:
        offsets = itertools.islice(offsets, plan.total_requests)
    end_ns = plan.end_ns
    if end_ns is not None:
        offsets = itertools.takewhile(lambda offset_ns: offset_ns < end_ns, offsets)
    return itertools.islice(offsets, share.index, None, share.count)


def sent_arrivals(
    share: Share, due: int, dropped: Sequence[int]
) -> tuple[tuple[int, int, int], ...]:
    """The numbers of the arrivals that a process has sent, as ranges (start, stop, step).

    For process 1 of 2 with 4 due and its arrival 2 dropped: (1, 5, 2), (7, 9, 2).

    Args:
        share: of the process.
        due: how many of its arrivals have been due.
        dropped: which of these it did not send, by their number from 0, ascending.
    """
    ranges = []
    first = 0
    for number in (*dropped, due):
        if first < number:
            start, stop = (
                share.index + local_number * share.count for local_number in (first, number)
            )
            ranges.append((start, stop, share.count))
        first = number + 1
    return tuple(ranges)


def _constant_ns(rate_per_s: float) -> Iterator[int]:
    # Computed from the index, so that rounding errors do not accumulate.
    return (round(index * NS_PER_S / rate_per_s) for index in itertools.count())


def _scattered_ns(plan: LoadPlan, start_ns: int, end_ns: int) -> Iterator[int]:
    """Poisson arrivals, given their number. By chance, a short trial could have a fifth fewer."""
    uniform = plan.random("arrivals", start_ns).random
    left_ns = float(end_ns - start_ns)
    arrivals = math.ceil(round(plan.rate_per_s * left_ns / NS_PER_S, 6))
    for remaining in range(arrivals, 0, -1):
        left_ns *= uniform() ** (1 / remaining)  # the largest of so many uniform values
        yield end_ns - max(round(left_ns), 1)


def _poisson_ns(plan: LoadPlan) -> Iterator[int]:
    expovariate = plan.random("arrivals", 0).expovariate
    offset_s = 0.0
    while True:
        offset_s += expovariate(plan.rate_per_s)
        yield round(offset_s * NS_PER_S)
