"""The one owner of the load under ``quorumeter web``, which both pages read and change.

Whether a load runs, and how large it is, is read from Locust's runner and options. The leader and k
are the cluster's: the command reports them, and sets k also for Locust's form. Neither is ever
taken from a form, so a form that is out of date cannot bring back an earlier one.
"""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import logging
from copy import replace
from typing import Any, Protocol

import gevent
from flask import after_this_request, request
from gevent.event import Event
from gevent.lock import Semaphore
from gevent.queue import Queue
from locust.runners import (
    STATE_CLEANUP,
    STATE_INIT,
    STATE_RUNNING,
    STATE_SPAWNING,
    STATE_STOPPED,
)
from locust.web import WebUI

from orchestration.load.contract import live
from orchestration.load.contract.live import FormClick, Leader, Offered, Steering
from orchestration.load.integration import cluster_page, web_form
from orchestration.load.integration.quorum_rows import QuorumRows

REPORT_S = 0.2
# For how long a page waits for a restart to end, so as not to show a short one at all.
RESTART_S = 1.0
# Not one of Locust's states. Its page would close Edit if the state were "stopped".
STATE_PAUSED = "paused"
# For how long an order waits for users to start. A locustfile may take longer.
START_TIMEOUT_S = 5.0
STOP_TIMEOUT_S = 10.0
QUORUM_HELP = "The k to set on the cluster; leave empty to keep the current one"

logger = logging.getLogger(__name__)


class Load(Protocol):
    """What differs between Quorumeter's own load and the users of an ordinary locustfile."""

    @property
    def rate_per_s(self) -> float:
        """The rate of the running or the next load; 0 for a closed loop."""

    @property
    def problem(self) -> str:
        """Why the last load has stopped by itself, if it has."""

    @property
    def goes_to_leader(self) -> bool:
        """Whether all requests go to the present leader, and not through an application."""

    def continue_in_next_test(self) -> None:
        """Makes the next test continue the last one, with what is left of its limits."""

    def aim_at(self, leader: Leader) -> bool:
        """Sends the load to this leader; returns whether running users must restart for that."""

    def set_rate(self, rate_per_s: float, *, is_new: bool) -> bool:
        """Changes the rate for a click; returns whether running users must restart for that."""

    def check_form(self) -> None:
        """Raises one of `web_form.REFUSALS` if the load cannot follow the form of this request."""

    def host_for(self, typed: str) -> str:
        """The host to use for that of a form; "" keeps the current one. It may refuse the host."""

    def describe(self) -> web_form.Fields:
        """The fields of the forms."""


class LeaderAddresses:
    """The addresses that the leader has had. Each of them stands for the present one."""

    def __init__(self, first: str) -> None:
        self.url = first
        self._known = {first} - {""}

    def move_to(self, url: str) -> None:
        self.url = url
        self._known.add(url)

    def updated(self, address: str | None) -> str | None:
        """The same address on the present leader; None if it is not one of a leader."""
        address = _by_number(address or "")
        for known in map(_by_number, self._known):
            if address == known or address.startswith(f"{known}/"):
                return self.url + address.removeprefix(known)
        return None


def _by_number(address: str) -> str:
    return address.strip().replace("//localhost:", "//127.0.0.1:")


