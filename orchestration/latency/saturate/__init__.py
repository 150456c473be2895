"""A search for the highest rate that each write quorum sustains."""
