"""Writes a key and reads it, as one request, until another client has deleted it in between."""

from orchestration.load.drivers.base import Read, Write
from orchestration.load.user import KvUser, Request


class Swap(KvUser):
    """The steps get the outcome of each."""

    is_gone = False

    def next_request(self):
        """Makes a mistake once the key was gone."""
        if self.is_gone:
            raise ValueError("the key is gone")
        key, value = self.next_key(), self.next_value()

        def steps():
            yield Write(key, value)
            self.is_gone = (yield Read(key)) is None

        return Request("swap", steps)
