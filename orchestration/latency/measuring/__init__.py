"""Runs the trials of a sweep or a search: their pilot, their users and their progress."""
