"""Starts the user's application (``--app``) on a local database, and stops it again."""

import os
import re
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO, Final, cast
from urllib.parse import quote, unquote, urlsplit

import httpx
import psutil

from orchestration.config.application import HTTP_PORTS, listening_address
from orchestration.config.target import engines_of, known_passwords
from orchestration.engines.interface.address import scheme_of
from orchestration.errors import QuorumeterError
from orchestration.load.contract.passwords import mask_secrets, secret_values
from orchestration.system import keeper, network, processes, user_command
from orchestration.system.terminal import print_note
from orchestration.system.user_command import KEPT_BYTES
from orchestration.text import exact, series
from orchestration.workload.idle_server import IdleWatch, listeners

START_TIMEOUT_S: Final = 120.0
RESPONSE_TIMEOUT_S: Final = 5.0
DRAIN_TIMEOUT_S: Final = 2.0
POLL_S: Final = 0.1
# After this time, the user learns what the run is waiting for, and the application's ports.
SLOW_START_S: Final = 15.0
# An application that has been idle for this long has finished its start. One that responds with an
# error gets longer, because it may be waiting for another service.
IDLE_ELSEWHERE_S: Final = 10.0
IDLE_WITH_ERROR_S: Final = 30.0
DIAGNOSE_EVERY_S: Final = 1.0
SHOWN_LINE_CHARACTERS: Final = 300
# A server, or a proxy in front of it, answers with these while the application starts.
NOT_READY: Final = frozenset({502, 503, 504})
_LOOPBACK_OF_ANY: Final = {"0.0.0.0": network.HOST, "::": "::1"}  # noqa: S104 - nothing is bound


class ApplicationError(QuorumeterError):
    """The user's application cannot be tested."""


