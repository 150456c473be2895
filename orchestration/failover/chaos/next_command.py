"""What to run if too few faults counted.

A crash counts if a write is in flight, which is rare if writes are few or fast. The first remedy
removes a low ``--rate``, and the second adds ``--after-ack``. Neither is ever undone, so at most
two commands follow each other.
"""

from collections.abc import Sequence

from orchestration import shell
from orchestration.failover.chaos.plan import RATE_PER_S, ChaosPlan
from orchestration.report.suggestion import Suggestion, repeat, repeatable


def suggest(plan: ChaosPlan, command: Sequence[str]) -> Suggestion:
    if plan.is_aimed:
        return Suggestion(
            "Unless other programs were running, this machine is too slow to inject a fault so "
            "soon after an acknowledgment."
        )
    words = repeatable(command, "chaos")
    if words and shell.value_of(words, "--rate") and 2 * plan.rate_per_s <= RATE_PER_S:
        advice = "Repeat the test at the default rate, which keeps more writes in flight"
        return repeat(advice, words, {"--rate": None})
    if not plan.leader_faults:  # --after-ack would have no effect
        return Suggestion("Repeat the test with a higher --rate.")
    advice = (
        "Repeat the test with each fault just after an acknowledgment. That measures the worst "
        "moment instead of a random one"
    )
    return repeat(advice, words, {"--after-ack": True})
