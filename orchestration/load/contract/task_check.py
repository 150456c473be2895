"""How the tool asks a `SqlUser` to try its tasks instead of sending load."""

REHEARSAL_VARIABLE = "QUORUMETER_REHEARSAL"
"""Names a file for the outcome: a sentence about the first fault, or no text if there is none."""

ATTEMPTS = 5
"""How often each task runs."""