class RunningApplication:
    """The processes of the user's command, and the last `KEPT_BYTES` of their output."""

    def __init__(
        self, command: str, variables: Mapping[str, str], log_path: Path, folder: Path
    ) -> None:
        self._command, self._log_path = command, log_path
        self._secrets = [*known_passwords(variables["DATABASE_PASSWORD"]), *secret_values(folder)]
        self._output = bytearray()
        self._keeper = processes.spawn(
            [sys.executable, "-P", "-m", keeper.__name__, command],
            variables,
            log_path,
            outlives=True,  # for as long as it needs to stop the application
            has_pipes=True,
            folder=folder,
        )
        self._reader = threading.Thread(target=self._read_output, daemon=True)
        self._reader.start()

    @property
    def exit_code(self) -> int | None:
        """None while the application runs. After a signal, it is 128 plus the signal's number."""
        return self._keeper.poll()

    def commands(self) -> dict[int, str]:
        """Return the command line of each running process by its pid, without secrets."""
        commands = {}
        for process in self.members():
            with suppress(psutil.Error):
                if words := process.cmdline():  # a zombie has none
                    commands[process.pid] = mask_secrets(" ".join(words).strip(), self._secrets)
        return commands

    def members(self) -> list[psutil.Process]:
        """Return the command's processes."""
        try:
            return psutil.Process(self._keeper.pid).children(recursive=True)
        except psutil.Error:
            return []

    def last_lines(self) -> str:
        """Return the end of an error message, with the application's last lines."""
        lines = self._printed().rstrip().splitlines()[-processes.TAIL_LINES :]
        if not lines:
            return "The application printed nothing."
        heading = f"The application's output is in {self._log_path}, and ends with:"
        return "\n  ".join([heading, *(line[:SHOWN_LINE_CHARACTERS] for line in lines)])

    def check_running(self) -> None:
        if self.exit_code is not None:
            raise ApplicationError(
                f"The application exited with code {self.exit_code} during the run. "
                f"{self.last_lines()}"
            )

    def wait_until_ready(self, host: str, timeout_s: float) -> None:
        started_s, has_explained = time.monotonic(), False
        deadline_s = started_s + timeout_s
        idle_watch, next_diagnosis_s = IdleWatch(), started_s + DIAGNOSE_EVERY_S
        while obstacle := _why_not_ready(host):
            if self.exit_code is not None:
                raise ApplicationError(
                    f"The application exited with code {self.exit_code} before it responded at "
                    f"{host}. Check that --app starts a server and keeps running. "
                    f"{self.last_lines()}"
                )
            if time.monotonic() > deadline_s:
                raise ApplicationError(
                    f"The application was not ready at {host} within {exact(timeout_s)} s: "
                    f"{obstacle}.{self._describe_ports()} Check that --host has the application's "
                    "scheme and port. "
                    f"{self.last_lines()}"
                )
            if time.monotonic() > next_diagnosis_s:
                next_diagnosis_s = time.monotonic() + DIAGNOSE_EVERY_S
                idle_s = idle_watch.idle_s(self.members(), self._own_lines())
                if cause := self._why_never_ready(host, idle_s):
                    raise ApplicationError(f"{cause} {self.last_lines()}")
            if time.monotonic() > started_s + SLOW_START_S and not has_explained:
                has_explained = True
                print_note(
                    f"Waiting up to {exact(timeout_s)} s for the application at {host}: "
                    f"{obstacle}.{self._describe_ports()}"
                )
            time.sleep(POLL_S)

    def _own_lines(self) -> int:
        """Count the lines of output, without those that log our own requests."""
        return sum(b"GET" not in line for line in bytes(self._output).splitlines())

    def _why_never_ready(self, host: str, idle_s: float) -> str:
        """Return the cause and its remedy if waiting cannot help; otherwise ""."""
        if not _is_listening(host):
            if idle_s >= IDLE_ELSEWHERE_S and (url := self._other_url(host)):
                return (
                    f"The application responds at {url}, but nothing listens at {host}. Use the "
                    "same address in --app and --host."
                )
            return ""
        if scheme_of(host) == "https" and status_of(host) is None:
            url = f"http://{host.partition('://')[2]}"
            # A server with TLS may answer a plain request too, but only with this status.
            if status_of(url) not in {None, httpx.codes.BAD_REQUEST}:
                return f"The application responds at {url}, without TLS. Pass that as --host."
        if idle_s >= IDLE_WITH_ERROR_S and (status := status_of(host)) in NOT_READY:
            return (
                f"The application responds to GET {host} with status {status}, and has shown no "
                f"sign of a start in progress for {exact(IDLE_WITH_ERROR_S)} s. Check its "
                "settings, and start the services that it needs."
            )
        return ""

    def _other_url(self, host: str) -> str:
        """Return where the application serves HTTP instead of at ``host``, or ""."""
        _, port = listening_address(host)
        words = re.findall(r"\d+", " ".join([self._command, *self.commands().values()]))
        if str(port) in words and port not in self.ports():
            return ""  # it was told the right port, and may yet open it
        for address, other_port in sorted(self._addresses()):
            name = _LOOPBACK_OF_ANY.get(address, address)
            url = f"http://[{name}]:{other_port}" if ":" in name else f"http://{name}:{other_port}"
            if status_of(url) is not None:
                return url
        return ""

    def _addresses(self) -> set[tuple[str, int]]:
        return set().union(*listeners(self.members()).values())

    def ports(self) -> set[int]:
        """Return the TCP ports on which the application's processes listen."""
        return {port for _, port in self._addresses()}

    def _describe_ports(self) -> str:
        if not (ports := self.ports()):
            return ""
        return f" It listens on port {series([*map(str, sorted(ports))])}."

    def stop(self) -> None:
        """Stop all of the application's processes, and append its output to the log."""
        lifeline = cast("IO[bytes]", self._keeper.stdin)
        if lifeline.closed:
            return
        lifeline.close()
        self._keeper.wait()
        with self._log_path.open("ab") as log:
            log.write(self._printed().encode())

    def _read_output(self) -> None:
        with cast("IO[bytes]", self._keeper.stdout) as pipe:
            while chunk := pipe.read(processes.TAIL_BYTES):
                self._output += chunk
                del self._output[:-KEPT_BYTES]

    def _printed(self) -> str:
        if self.exit_code is not None:
            self._reader.join(DRAIN_TIMEOUT_S)
        output = bytes(self._output)
        if len(output) >= KEPT_BYTES:  # the first line may have been cut inside a secret
            output = output.partition(b"\n")[2]
        forms = (form for secret in self._secrets for form in user_command.encoded(secret))
        secrets = [form.decode(errors="replace") for form in forms]
        return mask_secrets(output.decode(errors="replace"), secrets)


