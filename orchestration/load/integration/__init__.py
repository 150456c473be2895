"""Connects the load to Locust's events, options, processes and web UI."""
