"""Combines options, scenario files and variables into a request, and refuses contradictions."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypeVar
from urllib.parse import urlsplit

from orchestration.analysis.links import Link, each_of
from orchestration.engines import registry
from orchestration.errors import UsageError, bad_value
from orchestration.load.contract import renamed
from orchestration.spec import limits
from orchestration.spec.links import delays_of
from orchestration.spec.scenario import Scenario, Workload
from orchestration.spec.target import engine_of
from orchestration.system import network
from orchestration.text import count, series

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from orchestration.engines.registry import Ack, DelayModel, Place

# --------------------------------------------------------------------------------------------------
# Load processes that a user starts as Locust workers, here or on other machines; pure.

# Locust's default.
DEFAULT_PORT = 5557
LOOPBACK = "127.0.0.1"


class Address(NamedTuple):
    """The address at which a sweep waits for its workers: this port and the next one."""

    host: str
    port: int = DEFAULT_PORT

    def __str__(self) -> str:
        return self.host if self.port == DEFAULT_PORT else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether only programs on this machine can reach this address."""
        return is_loopback(self.host)


@dataclass(frozen=True, slots=True)
class WorkerOrder:
    """The workers of a sweep; ``address`` is None if the sweep starts them itself."""

    count: int
    address: Address | None


def parse_address(text: str, name: str) -> Address:
    """A host, and a port if it is not Locust's default."""
    allowed = "an IPv4 address or a host name with an optional port, such as 10.0.0.5 or vm1:6000"
    try:
        parts = urlsplit(f"//{text}")
        host, port = parts.hostname or "", parts.port
        host.encode("idna")  # raises ValueError for a name that DNS cannot hold
    except ValueError:
        raise bad_value(name, text, allowed) from None
    is_bare = text.isprintable() and parts.netloc == text and not {" ", "@"} & set(text)
    if not host or ":" in host or not is_bare or port in {0, 65_535}:
        raise bad_value(name, text, allowed)
    return Address(host, port or DEFAULT_PORT)


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach the host."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


# --------------------------------------------------------------------------------------------------
# Turns a request into a scenario; pure. Options override environment variables, and these override
# defaults.

T = TypeVar("T")

# 1,040 requests in 4 s: a trial's p99 needs 1,000. With a higher rate for a shorter time, nodes
# would compete for two cores.
DEFAULT_RATE_PER_S = 260.0
DEFAULT_DURATION_S = 4.0
DEFAULT_TRIALS = 5
DEFAULT_OUT = Path("reports")
DELAY_MODEL_IS_ATTACHED = (
    "--delay-model cannot be used with --attach, because running nodes cannot change it. Set "
    "DELAY_MODEL when you start the nodes."
)
READS_NOTHING: frozenset[Workload] = frozenset({"writes", "seed"})
# YCSB's records are 10 fields of 100 bytes.
YCSB_VALUE_BYTES = (1000, 1000)
_TRUE, _FALSE = frozenset({"1", "true", "yes", "on"}), frozenset({"0", "false", "no", "off"})


