"""Quorumeter's tasks. Each installs what it needs; `nox -s NAME -- ARGUMENTS` runs one.

For users: sweep, web, tests, chaos, saturate, engines, gallery and docs.
The sessions after these are for contributors.
"""

from __future__ import annotations

import hashlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import nox
from nox.command import CommandFailed

if TYPE_CHECKING:
    from types import FrameType

ROOT = Path(__file__).parent
# After Ctrl-C, nox waits 1 s for the session's process, sends SIGTERM, waits 60 s, and kills it.
# This gives a sweep time to stop its nodes and report on the completed trials. Windows has no
# SIGTERM, so there the first wait ends with a kill.
TERMINATE_TIMEOUT_S = 60.0
INTERRUPT_TIMEOUT_S = TERMINATE_TIMEOUT_S if sys.platform == "win32" else 1.0

OLDEST_PYTHON = (3, 14)
SUGGESTED_PYTHON = "3.14"  # the newest on which every feature works

# Tests of real processes alternate between waiting and computing, so three at a time keep two cores
# busy. More would cause more CPU contention than some tests tolerate.
IN_PARALLEL = ("--numprocesses=3", "--dist=worksteal")
# The extended tests of CI's fixed part wait more than they compute, and their servers are light.
FIXED_PART_IN_PARALLEL = ("--numprocesses=5", "--dist=worksteal")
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
    "orchestration/config/goal.py",
    "orchestration/config/limits.py",
    "orchestration/config/scenario.py",
    "orchestration/config/thresholds.py",
    "orchestration/decide/estimate/results.py",
    "orchestration/failover/rehearsal/search.py",
    "orchestration/histories/edn.py",
    "orchestration/histories/jepsen.py",
    "orchestration/histories/judgment.py",
    "orchestration/histories/operation.py",
    "orchestration/histories/order.py",
    "orchestration/histories/precedence.py",
    "orchestration/histories/register.py",
    "orchestration/histories/sessions.py",
    "orchestration/latency/results/figure.py",
    "orchestration/latency/results/hgrm.py",
    "orchestration/latency/results/plan_warnings.py",
    "orchestration/latency/results/threshold_results.py",
    "orchestration/latency/trials/audit.py",
    "orchestration/latency/trials/delivery.py",
    "orchestration/load/contract/histogram.py",
    "orchestration/load/contract/plan.py",
    "orchestration/load/contract/workload.py",
    "orchestration/load/drivers/kv.py",
    "orchestration/load/drivers/valkey.py",
    "orchestration/load/measuring/waiting.py",
    "orchestration/runs/migration/*.py",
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

# pipx up to 1.15.0 sets both variables to utf-8 for the programs that it runs. With them, Python
# writes UTF-8 to a Windows console that expects another code page, which garbles every table. A
# user would set this one to 1. https://github.com/pypa/pipx/issues/1423
if os.environ.get("PYTHONLEGACYWINDOWSSTDIO") == "utf-8":
    del os.environ["PYTHONLEGACYWINDOWSSTDIO"]
    os.environ.pop("PYTHONIOENCODING", None)


def check_python() -> None:
    """Refuses a Python for which packages are missing. uv downloads another one if necessary."""
    if sysconfig.get_platform() in {"win-arm64", "win32"}:
        needed, python = "Python for x64 on Windows", f"cpython-{SUGGESTED_PYTHON}-windows-x86_64"
    elif sys.version_info < OLDEST_PYTHON:
        needed, python = "Python {}.{} or newer".format(*OLDEST_PYTHON), SUGGESTED_PYTHON
    else:
        return
    join = subprocess.list2cmdline if sys.platform == "win32" else shlex.join
    command = f"pipx run uv tool run --python {python} nox {join(sys.argv[1:])}"
    sys.exit(f"Quorumeter needs {needed}, so run this instead: {command}")


def install(session: nox.Session, extra: str) -> None:
    """Gives the session the environment of a lock, which is built if it is missing or outdated.

    Sessions use the Python that runs nox, and those with the same lock file in ``requirements/``
    share one environment. nox itself would build one for each session, of 400 MB each.
    """
    check_python()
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
    session.log(f"Building {folder.relative_to(ROOT)} from {lock.name}.")
    stamp.unlink(missing_ok=True)
    try:
        install_lock(session, create_with_uv(session, folder), lock)
    except CommandFailed:
        # For example, uv does not read pip's settings for a private index.
        session.warn("uv failed, so pip is used instead. This takes a minute or two.")
        install_lock(session, create_with_pip(session, folder), lock)
    stamp.write_text(wanted)


