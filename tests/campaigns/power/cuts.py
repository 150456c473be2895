"""Simulates power cuts during a recording, and starts nodes on the resulting disks."""

import os
import pickle
import re
import shutil
import signal
import tempfile
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from tests.campaigns.campaign import Stage, Violation
from tests.campaigns.power.disk import Cut, Disk
from tests.campaigns.power.history import History, Result
from tests.campaigns.power.lives import Recording

SHOWN = 3  # failures of each kind that are minimized and saved
SHRINK_TRIES = 60


class Cutter:
    """Runs power cuts in parallel and collects the results.

    Attributes:
        heir: The disk left by one cut of the last storage life, if a node started on it.
        results: The number of cuts by outcome.
        failures: The number of violations by kind.
        evidence: What was lost in the first failures of each kind.
    """

    def __init__(self, stage: Stage, work: Path) -> None:
        self.heir: Path | None = None
        self.results: Counter[str] = Counter()
        self.failures: Counter[str] = Counter()
        self.evidence: list[str] = []
        self._stage, self._work = stage, work
        self._running: dict[int, tuple[Path, int, Cut]] = {}
        self._failed: set[int] = set()

    def cut(self, recording: Recording, cuts: int) -> None:
        """Tests the given number of power cuts in a life."""
        random = Random(self._stage.random.random())
        moments = sorted(recording.moment(random) for _ in range(cuts))
        disk, following = Disk(self._stage.options.page), random.randrange(cuts)
        may_inherit = isinstance(recording.history, History)
        heir, inherited = Path(tempfile.mkdtemp(dir=self._work)) / "disk", -1
        for number, moment in enumerate(moments):
            while disk.at < moment:
                disk.do(recording.operations[disk.at])
            cut = disk.cut(random)
            if len(self._running) >= self._stage.options.jobs:
                self._collect(recording)
            if may_inherit and inherited < 0 and number >= following and recording.told(disk) >= 0:
                disk.write(heir, cut)
                inherited = number
            with self._stage.held():
                child, answer = self._start_on(recording, disk, cut)
                self._running[child] = answer, number, cut
        while self._running:
            self._collect(recording)
        if may_inherit:
            if self.heir is not None:
                shutil.rmtree(self.heir.parent)
            self.heir = heir if inherited >= 0 and inherited not in self._failed else None
        self._failed.clear()

    def told(self) -> str:
        """Returns a summary of all cuts so far."""
        counts = ", ".join(f"{count:,} {outcome}" for outcome, count in self.results.most_common())
        return f"{self.results.total():,} cuts: {counts}"

    def end(self) -> None:
        """Stops all remaining processes."""
        for child in self._running:
            with suppress(ProcessLookupError, ChildProcessError):
                os.killpg(child, signal.SIGKILL)
                os.waitpid(child, 0)

    # --- one cut ------------------------------------------------------------------------------

    def _fork(self, call: Callable[[], Any]) -> tuple[int, Path]:
        """Calls something in a process of its own; returns its id, and where its answer will be."""
        file, answer = tempfile.mkstemp(dir=self._work)
        os.close(file)
        if child := os.fork():
            return child, Path(answer)
        try:
            os.setpgid(0, 0)  # so that it can be ended with all that it has started
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            Path(answer).write_bytes(pickle.dumps(call()))
        except BaseException as error:  # noqa: BLE001
            Path(answer).write_text(repr(error), encoding="utf-8")
            os._exit(1)
        os._exit(0)

    def _start_on(self, recording: Recording, disk: Disk, cut: Cut) -> tuple[int, Path]:
        """Starts nodes on what a cut leaves, in a process that may end as a node does."""

        def start() -> Result:
            with tempfile.TemporaryDirectory(dir=self._work) as name:
                folder = Path(name) / "disk"
                disk.write(folder, cut)
                return recording.history.restart(self._stage, folder, recording.told(disk))

        return self._fork(start)

    def _collect(self, recording: Recording) -> None:
        """Waits for one cut to finish, and minimizes it if it failed."""
        child, status = os.wait()
        answer, number, cut = self._running.pop(child)
        result = _result_of(answer, status)
        self.results[result.fault or ("Removed an incomplete" if result.details else "whole")] += 1
        if not result.fault:
            return
        kind = kind_of(result)
        self._failed.add(number)
        self.failures[kind] += 1
        if self.failures[kind] <= SHOWN:
            disk = recording.disk_at(cut.at, self._stage.options.page)
            cut = smallest(
                cut, lambda candidate: kind_of(self.try_cut(recording, disk, candidate)) == kind
            )
            folder = keep(self._stage.folder, recording, cut)
            self.evidence.append(f"--again {folder}: {result.fault}: {result.details}")
            self.evidence += disk.explain(cut)

    def try_cut(self, recording: Recording, disk: Disk, cut: Cut) -> Result:
        """Starts nodes on the disk that a cut leaves, and returns the result."""
        with self._stage.held():
            child, answer = self._start_on(recording, disk, cut)
        _, status = os.waitpid(child, 0)
        return _result_of(answer, status)


def _result_of(answer: Path, status: int) -> Result:
    encoded = answer.read_bytes()
    answer.unlink()
    if status:
        return Result("crashed", f"the process ended with {status}: {encoded[:200]!r}")
    result: Result = pickle.loads(encoded)
    return result


def keep(folder: Path, recording: Recording, cut: Cut) -> Path:
    """Saves a cut so that it can be replayed."""
    evidence_folder = Path(tempfile.mkdtemp(prefix="kept-", dir=folder))
    operations = recording.operations[: cut.at]
    short = Recording(recording.first, operations, recording.history, recording.is_new)
    (evidence_folder / "recording").write_bytes(pickle.dumps((short, cut)))
    return evidence_folder


def again(stage: Stage, folder: Path) -> str:
    """Replays a saved cut, and leaves the disk for inspection."""
    recording, cut = pickle.loads((folder / "recording").read_bytes())
    disk = recording.disk_at(cut.at, stage.options.page)
    shutil.rmtree(folder / "disk", ignore_errors=True)
    disk.write(folder / "disk", cut)
    result = Cutter(stage, stage.folder).try_cut(recording, disk, cut)
    stage.say(f"The disk as it was cut: {folder / 'disk'}")
    if result.fault:
        raise Violation(f"{result.fault}: {result.details}", disk.explain(cut))
    return f"nodes start there. {result.details}"


def smallest(cut: Cut, fails: Callable[[Cut], bool]) -> Cut:
    """Returns a cut with as few losses as still make it fail."""
    losses, parts, tries = cut.losses(), 2, 0
    while losses and tries < SHRINK_TRIES:
        size = -(-len(losses) // parts)
        for at in range(0, len(losses), size):
            fewer = losses[:at] + losses[at + size :]
            tries += 1
            if fails(cut.only(fewer)):
                losses, parts = fewer, max(parts - 1, 2)
                break
        else:
            if size == 1:
                break
            parts = min(len(losses), parts * 2)
    return cut.only(losses)


def kind_of(result: Result) -> str:
    """Returns a failure without the numbers and names in it."""
    return f"{result.fault}: " + re.sub(r"/\S+/|\d+", "", result.details)[:160]
