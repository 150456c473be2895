"""Runs pgbench as the load generator: checks its scripts, creates its tables, and runs trials."""

import argparse
import glob
import math
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from copy import replace
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple, NoReturn, override

import psutil

from orchestration import shell
from orchestration.config.custom_workload import CustomWorkload, split_weight
from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.decoding import NotTextError, decode_text
from orchestration.engines.base.programs import find_program, version_of
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.errors import ClusterError, UsageError
from orchestration.input_files import PGBENCH_SCRIPT, read_bytes, why_unreadable
from orchestration.load.contract.passwords import mask_secrets
from orchestration.load.contract.results import (
    TimelineRow,
    TimelineWriter,
    TrialResult,
    timeline_path,
)
from orchestration.system import processes
from orchestration.system.cores import Cores
from orchestration.system.counters import Counters
from orchestration.system.processes import Child
from orchestration.text import count, series
from orchestration.workload.locust import POLL_INTERVAL_S, LoadgenError, OnPoll, TrialRunner
from orchestration.workload.pgbench_log import NS_PER_US, US_PER_S, LogPlan, LogRecorder, parse_line

BUILT_IN_SCRIPTS: Final = ("tpcb-like", "simple-update", "select-only")
MAX_SCRIPTS: Final = 32
# Each unit takes about 15 MB on every node, and the standbys must keep up without a slot.
MAX_LOCAL_SCALE: Final = 100
# Since this version pgbench survives deadlocks and serialization failures, and logs them.
COUNTS_FAILURES_SINCE: Final = 15
# An open loop has a client for each transaction that is due within this time, within these limits.
COVERED_S: Final = 0.25
MIN_CLIENTS: Final = 4
MAX_CLIENTS: Final = 64
# pgbench's time limit includes its start and its logins.
START_S: Final = 0.25
LOGIN_FACTOR: Final = 1.5
# How long the last transactions of a trial, or the single one of a check, may take.
FINISH_TIMEOUT_S: Final = 30.0
INITIALIZE_TIMEOUT_S: Final = 900.0
# About 25 million transactions.
MAX_LOG_BYTES: Final = 2**30
READ_BYTES: Final = 2**20
LOG_PREFIX: Final = "pgbench_log"
# A script that had to be converted to UTF-8, by its position among the arguments.
COPY_NAME: Final = "script-{}.sql"
OUTPUT_FILE_NAME: Final = "pgbench.log"
# The exit code for errors before the first transaction; an aborted client gives 2.
STARTUP_FAILED: Final = 1

_NOT_REPEATABLE: Final = (
    "\nThe script succeeded once, but failed when pgbench was started again. Every trial restarts "
    "it on the same tables, so keys that it counts in a variable repeat. Use random keys or a "
    "sequence."
)
_ERROR = re.compile(r"^pgbench: (?:error|fatal): +", re.MULTILINE)
# Only in the first line of an error, because the later ones quote the statement.
_STANDARD_TABLE = re.compile(r"\A.*\bpgbench_(?:accounts|branches|tellers|history)\b")
_ABORTED_COMMAND = re.compile(
    r"script (?P<script>\d+) aborted in command (?P<command>\d+)"
    r"|aborted in command (?P<meta_command>\d+) \S+ of script (?P<meta_script>\d+)"
)
# A line of the per-command report: a latency, counts that depend on the version, and the command.
_REPORTED_COMMAND = re.compile(r"^ +\d+\.\d{3} +(?:\d+ +)*(\S.*?)\s*$", re.MULTILINE)
# What can precede a command: a meta-command with its continuation lines, a semicolon or nothing,
# and then spaces and comments. The lookahead lets matches overlap.
_BEFORE_COMMAND = re.compile(r"(?=((?:\\(?:.*\\\r?\n)*.*|;|\A)(?:\s|--.*)*))")


class Script(NamedTuple):
    """A value of ``--pgbench``: a built-in name or an absolute path, and its weight."""

    source: str
    weight: int

    @property
    def is_built_in(self) -> bool:
        return not Path(self.source).is_absolute()

    def prepare_option(self, copy: Path) -> str:
        source = self.source if self.is_built_in else _as_utf8_file(Path(self.source), copy)
        # The weight is always added, or pgbench would take an @ in the path for its beginning.
        return f"--{'builtin' if self.is_built_in else 'file'}={source}@{self.weight}"


