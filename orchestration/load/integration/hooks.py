"""Starts and stops Quorumeter's own load on Locust's events."""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import logging
import os
import sys
from argparse import Namespace
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from copy import replace
from dataclasses import dataclass, field
from functools import partial
from math import ulp
from pathlib import Path
from typing import Any

import gevent
from flask import Flask, Response, jsonify, request
from gevent.pool import Group
from locust import User
from locust.argument_parser import LocustArgumentParser, ui_extra_args_dict
from locust.env import Environment
from locust.event import Events
from locust.runners import WorkerRunner
from locust.web import WebUI

from orchestration.load.contract import user_folders
from orchestration.load.contract.live import Leader
from orchestration.load.contract.plan import (
    DEFAULT_ENGINE,
    DEFAULT_HOST,
    LoadPlan,
    Share,
    sizes_text,
)
from orchestration.load.contract.results import TimelineRow
from orchestration.load.drivers.base import DriverError
from orchestration.load.integration import cluster_page, web_form
from orchestration.load.integration.coordination import (
    FAILED_EXIT_CODE,
    STOP_TIMEOUT_S,
    USAGE_EXIT_CODE,
    Coordinator,
)
from orchestration.load.integration.locust_stats import (
    SecondByQuorum,
    fire_request_events,
    has_listeners,
    update_locust_stats,
)
from orchestration.load.integration.missing_tasks import abort_without_task
from orchestration.load.integration.options import FORM_FIELDS, add_options, plan_from
from orchestration.load.integration.process import prepare_process
from orchestration.load.integration.quorum_rows import QuorumRows
from orchestration.load.integration.shared_load import LeaderAddresses, SharedLoad
from orchestration.load.integration.source_lines import location
from orchestration.load.integration.web_form import REFUSALS
from orchestration.load.integration.web_guard import (
    hidden_fields,
    leave_names_to_us,
    origin_of,
    own_names,
    why_foreign,
)
from orchestration.load.measuring.recorder import Ended, OnRequests
from orchestration.load.measuring.run import Run, load_records
from orchestration.load.sending.client import Client
from orchestration.load.sending.sockets import open_client
from orchestration.text import series

FORBIDDEN = 403
# How long a node may take to report whether it is the leader.
PROBE_TIMEOUT_S = 1.0
FORM_GROUPS = "form_groups.css"

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _Used:
    """How much of its limits a load has used, over all its restarts."""

    seconds: float = 0.0
    requests: int = 0

    def rest_of(self, plan: LoadPlan) -> LoadPlan:
        """The plan without that part. A limit stays above 0, which would mean none."""
        measured_s = max(self.seconds - plan.warmup_s, 0)
        return replace(
            plan,
            warmup_s=max(plan.warmup_s - self.seconds, 0),
            duration_s=plan.duration_s and max(plan.duration_s - measured_s, ulp(0)),
            total_requests=plan.total_requests and max(plan.total_requests - self.requests, 1),
        )


@dataclass(slots=True)
class _State:
    """The state of the hooks; each Locust environment has its own.

    Attributes:
        run: the current run of this process.
        nodes: the addresses of the leader and, if the engine reports them, of its followers.
        is_finding_leader: whether `_follow_leader` is running.
        has_listeners: whether a user's program listens to Locust's `request` event.
        can_set_quorum: whether this process can change k on the leader of the current test.
        listener_calls: greenlets that fire this event.
        origin: scheme, host and port of the store that was named at the start. Only this store and
            its followers get the cluster's token, since the web form can name any server.
        is_continued: whether the next test is the same load, which had to be restarted.
    """

    coordinator: Coordinator
    rows: QuorumRows
    run: Run | None = None
    nodes: tuple[str, ...] = ()
    is_finding_leader: bool = False
    has_listeners: bool = False
    can_set_quorum: bool = False
    listener_calls: Group = field(default_factory=Group)
    origin: str | None = None
    is_continued: bool = False
    used: _Used = field(default_factory=_Used)


