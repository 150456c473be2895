"""What load to offer: the plan of a run, and each process's share of it. Pure."""
# ruff: noqa: RUF009 - `_setting` makes a field.

import math
import random
from dataclasses import dataclass, field, fields
from typing import Any, Literal, get_args

from orchestration.text import exact, series

NS_PER_S = 1_000_000_000
# How long stores let a write wait for its quorum (REQUEST_TIMEOUT of the built-in store).
STORE_TIMEOUT_S = 5.0
# Longer than that, so that the client receives the store's answer "outcome unknown".
CLIENT_TIMEOUT_S = 6.0
MIN_IN_FLIGHT_LIMIT = 64
MAX_SECONDS = 7 * 24 * 3600.0
# The fingerprint, stream, dash and number of `workload.value_maker`.
MIN_VALUE_BYTES = 10 + 6 + 1 + 10
MAX_VALUE_BYTES = 1024 * 1024
DEFAULT_ENGINE = "kv"
# The built-in store's leader in Docker Compose.
DEFAULT_HOST = "http://127.0.0.1:8000"
Arrivals = Literal["constant", "poisson"]
ReadFrom = Literal["leader", "followers"]
RequestDistribution = Literal["default", "uniform", "zipfian", "latest", "hotspot"]
YCSB_WORKLOADS = ("ycsb-a", "ycsb-b", "ycsb-c", "ycsb-d", "ycsb-e", "ycsb-f")


def parse_sizes(value: object) -> tuple[int, int]:
    """The smallest and the largest size in a text: 64 and 1024 in "64:1024", twice 64 in "64"."""
    smallest, _, largest = str(value).partition(":")
    return int(smallest), int(largest or smallest)


def sizes_text(sizes: tuple[int, int]) -> str:
    """The inverse of `parse_sizes`."""
    smallest, largest = sizes
    return str(smallest) if smallest == largest else f"{smallest}:{largest}"


def _parse_quorum(value: object) -> int | None:
    text = str("" if value is None else value).strip()
    return int(text) if text else None


# Groups of the web form, in their order.
_TIME, _KEYS, _SELDOM = range(3)


