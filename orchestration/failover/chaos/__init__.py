"""Faults under load, and their effect on acknowledged writes."""