def install(events: Events, scenario_base: type[User]) -> None:
    """Registers the hooks; each subclass of `scenario_base` is a scenario."""

    def on_parser(parser: LocustArgumentParser, **_: object) -> None:
        scenarios = scenario_base.__subclasses__()
        # If several scenarios are loaded, the user has yet to choose one: none sets the defaults.
        defaults = scenarios[0].option_defaults if len(scenarios) == 1 else {}  # type: ignore[attr-defined]
        unused = [scenario.unused_options for scenario in scenarios]  # type: ignore[attr-defined]
        add_options(parser, defaults, frozenset.intersection(*unused) if unused else ())
        if user_folders.is_handed_over():
            # The web form parses the options again, after the return to the user's folders.
            parser._default_config_files = []  # noqa: SLF001 - Locust has no public way

    def on_user_error(user_instance: Any, **_: object) -> None:
        user = getattr(user_instance, "user", None)
        if isinstance(user, scenario_base):
            abort_without_task(user_instance, _state(user.environment).coordinator.abort)

    events.init_command_line_parser.add_listener(on_parser)
    events.user_error.add_listener(on_user_error)
    events.init.add_listener(_on_init)
    events.test_start.add_listener(_on_test_start)
    events.test_stop.add_listener(_on_test_stop)
    events.quitting.add_listener(_on_test_stop)


def uninstall(events: Events) -> None:
    """Removes the hooks, which the mere import of `KvUser` installs."""
    for event in vars(events).values():
        for listener in [*event._handlers]:  # noqa: SLF001 - there is no public list
            if getattr(listener, "__module__", None) == __name__:
                event.remove_listener(listener)


def current_run(environment: Environment) -> Run | None:
    """The current run; None if it could not start."""
    return _state(environment).run


def _state(environment: Environment) -> _State:
    state = getattr(environment, "quorumeter", None)
    if not isinstance(state, _State):
        coordinator = Coordinator(environment, partial(_submit_result, environment))
        state = _State(coordinator, QuorumRows(environment))
        environment.quorumeter = state  # type: ignore[attr-defined]
    return state


def _on_init(environment: Environment, web_ui: WebUI | None, **_: object) -> None:
    runner, options = environment.runner, environment.parsed_options
    if runner is None:
        return
    prepare_process()
    user_folders.restore()
    if _state(environment).coordinator.is_worker:
        return
    environment.host = environment.host or _host_of_users(environment)
    if options is not None:
        _let_users_select_closed_loop(options)
    _state(environment).origin = origin_of(environment.host)
    if web_ui is not None and web_ui.app is not None:
        _guard_requests(web_ui.app, web_ui)
        web_ui.app.context_processor(partial(_fill_form, environment, web_ui))
        if cluster_page.IS_WANTED:
            SharedLoad(web_ui, _OwnLoad(environment, web_ui), _state(environment).rows, FORM_GROUPS)
        else:
            check = partial(_check_form, environment, web_ui)
            web_form.install(web_ui, check, partial(_describe_form, environment), FORM_GROUPS)
        if len(environment.user_classes) > 1 and environment.shape_class is None:
            web_ui.userclass_picker_is_active = True
    elif options is not None:
        try:
            _checked_plan(environment, vars(options), environment.host)
        except ValueError as error:
            logger.error("%s", error)  # noqa: TRY400 - a sentence for the user, no traceback
            sys.exit(USAGE_EXIT_CODE)


def _host_of_users(environment: Environment) -> str | None:
    """The host of a `KvUser` without --host: that of its class, or else the default.

    Locust gives the environment's host to every class, so there is none if the classes disagree.
    """
    # The default host goes with the default of --engine, which Quorumeter itself always passes.
    is_engine_chosen = getattr(environment.parsed_options, "is_engine_chosen", True)
    default = None if is_engine_chosen else DEFAULT_HOST
    users = environment.user_classes
    hosts = {user.host or default for user in users if hasattr(user, "next_request")}
    of_others = {user.host for user in users if user.host}
    return hosts.pop() if len(hosts) == 1 and of_others <= hosts else None


def _let_users_select_closed_loop(options: Namespace) -> None:
    """A fixed rate needs one user per load process, and any more would change nothing."""
    processes = options.expect_workers or 1  # --processes also sets it
    if (options.num_users or 0) > processes and not getattr(options, "is_rate_chosen", True):
        logger.warning(
            "--users selects a closed loop, in which the users send requests without a rate limit. "
            "For a fixed rate, pass --rate. To keep the closed loop without this warning, pass "
            "--rate 0."
        )
        options.rate = 0.0


def _fill_form(environment: Environment, web_ui: WebUI) -> dict[str, Any]:
    """Makes the form show the current values; Locust would show those of its command line."""
    shown = web_ui.template_args.get("extra_options", {})
    for name in FORM_FIELDS & shown.keys():
        shown[name]["default_value"] = getattr(environment.parsed_options, name)
    return {}


