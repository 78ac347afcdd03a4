"""A memory-efficient table of all keys of a cluster, sorted by name.

As Python objects, a hundred thousand entries take 50 MB, although the screen shows only a few dozen. Here each key
takes about 80 bytes: keys are grouped into pages, the names of a page share one string, and the numbers are stored in
arrays. A `KeyEntry` is created only on access. Each page caches the extremes and the sum of its columns, so that the
totals of a million keys take a millisecond.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from heapq import heappush, heappushpop
from itertools import accumulate, chain
from operator import attrgetter
from typing import overload

from dfs_core.client import KeyEntry
from dfs_tui.widgets.filter import search_form

PAGE_KEYS = 256  # kept small: changing a name rebuilds the page's string, and a lookup splits it into names
NUMBERS = ("version", "size", "stored_ms", "copies", "mode", "chunks")  # the numeric fields that are kept
_INT64_MAX = (1 << 63) - 1  # the largest value that fits an array; only a malicious node reports larger ones
Aggregate = Callable[[Iterable[int]], int]  # sum, min or max
_NAME, _WRITER, _WRITERS = attrgetter("key"), attrgetter("stored_by"), attrgetter("writers")


def end_of(folder: str) -> str:
    """Return the first name that sorts after all keys below `folder`, which ends in a slash."""
    return f"{folder[:-1]}0"  # "0" is the character after "/"


def row_in(folder: str, key: str) -> str:
    """Return the row of `folder` that stands for `key`: the key itself, or the subfolder that contains it."""
    return key[: key.find("/", len(folder)) + 1] or key


class _Aggregates(dict[tuple[Aggregate, str], int]):
    """The sums, minima and maxima of the columns `numbers`, by function and column name. Each is computed on first use.

    A lookup costs no call of a Python function, which matters for totals over thousands of pages.
    """

    __slots__ = ("_numbers",)

    def __init__(self, numbers: dict[str, array[int]]) -> None:
        self._numbers = numbers

    def __missing__(self, key: tuple[Aggregate, str]) -> int:
        function, name = key
        return self.setdefault(key, function(self._numbers[name]))


class _EntryPage:
    """Up to 2 * PAGE_KEYS consecutive keys: their names joined by NUL characters, and an array per numeric field."""

    __slots__ = ("aggregates", "counts", "numbers", "text", "writers")

    def __init__(self, text: str, numbers: dict[str, array[int]], writers: list[str]) -> None:
        self.text, self.numbers, self.writers = text, numbers, writers
        self.aggregates = _Aggregates(numbers)  # a cache, which every change must clear
        self.counts: Counter[tuple[int, bool]] | None = None  # likewise: the result of `count` for all keys

    def __len__(self) -> int:
        return len(self.writers)

    def count(self, start: int, end: int) -> Counter[tuple[int, bool]]:
        """Count the keys from `start` to `end` by their number of copies, and by whether they have chunks."""
        copies, chunks = self.numbers["copies"][start:end], self.numbers["chunks"][start:end]
        return Counter(zip(copies, map(bool, chunks), strict=True))

    def forget(self) -> None:
        """Clear all cached values."""
        self.aggregates.clear()
        self.counts = None

    def forget_copies(self) -> None:
        """Clear the cached values of the column "copies", which changes more often than the others."""
        self.counts = None
        self.aggregates.pop((min, "copies"), None)
        self.aggregates.pop((max, "copies"), None)

    def part(self, names: Sequence[str], start: int, end: int) -> _EntryPage:
        """Return a new page with the keys from `start` to `end`. `names` is the list of all names in this page."""
        numbers = {name: column[start:end] for name, column in self.numbers.items()}
        return _EntryPage("\0".join(names[start:end]), numbers, self.writers[start:end])


def _page_of(entries: Sequence[KeyEntry]) -> _EntryPage:
    numbers = {name: _column(list(map(attrgetter(name), entries))) for name in NUMBERS}
    return _EntryPage("\0".join(map(_NAME, entries)), numbers, list(map(sys.intern, map(_WRITER, entries))))


def _column(values: list[int]) -> array[int]:
    try:
        return array("q", values)
    except OverflowError:
        return array("q", [min(value, _INT64_MAX) for value in values])


class KeyEntryTable(MutableMapping[str, KeyEntry]):
    """A sorted mapping from keys to entries that also supports access by position.

    Only the fields that lists show are stored; the others are 0 or empty in returned entries. Adding or removing a key
    shifts the positions of the keys after it.
    """

    def __init__(self) -> None:
        self._pages: list[_EntryPage] = []
        self._firsts: list[str] = []  # the first name of each page
        self._starts: list[int] = []  # the start position of each page, then the end; empty if it needs recomputing
        self._cached_page: tuple[_EntryPage | None, list[str]] = (None, [])  # the page accessed last, split into names

    # -- by key

    def __len__(self) -> int:
        return self._page_starts[-1]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(page.text.split("\0") for page in self._pages)

    def __getitem__(self, key: str) -> KeyEntry:
        number, at = self._find(key)
        if at < 0:
            raise KeyError(key)
        return self._entry(number, at)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and self._find(key)[1] >= 0

    def sizes(self, keys: Iterable[str]) -> dict[str, int]:
        """Return the size of each of `keys` that exists, in key order. This is much faster than one lookup per key."""
        wanted, found = sorted(keys), dict[str, int]()
        start = bisect_left(wanted, self._firsts[0]) if self._pages else len(wanted)
        while start < len(wanted):
            number = bisect_right(self._firsts, wanted[start]) - 1
            end = bisect_left(wanted, self._firsts[number + 1]) if number + 1 < len(self._pages) else len(wanted)
            page = dict(zip(self._names(number), self._pages[number].numbers["size"], strict=True))
            found |= {key: page[key] for key in wanted[start:end] if key in page}
            start = end
        return found

    def __setitem__(self, key: str, entry: KeyEntry) -> None:
        if "\0" in key:
            return  # no file can have this name
        number, at = self._find(key)
        if number < 0:
            self.add([entry])
            return
        page, names = self._pages[number], self._names(number)
        page.forget()
        if at >= 0:
            for name, column in page.numbers.items():
                column[at] = min(getattr(entry, name), _INT64_MAX)
            page.writers[at] = sys.intern(entry.stored_by)
            return
        at = bisect_left(names, key)
        names.insert(at, key)
        for name, column in page.numbers.items():
            column.insert(at, min(getattr(entry, name), _INT64_MAX))
        page.writers.insert(at, sys.intern(entry.stored_by))
        self._write_back_names(number)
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
        page.forget()
        del names[at], page.writers[at]
        for column in page.numbers.values():
            del column[at]
        if names:
            self._write_back_names(number)
        else:
            del self._pages[number], self._firsts[number]
            self._starts = []

    def values(self) -> Iterator[KeyEntry]:  # type: ignore[override] # callers only iterate
        """Return an iterator over all entries in key order. Each entry is created lazily."""
        return (self._entry(number, at) for number, page in enumerate(self._pages) for at in range(len(page)))

    def add(self, entries: Sequence[KeyEntry]) -> bool:
        """Insert a sorted run of new entries in bulk, and return True.

        Returns False and changes nothing if the keys are not strictly ascending, if one contains NUL, or if the table
        already has a key within their range.
        """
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
            if cut < len(known):  # the new keys fall inside this page, so split it
                page = self._pages[place - 1]
                self._pages[place - 1 : place] = [page.part(known, 0, cut), page.part(known, cut, len(known))]
                self._firsts.insert(place, known[cut])
        pages = [_page_of(entries[start : start + PAGE_KEYS]) for start in range(0, len(entries), PAGE_KEYS)]
        self._pages[place:place] = pages
        self._firsts[place:place] = names[::PAGE_KEYS]
        self._starts = []
        return True

    # -- by position

    def remove(self, positions: range) -> None:
        """Remove the keys in a range of positions."""
        if not positions:
            return
        first = bisect_right(self._page_starts, positions.start) - 1
        parts, kept = list(self._parts(positions)), []
        for page, start, end in parts:
            if start or end < len(page):
                names = page.text.split("\0")
                kept += [page.part(names, *part) for part in ((0, start), (end, len(page))) if part[0] < part[1]]
        self._pages[first : first + len(parts)] = kept
        self._firsts[first : first + len(parts)] = [page.text.partition("\0")[0] for page in kept]
        self._starts = []

    def position_after(self, name: str) -> int:
        """Return the position of the first key that is greater than `name`."""
        return self.position(f"{name}\0")

    def position(self, name: str) -> int:
        """Return the position of the first key that is greater than or equal to `name`."""
        number = max(bisect_right(self._firsts, name) - 1, 0)
        return self._page_starts[number] + bisect_left(self._names(number), name) if self._pages else 0

    def below(self, folder: str) -> range:
        """Return the positions of all keys below `folder`, which ends in a slash, or of all keys if `folder` is ""."""
        return range(self.position(folder), self.position(end_of(folder))) if folder else range(len(self))

    def name(self, position: int) -> str:
        """Return the key at `position`."""
        number = bisect_right(self._page_starts, position) - 1
        return self._names(number)[position - self._page_starts[number]]

    def first_deeper(self, positions: range, slashes: int) -> int:
        """Return the first of `positions` whose key has more than `slashes` slashes, or the end of the range.

        All keys in the range must have at least that many.
        """
        base = positions.start
        for page, start, end in self._parts(positions):
            if end - start < len(page) or page.text.count("/") > slashes * len(page):
                names = self._names(bisect_right(self._page_starts, base) - 1)
                for at in range(start, end):
                    if names[at].count("/") > slashes:
                        return base + at - start
            base += end - start
        return positions.stop

    def names(self, positions: range) -> list[str]:
        """Return the keys in a range of positions."""
        return [name for page, start, end in self._parts(positions) for name in page.text.split("\0")[start:end]]

    def column(self, name: str, positions: range | None = None) -> Iterator[int]:
        """Iterate over the numeric field `name` of the keys in a range of positions, or of all keys by default."""
        if positions is None:
            return chain.from_iterable(page.numbers[name] for page in self._pages)
        return chain.from_iterable(page.numbers[name][start:end] for page, start, end in self._parts(positions))

    def aggregate(self, function: Aggregate, name: str, positions: range) -> int:
        """Return the `sum`, `min` or `max` of the field `name` in a range of positions, which must not be empty."""
        whole, edges = self._cover(positions)
        key = function, name
        values = [page.aggregates[key] for page in whole]
        return function([*values, *(function(page.numbers[name][start:end]) for page, start, end in edges)])

    def newest(self, count: int) -> list[tuple[int, int, str]]:
        """Return the time, the version and the name of the `count` keys that were stored last, newest first."""
        found: list[tuple[int, int, int]] = []  # a heap of (time, version, position)
        latest = [
            (page.aggregates[max, "stored_ms"], page.aggregates[max, "version"], number)
            for number, page in enumerate(self._pages)
        ]
        for *bound, number in sorted(latest, reverse=True):
            if len(found) >= count and (not found or tuple(bound) < found[0][:2]):
                break
            columns, start = self._pages[number].numbers, self._page_starts[number]
            for at, when in enumerate(zip(columns["stored_ms"], columns["version"], strict=True), start):
                (heappush if len(found) < count else heappushpop)(found, (*when, at))
        return [(stored_ms, version, self.name(at)) for stored_ms, version, at in sorted(found, reverse=True)]

    # -- copies

    def set_copies(self, counted: KeyEntry) -> bool:
        """Take over the number of copies of `counted` if the table has that version. Return whether it has changed."""
        number, at = self._find(counted.key)
        if at < 0:
            return False
        page, copies = self._pages[number], min(counted.copies, _INT64_MAX)
        if page.numbers["version"][at] != counted.version or page.numbers["copies"][at] == copies:
            return False
        page.numbers["copies"][at] = copies
        page.forget_copies()
        return True

    def fill_copies(self, positions: range, *, inline: int, chunked: int) -> None:
        """Set the number of copies of all keys in a range: to `chunked`, or to `inline` for files without chunks."""
        for page, start, end in self._parts(positions):
            if page.aggregates[min, "chunks"] or not page.aggregates[max, "chunks"]:
                values = array("q", [chunked if page.numbers["chunks"][0] else inline]) * (end - start)
            else:
                values = array("q", [chunked if chunks else inline for chunks in page.numbers["chunks"][start:end]])
            page.numbers["copies"][start:end] = values
            page.forget_copies()

    def count_by_copies(self, positions: range, *, chunked: bool = False) -> Counter[int]:
        """Return how many keys in a range of positions have each number of copies. `chunked` skips inline files."""
        whole, edges = self._cover(positions)
        counts = [page.count(start, end) for page, start, end in edges]
        for page in whole:
            page.counts = page.counts or page.count(0, len(page))
            counts.append(page.counts)
        found = Counter[int]()
        for (copies, has_chunks), keys in chain.from_iterable(each.items() for each in counts):
            if has_chunks or not chunked:
                found[copies] += keys
        return found

    def with_copies(self, wanted: range, positions: range, *, chunked: bool = False) -> Iterator[int]:
        """Iterate over those `positions` whose number of copies is in `wanted`. `chunked` skips inline files."""
        base = positions.start
        for page, start, end in self._parts(positions):
            known = page.aggregates
            has_files = not chunked or known[max, "chunks"]
            if has_files and known[min, "copies"] < wanted.stop and known[max, "copies"] >= wanted.start:
                copies, chunks = page.numbers["copies"], page.numbers["chunks"]
                for at in range(start, end):
                    if copies[at] in wanted and (not chunked or chunks[at]):
                        yield base + at - start
            base += end - start

    # -- searching

    def search(self, words: Sequence[str], accepts: Sequence[Callable[[str], object]], among: range) -> Sequence[int]:
        """Return the positions in `among` of the keys that contain all of `words` and pass all tests in `accepts`.

        Both are applied to the `search_form` of a key.
        """
        if not words and not accepts:
            return among
        found = array("I")
        for start, page in zip(self._page_starts, self._pages, strict=False):
            if start >= among.stop:
                break
            text = search_form(page.text)
            if all(word in text for word in words):
                names = text.split("\0")
                here: Sequence[int] = range(max(among.start - start, 0), min(among.stop - start, len(names)))
                for word in words:
                    here = [at for at in here if word in names[at]]
                for test in accepts:
                    here = [at for at in here if test(names[at])]
                found.extend([start + at for at in here])
        return found

    # -- pages

    @property
    def _page_starts(self) -> list[int]:
        if not self._starts:
            self._starts = list(accumulate(map(len, map(_WRITERS, self._pages)), initial=0))
        return self._starts

    def _parts(self, positions: range) -> Iterator[tuple[_EntryPage, int, int]]:
        """Yield each page that overlaps `positions`, with the start and end of the range relative to that page."""
        number = bisect_right(self._page_starts, positions.start) - 1
        starts, first, stop = self._page_starts, positions.start, positions.stop
        while positions and number < len(self._pages) and (start := starts[number]) < stop:
            yield self._pages[number], max(first - start, 0), min(stop, starts[number + 1]) - start
            number += 1

    def _cover(self, positions: range) -> tuple[list[_EntryPage], list[tuple[_EntryPage, int, int]]]:
        """Return the pages that lie within `positions`, and the parts of the pages at its two ends, as in `_parts`."""
        starts = self._page_starts
        first, end = bisect_left(starts, positions.start), bisect_right(starts, positions.stop) - 1
        if first >= end:
            return [], list(self._parts(positions))
        edges = range(positions.start, starts[first]), range(starts[end], positions.stop)
        return self._pages[first:end], [part for edge in edges for part in self._parts(edge)]

    def _names(self, number: int) -> list[str]:
        page = self._pages[number]
        if self._cached_page[0] is not page:
            self._cached_page = page, page.text.split("\0")
        return self._cached_page[1]

    def _find(self, key: str) -> tuple[int, int]:
        """Return the number of the page where `key` is or belongs, and the key's index in that page.

        The index is -1 if the key is absent. Both are -1 if the table is empty.
        """
        number = max(bisect_right(self._firsts, key) - 1, 0)
        if not self._pages:
            return -1, -1
        names = self._names(number)
        at = bisect_left(names, key)
        return number, at if at < len(names) and names[at] == key else -1

    def _write_back_names(self, number: int) -> None:
        """Write the cached list of names back to page `number` after a name was inserted or deleted."""
        names = self._cached_page[1]
        self._pages[number].text, self._firsts[number] = "\0".join(names), names[0]
        self._starts = []

    def _entry(self, number: int, at: int) -> KeyEntry:
        page = self._pages[number]
        version, size, stored_ms, copies, mode, chunks = (column[at] for column in page.numbers.values())
        name, writer = self._names(number)[at], page.writers[at]
        return KeyEntry(name, version, size, 0, mode, stored_ms, chunks, stored_by=writer, copies=copies)


class KeySequence(Sequence[str]):
    """A lazy sequence of the keys at the given positions of a `KeyEntryTable`.

    It is valid only until a key is added to or removed from the table, because that shifts the positions.
    """

    def __init__(self, table: KeyEntryTable, positions: Sequence[int]) -> None:
        self._table, self._positions = table, positions

    def __len__(self) -> int:
        return len(self._positions)

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[str]: ...
    def __getitem__(self, at: int | slice) -> str | Sequence[str]:
        if isinstance(at, slice):
            return KeySequence(self._table, self._positions[at])
        return self._table.name(self._positions[at])

    def __iter__(self) -> Iterator[str]:
        names = list(self._table)
        return map(names.__getitem__, self._positions)

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and name in self._table and self._table.position(name) in self._positions

    def index(self, name: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of the key `name`. Raises ValueError if it is not in this sequence."""
        if name not in self._table:
            raise ValueError(name)
        return self._positions.index(self._table.position(name))
