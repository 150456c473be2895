"""What the reports of several tools share: the block of settings, and parts of tables."""

from collections.abc import Mapping, Sequence
from typing import Any

from orchestration import shell
from orchestration.load.contract.passwords import shown_command
from orchestration.report.document import ClusterInfo, Column, Tone, words
from orchestration.report.markup import literal
from orchestration.report.names import short_names
from orchestration.report.settings import describe, machine_line


def facts(manifest: Any, settings: Mapping[str, Any]) -> ClusterInfo:
    """Return these settings of a run, with its command, times, versions and machine."""
    versions = ", ".join(f"{name} {version}" for name, version in manifest.versions.items())
    values = {
        "command": shell.join(map(shown_command, manifest.command)),
        **settings,
        "started_at": manifest.started_at,
        "finished_at": manifest.finished_at,
        "machine": machine_line(manifest.machine) or "unknown",
        "versions": versions,
    }
    return ClusterInfo(heading="Settings and machine", facts=describe(values))


def name_column(heading: str, names: Sequence[str]) -> Column:
    """Return a column of names. A narrow terminal shortens them."""
    short = short_names(names)
    return words(
        heading,
        [literal(name) for name in names],
        short=[literal(short[name]) for name in names],
        is_key=True,
    )


TONES: Mapping[str, Tone] = {
    "passed": "good",
    "breached": "bad",
    "failed": "bad",
    "unclear": "doubtful",
    "unknown": "doubtful",
}


PERCENTILES = ("p50", "p95", "p99")