def _as_utf8_file(script: Path, copy: Path) -> Path:
    """Return the script, or a copy if it has a byte order mark, which pgbench does not accept."""
    data = _read_script(script).encode()
    if data == script.read_bytes():
        return script  # so that pgbench's log names it
    copy.write_bytes(data)
    return copy


def _read_script(path: Path) -> str:
    try:
        return decode_text(read_bytes(path, PGBENCH_SCRIPT))
    except OSError as problem:
        raise UsageError(why_unreadable(path, problem)) from problem
    except NotTextError as problem:
        raise UsageError(f"Cannot read {path}: {problem}.") from problem


class Options(NamedTuple):
    """The value of ``--pgbench-options``.

    Attributes:
        for_scripts: those that decide how a script is executed.
        for_trials: those that only apply under load.
        clients: the value of ``--client``.
    """

    for_scripts: tuple[str, ...]
    for_trials: tuple[str, ...]
    clients: int | None


class _OptionParser(argparse.ArgumentParser):
    @override
    def error(self, message: str) -> NoReturn:
        del message  # it may quote a secret
        raise UsageError(
            "--pgbench-options has an unsupported option or an invalid value. It supports "
            "--protocol (-M), --define (-D), --max-tries, --latency-limit (-L), and --client (-c) "
            "together with --rate. Quorumeter sets pgbench's other options itself."
        )


def parse_options(arguments: Sequence[str]) -> Options:
    """Accept only known options, because others change the log's format or even drop tables."""
    parser = _OptionParser(add_help=False, allow_abbrev=False)
    parser.add_argument("-M", "--protocol", choices=("simple", "extended", "prepared"))
    parser.add_argument("-D", "--define", action="append", default=[])
    parser.add_argument("-L", "--latency-limit", type=float)
    parser.add_argument("--max-tries", type=int)
    parser.add_argument("-c", "--client", type=int)
    options = parser.parse_args(arguments)
    for_scripts = [f"--define={definition}" for definition in options.define]
    if options.protocol:
        for_scripts.append(f"--protocol={options.protocol}")
    for_trials = {"--latency-limit": options.latency_limit, "--max-tries": options.max_tries}
    return Options(
        tuple(for_scripts),
        tuple(f"{name}={value}" for name, value in for_trials.items() if value is not None),
        options.client,
    )


@dataclass(frozen=True, slots=True)
class Pgbench:
    """The program, with the scripts and options of a scenario."""

    program: Path
    major_version: int
    scripts: tuple[Script, ...]
    options: Options
    scale: int | None
    secret: str

    @property
    def names(self) -> list[str]:
        """The request name of each script: its file's name, or its path if that is ambiguous."""
        sources = [script.source for script in self.scripts]
        names = [Path(source).name for source in set(sources)]
        return [
            Path(source).name if names.count(Path(source).name) == 1 else source
            for source in sources
        ]

    def load_options(self, scripts: Sequence[Script]) -> list[str | Script]:
        # Without --no-vacuum, pgbench would truncate the table pgbench_history.
        options: list[str | Script] = ["--no-vacuum", *scripts]
        if self.scale is not None:
            options.append(f"--scale={self.scale}")
        return [*options, *self.options.for_scripts]

    @contextmanager
    def running(
        self, arguments: Sequence[str | Script], output: Path, cores: Sequence[int] = ()
    ) -> Iterator[Child]:
        """Start pgbench in the user's directory, and stop it at the end of the block."""
        defaults = {"PGAPPNAME": "quorumeter", "PGCONNECT_TIMEOUT": "5"}
        password: Mapping[str, str] = {"PGPASSWORD": self.secret} if self.secret else {}
        environment = {**defaults, **os.environ, **password, "PG_COLOR": "never"}
        command = [str(self.program)]
        for index, word in enumerate(arguments):
            if isinstance(word, str):
                command.append(word)
            else:
                command.append(word.prepare_option(output.with_name(COPY_NAME.format(index))))
        process = processes.spawn(command, environment, output, cores, folder=Path.cwd())
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def run(self, *arguments: str | Script, timeout_s: float = FINISH_TIMEOUT_S) -> tuple[int, str]:
        """Return pgbench's exit code and output; raise `ClusterError` if it takes too long."""
        with tempfile.TemporaryDirectory(prefix="quorumeter-pgbench-") as folder:
            output = Path(folder, OUTPUT_FILE_NAME)
            with self.running(arguments, output) as process:
                try:
                    exit_code, text = process.wait(timeout_s), _read_output(output)
                except subprocess.TimeoutExpired:
                    raise ClusterError(_too_slow(timeout_s) + ".") from None
        for index, word in enumerate(arguments):
            if isinstance(word, Script):
                text = text.replace(str(output.with_name(COPY_NAME.format(index))), word.source)
        return exit_code, text


