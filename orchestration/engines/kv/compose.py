"""A cluster of containers, as in the project's docker-compose.yml."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import replace
from pathlib import Path

from orchestration import shell
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import Attached, ClusterSpec, Compose
from orchestration.engines.interface.status import Node
from orchestration.engines.kv import KV
from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import NodeClient
from orchestration.errors import ClusterError, PortTakenError
from orchestration.system.files import replace_file
from orchestration.system.polling import wait_until
from orchestration.system.watchdog import Watchdog

COMPOSE_FILE = Path(__file__).resolve().parents[3] / "docker-compose.yml"
# As in docker-compose.yml: the number of followers, and the leader's port on the host. The
# followers use the subsequent ports.
FOLLOWERS = KV.fixed_followers["compose"]
FIRST_PORT = 8000
NODE_URLS = tuple(f"http://127.0.0.1:{FIRST_PORT + index}" for index in range(FOLLOWERS + 1))
NODE_IDS = ("leader", *(f"follower{index}" for index in range(1, FOLLOWERS + 1)))

ANSWER_TIMEOUT_S = 20.0
BUILD_TIMEOUT_S = 900.0
READY_TIMEOUT_S = 60.0
DOWN_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 5
DOWN = ("down", "-v", "--remove-orphans")
TAIL_LINES = 15
DELAY_VARIABLES = ("MIN_DELAY_MS", "MAX_DELAY_MS", "DELAY_MODEL")
PORT_TAKEN_WORDS = ("port is already allocated", "address already in use")


class ComposeCluster(AttachedKvCluster):
    """Builds the image, starts the containers, and removes everything in their project.

    Delays that the spec does not set come from docker-compose.yml. With ``outlives``, the
    containers keep running if this process is killed.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        context: ClusterContext,
        control: NodeClient,
        *,
        outlives: bool = False,
    ) -> None:
        assert isinstance(spec.location, Compose)  # noqa: S101 - see `create_cluster`
        # In their own network, the nodes have other URLs.
        published = Attached(NODE_URLS[0], NODE_URLS[1:])
        super().__init__(replace(spec, location=published), context, control)
        self._project = spec.location.project
        self._file = ("-p", self._project, "-f", str(COMPOSE_FILE))
        self._environment = _environment(spec)
        self._command: list[str] | None = None
        self._outlives = outlives
        self._watchdog: Watchdog | None = None

    @property
    def nodes(self) -> Sequence[Node]:
        return tuple(Node(name, url, None) for name, url in zip(NODE_IDS, NODE_URLS, strict=True))

    def start(self) -> None:
        """Build the image and start the containers; return once the leader is ready.

        Raises:
            ClusterError: There is no Docker engine, or it failed; the message has its last lines.
        """
        if not COMPOSE_FILE.is_file():
            raise ClusterError(
                f"{COMPOSE_FILE} does not exist. Run --in compose from a clone of the project."
            )
        command = find_compose()
        self._refuse_users_containers(command)
        self._command = command
        if not self._outlives:
            self._watchdog = Watchdog()
            self._watchdog.run_afterward([*command, *self._file, *DOWN])
        self._start_containers()
        self._wait_until_ready()
        self.find()
        if self.spec.custom_links:
            self._apply_links()

    def stop(self) -> None:
        """Remove containers, network and volumes of the project; keep the logs.

        Raises:
            ClusterError: Docker did not remove them; the message has the command that does.
        """
        if self._command is None:
            return
        if self.context.log_dir is not None:
            with suppress(OSError):  # even if the disk is full, remove the containers
                logs = self._run("logs", "--no-color", timeout_s=DOWN_TIMEOUT_S).stdout
                replace_file(self.context.log_dir / "compose.log", logs.encode())
        process = self._run(*DOWN, "-t", str(STOP_TIMEOUT_S), timeout_s=DOWN_TIMEOUT_S)
        if self._watchdog is not None:
            self._watchdog.cancel()
            self._watchdog = None
        if process.returncode:
            command = shell.join([*self._command, *self._file, *DOWN])
            raise ClusterError(
                f"The containers of {self._project} could not be removed and may still be "
                f"running. Remove them with {command}. The last lines from "
                f"Docker:\n{_tail(process.stdout + process.stderr)}"
            )
        self._command = None

    def remove(self) -> None:
        """Remove containers left by an earlier process with the same project name."""
        self._command = find_compose()
        self.stop()

    def _refuse_users_containers(self, command: Sequence[str]) -> None:
        """In a clone named quorumeter, ``docker compose up`` uses our default project name too."""
        if self._project != Compose().project:
            return
        running = _run([*command, *self._file, "ps", "-q"], ANSWER_TIMEOUT_S, self._environment)
        if running.stdout.strip():
            raise ClusterError(
                f"Cannot start the containers, because the Compose project {self._project} is "
                f"already running. Use that cluster with --attach {NODE_URLS[0]}, or stop it with "
                f"`docker compose -p {self._project} down`."
            )

    def _wait_until_ready(self) -> None:
        try:
            wait_until(self._is_ready, "the containers are not ready", READY_TIMEOUT_S)
        except ClusterError as problem:
            logs = self._run("logs", "--no-color", timeout_s=DOWN_TIMEOUT_S).stdout
            raise ClusterError(
                f"{problem} The last lines from the containers:\n{_tail(logs)}"
            ) from problem

    def _is_ready(self) -> bool:
        """Return True, or raise a `ClusterError` with the reason why a node is not ready."""
        for url, node_id in zip(NODE_URLS, NODE_IDS, strict=True):
            actual = self._control.health(url).node_id
            if actual != node_id:
                raise ClusterError(f"The node at {url} is {actual}, but {node_id} was expected.")
            self._control.check_ready(url)
        return True

    def _start_containers(self) -> None:
        process = self._run("up", "--build", "-d", timeout_s=BUILD_TIMEOUT_S)
        output = process.stdout + process.stderr
        if process.returncode and any(words in output for words in PORT_TAKEN_WORDS):
            raise PortTakenError(
                f"Docker cannot publish the nodes at {NODE_URLS[0]} to {NODE_URLS[-1]}, because "
                "another program or cluster is using one of these ports. Stop it, and try again. "
                f"The last line from Docker:\n{_tail(output, 1)}"
            )
        if process.returncode:
            raise ClusterError(
                f"{' '.join(self._command or [])} up exited with code "
                f"{process.returncode}. The last lines of its output:\n{_tail(output)}"
            )

    def _run(self, *arguments: str, timeout_s: float) -> subprocess.CompletedProcess[str]:
        return _run([*(self._command or []), *self._file, *arguments], timeout_s, self._environment)


