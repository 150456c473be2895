"""Every job of the project, each with its own set-up: ``nox -l`` lists them.

Sessions run on nox's own interpreter. Each lock in ``requirements/`` has one environment for all of
its sessions, which is built again when the lock changes.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import nox

if TYPE_CHECKING:
    from types import FrameType

ROOT = Path(__file__).parent
# After Ctrl-C nox waits 1 s for the session's process, sends SIGTERM, waits 60 s, and kills it. So
# a sweep has time to end its nodes, and to write a report on the trials so far.
INTERRUPT_TIMEOUT_S = 1.0
TERMINATE_TIMEOUT_S = 60.0

# Tests of real processes wait and compute in turns, so three at a time keep two cores busy. With
# more, nodes would wait for a core longer than some tests allow.
IN_PARALLEL = ("--numprocesses=3", "--dist=worksteal")
NO_TESTS_COLLECTED = 5  # an exit code of pytest

# Modules that decide without I/O: tests have to cover every branch.
PURE_MODULES = (
    "kv_app/core/*.py",
    "kv_app/errors.py",
    "kv_app/replica/idempotency.py",
    "kv_app/replica/read_after.py",
    "kv_app/replica/snapshot.py",
    "kv_app/replica/state.py",
    "kv_app/replication/delay_queue.py",
    "kv_app/replication/progress.py",
    "kv_app/roles/commit_waits.py",
    "kv_app/server/request_limits.py",
    "kv_app/settings.py",
    "orchestration/analysis/*.py",
    "orchestration/experiments/estimate/results.py",
    "orchestration/findings/threshold_results.py",
    "orchestration/histories/edn.py",
    "orchestration/histories/jepsen.py",
    "orchestration/histories/judgment.py",
    "orchestration/histories/operation.py",
    "orchestration/histories/order.py",
    "orchestration/histories/register.py",
    "orchestration/histories/sessions.py",
    "orchestration/load/contract/plan.py",
    "orchestration/load/contract/renamed.py",
    "orchestration/load/contract/workload.py",
    "orchestration/load/drivers/kv.py",
    "orchestration/load/drivers/valkey.py",
    "orchestration/load/waiting.py",
    "orchestration/report/hgrm.py",
    "orchestration/spec/goal.py",
    "orchestration/spec/limits.py",
    "orchestration/spec/scenario.py",
    "orchestration/spec/thresholds.py",
    "orchestration/trials/audit.py",
)

# Database servers from conda-forge (Linux, macOS), since many systems lack them. Those that need
# other versions of the same libraries have separate environments.
SERVERS = {
    "servers": ("valkey-server=9", "postgresql=18"),
    "mysql": ("mysql-server=9", "mysql-client=9"),
    "mongodb": ("mongodb=8",),
}
CONDAS = ("micromamba", "mamba", "conda")

nox.needs_version = ">=2025.2.9"
nox.options.sessions = ["lint", "types", "tests"]
# Sessions get their environment from `install`, below.
nox.options.default_venv_backend = "none"
nox.options.error_on_missing_interpreters = True


def _stop_like_ctrl_c(_signal: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt


# On SIGTERM, nox would end and leave the session's process running; on an interrupt it ends that
# process first. The exit code is then that of an interrupt.
signal.signal(signal.SIGTERM, _stop_like_ctrl_c)


def install(session: nox.Session, extra: str) -> None:
    """Gives the session the environment of a lock, which is built if it is missing or outdated.

    nox itself would build one for each session, of 400 MB each.
    """
    folder = environment(extra)
    lock = ROOT / "requirements" / f"{extra}.txt"
    made_of = lock.read_bytes() + (ROOT / "pyproject.toml").read_bytes() + sys.version.encode()
    wanted = hashlib.sha256(made_of).hexdigest()
    stamp = folder / "installed.sha256"
    session.env.update(
        {
            "VIRTUAL_ENV": str(folder),
            "PATH": f"{programs_of(folder)}{os.pathsep}{os.environ.get('PATH', os.defpath)}",
            # Containers often set it. Then each process of a sweep would compile all its imports.
            "PYTHONDONTWRITEBYTECODE": "",
        }
    )
    if stamp.is_file() and stamp.read_text() == wanted:
        return
    session.log(f"Builds {folder.relative_to(ROOT)} from {lock.name}, once: a minute or two.")
    stamp.unlink(missing_ok=True)
    # If uv is installed, it builds an environment in seconds instead of half a minute.
    if uv := shutil.which("uv"):
        session.run(uv, "venv", "--clear", f"--python={sys.executable}", str(folder), external=True)
        # Explicit, since uv's variables may name another interpreter.
        pip = [uv, "pip", "install", f"--python={program(folder, 'python')}"]
        pip.append("--compile-bytecode")  # as pip does; otherwise parallel processes all compile
    else:
        session.run(sys.executable, "-m", "venv", "--clear", str(folder), external=True)
        pip = [program(folder, "python"), "-m", "pip", "install", "--disable-pip-version-check"]
    session.run(*pip, "--quiet", "--require-hashes", "-r", str(lock), external=True)
    # pip cannot check the hash of a folder, so the project itself is installed separately.
    session.run(*pip, "--quiet", "--no-deps", "--editable", str(ROOT), external=True)
    stamp.write_text(wanted)


def install_servers(session: nox.Session) -> None:
    """Gives the session database servers from conda-forge, if a conda is installed.

    Servers of the system come first on the PATH.
    """
    conda = next(filter(None, map(shutil.which, CONDAS)), None)
    if conda is None or sys.platform == "win32":
        return
    source = ("--override-channels", "--channel", "conda-forge")
    for name, packages in SERVERS.items():
        folder, wanted = environment(name), " ".join(packages)
        stamp = folder / "installed.txt"
        if not stamp.is_file() or stamp.read_text() != wanted:
            shutil.rmtree(folder, ignore_errors=True)
            command = (conda, "create", "--yes", "--quiet", "--prefix", str(folder), *source)
            session.run(*command, *packages, external=True, silent=True)
            stamp.write_text(wanted)
        session.env["PATH"] = f"{session.env['PATH']}{os.pathsep}{programs_of(folder)}"


def environment(extra: str) -> Path:
    """The folder of a lock's environment."""
    return ROOT / ".nox" / extra


