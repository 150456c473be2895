"""Derives from a recording what a disk may contain after a power cut.

The rules are those of ext4 (``data=ordered``) and XFS:

- A file's contents at its last fsync or fdatasync survive.
- Any subset of the pages written since then survives. A page has its contents from after one of
  those writes or from the sync, and is zeros if it had none.
- A file's length is one that it had since the sync, or a page boundary on the way to one.
- A prefix of all creations, renames and removals survives. It includes everything before the last
  sync of any folder, and the creation of each synced file.
"""

from collections.abc import Callable, Iterator
from copy import replace
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

PAGE_BYTES = 4096
STARTS = b"a process starts"
ROOT = 1
_NAMING = {"create", "mkdir", "remove", "rename"}
Operation = tuple[Any, ...]
Loss = tuple[str, Any, Any]


@dataclass(frozen=True)
class Cut:
    """One possible outcome of a power cut.

    Attributes:
        at: How many operations of the recording were done.
        names: How many of the newest changes of names are lost.
        pages: For (file, page): how many of the newest writes to that page are lost.
        sizes: The lengths of files that are shorter than they were.
    """

    at: int
    names: int = 0
    pages: dict[tuple[int, int], int] = field(default_factory=dict)
    sizes: dict[int, int] = field(default_factory=dict)

    def losses(self) -> list[Loss]:
        """Returns each loss by itself."""
        return [
            *([("names", None, self.names)] if self.names else []),
            *(("page", key, lost) for key, lost in self.pages.items()),
            *(("size", file, size) for file, size in self.sizes.items()),
        ]

    def only(self, losses: list[Loss]) -> Cut:
        return replace(
            self,
            names=next((lost for kind, _, lost in losses if kind == "names"), 0),
            pages={key: lost for kind, key, lost in losses if kind == "page"},
            sizes={key: lost for kind, key, lost in losses if kind == "size"},
        )


