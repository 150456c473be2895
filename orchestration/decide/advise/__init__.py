"""Recommends a write quorum from its measured latency, data loss and throughput."""
