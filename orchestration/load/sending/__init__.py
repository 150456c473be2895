"""Sends requests through a driver, and times them."""
