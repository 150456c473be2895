"""Starts, finds and stops background clusters of any engine.

There are at most two: the cluster of ``up``, and that of a running ``web``. Commands act on the
first of them that exists.
"""

import os
import secrets
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from copy import replace
from pathlib import Path
from pkgutil import resolve_name

import msgspec

from orchestration.engines.background.base import Background
from orchestration.engines.base.state import StateFile, replace_file, state_folder
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import SUPERVISED, Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import find, known
from orchestration.engines.interface.spec import ClusterSpec, Compose, Local
from orchestration.errors import ClusterError, UsageError
from orchestration.system import processes
from orchestration.system.network import is_same_port
from orchestration.system.processes import ProcessMark


def state_of_up() -> StateFile:
    return StateFile(state_folder())


def state_of_web() -> StateFile:
    return StateFile(state_folder() / "web")


def current_state() -> StateFile:
    of_up, of_web = state_of_up(), state_of_web()
    return of_web if of_web.path.exists() and not of_up.path.exists() else of_up


class _Header(msgspec.Struct):
    """Up to version 0.2.0, a file had no spec, and its cluster was always of the built-in store."""

    spec: ClusterSpec | None = None
    engine: str = ""
    project: str = ""
    known_urls: tuple[str, ...] = ()

    def implied_spec(self) -> ClusterSpec:
        location = Compose(self.project) if self.engine == "compose" else Local()
        return ClusterSpec(engine="kv", location=location, followers=len(self.known_urls))


def load(state: StateFile) -> Background | None:
    """Return the cluster that a state file records; None if there is no such file."""
    header = state.parse(msgspec.json.Decoder(_Header).decode)
    if header is None:
        return None
    spec = header.spec or header.implied_spec()
    # `down` must work even if the engine's package has been uninstalled since.
    engine = known(spec.engine)
    implementation = background_class(engine) if engine else resolve_name(SUPERVISED)
    return implementation(state, spec)


def background_class(engine: Engine) -> type[Background]:
    implementation: type[Background] = resolve_name(engine.background)
    return implementation


def current(alternative: str = "") -> Background:
    """Return the cluster that commands act on by default.

    Args:
        alternative: what the user can do besides starting one, as an imperative clause.
    """
    if (background := load(current_state())) is None:
        advice = f", or {alternative}" if alternative else ""
        raise ClusterError(
            f"No background cluster is running. Start one with `quorumeter up`{advice}."
        )
    return background


def running() -> Background | None:
    """Return the cluster of ``up``, if it is running."""
    background = load(state_of_up())
    return background if background is not None and background.is_running() else None


def serving(url: str) -> Background | None:
    """Return the background cluster through which the node at a URL must be used, if any."""
    for state in (state_of_up(), state_of_web()):
        # An unreadable state file must not prevent the use of an unrelated cluster.
        with suppress(ClusterError, UsageError, OSError):
            if (background := load(state)) is not None and background.attach(url) is not None:
                return background
    return None


def with_node(url: str) -> Background | None:
    """Return the running background cluster that has a node at this URL, if there is one."""
    for state in (state_of_up(), state_of_web()):
        with suppress(ClusterError, UsageError, OSError):  # as in `serving`
            if (background := load(state)) is None:
                continue
            if any(is_same_port(url, own) for own in background.urls) and background.is_running():
                return background
    return None


def start(spec: ClusterSpec, context: ClusterContext) -> Background:
    """Start the cluster of ``up``.

    Raises:
        ClusterError: One is already running, or the new one did not start.
    """
    state = state_of_up()
    with state.locked():
        if (previous := load(state)) is not None:
            previous.forget_if_stopped()
        return _start(state, spec, context, owner=None)


def _start(
    state: StateFile, spec: ClusterSpec, context: ClusterContext, owner: ProcessMark | None
) -> Background:
    engine = find(spec.engine)
    _remove_files(state)
    for log in state.log_dir.glob("*.log"):
        log.unlink()
    context = replace(context, log_dir=state.log_dir)
    if context.data_dir is None and spec.place == "local" and engine.uses_disk(spec.ack):
        context = replace(context, data_dir=state.data_dir)
    try:
        if engine.has_password:
            context = replace(context, secret=context.secret or secrets.token_hex(16))
            replace_file(state.password_path, f"{context.secret}\n".encode())
        return background_class(engine).start(state, spec, context, owner)
    except BaseException:
        if not state.path.exists():
            _remove_files(state)
        raise


def stop() -> str:
    """Stop the cluster of ``up`` or of a killed ``web``, and return a sentence on the outcome."""
    state = current_state()
    with state.locked():
        background = load(state)
        if background is None:
            return "No background cluster is running, so there is nothing to stop."
        if _belongs_to_another(background):
            return (
                "No background cluster is running, except that of `quorumeter web`. To stop it, "
                "end that command."
            )
        return _stop(background)


def _stop(background: Background) -> str:
    outcome = background.stop()
    _remove_files(background.state)
    return outcome


def _belongs_to_another(background: Background) -> bool:
    return background.owner is not None and processes.is_another(background.owner)


def _remove_files(state: StateFile) -> None:
    state.password_path.unlink(missing_ok=True)
    shutil.rmtree(state.data_dir, ignore_errors=True)


@contextmanager
def open_shared(spec: ClusterSpec, context: ClusterContext) -> Iterator[Cluster]:
    """Like `open_cluster`, but other commands find the cluster unless one is already shared."""
    with ExitStack() as stack:
        with ExitStack() as lock:
            state = _claim_shared_state(lock, context) or StateFile(
                Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorumeter-")))
            )
            background = _start(state, spec, context, owner=processes.mark(os.getpid()))
            stack.callback(_stop_shared, background, context)
        yield stack.enter_context(background.connect(context))


def _claim_shared_state(lock: ExitStack, context: ClusterContext) -> StateFile | None:
    state = state_of_web()
    try:
        lock.enter_context(state.locked())
        if (previous := load(state)) is not None:
            if _belongs_to_another(previous):
                return None
            _stop(previous)
    except (ClusterError, OSError) as problem:
        context.say(f"Other commands will not find this cluster: {problem}")
        return None
    return state


def _stop_shared(background: Background, context: ClusterContext) -> None:
    # Without the lock, because a command that holds it must not keep the nodes running.
    with context.held():
        try:
            _stop(background)
        except ClusterError as problem:
            context.say(str(problem))
