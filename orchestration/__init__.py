"""The tool: starts clusters and the load generator, analyzes the results, and reports them."""
