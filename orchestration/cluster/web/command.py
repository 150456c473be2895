"""Runs ``quorumeter web``: a cluster, Locust's web UI and the live page, until Ctrl-C."""

import errno
import secrets
import socket
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import httpx

from orchestration.cluster.web.coordinator import OPENED, PageCoordinator
from orchestration.cluster.web.page import PageModel
from orchestration.cluster.web.suggestion import Sweep, as_typed, custom_options, sweep_options
from orchestration.cluster.web.target import Target, open_target
from orchestration.cluster.web.view import View
from orchestration.cluster.web.workload import (
    leader_address,
    load_variables,
    locust_command,
    prepare,
    read_workload,
)
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest, CustomWorkload
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.registry import find
from orchestration.errors import ClusterError, UsageError, bad_value
from orchestration.installation import why_locust_is_unsupported
from orchestration.json_lines import Channel
from orchestration.load.contract import live
from orchestration.load.contract.live import Click
from orchestration.report.document import Caution, Column, Document, Judgement, Table, words
from orchestration.report.markup import literal
from orchestration.report.media import print_document
from orchestration.runner.clusters import for_workload
from orchestration.system import processes
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.network import HOST
from orchestration.system.polling import wait_until
from orchestration.system.terminal import make_console, print_note
from orchestration.text import ABSENT
from orchestration.workload.locust import locust_environment
from orchestration.workload.replicas import compare_after

UI_TIMEOUT_S = 60.0  # as for nodes: a busy machine may take half of that
ORDER_TIMEOUT_S = 30.0  # more than Locust waits for users to stop and to start
EVERYWHERE = "0.0.0.0"  # noqa: S104 - only if the user asks for it


def serve(
    request: ClusterRequest,
    web_host: str | None,
    web_port: int | None,
    *,
    quorum: int | None,
    users: int | None = None,
    may_borrow: bool,
    workload: CustomRequest,
) -> int:
    """Serve until Ctrl-C, print the results, and stop everything; always raises an exception.

    Args:
        users: those of a closed loop with which the load begins.
        may_borrow: whether to use the background cluster if it fits the request.
        workload: the user's locustfile, which replaces the built-in writes.

    Raises:
        ClusterError: the cluster or Locust did not start, or Locust exited unexpectedly.
        Interrupted: the user stopped it.
    """
    host = web_host or HOST
    _free_port(host, web_port)
    custom = read_workload(workload, request)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorumeter-web-")))
        guard = stack.enter_context(SignalGuard(watch_parent=True))
        context = ClusterContext(
            log_dir=folder, data_dir=folder / "data", held=guard.held, say=print_note
        )
        target = stack.enter_context(
            open_target(
                request,
                for_workload(context, custom),
                may_borrow=may_borrow,
                own_workload=custom.name if custom else "",
            )
        )
        if custom is not None:
            prepare(custom, workload.init_file, target)
        cluster, controller, engine = target.cluster, target.controller, find(target.spec.engine)
        port, secret = _free_port(host, web_port), secrets.token_urlsafe(16) if web_host else ""
        key, url = secrets.token_hex(16), f"http://{HOST if host == EVERYWHERE else host}:{port}"
        client = httpx.Client(
            base_url=url, headers={"Authorization": key}, trust_env=False, timeout=ORDER_TIMEOUT_S
        )
        view = controller.poll()
        _check_quorum(quorum, view)
        sweep = _suggested_sweep(request, custom, workload.init_file, target, view)
        model = PageModel(engine, sweep, custom.kind if custom else None, users)
        check = partial(compare_after, custom, cluster, engine, is_shared=target.keeps_running)
        coordinator = PageCoordinator(
            controller, model, engine, stack.enter_context(client), folder, check
        )
        # This runs once the load has stopped, and before the cleanup removes its data.
        stack.push(partial(_print_results, model, partial(controller.compare, check), guard))
        # A cluster of --attach gets no load until the user clicks.
        coordinator.may_start_load = request.attach_url is None
        coordinator.address_of = partial(leader_address, custom, target)
        command = locust_command(custom, target, host, port)
        variables = {live.KEY_VARIABLE: key, live.SECRET_VARIABLE: secret}
        variables |= load_variables(custom, target)
        log_path, threads = folder / "locust.log", stack.enter_context(ThreadPoolExecutor())
        with guard.held():
            locust = processes.spawn(
                command, locust_environment(folder) | variables, log_path, has_pipes=True
            )
            stack.callback(_stop_process, processes.mark(locust.pid), guard)
            stack.callback(coordinator.is_stopping.set)
        wait_until(
            lambda: locust.poll() is not None or _is_reachable(client),
            f"Locust is still unreachable at {url}",
            UI_TIMEOUT_S,
        )
        if locust.poll() is None:
            tasks = [
                threads.submit(coordinator.watch),
                threads.submit(coordinator.listen, Channel.to_child(locust, live.Message)),
            ]
            coordinator.report_leader()
            if quorum is not None:
                coordinator.clicks.put(Click("k", str(quorum)))
                coordinator.carry_out_next()
            _announce(url, secret, target, engine, is_everywhere=host == EVERYWHERE)
            if sys.stdout.isatty():  # a program that reads the address starts its own load
                coordinator.clicks.put(OPENED)
            while not (ended := [task for task in tasks if task.done()]):
                with guard.held_once():  # a signal could leave a lock of the threads held
                    coordinator.carry_out_next()
            ended[0].result()
        problem = "Locust exited unexpectedly. The last lines of its log are:"
        if unsupported := why_locust_is_unsupported():
            problem = f"{unsupported}\n{problem}"
        raise ClusterError(f"{problem}\n{processes.tail(log_path)}")


