"""The steps of one run, from its clusters and their password to its report and exit code.

They are the same for every experiment. An experiment adds its `Course`, which measures, and its
`Kind`, which has the report.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from shlex import quote
from typing import TYPE_CHECKING, Any

from orchestration.config import limits
from orchestration.config.request import DEFAULT_OUT, SweepRequest, default_delay_ms, to_scenario
from orchestration.config.scenario import records_bytes, written_bytes
from orchestration.engines.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.spec import ClusterSpec
from orchestration.errors import ExitCode, UsageError
from orchestration.report.media import pages, print_document
from orchestration.runner.clusters import ClusterGroup, ask_consent, password_of, resolve_cluster
from orchestration.runner.index import write_index
from orchestration.runner.measuring import Measurement, Session
from orchestration.runner.progress import make_progress
from orchestration.runner.run_types import kind_of
from orchestration.runs.folder import (
    create_run_folder,
    gather_timelines,
    publish,
    start_manifest,
    to_json,
)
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

    from orchestration.config.scenario import Scenario
    from orchestration.engines.spec import ClusterSpec
    from orchestration.report.document import Document
    from orchestration.runner.measuring import Course, Ending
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
    """Return the scenario of a request. An existing cluster is asked for its followers."""
    spec, fixed_quorum = resolve_cluster(
        request.cluster, default_delay_ms=default_delay_ms(request)
    )
    return to_scenario(request, spec, fresh_seed=fresh_seed, fixed_quorum=fixed_quorum)


def in_gib(size: int) -> str:
    return f"{size / 2**30:,.1f} GiB"


def check_machine(scenario: Scenario, *, forks: bool = True) -> Cores:
    """The cores for a scenario's nodes and generator; refuses what this machine cannot run.

    ``forks`` says whether Locust starts its processes itself.
    """
    needed, usable = records_bytes(scenario), usable_memory()
    if scenario.cluster.place != "attached" and needed > usable:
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
    order = request.worker_options
    cores = check_machine(scenario, forks=order is None)
    ask_consent(scenario.cluster, request.cluster, planned_bytes=written_bytes(scenario))
    now = datetime.now(UTC)
    run = create_run_folder((request.out or DEFAULT_OUT).resolve(), scenario.name, now)
    command = ["quorumeter", *sys.argv[1:]]
    manifest = start_manifest(
        run, scenario, command=command, planned_trials=planned_trials, now=now
    )
    manifest |= {"label": request.label, **more}
    if order is not None:
        manifest["workers"] = {"address": order.address and list(order.address)}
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
    secret = password_of(scenario.cluster, session.request.cluster.password_file)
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
    order = session.request.worker_options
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


def make_clusters(session: Session, guard: SignalGuard, secret: str) -> ClusterGroup:
    """Return the clusters of a session, not started yet."""
    return ClusterGroup(
        {
            spec: partial(open_cluster, spec, context_of(session, spec, guard, secret))
            for spec in session.scenario.clusters()
        }
    )


def context_of(
    session: Session, spec: ClusterSpec, guard: SignalGuard, secret: str
) -> ClusterContext:
    """Return the context of one cluster of a run. Several clusters get separate folders."""
    scenario, run = session.scenario, session.run
    ack = [spec.ack] if len(scenario.acks) > 1 else []
    size = [f"size{spec.followers + 1}"] if len(scenario.clusters()) > len(scenario.acks) else []
    has_disk = spec.place == "local" and scenario.engine.uses_disk(spec.ack)
    return ClusterContext(
        log_dir=run.node_logs.joinpath(*ack, *size),
        data_dir=run.make_node_data().joinpath(*ack, *size) if has_disk else None,
        secret=secret,
        cores=session.cores.store,
        delay_seed=delay_seed_of(session),
        planned_bytes=written_bytes(scenario),
        held=guard.held,
        say=print_note,
    )
