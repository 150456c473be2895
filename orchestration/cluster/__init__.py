"""The commands that start, inspect, change and stop a long-running cluster of any engine."""
