"""Decides which results of a run are valid, and puts them into words."""
