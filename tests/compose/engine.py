"""The Docker engine and Compose, by their own commands."""

import shutil
import subprocess

from tests.cluster.tool import ROOT

PROJECT = "quorumeter-test"


def docker(*arguments: str) -> str:
    """What a docker command printed."""
    process = subprocess.run(
        ["docker", *arguments], capture_output=True, text=True, timeout=600, check=False
    )
    assert process.returncode == 0, process.stderr
    return process.stdout


def compose_commands() -> list[list[str]]:
    """Each Compose that this machine has."""
    commands = []
    if (
        subprocess.run(
            ["docker", "compose", "version"], capture_output=True, check=False
        ).returncode
        == 0
    ):
        commands.append(["docker", "compose"])
    if shutil.which("docker-compose"):
        commands.append(["docker-compose"])
    assert commands, "neither docker compose nor docker-compose answers"
    return commands


def compose(command: list[str], *arguments: str) -> str:
    """What a Compose command printed, for the project of this test."""
    process = subprocess.run(
        [*command, "-p", PROJECT, *arguments],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return process.stdout
