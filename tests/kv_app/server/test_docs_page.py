"""``/docs``: a page that needs nothing but the node."""

import re
from html import unescape

from kv_app.server.docs_page import page_of
from tests.kv_app.support.nodes import error_of, serving


async def test_docs_show_every_call_and_load_nothing():
    """Neither a script nor anything of another server: a machine may have no internet."""
    async with serving(cluster_token="secret") as client:
        answer = await client.get("/docs")
        assert answer.headers["content-type"] == "text/html; charset=utf-8"
        assert "default-src 'none'" in answer.headers["content-security-policy"]
        page = answer.text
        assert not re.search(r"<script|<link|<img|<iframe|url\(|https?:", page)
        assert re.findall(r'(?:src|href)="([^"]*)"', page) == ["/openapi.json"]
        paths = (await client.get("/openapi.json")).json()["paths"]
        calls = [f"{method.upper()} {path}" for path, item in paths.items() for method in item]
        assert [unescape(heading) for heading in re.findall("<h2>(.*?)</h2>", page)] == calls
        assert "<code>not_attempted</code>" in page


async def test_pages_of_the_framework_are_not_there():
    """They would load scripts from elsewhere."""
    async with serving() as client:
        for path in ("/redoc", "/docs/oauth2-redirect"):
            error_of(await client.get(path), "unknown_path")


def test_text_of_a_description_is_text():
    """Whatever it has in it."""
    call = {"description": "<b> `a<b`", "responses": {"200": {"description": "<i>"}}}
    document = {"info": {"title": "<t>", "description": "&"}, "paths": {"/<p>": {"get": call}}}
    page = page_of(document)
    for text in ("&lt;b&gt; <code>a&lt;b</code>", "&lt;i&gt;", "&lt;t&gt;", "/&lt;p&gt;", "&amp;"):
        assert text in page
