"""Checks, prepares and starts what sends the load: Locust, pgbench and the user's application."""
