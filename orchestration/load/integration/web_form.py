"""Locust's forms New and Edit: their layout, what they show, and their refusals."""
# mypy: disable-error-code="no-untyped-call"
# Locust's check of the login is not typed.

import logging
import math
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from flask import Response, jsonify, request
from flask_login import current_user
from locust.runners import STATE_RUNNING, STATE_SPAWNING
from locust.util.timespan import parse_timespan
from locust.web import WebUI

from orchestration.load.drivers.base import DriverError
from orchestration.load.integration.web_guard import LOCUST_FIELDS

# Errors that keep a run from starting; their text is shown to the user.
REFUSALS = (ValueError, OSError, DriverError)

logger = logging.getLogger(__name__)


class Fields(msgspec.Struct, kw_only=True):
    """What form.js makes the forms show.

    Attributes:
        values: the current value of each option.
        fixed: the options that Edit omits, because a running load cannot change them.
        has_users: whether the number of users changes the running load.
        quorum_field: the name of the field for k.
        k: the current one; None if Edit cannot change it.
        shared: Locust's own state for its page, if the live page can change that too.
        is_host_fixed: whether the load can only go to the leader.
    """

    values: dict[str, object] = {}
    fixed: list[str] = []
    has_users: bool = True
    quorum_field: str = "write_quorum"
    k: int | None = None
    shared: dict[str, object] | None = None
    is_host_fixed: bool = False


def install(
    web_ui: WebUI, submit: Callable[[], None], describe: Callable[[], Fields], *style_sheets: str
) -> None:
    """Adds the styles, the script and the check to Locust's forms.

    Args:
        submit: called before Locust handles a form. It raises one of `REFUSALS` to refuse it.
        style_sheets: files beside this one, in addition to form.css.
    """
    app: Any = web_ui.app
    app.jinja_env.policies["json.dumps_kwargs"] = {"sort_keys": False}  # keeps the fields' order
    style = "".join(_read(name) for name in ("form.css", *style_sheets))
    additions = f"<style>{style}</style><script>{_read('form.js')}</script>"

    def add_to_page(response: Response) -> Response:
        if request.endpoint == "locust.index":
            page = response.get_data(as_text=True)
            response.set_data(page.replace("</head>", f"{additions}</head>", 1))
        return response

    app.after_request(add_to_page)
    app.before_request(partial(_check, web_ui, submit))
    view = web_ui.auth_required_if_enabled(lambda: msgspec.to_builtins(describe()))
    base_path = getattr(web_ui.environment.parsed_options, "web_base_path", "").rstrip("/")
    app.add_url_rule(f"{base_path}/running-load", "running_load", view)


def _read(name: str) -> str:
    return Path(__file__).with_name(name).read_text(encoding="utf-8")


def is_edit(web_ui: WebUI) -> bool:
    """Whether a form would change a running test, and not start one."""
    runner = web_ui.environment.runner
    return runner is not None and runner.state in {STATE_SPAWNING, STATE_RUNNING}


def is_before_login(web_ui: WebUI) -> bool:
    """Whether the user still has to log in; any link and host name may lead to the login page."""
    try:
        return bool(web_ui.web_login and not current_user.is_authenticated)
    except Exception:  # noqa: BLE001 - flask_login raises it if no login is set up
        return True  # Locust then shows how to set one up


def refuse_unknown_fields(options: Collection[str]) -> None:
    """Refuses a script's request with a field that Locust would ignore.

    A browser's request, which has the header Origin, is accepted. Locust's page respells some
    names, such as s3_bucket, and its user could not correct them.
    """
    unknown = sorted(set(request.form) - set(options) - LOCUST_FIELDS)
    if unknown and "Origin" not in request.headers:
        raise ValueError(
            f"Unknown fields: {', '.join(unknown)}. Name each field after its option, "
            "such as run_time for --run-time."
        )


def reason_of(error: Exception) -> str:
    return f"{error.code} {error.detail}".rstrip() if isinstance(error, DriverError) else str(error)


def _check(web_ui: WebUI, submit: Callable[[], None]) -> Response | None:
    """Refuses a form before Locust stores any of its values; None lets Locust handle it."""
    if request.endpoint != "locust.swarm" or request.method != "POST" or is_before_login(web_ui):
        return None
    environment = web_ui.environment
    is_running = is_edit(web_ui)
    has_shape = environment.shape_class or request.form.get("shape_class", "Default") != "Default"
    try:
        _check_locusts_fields(request.form, has_shape=bool(has_shape))
        _check_numbers(request.form, vars(environment.parsed_options))
        submit()
    except REFUSALS as error:
        if is_running:
            logger.warning("The change under Edit failed. %s", reason_of(error))
        return jsonify({"success": False, "message": reason_of(error), "host": environment.host})
    return None


def _check_numbers(form: Mapping[str, str], options: Mapping[str, object]) -> None:
    """Locust converts each value to the type of its option, and fails midway if it cannot."""
    for name, text in form.items():
        kind = type(options.get(name))
        if name in LOCUST_FIELDS or kind not in {int, float}:
            continue
        try:
            int(text) if kind is int else float(text)
        except ValueError:
            noun = "a whole number" if kind is int else "a number"
            raise ValueError(f"--{name.replace('_', '-')} must be {noun}, not {text!r}") from None


def _check_locusts_fields(form: Mapping[str, str], *, has_shape: bool) -> None:
    """Locust checks them only after k has been set, and after it has stored the other values."""
    try:
        parse_timespan(form.get("run_time") or "1")
    except ValueError:
        raise ValueError("Run time must be a duration, such as 20s, 3m or 1h20m.") from None
    if has_shape:
        return
    if not form.get("user_count", "").strip().isdecimal():
        raise ValueError("Number of users must be a whole number, 0 or more.")
    try:
        spawn_rate = float(form.get("spawn_rate", ""))
    except ValueError:
        spawn_rate = math.nan
    if not 0 < spawn_rate < math.inf:
        raise ValueError("Ramp up must be a number above 0.")
