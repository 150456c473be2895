"""``noise_floor.json``: how much the runs of one scenario scatter on a machine."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import msgspec

from orchestration.analysis.changes import RUNS_NEEDED, Calibrated, calibrated
from orchestration.decide.compare.metrics import (
    FIGURES,
    has_metric,
    trials_by_configuration,
    values_of,
)
from orchestration.input_files import NOISE_FLOOR, read_json
from orchestration.latency.records.run import Run, UnreadableRunError
from orchestration.runs.engines import recorded_engine
from orchestration.runs.folder import timestamp
from orchestration.runs.migration.results import migrate_noise_floor
from orchestration.system.machine import machine

FILE_NAME = "noise_floor.json"
# The folder with the runs of the calibration.
CALIBRATION_FOLDER = "calibration"
ONLY_CALIBRATED = "only the built-in store in memory can be calibrated"
FLOOR_SCHEMA = 3
REMEDY = "Run quorumeter calibrate again"
# A noise floor is valid as long as these are the same; kernel and Python may be newer.
HARDWARE = ("machine_id", "cpu", "cores", "cpu_quota", "memory_gib")


# By k, then by metric: {3: {"p99": 0.04}}.
type ByMetric = dict[int, dict[str, Annotated[float, msgspec.Meta(ge=0)]]]


class NoiseFloor(msgspec.Struct, frozen=True, kw_only=True):
    """The noise that ``calibrate`` measured; written as ``noise_floor.json``.

    Attributes:
        created_at: in UTC.
        machine: as in a manifest.
        seed: the seed from which the seeds of the runs were drawn.
        runs: the names of the runs in the folder ``calibration``.
        conditions: the settings of the first run.
        deviation: the standard deviation by k and metric, on a logarithmic scale: 0.02 is about 2%.
        is_upper_bound: whether the deviations were only derived from the largest differences.
    """

    schema: int = FLOOR_SCHEMA
    created_at: str
    machine: dict[str, Any]
    seed: int
    runs: Annotated[list[str], msgspec.Meta(min_length=RUNS_NEEDED)]
    conditions: dict[str, Any]
    deviation: ByMetric
    is_upper_bound: bool = False

    def of(self, k: int, ack: str, statistic: str) -> Calibrated | None:
        """Return how much runs scatter at k; if k was not measured, the maximum over all k.

        None if the calibration lacks the statistic, or used a different acknowledgment mode.
        """
        by_k = self.deviation.values() if k not in self.deviation else [self.deviation[k]]
        deviation = max(
            (by_metric[statistic] for by_metric in by_k if statistic in by_metric), default=None
        )
        if deviation is None or ack not in self.conditions["acks"]:
            return None
        return Calibrated(deviation, len(self.runs), self.conditions["trials"])

    def is_of(self, machine: Mapping[str, Any]) -> bool:
        """Whether the floor was measured on this hardware, as far as both are known."""
        shared = [part for part in HARDWARE if part in self.machine and part in machine]
        return all(self.machine[part] == machine[part] for part in shared)


def can_calibrate(run: Run) -> bool:
    """Whether ``calibrate`` measures the engine of a run, and one of its levels."""
    acks = {key.ack for key in trials_by_configuration(run)}
    engine = recorded_engine(run.manifest.cluster.engine)
    return engine.has_calibration and engine.usual_ack in acks


class _Conditions(msgspec.Struct):
    """The conditions that `NoiseFloor` uses; a file without them is refused."""

    trials: Annotated[int, msgspec.Meta(ge=1)]
    acks: list[str]


def read_noise_floor(path: Path) -> NoiseFloor:
    """Return the noise floor in a file."""
    try:
        content = migrate_noise_floor(read_json(path, NOISE_FLOOR, dict[str, Any]))
        schema = msgspec.convert(content.get("schema"), int | None)
        if schema != FLOOR_SCHEMA:
            raise UnreadableRunError(
                f"Cannot read {path}: it has schema {schema}, and this version of Quorumeter "
                f"requires schema {FLOOR_SCHEMA}. {REMEDY}"
            )
        floor = msgspec.convert(content, NoiseFloor, str_keys=True)
        msgspec.convert(floor.conditions, _Conditions)
    except OSError as error:
        raise UnreadableRunError(
            f"Cannot read {path}: {error.strerror}. Run quorumeter calibrate to create the file"
        ) from error
    except msgspec.MsgspecError as error:
        raise UnreadableRunError(
            f"Cannot read {path}: it is not a noise floor file ({error}). {REMEDY}"
        ) from error
    return floor


def noise_floor_of(runs: Sequence[Run], seed: int) -> NoiseFloor:
    """Return the noise floor from at least 2 runs of one scenario."""
    by_run = [trials_by_configuration(run) for run in runs]
    deviation: dict[int, dict[str, float]] = {}
    for key in by_run[0]:
        trials = [by_key[key] for by_key in by_run]
        names = [
            name for name in FIGURES if all(has_metric(run_trials, name) for run_trials in trials)
        ]
        values = {
            name: [values_of(run_trials, name).values for run_trials in trials] for name in names
        }
        noise = {name: calibrated(per_run) for name, per_run in values.items() if all(per_run)}
        if noise:
            deviation[key.k] = {name: scatter.deviation for name, scatter in noise.items()}
    return NoiseFloor(
        created_at=timestamp(datetime.now(UTC)),
        machine=machine(),
        seed=seed,
        runs=[run.manifest.run for run in runs],
        conditions=runs[0].manifest.scenario,
        deviation=deviation,
    )