@contextmanager
def running_application(
    command: str,
    *,
    host: str,
    database_url: str,
    password: str,
    log_path: Path,
    held: Callable[[], AbstractContextManager[None]] = nullcontext,
    folder: Path | None = None,
    timeout_s: float = START_TIMEOUT_S,
) -> Iterator[RunningApplication]:
    """Run a shell command for the length of the block, which begins once ``host`` responds.

    Args:
        database_url: has a user, a host, a port and a database, but no password.
        log_path: receives the output at the end, without secrets.
        held: defers a stop signal.
        folder: the command's working directory; None is the current one.

    Raises:
        ApplicationError: The address is in use, or the application exited or was not ready in time.
    """
    check_host_is_free(host)
    variables = _environment(database_url, password)
    log_path.parent.mkdir(parents=True, exist_ok=True)

    def stop() -> None:
        with held():
            application.stop()

    with ExitStack() as stack:
        with held():
            application = RunningApplication(command, variables, log_path, folder or Path.cwd())
            stack.callback(stop)
        application.wait_until_ready(host, timeout_s)
        yield application


def check_host_is_free(host: str) -> None:
    """Refuse an address at which a program listens, and keep our own servers away from it."""
    network.reserve(listening_address(host)[1])
    if _is_listening(host):
        raise ApplicationError(
            f"Another program already answers at {host}, and may be using a real database. Stop "
            "it, or choose a free port in both --app and --host."
        )


def _is_listening(host: str) -> bool:
    try:
        socket.create_connection(listening_address(host), RESPONSE_TIMEOUT_S).close()
    except OSError:
        return False
    return True


def _why_not_ready(host: str) -> str | None:
    if not _is_listening(host):
        return "nothing listens there"
    if scheme_of(host) not in HTTP_PORTS:
        return None
    # Servers such as Gunicorn listen before they have loaded the application.
    if (status := status_of(host)) is None:
        return "it accepts connections, but sends no HTTP response"
    return f"it responds with status {status}" if status in NOT_READY else None


def status_of(url: str) -> int | None:
    """Send a GET request, and return the status of its response; None without one."""
    try:
        with httpx.stream(
            "GET",
            url,
            timeout=RESPONSE_TIMEOUT_S,
            trust_env=False,
            verify=False,  # noqa: S501 - a local server signs its own certificate
        ) as response:
            return response.status_code
    except httpx.HTTPError, httpx.InvalidURL:
        return None


def _environment(database_url: str, password: str) -> dict[str, str]:
    parts = urlsplit(database_url)
    variables = {
        "PYTHONUNBUFFERED": "1",  # or the last lines would be missing from an error
        **os.environ,
        "DATABASE_URL": database_url.replace("@", f":{quote(password, safe='')}@", 1),
        "DATABASE_HOST": str(parts.hostname),
        "DATABASE_PORT": str(parts.port),
        "DATABASE_USER": unquote(parts.username or ""),
        "DATABASE_PASSWORD": password,
        "DATABASE_NAME": unquote(parts.path.removeprefix("/")),
    }
    # Without these, a migration with the engine's own client could reach the user's real database.
    for engine in engines_of(database_url):
        variables |= {name: variables[source] for name, source in engine.app_variables.items()}
    return variables
