"""The steps of one run, from its clusters and their password to its report and exit code.

They are the same for every experiment. An experiment adds its `Course`, which measures, and its
`Kind`, which has the report.
"""

from __future__ import annotations

import json
import os
import secrets
import stat
import sys
from contextlib import nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from shlex import quote
from typing import TYPE_CHECKING, Any

import click

from orchestration.engines.cluster import Cluster, ClusterGroup, ClusterOrder, make_cluster
from orchestration.engines.registry import DEFAULT_FOLLOWERS, ENGINES, find, settings_of
from orchestration.engines.servers.attached import AttachedServers
from orchestration.errors import ExitCode, UsageError
from orchestration.experiments.index import write_index
from orchestration.experiments.kind import kind_of
from orchestration.experiments.measuring import Measurement, Session
from orchestration.experiments.progress import make_progress
from orchestration.report.media import pages, print_document
from orchestration.runs.folder import (
    create_run_folder,
    gather_timelines,
    publish,
    start_manifest,
    to_json,
)
from orchestration.spec import limits
from orchestration.spec.links import delays_of, followers_of
from orchestration.spec.request import DEFAULT_OUT, SweepRequest, to_scenario
from orchestration.spec.scenario import records_bytes, written_bytes
from orchestration.spec.target import PASSWORD_VARIABLE
from orchestration.system import processes
from orchestration.system.files import replace_file
from orchestration.system.machine import machine, usable_memory, versions
from orchestration.system.processes import Cores, divide_cores
from orchestration.system.terminal import make_console, print_json, print_note, tell
from orchestration.text import series
from orchestration.trials.locust import SECRET_VARIABLE, make_runner
from orchestration.trials.workers import Workers, forking

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path

    from orchestration.engines.registry import Engine, Place
    from orchestration.experiments.measuring import Course, Ending
    from orchestration.report.document import Document
    from orchestration.spec.scenario import ClusterKind, Scenario
    from orchestration.system.interrupt import SignalGuard


# The page of every report, in its folder.
PAGE = "report.html"


@dataclass(frozen=True, slots=True)
class OutputOptions:
    is_quiet: bool = False
    is_json: bool = False
    is_strict: bool = False
    has_locust_html: bool = True
    prints_report: bool = True


def resolve(request: SweepRequest, *, fresh_seed: int) -> Scenario:
    """The scenario of a request; asks an attached cluster for its followers."""
    followers = followers_of(request.links, request.followers, DEFAULT_FOLLOWERS)
    fixed = request.what.fixed_followers.get(request.where, followers)
    if followers != fixed:
        raise UsageError(
            f"--followers is {followers}, but docker-compose.yml declares {fixed}. Omit "
            "--followers, or use --engine local."
        )
    if request.attach_url is None:
        return to_scenario(request, followers=followers, fresh_seed=fresh_seed)
    cluster = attached(request, password_of(request.what, request.where, request.password_file))
    try:
        found = cluster.quorum()
    finally:
        cluster.stop()
    return to_scenario(
        identified(request),
        followers=found.followers,
        fresh_seed=fresh_seed,
        fixed_quorum=found.k if found.is_fixed else None,
    )


def check_consent(request: SweepRequest, scenario: Scenario) -> None:
    """Explain what using an existing deployment changes, and ask for confirmation."""
    if request.attach_url is None:
        return
    secret = password_of(request.what, request.where, request.password_file)
    cluster = attached(request, secret, written_bytes(scenario))
    try:
        warning = cluster.warning()
    finally:
        cluster.stop()
    confirm(warning, is_confirmed=request.is_confirmed)


def confirm(warning: str, *, is_confirmed: bool) -> None:
    """Print the warning, and ask for confirmation unless it was given by an option."""
    if not warning:
        return
    tell(warning)
    if is_confirmed:
        return
    if not sys.stdin.isatty():
        raise UsageError(
            "Cannot ask for confirmation because stdin is not a terminal. Pass --yes to confirm."
        )
    if not click.confirm("Continue?", err=True):
        raise UsageError("Canceled. Nothing was changed.")


def in_gib(size: int) -> str:
    return f"{size / 2**30:,.1f} GiB"