def _pgbench_of(scenario: Scenario, secret: str = "") -> Pgbench:
    custom = _workload_of(scenario)
    program, major_version = find_pgbench(scenario.engine)
    scripts = tuple(
        Script(source, int(weight.removeprefix("@") or 1))
        for source, weight in map(split_weight, custom.scripts)
    )
    options = parse_options(custom.arguments)
    return Pgbench(program, major_version, scripts, options, custom.scale, secret)


def _workload_of(scenario: Scenario) -> CustomWorkload:
    if scenario.custom is None:
        raise ValueError("the scenario has no pgbench script")
    return scenario.custom


def find_pgbench(engine: Engine) -> tuple[Path, int]:
    """Return the path and the major version of pgbench, which may also be beside the server."""
    wanted = engine.pgbench
    if wanted is None:
        raise UsageError(
            f"--pgbench cannot be used with {engine.display_name}, because pgbench is a client of "
            "PostgreSQL. Use --engine postgres, or --attach with a postgresql:// URL."
        )
    beside = []
    for server in (engine.program, *engine.companions):
        with suppress(ClusterError):
            folder = glob.escape(str(find_program(server).resolve().parent))
            beside += [str(Path(folder, wanted.name + suffix)) for suffix in ("", ".exe")]
    program = find_program(replace(wanted, places=(*beside, *wanted.places)))
    version = version_of(program)  # empty for a beta version, which has no minor number
    major_version = int(version.partition(".")[0] or COUNTS_FAILURES_SINCE)
    if major_version < int(wanted.oldest):
        raise ClusterError(
            f"{program} is version {version}, but {wanted.oldest} or later is required. Upgrade it."
        )
    return program, major_version


# --------------------------------------------------------------------------------------------------
# Before the first trial


def check(scenario: Scenario) -> None:
    """Raise an error for everything that is wrong and can be found without a server."""
    pgbench = _pgbench_of(scenario)
    _check_load(scenario, pgbench)
    for script in pgbench.scripts:
        if script.source not in BUILT_IN_SCRIPTS and not Path(script.source).exists():
            raise UsageError(
                f"--pgbench {script.source} is neither a file nor a built-in script. Pass the path "
                f"of a script, or {series(BUILT_IN_SCRIPTS, 'or')}."
            )
    # pgbench parses its scripts and options in order, and exits when it reaches --show-script.
    exit_code, output = pgbench.run(
        *pgbench.load_options(pgbench.scripts),
        *pgbench.options.for_trials,
        f"--show-script={BUILT_IN_SCRIPTS[0]}",
    )
    if exit_code:
        raise UsageError(f"pgbench rejected a script or an option: {_error_of(output)}")


def _check_load(scenario: Scenario, pgbench: Pgbench) -> None:
    if len(pgbench.scripts) > MAX_SCRIPTS:
        raise UsageError(f"--pgbench can be passed at most {MAX_SCRIPTS} times. Use fewer scripts.")
    if not any(script.weight for script in pgbench.scripts):
        raise UsageError("Every --pgbench script has the weight 0. Give one a positive weight.")
    if scenario.total_requests is not None:
        raise UsageError(
            "--pgbench cannot end a trial after a number of requests. Use --duration, and remove "
            "TOTAL_WRITES or total_requests."
        )
    if scenario.cluster.attached is None and (pgbench.scale or 0) > MAX_LOCAL_SCALE:
        raise UsageError(
            f"--scale must be at most {MAX_LOCAL_SCALE} for a local cluster. For larger tables, "
            "use --attach."
        )
    clients = pgbench.options.clients
    if clients is not None and scenario.users is not None:
        raise UsageError("--users already sets pgbench's --client. Pass only one of them.")
    if clients is not None and clients < scenario.processes:
        raise UsageError(
            f"--client in --pgbench-options must be at least {scenario.processes}, because each "
            "of pgbench's threads (--processes) needs a client."
        )


def _wants_tables(pgbench: Pgbench) -> bool:
    return bool(pgbench.scale) or any(script.is_built_in for script in pgbench.scripts)


