"""The data that a node holds in any role, and how a new epoch replaces it."""
