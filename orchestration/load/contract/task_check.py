"""How the tool asks a `SqlUser` to try its tasks instead of sending load."""

TASK_CHECK_VARIABLE = "QUORUMETER_TASK_CHECK"
"""Names a file for the outcome: a sentence about the first fault, or no text if there is none."""

ATTEMPTS = 5
"""How often each task runs."""
