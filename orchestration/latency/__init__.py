"""The tool that measures what a write quorum costs: `sweep`, `saturate` and `worker`."""
