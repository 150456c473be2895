"""Connects the live page with the cluster and with Locust."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Empty, Queue

import httpx
import msgspec

from orchestration.cluster.web import wording
from orchestration.cluster.web.controller import Controller
from orchestration.cluster.web.page import PageModel
from orchestration.engines.interface.engine import OWN_RULE, Engine
from orchestration.engines.interface.replica_check import CheckAbandonedError, Parity, abandoned_if
from orchestration.errors import ClusterError, NotNowError, OutcomeUnknownError, QuorumeterError
from orchestration.json_lines import Channel
from orchestration.load.contract import live
from orchestration.load.contract.live import Click, FormClick, Offered, Second
from orchestration.report.media import render_template
from orchestration.system.files import replace_file
from orchestration.system.terminal import print_problem
from orchestration.text import plural

POLL_S = 0.5
MOST_WAITING_CLICKS = 8
# The page sends it when it is opened.
OPENED = Click("opened")
COMPARE = Click("compare")
_UNLISTED = (None, OPENED, live.BEFORE_START)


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
        check_replicas: Callable[[], Parity],
    ) -> None:
        self._check_replicas = check_replicas
        self._controller, self._model, self._engine = controller, model, engine
        self._locust, self._folder = locust, folder
        self.clicks: Queue[Click] = Queue()
        self.is_stopping = threading.Event()
        self.may_start_load = False
        self.address_of: Callable[[str], str] = lambda leader_url: leader_url
        # Keeps polls in order, so that an older view never replaces a newer one. It is taken first.
        self._polling = threading.Lock()
        # Guards changes of the model, and the page's state that is written from it.
        self._writing = threading.Lock()
        self._start_s = time.monotonic()
        self._problem = self._ignored = ""
        self._current_click: Click | None = None
        self._compared_starts = 0  # `Offered.starts` at the last replica check
        self._reported_leader: live.Leader | None = None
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
        self._leader_url = model.view.load_url

    def watch(self) -> None:
        while not self.is_stopping.wait(POLL_S):
            self._poll()

    def listen(self, channel: Channel[live.Message]) -> None:
        """Handle Locust's messages until it exits."""
        for message in channel.valid_messages():
            if isinstance(message, live.Notice):
                print_problem(message.text)
                continue
            with self._updating_state() as at_s:
                if isinstance(message, Click):
                    self._enqueue(message)
                elif isinstance(message, Second):
                    if self._current_click:
                        self._model.mark_changing(at_s)
                    self._model.add(message, at_s)
                else:
                    self.may_start_load &= not message.starts
                    self._model.observe(self._model.view, message, at_s)

    def _enqueue(self, click: Click) -> None:
        """The form waits for an answer, and so has only one click in the queue."""
        if self.clicks.qsize() < MOST_WAITING_CLICKS or isinstance(click, FormClick):
            self.clicks.put(click)
            self._ignored = ""
        else:
            self._ignored = "A click was ignored, because too many others were waiting."

    def report_leader(self, *, is_changing_k: bool = False) -> None:
        """Tell Locust the leader and k, if a click, a command or a failover has changed them."""
        view = self._model.view
        self._leader_url = view.load_url or self._leader_url
        leader = live.Leader(
            url=self.address_of(self._leader_url),
            k=view.k,
            can_set_k="k" in view.choices,
            clients_send_k=self._engine.quorum_is_of == "client",
            is_changing_k=is_changing_k,
        )
        if leader != self._reported_leader:
            # Locust carries out an order even if the call times out.
            self._reported_leader = leader
            self._order(leader)

    def carry_out_next(self) -> None:
        """Carry out a click if one comes soon, and keep the load on the leader."""
        click, problem = None, ""
        try:
            self.report_leader()
            offered = self._model.offered
            if offered.starts > self._compared_starts and not offered.is_on and self.clicks.empty():
                self._compare_after_load()
                return
            click = self.clicks.get(timeout=POLL_S)
            self._carry_out(click)
        except Empty:
            return
        except QuorumeterError as error:
            problem = str(error)
        except httpx.HTTPError as error:
            problem = f"Cannot change the load, because the call to Locust failed: {error}"
        if isinstance(click, FormClick):
            with suppress(httpx.HTTPError):  # Locust has exited
                self._order(live.Verdict(problem))
        elif problem:
            self._problem = problem
        self._poll()
        with self._updating_state():
            self._current_click = None

    def _carry_out(self, click: Click) -> None:
        if click == live.BEFORE_START:
            self.report_leader()
            return
        if click == OPENED:
            if self.may_start_load:
                self._steer(self._model.first_load)
            return
        with self._updating_state():
            self._problem, self._current_click = "", click
        if click == COMPARE:
            self._compare_in_pause()
            return
        self._check_available(click)
        if click.action == "load":
            self._steer(self._model.load_of(click.value))
        elif click.action == "k":
            self._set_quorum(click)
        elif failover := self._controller.act(click):
            with self._updating_state() as at_s:
                self._model.add_failover(failover, at_s)

    def _check_available(self, click: Click) -> None:
        view = self._model.view
        named = [card.name for card in view.cards if click.action in card.actions]
        if click.value not in self._model.choices.get(click.action, named):
            if click.action == "k":
                raise ClusterError(wording.quorum_refusal(view))
            raise ClusterError("That action is not available in the cluster's current state.")
        if not named and not view.leader and click != Click("load", "0"):
            raise ClusterError(
                f"This setting cannot be changed without a {self._engine.leader_noun}. Try again "
                "after a failover."
            )

    def _set_quorum(self, click: Click) -> None:
        is_new = int(click.value) != self._model.view.k
        if is_new and self._engine.quorum_is_of == "cluster":  # clients know the k of each write
            self.report_leader(is_changing_k=True)
        try:
            try:
                self._controller.act(click)
            finally:  # a k whose change has timed out may be in force
                self._poll()
                self.report_leader()
        except (OutcomeUnknownError, NotNowError) as problem:
            text = wording.unconfirmed_quorum(int(click.value), self._model.view, self._engine)
            raise ClusterError(text or str(problem)) from problem

    def _compare_in_pause(self) -> None:
        """The replicas differ while writes are on their way. Other clicks wait for this check."""
        try:
            self._compare(self._order(live.Pause()), gives_way=False)
        finally:
            try:
                self._poll()  # the cluster may have elected another leader
                self.report_leader()
            finally:
                self._order(live.Resume())

    def _compare_after_load(self) -> None:
        with self._updating_state():
            self._current_click = COMPARE
        try:
            self._compare(self._order(live.Query()), gives_way=True)
        finally:
            with self._updating_state():
                self._current_click = None

    def _compare(self, before: Offered, *, gives_way: bool) -> None:
        """Show a replica check, unless a load has run during it. It can take 20 s after a fault.

        Args:
            gives_way: whether a click ends the check, which is then repeated later.
        """

        def is_unwanted() -> bool:
            has_started = self._model.offered.starts > before.starts
            return has_started or (gives_way and not self.clicks.empty())

        if before.is_on:
            return
        self._compared_starts = before.starts
        try:
            with abandoned_if(is_unwanted):
                line = self._controller.compare(self._check_replicas)
        except CheckAbandonedError:
            self._compared_starts = before.starts - 1
            return
        if self._order(live.Query()).starts == before.starts:
            with self._updating_state() as at_s:
                self._model.add_parity(line, at_s)

    def _steer(self, load: Offered) -> None:
        self.may_start_load = False
        self._order(live.Steering(load.rate_per_s, load.users))

    def _order(self, order: live.Order) -> Offered:
        response = self._locust.post(live.ORDER_PATH, content=msgspec.json.encode(order))
        return msgspec.json.decode(response.raise_for_status().content, type=Offered)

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
                "pending": [click for click in pending if click not in _UNLISTED],
            }
            replace_file(self._folder / live.STATE_FILE, msgspec.json.encode(state))