def _describe_form(environment: Environment) -> web_form.Fields:
    state = _state(environment)
    options = vars(environment.parsed_options)
    plan = _running_plan(environment)
    changeable = {"write_quorum", "rate"} if plan.is_open_loop else {"write_quorum"}
    return web_form.Fields(
        values={name: options[name] for name in FORM_FIELDS},
        fixed=sorted(FORM_FIELDS - changeable),
        has_users=not plan.is_open_loop,
        k=state.rows.k if state.can_set_quorum else None,
    )


def _running_plan(environment: Environment) -> LoadPlan:
    """A master has no run of its own, but its workers follow its options."""
    run = _state(environment).run
    return plan_from(vars(environment.parsed_options)) if run is None else run.plan


def _guard_requests(app: Flask, web_ui: WebUI) -> None:
    leave_names_to_us(web_ui)
    # Locust 2.49 refuses other sites too, but with plain text, which its form does not display.
    app.before_request_funcs.setdefault(None, []).insert(0, partial(_refuse_foreign, web_ui))


def _refuse_foreign(web_ui: WebUI) -> Response | None:
    """Refuses a request from another site's page; None lets Locust handle the request."""
    if web_form.is_before_login(web_ui):
        return None
    names = None if web_ui.web_login else own_names(web_ui.host)
    reason = why_foreign(request.method, request.path, dict(request.headers), own_names=names)
    if reason is None:
        return None
    response: Response = jsonify({"success": False, "message": reason})
    response.status_code = FORBIDDEN
    return response


def _check_form(environment: Environment, web_ui: WebUI) -> None:
    """Refuses an invalid form, and sets its k."""
    options = vars(environment.parsed_options)
    web_form.refuse_unknown_fields(options)
    shown = FORM_FIELDS | ui_extra_args_dict().keys()
    if hidden := hidden_fields(request.form, options, shown):
        msg = f"{', '.join(hidden)} can only be set on the command line, not in the web form."
        raise ValueError(msg)
    values = {**options, **request.form.to_dict()}
    plan, host = _checked_plan(environment, values, request.form.get("host") or environment.host)
    if not web_form.is_edit(web_ui):
        _prepared_client(environment, plan, host).close()
        return
    _refuse_ignored_changes(environment, plan, host)
    if _state(environment).can_set_quorum and plan.write_quorum is not None:
        _change_quorum(environment, plan, host)


def _change_quorum(environment: Environment, plan: LoadPlan, host: str) -> None:
    rows = _state(environment).rows
    if plan.write_quorum != rows.k:
        rows.set_quorum(None)
    try:
        _prepared_client(environment, plan, host).close()
    finally:  # a k whose change has timed out may be in force
        rows.set_quorum(_quorum_in_force(environment, host))


def _quorum_in_force(environment: Environment, host: str) -> int | None:
    with suppress(*REFUSALS), closing(_open_client(environment, host)) as client:
        return client.leader_quorum()
    return None


def _refuse_ignored_changes(environment: Environment, new: LoadPlan, host: str) -> None:
    old = plan_from(vars(environment.parsed_options))
    changed = {option for option, _ in new.options.items() - old.options.items()}
    if old.is_open_loop and new.is_open_loop:
        changed.discard("--rate")
    if host != environment.host:
        changed.add("--host")
    if _state(environment).can_set_quorum or new.write_quorum is None:
        changed.discard("--write-quorum")
    if changed == {"--rate"}:
        msg = "A running load cannot switch between a rate and a closed loop (rate 0)."
    elif changed:
        msg = f"A running load cannot change its {series(sorted(changed), 'and')}."
    else:
        return
    raise ValueError(f"{msg} Click Stop, and then New.")


def _checked_plan(
    environment: Environment, values: dict[str, Any], host: str | None
) -> tuple[LoadPlan, str]:
    if not host:
        msg = f"No host was specified. Pass the leader's URL, such as --host {DEFAULT_HOST}."
        raise ValueError(msg)
    _client_opener(environment)(values.get("engine", DEFAULT_ENGINE), host)
    return plan_from(values), host


def _client_opener(environment: Environment) -> Callable[..., Client]:
    """`open_client`, unless the users have a client of their own, as a `SqlUser` does."""
    users = environment.user_classes
    if any(hasattr(user, "next_request") for user in users):  # a `KvUser` has precedence
        return open_client
    return next(filter(None, (getattr(user, "_open_client", None) for user in users)), open_client)


