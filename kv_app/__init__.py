"""A replicated key-value store: one leader, n followers, semi-synchronous replication.

``docs/store/semantics.md`` describes its guarantees. It knows nothing of benchmarks.
"""

__version__ = "0.10.0"
