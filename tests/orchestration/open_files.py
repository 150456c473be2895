"""Imitates what Windows refuses while another program has a file open.

The file cannot be deleted, renamed or replaced, and no folder above it can be renamed. The
imitation is active on Windows too, so that it can count the refusals, and because Wine allows more.
"""

import errno
import os
from pathlib import Path
from types import SimpleNamespace

from orchestration.load.contract import renaming


class Windows:
    """A user who may make no links, and another program that holds at most one file."""

    def __init__(self, monkeypatch):
        self._monkeypatch = monkeypatch
        self._file = None
        self._closes_after = None
        for name in ("rename", "replace"):
            monkeypatch.setattr(os, name, self._guard_rename(getattr(os, name)))
        for name in ("remove", "unlink"):
            monkeypatch.setattr(os, name, self._guard_unlink(getattr(os, name)))
        monkeypatch.setattr(Path, "symlink_to", _refuse_link)
        monkeypatch.setattr(renaming, "sys", SimpleNamespace(platform="win32"))

    def open(self, path, *, closes_after=None):
        """Holds a file until `close`, or for a number of refusals, as a virus scanner does."""
        self._file = path.absolute().open("rb")
        self._closes_after = closes_after
        # The number of refusals decides the result, and the speed of the machine does not.
        self._monkeypatch.setattr(renaming, "OPEN_LIMIT_S", 600 if closes_after else 0)

    def close(self):
        if self._file:
            self._file.close()
        self._file = None

    def _guard_rename(self, rename):
        def guarded(source, target):
            for path in (source, target):
                if self._file and Path(self._file.name).is_relative_to(Path(path).absolute()):
                    self._refuse(source)
            rename(source, target)

        return guarded

    def _guard_unlink(self, unlink):
        def guarded(path, *, dir_fd=None):
            if self._file:
                status = os.lstat(path, dir_fd=dir_fd)
                if os.path.samestat(status, os.lstat(self._file.name)):
                    self._refuse(path)
            unlink(path, dir_fd=dir_fd)

        return guarded

    def _refuse(self, path):
        if self._closes_after:
            self._closes_after -= 1
            if self._closes_after == 0:
                self.close()
        raise PermissionError(errno.EACCES, "Access is denied", str(path))


def _refuse_link(*_, **__):
    raise OSError(errno.EINVAL, "A required privilege is not held by the client")
