"""The base classes from which engines build their clusters."""