def _setting(default: Any, option: str, help_text: str, group: int = _KEYS, **more: Any) -> Any:
    """A field of settings, with the option that sets it.

    Args:
        default: values have its type, unless ``more`` has a function to `parse` them.
        option: of Locust's command line; the field of the web form has the same name.
        help_text: for both, and for the option of `quorumeter sweep`. The form puts it in
            parentheses, so it has none of its own.
        group: where the web form shows it.
        more: the valid values, as `low` and `high` or as `choices`. In texts `noun` describes valid
            values, `unit` numbers, and `usual` a sweep's default if that differs.
    """
    metadata = {"option": option, "help": help_text, "group": group, **more}
    return field(default=default, metadata=metadata)


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadSettings:
    """The load settings that Locust, `quorumeter sweep` and scenario files have in common.

    Their options, their checks and the keys of scenario files are generated from these fields.
    """

    record_count: int = _setting(
        1000, "--record-count", "Number of distinct keys", low=1, high=1_000_000_000
    )
    request_distribution: RequestDistribution = _setting(
        "default",  # the scenario's own
        "--request-distribution",
        "How requests are distributed over the keys",
        choices=get_args(RequestDistribution),
        usual="depends on the workload",
    )
    value_bytes: tuple[int, int] = _setting(
        (64, 64),
        "--value-bytes",
        "Size of each value in bytes, or a range such as 64:1024",
        parse=parse_sizes,
        noun="a size in bytes such as 64, or a range such as 64:1024",
        usual="64 (1000 for YCSB workloads)",
    )
    read_share: float = _setting(
        0.5,
        "--read-share",
        "Fraction of requests that are reads in the mixed workload, from 0 to 1",
        low=0,
        high=1,
        unit="(the fraction of reads)",
    )
    read_from: ReadFrom = _setting(
        "leader", "--read-from", "Nodes that serve reads", choices=get_args(ReadFrom)
    )
    arrivals: Arrivals = _setting(
        "constant",
        "--arrivals",
        "Spacing of requests at a fixed rate: constant is even, and poisson is random",
        _SELDOM,
        choices=get_args(Arrivals),
        usual="constant, or poisson for your own workload",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadPlan(LoadSettings):
    """The load of one run; an invalid value is a ValueError that names its option.

    Locust's options and web form, and a trial's command line, are generated from its fields.
    """

    write_quorum: int | None = _setting(
        None,
        "--write-quorum",
        "The k to set on the leader; leave empty to keep the current one",
        _TIME,
        parse=_parse_quorum,
        low=0,
        high=1000,
    )
    rate_per_s: float = _setting(
        100.0,
        "--rate",
        "Requests per second, whatever the number of users; 0 runs a closed loop, in which each "
        "user waits for each response",
        _TIME,
        low=0,
        high=1_000_000.0,
    )
    warmup_s: float = _setting(
        1.0, "--warmup", "Unmeasured warm-up time in seconds", _TIME, low=0, high=MAX_SECONDS
    )
    duration_s: float = _setting(
        0.0,
        "--duration",
        "Measured time in seconds; 0 runs until stopped",
        _TIME,
        low=0,
        high=MAX_SECONDS,
    )
    total_requests: int = _setting(
        0,
        "--total-requests",
        "Stop after this many requests; 0 means no limit",
        _TIME,
        low=0,
        high=10**12,
    )
    workload: str = _setting(
        "ycsb-a", "--workload", "YCSB workload that the Ycsb scenario runs", choices=YCSB_WORKLOADS
    )
    max_in_flight: int = _setting(
        0,
        "--max-in-flight",
        "Maximum outstanding requests per process; 0 allows as many as are sent in six seconds",
        _SELDOM,
        low=0,
        high=1_000_000,
    )
    seed: int = _setting(
        1,
        "--load-seed",
        "Random seed for arrival times, keys and, together with --trial, values",
        _SELDOM,
        low=0,
        high=2**63 - 1,
    )
    trial: str = _setting(
        "",
        "--trial",
        "Name of the trial; trials with different names write different values",
        _SELDOM,
        is_in_form=False,
    )
    key_prefix: str = _setting(
        "",
        "--load-key-prefix",
        "Text to put before the name of each key",
        _SELDOM,
        is_in_form=False,
    )

    def __post_init__(self) -> None:
        for setting in fields(self):
            value = getattr(self, setting.name)
            metadata = setting.metadata
            if "low" in metadata and value is not None:
                _check_range(metadata["option"], value, metadata["low"], metadata["high"])
            if value not in metadata.get("choices", (value,)):
                allowed = series(metadata["choices"], "or")
                msg = f"{metadata['option']} must be {allowed}, not {value!r}"
                raise ValueError(msg)
        smallest, largest = self.value_bytes
        _check_range("--value-bytes", smallest, MIN_VALUE_BYTES, MAX_VALUE_BYTES)
        _check_range("--value-bytes", largest, smallest, MAX_VALUE_BYTES)

    @property
    def options(self) -> dict[str, object]:
        """The plan as options of Locust's command line."""
        values = {
            setting.metadata["option"]: getattr(self, setting.name) for setting in fields(self)
        }
        quorum = "" if self.write_quorum is None else self.write_quorum
        return values | {
            "--value-bytes": sizes_text(self.value_bytes),
            "--write-quorum": quorum,
        }

    @property
    def is_open_loop(self) -> bool:
        """Whether requests follow a schedule, whether or not earlier ones were answered."""
        return self.rate_per_s > 0

    @property
    def has_end(self) -> bool:
        """Whether the run ends by itself."""
        return self.duration_s > 0 or self.total_requests > 0

    @property
    def schedules_tasks(self) -> bool:
        """Whether an ordinary locustfile would follow the rate. The live page sets its users."""
        return self.is_open_loop and self.has_end

    @property
    def warmup_ns(self) -> int:
        return round(self.warmup_s * NS_PER_S)

    @property
    def end_ns(self) -> int | None:
        """When the schedule ends, from the start of the warm-up; None without a limit."""
        if self.duration_s == 0:
            return None
        return round((self.warmup_s + self.duration_s) * NS_PER_S)

    def random(self, purpose: str, stream: int) -> random.Random:
        """A random source for one purpose, such as "keys", of one client.

        So a client's keys stay the same if its values need more random numbers, or others join it.
        """
        return random.Random(f"{self.seed}/{purpose}/{stream}")  # noqa: S311 - load, not secrets

    def in_flight_limit(self, share: Share) -> int:
        """How many requests one process may have open before further ones are dropped.

        By default all that are due within the client's timeout, even if the store answers none.
        """
        if self.max_in_flight:
            return self.max_in_flight
        return max(math.ceil(self.rate_per_s * CLIENT_TIMEOUT_S / share.count), MIN_IN_FLIGHT_LIMIT)


@dataclass(frozen=True, slots=True)
class Share:
    """One process's part of the load: `index` (from 0) of `count` processes."""

    index: int = 0
    count: int = 1

    def __post_init__(self) -> None:
        if not 0 <= self.index < self.count:
            msg = f"process {self.index} of {self.count} does not exist"
            raise ValueError(msg)

    def of_total(self, total: int) -> int:
        """This process's part of `total` requests; the parts of all processes add up to it."""
        return total // self.count + (1 if self.index < total % self.count else 0)


def _check_range(option: str, value: float, low: float, high: float) -> None:
    # Not `value < low or value > high`, which NaN would pass.
    if not low <= value <= high:
        msg = f"{option} must be between {_number(low)} and {_number(high)}, not {_number(value)}"
        raise ValueError(msg)


def _number(value: float) -> str:
    # An int can be too large for a float.
    return f"{value:,}" if isinstance(value, int) else exact(value)
