"""Starts and stops Quorumeter's own load on Locust's events."""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import logging
import os
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import gevent
from flask import Flask, Response, jsonify, request
from flask_login import current_user
from gevent.pool import Group
from locust import User
from locust.argument_parser import LocustArgumentParser, ui_extra_args_dict
from locust.env import Environment
from locust.event import Events
from locust.runners import STATE_RUNNING, STATE_SPAWNING, WorkerRunner
from locust.util.timespan import parse_timespan
from locust.web import WebUI

from orchestration.load.contract import user_folders
from orchestration.load.contract.live import Offered, Steering
from orchestration.load.contract.plan import (
    DEFAULT_ENGINE,
    DEFAULT_HOST,
    LoadPlan,
    Share,
    sizes_text,
)
from orchestration.load.contract.results import TimelineRow
from orchestration.load.drivers.base import DriverError
from orchestration.load.integration import cluster_page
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
from orchestration.load.integration.source_lines import location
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
# Errors that keep a run from starting; their text is shown to the user.
_REFUSALS = (ValueError, OSError, DriverError)

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _State:
    """The state of the hooks; each Locust environment has its own.

    Attributes:
        run: the current run of this process.
        nodes: the addresses of the leader and, if the engine reports them, of its followers.
        is_finding_leader: whether `_follow_leader` is running.
        has_listeners: whether a user's program listens to Locust's `request` event.
        can_set_quorum: whether the web form can change k while the current test runs.
        listener_calls: greenlets that fire this event.
        origin: scheme, host and port of the store that was named at the start. Only this store and
            its followers get the cluster's token, since the web form can name any server.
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
        cluster_page.serve(web_ui, partial(_steer, environment), _state(environment).rows)
        _guard_requests(web_ui.app, web_ui)
        web_ui.app.before_request(partial(_check_form, environment, web_ui))
        web_ui.app.context_processor(partial(_fill_form, environment, web_ui))
        _lay_out_form(web_ui.app)
        describe = web_ui.auth_required_if_enabled(lambda: _describe_running_load(environment))
        base_path = getattr(options, "web_base_path", "").rstrip("/")
        web_ui.app.add_url_rule(f"{base_path}/running-load", "running_load", describe)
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


def _lay_out_form(app: Flask) -> None:
    """Groups the options in Locust's web form, in the order of `add_options`."""
    app.jinja_env.policies["json.dumps_kwargs"] = {"sort_keys": False}
    style = Path(__file__).with_name("form.css").read_text(encoding="utf-8")
    script = Path(__file__).with_name("form.js").read_text(encoding="utf-8")
    additions = f'<style>{style}</style><script type="module">{script}</script>'

    @app.after_request
    def add_to_page(response: Response) -> Response:
        if request.endpoint == "locust.index":
            page = response.get_data(as_text=True)
            response.set_data(page.replace("</head>", f"{additions}</head>", 1))
        return response


def _describe_running_load(environment: Environment) -> dict[str, Any]:
    """Tells form.js which fields to offer under Edit, and their current values."""
    state = _state(environment)
    plan = _running_plan(environment)
    values: dict[str, object] = {}
    if plan.is_open_loop:
        values["rate"] = plan.rate_per_s
    if state.can_set_quorum:
        values["write_quorum"] = state.rows.k
    fixed = sorted(FORM_FIELDS - values.keys())
    return {"values": values, "fixed": fixed, "has_users": not plan.is_open_loop}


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
    if _is_before_login(web_ui):
        return None
    names = None if web_ui.web_login else own_names(web_ui.host)
    reason = why_foreign(request.method, request.path, dict(request.headers), own_names=names)
    if reason is None:
        return None
    response: Response = jsonify({"success": False, "message": reason})
    response.status_code = FORBIDDEN
    return response


def _is_before_login(web_ui: WebUI) -> bool:
    """Whether the user still has to log in; any link and host name may lead to the login page."""
    try:
        return bool(web_ui.web_login and not current_user.is_authenticated)
    except Exception:  # noqa: BLE001 - flask_login raises it if no login is set up
        return True  # Locust then shows how to set one up


def _check_form(environment: Environment, web_ui: WebUI) -> Any:
    """Refuses a start from the web form if it is invalid; None lets Locust handle the request."""
    if request.method != "POST" or not request.path.endswith("/swarm"):
        return None
    if _is_before_login(web_ui):
        return None
    options = vars(environment.parsed_options or object())
    runner = environment.runner
    is_edit = runner is not None and runner.state in {STATE_SPAWNING, STATE_RUNNING}
    try:
        shown = FORM_FIELDS | ui_extra_args_dict().keys()
        if hidden := hidden_fields(request.form, options, shown):
            msg = f"{', '.join(hidden)} can only be set on the command line, not in the web form."
            raise ValueError(msg)
        values = {**options, **request.form.to_dict()}
        host = request.form.get("host") or environment.host
        plan, host = _checked_plan(environment, values, host)
        if _is_rejected_by_locust():
            return None  # before the next step sets k
        requested_s = time.monotonic()
        try:
            _prepared_client(environment, plan, host).close()
        finally:  # a k whose change has timed out may be in force
            if is_edit and plan.write_quorum is not None:
                _follow_quorum(environment, requested_s)
        if is_edit:
            _warn_of_ignored_changes(environment, plan, host)
    except _REFUSALS as error:
        if is_edit:  # Locust closes that dialog without showing the message
            logger.warning("The change under Edit failed. %s", _reason(error))
        return jsonify({"success": False, "message": _reason(error), "host": environment.host})
    return None