def find_compose() -> list[str]:
    """The command of Docker Compose: the plugin, or else the older program docker-compose.

    Raises:
        ClusterError: Docker or Compose is missing, or the Docker engine is not responding.
    """
    if shutil.which("docker") is None:
        raise ClusterError(
            "The docker command was not found. Install Docker, or use --engine local."
        )
    if _run(["docker", "version"], ANSWER_TIMEOUT_S).returncode:
        raise ClusterError(
            "The Docker engine is not responding (docker version failed). Start it, or use "
            "--engine local."
        )
    for command in (["docker", "compose"], ["docker-compose"]):
        if (
            shutil.which(command[0])
            and not _run([*command, "version"], ANSWER_TIMEOUT_S).returncode
        ):
            return command
    raise ClusterError(
        "Docker Compose was not found (neither docker compose nor docker-compose works). Install "
        "it, or use --engine local."
    )


def _environment(spec: ClusterSpec) -> dict[str, str]:
    """Compose's environment, with the spec's delays, and without the user's variables for k."""
    others = {*DELAY_VARIABLES, "WRITE_QUORUM"}
    inherited = {name: value for name, value in os.environ.items() if name not in others}
    requested = (*(spec.delay_ms or (None, None)), spec.delay_model)
    delays = zip(DELAY_VARIABLES, requested, strict=True)
    return inherited | {name: str(value) for name, value in delays if value is not None}


def _run(
    command: Sequence[str], timeout_s: float, environment: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    # In a new session, so that Ctrl-C in the terminal does not reach Docker during the clean-up.
    try:
        return subprocess.run(  # noqa: S603 - docker, by name, with the project's own arguments
            list(command),
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            check=False,
            start_new_session=sys.platform != "win32",
        )
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(
            list(command), 124, "", f"The command did not finish within {timeout_s:g} s."
        )


def _tail(text: str, lines: int = TAIL_LINES) -> str:
    return "\n".join(text.strip().splitlines()[-lines:])
