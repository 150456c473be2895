"""The tool that measures what a failover costs: `chaos`, `drill`, `rehearse` and their checks."""
