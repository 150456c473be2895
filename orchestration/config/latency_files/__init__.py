"""Reads measured round-trip times: the output of a ping tool, or a CSV file."""