@dataclass(frozen=True, slots=True, kw_only=True)
class SweepRequest:
    """The options of ``sweep``; None where the user gave none.

    ``quorums`` is still text, since its range depends on the number of followers; errors name
    ``quorums_name``, the option or variable that it came from. For engines without a k to choose,
    ``sizes`` takes its place. ``engine`` may be an alias that implies the place. ``load`` has those
    of `LoadSettings` that were given.
    """

    name: str | None = None
    workload: Workload | None = None
    quorums: str | None = None
    quorums_name: str = "--k"
    sizes: str | None = None
    trials: int | None = None
    warmup_s: float | None = None
    duration_s: float | None = None
    rate_per_s: float | None = None
    users: int | None = None
    followers: int | None = None
    links: tuple[Link, ...] | None = None
    delay_model: DelayModel | None = None
    engine: str | None = None
    place: Place | None = None
    attach_url: str | None = None
    reached_urls: tuple[str, ...] = ()
    replica_names: tuple[str, ...] = ()
    password_file: Path | None = None
    is_confirmed: bool = False
    total_requests: int | None = None
    load: Mapping[str, Any] = field(default_factory=dict)
    processes: int | None = None
    workers: int | None = None
    expected_workers: int | None = None
    master_bind: Address | None = None
    acks: tuple[Ack, ...] | None = None
    settings: tuple[str, ...] = ()
    is_pinned: bool | None = None
    is_quick: bool = False
    thresholds: tuple[str, ...] = ()
    out: Path | None = None
    label: str = ""
    seed: int | None = None

    @classmethod
    def from_options(cls, options: Mapping[str, Any]) -> Self:
        """The request with these options; those that are None were not given."""
        load = {name: options[name] for name in limits.LOAD if options.get(name) is not None}
        return cls(load=load, **_without(options, limits.LOAD))

    def __post_init__(self) -> None:
        self._check_attach()
        self._check_load()

    def _check_attach(self) -> None:
        """Refuse options that do not fit where the cluster runs."""
        if self.attach_url is not None and (self.engine in registry.ALIASES or self.place):
            raise UsageError(
                "--attach uses an existing cluster, but --in (or --engine local or compose) "
                "starts a new one. Pass only one of them."
            )
        if self.attach_url is not None and self.engine is not None:
            meant = engine_of(self.attach_url)
            if meant is not None and urlsplit(self.attach_url).scheme not in self.what.schemes:
                raise UsageError(
                    f"The URL of --attach is for {meant.name}, but --engine is {self.engine}. Omit "
                    "--engine."
                )
        if self.attach_url is not None and self.followers is not None:
            raise UsageError(
                "--followers cannot be used with --attach, because an existing cluster already "
                "has its followers. Omit --followers."
            )
        if self.attach_url is not None and self.delay_model is not None:
            raise UsageError(DELAY_MODEL_IS_ATTACHED)
        if self.replica_names and (self.attach_url is None or self.what.is_own):
            raise UsageError(
                "--replica applies only to an existing PostgreSQL, MongoDB, Valkey or Redis "
                "cluster. Pass its URL with --attach, or omit --replica."
            )
        if self.acks is not None and self.where == "attached" and not self.what.is_own:
            raise UsageError(
                "--ack cannot be used with --attach, because the cluster's own settings decide "
                "when a write is acknowledged. Omit --ack and --durable, and remove ack from the "
                "scenario file if you use one."
            )
        if self.acks is not None and self.where != "local":
            raise UsageError(
                "--ack and --durable (or ack in a scenario file) apply only to local nodes. For "
                "Docker Compose or an existing cluster, set DATA_DIR when you start the nodes to "
                "make them acknowledge after an fsync."
            )
        if self.is_pinned and self.where != "local":
            raise UsageError(
                "--pin (or pin in a scenario file) applies only to local nodes. Omit it, or run "
                "the nodes as local processes."
            )

    def _check_load(self) -> None:
        if self.rate_per_s is not None and self.workload == "seed":
            raise UsageError(
                "--rate cannot be used with --workload seed, which runs a fixed number of clients "
                "(closed loop). Pass --users instead."
            )
        if self.rate_per_s is not None and self.users is not None:
            raise UsageError(
                "--rate and --users cannot be combined: --rate sends requests on a schedule (open "
                "loop), and --users runs clients that wait for each response (closed loop). Pass "
                "only one of them."
            )

    def over(self, base: Self) -> Self:
        """This request, completed by ``base``, but not by settings that it excludes.

        For example, clients of a closed loop exclude a rate.
        """
        base = self._without_excluded(base)
        given = {
            one.name: value
            for one in fields(self)
            if (value := getattr(self, one.name)) != one.default
        }
        given["load"] = {**base.load, **self.load}
        if self.quorums is not None:
            given["quorums_name"] = self.quorums_name
        if self.thresholds:
            given["thresholds"] = base.thresholds + self.thresholds
        return replace(base, **given)

    def _without_excluded(self, base: Self) -> Self:
        """``base`` without the settings that this request excludes."""
        if self.rate_per_s is not None or self.users is not None:
            base = replace(base, rate_per_s=None, users=None)
        if self.workload == "seed":
            base = replace(base, rate_per_s=None)
        if len(self.links or ()) > 1 and self.links != base.links:
            base = replace(base, followers=None)
        ignored = _ignored(self.workload or "mixed", is_closed=self.users is not None)
        base = replace(base, load=_without(base.load, ignored))
        if self.workers is not None or self.expected_workers is not None:
            base = replace(base, processes=None)
        if self.attach_url is not None or self.engine is not None or self.place is not None:
            base = replace(base, attach_url=None, engine=None, place=None)
        if self.attach_url is not None:
            base = replace(base, followers=None, links=None, delay_model=None)
        return base

    def without_unused(self) -> tuple[Self, list[str]]:
        """Return this request without the settings that have no effect, and a warning for each."""
        ignored = _ignored(self.workload or "writes", is_closed=self.users is not None)
        warnings = [
            f"{renamed.option_of(name)} is ignored, because {reason}."
            for name, reason in ignored.items()
            if name in self.load
        ]
        request = replace(self, load=_without(self.load, ignored))
        if self.attach_url is not None:
            return request, warnings
        for_attach = {"--follower": self.reached_urls, "--password-file": self.password_file}
        warnings += [
            f"{option} is ignored, because it applies only to an existing cluster. To use one, "
            "pass its leader's URL with --attach."
            for option, value in for_attach.items()
            if value
        ]
        return replace(request, reached_urls=(), password_file=None), warnings

    @property
    def where(self) -> Place:
        place = "attached" if self.attach_url is not None else self.place
        return registry.place_of(self.what.name if self.attach_url else self.engine, place)

    @property
    def worker_order(self) -> WorkerOrder | None:
        """The workers that carry the load; None if Locust starts its own processes."""
        expected, address = self.expected_workers, self.master_bind or Address(LOOPBACK)
        counts = {
            "--processes": self.processes,
            "--workers": self.workers,
            "--expect-workers": expected,
        }
        given = [name for name, number in counts.items() if number is not None]
        if len(given) > 1:
            raise UsageError(
                f"{series(given)} each set the number of load generator processes. Pass only one "
                "of them."
            )
        if self.master_bind is not None and expected is None:
            raise UsageError(
                "--master-bind applies only to workers that you start yourself. Pass "
                "--expect-workers too."
            )
        if expected is None:
            return None if self.workers is None else WorkerOrder(self.workers, None)
        store = LOOPBACK if self.attach_url is None else urlsplit(self.attach_url).hostname or ""
        if is_loopback(store) and not address.is_loopback:
            raise UsageError(
                "--master-bind accepts workers from other machines, but they cannot reach a "
                "cluster at 127.0.0.1. Pass --attach with a leader URL that those machines can "
                "reach."
            )
        return WorkerOrder(expected, address)

    @property
    def what(self) -> registry.Engine:
        """The engine, by its option or by the URL of a deployment."""
        meant = engine_of(self.attach_url) if self.attach_url and not self.engine else None
        return meant or registry.find(self.engine)


