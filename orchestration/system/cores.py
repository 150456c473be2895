"""Which cores the nodes and the load generator run on."""

from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

import psutil

from orchestration.errors import UsageError

# The file in which Linux lists all core numbers that belong to the same physical core.
SIBLINGS = "/sys/devices/system/cpu/cpu{}/topology/thread_siblings_list"


@dataclass(frozen=True, slots=True)
class Cores:
    """The cores of the nodes and of the load processes; empty if they are not pinned."""

    store: tuple[int, ...] = ()
    generator: tuple[int, ...] = ()


def usable_cores() -> list[int]:
    """The cores on which this process may run; taskset or a cpuset may limit them."""
    if hasattr(psutil.Process, "cpu_affinity"):
        return sorted(psutil.Process().cpu_affinity() or [])
    return list(range(psutil.cpu_count() or 1))


def physical_cores() -> list[list[int]]:
    """The usable cores by physical core: [[0, 4], [1, 5]] if each of two has two threads."""
    by_siblings: dict[str, list[int]] = {}
    for number in usable_cores():
        siblings = str(number)
        with suppress(OSError):  # only Linux has this file
            siblings = Path(SIBLINGS.format(number)).read_text(encoding="ascii")
        by_siblings.setdefault(siblings, []).append(number)
    return list(by_siblings.values())


def divide_cores(load_processes: int) -> Cores:
    """Give each load process a physical core as long as one is left for the nodes.

    Threads of a physical core slow each other down, so only the threads of a single core are
    separated.
    """
    if not hasattr(psutil.Process, "cpu_affinity"):
        raise UsageError(
            "--pin is not supported, because this operating system cannot pin a process to CPU "
            "cores. Omit --pin."
        )
    available = physical_cores()
    if len(available) == 1:
        available = [[thread] for thread in available[0]]
    if len(available) < 2:  # noqa: PLR2004 - one for each side
        raise UsageError(
            "--pin requires at least two CPU cores, but only one is available. Omit --pin."
        )
    count = min(load_processes, len(available) - 1)
    return Cores(
        store=tuple(chain(*available[:-count])), generator=tuple(chain(*available[-count:]))
    )
