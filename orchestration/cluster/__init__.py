"""The tool for a cluster of any engine that keeps running: it starts, inspects and changes it.

`up.py` has `engines/background` start a cluster that outlives the command. Later commands find it
through its state file, or attach to an existing cluster. `status.py` and `failover.py` then call
the engine's `Administration`, and `output.py` prints the result.

`web` runs the same kinds of cluster under a load, and shows them on the live page.
"""
