"""Deletes beside writes: does a delete cost what a write costs?"""

from orchestration.load.drivers.base import Delete
from orchestration.load.user import KvUser, Request


class Erase(KvUser):
    """Writes and deletes of the same keys."""

    def next_request(self) -> Request:
        """A delete where the mix would read, else a write."""
        if not self.next_is_read():
            return self.write()
        return Request("delete", Delete(self.next_key()))