def _on_test_start(environment: Environment, **_: object) -> None:
    state = _state(environment)
    runner = environment.runner
    options: Any = environment.parsed_options
    is_worker = isinstance(runner, WorkerRunner)
    if not state.is_continued:
        state.used = _Used()
    state.is_continued = False
    if is_worker:
        state.origin = getattr(options, "store_origin", None)
    else:
        # The workers get the options with the start message.
        options.store_origin = state.origin
    try:
        if not is_worker:
            state.coordinator.expect_results(options.results_dir)
        plan, host = _checked_plan(environment, vars(options), environment.host)
        plan = state.used.rest_of(plan)
        if is_worker and not options.load_shares:
            return
        with ExitStack() as opened:
            client = opened.enter_context(closing(_prepared_client(environment, plan, host)))
            if not is_worker:
                _prepare_records(environment, plan, client)
                _note_first_quorum(environment, plan, client)
                state.coordinator.assign_shares()
            if share := state.coordinator.share:
                state.nodes = (host,)
                with suppress(DriverError):  # without followers, the load stays with this leader
                    state.nodes += tuple(client.followers())
                state.run = _new_run(environment, plan, share, client)
                opened.pop_all()  # the run closes its client
    except REFUSALS as error:
        state.coordinator.abort(web_form.reason_of(error))


def _note_first_quorum(environment: Environment, plan: LoadPlan, client: Client) -> None:
    """Finds the k of a new test, so that the first rows can name it if the web UI changes it."""
    if environment.web_ui is None or cluster_page.IS_WANTED:  # `quorumeter web` reports k
        return
    state = _state(environment)
    k = None
    with suppress(DriverError):  # the load needs no token, but this request may
        k = client.leader_quorum()
    state.can_set_quorum = k is not None
    # Otherwise the clients send k with each write.
    state.rows.k = k if state.can_set_quorum else plan.write_quorum


def _new_run(environment: Environment, plan: LoadPlan, share: Share, client: Client) -> Run:
    state = _state(environment)
    by_quorum = SecondByQuorum(environment, state.rows)

    def find_listener() -> OnRequests | None:
        state.has_listeners = has_listeners(environment)
        if state.has_listeners:
            notify = partial(state.listener_calls.spawn, fire_request_events, environment)
            return lambda ended: notify([*ended])
        return by_quorum.take if state.rows.is_tracking else None

    def on_second(row: TimelineRow, ended: Mapping[str, Ended]) -> None:
        if state.rows.is_tracking:
            by_quorum.update_locust_stats()
        elif not state.has_listeners:
            update_locust_stats(environment, ended)
        state.coordinator.send_second(share, row)
        state.used.requests += row.ok + row.errors + row.dropped
        if state.run is None:
            state.used.requests += row.in_flight
            state.used.seconds += row.t_s
        if cluster_page.IS_WANTED:
            cluster_page.send(cluster_page.second_of(row, ended, is_last=state.run is None))
        if state.run is None:
            return
        # If the web form is sent during a run, Locust changes its options but fires no event.
        state.run.change_rate(plan_from(vars(environment.parsed_options)).rate_per_s)
        # `quorumeter web` knows better: a partitioned old leader would still claim to lead.
        if row.errors and not (row.ok or state.is_finding_leader or cluster_page.IS_WANTED):
            state.is_finding_leader = True
            gevent.spawn(_follow_leader, environment, state.run)

    return Run(
        plan=plan,
        share=share,
        client=client,
        on_second=on_second,
        on_done=partial(_on_done, environment),
        target=state.nodes[0],
        find_listener=find_listener,
    )


class _OwnLoad:
    """Quorumeter's own load, as `SharedLoad` controls it."""

    goes_to_leader = True

    def __init__(self, environment: Environment, web_ui: WebUI) -> None:
        self._environment, self._web_ui = environment, web_ui
        options: Any = environment.parsed_options
        self._options = options
        self._state = _state(environment)
        self._addresses = LeaderAddresses(environment.host or "")
        self._first_limits = self._options.duration, self._options.total_requests
        self._options.write_quorum = ""

    @property
    def rate_per_s(self) -> float:
        return float(self._options.rate)

    @property
    def problem(self) -> str:
        return self._state.coordinator.problem

    def aim_at(self, leader: Leader) -> bool:
        k = leader.k if leader.clients_send_k else None
        before = self._environment.host, self._options.write_quorum
        self._addresses.move_to(leader.url)
        self._environment.host, self._state.origin = leader.url, origin_of(leader.url)
        self._options.write_quorum = "" if k is None else str(k)
        run = self._state.run
        if run is None:  # it may be connecting
            return before != (self._environment.host, self._options.write_quorum)
        run.lead(leader.url)
        if k is not None:
            run.change_quorum(k)
        return (run.target, run.write_quorum) != (leader.url, k)

    def continue_in_next_test(self) -> None:
        self._state.is_continued = True

    def set_rate(self, rate_per_s: float, *, is_new: bool) -> bool:
        self._options.rate = float(rate_per_s)
        if is_new:  # and not the limits of an earlier form
            self._options.duration, self._options.total_requests = self._first_limits
        run = self._state.run
        if run is None:
            return True
        run.change_rate(rate_per_s)
        return run.plan.rate_per_s != rate_per_s

    def check_form(self) -> None:
        _check_form(self._environment, self._web_ui)

    def host_for(self, typed: str) -> str:
        if typed.strip() and self._addresses.updated(typed) is None:
            raise ValueError(
                f"This load goes to the cluster's leader, {self._addresses.url}. To load another "
                "cluster, run quorumeter web --attach URL."
            )
        return ""

    def describe(self) -> web_form.Fields:
        fields = _describe_form(self._environment)
        fields.is_host_fixed = True
        return fields


