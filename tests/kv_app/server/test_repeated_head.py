"""Requests recognized from an earlier request's head parse exactly as the parser would."""

import httptools
from hypothesis import example, given
from hypothesis import strategies as st

from kv_app.server.repeated_head import MAX_HEADS, MAX_REPEATED_BYTES, RepeatedHeads

HOST = b"Host: 127.0.0.1:8000\r\n"


class Parsed:
    """What the parser finds in some bytes."""

    def __init__(self, data):
        self.url = self.body = b""
        self.headers: list[tuple[bytes, bytes]] = []
        self.completed = 0
        self.parser = httptools.HttpRequestParser(self)
        self.parser.feed_data(data)
        self.method = self.parser.get_method().decode()

    def on_url(self, url):
        self.url += url

    def on_header(self, name, value):
        self.headers.append((name.lower(), value))

    def on_body(self, body):
        self.body += body

    def on_message_complete(self):
        self.completed += 1

    @property
    def scope(self):
        return {"method": self.method, "raw_path": self.url, "headers": self.headers}


def request(method="PUT", path="/kv/a", body="body", headers=HOST):
    """Returns a request, with a length where it has a body."""
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{method} {path} HTTP/1.1\r\n".encode() + headers + f"{length}\r\n{body}".encode()


def knowing(data):
    heads = RepeatedHeads()
    heads.keep(data, Parsed(data).scope)
    return heads


requests = st.builds(
    request,
    st.sampled_from(["PUT", "GET", "DELETE"]),
    st.text("ab/.~%?# é", max_size=4).map("/kv/{}".format),
    st.text("a1\r\n", max_size=12),
    st.sampled_from([HOST, HOST + b"Accept: */*\r\n", b"content-length: 3\r\n", b""]),
)


@given(
    first=requests,
    second=requests,
    at=st.integers(0, 100),
    cut=st.integers(0, 3),
    inserted=st.binary(max_size=3) | st.sampled_from([b"\r\n", b"0", b" ", b"X", b"GET "]),
)
@example(first=request("DELETE"), second=request("DELEXX"), at=0, cut=0, inserted=b"")
def test_what_is_told_by_an_earlier_head_is_what_the_parser_finds(first, second, at, cut, inserted):
    """Whatever differs: the key, the length, a header, or a byte at some place."""
    try:
        heads = knowing(first)
    except httptools.HttpParserError:
        return
    data = second[:at] + inserted + second[at + cut :]
    head = heads.read(data)
    if head is not None:
        scope, path, body = head
        parsed = Parsed(data)
        assert (parsed.completed, parsed.method, parsed.url, parsed.body) == (
            1, scope["method"], path, body,
        )  # fmt: skip
        headers = [header for header in scope["headers"] if header[0] != b"content-length"]
        assert headers == [header for header in parsed.headers if header[0] != b"content-length"]


def test_key_and_length_may_be_others():
    """All else is the same with most clients, from call to call."""
    heads = knowing(request())
    head = heads.read(request(path="/kv/other/key", body="a longer body"))
    assert head is not None
    assert head[1:] == (b"/kv/other/key", b"a longer body")
    assert heads.read(request("GET", body="")) is None


def test_each_method_has_its_head():
    """Clients read and write over one connection."""
    heads = knowing(request())
    read = request("GET", body="")
    heads.keep(read, Parsed(read).scope)
    assert heads.read(request(body="b")) is not None
    assert heads.read(read) is not None


def test_head_that_cannot_come_again_takes_no_memory():
    """An idempotency key is another one each time; and a long head is not kept."""
    for headers in (b"Idempotency-Key: one\r\n", b"X-Long: %s\r\n" % (b"x" * MAX_REPEATED_BYTES)):
        data = request(headers=HOST + headers)
        assert knowing(data).read(data) is None


def test_client_whose_heads_never_come_again_is_given_up():
    """To keep them would take longer than to parse them."""
    heads = RepeatedHeads()
    for number in range(MAX_HEADS + 1):
        data = request(headers=HOST + b"Trace: %d\r\n" % number)
        heads.keep(data, Parsed(data).scope)
        assert (heads.read(data) is None) == (number == MAX_HEADS)
