"""Parses the command line, and passes the options to the commands."""
