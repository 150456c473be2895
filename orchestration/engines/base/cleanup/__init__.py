"""Changes to a user's cluster, and how each is recorded and undone, even after a kill."""
