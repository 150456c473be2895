"""Runs ``quorumeter web``: a cluster, Locust's web UI and the live page, until Ctrl-C."""

import errno
import secrets
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from queue import Empty, Full, Queue

import httpx
import msgspec

from orchestration.commands.web.controller import Controller
from orchestration.commands.web.page import PageModel
from orchestration.commands.web.suggestion import Sweep, as_typed, custom_options, sweep_options
from orchestration.commands.web.target import Target, open_target
from orchestration.commands.web.view import View
from orchestration.commands.web.workload import (
    leader_address,
    load_variables,
    locust_command,
    prepare,
    read_workload,
)
from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest
from orchestration.engines.context import ClusterContext
from orchestration.engines.engine import OWN_RULE, Engine
from orchestration.engines.polling import wait_until
from orchestration.engines.registry import find
from orchestration.errors import ClusterError, QuorumeterError, UsageError
from orchestration.json_lines import Channel
from orchestration.load.contract import live
from orchestration.load.contract.live import Click, Second, Steering
from orchestration.report.media import render_template
from orchestration.system import processes
from orchestration.system.files import replace_file
from orchestration.system.interrupt import SignalGuard
from orchestration.system.network import HOST
from orchestration.system.terminal import make_console, print_note
from orchestration.text import plural
from orchestration.trials.locust import locust_environment

UI_TIMEOUT_S = 60.0  # as for nodes: a busy machine may take half of that
STEER_TIMEOUT_S = 15.0
POLL_S = 0.5
MOST_WAITING_CLICKS = 8
EVERYWHERE = "0.0.0.0"  # noqa: S104 - only if the user asks for it
# The page sends it when it is opened.
OPENED = Click("opened")


