"""Installs the example plugin for a test."""

import os
import subprocess
import sys

import pytest

from tests.cluster.tool import ROOT


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The folder that the package is installed in. uv builds it without a download."""
    from uv import find_uv_bin  # noqa: PLC0415 - the default suite collects this file without uv

    folder = tmp_path_factory.mktemp("site")
    offline = ("--offline", "--no-deps", "--no-cache", "--no-config", "--python", sys.executable)
    command = [find_uv_bin(), "pip", "install", *offline, "--target", folder, ROOT / "tests/plugin"]
    subprocess.run(command, check=True, timeout=60)
    return folder


def with_packages(*folders):
    """Return the variables with which a command finds the packages in these folders."""
    return {
        "PYTHONPATH": os.pathsep.join([*map(str, folders), os.environ["PYTHONPATH"]]),
        "PATH": os.pathsep.join([*(str(folder / "bin") for folder in folders), os.environ["PATH"]]),
    }