def check_machine(scenario: Scenario, *, forks: bool = True) -> Cores:
    """The cores for a scenario's nodes and generator; refuses what this machine cannot run.

    ``forks`` says whether Locust starts its processes itself.
    """
    needed, usable = records_bytes(scenario), usable_memory()
    if scenario.place != "attached" and needed > usable:
        raise UsageError(
            f"The records of {scenario.workload} need about {in_gib(needed)} of memory across all "
            f"nodes, but only {in_gib(usable)} is available. Use a smaller --record-count or "
            "--value-bytes."
        )
    if scenario.processes > 1 and forks and os.name == "nt":
        raise UsageError(
            "--processes does not work on Windows, where Locust cannot fork. Omit --processes."
        )
    return divide_cores(scenario.processes) if scenario.is_pinned else Cores()


def check_same_environment(path: Path, recorded: Mapping[str, Any]) -> None:
    """Refuse to resume a run on another machine, or with other versions of the software.

    Args:
        recorded: the machine and the versions in the run's manifest. A field that an old manifest
            lacks is unknown, not different.
    """
    now = {**machine(), **versions()}
    known = sorted((now.keys() & recorded.keys()) - {"quorumeter"})
    if changed := [name for name in known if recorded[name] != now[name]]:
        raise UsageError(
            f"{path} cannot be resumed because it was measured on another machine or with other "
            f"software versions (changed: {series(changed)}). Start a new run."
        )


def begin(
    request: SweepRequest, scenario: Scenario, *, planned_trials: int | None, **more: object
) -> Session:
    """Create the folder of a run.

    Args:
        planned_trials: None if unknown.
        more: further fields of the manifest.
    """
    order = request.worker_order
    cores = check_machine(scenario, forks=order is None)
    check_consent(request, scenario)
    now = datetime.now(UTC)
    run = create_run_folder((request.out or DEFAULT_OUT).resolve(), scenario.name, now)
    command = ["quorumeter", *sys.argv[1:]]
    manifest = start_manifest(
        run, scenario, command=command, planned_trials=planned_trials, now=now
    )
    manifest |= {"label": request.label, **more}
    if order is not None:
        manifest["workers"] = {"address": order.address and list(order.address)}
    if request.attach_url is not None:
        manifest["attach"] = {
            "leader_url": request.attach_url,
            "reached_urls": list(request.reached_urls),
            "replica_names": list(request.replica_names),
            "delay_ms": scenario.delay_ms,
        }
    return Session(request, scenario, run, manifest, cores)


def run_session(
    session: Session,
    course: Course,
    guard: SignalGuard,
    output: OutputOptions,
) -> int:
    """Run a course on the clusters of a session, report it, and return the exit code.

    Args:
        course: which trials are measured.
        guard: delays a stop signal where one would cost data.
    """
    scenario, run = session.scenario, session.run
    # If the run was killed before, its nodes left data, which new nodes would load.
    run.remove_node_data()
    secret = password_of(find(scenario.engine), scenario.place, session.request.password_file)
    clusters = make_clusters(session, guard, secret)
    progress = make_progress(
        make_console(stderr=True), clusters.positions, is_quiet=output.is_quiet
    )
    with (
        processes.no_child_left(),
        forking(run.path) as start,
        _workers(session, progress.say, secret) as workers,
    ):
        run_trial = make_runner(
            scenario,
            session.cores,
            has_html=output.has_locust_html,
            start=start,
            secret=secret,
            workers=workers,
        )
        measurement = Measurement(
            session, clusters, run_trial=run_trial, progress=progress, held=guard.held
        )
        ending = measurement.execute(course)
    # Removing gigabytes may take long: a stop signal meanwhile must not cost the report.
    with guard.held():
        run.remove_node_data()
        gather_timelines(run.path)
        return report_run(run.path, ending, output, root=run.root)


def _workers(
    session: Session, say: Callable[[str], None], secret: str
) -> AbstractContextManager[Workers | None]:
    """The workers of a run, if it has any; they end with the run."""
    order = session.request.worker_order
    if order is None:
        return nullcontext()
    if order.address is not None and not order.address.is_loopback:
        print_note(
            f"Locust has no authentication, so any program that can reach {order.address} can join "
            "the run and change its results. Allow only your workers to reach ports "
            f"{order.address.port} and {order.address.port + 1}."
        )
    return Workers(
        order,
        session.run.path,
        say=say,
        environment={SECRET_VARIABLE: secret} if secret else None,
        cores=session.cores.generator,
    )


