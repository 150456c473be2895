"""What measurements depend on: the machine, its limits, and versions of packages."""

import hashlib
import platform
import sys
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import Any

import psutil

from orchestration.system.cores import physical_cores, usable_cores

# hdrhistogram is optional, and is listed for programs that read the stored histograms with it.
_PACKAGES = ("quorumeter", "fastapi", "hdrhistogram", "httpx", "locust", "uvicorn", "uvloop")
MACHINE_ID = Path("/etc/machine-id")
# The control groups of this process, and where their files are; see cgroups(7).
OWN_GROUPS = Path("/proc/self/cgroup")
CONTROL_GROUPS = Path("/sys/fs/cgroup")


def versions() -> dict[str, str]:
    """Versions of the packages that a measurement depends on."""
    installed: dict[str, str] = {}
    for package in _PACKAGES:
        with suppress(metadata.PackageNotFoundError):
            installed[package] = metadata.version(package)
    return installed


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
        machine_id = MACHINE_ID.read_text(encoding="ascii", errors="replace").strip()
    except OSError:
        return None
    if not machine_id or machine_id == "uninitialized":
        return None
    return hashlib.sha256(f"quorumeter {machine_id}".encode()).hexdigest()[:12]


def usable_memory() -> int:
    """How many bytes of memory this process may use: the machine's, or a container's limit."""
    limits = [psutil.virtual_memory().total]
    for path in control_files("memory", "memory.max", "memory.limit_in_bytes"):
        with suppress(OSError, ValueError):  # "max"
            limits.append(int(path.read_text(encoding="ascii")))
    return min(limits)


def _cpu_quota() -> float | None:
    quotas = []
    for path in control_files("cpu", "cpu.max", "cpu.cfs_quota_us"):
        with suppress(OSError, ValueError):  # "max"
            limit, *period = path.read_text(encoding="ascii").split()
            period = period or [path.with_name("cpu.cfs_period_us").read_text(encoding="ascii")]
            quotas.append(int(limit) / int(period[0]))
    return min((quota for quota in quotas if quota > 0), default=None)  # -1 is no limit


def control_files(controller: str, *names: str) -> list[Path]:
    """The files with these names in this process's control groups and in their ancestors.

    Version 2 of control groups has a single tree; version 1 has one tree per controller.
    """
    paths = set()
    with suppress(OSError):
        for line in OWN_GROUPS.read_text(encoding="utf-8").splitlines():
            _, controllers, group = line.split(":", 2)
            if controllers and controller not in controllers.split(","):
                continue
            root = CONTROL_GROUPS / controllers
            inner = root / group.lstrip("/")
            groups = [folder for folder in (inner, *inner.parents) if folder.is_relative_to(root)]
            paths |= {folder / name for folder in groups for name in names}
    return [path for path in sorted(paths) if path.is_file()]


def _cpu_name() -> str:
    if sys.platform == "linux":
        # platform.processor() is empty or only the architecture there.
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace").splitlines()
        names = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
        if names:
            return names[0]
    return platform.processor() or platform.machine()
