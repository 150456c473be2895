"""Clusters that outlive the command that started them. `lookup` is the entry point."""
