"""What measurements depend on: the machine, its limits, and versions of packages."""

from __future__ import annotations

import hashlib
import platform
import sys
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Any

import psutil

from orchestration.system.processes import physical_cores, usable_cores

_PACKAGES = ("quorumeter", "fastapi", "hdrhistogram", "httpx", "locust", "uvicorn", "uvloop")
MACHINE_ID = Path("/etc/machine-id")
# The control groups of this process, and where their files are; see cgroups(7).
OWN_GROUPS = Path("/proc/self/cgroup")
CONTROL_GROUPS = Path("/sys/fs/cgroup")


def versions() -> dict[str, str]:
    """Versions of the packages that a measurement depends on."""
    found: dict[str, str] = {}
    for package in _PACKAGES:
        try:
            found[package] = metadata.version(package)
        except metadata.PackageNotFoundError:
            continue
    return found


def machine() -> dict[str, Any]:
    """The hardware and system, and how much of it this process may use.

    ``machine_id`` distinguishes machines of one type; ``cpu_quota`` is a container's limit in
    cores; ``physical_cores`` counts threads of one core once. None if unknown.
    """
    return {
        "machine_id": _machine_id(),
        "cpu": _cpu_name(),
        "cores": len(usable_cores()),
        "physical_cores": len(physical_cores()),
        "cpu_quota": _cpu_quota(),
        "kernel": f"{platform.system()} {platform.release()}",
        "memory_gib": round(psutil.virtual_memory().total / 2**30, 1),
        "python": f"{platform.python_implementation()} {platform.python_version()}",
    }


def _machine_id() -> str | None:
    """A hash of the system's machine id, which is itself confidential: see machine-id(5)."""
    try:
        own = MACHINE_ID.read_text(encoding="ascii", errors="replace").strip()
    except OSError:
        return None
    if not own or own == "uninitialized":
        return None
    return hashlib.sha256(f"quorumeter {own}".encode()).hexdigest()[:12]


def usable_memory() -> int:
    """How many bytes of memory this process may use: the machine's, or a container's limit."""
    found = [psutil.virtual_memory().total]
    for path in control_files("memory", "memory.max", "memory.limit_in_bytes"):
        with suppress(OSError, ValueError):  # "max"
            found.append(int(path.read_text(encoding="ascii")))
    return min(found)


def _cpu_quota() -> float | None:
    found = []
    for path in control_files("cpu", "cpu.max", "cpu.cfs_quota_us"):
        with suppress(OSError, ValueError):  # "max"
            limit, *period = path.read_text(encoding="ascii").split()
            period = period or [path.with_name("cpu.cfs_period_us").read_text(encoding="ascii")]
            found.append(int(limit) / int(period[0]))
    return min((quota for quota in found if quota > 0), default=None)  # -1 is no limit


def control_files(controller: str, *names: str) -> list[Path]:
    """The files of these names in this process's control groups, and in all groups around them.

    Version 2 of control groups has one tree, version 1 a tree for each controller.
    """
    found = set()
    with suppress(OSError):
        for line in OWN_GROUPS.read_text(encoding="utf-8").splitlines():
            _, controllers, group = line.split(":", 2)
            if controllers and controller not in controllers.split(","):
                continue
            root = CONTROL_GROUPS / controllers
            inner = root / group.lstrip("/")
            groups = [at for at in (inner, *inner.parents) if at.is_relative_to(root)]
            found |= {at / name for at in groups for name in names}
    return [path for path in sorted(found) if path.is_file()]


def _cpu_name() -> str:
    if sys.platform == "linux":
        # platform.processor() is empty or only the architecture there.
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace").splitlines()
        names = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
        if names:
            return names[0]
    return platform.processor() or platform.machine()