def create_with_pip(session: nox.Session, folder: Path) -> list[str]:
    """Creates an empty environment, and returns the command that installs into it."""
    session.run(sys.executable, "-m", "venv", "--clear", str(folder), external=True)
    pip = [program(folder, "python"), "-m", "pip"]
    return [*pip, "install", "--quiet", "--disable-pip-version-check"]


def create_with_uv(session: nox.Session, folder: Path) -> list[str]:
    """Like `create_with_pip`. Even if pip must first fetch uv, uv is several times faster."""
    uv = shutil.which("uv")
    if uv and not Path(uv).is_relative_to(folder):
        session.run(uv, "venv", "--clear", f"--python={sys.executable}", str(folder), external=True)
    else:
        pip, lock = create_with_pip(session, folder), ROOT / "requirements" / "uv.txt"
        session.run(*pip, "--only-binary=uv", "--require-hashes", "-r", str(lock), external=True)
        uv = program(folder, "uv")
    # Explicit, since uv's variables may name another interpreter.
    command = [uv, "pip", "install", "--quiet", f"--python={program(folder, 'python')}"]
    # Parallel tests would all compile the same modules. Other sessions import only a fraction.
    return command if folder.name in {"bench", "docs"} else [*command, "--compile-bytecode"]


def install_lock(session: nox.Session, installer: list[str], lock: Path) -> None:
    """Installs the packages of a lock, and the project."""
    session.run(*installer, "--require-hashes", "-r", str(lock), external=True)
    # pip cannot check the hash of a folder, so the project itself is installed separately.
    session.run(*installer, "--no-deps", "--editable", str(ROOT), external=True)


def install_servers(session: nox.Session) -> None:
    """Gives the session database servers."""
    for name, packages in SERVERS.items():
        install_programs(session, name, *packages)


def install_programs(
    session: nox.Session, name: str, *packages: str, is_preferred: bool = False
) -> None:
    """Gives the session programs from conda-forge, if a conda is installed.

    Programs of the system come first on the PATH, unless these are preferred.
    """
    conda = next(filter(None, map(shutil.which, CONDAS)), None)
    if conda is None or sys.platform == "win32":
        return
    folder, wanted = environment(name), " ".join(packages)
    stamp = folder / "installed.txt"
    if not stamp.is_file() or stamp.read_text() != wanted:
        shutil.rmtree(folder, ignore_errors=True)
        source = ("--override-channels", "--channel", "conda-forge")
        command = (conda, "create", "--yes", "--quiet", "--prefix", str(folder), *source)
        session.run(*command, *packages, external=True, silent=True)
        stamp.write_text(wanted)
    path = [str(session.env["PATH"]), str(programs_of(folder))]
    session.env["PATH"] = os.pathsep.join(reversed(path) if is_preferred else path)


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


def run(
    session: nox.Session,
    *command: str,
    success_codes: tuple[int, ...] = (0,),
    env: dict[str, str] | None = None,
) -> None:
    """Runs a command of the session's environment, with time to clean up after Ctrl-C."""
    name, *arguments = command
    session.run(
        program_of(session, name),
        *arguments,
        env=env,
        external=True,
        success_codes=success_codes,
        interrupt_timeout=INTERRUPT_TIMEOUT_S,
        terminate_timeout=TERMINATE_TIMEOUT_S,
    )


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


# `nox -l` keeps this order. First come the sessions for users, which the docstring above names.
@nox.session
def sweep(session: nox.Session) -> None:
    """Measure write latency at each write quorum, and write a report to reports/."""
    install(session, "bench")
    run(session, "quorumeter", "sweep", *session.posargs)


@nox.session
def web(session: nox.Session) -> None:
    """Watch a local cluster under load in the browser."""
    install(session, "bench")
    run(session, "quorumeter", "web", *session.posargs)


