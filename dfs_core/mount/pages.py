"""Pages of directory listings, of which a bounded number stays in memory.

A page covers a range of the names in one directory, so a name can be looked up in a directory of any size. Events only
mark names as changed, because they do not say whether a folder has vanished. A purge also takes its file out of the
pages, or the file would return when the connection is lost.

Names are key components. The name of a subfolder ends with a slash.
"""

from __future__ import annotations

import sys
import time
from bisect import bisect_left, bisect_right
from collections import Counter, OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.mount.directory_dates import DirectoryDates

# The views of a directory. A positive view is a point in time in Unix milliseconds.
PRESENT, REMOVED, VERSIONS = 0, -1, -2
END = chr(sys.maxunicode) * 2  # sorts after all names

_MEMORY_MAX = 64 << 20  # find and du read 100,000 names at once, and then examine them in the order of their inodes
_ITEM_BYTES, _PAGE_BYTES = 330, 1100  # the memory that they take, without the text of the keys
_CHANGED_NAMES_MAX = 32
_FRESH_S = 0.25  # a page is used at least this long, or a flood of changes would cost a request for each name


class Version(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One version of a file. Unlike its number alone, this is unique even after a cluster was restored."""

    key: str
    number: int
    size: int
    mtime_ns: int
    mode: int
    stored_ms: int

    @classmethod
    def of(cls, entry: KeyEntry) -> Version:
        return cls(entry.key, entry.version, entry.size, entry.mtime_ns, entry.mode, entry.stored_ms)


class Subfolder(msgspec.Struct, gc=False):
    """A subfolder in a listing. `mode` is that of its folder entry: 0 if it has none, and None until it is known."""

    mode: int | None = None


Item = Version | Subfolder


class Place(NamedTuple):
    """A directory in one view. `prefix` ends with a slash, unless it is empty or, for VERSIONS, a key."""

    prefix: str
    view: int


@dataclass(eq=False, slots=True)
class Page:
    """All items of a directory whose names are greater than `after` and at most `last`, sorted by name."""

    place: Place
    after: str
    last: str
    items: dict[str, Item]
    changed: tuple[str, ...] = ()  # names for which an event has arrived since
    outdated: bool = False  # any name may have changed
    saved: bool = False  # the disk cache has it
    received_at: float = field(default_factory=time.monotonic)
    memory: int = 0

    @property
    def is_complete(self) -> bool:
        return not self.after and self.last == END

    def is_current(self, name: str = "") -> bool:
        """Return whether the page is still right about `name`, or without a name, about all its names."""
        if name in self.changed if name else self.changed:
            return False
        return not self.outdated or time.monotonic() - self.received_at < _FRESH_S

    def note_change(self, name: str) -> None:
        if len(self.changed) == _CHANGED_NAMES_MAX:
            self.outdated = True
        elif name not in self.changed:
            self.changed += (name,)


class PageTable:
    """The pages in memory. The least recently used ones are dropped."""

    def __init__(self) -> None:
        self._pages: dict[Place, list[Page]] = {}  # sorted, and without overlaps
        self._recent: OrderedDict[Page, None] = OrderedDict()
        self._views = Counter[int]()  # the number of pages of each view
        self._memory = 0
        self.dates = DirectoryDates()
        self.purged_at = float("-inf")  # the time of the last purge

    def covering(self, place: Place, name: str) -> Page | None:
        """Return the page in whose range `name` lies, or None."""
        pages = self._pages.get(place, ())
        at = bisect_left(pages, name, key=_last)
        return pages[at] if at < len(pages) and pages[at].after < name else None

    def continuing(self, place: Place, after: str) -> Page | None:
        """Return the page with the names that follow `after`, or None."""
        pages = self._pages.get(place, ())
        at = bisect_right(pages, after, key=_last)
        return pages[at] if at < len(pages) and pages[at].after <= after else None

    def note_use(self, page: Page) -> None:
        self._recent.move_to_end(page)

    def add(self, page: Page) -> None:
        """Add a page in place of those that it overlaps. It is shortened if its end overlaps a current page."""
        following = self.covering(page.place, page.last) if page.last != END else None
        if following is not None and following.after > page.after and following.is_current():
            page.last = following.after
            page.items = {name: item for name, item in page.items.items() if name <= page.last}
        for old in [old for old in self._pages.get(page.place, ()) if old.after < page.last and page.after < old.last]:
            self._drop(old)
        pages = self._pages.setdefault(page.place, [])
        pages.insert(bisect_left(pages, page.last, key=_last), page)
        text = sum(map(len, page.items)) * 2 + len(page.place.prefix) * (len(page.items) + 1)
        page.memory = _PAGE_BYTES + len(page.items) * _ITEM_BYTES + text
        self._recent[page] = None
        self._memory += page.memory
        self._views[page.place.view] += 1
        while self._memory > _MEMORY_MAX and len(self._recent) > 1:
            self._drop(next(iter(self._recent)))

    def _drop(self, page: Page) -> None:
        del self._recent[page]
        self._memory -= page.memory
        self._pages[page.place].remove(page)
        if not self._pages[page.place]:
            del self._pages[page.place]
        self._views[page.place.view] -= 1
        if not self._views[page.place.view]:
            del self._views[page.place.view]

    def outdate_all(self) -> None:
        self.dates.advance_all(_FRESH_S if self._recent else 0.0)
        for page in self._recent:
            page.outdated = True

    def note_change(self, entry: KeyEntry) -> None:
        """Mark the names that a change affects. A purge has no time, so it also affects the past."""
        self._advance_dates(entry)
        for view in self._views:
            if view == VERSIONS:
                for page in self._pages.get(Place(entry.key, view), ()):
                    page.outdated = True
            elif view <= 0 or entry.stored_ms <= view:
                self._note_change_of_path(entry.key, view, adds=view == PRESENT and not entry.removed)
        if not entry.version:
            self._take_out(entry.key)

    def _take_out(self, purged_key: str) -> None:
        self.purged_at = time.monotonic()
        for page in [*self._pages.get(Place(purged_key, VERSIONS), ())]:
            self._drop(page)
        prefix, name = next(steps_up(purged_key))
        for view in self._views:
            if (holder := self.covering(Place(prefix, view), name)) is not None:
                holder.items.pop(name, None)

    def _advance_dates(self, entry: KeyEntry) -> None:
        """Advance the date of the changed key's directory, and of those above it that may gain or lose a folder."""
        for depth, (prefix, name) in enumerate(steps_up(entry.key)):
            page = self.covering(Place(prefix, PRESENT), name)
            items, changed = (page.items, page.changed) if page is not None and not page.outdated else ({}, ())
            if depth and not entry.removed and name in items and name not in changed:
                return
            is_flooded = page is not None and (page.outdated or len(page.changed) == _CHANGED_NAMES_MAX)
            self.dates.advance(prefix, _FRESH_S if is_flooded else 0.0)
            if any(other != name and other not in changed for other in items):
                return  # the directory existed before and still does

    def _note_change_of_path(self, key: str, view: int, *, adds: bool) -> None:
        """Mark `key`, and the folders above it that may appear, vanish or get another mode."""
        for depth, (prefix, name) in enumerate(steps_up(key)):
            page = self.covering(Place(prefix, view), name)
            changes_mode = depth == 1 and key.endswith(FOLDER_PART)
            if page is not None and not (depth and adds and name in page.items and not changes_mode):
                page.note_change(name)


def steps_up(key: str) -> Iterator[tuple[str, str]]:
    """Yield the prefix and name of `key`, then those of each folder above it."""
    while key:
        start = key.rfind("/", 0, -1) + 1
        yield key[:start], key[start:]
        key = key[:start]


def just_before(name: str) -> str:
    """Return a text that sorts before `name`, with practically no name in between."""
    if not name:
        return ""
    previous = ord(name[-1]) - 1
    if previous == ord("/"):  # the node would take such a text for a key inside a folder
        return f"{name[:-1]}.{END}"
    if not previous:
        return name[:-1]
    return name[:-1] + chr(0xD7FF if previous == 0xDFFF else previous) + END


def version_item_name(number: int) -> str:
    """Return the name of a version in the view VERSIONS."""
    return f"{number:020}"


def _last(page: Page) -> str:
    return page.last
