"""A library whose private or undocumented parts we use has an upper bound."""

import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement

PROJECT = Path(__file__).parents[2] / "pyproject.toml"


@pytest.mark.parametrize(
    "name",
    [
        "configargparse",
        "fastapi-offline",
        "gevent",
        "locust",
        "psycopg",
        "pymysql",
        "redis",
        "uvicorn",
        "websockets",
    ],
)
def test_range_has_the_installed_version_and_an_end(name):
    declared = tomllib.loads(PROJECT.read_text("utf-8"))["project"]["dependencies"]
    ranges = [each.specifier for each in map(Requirement, declared) if each.name == name]
    assert any(version(name) in allowed for allowed in ranges)
    assert not any("1000" in allowed for allowed in ranges)
