"""The life cycle of any run: its clusters, its progress, its report and its exit code."""
