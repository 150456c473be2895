"""Known failure modes of replicated databases, each reproduced by one command."""

import secrets
import shutil
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import Final

from rich.table import Table

from orchestration.analysis.links import same_links
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.engines import known_failures
from orchestration.engines.base.programs import availability
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.registry import find
from orchestration.engines.known_failures import Observation
from orchestration.errors import ClusterError, ExitCode, UsageError
from orchestration.failover.chaos import results as chaos_results
from orchestration.failover.chaos.command import create_run, run_plan
from orchestration.failover.chaos.plan import ChaosRequest, make_plan
from orchestration.runner.outcome import worst
from orchestration.runs.folder import RunFolder, create_run_folder, to_json
from orchestration.system import processes
from orchestration.system.interrupt import SignalGuard
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_json, print_problem, print_whole
from orchestration.text import count

GALLERY = "gallery"


def show(*, is_json: bool) -> int:
    if is_json:
        shown = [
            {
                "name": failure.name,
                "engine": failure.engine,
                "title": failure.title,
                "source": failure.source,
            }
            for failure in STORIES.values()
        ]
        print_json(to_json(shown).decode())
        return ExitCode.OK
    table = Table("name", "engine", "what happens", box=None, pad_edge=False)
    for failure in STORIES.values():
        table.add_row(failure.name, failure.engine, failure.title)
    print_whole(make_console(), table)
    return ExitCode.OK


def reproduce(names: Iterable[str], out: Path, *, is_quiet: bool, is_json: bool) -> int:
    """Reproduce failures in sequence, and return the worst exit code.

    A failure that cannot be reproduced, for example because its engine is not installed, is skipped
    with a message.
    """
    failures = [_find(name) for name in names]
    codes: list[int] = []
    with SignalGuard(watch_parent=True) as guard:
        for failure in failures:
            try:
                codes.append(_reproduce(failure, out, guard, is_quiet=is_quiet, is_json=is_json))
            except ClusterError as problem:
                print_problem(f"Could not reproduce {failure.name}. {problem}")
                codes.append(problem.exit_code)
    return worst(codes)


def _find(name: str) -> Story:
    if name in STORIES:
        return STORIES[name]
    close = get_close_matches(name, STORIES, n=1)
    hint = f"Did you mean {close[0]!r}?" if close else "Run `quorumeter reproduce` to list them."
    raise UsageError(f"{name!r} is not one of the known failures. {hint}")


def _reproduce(
    failure: Story, out: Path, guard: SignalGuard, *, is_quiet: bool, is_json: bool
) -> ExitCode:
    if why_not := availability(find(failure.engine)).why_not:
        raise ClusterError(why_not)
    run = create_run_folder(out.resolve(), GALLERY, datetime.now(UTC))
    with processes.no_child_left():
        observation = failure.play(Scene(run, guard, is_quiet=is_quiet))
    if observation.has_occurred:
        shutil.rmtree(run.path)
    if is_json:
        shown = {
            "name": failure.name,
            "as_told": observation.has_occurred,
            "seen": observation.seen,
        }
        print_json(to_json(shown).decode())
    else:
        for text in (
            failure.title,
            *(f"  {sentence}" for sentence in observation.seen),
            f"Documented behavior: {failure.promise}",
            f"Source: {failure.source}",
            f"How to avoid it: {failure.instead}",
        ):
            print_message(make_console(), text)
    if observation.has_occurred:
        return ExitCode.OK
    print_problem(f"The failure did not occur this time. The logs are in {run.path}.")
    return ExitCode.VIOLATED


@dataclass(frozen=True, slots=True)
class Scene:
    """The context of a reproduction."""

    run: RunFolder
    guard: SignalGuard
    is_quiet: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Story:
    """A known failure, and what to do ``instead``.

    ``promise`` is the behavior that the store documents on the page ``source``. ``play`` starts a
    cluster and reproduces the failure.
    """

    name: str
    title: str
    promise: str
    source: str
    engine: str
    play: Callable[[Scene], Observation]
    instead: str


# --------------------------------------------------------------------------------------------------
# The gallery: failures that database vendors warn of, or that a common practice causes.

FAULTS = 4


# Long enough for some writes to be in transit to every replica when the leader fails.
SLOW_MS = (100.0, 400.0)


def _fail_over(
    context: Scene,
    *,
    engine: str,
    k: int,
    rule: str,
    delay_ms: tuple[float, float],
    followers: int | None = None,
) -> Observation:
    """Fail over under load, and check for lost writes."""
    request = ChaosRequest(
        cluster=ClusterRequest(
            engine=engine, followers=followers, quorums=str(k), links=same_links(1, delay_ms)
        ),
        kills=FAULTS,
        faults="zone",  # otherwise, writes in transit would still arrive after the leader fails
        rule=rule,
    )
    plan = make_plan(request, fresh_seed=limits.random_seed())
    outcome = run_plan(
        create_run(context.run, plan), plan, context.guard, is_quiet=context.is_quiet
    )
    if outcome.error is not None:
        raise outcome.error
    (durability,) = chaos_results.summarise(chaos_results.read(context.run.path)).outcomes
    seen = (
        f"At k={k}, {durability.losing} of {count(durability.faults, 'failover')} lost data "
        f"({durability.lost:,} of {count(durability.acknowledged, 'acknowledged write')})."
    )
    return Observation(durability.losing > 0, [seen])


def _scripted(script: Callable[[ClusterContext], Observation]) -> Callable[[Scene], Observation]:
    return lambda context: script(
        ClusterContext(
            log_dir=context.run.path / "nodes",
            data_dir=context.run.path / "data",
            secret=secrets.token_hex(16),
            held=context.guard.held,
            say=print_problem,
        )
    )


