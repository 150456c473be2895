"""Runs ``quorumeter up``, ``node`` and ``down``."""

import sys
from copy import replace
from pathlib import Path

from rich.text import Text

from orchestration.cluster.output import print_document, print_line
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest, check_quorums
from orchestration.engines.background import lookup
from orchestration.engines.background.base import Background
from orchestration.engines.base.programs import availability
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec, Local
from orchestration.errors import ClusterError, ExitCode, UsageError
from orchestration.system.interrupt import SignalGuard
from orchestration.system.messages import print_unbroken
from orchestration.system.terminal import make_console, print_note, print_problem
from orchestration.text import plural

DEFAULT_QUORUM = 1


def up(
    request: ClusterRequest,
    *,
    quorum: int | None,
    port: int | None,
    data_dir: Path | None,
    is_json: bool,
) -> int:
    engine = request.selected_engine
    if request.attach_url is not None:
        raise UsageError(
            "The scenario attaches to an existing cluster, but this command starts a new one. "
            "Pass --engine to start a cluster with the scenario's other settings."
        )
    if not engine.is_kept:
        raise UsageError(
            f"{engine.name} cannot run as a background cluster. Use sweep, chaos or web, which "
            "start their own clusters."
        )
    spec = _spec_of(request, port, data_dir)
    quorum = _initial_quorum(request, spec, quorum)
    engine.check_installation(spec)
    if why_not := availability(engine).why_not:
        raise ClusterError(why_not)
    with SignalGuard(watch_parent=True) as guard:
        context = ClusterContext(
            initial_quorum=quorum, data_dir=data_dir, held=guard.held, say=print_note
        )
        background = lookup.start(spec, context)
    _announce(background, engine, quorum, is_json=is_json)
    return ExitCode.OK


def _spec_of(request: ClusterRequest, port: int | None, data_dir: Path | None) -> ClusterSpec:
    engine = request.selected_engine
    spec = request.to_spec()
    if spec.place != "local":
        if port is not None or data_dir is not None:
            raise UsageError(
                "--port and --data-dir cannot be used with --in compose, because "
                "docker-compose.yml defines these settings."
            )
        return spec
    if port is not None and port + spec.followers > limits.PORT.high:
        raise UsageError(
            f"--port {port} leaves too few ports for the {plural(engine.follower_noun)}, which use "
            "the ports after it. Choose a lower port."
        )
    spec = replace(spec, location=Local(port))
    if data_dir is None:
        return spec
    if not lookup.background_class(engine).keeps_data:
        raise UsageError(
            f"--data-dir is not supported for {engine.name}, whose data is deleted by quorumeter "
            "down. Omit --data-dir. To store the data on another disk, set QUORUMETER_STATE_DIR."
        )
    on_disk = next(filter(engine.uses_disk, engine.acks), spec.ack)
    if request.acks and not engine.uses_disk(spec.ack):
        raise UsageError(
            f"--data-dir implies --ack {on_disk}, but the level is {spec.ack}. Omit --data-dir, or "
            f"pass --ack {on_disk}."
        )
    return spec if request.acks else replace(spec, ack=on_disk)


def _initial_quorum(request: ClusterRequest, spec: ClusterSpec, quorum: int | None) -> int | None:
    """Return k from --k or the scenario; None if the cluster's size or its own settings decide."""
    engine = request.selected_engine
    if engine.axis == "size":
        if quorum is not None:
            request = replace(request, quorums=str(quorum))
        request.select_quorums(spec)  # refuses any k
        return None
    possible = engine.quorums(spec.followers, [spec.ack])
    if quorum is not None:
        request.check_usual_followers(spec, quorum, "--k")
        limits.whole(0, spec.followers).check(quorum, "--k")
        check_quorums([quorum], possible, engine, "--k")
        return quorum
    if request.quorums is None and spec.place != "local":
        return None
    candidates = request.select_quorums(spec)
    chosen = min(candidates, key=lambda k: abs(k - DEFAULT_QUORUM))
    if request.quorums is not None and len(candidates) > 1:
        print_problem(
            f"The scenario lists several write quorums. Using k={chosen}; pass --k for another."
        )
    return chosen


def _announce(background: Background, engine: Engine, k: int | None, *, is_json: bool) -> None:
    follower_urls = list(background.follower_urls.values())
    password_file = str(background.state.password_path) if background.secret else None
    if is_json:
        urls = {"leader_url": background.leader_url, "follower_urls": follower_urls}
        print_document({**urls, "engine": engine.name, "password_file": password_file})
        return
    lines = {
        engine.leader_noun: [background.leader_url],
        plural(engine.follower_noun): follower_urls or ["none"],
    }
    if password_file:
        lines["password"] = [f"in the file {password_file}, where other commands find it"]
    width = max(map(len, lines))
    # A terminal would break a long line inside a URL.
    separator = f"\n{'':{width}} " if sys.stdout.isatty() else " "
    for label, texts in lines.items():
        line = f"{label.capitalize():{width}} {separator.join(texts)}"
        print_unbroken(make_console(), Text(line))
    if engine.quorum_is_of == "client" and k is not None:
        print_line("Each client chooses its write quorum, so a failover may lose writes.")
    print_line("The cluster is running in the background. Stop it with `quorumeter down`.")


def node(action: str, name: str) -> int:
    print_line(lookup.current().apply_action(action, name))
    return ExitCode.OK


def down() -> int:
    with SignalGuard() as guard, guard.held():
        outcome = lookup.stop()
    print_line(outcome)
    return ExitCode.OK
