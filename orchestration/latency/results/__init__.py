"""Computes each k's results from stored trials, decides which are valid, and words them."""