def programs_of(folder: Path) -> Path:
    """The folder of an environment's programs."""
    return folder / ("Scripts" if sys.platform == "win32" else "bin")


def program(folder: Path, name: str) -> str:
    """The full path of a program in an environment."""
    return shutil.which(name, path=str(programs_of(folder))) or name


def program_of(session: nox.Session, name: str) -> str:
    """The full path of a program in the session's environment."""
    return program(Path(session.env["VIRTUAL_ENV"] or ""), name)


def run(session: nox.Session, *command: str, success_codes: tuple[int, ...] = (0,)) -> None:
    """Runs a command of the session's environment, with time to clean up after Ctrl-C."""
    name, *arguments = command
    session.run(
        program_of(session, name),
        *arguments,
        external=True,
        success_codes=success_codes,
        interrupt_timeout=INTERRUPT_TIMEOUT_S,
        terminate_timeout=TERMINATE_TIMEOUT_S,
    )


@nox.session
def sweep(session: nox.Session) -> None:
    """Measure every write quorum on a local cluster and write reports/."""
    install(session, "bench")
    run(session, "quorumeter", "sweep", *session.posargs)


@nox.session
def saturate(session: nox.Session) -> None:
    """Find the highest rate that each write quorum sustains and write reports/."""
    install(session, "bench")
    run(session, "quorumeter", "saturate", *session.posargs)


@nox.session
def engines(session: nox.Session) -> None:
    """Measure what each k costs on every engine that can start here, on one page (9 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "quorumeter", "compare-engines", *session.posargs)


@nox.session
def gallery(session: nox.Session) -> None:
    """Show known failures of eight stores, each on a small cluster (4 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "quorumeter", "reproduce", *(session.posargs or ("--all", "--quiet")))


@nox.session
def chaos(session: nox.Session) -> None:
    """Lose leaders under load and count the acknowledged writes that are gone."""
    install(session, "bench")
    run(session, "quorumeter", "chaos", *session.posargs)


@nox.session
def web(session: nox.Session) -> None:
    """Show a local cluster under load in Locust's web UI."""
    install(session, "bench")
    run(session, "quorumeter", "web", *session.posargs)


@nox.session
def tests(session: nox.Session) -> None:
    """Run the default test suite, which needs only Python; or the tests given as arguments."""
    install(session, "tests")
    if not session.posargs:
        run(session, "pytest", "--suite=default", *IN_PARALLEL)
        return
    probe = collect(session, *session.posargs, "--suite=servers")
    if "ModuleNotFoundError" in probe.stdout:  # such as Playwright, for tests/browser
        install(session, "dev")
        probe = collect(session, *session.posargs, "--suite=servers")
    if probe.returncode == 0 and not {"-h", "--help", "--version"} & set(session.posargs):
        install(session, "dev")  # it has Patroni
        install_servers(session)
    run(session, "pytest", *session.posargs)


