"""Swagger UI at ``/docs`` and ReDoc at ``/redoc``, from the files of ``fastapi-offline``.

By default, FastAPI loads both from a CDN. They would be empty without internet access, and that
server could run code on a page on which users enter the cluster token.
"""

import base64
import hashlib
import re
from importlib import resources
from typing import Final

from fastapi.openapi.docs import get_redoc_html, get_swagger_ui_html
from starlette.requests import Request
from starlette.responses import FileResponse, HTMLResponse, RedirectResponse
from starlette.routing import Route

PATH: Final = "/docs"
OPENAPI_PATH: Final = "/openapi.json"
# Explicit, because on Windows Python takes media types from the registry, which is often wrong.
_MEDIA_TYPES: Final = {
    "swagger-ui-bundle.js": "text/javascript",
    "swagger-ui.css": "text/css",
    "redoc.standalone.js": "text/javascript",
    "favicon.png": "image/png",
}
_POLICY: Final = (
    "default-src 'none'",
    "connect-src 'self'",
    "img-src 'self' data:",
    "style-src 'self' 'unsafe-inline'",
    "worker-src blob:",  # ReDoc's search
    "base-uri 'none'",
    "form-action 'none'",
    # In a frame, another site could trick the user into clicking "Execute".
    "frame-ancestors 'none'",
)


def routes() -> list[Route]:
    """Returns the routes of both pages and their files. They show no data, so need no token."""
    return [
        Route("/", _redirect_to_docs),
        Route(PATH, _swagger_ui),
        Route("/redoc", _redoc),
        *(Route(f"{PATH}/{name}", _static_file) for name in _MEDIA_TYPES),
    ]


async def _redirect_to_docs(_: Request) -> RedirectResponse:
    return RedirectResponse(PATH)


async def _swagger_ui(request: Request) -> HTMLResponse:
    page = get_swagger_ui_html(
        openapi_url=OPENAPI_PATH,
        title=request.app.title,
        swagger_js_url=f"{PATH}/swagger-ui-bundle.js",
        swagger_css_url=f"{PATH}/swagger-ui.css",
        swagger_favicon_url=f"{PATH}/favicon.png",
        swagger_ui_parameters={
            "validatorUrl": None,
            "displayRequestDuration": True,  # shows what a higher k costs
            "defaultModelsExpandDepth": 0,
        },
    )
    return _with_policy(page)


async def _redoc(request: Request) -> HTMLResponse:
    page = get_redoc_html(
        openapi_url=OPENAPI_PATH,
        title=request.app.title,
        redoc_js_url=f"{PATH}/redoc.standalone.js",
        redoc_favicon_url=f"{PATH}/favicon.png",
        with_google_fonts=False,
    )
    return _with_policy(page)


async def _static_file(request: Request) -> FileResponse:
    name = request.scope["path"].rpartition("/")[2]
    file = resources.files("fastapi_offline") / "static" / name
    return FileResponse(str(file), media_type=_MEDIA_TYPES[name])


def _with_policy(page: HTMLResponse) -> HTMLResponse:
    """Lets a page contact only this node, and run no inline scripts but those that it has now."""
    script_sources = ["'self'"]
    for script in re.findall(rb"<script>(.*?)</script>", page.body, re.DOTALL):
        digest = base64.b64encode(hashlib.sha256(script).digest()).decode()
        script_sources.append(f"'sha256-{digest}'")
    policy = [*_POLICY, f"script-src {' '.join(script_sources)}"]
    page.headers["Content-Security-Policy"] = "; ".join(policy)
    page.headers["X-Frame-Options"] = "DENY"
    return page