def _is_rejected_by_locust() -> bool:
    """Locust checks these fields of the form only after our hook."""
    try:
        int(request.form.get("user_count", "1"))
        float(request.form.get("spawn_rate", "1"))
        parse_timespan(request.form.get("run_time") or "1")
    except ValueError:
        return True
    return False


def _follow_quorum(environment: Environment, requested_s: float) -> None:
    """Asks the leader which k is in force after the form has tried to change it."""
    state = _state(environment)
    host = environment.host
    if not state.can_set_quorum or host is None:
        return
    engine = getattr(environment.parsed_options, "engine", DEFAULT_ENGINE)
    client = _client_opener(environment)(engine, host, _token_for(environment, host))
    with suppress(DriverError), closing(client):
        k = client.leader_quorum()
        if k is not None:
            state.rows.set_quorum(k, age_s=time.monotonic() - requested_s)


def _warn_of_ignored_changes(environment: Environment, new: LoadPlan, host: str) -> None:
    old = plan_from(vars(environment.parsed_options))
    changed = {option for option, _ in new.options.items() - old.options.items()}
    if old.is_open_loop and new.is_open_loop:
        changed.discard("--rate")
    if host != environment.host:
        changed.add("--host")
    elif _state(environment).can_set_quorum:
        changed.discard("--write-quorum")
    if changed:
        logger.warning(
            "The running load keeps its %s until you stop it and start it again.",
            series(sorted(changed), "and"),
        )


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
    if is_worker:
        state.origin = getattr(options, "store_origin", None)
    else:
        # The workers get the options with the start message.
        options.store_origin = state.origin
    try:
        if not is_worker:
            state.coordinator.expect_results(options.results_dir)
        plan, host = _checked_plan(environment, vars(options), environment.host)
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
    except _REFUSALS as error:
        state.coordinator.abort(_reason(error))


def _note_first_quorum(environment: Environment, plan: LoadPlan, client: Client) -> None:
    """Finds the k of a new test, so that the first rows can name it if the web UI changes it."""
    if environment.web_ui is None:
        return
    state = _state(environment)
    k = None
    with suppress(DriverError):  # the load needs no token, but this request may
        k = client.leader_quorum()
    state.can_set_quorum = k is not None
    if state.can_set_quorum:
        state.rows.k = k
    elif not state.rows.is_reported:  # the clients send k with each write
        state.rows.k = plan.write_quorum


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
        if cluster_page.IS_WANTED:
            _send_offered(environment)
            cluster_page.send(cluster_page.second_of(row, ended, is_last=state.run is None))
        if state.run is None:
            return
        # If the web form is sent during a run, Locust changes its options but fires no event.
        state.run.change_rate(plan_from(vars(environment.parsed_options)).rate_per_s)
        if row.errors and not row.ok and not state.is_finding_leader:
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


def _steer(environment: Environment, steering: Steering) -> None:
    """Changes the load for the live page, and restarts the run if it cannot change in place."""
    state = _state(environment)
    url = steering.leader_url
    rate_per_s = steering.rate_per_s
    runner: Any = environment.runner
    options: Any = environment.parsed_options
    environment.host, state.origin, state.nodes = url, origin_of(url), (url,)
    options.rate = rate_per_s or options.rate
    # A k that is left from the form would undo later clicks.
    options.write_quorum = "" if steering.write_quorum is None else str(steering.write_quorum)
    is_wanted = state.run is not None if rate_per_s is None else rate_per_s > 0
    if steering.users:
        runner.stop()
        options.rate, options.num_users, is_wanted = 0.0, steering.users, True
    if run := state.run:
        run.lead(url)
        run.change_rate(options.rate)
        has_k = steering.write_quorum in {None, run.plan.write_quorum}
        if not (is_wanted and has_k and (run.target, run.plan.rate_per_s) == (url, options.rate)):
            runner.stop()
        if is_wanted and not has_k:
            state.rows.continue_in_next_test()
    if is_wanted and state.run is None:
        users = 1 if options.rate else options.num_users or 1
        runner.start(users, spawn_rate=users)
    _send_offered(environment)


def _send_offered(environment: Environment) -> None:
    state = _state(environment)
    run, runner = state.run, environment.runner
    if run is None or runner is None:
        k = plan_from(vars(environment.parsed_options)).write_quorum
        cluster_page.send(Offered(0, 0, k, state.coordinator.problem))
    else:
        users = 0 if run.plan.is_open_loop else runner.user_count
        cluster_page.send(Offered(run.plan.rate_per_s, users, run.plan.write_quorum))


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
                suppress(*_REFUSALS),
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


def _prepared_client(environment: Environment, plan: LoadPlan, target: str) -> Client:
    """Connects to the leader at `target`, and sets the plan's write quorum there."""
    engine = getattr(environment.parsed_options, "engine", DEFAULT_ENGINE)
    client = _client_opener(environment)(engine, target, _token_for(environment, target))
    try:
        client.prepare(plan.write_quorum)
    except DriverError as error:
        client.close()
        detail = error.detail or "Check that the leader is running at this address."
        msg = f"Cannot send load to {target} ({error.code}). {detail}"
        raise ValueError(msg) from error
    except ValueError:
        client.close()
        raise
    if plan.write_quorum is not None and not isinstance(environment.runner, WorkerRunner):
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


def _reason(error: Exception) -> str:
    return f"{error.code} {error.detail}".rstrip() if isinstance(error, DriverError) else str(error)


def _on_test_stop(environment: Environment, **_: object) -> None:
    coordinator = _state(environment).coordinator
    coordinator.collect()
    if cluster_page.IS_WANTED and coordinator.problem:
        _send_offered(environment)
