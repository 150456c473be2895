"""Validation of node URLs, and its error messages."""

import pytest

from orchestration.errors import UsageError
from orchestration.system import network


@pytest.mark.parametrize(
    "url",
    [
        "http://127.0.0.1:8000",
        "https://node.example",
        "http://[::1]:80",
        "http://b\u00fccher:1",
        "http://proxy:1/node",
        "HTTP://N:1",
    ],
)
@pytest.mark.parametrize("end", ["", "/"])
def test_a_url_of_a_node_is_taken_without_a_slash_at_its_end(url, end):
    """A path is put behind it."""
    assert network.parse_url(url + end, "--node") == url


@pytest.mark.parametrize(
    "text",
    [
        "",
        "here",
        "127.0.0.1:8000",
        "ftp://h",
        "http://",
        "http://:80",
        "http:///path",
        "http://h:80a",
        "http://h:0",
        "http://h:99999",
        "http://h:-1",
        "http://[::1",
        "http://a..b:80",
        f"http://{'a' * 64}:80",
        "http://a b:80",
        "http://h:1\n",
        "http://h\x00:1",
        "http://h:1/?x=1",
        "http://h:1?",
        "http://h:1/#top",
    ],
)
def test_an_invalid_node_url_is_rejected(text):
    """Each of these would otherwise fail inside a library, with that library's message."""
    with pytest.raises(UsageError, match=r"^--node must be the URL of a node, such as http://"):
        network.parse_url(text, "--node")


@pytest.mark.parametrize(
    "text",
    [
        "http://user:hunter2@h:1",
        "http://hunter2@h",
        "https://user:hunter2@h/",
        "http://user:hunter2@h:80a",
        "http://user:hunt/er2@h",
    ],
)
def test_a_password_in_a_url_is_refused_and_not_repeated(text):
    """An accepted URL goes into the manifest and report, and a rejected one to the terminal."""
    with pytest.raises(UsageError, match="CLUSTER_TOKEN") as refused:
        network.parse_url(text, "--attach")
    assert "hunt" not in str(refused.value)


def test_a_load_goes_to_plain_http_only():
    """It is refused before k is set on a cluster that no trial could then reach."""
    assert network.parse_load_url("http://h:1/", "--attach") == "http://h:1"
    with pytest.raises(UsageError, match="does not support https"):
        network.parse_load_url("https://h:1", "--attach")
