"""A sweep: what each write quorum costs."""
