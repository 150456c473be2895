"""Histories of client operations, and consistency checkers that work for any store. Pure."""
