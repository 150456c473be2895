"""Decides when requests are due, and records their results."""