@nox.session
def tests(session: nox.Session) -> None:
    """Run the default test suite, which needs only Python, or the tests passed as arguments."""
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


@nox.session
def chaos(session: nox.Session) -> None:
    """Measure data loss and downtime during failovers."""
    install(session, "bench")
    run(session, "quorumeter", "chaos", *session.posargs)


@nox.session
def saturate(session: nox.Session) -> None:
    """Find the maximum throughput at each write quorum, and write a report to reports/."""
    install(session, "bench")
    run(session, "quorumeter", "saturate", *session.posargs)


@nox.session
def engines(session: nox.Session) -> None:
    """Compare the latency of each write quorum across all available databases (9 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "quorumeter", "compare-engines", *session.posargs)


@nox.session
def gallery(session: nox.Session) -> None:
    """Reproduce known failures of eight databases on small local clusters (4 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "quorumeter", "reproduce", *(session.posargs or ("--all", "--quiet")))


@nox.session
def docs(session: nox.Session) -> None:
    """Update the generated pages, and build the manual as a searchable site in build/site."""
    install(session, "docs")
    run(session, "python", "-m", "tests.docs.generated")
    strictly = ("--fail-on-warning", "--fresh-env", "--quiet")
    folders = ("--conf-dir=docs/site", "--doctree-dir=build/doctrees", ".", "build/site")
    shutil.rmtree(ROOT / "build" / "site", ignore_errors=True)
    run(session, "sphinx-build", *strictly, *folders)
    session.log(f"Open {(ROOT / 'build/site/index.html').resolve().as_uri()}")


@nox.session
def tests_full(session: nox.Session) -> None:
    """Run the default and the extended suite; fail if a database server is missing."""
    install(session, "dev")
    is_fixed_part = [word for word in session.posargs if "--part" in word] == ["--part=fixed"]
    if is_fixed_part:
        install_programs(session, "servers", *SERVERS["servers"])
        run(session, "python", "-m", "tests.check_servers", "postgres")
    else:
        install_servers(session)
        run(session, "python", "-m", "tests.check_servers")
    # Arguments may select tests of only one of the two groups, but not of neither. The first group
    # is collected ten times faster.
    probes = (collect(session, "-m", group, *session.posargs) for group in ("alone", "not alone"))
    if all(probe.returncode == NO_TESTS_COLLECTED for probe in probes):
        session.error("No test matches the arguments.")
    in_parallel = FIXED_PART_IN_PARALLEL if is_fixed_part else IN_PARALLEL
    run_group = partial(
        run,
        session,
        "pytest",
        "--hypothesis-profile=thorough",
        success_codes=(0, NO_TESTS_COLLECTED),
    )
    try:
        run_group(*in_parallel, "-m", "not alone", *session.posargs)
    except CommandFailed:  # which must not hide the results of the other group
        run_group("-m", "alone", *session.posargs)
        raise
    run_group("-m", "alone", *session.posargs)


@nox.session
def bench(session: nox.Session) -> None:
    """Benchmark the built-in store, disk and load generator (--against compares a revision)."""
    install(session, "dev")
    run(session, "python", "-m", "tests.bench", *session.posargs)


@nox.session
def example(session: nox.Session) -> None:
    """Measure reports/example again and update the README (45 minutes; --draw only redraws)."""
    install(session, "dev")
    if "--draw" not in session.posargs:
        install_servers(session)
    run(session, "python", "-m", "tests.docs.example", *session.posargs)


@nox.session
def truth(session: nox.Session) -> None:
    """Verify measurements against a store with known latencies (40 minutes, or --short)."""
    install(session, "dev")
    run(session, "python", "-m", "tests.truth", *session.posargs)