def _ignored(workload: Workload, *, is_closed: bool) -> dict[str, str]:
    """Return the load settings that have no effect on a workload, each with the reason."""
    reasons = {}
    if workload != "mixed":
        reasons["read_share"] = f"it applies only to the mixed workload, not to {workload}"
    if workload in READS_NOTHING:
        reasons["read_from"] = f"the {workload} workload has no reads"
    if is_closed or workload == "seed":
        reasons["arrivals"] = "clients in a closed loop wait for responses, not for a schedule"
    return reasons


def _without(values: Mapping[str, Any], names: Collection[str]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if name not in names}


def known_acks() -> dict[str, Ack]:
    """Return the acknowledgment levels of all engines, by name."""
    return {str(ack): ack for engine in registry.ENGINES.values() for ack in engine.acks}


def parse_acks(text: str, name: str) -> tuple[Ack, ...]:
    """Parse a list such as ``memory,fsync``. PostgreSQL's names for the levels are accepted too."""
    known = known_acks()
    levels = [limits.canonical(part) for part in text.replace(" ", "").split(",")]
    if not set(levels) <= set(known):
        raise bad_value(name, text, f"one or more of {series(known)}, separated by commas")
    return tuple(dict.fromkeys(known[level] for level in levels))


def with_environment(request: SweepRequest, environment: Mapping[str, str]) -> SweepRequest:
    """The request, completed by the original workload's environment variables.

    SPAWN_CLUSTER (false: use the cluster of LEADER_URL and FOLLOWER_URLS), QUORUM_VALUES,
    TOTAL_WRITES, WRITE_CONCURRENCY, KEY_COUNT, REPORT_DIR.
    """
    if request.workload != "seed":
        return request
    found = {name: text.strip() for name, text in environment.items() if text.strip()}
    request = _attach(request, found)
    if request.quorums is None and "QUORUM_VALUES" in found:
        request = replace(request, quorums=found["QUORUM_VALUES"], quorums_name="QUORUM_VALUES")
    if request.users is None:
        text = found.get("WRITE_CONCURRENCY", "10")
        request = replace(request, users=limits.USERS.parse(text, "WRITE_CONCURRENCY"))
    total_requests = limits.TOTAL_REQUESTS.parse(found.get("TOTAL_WRITES", "100"), "TOTAL_WRITES")
    record_count = limits.RECORD_COUNT.parse(found.get("KEY_COUNT", "10"), "KEY_COUNT")
    out = Path(found["REPORT_DIR"]) if "REPORT_DIR" in found else None
    return replace(
        request,
        total_requests=request.total_requests or total_requests,
        load={"record_count": record_count, **request.load},
        out=request.out or out,
    )


