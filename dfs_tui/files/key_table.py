"""All keys of a cluster, in the order of their names and in little memory.

As Python objects, a hundred thousand entries take 50 MB, although a screen shows a few dozen. Here each key takes some
seventy bytes: neighbouring names share one text, and numbers are in arrays. An entry is made when somebody asks for it.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, MutableMapping, Sequence
from itertools import accumulate, chain
from operator import attrgetter
from typing import overload

from dfs_core.client import KeyEntry
from dfs_tui.widgets.filter import plain

PAGE_KEYS = 256  # a changed page is written again, and a page that is asked for a name is split into names
NUMBERS = ("version", "size", "stored_ms", "copies", "mode")  # what lists show of an entry
_MOST = (1 << 63) - 1  # that an array can hold; no node reports larger numbers, except to do harm
_NAME, _WRITER = attrgetter("key"), attrgetter("stored_by")


class _Page:
    """Up to 2 * PAGE_KEYS neighbouring keys: their names, which contain no NUL, and a column for each number."""

    __slots__ = ("numbers", "text", "writers")

    def __init__(self, text: str, numbers: dict[str, array[int]], writers: list[str]) -> None:
        self.text, self.numbers, self.writers = text, numbers, writers

    def __len__(self) -> int:
        return len(self.writers)

    def part(self, names: Sequence[str], start: int, end: int) -> _Page:
        """A page with only these of the keys."""
        numbers = {name: column[start:end] for name, column in self.numbers.items()}
        return _Page("\0".join(names[start:end]), numbers, self.writers[start:end])


def _page_of(entries: Sequence[KeyEntry]) -> _Page:
    numbers = {name: _column(list(map(attrgetter(name), entries))) for name in NUMBERS}
    return _Page("\0".join(map(_NAME, entries)), numbers, list(map(sys.intern, map(_WRITER, entries))))


def _column(values: list[int]) -> array[int]:
    try:
        return array("q", values)
    except OverflowError:
        return array("q", [min(value, _MOST) for value in values])


class KeyTable(MutableMapping[str, KeyEntry]):
    """Entries by key. Fields that no list shows are 0 or empty. Positions change when keys come or go."""

    def __init__(self) -> None:
        self._pages: list[_Page] = []
        self._firsts: list[str] = []  # the first name of each page
        self._starts: list[int] = []  # the position of each page, and the end; empty: not known since a change
        self._open: tuple[_Page | None, list[str]] = (None, [])  # the page that was asked last, and its names

    # -- by key

    def __len__(self) -> int:
        return self._places[-1]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(page.text.split("\0") for page in self._pages)

    def __getitem__(self, key: str) -> KeyEntry:
        number, at = self._find(key)
        if at < 0:
            raise KeyError(key)
        return self._entry(number, at)

    def __setitem__(self, key: str, entry: KeyEntry) -> None:
        if "\0" in key:
            return  # no file can have this name
        number, at = self._find(key)
        if number < 0:
            self.add([entry])
            return
        page, names = self._pages[number], self._names(number)
        if at >= 0:
            for name, column in page.numbers.items():
                column[at] = min(getattr(entry, name), _MOST)
            page.writers[at] = sys.intern(entry.stored_by)
            return
        at = bisect_left(names, key)
        names.insert(at, key)
        for name, column in page.numbers.items():
            column.insert(at, min(getattr(entry, name), _MOST))
        page.writers.insert(at, sys.intern(entry.stored_by))
        self._renamed(number)
        if len(names) > 2 * PAGE_KEYS:
            self._pages[number : number + 1] = [
                page.part(names, 0, PAGE_KEYS),
                page.part(names, PAGE_KEYS, len(names)),
            ]
            self._firsts.insert(number + 1, names[PAGE_KEYS])

    def __delitem__(self, key: str) -> None:
        number, at = self._find(key)
        if at < 0:
            raise KeyError(key)
        page, names = self._pages[number], self._names(number)
        del names[at], page.writers[at]
        for column in page.numbers.values():
            del column[at]
        if names:
            self._renamed(number)
        else:
            del self._pages[number], self._firsts[number]
            self._starts = []

    def values(self) -> Iterator[KeyEntry]:  # type: ignore[override]  # nobody compares or counts them
        """All entries, made one after the other."""
        return (self._entry(number, at) for number, page in enumerate(self._pages) for at in range(len(page)))

    def add(self, entries: Sequence[KeyEntry]) -> bool:
        """Add entries at once. False, and nothing is done: they are not in order, or there are keys between them."""
        names = list(map(_NAME, entries))
        if sorted(set(names)) != names or "\0" in "".join(names):
            return False
        if not names:
            return True
        place = bisect_right(self._firsts, names[0])
        if place < len(self._firsts) and self._firsts[place] <= names[-1]:
            return False
        if place:
            known = self._names(place - 1)
            cut = bisect_left(known, names[0])
            if cut < len(known) and known[cut] <= names[-1]:
                return False
            if cut < len(known):  # they belong into this page
                page = self._pages[place - 1]
                self._pages[place - 1 : place] = [page.part(known, 0, cut), page.part(known, cut, len(known))]
                self._firsts.insert(place, known[cut])
        pages = [_page_of(entries[start : start + PAGE_KEYS]) for start in range(0, len(entries), PAGE_KEYS)]
        self._pages[place:place] = pages
        self._firsts[place:place] = names[::PAGE_KEYS]
        self._starts = []
        return True

    # -- by position

    def place(self, name: str) -> int:
        """The position of the first key that is not before this name."""
        number = max(bisect_right(self._firsts, name) - 1, 0)
        return self._places[number] + bisect_left(self._names(number), name) if self._pages else 0

    def below(self, folder: str) -> range:
        """The positions of the keys in a folder, which ends with a slash, and below it; all if it is empty."""
        # "0" is the character after "/"
        return range(self.place(folder), self.place(folder[:-1] + "0")) if folder else range(len(self))

    def name(self, position: int) -> str:
        """The key at this position."""
        number = bisect_right(self._places, position) - 1
        return self._names(number)[position - self._places[number]]

    def names(self, positions: range) -> list[str]:
        """The keys at neighbouring positions."""
        return [name for page, start, end in self._parts(positions) for name in page.text.split("\0")[start:end]]

    def column(self, name: str, positions: range | None = None) -> Iterator[int]:
        """One number of the keys at neighbouring positions, or of all."""
        if positions is None:
            return chain.from_iterable(page.numbers[name] for page in self._pages)
        return chain.from_iterable(page.numbers[name][start:end] for page, start, end in self._parts(positions))

    def search(self, words: Sequence[str]) -> Sequence[int]:
        """The positions of all keys with these words in their names. Words are as `plain` returns them."""
        found = array("I")
        for start, page in zip(self._places, self._pages, strict=False):
            text = plain(page.text)
            if all(word in text for word in words):
                names = text.split("\0")
                here: Sequence[int] = range(len(names))
                for word in words:
                    here = [at for at in here if word in names[at]]
                found.extend([start + at for at in here])
        return found

    # -- pages

    @property
    def _places(self) -> list[int]:
        if not self._starts:
            self._starts = list(accumulate(map(len, self._pages), initial=0))
        return self._starts

    def _parts(self, positions: range) -> Iterator[tuple[_Page, int, int]]:
        """The pages with these positions, and where in them they begin and end."""
        number = bisect_right(self._places, positions.start) - 1
        while number < len(self._pages) and (start := self._places[number]) < positions.stop:
            yield self._pages[number], max(positions.start - start, 0), positions.stop - start
            number += 1

    def _names(self, number: int) -> list[str]:
        page = self._pages[number]
        if self._open[0] is not page:
            self._open = page, page.text.split("\0")
        return self._open[1]

    def _find(self, key: str) -> tuple[int, int]:
        """The page where a key is or would be (-1: there is none), and the place in it (-1: it is not there)."""
        number = max(bisect_right(self._firsts, key) - 1, 0)
        if not self._pages:
            return -1, -1
        names = self._names(number)
        at = bisect_left(names, key)
        return number, at if at < len(names) and names[at] == key else -1

    def _renamed(self, number: int) -> None:
        """The names of the open page have changed."""
        names = self._open[1]
        self._pages[number].text, self._firsts[number] = "\0".join(names), names[0]
        self._starts = []

    def _entry(self, number: int, at: int) -> KeyEntry:
        page = self._pages[number]
        version, size, stored_ms, copies, mode = (column[at] for column in page.numbers.values())
        name, writer = self._names(number)[at], page.writers[at]
        return KeyEntry(name, version, size, 0, mode, stored_ms, 0, stored_by=writer, copies=copies)


class Rows(Sequence[str]):
    """Some keys of a table in some order. They are looked up, so they are valid until keys come or go."""

    def __init__(self, table: KeyTable, positions: Sequence[int]) -> None:
        self._table, self._positions = table, positions

    def __len__(self) -> int:
        return len(self._positions)

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[str]: ...
    def __getitem__(self, at: int | slice) -> str | Sequence[str]:
        if isinstance(at, slice):
            return Rows(self._table, self._positions[at])
        return self._table.name(self._positions[at])

    def __iter__(self) -> Iterator[str]:
        names = list(self._table)
        return map(names.__getitem__, self._positions)

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and name in self._table and self._table.place(name) in self._positions

    def index(self, name: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """ValueError: it is not among them."""
        if name not in self._table:
            raise ValueError(name)
        return self._positions[start:stop].index(self._table.place(name)) + start
