"""A replicated key-value store: one leader, n followers, semi-synchronous replication.

``docs/store/semantics.md`` says what it promises. It knows nothing of benchmarks.
"""

__version__ = "0.3.0"