def to_scenario(
    request: SweepRequest, *, followers: int, fresh_seed: int, fixed_quorum: int | None = None
) -> Scenario:
    """The scenario of a request.

    Args:
        followers: the number that the cluster has.
        fresh_seed: the seed if the user gave none.
        fixed_quorum: k of a deployment where the tool may not change it.
    """
    workload = request.workload or "writes"
    is_seed, is_ycsb = workload == "seed", workload.startswith("ycsb")
    _check_is_used(request)
    engine, where, order = request.what, request.where, request.worker_order
    if request.expected_workers and where == "local" and engine.has_password:
        raise UsageError(
            f"--expect-workers cannot be used with a local {engine.name} cluster, because workers "
            "that you start do not know its generated password. Use --workers instead."
        )
    followers, quorums = _axis(request, followers, fixed_quorum)
    if where != "attached":
        engine.check_followers(followers)
    rate_per_s = request.rate_per_s
    if rate_per_s is None and request.users is None:
        rate_per_s = DEFAULT_RATE_PER_S
    (delay_ms, links), delay_model = delays_of(request.links), request.delay_model
    if where != "attached":
        usual_ms = (
            (0.0, 1_000.0)
            if is_seed and engine.delay_ms and engine.axis == "k"
            else engine.delay_ms
        )
        delay_ms = delay_ms or usual_ms or (0.0, 0.0)
        delay_model = delay_model or engine.delay_models[0]
    return Scenario(
        name=request.name or workload,
        workload=workload,
        engine=engine.name,
        place=where,
        followers=followers,
        quorums=quorums,
        trials=_or(request.trials, 1 if is_seed or request.is_quick else DEFAULT_TRIALS),
        warmup_s=_or(request.warmup_s, 0.0 if is_seed else 1.0),
        duration_s=request.duration_s if is_seed else _or(request.duration_s, DEFAULT_DURATION_S),
        rate_per_s=rate_per_s,
        users=request.users,
        total_requests=request.total_requests,
        delay_ms=delay_ms,
        links=each_of(links, followers) if links else (),
        delay_model=delay_model,
        seed=_or(request.seed, fresh_seed),
        processes=order.count if order else _or(request.processes, 1),
        acks=request.acks or (tuple(engine.acks)[:1] if where == "local" else ("",)),
        settings=request.settings,
        is_pinned=bool(request.is_pinned),
        is_quick=request.is_quick,
        thresholds=request.thresholds,
        **{**({"value_bytes": YCSB_VALUE_BYTES} if is_ycsb else {}), **request.load},
    )


def usual_settings(
    workload: Workload | None, engine: str | None, place: Place | None
) -> dict[str, object]:
    """The default settings of a sweep, as in a manifest."""
    request = with_environment(SweepRequest(workload=workload, engine=engine, place=place), {})
    return to_scenario(request, followers=registry.DEFAULT_FOLLOWERS, fresh_seed=0).as_dict()