def _suggested_sweep(
    request: ClusterRequest,
    custom: CustomWorkload | None,
    init_file: Path | None,
    target: Target,
    view: View,
) -> Sweep:
    cluster, engine = target.cluster, find(target.spec.engine)
    ack = target.spec.ack or cluster.info().ack
    options = sweep_options(target.spec, ack, request.password_file)
    delay_option = as_typed("--delay", sys.argv[1:])
    has_application = custom and custom.kind == "locust" and not custom.loads_leader
    if has_application and target.keeps_running and not request.attach_url:
        # The application uses this very cluster, so a sweep must not start a new one.
        options, delay_option = ["--engine", engine.name, "--attach", cluster.leader_url], []
    elif has_application and not target.keeps_running:
        # This cluster ends with the page, and the application would not know of a new one.
        if engine.has_sql:
            options += ["--app", "COMMAND_THAT_STARTS_YOUR_APPLICATION"]
        else:
            options, delay_option = ["--engine", engine.name, "--attach", "URL_OF_ITS_CLUSTER"], []
    # --attach refuses --init, whose script has already run on that cluster.
    options += custom_options(custom, None if "--attach" in options else init_file)
    return Sweep(options, delay_option, view.delays, engine.delay_models[0])


def _print_results(
    model: PageModel,
    compare: Callable[[], Judgement],
    guard: SignalGuard,
    ending: type[BaseException] | None,
    *_: object,
) -> None:
    if ending is Interrupted:
        with guard.held_once():
            print_document(make_console(), closing_document(model, compare()))


def _check_quorum(k: int | None, view: View) -> None:
    if k is None:
        return
    if "k" not in view.choices:
        raise UsageError("The write quorum of this cluster cannot be changed. Omit --k.")
    limits.whole(0, int(view.choices["k"][-1])).check(k, "--k")
    if str(k) not in view.choices["k"]:
        raise bad_value("--k", k, " or ".join(view.choices["k"]))


def _free_port(host: str, port: int | None) -> int:
    """Refuse a port that is in use, since the program there would be mistaken for Locust."""
    try:
        with socket.create_server((host, port or 0)) as server:
            return int(server.getsockname()[1])
    except (OSError, TypeError) as problem:  # TypeError: an invalid host name
        reason = (
            f": {problem}. Pass an IPv4 address of this machine to --web-host, and a free port to "
            "--web-port."
        )
        if getattr(problem, "errno", None) == errno.EADDRINUSE:
            reason = (
                ", because another program is using that port. Stop that program, or pass a "
                "different --web-port."
            )
        where = f"http://{host}:{port}" if port else host
        raise ClusterError(f"Cannot serve the web UI at {where}{reason}") from problem


def _is_reachable(client: httpx.Client) -> bool:
    with suppress(httpx.HTTPError):
        return client.get(live.PAGE_PATH).is_success
    return False


def _announce(
    url: str, secret: str, target: Target, engine: Engine, *, is_everywhere: bool
) -> None:
    page = f"{url}{live.PAGE_PATH}"
    if secret:
        page += f"?secret={secret}"
    # A script that reads stdout expects Locust's own address, and appends routes to it.
    is_piped = not (secret or sys.stdout.isatty())
    make_console().print(url if is_piped else page, soft_wrap=True)
    if is_piped:
        print_note(f"The live page is at {page}")
    if secret:
        public = url.replace(HOST, socket.gethostname()) if is_everywhere else url
        print_note(
            "This URL lets anyone control the cluster, so keep it private. Others can watch at "
            f"{public}{live.PAGE_PATH}"
        )
    stopped = "the web UI. The cluster keeps running." if target.keeps_running else "both."
    print_note(
        f"Locust's web UI is at {url}, and the {engine.leader_noun} is at "
        f"{target.cluster.leader_url}. Press Ctrl-C to stop {stopped}"
    )


def _stop_process(mark: processes.ProcessMark, guard: SignalGuard) -> None:
    with guard.held():
        processes.stop([mark])


def closing_document(model: PageModel, parity: Judgement) -> Document:
    """What the command prints when it ends: the table, risky failovers and parity."""
    results, parity = model.results(), model.with_earlier_mismatch(parity)
    # A terminal is read from the top, so the newest row is last.
    rows = [part for row in reversed(results["rows"]) for part in (row, *row["requests"])]
    warnings = [
        Caution(literal(failover["text"]))
        for failover in reversed(model.failovers())
        if failover["tone"] in {"lost", "at-risk"}
    ]
    if not rows:
        return Document(
            name="web", sentence="No load was measured.", check=parity, warnings=warnings
        )

    def column(heading: str, name: str) -> Column:
        return Column(heading, [row[name] for row in rows])

    names = [literal(row["name"] if "requests" in row else f"  {row['name']}") for row in rows]
    columns = [
        words("configuration", names, is_key=True),
        column("p50\n(ms)", "p50"),
        column("p99\n(ms)", "p99"),
        column("max\n(ms)", "max"),
    ]
    if model.kind:
        columns += [column("succeeded", "acknowledged"), column("failed", "failed")]
    else:
        columns += [
            column("acknowledged", "acknowledged"),
            column("unknown", "unknown"),
            column("refused", "refused"),
        ]
    if any(row["lost"] != ABSENT for row in rows):
        columns.append(column("lost", "lost"))
    shared = f" ({literal(results['shared'])})" if results["shared"] else ""
    return Document(
        name="web",
        sentence=f"Results by configuration{shared}, without the seconds around each change:",
        table=Table(columns=columns),
        check=parity,
        warnings=warnings,
    )
