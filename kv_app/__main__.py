"""``python -m kv_app`` runs one node; its settings come from the environment."""

import gc

# Imports create many long-lived objects. Garbage collections, which scan them repeatedly, took a
# fifth of a node's startup time. ``main`` enables the collector again.
gc.disable()

from kv_app.main import main  # noqa: E402

if __name__ == "__main__":
    main()
