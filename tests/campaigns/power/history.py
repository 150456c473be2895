"""Opens a folder as a restarted node does, and checks the recovered data."""

import asyncio
import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kv_app.core.membership import Role
from kv_app.errors import StorageError
from kv_app.replica.replica import Replica
from kv_app.settings import Settings
from tests.campaigns.campaign import Stage
from tests.campaigns.power import journal

NODE_ID = "n"
IDEMPOTENCY_KEYS = 300
SHOWN = 3


def settings_of(folder: Path | None) -> Settings:
    """Returns the settings of the node whose disk is in a folder."""
    return Settings(
        role=Role.FOLLOWER,
        node_id=NODE_ID,
        data_dir=folder and folder / "node",
        idempotency_keys=IDEMPOTENCY_KEYS,
        log_entries=2000,
    )


@dataclass(frozen=True)
class Result:
    """What a restarted node found.

    Attributes:
        fault: What is wrong, in one word; empty if nothing is.
        details: More about it, or what the node said.
    """

    fault: str
    details: str


@dataclass
class History:
    """What a node's storage did, and what there was after each of its batches.

    Attributes:
        initial: What there was before the first.
        batches: What each changes.
        kept: The files of the quarantine, each with the batch from which on it must be there.
        digests: Those of the contents, before the first batch and after each.
    """

    initial: dict[bytes, bytes]
    batches: list[list[journal.Change]]
    kept: dict[str, tuple[int, bytes]]
    digests: list[int]

    @classmethod
    def of(cls, parts: list[Any]) -> History:
        """Joins what processes did that were killed and started again.

        Raises:
            ValueError: A process did not find what the one before it had written.
        """
        initial, batches = parts[0][0], list[list[journal.Change]]()
        quarantined: dict[str, tuple[int, bytes]] = {}
        for begun, did, files in parts:
            if batches:
                *_, (digest, _) = journal.states(initial, batches)
                if digest != journal.digest_of(begun):
                    raise ValueError("a node that was killed lost something, without a power cut")
            batches += did
            quarantined = files | quarantined
        digests = [digest for digest, _ in journal.states(initial, batches)]
        return cls(initial, batches, quarantined, digests)

    def restart(self, _stage: Stage, folder: Path, acknowledged: int) -> Result:
        """Opens a node's disk and compares it with what was written.

        Args:
            folder: The disk after the power cut.
            acknowledged: The last batch that the node acknowledged, or -1 if it had not started.
        """
        logging.disable(logging.ERROR)
        try:
            recovered, notice = asyncio.run(_open(folder))
        except StorageError as error:
            return Result("refused", str(error))
        except Exception as error:  # noqa: BLE001  a node would end with it
            return Result("crashed", f"{type(error).__name__}: {error}")
        return (
            Result("", notice)
            if acknowledged < 0
            else self._compare(recovered, acknowledged, folder, notice)
        )

    def _compare(
        self, recovered: dict[bytes, bytes], acknowledged: int, folder: Path, notice: str
    ) -> Result:
        digest = journal.digest_of(recovered)
        batches = [at for at, candidate in enumerate(self.digests) if candidate == digest]
        if not batches:
            return Result("mixed", self._difference(recovered, acknowledged))
        if batches[-1] < acknowledged:
            return Result(
                "lost", f"holds batch {batches[-1]}, but others were told of {acknowledged}"
            )
        batch = next(at for at in batches if at >= acknowledged)
        for name, (since, contents) in self.kept.items():
            path = folder / "node" / "quarantine" / name
            if since <= batch and not (path.is_file() and path.read_bytes() == contents):
                return Result("quarantine", f"{name} is not there, or not whole")
        return Result("", notice)

    def _difference(self, recovered: dict[bytes, bytes], acknowledged: int) -> str:
        wanted = next(
            contents
            for at, (_, contents) in enumerate(journal.states(self.initial, self.batches))
            if at == acknowledged
        )
        missing = [key for key in wanted if key not in recovered]
        other = [key for key in wanted if key in recovered and recovered[key] != wanted[key]]
        more = [key for key in recovered if key not in wanted]
        return (
            f"holds what there never was; beside batch {acknowledged}, of which others were told, "
            f"{len(missing)} keys are missing {missing[:SHOWN]}, {len(other)} differ "
            f"{other[:SHOWN]}, {len(more)} are new {more[:SHOWN]}"
        )


async def _open(folder: Path) -> tuple[dict[bytes, bytes], str]:
    """Returns all that a node's disk holds, and what was repaired."""
    replica = Replica.open(settings_of(folder))
    assert replica.storage is not None
    contents = journal.contents_of(replica.storage._database)
    notice = replica.storage.notice
    replica.close()
    return contents, notice
