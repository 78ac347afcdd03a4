"""A memory-efficient table of all keys of a cluster, sorted by name.

As Python objects, a hundred thousand entries take 50 MB, although the screen shows only a few dozen. Here each key
takes about 80 bytes: keys are grouped into pages, the names of a page share one string, and the numbers are stored in
arrays. A `KeyRow` is created only on access. Each page caches the extremes and the sum of its columns, so that the
totals of a million keys take a millisecond.

A key is also called a *name*. A *column* is the array of one numeric *field* of the entries, such as "size".
A file is *chunked* if its field "chunks" is not 0. Any other file is *inline*.

A key's *position* is its index in the whole table, and its *offset* is its index within its page. The pages are in key
order, and none is empty. `start` and `end` are always offsets, and exclude `end`.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from itertools import accumulate, chain
from operator import attrgetter
from typing import Any, NamedTuple, overload

from dfs_core.client import KeyEntry
from dfs_tui.files.key_row import KeyRow
from dfs_tui.widgets.filter import search_form

PAGE_KEYS = 256  # kept small: changing a name rebuilds the page's string, and a lookup splits it into names
NUMBERS = tuple(field for field in KeyRow.__struct_fields__ if field not in ("key", "author"))
_INT64_MAX = (1 << 63) - 1  # the largest value that fits an array; only a malicious node reports larger ones
Aggregate = Callable[[Iterable[int]], int]  # sum, min or max
_KEY_OF_ENTRY = attrgetter("key")
_WRITER_OF_ENTRY = attrgetter("author")
_WRITERS_OF_PAGE = attrgetter("writers")


def end_of(folder: str) -> str:
    """Return the first name that sorts after all keys below `folder`, which ends in a slash."""
    return f"{folder[:-1]}0"  # "0" is the character after "/"


def row_in(folder: str, key: str) -> str:
    """Return the row of `folder` that stands for `key`: the key itself, or the subfolder that contains it."""
    slash = key.find("/", len(folder))
    return key if slash < 0 else key[: slash + 1]


class _Aggregates(dict[tuple[Aggregate, str], int]):
    """The sums, minima and maxima of the columns `numbers`, by function and field. Each is computed on first use.

    A lookup costs no call of a Python function, which matters for totals over thousands of pages.
    """

    __slots__ = ("_numbers",)

    def __init__(self, numbers: dict[str, array[int]]) -> None:
        self._numbers = numbers

    def __missing__(self, key: tuple[Aggregate, str]) -> int:
        function, field = key
        return self.setdefault(key, function(self._numbers[field]))


class _EntryPage:
    """Up to 2 * PAGE_KEYS consecutive keys: their names joined by NUL characters, and an array per numeric field."""

    __slots__ = ("aggregates", "counts", "numbers", "text", "writers")

    def __init__(self, text: str, numbers: dict[str, array[int]], writers: list[str]) -> None:
        self.text = text
        self.numbers = numbers  # a column for each field in NUMBERS
        self.writers = writers  # the author of each key
        self.aggregates = _Aggregates(numbers)  # a cache, which every change must clear
        self.counts: Counter[tuple[int, bool]] | None = None  # likewise: the result of `count` for all keys

    def __len__(self) -> int:
        return len(self.writers)

    def count(self, start: int, end: int) -> Counter[tuple[int, bool]]:
        """Count the keys from `start` to `end` by the pair (number of copies, whether the file is chunked)."""
        copies = self.numbers["copies"][start:end]
        chunks = self.numbers["chunks"][start:end]
        return Counter(zip(copies, map(bool, chunks), strict=True))

    def clear_caches(self) -> None:
        self.aggregates.clear()
        self.counts = None

    def clear_copies_caches(self) -> None:
        """Clear the cached values of the column "copies", which changes more often than the others."""
        self.counts = None
        for function in (sum, min, max):
            self.aggregates.pop((function, "copies"), None)

    def excerpt(self, names: Sequence[str], start: int, end: int) -> _EntryPage:
        """Return a new page with the keys from `start` to `end`. `names` is the list of all names in this page."""
        numbers = {field: column[start:end] for field, column in self.numbers.items()}
        return _EntryPage("\0".join(names[start:end]), numbers, self.writers[start:end])


class _PagePart(NamedTuple):
    """The keys of `page` from the offset `start` to the offset `end`."""

    page: _EntryPage
    start: int
    end: int
    page_position: int  # the position of the page's first key: adding an offset gives the position of that key


def _page_of(entries: Sequence[KeyEntry | KeyRow]) -> _EntryPage:
    numbers = {field: _column(list(map(attrgetter(field), entries))) for field in NUMBERS}
    text = "\0".join(map(_KEY_OF_ENTRY, entries))
    writers = list(map(sys.intern, map(_WRITER_OF_ENTRY, entries)))  # interned, because few values repeat very often
    return _EntryPage(text, numbers, writers)


def _column(values: list[int]) -> array[int]:
    try:
        return array("q", values)
    except OverflowError:
        return array("q", [min(value, _INT64_MAX) for value in values])


class KeyEntryTable(MutableMapping[str, KeyRow]):
    """A sorted mapping from keys to their rows that also supports access by position.

    Adding or removing a key shifts the positions of the keys after it.
    """

    def __init__(self) -> None:
        self._pages: list[_EntryPage] = []
        self._first_names: list[str] = []  # the first name of each page
        self._starts: list[int] = []  # the start position of each page, then the end; empty if it needs recomputing
        self._cached_page: _EntryPage | None = None  # the page that was accessed last
        self._cached_names: list[str] = []  # its text, split into names

    # -- by key

    def __len__(self) -> int:
        return self._page_starts[-1]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(page.text.split("\0") for page in self._pages)

    def __getitem__(self, key: str) -> KeyRow:
        if (found := self._find(key)) is None:
            raise KeyError(key)
        return self._entry(*found)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and self._find(key) is not None

    def sizes(self, keys: Iterable[str]) -> dict[str, int]:
        """Return the size of each of `keys` that exists, in key order. This is much faster than one lookup per key."""
        sizes: dict[str, int] = {}
        if not self._pages:
            return sizes
        wanted = sorted(keys)
        done = bisect_left(wanted, self._first_names[0])  # skips those that sort before every key of the table
        while done < len(wanted):  # each round looks up `wanted[done:next_done]`, which belong to one page
            page_number = self._page_for(wanted[done])
            is_last_page = page_number + 1 == len(self._pages)
            next_done = len(wanted) if is_last_page else bisect_left(wanted, self._first_names[page_number + 1])
            sizes_in_page = dict(zip(self._names(page_number), self._pages[page_number].numbers["size"], strict=True))
            sizes |= {key: sizes_in_page[key] for key in wanted[done:next_done] if key in sizes_in_page}
            done = next_done
        return sizes

    def __setitem__(self, key: str, entry: KeyRow) -> None:
        if "\0" in key:
            return  # no file can have this name
        if not self._pages:
            self.try_add([entry])
            return
        page_number = self._page_for(key)
        page = self._pages[page_number]
        names = self._names(page_number)
        page.clear_caches()
        offset = bisect_left(names, key)
        if offset < len(names) and names[offset] == key:  # the key exists
            for field, column in page.numbers.items():
                column[offset] = min(getattr(entry, field), _INT64_MAX)
            page.writers[offset] = sys.intern(entry.author)
            return
        names.insert(offset, key)
        for field, column in page.numbers.items():
            column.insert(offset, min(getattr(entry, field), _INT64_MAX))
        page.writers.insert(offset, sys.intern(entry.author))
        self._write_back_names(page_number, names)
        if len(names) > 2 * PAGE_KEYS:
            self._split_page(page_number, PAGE_KEYS)

    def __delitem__(self, key: str) -> None:
        if (found := self._find(key)) is None:
            raise KeyError(key)
        page_number, offset = found
        page = self._pages[page_number]
        names = self._names(page_number)
        page.clear_caches()
        del names[offset], page.writers[offset]
        for column in page.numbers.values():
            del column[offset]
        if names:
            self._write_back_names(page_number, names)
        else:
            del self._pages[page_number], self._first_names[page_number]
            self._starts = []

    def values(self) -> Iterator[KeyRow]:  # type: ignore[override] # callers only iterate
        """Return an iterator over all entries in key order. Each entry is created lazily."""
        return (
            self._entry(page_number, offset)
            for page_number, page in enumerate(self._pages)
            for offset in range(len(page))
        )

    def try_add(self, entries: Sequence[KeyEntry | KeyRow]) -> bool:
        """Insert a sorted run of new entries in bulk, and return True.

        Returns False and changes nothing if the keys are not strictly ascending, if one contains NUL, or if the table
        already has a key within their range.
        """
        names = list(map(_KEY_OF_ENTRY, entries))
        if sorted(set(names)) != names or "\0" in "".join(names):
            return False
        if not names:
            return True
        last_name = names[-1]
        next_page = bisect_right(self._first_names, names[0])  # the new pages go before this one
        previous_names = self._names(next_page - 1) if next_page > 0 else []
        offset = bisect_left(previous_names, names[0])
        later_names = previous_names[offset:] or self._first_names[next_page:]  # the first would follow the new keys
        if later_names and later_names[0] <= last_name:
            return False
        if offset < len(previous_names):  # the new keys fall inside the previous page
            self._split_page(next_page - 1, offset)
        pages = [_page_of(entries[first : first + PAGE_KEYS]) for first in range(0, len(entries), PAGE_KEYS)]
        self._pages[next_page:next_page] = pages
        self._first_names[next_page:next_page] = names[::PAGE_KEYS]
        self._starts = []
        return True

    # -- by position

    def remove(self, positions: range) -> None:
        """Remove the keys in a range of positions."""
        if not positions:
            return
        first_page = self._page_at(positions.start)
        parts = list(self._parts(positions))
        remainders = []  # the keys before and after the range in its first and last page
        for page, start, end, _ in parts:
            if start > 0:
                remainders.append(page.excerpt(page.text.split("\0"), 0, start))
            if end < len(page):
                remainders.append(page.excerpt(page.text.split("\0"), end, len(page)))
        affected = slice(first_page, first_page + len(parts))
        self._pages[affected] = remainders
        self._first_names[affected] = [page.text.partition("\0")[0] for page in remainders]
        self._starts = []

    def position_after(self, name: str) -> int:
        """Return the position of the first key that is greater than `name`."""
        return self.position(f"{name}\0")  # the smallest string that is greater than `name`

    def position(self, name: str) -> int:
        """Return the position of the first key that is greater than or equal to `name`."""
        if not self._pages:
            return 0
        page_number = self._page_for(name)
        return self._page_starts[page_number] + bisect_left(self._names(page_number), name)

    def below(self, folder: str) -> range:
        """Return the positions of all keys below `folder`, which ends in a slash, or of all keys if `folder` is ""."""
        return range(self.position(folder), self.position(end_of(folder))) if folder else range(len(self))

    def name(self, position: int) -> str:
        """Return the key at `position`."""
        page_number = bisect_right(self._page_starts, position) - 1
        return self._names(page_number)[position - self._page_starts[page_number]]

    def first_deeper(self, positions: range, slashes: int) -> int:
        """Return the first of `positions` whose key has more than `slashes` slashes, or the end of the range.

        All keys in the range must have at least that many.
        """
        for page, start, end, page_position in self._parts(positions):
            # For a whole page, the total number of slashes shows whether any key has more than the minimum.
            is_whole_page = end - start == len(page)
            if not is_whole_page or page.text.count("/") > slashes * len(page):
                names = self._names(self._page_at(page_position))
                for offset in range(start, end):
                    if names[offset].count("/") > slashes:
                        return page_position + offset
        return positions.stop

    def names(self, positions: range) -> list[str]:
        """Return the keys in a range of positions."""
        return [name for part in self._parts(positions) for name in part.page.text.split("\0")[part.start : part.end]]

    def column(self, field: str, positions: range | None = None) -> Iterator[int]:
        """Iterate over the numeric `field` of the keys in a range of positions, or of all keys by default."""
        if positions is None:
            return chain.from_iterable(page.numbers[field] for page in self._pages)
        return chain.from_iterable(part.page.numbers[field][part.start : part.end] for part in self._parts(positions))

    def aggregate(self, function: Aggregate, field: str, positions: range) -> int:
        """Return the `sum`, `min` or `max` of `field` in a range of positions, which must not be empty."""
        whole_pages, edges = self._whole_pages_and_edges(positions)
        cache_key = function, field
        values = [page.aggregates[cache_key] for page in whole_pages]
        values += [function(edge.page.numbers[field][edge.start : edge.end]) for edge in edges]
        return function(values)

    # -- copies

    def set_copies(self, entry: KeyEntry) -> bool:
        """Take over the number of copies of `entry` if the table has that version. Return whether it has changed."""
        if (found := self._find(entry.key)) is None:
            return False
        page_number, offset = found
        page = self._pages[page_number]
        copies = min(entry.copies, _INT64_MAX)
        if page.numbers["version"][offset] != entry.version or page.numbers["copies"][offset] == copies:
            return False
        page.numbers["copies"][offset] = copies
        page.clear_copies_caches()
        return True

    def fill_copies(self, positions: range, *, inline_copies: int, chunked_copies: int) -> None:
        """Set the number of copies of all keys in a range, according to whether each file is inline or chunked."""
        for page, start, end, _ in self._parts(positions):
            if page.aggregates[min, "chunks"] != 0:  # a shortcut: all files of the page are chunked
                values = array("q", [chunked_copies]) * (end - start)
            elif page.aggregates[max, "chunks"] == 0:  # likewise: all are inline
                values = array("q", [inline_copies]) * (end - start)
            else:
                chunk_counts = page.numbers["chunks"][start:end]
                values = array("q", [inline_copies if chunks == 0 else chunked_copies for chunks in chunk_counts])
            page.numbers["copies"][start:end] = values
            page.clear_copies_caches()

    def count_by_copies(self, positions: range, *, skip_inline: bool = False) -> Counter[int]:
        """Return how many keys in a range of positions have each number of copies."""
        whole_pages, edges = self._whole_pages_and_edges(positions)
        page_counts = [edge.page.count(edge.start, edge.end) for edge in edges]
        for page in whole_pages:
            if page.counts is None:
                page.counts = page.count(0, len(page))
            page_counts.append(page.counts)
        keys_by_copies = Counter[int]()
        for (copies, is_chunked), key_count in chain.from_iterable(each.items() for each in page_counts):
            if skip_inline and not is_chunked:
                continue
            keys_by_copies[copies] += key_count
        return keys_by_copies

    def with_copies(self, wanted: range, positions: range, *, skip_inline: bool = False) -> Iterator[int]:
        """Iterate over those `positions` whose number of copies is in `wanted`."""
        for page, start, end, page_position in self._parts(positions):
            extremes = page.aggregates  # they rule out most pages without a look at the keys
            if skip_inline and extremes[max, "chunks"] == 0:
                continue
            if extremes[min, "copies"] >= wanted.stop or extremes[max, "copies"] < wanted.start:
                continue
            copies = page.numbers["copies"]
            chunks = page.numbers["chunks"]
            for offset in range(start, end):
                if skip_inline and chunks[offset] == 0:
                    continue
                if copies[offset] in wanted:
                    yield page_position + offset

    # -- searching

    def search(self, words: Sequence[str], accepts: Sequence[Callable[[str], object]], among: range) -> Sequence[int]:
        """Return the positions in `among` of the keys that contain all of `words` and pass all tests in `accepts`.

        Both are applied to the `search_form` of a key.
        """
        if not words and not accepts:
            return among
        found = array("I")
        for page_position, page in zip(self._page_starts, self._pages, strict=False):
            if page_position >= among.stop:
                break
            text = search_form(page.text)
            if all(word in text for word in words):
                names = text.split("\0")
                start = max(among.start - page_position, 0)
                end = min(among.stop - page_position, len(names))
                offsets: Sequence[int] = range(start, end)
                for word in words:
                    offsets = [offset for offset in offsets if word in names[offset]]
                for test in accepts:
                    offsets = [offset for offset in offsets if test(names[offset])]
                found.extend([page_position + offset for offset in offsets])
        return found

    # -- pages

    @property
    def _page_starts(self) -> list[int]:
        if not self._starts:
            page_lengths = map(len, map(_WRITERS_OF_PAGE, self._pages))  # faster than each page's `__len__`
            self._starts = list(accumulate(page_lengths, initial=0))
        return self._starts

    def _page_at(self, position: int) -> int:
        """Return the number of the page that has `position`."""
        return bisect_right(self._page_starts, position) - 1

    def _page_for(self, name: str) -> int:
        """Return the number of the page where `name` is or belongs. The table must not be empty."""
        page_number = bisect_right(self._first_names, name) - 1
        return page_number if page_number >= 0 else 0

    def _parts(self, positions: range) -> Iterator[_PagePart]:
        """Yield the part of each page that lies within `positions`."""
        if not positions:
            return
        starts = self._page_starts
        end_page = min(bisect_left(starts, positions.stop), len(self._pages))
        for page_number in range(self._page_at(positions.start), end_page):
            page_position, next_page_position = starts[page_number], starts[page_number + 1]
            # Calls of `max` and `min` would be slower, which counts with thousands of pages.
            start = positions.start - page_position if positions.start > page_position else 0
            end = (positions.stop if positions.stop < next_page_position else next_page_position) - page_position
            yield _PagePart(self._pages[page_number], start, end, page_position)

    def _whole_pages_and_edges(self, positions: range) -> tuple[list[_EntryPage], list[_PagePart]]:
        """Return the pages that lie wholly within `positions`, and the `_parts` of the pages at the two edges."""
        starts = self._page_starts
        first_page = bisect_left(starts, positions.start)
        end_page = bisect_right(starts, positions.stop) - 1
        if first_page >= end_page:
            return [], list(self._parts(positions))
        before = range(positions.start, starts[first_page])
        after = range(starts[end_page], positions.stop)
        return self._pages[first_page:end_page], [*self._parts(before), *self._parts(after)]

    def _split_page(self, page_number: int, offset: int) -> None:
        """Replace a page with two, the second of which begins with the key at `offset`."""
        page = self._pages[page_number]
        names = self._names(page_number)
        self._pages[page_number : page_number + 1] = [
            page.excerpt(names, 0, offset),
            page.excerpt(names, offset, len(names)),
        ]
        self._first_names.insert(page_number + 1, names[offset])
        self._starts = []

    def _names(self, page_number: int) -> list[str]:
        """Return the keys of a page. The list is the cache itself: after changing it, call `_write_back_names`."""
        page = self._pages[page_number]
        if self._cached_page is not page:
            self._cached_page = page
            self._cached_names = page.text.split("\0")
        return self._cached_names

    def _find(self, key: str) -> tuple[int, int] | None:
        """Return the number of the page that has `key` and the key's offset in it, or None if the key is absent."""
        if not self._pages:
            return None
        page_number = self._page_for(key)
        names = self._names(page_number)
        offset = bisect_left(names, key)
        if offset < len(names) and names[offset] == key:
            return page_number, offset
        return None

    def _write_back_names(self, page_number: int, names: list[str]) -> None:
        """Write the result of `_names` back to its page, after a name was inserted into it or deleted from it."""
        self._pages[page_number].text = "\0".join(names)
        self._first_names[page_number] = names[0]
        self._starts = []

    def _entry(self, page_number: int, offset: int) -> KeyRow:
        page = self._pages[page_number]
        numbers: dict[str, Any] = {field: column[offset] for field, column in page.numbers.items()}
        key = self._names(page_number)[offset]
        return KeyRow(key, author=page.writers[offset], **numbers)


class KeySequence(Sequence[str]):
    """A lazy sequence of the keys at the given positions of a `KeyEntryTable`.

    It is valid only until a key is added to or removed from the table, because that shifts the positions.
    """

    def __init__(self, table: KeyEntryTable, positions: Sequence[int]) -> None:
        self._table = table
        self._positions = positions

    def __len__(self) -> int:
        return len(self._positions)

    @overload
    def __getitem__(self, index: int) -> str: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[str]: ...
    def __getitem__(self, index: int | slice) -> str | Sequence[str]:
        if isinstance(index, slice):
            return KeySequence(self._table, self._positions[index])
        return self._table.name(self._positions[index])

    def __iter__(self) -> Iterator[str]:
        names = list(self._table)
        return map(names.__getitem__, self._positions)

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and name in self._table and self._table.position(name) in self._positions

    def index(self, name: str) -> int:  # type: ignore[override] # no caller limits the range
        """Return the index of the key `name`. Raises ValueError if it is not in this sequence."""
        if name not in self._table:
            raise ValueError(name)
        return self._positions.index(self._table.position(name))