def _asynchronous(engine: str, title: str, promise: str, source: str) -> Story:
    # With several replicas, one would sometimes be fast enough to have all writes.
    play = partial(
        _fail_over, engine=engine, k=0, rule="most-received", delay_ms=SLOW_MS, followers=1
    )
    return Story(
        name=f"asynchronous-{engine}",
        title=f"{title} with asynchronous replication (k=0) loses data in a failover.",
        promise=promise,
        source=source,
        engine=engine,
        play=play,
        instead="Use a write quorum of k=1 or more, so that a write is acknowledged only after "
        "another node has it. `quorumeter sweep` measures the added latency.",
    )


_STORIES = (
    Story(
        name="most-advanced-follower",
        title="Promoting the most advanced follower loses acknowledged writes.",
        promise="This common manual procedure comes with no guarantee. In this test, each write is "
        "delayed independently, so there may be no follower that has every acknowledged write.",
        source="docs/store/protocol.md",
        engine="kv",
        play=partial(_fail_over, engine="kv", k=1, rule="most-received", delay_ms=(0.0, 500.0)),
        instead="Merge the writes of enough nodes before you promote one, as `quorumeter failover` "
        "does.",
    ),
    Story(
        name="wait-and-any-replica",
        title="A write that WAIT 1 confirmed is lost when a different replica is promoted.",
        promise="WAIT does not make the store strongly consistent. A failover can promote a "
        "replica that is missing the write.",
        source="https://valkey.io/commands/wait/",
        engine="valkey",
        play=_scripted(known_failures.any_replica),
        instead="With n replicas and WAIT k, compare at least n - k + 1 replicas, and promote the "
        "one that has received the most writes.",
    ),
    Story(
        name="wait-in-multi",
        title="WAIT inside a transaction does not wait.",
        promise="Inside MULTI, WAIT returns immediately with the number of replicas that have "
        "acknowledged so far.",
        source="https://valkey.io/commands/wait/",
        engine="valkey",
        play=_scripted(known_failures.wait_in_multi),
        instead="Send WAIT after EXEC.",
    ),
    Story(
        name="cancelled-wait",
        title="A commit whose wait is canceled becomes visible, and is then lost in a failover.",
        promise="If the wait is canceled, the transaction is already committed on the primary but "
        "may not have been replicated. The server sends a warning.",
        source="https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION-HA",
        engine="postgres",
        play=_scripted(known_failures.cancelled_wait),
        instead="Check for the warning, and treat the outcome of that commit as unknown.",
    ),
    Story(
        name="silent-fallback",
        title="MariaDB silently falls back to asynchronous replication after a timeout.",
        promise="After rpl_semi_sync_master_timeout, the primary reverts to asynchronous "
        "replication.",
        source="https://mariadb.com/kb/en/semisynchronous-replication/",
        engine="mariadb",
        play=_scripted(known_failures.silent_fallback),
        instead="Monitor Rpl_semi_sync_master_no_tx, and raise the timeout.",
    ),
    Story(
        name="silent-fallback-mysql",
        title="MySQL silently falls back to asynchronous replication after a timeout.",
        promise="After rpl_semi_sync_source_timeout, the source reverts to asynchronous "
        "replication.",
        source="https://dev.mysql.com/doc/mysql-replication-excerpt/8.0/en/replication-semisync.html",
        engine="mysql",
        play=_scripted(partial(known_failures.silent_fallback, engine="mysql")),
        instead="Monitor Rpl_semi_sync_source_no_tx, and raise the timeout.",
    ),
    Story(
        name="patroni-as-it-comes",
        title="Patroni with default settings promotes a standby that is missing recent commits.",
        promise="By default, replication is asynchronous, and a failover may lose committed "
        "transactions.",
        source="https://patroni.readthedocs.io/en/latest/replication_modes.html",
        engine="patroni",
        play=_scripted(known_failures.promoted_without),
        instead="Enable synchronous_mode. Also enable synchronous_mode_strict if commits must wait "
        "even when no standby is available.",
    ),
    Story(
        name="rolled-back",
        title="MongoDB acknowledges a write with w=1, then rolls it back after an election.",
        promise="A write that has not reached the secondaries when the primary steps down is "
        "rolled back and saved in a rollback file.",
        source="https://www.mongodb.com/docs/manual/core/replica-set-rollbacks/",
        engine="mongodb",
        play=_scripted(known_failures.rolled_back),
        instead='Write with w: "majority", the default since version 5.0.',
    ),
    _asynchronous(
        "kv",
        "The built-in store",
        "With k=0, acknowledged writes can be lost when the leader fails.",
        "docs/store/semantics.md",
    ),
    _asynchronous(
        "valkey",
        "Valkey",
        "Replication is asynchronous, so acknowledged writes can be lost.",
        "https://valkey.io/topics/replication/",
    ),
    _asynchronous(
        "redis",
        "Redis",
        "Replication is asynchronous, so acknowledged writes can be lost.",
        "https://redis.io/docs/latest/operate/oss_and_stack/management/replication/",
    ),
    _asynchronous(
        "postgres",
        "PostgreSQL",
        "Streaming replication is asynchronous by default. If the primary crashes, transactions "
        "that were committed but not yet replicated can be lost.",
        "https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION",
    ),
    _asynchronous(
        "mariadb",
        "MariaDB",
        "Standard replication is asynchronous. The primary does not wait for a replica to "
        "acknowledge a transaction.",
        "https://mariadb.com/kb/en/semisynchronous-replication/",
    ),
)
STORIES: Final[Mapping[str, Story]] = {story.name: story for story in _STORIES}
