"""Provokes an application's retries, by dropping the responses to its commits before a crash.

If a request commits its value three times, three requests are interrupted, each at a different
commit. The wait for the first commit takes at most three times `COMMIT_TIMEOUT_S`.
"""

from collections.abc import Sequence
from statistics import median_low
from typing import Final

from orchestration.failover.drill.live.trigger import Wait
from orchestration.failover.drill.records import DrillRun
from orchestration.failover.rehearsal.commits import Commits, Step
from orchestration.failover.rehearsal.records import Interrupted
from orchestration.failover.rehearsal.writes import named_writes

COMMIT_TIMEOUT_S: Final = 10.0
# The first request waits meanwhile, which can add this much to the application's downtime.
FURTHER_COMMITS_S: Final = 2.0


def interrupt_commits(
    commits: Commits, run: DrillRun, kinds: Sequence[str], wait: Wait, *, has_quorum: bool
) -> dict[str, Interrupted]:
    """Return once each commit of each kind has lost its response in one request, or time is up.

    Args:
        kinds: the rarest first. After that one, the others are the most likely to come in time.
        has_quorum: if not, only a first commit is interrupted. Slowing the application further
            would let the followers catch up, and hide a loss.
    """
    if has_quorum:
        wait(lambda: _usual_commits(commits, run).keys() >= set(kinds), COMMIT_TIMEOUT_S)
    usual = dict.fromkeys(kinds, 1) | _usual_commits(commits, run)
    steps = [Step(kind, number) for kind in kinds for number in range(usual[kind], 0, -1)]
    for wanted in (steps[:1], steps):
        commits.wanted = wanted
        wait(lambda: bool(commits.found), COMMIT_TIMEOUT_S)
    if has_quorum:
        wait(lambda: len(commits.found) == len(steps), FURTHER_COMMITS_S)
    commits.wanted = ()
    found = commits.found.copy()
    return {
        kind: Interrupted(
            usual[kind], [value for step, value in found.items() if step.kind == kind]
        )
        for kind in kinds
    }


def _usual_commits(commits: Commits, run: DrillRun) -> dict[str, int]:
    """Return how often a request that has succeeded commits its value, as far as that was seen."""
    usual = {}
    for kind, writes in named_writes(run).items():
        if counts := [count for write in writes if (count := commits.counts[write.stored])]:
            usual[kind] = median_low(counts)
    return usual
