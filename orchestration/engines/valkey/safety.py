"""Whether test keys would harm something else that uses a Valkey or Redis server."""

from collections.abc import Mapping


def why_unsafe(info: Mapping[str, str], planned_bytes: int) -> str:
    """Return why a run must not start, from the fields of INFO, and what to do; "" if it may."""
    limit, used = int(info.get("maxmemory", 0)), int(info.get("used_memory", 0))
    if limit and used + planned_bytes > limit:
        return (
            f"the server uses {used:,} of {limit:,} bytes of memory (maxmemory), and the run would "
            f"add up to {planned_bytes:,} bytes. The server could then evict other keys or reject "
            "writes. Reduce the load or its duration, or increase maxmemory"
        )
    return ""