def collect(session: nox.Session, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Asks pytest which tests its arguments select; the exit code is 0 if there are any."""
    return subprocess.run(  # noqa: S603 - the session's own pytest
        [program_of(session, "pytest"), "--collect-only", "--quiet", *arguments],
        env=os.environ | {name: value or "" for name, value in session.env.items()},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )


@nox.session
def tests_full(session: nox.Session) -> None:
    """Run all tests, including those on database servers; fail if a server is missing."""
    install(session, "dev")
    install_servers(session)
    run(session, "python", "-m", "tests.check_servers")
    # Arguments may select tests of only one of the two groups, but not of neither.
    if session.posargs and collect(session, *session.posargs).returncode == NO_TESTS_COLLECTED:
        session.error("The arguments select no test.")
    for group in ((*IN_PARALLEL, "-m", "not alone"), ("-m", "alone")):
        arguments = ("--hypothesis-profile=thorough", *group, *session.posargs)
        run(session, "pytest", *arguments, success_codes=(0, NO_TESTS_COLLECTED))


@nox.session
def bench(session: nox.Session) -> None:
    """Measure the speed of store, disk and load generator, or compare it --against a revision."""
    install(session, "dev")
    run(session, "python", "-m", "tests.bench", *session.posargs)


@nox.session
def example(session: nox.Session) -> None:
    """Measure reports/example anew and write its figures into the README (30 minutes; --draw)."""
    install(session, "dev")
    run(session, "python", "-m", "tests.docs.example", *session.posargs)


@nox.session
def truth(session: nox.Session) -> None:
    """Check the tool on a store whose response times are known (40 minutes; --short)."""
    install(session, "dev")
    run(session, "python", "-m", "tests.truth", *session.posargs)


CAMPAIGNS = {
    "simulate": "Run whole clusters on a simulated clock, network and disk (20,000 runs; --short).",
    "kills": "Kill nodes at random under load and account for every write (20 minutes; --short).",
    "power": "Cut the power of nodes and start them on what was synced (25 minutes; --short).",
    "failovers": "Take leaders away under load, in four ways (an hour; --short).",
    "catchup": "Wipe a follower's disk under load and watch the leader (15 minutes; --short).",
    "soak": "Write for long and watch memory, disk and errors (60 minutes; --short).",
    "fuzz": "Send nonsense over HTTP and the replication channel (15 minutes; --short).",
    "verdicts": "Break the store and see `quorumeter chaos` notice (15 minutes; --short).",
    "mutants": "Break the store in a scratch copy and see the tests go red (--short).",
    "random_mutants": "Break random lines and see which the tests notice (40 minutes; --short).",
    "forecasts": "Hold `quorumeter predict` against runs (90 minutes; --short).",
    "comparisons": "Compare real runs whose truth is known: equal or not (45 minutes; --short).",
}


def add_campaign(name: str, summary: str) -> None:
    """Adds a session that runs ``tests/campaigns/NAME.py``; arguments are that program's."""

    def campaign(session: nox.Session) -> None:
        install(session, "dev")
        run(session, "python", "-m", f"tests.campaigns.{name}", *session.posargs)

    campaign.__doc__ = summary
    nox.session(campaign, name=name)


for each, what in CAMPAIGNS.items():
    add_campaign(each, what)


@nox.session
def browser(session: nox.Session) -> None:
    """Use our pages in a real browser, and open hostile ones (needs chromium)."""
    install(session, "dev")
    run(session, "pytest", "--numprocesses=2", "--dist=loadfile", "tests/browser", *session.posargs)


@nox.session
def compose(session: nox.Session) -> None:
    """Test the container image and the compose file (needs a Docker engine)."""
    install(session, "dev")
    run(session, "pytest", "tests/compose", *session.posargs)


@nox.session(venv_backend="virtualenv")
def wine(session: nox.Session) -> None:
    """Run the main job and tests with Python for Windows (4 minutes; needs root on Debian)."""
    session.install("uv")  # to resolve a lock for Windows on Linux
    session.run("bash", ".ci/windows-python.sh", str(environment("windows")), external=True)
    install(session, "dev")
    run(session, "pytest", "tests/wine", *session.posargs)


@nox.session
def lint(session: nox.Session) -> None:
    """Check style, formatting, and which folder imports which."""
    install(session, "dev")
    run(session, "ruff", "check", *session.posargs)
    run(session, "ruff", "format", "--check")
    run(session, "lint-imports", "--no-cache", "--no-logo")


@nox.session
def types(session: nox.Session) -> None:
    """Check types."""
    install(session, "dev")
    run(session, "mypy", *session.posargs)


@nox.session
def coverage(session: nox.Session) -> None:
    """Measure the branch coverage of code that runs in the tests' own process."""
    install(session, "dev")
    unit = ("tests/kv_app", "tests/orchestration")
    pytest = ("pytest", "--hypothesis-profile=thorough")
    run(session, "coverage", "run", "-m", *pytest, *(session.posargs or unit))
    run(session, "coverage", "report")
    pure = ",".join(PURE_MODULES)
    run(session, "coverage", "report", f"--include={pure}", "--fail-under=100")


@nox.session(venv_backend="virtualenv")
def lock(session: nox.Session) -> None:
    """Resolve requirements/*.txt anew from pyproject.toml."""
    session.install("uv")
    locks = {"node": (), "bench": ("bench", "engines"), "tests": ("tests",), "dev": ("dev",)}
    for name, extras in locks.items():
        session.run(
            "uv",
            "pip",
            "compile",
            "--universal",
            "--generate-hashes",
            "--no-emit-index-url",
            # If a package is needed with an extra, pip wants that extra in its pin, too.
            "--no-strip-extras",
            "--no-emit-find-links",
            "--python-version=3.11",
            "--no-header",
            "--quiet",
            "pyproject.toml",
            *(f"--extra={extra}" for extra in extras),
            *session.posargs,
            f"--output-file=requirements/{name}.txt",
        )


if sys.platform == "win32":  # pragma: no cover
    # Ctrl-Break is what a Windows console sends where POSIX has SIGTERM.
    signal.signal(signal.SIGBREAK, _stop_like_ctrl_c)
