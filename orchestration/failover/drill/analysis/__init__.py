"""Finds outages, downtime, lost writes and doubts in what a drill has recorded. Does no I/O."""
