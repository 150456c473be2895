"""Access to the web UI, its fields, and the store that gets the token."""

import pytest

from orchestration.load.integration.options import FORM_FIELDS, SETTINGS
from orchestration.load.integration.web_guard import (
    hidden_fields,
    origin_of,
    own_names,
    why_foreign,
)

NAMES = {"localhost", "lab-7"}
LOCAL = "127.0.0.1:8089"


@pytest.mark.parametrize(
    "headers",
    [
        {"Host": LOCAL},
        {"Host": LOCAL, "Origin": f"http://{LOCAL}", "Sec-Fetch-Site": "same-origin"},
        {"Host": "localhost:8089", "Sec-Fetch-Site": "none"},
        {"Host": "LOCALHOST:8089", "Origin": "http://localhost:8089"},
        {"host": "[::1]:8089", "origin": "http://[::1]:8089"},
        {"Host": "192.0.2.7:8089"},
        {"Host": "lab-7:8089"},
    ],
)
def test_own_pages_and_programs_are_allowed(headers):
    """This covers the UI, by address or host name, and any client that is not a browser."""
    assert why_foreign("POST", "/swarm", headers, own_names=NAMES) is None


@pytest.mark.parametrize(
    "headers",
    [
        {"Host": LOCAL, "Origin": "http://evil.example"},
        {"Host": LOCAL, "Origin": "null"},
        {"Host": LOCAL, "Origin": ""},
        {"Host": LOCAL, "Origin": "http://localhost:8089"},
        {"Host": LOCAL, "Origin": "http://127.0.0.1:3000"},
        {"Host": LOCAL, "Sec-Fetch-Site": "cross-site"},
        {"Host": LOCAL, "Sec-Fetch-Site": "same-site"},
        {"Host": "evil.example:8089", "Origin": "http://evil.example:8089"},
        {"Host": "evil.example"},
        {"Host": "127.0.0.1.evil.example:8089"},
        {"Host": "["},
        {},
    ],
)
@pytest.mark.parametrize(("method", "path"), [("POST", "/swarm"), ("GET", "/stats/reset")])
def test_other_sites_are_rejected(method, path, headers):
    """Neither a cross-origin request nor DNS rebinding can start or reset a test."""
    assert why_foreign(method, path, headers, own_names=NAMES)


def test_advice_for_an_unknown_name_works():
    """An unknown host name is rejected, and accepted once the UI is started with it."""
    headers = {"Host": "lab.example:8089"}
    refused = why_foreign("GET", "/", headers, own_names=own_names("127.0.0.1"))
    assert refused is not None
    assert refused.endswith("pass that name to --web-host.")
    assert why_foreign("GET", "/", headers, own_names=own_names("lab.example")) is None


def test_link_of_another_page_shows_the_ui_and_nothing_else():
    """A chat or a wiki may link to it."""
    link = {"Host": LOCAL, "Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}
    assert why_foreign("GET", "/", link, own_names=NAMES) is None
    assert why_foreign("GET", "/stats/reset", link, own_names=NAMES)
    assert why_foreign("POST", "/", link, own_names=NAMES)


def test_logged_in_users_may_use_any_host_name():
    """As behind a proxy; not from another origin, though."""
    headers = {"Host": "load.example"}
    assert why_foreign("POST", "/swarm", headers, own_names=None) is None
    assert why_foreign("POST", "/swarm", headers | {"Origin": "http://x.y"}, own_names=None)


def test_own_names_are_the_machines():
    """They include the host name that the UI listens on."""
    assert {"localhost", "ui.example"} <= own_names("UI.example")
    assert "" not in own_names("")


def test_form_sets_what_it_shows():
    """Only the command line sets files, processes and the like; unknown fields are ignored."""
    options = {"rate", "results_dir", "html_file", "host", "load_shares"}
    fields = {"rate", "results_dir", "html_file", "load_shares", "host", "user_count", "other"}
    assert hidden_fields(fields, options, {"rate"}) == [
        "html_file",
        "load_shares",
        "results_dir",
    ]
    assert hidden_fields({"rate", "host", "user_count"}, options, {"rate"}) == []


@pytest.mark.parametrize(
    ("url", "other", "is_same"),
    [
        ("http://127.0.0.1:8000", "http://127.0.0.1:8000/", True),
        ("http://Leader:80/", "http://leader", True),
        ("http://127.0.0.1:8000", "http://127.0.0.1:8001", False),
        ("http://127.0.0.1:8000", "http://127.0.0.1:8000@evil.example", False),
        ("http://127.0.0.1:8000", "http://127.0.0.1:8000.evil.example", False),
        ("http://127.0.0.1:8000", None, False),
        ("http://127.0.0.1:8000", "http://[", False),
    ],
)
def test_two_addresses_are_one_server_if_host_and_port_are(
    url,
    other,
    is_same,
):
    """The other parts of the URL do not matter."""
    assert (origin_of(url) == origin_of(other)) is is_same


@pytest.mark.parametrize(
    ("url", "other"),
    [
        ("postgresql://ann@db:5432/shop", "postgresql://ann@db:5432/shop?host=other"),
        ("postgresql://ann@db:5432/shop", "postgresql://ann@db:5432/shop#?port=5433"),
        ("postgresql://ann@db:5432/shop", "postgresql://ann@other,x@db:5432/shop"),
        ("postgresql://a:5432,b:5432/shop", "postgresql://a:5432,other:5432/shop"),
        ("host=db dbname=shop", "host=other dbname=shop"),
    ],
)
def test_a_database_address_can_name_its_server_in_other_places(url, other):
    """Without an origin, the store of the start would not get the token either."""
    assert origin_of(url) not in {None, origin_of(other)}


def test_labels_do_not_nest_parentheses():
    """Locust's form puts each help text in parentheses."""
    assert not [name for name in FORM_FIELDS if "(" in SETTINGS[name].metadata["help"]]