class File:
    """A file's contents at its last sync, and what was done since.

    Attributes:
        born: How many names had been changed when it was made.
        since: (offset, data) of each write, (length, None) of each truncation.
    """

    __slots__ = ("_page_bytes", "born", "since", "synced")

    def __init__(self, born: int, page_bytes: int) -> None:
        self.born = born
        self.synced = bytearray()
        self.since: list[tuple[int, bytes | None]] = []
        self._page_bytes = page_bytes

    def sync(self) -> None:
        """Makes all of it durable."""
        for offset, data in self.since:
            _apply(self.synced, offset, data)
        self.since = []

    def dirty_pages(self) -> dict[int, int]:
        """Returns how often each page was written since the sync."""
        pages: dict[int, int] = {}
        for offset, data in self.since:
            if data:
                last = (offset + len(data) - 1) // self._page_bytes
                for page in range(offset // self._page_bytes, last + 1):
                    pages[page] = pages.get(page, 0) + 1
        return pages

    def sizes(self) -> list[int]:
        """Returns the lengths that it had since the sync, that one first and the newest last."""
        sizes = [len(self.synced)]
        for offset, data in self.since:
            sizes.append(offset if data is None else max(sizes[-1], offset + len(data)))
        return sizes

    def contents(self, lost: dict[int, int], size: int | None) -> bytearray:
        """Returns what is left of it."""
        left = bytearray(self.synced)
        for offset, data in self.since:
            _apply(left, offset, data)
        for page, newest in lost.items():
            first = page * self._page_bytes
            left[first : first + self._page_bytes] = self._page(first, newest)[
                : max(0, len(left) - first)
            ]
        if size is not None:
            del left[size:]
            left.extend(bytes(size - len(left)))
        return left

    def _page(self, first: int, lost: int) -> bytearray:
        """Returns a page as it was before the newest writes to it."""
        end = first + self._page_bytes
        page = bytearray(self.synced[first:end].ljust(self._page_bytes, b"\0"))
        changes = [
            (offset, data)
            for offset, data in self.since
            if offset < end and (data is None or offset + len(data) > first)
        ]
        surviving = sum(data is not None for _, data in changes) - lost
        for offset, data in changes:
            if data is None:
                begin = max(offset - first, 0)
                page[begin:] = bytes(len(page) - begin)
                continue
            if surviving <= 0:
                break
            surviving -= 1
            begin, stop = max(offset, first), min(offset + len(data), end)
            page[begin - first : stop - first] = data[begin - offset : stop - offset]
        return page


class Disk:
    """The state of a disk after a prefix of the recording.

    Attributes:
        at: How many operations that were.
        mark: The last one that a program has written, -1 before the first.
    """

    def __init__(self, page_bytes: int = PAGE_BYTES) -> None:
        self.at = 0
        self.mark = -1
        self._page_bytes = page_bytes
        self._files: dict[int, File] = {}
        self._folders: dict[int, dict[str, int]] = {ROOT: {}}
        self._naming: list[Operation] = []  # not durable yet, the oldest first
        self._named = 0  # how many changes of names are durable

    def do(self, operation: Operation) -> None:
        """Takes the next operation of the recording."""
        self.at += 1
        match operation:
            case ("write", number, offset, data):
                self._files[number].since.append((offset, data))
            case ("truncate", number, size):
                self._files[number].since.append((size, None))
            case ("fsync", number):
                if number in self._files:
                    file = self._files[number]
                    file.sync()
                    self._settle(file.born + 1 - self._named)
            case ("fsyncdir", _):
                self._settle(len(self._naming))
            case ("mark", data):
                self.mark = int(data) if data != STARTS else self.mark
            case (what, *_) if what in _NAMING:
                if what == "create":
                    born = self._named + len(self._naming)
                    self._files.setdefault(operation[3], File(born, self._page_bytes))
                self._naming.append(operation)
            case _:
                raise ValueError(operation[0])

    def _settle(self, count: int) -> None:
        for operation in self._naming[: max(0, count)]:
            _name(self._folders, operation)
            self._named += 1
        del self._naming[: max(0, count)]

    # --- ways to cut --------------------------------------------------------------------------

    def cut(self, random: Random) -> Cut:
        """Returns a possible outcome of a power cut at this moment."""
        names = random.choice((0, 0, 0, len(self._naming), random.randint(0, len(self._naming))))
        dirty = {
            number: file.dirty_pages()
            for number, file in self._files.items()
            if file.since and self._has_name(number)
        }
        way = random.choice(("none", "one", "one", "all but one", "half", "files", "all", "tail"))
        pages = {
            (number, page): random.choice((count, count, random.randint(1, count)))
            for number, page in _lost(way, dirty, random)
            if (count := dirty[number][page])
        }
        share = 0.7 if way in {"all", "tail", "files"} else 0.2
        sizes = {}
        for number in dirty:
            size = self._size(self._files[number], random)
            if random.random() < share and size != self._files[number].sizes()[-1]:
                sizes[number] = size
        return Cut(self.at, names, pages, sizes)

    def _size(self, file: File, random: Random) -> int:
        sizes = file.sizes()
        size = random.choice((sizes[0], random.choice(sizes)))
        if random.random() < 0.3 and sizes[-1] > size:
            page = random.randint(size, sizes[-1]) // self._page_bytes
            size = min(sizes[-1], (page + 1) * self._page_bytes)
        return size

    def _has_name(self, number: int) -> bool:
        return any(number in names.values() for names in self._folders.values()) or any(
            operation[0] == "create" and operation[3] == number for operation in self._naming
        )

    # --- what they leave ----------------------------------------------------------------------

    def _tree(self, lost: int) -> dict[int, dict[str, int]]:
        folders = {number: dict(names) for number, names in self._folders.items()}
        for operation in self._naming[: len(self._naming) - lost]:
            _name(folders, operation)
        return folders

    def write(self, folder: Path, cut: Cut) -> None:
        """Makes a folder as the cut leaves it."""
        folders = self._tree(cut.names)
        lost: dict[int, dict[int, int]] = {}
        for (number, page), newest in cut.pages.items():
            lost.setdefault(number, {})[page] = newest
        folder.mkdir(parents=True)
        for path, number in _walk(folders, ROOT, ""):
            if number in folders:
                (folder / path).mkdir()
            else:
                left = self._files[number].contents(lost.get(number, {}), cut.sizes.get(number))
                (folder / path).write_bytes(left)

    def explain(self, cut: Cut) -> list[str]:
        """Returns the losses of a cut, one line each."""
        surviving, all_there = self._paths(cut.names), self._paths(0)
        lines = [
            f"lost: {' '.join(map(str, operation))}"
            for operation in self._naming[len(self._naming) - cut.names :]
        ]
        for number, path in {**surviving, **all_there}.items():
            file = self._files[number]
            if not file.since:
                continue
            line = f"{path}: {len(file.synced)} bytes synced, {file.sizes()[-1]} written"
            if pages := sorted(page for file_number, page in cut.pages if file_number == number):
                shown = ", ".join(map(str, pages[:8])) + (" ..." if len(pages) > 8 else "")
                line += f"; lost {len(pages)} of {len(file.dirty_pages())} pages: {shown}"
            if number in cut.sizes:
                line += f"; {cut.sizes[number]} bytes long"
            lines.append(line)
        return lines

    def _paths(self, lost: int) -> dict[int, str]:
        folders = self._tree(lost)
        return {number: path for path, number in _walk(folders, ROOT, "") if number not in folders}


def _lost(way: str, dirty: dict[int, dict[int, int]], random: Random) -> list[tuple[int, int]]:
    """Returns which pages are lost, by file."""
    every = [(number, page) for number, pages in dirty.items() for page in pages]
    if way == "none" or not every:
        return []
    loss = random.choice(every)
    gone = {number for number in dirty if random.random() < 0.5}
    first = {number: random.choice(sorted(pages)) for number, pages in dirty.items() if pages}
    is_lost: dict[str, Callable[[tuple[int, int]], bool]] = {
        "one": lambda page: page == loss,
        "all but one": lambda page: page != loss,
        "half": lambda _: random.random() < 0.5,
        "files": lambda page: page[0] in gone,
        "tail": lambda page: page[1] >= first[page[0]],
        "all": lambda _: True,
    }
    return [page for page in every if is_lost[way](page)]


def _apply(contents: bytearray, offset: int, data: bytes | None) -> None:
    if data is None:
        del contents[offset:]
    contents.extend(bytes(max(0, offset - len(contents))))
    if data is not None:
        contents[offset : offset + len(data)] = data


def _name(folders: dict[int, dict[str, int]], operation: Operation) -> None:
    match operation:
        case ("create", folder, name, number):
            folders[folder][name] = number
        case ("mkdir", folder, name, number):
            folders[folder][name] = number
            folders[number] = {}
        case ("remove", folder, name):
            del folders[folder][name]
        case ("rename", folder, name, to_folder, to_name):
            folders[to_folder][to_name] = folders[folder].pop(name)


def _walk(folders: dict[int, dict[str, int]], at: int, before: str) -> Iterator[tuple[str, int]]:
    for name, number in folders[at].items():
        yield before + name, number
        if number in folders:
            yield from _walk(folders, number, f"{before}{name}/")