def delay_seed_of(session: Session) -> int:
    """The seed of the link delays; a resumed run gets another one.

    A delay is drawn by seed and position, and a new cluster begins at position 0: with the same
    seed its trials would repeat the delays of the earlier ones.
    """
    resumed = len(session.manifest.get("resumed_at", ()))
    return (session.scenario.seed + resumed) % (limits.SEED.high + 1)


# --------------------------------------------------------------------------------------------------
# The end of every command: writes files, prints results, and explains the exit code.


def report_run(
    folder: Path, ending: Ending, output: OutputOptions, *, root: Path | None = None
) -> int:
    """Write and print the report of the run in a folder, and return the exit code.

    In the ``root`` of all runs ``latest`` then points at it.
    """
    kind = kind_of(folder)
    report, page = kind.write(folder), folder / PAGE
    conclusion = kind.conclude(report.summary, is_strict=output.is_strict)
    if output.prints_report:
        # An explanation of the exit code names the report itself.
        names_page = not output.is_quiet and not _explanation(ending, conclusion)
        print_results(
            report.summary, report.document, page, replace(output, is_quiet=not names_page)
        )
    if root is not None:
        for refusal in publish(root, folder):
            print_note(refusal)
        write_index(root)
    hint = ""
    if ending.status != "complete":
        hint = kind.to_finish.format(folder=quote(str(folder)), seed=report.summary.seed)
    return explain_end(ending, conclusion, page, hint)


def print_plan(found: Mapping[str, object], text: str, *, is_json: bool) -> int:
    """Print what a command would do, as JSON or as text; it starts nothing."""
    if is_json:
        print_json(f"{json.dumps(found, indent=2)}\n")
    else:
        make_console().print(text, soft_wrap=True)
    return 0


def report_page(
    folder: Path, name: str, found: object, document: Document, output: OutputOptions
) -> None:
    """Write and print a page about several runs, with its results as the JSON file ``name``."""
    for file, content in ({name: to_json(found)} | pages(document)).items():
        replace_file(folder / file, content)
    write_index(folder.parent)
    print_results(found, document, folder / PAGE, output)


def print_results(found: object, document: Document, page: Path, output: OutputOptions) -> None:
    if output.is_json:
        print_json(to_json(found).decode())
    else:
        print_document(make_console(), document)
    if not output.is_quiet:
        print_note(f"Report: {page}")


def explain_end(
    ending: Ending, conclusion: tuple[ExitCode, str], page: Path, hint: str = ""
) -> int:
    """Return the exit code of a run; print why it is not 0, what to do, and where the report is.

    Args:
        ending: its message is always printed. Its exit code, if any, comes before the conclusion's.
        conclusion: the exit code for the results, and the reason.
        hint: what to do.
    """
    if reason := _explanation(ending, conclusion):
        # The hint comes last and on its own line, because it may end with a command to paste.
        tell("\n".join(filter(None, [reason, f"Report: {page}", hint])))
    return conclusion[0] if ending.exit_code is None else ending.exit_code


def _explanation(ending: Ending, conclusion: tuple[ExitCode, str]) -> str:
    reasons = [ending.message] if ending.exit_code is not None else [conclusion[1], ending.message]
    return " ".join(filter(None, reasons))


def worst(codes: Sequence[int]) -> int:
    """Return the worst exit code; one that is no result, such as that of a stop, is the worst."""
    results: list[int] = [ExitCode.OK, ExitCode.UNKNOWN, ExitCode.VIOLATED]
    return max(codes, key=lambda code: results.index(code) if code in results else 3, default=0)


# --------------------------------------------------------------------------------------------------
# The clusters of an experiment.


