"""Work that the fork server does once, instead of Locust in every trial."""

from functools import cache

from jinja2 import Environment, FileSystemLoader, Template
from locust import html

import orchestration.load.user  # noqa: F401 - every scenario imports it


@cache
def _template(file: str, folder: str) -> Template:
    return Environment(loader=FileSystemLoader(folder)).get_template(file)  # noqa: S701 - as Locust


def _render(file: str, build_path: str = html.DEFAULT_BUILD_PATH, **values: object) -> str:
    return _template(file, build_path).render(**values)


# The template of Locust's report contains a program of 1 MB, and takes 0.25 s to compile.
_template("report.html", html.DEFAULT_BUILD_PATH)
vars(html)["render_template_from"] = _render
