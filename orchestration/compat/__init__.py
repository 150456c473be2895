"""Keeps the programs and the data of released versions working.

Only this package knows old names and old formats. It is not a layer: each module adapts one part
of the program, and may import that part.
"""
