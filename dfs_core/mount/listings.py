"""The listings of directories, in pages, of which a bounded number stays in memory.

A page covers a range of the names in one directory, so a name can be looked up in a directory of any size. An event
never edits a page into shape: it marks the page as outdated, and the next use fetches it again. Without a connection,
outdated pages are used as they are. The pages that lead to a file that was opened are also saved in the disk cache, so
that the file can be found without a connection after a restart.

Names are key components. The name of a subfolder ends with a slash.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import sys
import time
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple, TypeVar

import msgspec

from dfs_core.client import Client, DfsError, KeyEntry, KeyNotFound
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.mount.connection import Connection, is_offline_error, os_error
from dfs_core.mount.disk_cache import DiskCache

Result = TypeVar("Result")

# The views of a directory. A positive view is a point in time in Unix milliseconds.
PRESENT, REMOVED, VERSIONS = 0, -1, -2

_PAGE_ITEMS = 2000
_LOOKUP_ITEMS = 200  # for a single name in a large directory
_MEMORY_MAX = 32 << 20
_ITEM_BYTES, _PAGE_BYTES = 330, 900  # the memory that they take, without the text of the keys
_MODES_AT_ONCE = 64
_KEPT_SINCE_VALID_S = 5.0
_END = chr(sys.maxunicode) * 2  # sorts after all names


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
class _Page:
    """All items of a directory whose names are greater than `after` and at most `last`, sorted by name."""

    place: Place
    after: str
    last: str
    items: dict[str, Item]
    epoch: int  # the page is current while this equals the epoch of `Listings`
    memory: int = 0
    saved: bool = False

    @property
    def is_complete(self) -> bool:
        return not self.after and self.last == _END


class _SavedPage(msgspec.Struct):
    files: dict[str, Version]
    folders: dict[str, int | None]


class Listings:
    """Lists directories and looks up names, with as few requests as possible."""

    def __init__(self, connection: Connection, cache: DiskCache) -> None:
        self._connection, self._cache = connection, cache
        self._pages: dict[Place, list[_Page]] = {}  # sorted, and without overlaps
        self._recent: OrderedDict[_Page, None] = OrderedDict()
        self._views: dict[int, int] = {}  # the number of pages of each view
        self._memory = 0
        self._epoch = 0
        self._fetching: dict[Place, asyncio.Task[_Page]] = {}
        self._changes_meanwhile: dict[object, list[KeyEntry]] = {}  # for each request in progress
        self._last_parent: Place | None = None
        self._kept_ms, self._kept_checked_at = 0.0, float("-inf")
        connection.on_change, connection.on_gap = self._note_change, self._outdate_all

    # -- queries

    async def get(self, place: Place, name: str) -> Item | None:
        """Return the item with this name, or None if there is none."""
        page = self._covering(place, name)
        if page is None or not self._is_usable(page):
            page = await self._page_with(place, name)
        return page.items.get(name)

    async def batches(self, place: Place, start: str = "") -> AsyncIterator[list[tuple[str, Item]]]:
        """Yield the items whose names are at least `start`, in order."""
        after = _just_before(start)
        while after != _END:
            page = await self._page_after(place, after, _PAGE_ITEMS)
            yield [(name, item) for name, item in page.items.items() if name > after]
            after = page.last

    def files_near(self, place: Place, name: str) -> list[Version]:
        """Return the other files in the page of `name`, beginning with those after it. Sends no request."""
        page = self._covering(place, name)
        files = [(other, item) for other, item in (page.items.items() if page else ()) if isinstance(item, Version)]
        return [item for other, item in files if other > name] + [item for other, item in files if other < name]

    async def mode_of(self, place: Place, name: str, folder: Subfolder) -> int:
        """Return the stored mode of a subfolder, or 0. The modes of the next subfolders are fetched with it."""
        if folder.mode is None and self._connection.online:
            page = self._covering(place, name)
            following = (one for one in (page.items.items() if page else ()) if one[0] > name)
            unknown = [(name, folder)]
            for other, item in following:
                if isinstance(item, Subfolder) and item.mode is None and len(unknown) < _MODES_AT_ONCE:
                    unknown.append((other, item))
            keys = [f"{place.prefix}{other}{FOLDER_PART}" for other, _ in unknown]
            modes = await self._connection.call(lambda client: _folder_modes(client, keys, place.view))
            for (_, item), mode in zip(unknown, modes, strict=True):
                item.mode = mode
        return folder.mode or 0

    async def kept_since_ms(self) -> float:
        """Return the earliest point in time for which the cluster has all files."""
        if self._connection.online and time.monotonic() - self._kept_checked_at > _KEPT_SINCE_VALID_S:
            since = await self._connection.call(lambda client: client.kept_since())
            self._kept_ms, self._kept_checked_at = (time.time() - since.timestamp()) * 1000, time.monotonic()
        return time.time() * 1000 - self._kept_ms if self._kept_ms else 0

    async def check_kept(self, view: int) -> None:
        """Raise ENODATA for a point in time that is too old, because its listings would silently lack files."""
        if view > 0 and view < await self.kept_since_ms():
            raise os_error(errno.ENODATA)

    # -- pages in memory

    def _is_usable(self, page: _Page) -> bool:
        self._recent.move_to_end(page)
        return page.epoch == self._epoch or not self._connection.online

    def _covering(self, place: Place, name: str) -> _Page | None:
        pages = self._pages.get(place, ())
        at = bisect_left(pages, name, key=_last)
        return pages[at] if at < len(pages) and pages[at].after < name else None

    def _continuing(self, place: Place, after: str) -> _Page | None:
        pages = self._pages.get(place, ())
        at = bisect_right(pages, after, key=_last)
        return pages[at] if at < len(pages) and pages[at].after <= after else None

    def _keep(self, page: _Page) -> _Page:
        for old in [old for old in self._pages.get(page.place, ()) if old.after < page.last and page.after < old.last]:
            self._drop(old)
        pages = self._pages.setdefault(page.place, [])
        pages.insert(bisect_left(pages, page.last, key=_last), page)
        text = sum(map(len, page.items)) * 2 + len(page.place.prefix) * len(page.items)
        page.memory = _PAGE_BYTES + len(page.items) * _ITEM_BYTES + text
        self._recent[page] = None
        self._memory += page.memory
        self._views[page.place.view] = self._views.get(page.place.view, 0) + 1
        while self._memory > _MEMORY_MAX and len(self._recent) > 1:
            self._drop(next(iter(self._recent)))
        return page

    def _drop(self, page: _Page) -> None:
        del self._recent[page]
        self._memory -= page.memory
        self._pages[page.place].remove(page)
        if not self._pages[page.place]:
            del self._pages[page.place]
        self._views[page.place.view] -= 1
        if not self._views[page.place.view]:
            del self._views[page.place.view]

    # -- events

    def _outdate_all(self) -> None:
        self._epoch += 1

    def _note_change(self, entry: KeyEntry) -> None:
        for changes in self._changes_meanwhile.values():
            if len(changes) <= _PAGE_ITEMS:
                changes.append(entry)
        self._outdate(entry)

    def _outdate(self, entry: KeyEntry) -> None:
        """Mark the pages that a change affects. A purge has no time, so it affects every view."""
        for view in self._views:
            if view == VERSIONS:
                pages = self._pages.get(Place(entry.key, view), [])
                if not entry.version:  # a history includes the versions under earlier names
                    pages = [page for page in self._recent if page.place.view == view]
                for page in pages:
                    page.epoch = -1
            elif view <= 0 or entry.stored_ms <= view:
                self._outdate_path(entry.key, view, adds=view == PRESENT and not entry.removed)

    def _outdate_path(self, key: str, view: int, *, adds: bool) -> None:
        """Mark the page of `key`, and those of the folders above it that may appear, vanish or get another mode."""
        for depth, (prefix, name) in enumerate(_steps_up(key)):
            page = self._covering(Place(prefix, view), name)
            changes_mode = depth == 1 and key.endswith(FOLDER_PART)
            if page is not None and not (depth and adds and name in page.items and not changes_mode):
                page.epoch = -1

    # -- fetching

    async def _page_with(self, place: Place, name: str) -> _Page:
        try:
            if place not in self._pages or place.view == VERSIONS:
                page = await self._page_after(place, "", _PAGE_ITEMS)
                if name <= page.last:
                    return page
            old = self._covering(place, name)
            if old is not None and old.is_complete:
                page = await self._page_after(place, "", _PAGE_ITEMS)
                if name <= page.last:
                    return page
            after = _just_before(name)
            while (page := await self._page_after(place, after, _LOOKUP_ITEMS)).last < name:
                after = page.last
            return page
        except OSError as error:
            saved = is_offline_error(error) and (self._covering(place, name) or await self._load(place, name))
            if not saved:
                raise
            return saved

    async def _page_after(self, place: Place, after: str, limit: int) -> _Page:
        """Return a page that has the names which follow `after`."""
        try:
            while True:
                page = self._continuing(place, after)
                if page is not None and self._is_usable(page):
                    return page
                if not self._connection.online and (page := await self._load(place)):
                    return page
                if (other := self._fetching.get(place)) is None:
                    break
                await asyncio.shield(other)
            task = self._fetching[place] = asyncio.create_task(self._fetch(place, after, limit))
            return await asyncio.shield(task)
        except OSError as error:
            page = (self._continuing(place, after) or await self._load(place)) if is_offline_error(error) else None
            if page is None:
                raise
            return page

    async def _fetch(self, place: Place, after: str, limit: int) -> _Page:
        """Fetch a page. Changes that arrive in the meantime may be newer than it, so they are applied to it."""
        changes = self._changes_meanwhile[place] = []
        try:
            await self.check_kept(place.view)
            epoch = self._epoch
            if place.view == VERSIONS:
                pages = [await self._fetch_versions(place, epoch)]
            else:
                is_new = place not in self._pages and place.view != REMOVED and not after
                pages = await self._fetch_subtree(place, epoch) if is_new else []
                if not pages or pages[-1].place != place:
                    pages.append(await self._fetch_level(place, after, limit, epoch))
        finally:
            del self._changes_meanwhile[place], self._fetching[place]
        for page in pages:
            page.epoch = epoch if len(changes) <= _PAGE_ITEMS else -1
            self._keep(page)
        for entry in changes:
            self._outdate(entry)
        return pages[-1]

    async def _list(self, request: Callable[[Client, datetime | None], Awaitable[Result]], view: int) -> Result:
        at = _moment(view)
        return await self._connection.call(lambda client: request(client, at))

    async def _fetch_level(self, place: Place, after: str, limit: int, epoch: int) -> _Page:
        prefix, start = place.prefix, after and place.prefix + after
        found = await self._list(
            lambda client, at: client.list_level(
                prefix, after=start, limit=limit, removed=place.view == REMOVED, folders=True, at=at
            ),
            place.view,
        )
        listed: list[tuple[str, Item]] = [(entry.key, Version.of(entry)) for entry in found.entries]
        listed += [(key, Subfolder()) for key in found.folders]
        listed.sort(key=lambda one: one[0])
        # The node lists another Unicode normal form of a prefix that has no keys.
        items = {key[len(prefix) :]: item for key, item in listed if key.startswith(prefix) and key > start}
        last = found.after[len(prefix) :] if found.after and found.after.startswith(prefix) else _END
        return _Page(place, after, last, items, epoch)

    async def _fetch_subtree(self, place: Place, epoch: int) -> list[_Page]:
        """Return the directories that one recursive listing covers completely. `place` is the last, if it is covered.

        A program that lists two directories with the same parent probably walks the tree, so the listing then
        continues into the following ones.
        """
        parent = Place(place.prefix[: place.prefix.rfind("/", 0, -1) + 1], place.view)
        scope = parent.prefix if parent == self._last_parent else place.prefix
        self._last_parent = parent if place.prefix else None
        start = place.prefix if scope != place.prefix else ""
        found = await self._list(
            lambda client, at: client.page_keys(scope, start, _PAGE_ITEMS, folders=True, at=at), place.view
        )
        tree = _group_by_directory([entry for entry in found.entries if entry.key.startswith(scope)], scope)
        own = tree.pop(place.prefix, {})
        tree.pop(scope, None)
        tree[place.prefix] = own
        covered = {prefix: items for prefix, items in tree.items() if not (found.after or "\0").startswith(prefix)}
        if not found.after:
            covered = tree
        for prefix, items in covered.items():
            for name, item in items.items():
                if isinstance(item, Subfolder):
                    own_entry = tree[prefix + name].get(FOLDER_PART)
                    item.mode = own_entry.mode if isinstance(own_entry, Version) else 0
        return [_Page(Place(prefix, place.view), "", _END, items, epoch) for prefix, items in covered.items()]

    async def _fetch_versions(self, place: Place, epoch: int) -> _Page:
        """Return the versions of a file, named by their zero-padded numbers."""

        async def versions(client: Client) -> list[Version]:
            found = []
            with contextlib.suppress(KeyNotFound):
                async for entry in client.history(place.prefix):
                    self._connection.note_progress()
                    if not entry.removed:
                        found.append(Version.of(entry))
            return found

        found = sorted(await self._connection.call(versions), key=lambda version: version.number)
        return _Page(place, "", _END, {version_item_name(one.number): one for one in found}, epoch)

    # -- pages on disk

    async def save_path(self, key: str, view: int) -> None:
        """Save what is needed to find `key` without a connection: small directories whole, else the single name."""
        values = []
        for prefix, name in _steps_up(key):
            page = self._covering(Place(prefix, view), name)
            if page is None or page.saved:
                continue
            page.saved = page.is_complete
            items = page.items if page.is_complete else {name: page.items[name]} if name in page.items else {}
            files = {one: item for one, item in items.items() if isinstance(item, Version)}
            folders = {one: item.mode for one, item in items.items() if isinstance(item, Subfolder)}
            cache_name = self._cache_name(page.place, "" if page.is_complete else name)
            values.append((cache_name, msgspec.msgpack.encode(_SavedPage(files, folders))))
        if values:
            await self._cache.put(values)

    async def _load(self, place: Place, name: str = "") -> _Page | None:
        """Return the saved page of a whole directory or, with `name`, of that name. Returns None if there is none."""
        (value,) = await self._cache.get([self._cache_name(place, name)])
        if value is None:
            return None
        saved = msgspec.msgpack.decode(value, type=_SavedPage)
        items: dict[str, Item] = {**saved.files, **{one: Subfolder(mode) for one, mode in saved.folders.items()}}
        page = _Page(place, "", _END, dict(sorted(items.items())), -1, saved=True)
        return page if name or place in self._pages else self._keep(page)

    def _cache_name(self, place: Place, name: str) -> str:
        return f"listing {self._connection.cluster} {place.view} {place.prefix}{name.rstrip('/')}"


def version_item_name(number: int) -> str:
    """Return the name of a version in the view VERSIONS."""
    return f"{number:020}"


def _last(page: _Page) -> str:
    return page.last


def _moment(view: int) -> datetime | None:
    return datetime.fromtimestamp(view / 1000, UTC) if view > 0 else None


def _just_before(name: str) -> str:
    """Return a text that sorts before `name`, with practically no name in between."""
    if not name:
        return ""
    previous = ord(name[-1]) - 1
    if previous == ord("/"):  # the node would take such a text for a key inside a folder
        return f"{name[:-1]}.{_END}"
    if not previous:
        return name[:-1]
    return name[:-1] + chr(0xD7FF if previous == 0xDFFF else previous) + _END


def _steps_up(key: str) -> Iterator[tuple[str, str]]:
    """Yield the prefix and name of `key`, then those of each folder above it."""
    while key:
        start = key.rfind("/", 0, -1) + 1
        yield key[:start], key[start:]
        key = key[:start]


def _group_by_directory(entries: list[KeyEntry], scope: str) -> dict[str, dict[str, Item]]:
    """Return the items of each directory from `scope` down, by prefix. `entries` must be sorted."""
    tree: dict[str, dict[str, Item]] = {scope: {}}
    for entry in entries:
        item: Item = Version.of(entry)
        for prefix, name in _steps_up(entry.key):
            is_known = prefix in tree
            tree.setdefault(prefix, {})[name] = item
            if is_known:
                break
            item = Subfolder()
    return tree


async def _folder_modes(client: Client, keys: list[str], view: int) -> list[int]:
    """Return the mode of each folder entry, or 0 if it does not exist."""
    if view == PRESENT:
        return [0 if isinstance(one, DfsError) else one[0].mode for one in await client.find_files(keys)]
    pages = await asyncio.gather(*(client.page_keys(key, limit=1, folders=True, at=_moment(view)) for key in keys))
    return [sum(one.mode for one in page.entries if one.key == key) for key, page in zip(keys, pages, strict=True)]