def create_tables(scenario: Scenario, cluster: Cluster, secret: str) -> None:
    """Create pgbench's tables on a local cluster, for a built-in script or for ``--scale``."""
    pgbench = _pgbench_of(scenario, secret)
    if scenario.cluster.attached is not None or not _wants_tables(pgbench):
        return
    exit_code, output = pgbench.run(
        *("--initialize", "--quiet", f"--scale={pgbench.scale or 1}", cluster.leader_url),
        timeout_s=INITIALIZE_TIMEOUT_S,
    )
    if exit_code:
        raise ClusterError(f"pgbench could not create its tables: {_error_of(output)}")


def try_scripts(scenario: Scenario, cluster: Cluster, secret: str) -> None:
    """Run each script twice, and raise `UsageError` with its file and line if it fails."""
    pgbench = _pgbench_of(scenario, secret)
    url = cluster.leader_url
    scripts = [script for script in pgbench.scripts if script.weight]
    for is_repeat, script in product((False, True), scripts):
        exit_code, output = pgbench.run(*pgbench.load_options([script]), "--transactions=1", url)
        if exit_code:
            cluster.check()  # an unreachable server is not the script's fault
            place = _place_of_error(pgbench, [script], output, url) or script.source
            context = _context(scenario, script, exit_code, output, url)
            if is_repeat:
                context = _NOT_REPEATABLE
            raise UsageError(f"pgbench failed in {place}: {_error_of(output)}{context}")


def _context(scenario: Scenario, script: Script, exit_code: int, output: str, url: str) -> str:
    """Return a line with what pgbench cannot know about a failure, or ""."""
    if scenario.cluster.attached is None:
        is_standard = _STANDARD_TABLE.search(_error_of(output))
        if is_standard and not _wants_tables(_pgbench_of(scenario)):
            return (
                "\nPass --scale 1 or more to create pgbench's standard tables in the new cluster."
            )
        init = "after" if _workload_of(scenario).init else "without"
        return f"\nThe script ran in the database postgres of a new cluster, {init} --init."
    if script.is_built_in and exit_code == STARTUP_FAILED:
        return (
            "\nQuorumeter does not create pgbench's tables in an existing cluster. If they are "
            f"missing, create them with:\n  pgbench --initialize {shell.quote(url)}"
        )
    return ""


# --------------------------------------------------------------------------------------------------
# pgbench's messages


def _read_output(path: Path) -> str:
    with path.open("rb") as file:
        return mask_secrets(file.read(READ_BYTES).decode(errors="replace").replace("\r\n", "\n"))


def _error_of(output: str) -> str:
    """The first error, with the lines that belong to it. Later ones are mostly its consequences."""
    _, *errors = _ERROR.split(output)
    if not errors:
        return output.strip().rpartition("\n")[2] or "it printed no message"
    # The summary on stdout may follow, and begins with "pgbench (version)" or "transaction type".
    return re.split(r"^(?:pgbench\b|transaction type)", errors[0], flags=re.MULTILINE)[0].rstrip()


def _too_slow(limit_s: float) -> str:
    return (
        f"pgbench did not finish within {limit_s:,.0f} s and was stopped. A transaction may be "
        "waiting for a lock or for a standby"
    )


def _place_of_error(pgbench: Pgbench, scripts: Sequence[Script], output: str, url: str) -> str:
    """Return "FILE:LINE" of the command that aborted a client, or as much of it as is known."""
    aborted = _ABORTED_COMMAND.search(output)
    if aborted is None:
        return ""
    script = scripts[int(aborted["script"] or aborted["meta_script"])]
    command = int(aborted["command"] or aborted["meta_command"])
    if not script.is_built_in:
        with suppress(OSError, ClusterError):
            if line := _line_of(pgbench, Path(script.source), command, url):
                return f"{script.source}:{line}"
    return script.source


