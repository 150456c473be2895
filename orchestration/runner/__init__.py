"""What all commands that measure share: the life cycle of a run, its trials and its progress."""
