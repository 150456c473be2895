"""Interfaces and file formats that exist only for released versions."""
