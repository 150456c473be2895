"""The notes on a configuration: why results are missing or doubtful, and which replicas differ."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from orchestration.analysis.stats import FIGURES, SAMPLES_NEEDED, STATISTICS
from orchestration.config.thresholds import nouns_of
from orchestration.engines.interface.replica_check import ReplicaParity
from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.validity import model_of, refusal, samples_of, worst_status
from orchestration.latency.trials.audit import excessive_send_lag
from orchestration.text import count, series

KEYS_NAMED: Final = 10


class Note(msgspec.Struct, frozen=True):
    """A remark on one configuration.

    Attributes:
        engine: the engine whose terms the text uses.
        missing: the statistics that are not reported for this reason.
    """

    reason: Reason
    engine: str
    missing: tuple[str, ...] = ()

    @property
    def clause(self) -> str:
        return self.reason.describe(self.engine)

    @property
    def text(self) -> str:
        """The note without its remedy. It begins in lower case, to follow "k=1: "."""
        clause = self.clause.removesuffix(".")
        if not self.missing:
            return f"{clause}."
        subject = self.missing[0] if len(self.missing) == 1 else "latency"
        return f"{subject} is not reported because {clause}."


def notes_on(trials: Sequence[TrialRow]) -> list[Note]:
    """Return the notes on the trials of one configuration."""
    caveats = merge_reasons((reason, None) for reason in _caveats(trials))
    return [*_missing(trials), *(Note(reason, trials[0].engine) for reason, _ in caveats)]


def _caveats(trials: Sequence[TrialRow]) -> Iterator[Reason]:
    yield from _few_samples(trials)
    model = model_of(trials[0])
    if worst_status(trials) == "ok":
        # An ok trial can have a long lag, for example after a stall.
        wait_ms = 0.0 if isinstance(model, str) else model.mean_ms
        lags = (excessive_send_lag(row.send_delay_ms, row.headline_ok, wait_ms) for row in trials)
        yield from filter(None, lags)
        if any(
            row.machine.leader_wait is None or (row.k and row.machine.followers_wait is None)
            for row in trials
            if row.machine.crowded is None
        ):
            yield Reason(Code.CONTENTION_UNKNOWN)
    replicas = (replica for row in trials for replica in row.parity.replicas)
    yield from (_replica_problem(replica) for replica in replicas if replica.status != "match")
    if isinstance(model, str):
        yield Reason(Code.NO_MODEL, {"text": model})


def _missing(trials: Sequence[TrialRow]) -> list[Note]:
    refusals = {name: refused for name in STATISTICS if (refused := refusal(trials, name))}
    mean = refusals.get("mean")
    engine = trials[0].engine
    if mean is not None and mean.because not in {"generator", "absent"}:
        return [Note(reason, engine, tuple(FIGURES)) for reason in mean.reasons]
    return [
        Note(reason, engine, (name,))
        for name, refused in refusals.items()
        for reason in refused.reasons
    ]


def _few_samples(trials: Sequence[TrialRow]) -> Iterator[Reason]:
    """Yield a caveat on results of trials that were planned for fewer samples."""
    samples = samples_of(trials)
    doubtful = [
        name
        for name, needed in SAMPLES_NEEDED.items()
        if samples < needed and refusal(trials, name) is None
    ]
    if doubtful:
        yield Reason(
            Code.FEW_SAMPLES_THEN,
            {
                "statistics": series(doubtful),
                "statistic": doubtful[-1],
                "needed": SAMPLES_NEEDED[doubtful[-1]],
                "operations": nouns_of(trials[0].operation).plural,
                "fewest": samples,
            },
        )


def _replica_problem(replica: ReplicaParity) -> Reason:
    if replica.cause == "behind":
        return Reason(Code.REPLICA_BEHIND, {"url": replica.url, "detail": replica.detail})
    if keys := replica.named_keys:
        named = ", ".join(keys[:KEYS_NAMED])
        if len(keys) > KEYS_NAMED:
            named += f" and {count((replica.differing_keys or len(keys)) - KEYS_NAMED, 'other')}"
        return Reason(Code.KEYS_DIFFER, {"url": replica.url, "keys": named})
    code = Code.REPLICA_DIFFERS if replica.status == "mismatch" else Code.REPLICA_UNCHECKED
    return Reason(code, {"url": replica.url, "detail": replica.detail or "no detail was recorded"})
