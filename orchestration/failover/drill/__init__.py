"""Measures the downtime and data loss of a failover that the user causes."""
