"""`ClusterContext`: what a command lends to a cluster while it runs."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterContext:
    """Folders, secrets and callbacks. Unlike the `ClusterSpec`, none of this is stored.

    Attributes:
        log_dir: receives the nodes' logs; it is created if it is missing.
        data_dir: receives the nodes' data; None if they need no disk.
        secret: the servers' password; if it is empty, local servers get a random one.
        cores: the CPU cores that local nodes may use; empty means all.
        delay_seed: the seed of the link delays.
        initial_quorum: k at startup, for an engine that takes it then; None is its default.
        node_variables: further environment variables for local nodes that read their settings
            from the environment.
        may_fail: whether the command injects faults. An existing cluster then hands over its
            nodes, and local nodes may shorten their timeouts.
        key_tag: a text in every key that the command writes to an existing cluster. Such keys are
            deleted at the end.
        planned_bytes: about how much the load will write at most; 0 if that is unknown.
        planned_quorums: the values of k that the command will set; empty if that is unknown.
        follows_load_url: whether the load connects to `AttachedCluster.load_url`, which the user's
            application does not.
        keeps_key_names: whether the load's keys should get no `AttachedCluster.key_prefix`.
        changes_other_data: whether the load is the user's own, and so can write anywhere.
        is_background: whether the cluster to attach to is one that Quorumeter started.
        held: returns a context manager that defers stop signals, such as between starting a
            process and recording its pid.
        say: prints a sentence for the user.
    """

    log_dir: Path | None = None
    data_dir: Path | None = None
    secret: str = field(default="", repr=False)
    cores: tuple[int, ...] = ()
    delay_seed: int | None = None
    initial_quorum: int | None = None
    node_variables: Mapping[str, str] = field(default_factory=dict)
    may_fail: bool = False
    key_tag: str = ""
    planned_bytes: int = 0
    planned_quorums: tuple[int, ...] = ()
    follows_load_url: bool = False
    keeps_key_names: bool = False
    changes_other_data: bool = False
    is_background: bool = False
    held: Callable[[], AbstractContextManager[None]] = nullcontext
    say: Callable[[str], None] = lambda _: None