class SharedLoad:
    """Carries out the orders of the command, and the forms and the Stop of Locust's page."""

    def __init__(self, web_ui: WebUI, load: Load, rows: QuorumRows, *style_sheets: str) -> None:
        self._web_ui: Any = web_ui
        self._environment: Any = web_ui.environment
        runner: Any = web_ui.environment.runner
        self._runner = runner
        self._load, self._rows = load, rows
        # Held while users stop or start, so that a restart is never reported as a stop.
        self._changing = Semaphore()
        self._submitting = Semaphore()
        self._verdicts: Queue[str] = Queue()
        self._leader: Leader | None = None
        self._has_stopped = Event()
        self._has_stopped.set()
        self._stop_runner, runner.stop = runner.stop, self._stop_once
        self._starts = 0
        self._is_paused = self._had_run_time = False
        self._reported = Offered()
        self._served_state = ""
        cluster_page.serve(web_ui, self._obey)
        web_form.install(web_ui, self._submit, self._describe, *style_sheets)
        app: Any = web_ui.app
        app.before_request(self._before_request)
        app.context_processor(self._add_quorum_field)
        # First, because a listener of the locustfile may already write.
        self._environment.events.test_start._handlers.insert(0, self._on_test_start)  # noqa: SLF001
        gevent.spawn(self._keep_reporting)

    # --- the state --------------------------------------------------------------------------------

    @property
    def _is_starting(self) -> bool:
        """Locust's state changes only after the listeners of `test_start` have run."""
        is_idle = self._runner.state in {STATE_INIT, STATE_STOPPED}
        return is_idle and bool(self._runner.spawning_greenlet)

    @property
    def _is_stopping(self) -> bool:
        return not self._has_stopped.is_set()

    @property
    def _is_on(self) -> bool:
        has_users = self._runner.state in {STATE_SPAWNING, STATE_RUNNING, STATE_CLEANUP}
        return has_users or self._is_starting or self._is_stopping

    @property
    def _shown_state(self) -> str:
        if self._is_paused:
            return STATE_PAUSED
        return STATE_SPAWNING if self._is_starting else self._runner.state

    def _offered(self) -> Offered:
        running, target = self._runner.user_count, self._runner.target_user_count
        if not self._is_on or not (running or target):
            return Offered(starts=self._starts, problem=self._load.problem)
        if rate_per_s := self._load.rate_per_s:
            return Offered(rate_per_s, starts=self._starts)
        if self._runner.state == STATE_RUNNING and running:  # some users may have ended
            return Offered(users=running, starts=self._starts)
        is_ramp = self._runner.state == STATE_SPAWNING and running != target
        ramp_users = running if is_ramp and target else None
        return Offered(users=target or running, ramp_users=ramp_users, starts=self._starts)

    def _report(self) -> None:
        offered = replace(self._offered(), goes_to_leader=self._load.goes_to_leader)
        if offered.is_on and not self._reported.is_on:  # also from 0 users, which is no new test
            self._starts += 1
            offered = replace(offered, starts=self._starts)
        if offered != self._reported:
            self._reported = offered
            cluster_page.send(offered)

    def _keep_reporting(self) -> None:
        while True:
            with self._changing:
                self._report()
            gevent.sleep(REPORT_S)

    def _on_test_start(self, **_: object) -> None:
        self._starts += 1
        self._is_paused = False
        self._report()

    # --- orders of the command --------------------------------------------------------------------

    def _obey(self, order: live.Order) -> Offered:
        if isinstance(order, live.Verdict):
            self._verdicts.put(order.problem)
            return self._reported
        if isinstance(order, Leader) and order.is_changing_k:
            # Without the lock, because users that are stopping may be waiting for this change.
            self._rows.set_quorum(None)
            return self._reported
        with self._changing:
            match order:
                case Leader():
                    self._follow(order)
                case Steering():
                    self._steer(order)
                case live.Pause():
                    self._pause()
                case live.Resume():
                    self._resume()
                case live.Query():
                    pass
            self._report()
            return self._reported

    def _follow(self, leader: Leader) -> None:
        self._leader = leader
        must_restart = self._load.aim_at(leader) and self._is_on
        if must_restart:
            self._pause()
        self._rows.set_quorum(leader.k)
        if must_restart:
            self._resume()

    def _steer(self, steering: Steering) -> None:
        is_wanted = steering.rate_per_s or steering.users
        if not is_wanted or not self._is_on or self._is_stopping:
            self._cancel_plans()
            self._stop_users()
        if not is_wanted:
            return
        was_on = self._is_on
        users = steering.users or 1  # at a rate, one user sends all requests
        must_restart = self._load.set_rate(steering.rate_per_s, is_new=not was_on)
        if was_on and (must_restart or self._is_starting):
            self._pause()
            self._resume(users)
        elif not was_on or steering.users or not self._runner.target_user_count:
            self._start_users(users)

    def _pause(self) -> None:
        if self._is_on and not self._is_stopping:
            self._is_paused, self._had_run_time = True, self._has_run_time
        self._stop_users()

    def _resume(self, users: int = 0) -> None:
        was_paused, self._is_paused = self._is_paused, False
        has_expired = self._had_run_time and not self._has_run_time
        if was_paused and not has_expired and not self._is_on:
            self._rows.continue_in_next_test()
            self._load.continue_in_next_test()
            self._start_users(users or self._runner.target_user_count)

    @property
    def _has_run_time(self) -> bool:
        return bool(self._web_ui._run_time_greenlet)  # noqa: SLF001 - Locust has no public way

    def _cancel_plans(self) -> None:
        """Forgets a pause, and the run time of a form, which would stop the next load."""
        self._is_paused = False
        self._web_ui._cancel_run_time_timer()  # noqa: SLF001 - as above

    def _stop_once(self) -> None:
        """Replaces the runner's `stop`. Of two at once, one could end after the next start."""
        if self._is_starting:  # Locust would ignore the stop
            self._runner.update_state(STATE_SPAWNING)
        if self._is_stopping:
            return
        self._has_stopped.clear()
        try:
            self._stop_runner()
        finally:
            self._has_stopped.set()

    def _stop_users(self) -> None:
        """A user's `on_stop` can hang, as in a request to a frozen leader."""
        if not self._is_on:
            return
        gevent.spawn(self._stop_once)
        gevent.sleep(0)  # lets it begin
        if not self._has_stopped.wait(STOP_TIMEOUT_S):
            logger.warning("Interrupting on_stop, because it has taken %g s.", STOP_TIMEOUT_S)
            gevent.killall([*self._runner.user_greenlets], block=False)
            self._has_stopped.wait(START_TIMEOUT_S)

    def _start_users(self, users: int) -> None:
        self._runner.start(users, spawn_rate=max(users, self._runner.user_count, 1))
        self._runner.spawning_greenlet.join(START_TIMEOUT_S)

    # --- Locust's page ----------------------------------------------------------------------------

    def _before_request(self) -> None:
        if (request.method, request.endpoint) == ("POST", "locust.stop"):
            self._cancel_plans()
            if self._is_stopping:
                self._stop_users()
        elif request.endpoint == "locust.request_stats":
            self._changing.wait(RESTART_S)
            if self._runner.state != self._served_state:  # Locust caches its response
                self._served_state = self._runner.state
                self._web_ui.app.view_functions[request.endpoint].clear_cache()

    def _submit(self) -> None:
        """Takes k and the host out of a form, and leaves the rest to Locust."""
        was_paused = self._is_paused
        with self._submitting:
            form = request.form.copy()
            k = form.pop(self._load.describe().quorum_field, "").strip()
            typed_host = form.pop("host", "")
            request.form = form  # type: ignore[assignment]
            web_form.refuse_unknown_fields(vars(self._environment.parsed_options))
            if not web_form.is_edit(self._web_ui):
                self._ask_command(live.BEFORE_START)
            if was_paused and not (self._is_paused or self._is_on):  # Locust would start a new one
                raise ValueError("The load has stopped while this change was waiting.")
            self._load.host_for(typed_host)
            self._load.check_form()
            if k:
                self._ask_command(FormClick("k", k))
            self._changing.wait(STOP_TIMEOUT_S + START_TIMEOUT_S)
            if self._is_stopping:
                self._stop_users()
            # Again, because the leader may have changed in the meantime.
            if host := self._load.host_for(typed_host):
                form["host"] = host
            if web_form.is_edit(self._web_ui) and not form.get("run_time"):
                self._keep_run_time()

    def _ask_command(self, click: FormClick) -> None:
        cluster_page.send(click)
        if problem := self._verdicts.get():
            raise ValueError(problem)

    def _keep_run_time(self) -> None:
        """Locust would cancel the timer, although Edit has no field for the run time."""
        timer, self._web_ui._run_time_greenlet = self._web_ui._run_time_greenlet, None  # noqa: SLF001

        @after_this_request
        def restore(response: Any) -> Any:
            self._web_ui._run_time_greenlet = timer  # noqa: SLF001
            return response

    def _describe(self) -> web_form.Fields:
        self._changing.wait(RESTART_S)
        fields = self._load.describe()
        fields.k = self._leader.k if self._leader and self._leader.can_set_k else None
        fields.shared = {"state": self._shown_state}
        if host := self._host():
            fields.shared["host"] = host
        if self._runner.target_user_count:
            fields.shared["userCount"] = self._runner.target_user_count
        return fields

    def _host(self) -> str | None:
        """The host in Locust's header: the one that all users have."""
        hosts = {self._environment.host or user.host for user in self._environment.user_classes}
        return hosts.pop() if len(hosts) == 1 else None

    def _add_quorum_field(self) -> dict[str, Any]:
        """Gives the forms a field for k, also for a locustfile that knows nothing of it."""
        arguments = self._web_ui.template_args
        field = {"default_value": "", "is_secret": False, "help_text": QUORUM_HELP, "choices": None}
        name = self._load.describe().quorum_field
        others = arguments.get("extra_options", {})
        arguments["extra_options"] = {name: field} | others | {name: field}
        return {}
