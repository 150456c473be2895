"""Estimates the latency of each k on an existing PostgreSQL cluster, with read-only queries."""