def attached(request: SweepRequest, secret: str, planned_bytes: int = 0) -> Cluster:
    delay_ms, links = delays_of(request.links)
    order = ClusterOrder(
        place="attached",
        attach_url=(request.attach_url or "").rstrip("/"),
        reached_urls=request.reached_urls,
        replica_names=request.replica_names,
        delay_ms=delay_ms,
        links=links,
        secret=secret,
        planned_bytes=planned_bytes,
        say=print_note,
    )
    engine = identified(request).what
    return make_cluster(engine.name, replace(order, settings=settings_of(engine, request.settings)))


def identified(request: SweepRequest) -> SweepRequest:
    """The request with the engine that answers at its URL, if its scheme is that of several."""
    scheme = (request.attach_url or "").partition("://")[0]
    if sum(scheme in engine.schemes for engine in ENGINES.values()) <= 1:
        return request
    secret = password_of(request.what, "attached", request.password_file)
    order = ClusterOrder(place="attached", attach_url=request.attach_url or "", secret=secret)
    cluster = make_cluster(request.what.name, order)
    assert isinstance(cluster, AttachedServers)  # noqa: S101 - as all engines with a scheme
    return replace(request, engine=cluster.identify().name)


def make_clusters(session: Session, guard: SignalGuard, secret: str) -> ClusterGroup[ClusterKind]:
    """The clusters of a session, not started yet; one for each kind that it measures."""
    scenario, request = session.scenario, session.request
    if request.attach_url is not None:
        cluster = attached(request, secret, written_bytes(scenario))
        return ClusterGroup(dict.fromkeys(scenario.kinds(), cluster))
    orders = {kind: order_of(session, kind, guard, secret) for kind in scenario.kinds()}
    return ClusterGroup(
        {kind: make_cluster(scenario.engine, order) for kind, order in orders.items()}
    )


def order_of(session: Session, kind: ClusterKind, guard: SignalGuard, secret: str) -> ClusterOrder:
    """The order for one cluster of a run; several clusters get separate folders."""
    scenario, run = session.scenario, session.run
    engine = find(scenario.engine)
    has_disk = engine.needs_disk or kind.ack != "memory"
    ack = [kind.ack] if len(scenario.acks) > 1 else []
    size = [f"size{kind.followers + 1}"] if len(scenario.kinds()) > len(scenario.acks) else []
    return ClusterOrder(
        place=scenario.place,
        followers=kind.followers,
        name=f"quorumeter-sweep-{scenario.seed:08x}",
        log_dir=run.node_logs.joinpath(*ack, *size),
        data_dir=run.make_node_data().joinpath(*ack, *size) if has_disk else None,
        ack=kind.ack,
        delay_ms=scenario.delay_ms,
        links=scenario.links[: kind.followers],
        delay_model=scenario.delay_model,
        delay_seed=delay_seed_of(session),
        settings=settings_of(engine, scenario.settings),
        secret=secret,
        cores=session.cores.store,
        held=guard.held,
    )


# --------------------------------------------------------------------------------------------------
# The password of the store that is measured: random, or given by the user. No report has it.


def password_of(engine: Engine, place: Place, password_file: Path | None = None) -> str:
    """The password for a cluster; empty if it needs none, or none is known.

    Raises:
        UsageError: The password file cannot be read, or other users can read it.
    """
    if place == "local":
        # Other users of this machine must not get into the servers, and through them into files.
        return secrets.token_hex(16) if engine.has_password else ""
    if engine.is_own:
        return ""  # CLUSTER_TOKEN, which both sides read themselves
    if password_file is not None:
        return _read(password_file)
    names = [PASSWORD_VARIABLE, engine.password_variable or PASSWORD_VARIABLE]
    return next((found for name in names if (found := os.environ.get(name))), "")


def _read(path: Path) -> str:
    try:
        mode = path.stat().st_mode
        if os.name == "posix" and mode & (stat.S_IRWXG | stat.S_IRWXO):
            raise UsageError(
                f"--password-file {path} is accessible to other users. Restrict it with: "
                f"chmod 600 {quote(str(path))}"
            )
        return path.read_text(encoding="utf-8").strip()
    except OSError as problem:
        raise UsageError(f"--password-file {path} cannot be read: {problem.strerror}.") from problem
    except UnicodeDecodeError:
        # Python's message would quote a byte of the password.
        raise UsageError(f"--password-file {path} cannot be read: it is not UTF-8 text.") from None