def _line_of(pgbench: Pgbench, script: Path, command: int, url: str) -> int | None:
    """The line on which a command begins, if that is certain. Errors only number the commands.

    The per-command report quotes their first lines, even inside a branch that is not executed.
    """
    text = _read_script(script)
    with tempfile.TemporaryDirectory(prefix="quorumeter-pgbench-") as folder:
        disabled = Path(folder, "disabled.sql")
        disabled.write_bytes(f"\\if false\n{text}\n\\endif\n".encode())
        options = pgbench.load_options([Script(str(disabled), 1)])
        _, report = pgbench.run(*options, "--transactions=1", "-r", url)
    # The report omits the backslash of \; in a compound command.
    beginnings = [quoted.partition(";")[0] for quoted in _REPORTED_COMMAND.findall(report)[1:-1]]
    starts = {match.end(1) for match in _BEFORE_COMMAND.finditer(text)}
    starts |= {match.start() for match in re.finditer(r"\\", text)}  # it also ends a statement
    # The same text may also be in a string or a comment. Searches from both ends then disagree.
    earliest = _find_last(text, beginnings[: command + 1], sorted(starts))
    latest = _find_last(text, beginnings[command:][::-1], sorted(starts, reverse=True))
    if earliest is None or earliest != latest:
        return None
    return text.count("\n", 0, earliest) + 1


def _find_last(text: str, beginnings: Sequence[str], starts: Sequence[int]) -> int | None:
    """Match each beginning at the next start that has it, and return the start of the last."""
    remaining, position = iter(starts), None
    for beginning in beginnings:
        position = next((at for at in remaining if text.startswith(beginning, at)), None)
    return position


# --------------------------------------------------------------------------------------------------
# Trials