def serve(
    request: ClusterRequest,
    web_host: str | None,
    web_port: int | None,
    *,
    quorum: int | None,
    may_borrow: bool,
    workload: CustomRequest,
) -> int:
    """Serve until Ctrl-C, then stop everything; always raises an exception.

    Args:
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
                request, context, may_borrow=may_borrow, own_workload=custom.name if custom else ""
            )
        )
        if custom is not None:
            prepare(custom, workload.init_file, target)
        cluster, controller, engine = target.cluster, target.controller, find(target.spec.engine)
        port, secret = _free_port(host, web_port), secrets.token_urlsafe(16) if web_host else ""
        key, url = secrets.token_hex(16), f"http://{HOST if host == EVERYWHERE else host}:{port}"
        client = httpx.Client(
            base_url=url, headers={"Authorization": key}, trust_env=False, timeout=STEER_TIMEOUT_S
        )
        view = controller.poll()
        _check_quorum(quorum, view)
        ack = target.spec.ack or cluster.info().ack
        options = sweep_options(target.spec, ack, request.password_file)
        delay_option = as_typed("--delay", sys.argv[1:])
        if custom and custom.kind == "locust" and target.keeps_running and not request.attach_url:
            # The application uses this very cluster, so a sweep must not start a new one.
            options, delay_option = ["--engine", engine.name, "--attach", cluster.leader_url], []
        options += custom_options(custom, workload.init_file)
        sweep = Sweep(options, delay_option, view.delays, engine.delay_models[0])
        model = PageModel(engine, sweep, custom.kind if custom else None)
        coordinator = PageCoordinator(
            controller, model, engine, stack.enter_context(client), folder
        )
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
            if quorum is not None:
                coordinator.clicks.put(Click("k", str(quorum)))
                coordinator.carry_out_next()
            _announce(url, secret, target, engine, is_everywhere=host == EVERYWHERE)
            if sys.stdout.isatty():  # a program that reads the address starts its own load
                coordinator.clicks.put(OPENED)
            while not (ended := [task for task in tasks if task.done()]):
                coordinator.carry_out_next()
            ended[0].result()
        raise ClusterError(
            "Locust exited unexpectedly. The last lines of its log are:\n"
            f"{processes.tail(log_path)}"
        )


def _check_quorum(k: int | None, view: View) -> None:
    if k is None:
        return
    if "k" not in view.choices:
        raise UsageError("The write quorum of this cluster cannot be changed. Omit --k.")
    limits.whole(0, int(view.choices["k"][-1])).check(k, "--k")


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
    page = f"{url}{live.PAGE_PATH}{f'?secret={secret}' * bool(secret)}"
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


# --------------------------------------------------------------------------------------------------
# Between the page and the cluster.


class PageCoordinator:
    """Keeps the page's state up to date, and carries out its clicks.

    `watch` and `listen` have a thread each, so that the charts move while a click takes seconds.
    Clicks run in the main thread, because a server exits with the thread that started it.
    """

    def __init__(
        self,
        controller: Controller,
        model: PageModel,
        engine: Engine,
        locust: httpx.Client,
        folder: Path,
    ) -> None:
        self._controller, self._model, self._engine = controller, model, engine
        self._locust, self._folder = locust, folder
        self.clicks: Queue[Click] = Queue(MOST_WAITING_CLICKS)
        self.is_stopping = threading.Event()
        self.may_start_load = False
        self.address_of: Callable[[str], str] = lambda leader_url: leader_url
        self._polling, self._writing = threading.Lock(), threading.Lock()
        self._start_s = time.monotonic()
        self._problem = self._ignored = ""
        self._current_click: Click | None = None
        page = render_template(
            "cluster",
            name=engine.title,
            leader=engine.leader_noun,
            follower=engine.follower_noun,
            followers=plural(engine.follower_noun),
            promotes_by_name=controller.promotes_by_name,
            is_elected=OWN_RULE in engine.promotes,
            workload=model.kind,
        )
        replace_file(folder / live.PAGE_FILE, page.encode())
        self._poll()
        self._target = model.view.leader_url

    def watch(self) -> None:
        while not self.is_stopping.wait(POLL_S):
            self._poll()

    def listen(self, channel: Channel[live.Message]) -> None:
        """Handle Locust's messages until it exits."""
        for message in channel.valid_messages():
            with self._updating_state() as at_s:
                if isinstance(message, Click):
                    try:
                        self.clicks.put_nowait(message)
                    except Full:
                        self._ignored = "A click was ignored, because too many others were waiting."
                    else:
                        self._ignored = ""
                elif isinstance(message, Second):
                    self.may_start_load = False
                    if self._current_click:
                        self._model.mark_changing(at_s)
                    self._model.add(message, at_s)
                else:
                    self._model.observe(self._model.view, message, at_s)

    def carry_out_next(self) -> None:
        """Carry out a click if one comes soon, and keep the load on the leader."""
        try:
            if self._model.view.leader_url not in {"", self._target}:
                self._steer()
            click = self.clicks.get(timeout=POLL_S)
            if click != OPENED:
                with self._updating_state():
                    self._problem, self._current_click = "", click
                self._carry_out(click)
            elif self.may_start_load:
                self._steer(float(self._model.gentle_load))
        except Empty:
            return
        except QuorumeterError as problem:
            self._problem = str(problem)
        except httpx.HTTPError as problem:
            self._problem = f"Cannot change the load, because the call to Locust failed: {problem}"
        self._poll()
        with self._updating_state():
            self._current_click = None

    def _carry_out(self, click: Click) -> None:
        view = self._model.view
        named = [card.name for card in view.cards if click.action in card.actions]
        if click.value not in self._model.choices.get(click.action, named):
            raise ClusterError("That action is not available in the cluster's current state.")
        if not named and not view.leader and click != Click("load", "0"):
            raise ClusterError(
                f"This setting cannot be changed without a {self._engine.leader_noun}. Try again "
                "after a failover."
            )
        if click.action == "load":
            self._steer(float(click.value))
            return
        if failover := self._controller.act(click):
            with self._updating_state() as at_s:
                self._model.add_failover(failover, at_s)
        if click.action == "k" and self._engine.quorum_is_of == "client":
            self._steer(k=int(click.value))

    def _steer(self, load: float | None = None, k: int | None = None) -> None:
        """Send the load, which is a rate or a number of users, to the current leader."""
        self._target = self._model.view.leader_url or self._target
        if k is None and self._engine.quorum_is_of == "client":
            k = self._model.view.k
        self.may_start_load &= load is None
        steering = Steering(self.address_of(self._target), load, k)
        if self._model.counts_users:
            steering = Steering(self._target, users=None if load is None else int(load))
        self._locust.post(live.STEER_PATH, content=msgspec.json.encode(steering)).raise_for_status()

    def _poll(self) -> None:
        with self._polling:
            view = self._controller.poll()
            with self._updating_state() as at_s:
                self._model.observe(view, self._model.offered, at_s)

    @contextmanager
    def _updating_state(self) -> Iterator[float]:
        """Yield the time; afterward, write the page's state again."""
        with self._writing:
            yield (at_s := time.monotonic() - self._start_s)
            with self.clicks.mutex:
                pending = [self._current_click, *self.clicks.queue]
            state = self._model.state(at_s) | {
                "problem": self._problem or self._ignored,
                "pending": [click for click in pending if click and click != OPENED],
            }
            replace_file(self._folder / live.STATE_FILE, msgspec.json.encode(state))
