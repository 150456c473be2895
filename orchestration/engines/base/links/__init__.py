"""Delays and cuts the links of a local cluster whose servers cannot do that themselves."""
