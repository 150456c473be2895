"""What a sweep ran, and what it derived: a quick sweep stores a row for every k of one trial."""

from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results import wording
from orchestration.text import count, exact


def is_derived(run: Run, k: int) -> bool:
    return any(row.is_derived for row in run.rows if row.k == k)


def trials_run(run: Run) -> list[TrialRow]:
    """Return one row for each time that the load was sent and the replicas were compared."""
    if not run.manifest.settings.is_quick:
        return run.rows
    first: dict[tuple[int, str], TrialRow] = {}
    for row in sorted(run.rows, key=lambda row: (row.block, row.k)):
        first.setdefault((row.block, row.ack), row)
    return list(first.values())


def footnote(run: Run) -> str:
    """Return the conditions of a sweep."""
    return wording.footnote(run, quick_load(run))


def caption(run: Run) -> list[str]:
    """Return the conditions of a sweep for its charts, whose key explains derived values."""
    return wording.caption(run, _trials_at_zero(run))


def quick_load(run: Run) -> str:
    """Describe the load and the trials of a quick sweep. Return "" for any other."""
    how = _trials_at_zero(run)
    return f"Load: {how}, from which other k are derived" if how else ""


def _trials_at_zero(run: Run) -> str:
    if not run.manifest.settings.is_quick or not run.rows:
        return ""
    first = run.rows[0]
    load = wording.load(first, wording.request_noun(run.manifest))
    trials = count(len(trials_run(run)), "trial")
    if first.duration_s:
        trials += f" of {exact(first.duration_s)} s"
    return f"{load}, {trials} at k=0"