CAMPAIGNS = {
    "simulate": "Test clusters on a simulated clock, network and disk (20,000 runs, or --short).",
    "kills": "Kill random nodes under load and check every write (20 minutes, or --short).",
    "power": "Simulate power failures and check that nodes recover (25 minutes, or --short).",
    "failovers": "Test failovers under load with four fault types (60 minutes, or --short).",
    "drills": "Check `quorumeter drill` in 40 failovers of PostgreSQL (5 minutes, or --short).",
    "patroni_drills": "Check `quorumeter drill` in six crashes of Patroni (6 minutes, or --short).",
    "interruptions": "Interrupt each command that changes a user's cluster (2 hours, or --short).",
    "catchup": "Wipe a follower's disk under load and monitor the leader (15 minutes, or --short).",
    "soak": "Monitor memory, disk and errors under sustained load (60 minutes, or --short).",
    "fuzz": "Fuzz the HTTP API and the replication channel (15 minutes, or --short).",
    "verdicts": "Check that `quorumeter chaos` detects planted bugs (25 minutes, or --short).",
    "mutants": "Check that the tests detect bugs planted in a copy of the store (accepts --short).",
    "random_mutants": "Mutate random lines and see which the tests catch (40 minutes, or --short).",
    "forecasts": "Compare `quorumeter predict` with measurements (90 minutes, or --short).",
    "comparisons": "Test `quorumeter compare` on known differences (45 minutes, or --short).",
}


def add_campaign(name: str, summary: str) -> None:
    """Adds a session that runs ``tests/campaigns/NAME.py``; arguments are that program's."""

    def campaign(session: nox.Session) -> None:
        install(session, "dev")
        if name.endswith(("drills", "interruptions")):
            install_servers(session)
        run(session, "python", "-m", f"tests.campaigns.{name}", *session.posargs)

    campaign.__doc__ = summary
    nox.session(campaign, name=name)


for each, description in CAMPAIGNS.items():
    add_campaign(each, description)


@nox.session
def browser(session: nox.Session) -> None:
    """Test the reports, the live page, the manual and cross-site protection (needs Chromium)."""
    docs(session)
    install(session, "dev")
    # One test of the live page needs PostgreSQL, or is skipped.
    install_programs(session, "servers", *SERVERS["servers"])
    run(session, "pytest", "--numprocesses=2", "--dist=loadfile", "tests/browser", *session.posargs)


@nox.session
def journeys(session: nox.Session) -> None:
    """Follow the memo of `advise` on real clusters (about 4 minutes each; select with -k)."""
    install(session, "dev")
    install_servers(session)
    run(session, "pytest", "--fail-on-skip", "tests/journeys", *session.posargs)


@nox.session
def rehearsals(session: nox.Session) -> None:
    """Rehearse good and bad pools through all faults on each SQL engine (about 25 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "pytest", "--fail-on-skip", "tests/rehearsals", *session.posargs)


@nox.session
def members(session: nox.Session) -> None:
    """Run each command with a member that is down, joining or only reads (about 17 minutes)."""
    install(session, "dev")
    install_servers(session)
    run(session, "pytest", "--fail-on-skip", "tests/members", *session.posargs)


@nox.session
def hosts(session: nox.Session) -> None:
    """Test drills and workers on hosts in network namespaces (needs Linux and root)."""
    install(session, "dev")
    install_servers(session)
    namespaces = ("--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child")
    # The shell is process 1 there, which must collect the exit status of orphans.
    pytest = ("sh", "-c", '"$@"; exit', "sh", program_of(session, "pytest"), "--fail-on-skip")
    session.run("unshare", *namespaces, *pytest, "tests/hosts", *session.posargs, external=True)


@nox.session
def compose(session: nox.Session) -> None:
    """Test the container images and the Compose file (needs Docker)."""
    install(session, "dev")
    run(session, "pytest", "tests/compose", *session.posargs)


@nox.session
def packaging(session: nox.Session) -> None:
    """Install Quorumeter as users do, and test it outside the checkout (needs MariaDB)."""
    install(session, "dev")
    install_programs(session, "servers", *SERVERS["servers"])
    install_programs(session, "actionlint", "actionlint")
    for version in ("3.9", SUGGESTED_PYTHON):
        install_programs(session, f"python{version}", f"python={version}")
    in_parallel = ("--numprocesses=2", "--dist=loadfile")
    run(session, "pytest", *in_parallel, "tests/packaging", *session.posargs)


@nox.session
def pools(session: nox.Session) -> None:
    """Rehearse the manual's pool settings and its guide (65 minutes; select tests with -k)."""
    install(session, "pools")
    install_programs(session, "servers", *SERVERS["servers"])
    selected = collect(session, "tests/pools", *session.posargs).stdout
    on_node = ("node-postgres", "Knex", "TypeORM", "Prisma", "mysql2")
    if any(name in selected for name in on_node):
        install_programs(session, "nodejs", "nodejs=26", is_preferred=True)
    from_debian = ("HikariCP", "Connector/J", "pgx", "ActiveRecord", "Laravel", "PgBouncer")
    if any(name in selected for name in from_debian):
        session.run("bash", ".ci/pool-packages.sh", str(environment("debian")), external=True)
    run(session, "pytest", "tests/pools", "--fail-on-skip", *session.posargs)