def _axis(
    request: SweepRequest, followers: int, fixed_quorum: int | None
) -> tuple[int, tuple[int, ...]]:
    """The largest number of followers, and the k that are measured."""
    engine = request.what
    if fixed_quorum is not None:
        if request.sizes or request.quorums not in {None, str(fixed_quorum)}:
            raise UsageError(
                f"This cluster has k={fixed_quorum}, and the run cannot change it. Omit --k and "
                f"--size to measure k={fixed_quorum}."
            )
        return followers, (fixed_quorum,)
    if engine.axis == "size":
        if request.quorums is not None or request.followers is not None:
            raise UsageError(
                f"--k and --followers do not apply to {engine.name}, which always waits for a "
                "majority of its members. Choose the number of members with --size."
            )
        sizes = limits.parse_sizes("1,3,5" if request.sizes is None else request.sizes, "--size")
        if engine.largest_size and sizes[-1] > engine.largest_size:
            raise UsageError(
                f"--size is too large: {engine.name} supports at most {engine.largest_size} "
                "members."
            )
        if (links := len(request.links or ())) > 1 and tuple(sizes) != (links + 1,):
            raise UsageError(
                f"--delay lists {links} followers, which requires a cluster of {links + 1} "
                f"members. Pass --size {links + 1}, or pass one delay for all followers."
            )
        return sizes[-1] - 1, tuple(size // 2 for size in sizes)
    if request.sizes is not None:
        raise UsageError(
            f"--size does not apply to {engine.name}, which has a configurable write quorum. Use "
            "--k and --followers instead."
        )
    possible = engine.quorums(followers, request.acks or ())
    least = max(min(1, followers) if request.workload == "seed" else 0, possible[0])
    text = f"{least}-{possible[-1]}" if request.quorums in {None, "all"} else request.quorums
    quorums = limits.parse_quorums(text, request.quorums_name, followers)
    check_quorums(quorums, possible, engine, request.quorums_name)
    return followers, quorums


def check_quorums(
    quorums: Collection[int], possible: range, engine: registry.Engine, option: str
) -> None:
    """Refuse a k that the engine does not have; ``possible`` is from `Engine.quorums`."""
    if set(quorums) <= set(possible):
        return
    if possible[0]:
        followers = count(possible[0], engine.follower_noun)
        raise UsageError(
            f"{option} must be {possible[0]} with --ack majority, because a majority is the leader "
            f"and {followers}. Omit it."
        )
    raise UsageError(
        f"{option} is too large: {engine.name} can wait for at most "
        f"{count(possible[-1], engine.follower_noun)}. Choose a smaller k."
    )


def _check_is_used(request: SweepRequest) -> None:
    """Refuse settings that this engine would ignore."""
    engine = request.what
    if request.where == "attached" and not engine.is_own and request.links:
        raise UsageError(
            f"--delay cannot be used with an existing {engine.name} cluster, because Quorumeter "
            "cannot delay its links. Omit --delay."
        )
    if engine.delay_ms is None and (request.links or request.delay_model):
        raise UsageError(
            f"{engine.name} does not support link delays. Omit --delay and --delay-model."
        )
    if request.delay_model not in {None, *engine.delay_models}:
        raise UsageError(
            f"--delay-model {request.delay_model} does not apply to {engine.name}, which always "
            "replicates writes in order. Omit --delay-model."
        )
    registry.settings_of(engine, request.settings)
    if (nodes := request.load.get("read_from", engine.reads[0])) not in engine.reads:
        raise UsageError(f"--read-from {nodes} is not supported for {engine.name}. Omit it.")


def _attach(request: SweepRequest, found: Mapping[str, str]) -> SweepRequest:
    if any((request.attach_url, request.engine, request.place)):
        return request
    spawn = found.get("SPAWN_CLUSTER", "true").lower()
    if spawn not in _TRUE | _FALSE:
        raise bad_value("SPAWN_CLUSTER", found["SPAWN_CLUSTER"], "true or false")
    if spawn in _TRUE:
        return request
    urls = [url.strip() for url in found.get("FOLLOWER_URLS", "").split(",")]
    leader_url = found.get("LEADER_URL", "http://127.0.0.1:8000")
    return replace(
        request,
        attach_url=network.parse_load_url(leader_url, "LEADER_URL"),
        reached_urls=request.reached_urls
        or tuple(network.parse_url(url, "FOLLOWER_URLS") for url in urls if url),
    )


def _or(value: T | None, default: T) -> T:
    return default if value is None else value
