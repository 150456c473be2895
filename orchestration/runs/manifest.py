"""What the manifest of every type of run has."""

from pathlib import Path
from typing import Any

import msgspec

from orchestration.runs.folder import RunStatus, read_stored_manifest
from orchestration.runs.migration.manifests import migrate_manifest


class RunHeader(msgspec.Struct, kw_only=True):
    """The fields of ``manifest.json`` that every type of run has, beside its clusters.

    Attributes:
        run: ``<scenario>/<UTC timestamp>``.
        label: the value of ``--label``.
        command: the command line.
        versions: the versions of the Python packages.
        machine: ``machine_id``, ``cpu``, ``cores``, ``physical_cores`` (hardware threads of one
            core count once), ``cpu_quota``, ``memory_gib``, ``kernel`` and ``python``.
        started_at, finished_at: in UTC.
        message: the reason for the status.
        record_lengths: the lines of each file of records when the run ended, or its bytes if it is
            compressed. A shorter file is truncated.
    """

    run: str
    label: str = ""
    command: list[str] = []
    versions: dict[str, Any] = {}
    machine: dict[str, Any] = {}
    started_at: str = ""
    finished_at: str | None = None
    status: RunStatus = "running"
    message: str = ""
    record_lengths: dict[str, int] | msgspec.UnsetType = msgspec.UNSET


def read_manifest(run_dir: Path) -> dict[str, Any]:
    """Return the manifest in this folder with all its fields, in the current format."""
    return migrate_manifest(read_stored_manifest(run_dir))