@nox.session
def platform(session: nox.Session) -> None:
    """Test what depends on the operating system: a sweep, a drill, timers, sockets and files."""
    install(session, "tests")
    run(session, "pytest", "tests/platforms", *session.posargs)


def install_wine(session: nox.Session) -> None:
    """Gives the session Python for Windows."""
    install(session, "dev")
    session.run("bash", ".ci/windows-python.sh", str(environment("windows")), external=True)
    session.env["QUORUMETER_TEST_WINE_PYTHON"] = str(environment("windows") / "python")


@nox.session
def wine(session: nox.Session) -> None:
    """Run the platform tests on Windows Python under Wine (4 minutes; needs root on Debian)."""
    install_wine(session)
    run(session, "pytest", "tests/platforms", *session.posargs)


@nox.session
def wine_full(session: nox.Session) -> None:
    """Run the README's test command under Wine, in a clone of the last commit (needs root)."""
    install_wine(session)
    script = (".ci/windows-nox.sh", str(environment("windows")))
    session.run("bash", *script, "-s", "tests", "--", *session.posargs, external=True)


@nox.session
def lint(session: nox.Session) -> None:
    """Check code style, formatting and import layers."""
    install(session, "dev")
    run(session, "ruff", "check", *session.posargs)
    run(session, "ruff", "format", "--check")
    run(session, "lint-imports", "--no-cache", "--no-logo")


@nox.session
def types(session: nox.Session) -> None:
    """Check type annotations with mypy."""
    install(session, "dev")
    run(session, "mypy", *session.posargs)


@nox.session
def coverage(session: nox.Session) -> None:
    """Measure the branch coverage of the default suite (--report only checks existing data)."""
    is_measured = session.posargs == ["--report"]
    install(session, "tests" if is_measured else "dev")
    if not is_measured:
        run(session, "coverage", "erase")
        # Coverage starts in each process that has this variable. tests/conftest.py ends its spread.
        measured = {"COVERAGE_PROCESS_START": str(ROOT / "pyproject.toml")}
        arguments = session.posargs or ("--suite=default", *IN_PARALLEL)
        run(session, "pytest", "--hypothesis-profile=thorough", *arguments, env=measured)
    run(session, "coverage", "combine", "--quiet")
    run(session, "coverage", "report", "--skip-covered")
    if is_measured or not session.posargs:  # a selection of tests cannot cover all of these modules
        pure = ",".join(PURE_MODULES)
        run(
            session, "coverage", "report", f"--include={pure}", "--show-missing", "--fail-under=100"
        )


@nox.session(venv_backend="virtualenv")
def lock(session: nox.Session) -> None:
    """Regenerate the lock files in requirements/ from pyproject.toml."""
    session.install("uv")
    locks = {name: ("pyproject.toml", f"--extra={name}") for name in ("tests", "dev")}
    locks["bench"] = ("pyproject.toml",)
    for group, larger in (("node", "bench"), ("uv", "dev")):
        locks[group] = (f"--group={group}", f"--constraints=requirements/{larger}.txt")
    locks["pools"] = (*locks["tests"], "--group=pools", "--constraints=requirements/dev.txt")
    locks["docs"] = ("pyproject.toml", "--group=docs", "--constraints=requirements/dev.txt")
    for name, sources in locks.items():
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
            "--python-version=3.14",
            "--no-header",
            "--quiet",
            *sources,
            *session.posargs,
            f"--output-file=requirements/{name}.txt",
        )


if sys.platform == "win32":  # pragma: no cover
    # Ctrl-Break is what a Windows console sends where POSIX has SIGTERM.
    signal.signal(signal.SIGBREAK, _stop_like_ctrl_c)