def clients_for(rate_per_s: float, free_connections: int, threads: int) -> int:
    """How many clients an open loop gets. Half of the free connections are left to others.

    More is not better: each client needs a login, and pgbench polls all of them in each step.
    """
    wanted = min(max(math.ceil(rate_per_s * COVERED_S), MIN_CLIENTS), MAX_CLIENTS)
    # Every thread gets the same part of the rate, so it needs the same number of clients.
    return max(min(wanted, free_connections // 2) // threads, 1) * threads


def make_runner(scenario: Scenario, cores: Cores, *, secret: str = "") -> TrialRunner:
    """A function that runs a trial of the scenario. pgbench has exited when it returns."""
    pgbench = _pgbench_of(scenario, secret)

    def run(
        trial: PlannedTrial,
        leader_url: str,
        folder: Path,
        on_row: Callable[[TimelineRow], None],
        on_poll: OnPoll,
    ) -> TrialResult:
        folder.mkdir(parents=True, exist_ok=True)
        for earlier in (folder / OUTPUT_FILE_NAME, timeline_path(folder, 0)):
            earlier.unlink(missing_ok=True)
        _remove_logs(folder)
        try:
            running = _Trial(pgbench, scenario, trial, leader_url, folder.resolve())
            return running.run(cores.generator, on_row, on_poll)
        finally:
            _remove_logs(folder)

    return run


def _remove_logs(folder: Path) -> None:
    for path in (*folder.glob(f"{LOG_PREFIX}.*"), *folder.glob(COPY_NAME.format("*"))):
        path.unlink()


class _Trial:
    """One run of pgbench, whose logs are read while it runs."""

    def __init__(
        self, pgbench: Pgbench, scenario: Scenario, trial: PlannedTrial, url: str, folder: Path
    ) -> None:
        self._pgbench, self._url, self._folder = pgbench, url, folder
        self._output = folder / OUTPUT_FILE_NAME
        self._threads = scenario.processes
        self._rate_per_s = trial.rate_per_s or scenario.rate_per_s
        asked_s = time.monotonic()
        try:
            free_connections = scenario.engine.free_connections(url, pgbench.secret)
        except ClusterError as problem:
            raise LoadgenError(str(problem).removesuffix(".")) from problem
        login_s = time.monotonic() - asked_s
        self._clients = (
            scenario.users
            or pgbench.options.clients
            or clients_for(self._rate_per_s or 0.0, free_connections, self._threads)
        )
        duration_s = trial.duration_s or scenario.duration_s or 0.0
        start_s = START_S + LOGIN_FACTOR * login_s * self._clients
        self._time_s = math.ceil(start_s + scenario.warmup_s + duration_s)
        self._recorder = LogRecorder(
            LogPlan(
                names=pgbench.names,
                threads=self._threads,
                rate_per_s=self._rate_per_s,
                warmup_us=round(scenario.warmup_s * US_PER_S),
                duration_us=round(duration_s * US_PER_S),
                stop_us=time.time_ns() // NS_PER_US + self._time_s * US_PER_S,
            )
        )
        self._read_bytes = [0] * self._threads

    @property
    def _arguments(self) -> list[str | Script]:
        # No --random-seed: the tables are not reset, so a trial must not replay earlier keys.
        pgbench = self._pgbench
        options = [
            *pgbench.load_options(pgbench.scripts),
            *pgbench.options.for_trials,
            *(f"--client={self._clients}", f"--jobs={self._threads}", f"--time={self._time_s}"),
            *("--log", f"--log-prefix={self._folder / LOG_PREFIX}"),
        ]
        if self._rate_per_s is not None:
            options.append(f"--rate={self._rate_per_s}")
        if pgbench.major_version >= COUNTS_FAILURES_SINCE:
            options.append("--failures-detailed")
        return [*options, self._url]

    def run(
        self, cores: Sequence[int], on_row: Callable[[TimelineRow], None], on_poll: OnPoll
    ) -> TrialResult:
        epoch_ns = time.time_ns() - time.perf_counter_ns()
        limit_s = self._time_s + FINISH_TIMEOUT_S
        deadline_s = time.monotonic() + limit_s
        with self._pgbench.running(self._arguments, self._output, cores) as process:
            cpu_ns = Counters(lambda: [1e9 * sum(psutil.Process(process.pid).cpu_times()[:2])], 1)
            has_failed = False
            while process.poll() is None and not has_failed:
                if time.monotonic() > deadline_s:
                    raise LoadgenError(_too_slow(limit_s), self._output)
                # After a client has aborted, pgbench would continue with the others until the end.
                has_failed = bool(_ERROR.search(_read_output(self._output)))
                on_poll([process.pid])
                cpu_ns.sample()
                self._read_logs(on_row)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_INTERVAL_S)
        if process.returncode:
            raise LoadgenError(self._failure(process.returncode), self._output)
        self._read_logs(on_row)
        with closing(TimelineWriter(timeline_path(self._folder, 0))) as timeline:
            for row in self._recorder.timeline():
                timeline.append(row)
        result = self._recorder.result()
        start_ns, end_ns = (at_us * NS_PER_US - epoch_ns for at_us in self._recorder.window_us)
        (cpu_share,) = cpu_ns.speeds(start_ns, end_ns)
        cpu_share = 0.0 if math.isnan(cpu_share) else min(cpu_share / self._threads, 1.0)
        return replace(result, window_start_ns=start_ns, generator_cpu_share=cpu_share)

    def _failure(self, exit_code: int) -> str:
        output = _read_output(self._output)
        if not _ERROR.search(output):
            if exit_code < 0:
                return f"pgbench was killed by signal {-exit_code}"
            return f"pgbench exited with code {exit_code}"
        place = _place_of_error(self._pgbench, self._pgbench.scripts, output, self._url)
        message = _error_of(output).partition("\n")[0].removesuffix(".")
        clients = count(self._clients, "client")
        return f"pgbench failed {f'in {place}' if place else f'with {clients}'}: {message}"

    def _read_logs(self, on_row: Callable[[TimelineRow], None]) -> None:
        """Record the new lines of all logs, and report the seconds that are now complete."""
        logs = [*self._folder.glob(f"{LOG_PREFIX}.*")]
        if sum(path.stat().st_size for path in (*logs, self._output)) > MAX_LOG_BYTES:
            raise LoadgenError(
                f"pgbench was stopped because its logs exceeded {MAX_LOG_BYTES / 2**20:,.0f} MiB. "
                "Use a shorter --duration and more --trials"
            )
        for path in logs:
            # The first thread writes PREFIX.PID, and the others PREFIX.PID.THREAD.
            _, _, *number = path.name.split(".")
            self._read_log(path, int(number[0]) if number else 0)
        for row in self._recorder.new_rows():
            on_row(row)

    def _read_log(self, path: Path, thread: int) -> None:
        has_rate = self._rate_per_s is not None
        # Read only what is there now, because pgbench may write faster than this loop reads.
        size = path.stat().st_size
        with path.open("rb") as file:
            while self._read_bytes[thread] < size:
                file.seek(self._read_bytes[thread])
                # pgbench buffers its logs, so the last line may be incomplete.
                text, newline, _ = file.read(READ_BYTES).rpartition(b"\n")
                if not newline:
                    return
                self._read_bytes[thread] += len(text) + 1
                try:
                    lines = text.decode("ascii").splitlines()
                    self._recorder.add(
                        thread, [parse_line(line, has_rate=has_rate) for line in lines]
                    )
                except ValueError as problem:
                    raise LoadgenError(
                        f"the log of {self._pgbench.program} has an unknown format ({problem})"
                    ) from problem
