"""The timing of a drill's clients, which the analysis of their history also depends on."""

from typing import Final

from orchestration.failover.drill.records import NS_PER_MS, NS_PER_S

# How often a new connection is opened while writes fail or lack a connection, and otherwise.
PROBE_NS: Final = 100 * NS_PER_MS
STEADY_PROBE_NS: Final = NS_PER_S
# The pool then leaves an old leader that still acknowledges writes, or a read-only server.
MAX_SPLIT_BRAIN_NS: Final = 60 * NS_PER_S
# If the schedule is this late, the process or its machine was suspended.
PAUSE_NS: Final = 500 * NS_PER_MS
# How long the reader waits at the end for writes that are not visible yet.
DRAIN_NS: Final = 5 * NS_PER_S