def _follow_leader(environment: Environment, run: Run) -> None:
    """Finds the current leader and sends the load there."""
    state = _state(environment)
    engine = getattr(environment.parsed_options, "engine", DEFAULT_ENGINE)
    token = _token_for(environment, state.nodes[0])
    open_node = _client_opener(environment)
    try:
        # The old leader may not know yet that it was replaced, so it is asked last.
        for target in sorted(state.nodes, key=lambda node: node == run.target):
            with (
                suppress(*REFUSALS),
                closing(open_node(engine, target, token, PROBE_TIMEOUT_S)) as client,
            ):
                client.prepare(None)  # raises an error if this node is a follower
                run.lead(target)
                return
    finally:
        state.is_finding_leader = False


def _on_done(environment: Environment, error: Exception | None) -> None:
    if error is None:
        gevent.spawn(_submit_result, environment)
        return
    where = location(error, Path((environment.parsed_locustfiles or [""])[0]))
    message = f"The locustfile raised an exception: {error!r}, at {where}"
    _state(environment).coordinator.abort(message, FAILED_EXIT_CODE, error)


def _open_client(environment: Environment, target: str) -> Client:
    engine = getattr(environment.parsed_options, "engine", DEFAULT_ENGINE)
    return _client_opener(environment)(engine, target, _token_for(environment, target))


def _prepared_client(environment: Environment, plan: LoadPlan, target: str) -> Client:
    """Connects to the leader at `target`, and sets the plan's write quorum there."""
    client = _open_client(environment, target)
    prepare = client.prepare_for_faults if cluster_page.IS_WANTED else client.prepare
    try:
        prepare(plan.write_quorum)
    except DriverError as error:
        client.close()
        detail = error.detail or "Check that the leader is running at this address."
        msg = f"Cannot send load to {target} ({error.code}). {detail}"
        raise ValueError(msg) from error
    except ValueError:
        client.close()
        raise
    is_own_change = not (cluster_page.IS_WANTED or isinstance(environment.runner, WorkerRunner))
    if plan.write_quorum is not None and is_own_change:
        logger.info("Set the write quorum on %s to k=%d.", target, plan.write_quorum)
    return client


def _prepare_records(environment: Environment, plan: LoadPlan, client: Client) -> None:
    """Writes all keys if the scenario expects them to exist."""
    if not any(getattr(user, "needs_records", False) for user in environment.user_classes):
        return
    try:
        if load_records(client, plan):
            sizes = sizes_text(plan.value_bytes)
            logger.info("Loaded the initial data: %d x %s bytes.", plan.record_count, sizes)
    except DriverError as error:
        msg = f"Cannot load the initial data ({error.code}). {error.detail}".rstrip()
        raise ValueError(msg) from error


def _token_for(environment: Environment, url: str) -> str | None:
    """The cluster's token; None if `url` is not the store that was named at the start."""
    origin = _state(environment).origin
    if origin is None or origin_of(url) != origin:
        return None
    return os.environ.get("CLUSTER_TOKEN") or None


def _submit_result(environment: Environment) -> None:
    """Ends the run of this process, if there is one, and sends its result."""
    state = _state(environment)
    run, state.run = state.run, None
    if run is not None:
        result = run.close()
        state.listener_calls.join(STOP_TIMEOUT_S)
        state.coordinator.send_result(run.share, result)


def _on_test_stop(environment: Environment, **_: object) -> None:
    _state(environment).is_continued = False
    _state(environment).coordinator.collect()
