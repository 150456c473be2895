"""A comparison: what changed between two runs."""
