"""The old names of modules, options and fields, which every layer may need.

Code that reads an old format or adapts an old interface is in the layer that it serves.
"""
