"""Lives: recordings of nodes' disk operations, which can be cut at any moment."""

import pickle
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

from orchestration.system.network import free_ports
from tests.campaigns.campaign import Stage, Violation
from tests.campaigns.nodes import wait_until
from tests.campaigns.power.disk import STARTS, Disk, Operation
from tests.campaigns.power.history import History
from tests.campaigns.power.whole import ClientWrites, live

MOUNT_LIMIT_S = 20.0
# The fraction of cuts that occur while a process is opening its disk.
STARTING_SHARE = 0.2


@dataclass
class Recording:
    """The recording of one life.

    Attributes:
        first: The number of operations that only created the initial folder.
        operations: All operations, in order.
        history: What was written and what was acknowledged.
        is_new: True if the life began without a disk.
    """

    first: int
    operations: list[Operation]
    history: History | ClientWrites
    is_new: bool

    def moment(self, random: Random) -> int:
        """Returns the number of operations completed when the power fails."""
        if random.random() < STARTING_SHARE:
            marks = [at for at, operation in enumerate(self.operations) if operation[0] == "mark"]
            starts = [
                at for at, index in enumerate(marks[:-1]) if self.operations[index][1] == STARTS
            ]
            start = random.choice(starts)
            return random.randint(marks[start], marks[start + 1])
        return random.randint(self.first, len(self.operations))

    def disk_at(self, moment: int, page_bytes: int) -> Disk:
        """Returns the disk after the given number of operations."""
        disk = Disk(page_bytes)
        for operation in self.operations[:moment]:
            disk.do(operation)
        return disk

    def told(self, disk: Disk) -> int:
        """Returns the last acknowledgment by then, or -1 before the first start."""
        return disk.mark if self.is_new else max(disk.mark, 0)


def storage_life(stage: Stage, work: Path, start: Path | None) -> Recording:
    """Records a follower's storage, on a new disk or on what a cut has left."""
    options, history = stage.options, work / "history"
    starts, seed = stage.random.choice((1, 2, 3)), stage.random.getrandbits(32)
    did: list[Any] = []

    def part(mount: Path, number: int) -> None:
        before = sum(len(batches) for _, batches, _ in did)
        numbers = (seed + number, options.actions // starts, options.factor, before)
        run("workload", mount, history, *numbers)
        did.append(pickle.loads(history.read_bytes()))

    first, operations = record(work, starts, start, part)
    return Recording(first, operations, History.of(did), start is None)


def cluster_life(stage: Stage, work: Path, followers: int) -> Recording:
    """Records a whole node and its clients, or a leader that a follower replaces."""
    client_writes = ClientWrites(free_ports(followers + 1), stage.options.factor)

    def part(mount: Path, _number: int) -> None:
        name = f"life-{len(list(stage.folder.iterdir()))}"
        live(stage, name, mount, 2 * stage.options.actions, client_writes)

    first, operations = record(work, 2, None, part)
    return Recording(first, operations, client_writes, is_new=True)


def record(
    work: Path, starts: int, start: Path | None, part: Callable[[Path, int], None]
) -> tuple[int, list[Operation]]:
    """Lets nodes live in a recorded folder; they are killed and started again meanwhile.

    Returns:
        How many operations made the folder that they began with, and all operations.
    """
    mount, trace = work / "mount", work / "trace"
    mount.mkdir(exist_ok=True)
    trace.unlink(missing_ok=True)
    recorder = subprocess.Popen(command_of("recorder", mount, trace, *([start] if start else [])))
    try:
        wait_until(lambda: mount.is_mount() or recorder.poll() is not None, "FUSE", MOUNT_LIMIT_S)
        if not mount.is_mount():
            raise Violation("No folder can be recorded: that needs root, /dev/fuse and libfuse3.")
        for number in range(starts):
            (mount / "marks").write_bytes(STARTS)
            part(mount, number)
    finally:
        if mount.is_mount():
            wait_until(
                lambda: not subprocess.run(["umount", mount], check=False).returncode,
                "the recorded folder is unmounted",
                MOUNT_LIMIT_S,
            )
        recorder.wait(MOUNT_LIMIT_S)
    first, operations = pickle.loads(trace.read_bytes())
    return first, operations


def run(program: str, *arguments: object) -> None:
    """Runs a program of this folder to its end."""
    if code := subprocess.run(command_of(program, *arguments), check=False).returncode:
        raise Violation(f"The {program} ended with {code} while it was recorded.")


def command_of(program: str, *arguments: object) -> list[str]:
    """Returns how a program of this folder is started."""
    return [sys.executable, "-m", f"tests.campaigns.power.{program}", *map(str, arguments)]
