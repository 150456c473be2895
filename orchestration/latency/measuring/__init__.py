"""Runs the trials of a sweep or a search: their pilot, their order, their users and progress."""
