"""List directories and look up names, from memory if possible, and otherwise with as few requests as possible.

A page has the items in one range of a directory's names (`pages.py`). Only one fetch runs for a directory at a time.
A `Place` is a directory in one *view*: the present, the removed files, the versions of a file, or, if the view is
positive, that point in time in Unix milliseconds.

Without a connection, pages are used even if they are outdated. The pages that lead to a file that was opened are also
saved in the disk cache, so that the file can be found without a connection after they have left the memory.
"""

from __future__ import annotations

import asyncio
import errno
import stat
import time
from collections.abc import AsyncIterator, Iterator
from itertools import islice

import msgspec

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.mount.connection import ReconnectingClient, is_offline_error, os_error
from dfs_core.mount.disk_cache import DiskCache
from dfs_core.mount.page_requests import PAGE_ITEMS, fetch_level, fetch_modes, fetch_subtree, fetch_versions, mode_in
from dfs_core.mount.pages import (
    END,
    PRESENT,
    REMOVED,
    VERSIONS,
    Item,
    Page,
    PageTable,
    Place,
    Subfolder,
    Version,
    just_before,
    steps_up,
)
from dfs_core.util.shield import shield

_LOOKUP_ITEMS = 200  # fetched for a single name in a large directory
_MODES_AT_ONCE = 64
_UNKNOWN_MODE = stat.S_IFDIR | 0o700  # a copy of the folder must not be more public than the original
_KEPT_SINCE_VALID_S = 1.0
_VERSIONS_VALID_S = 0.5  # versions also expire, and are purged under other names, without an event for their file


class _SavedPage(msgspec.Struct):
    files: dict[str, Version]
    folders: dict[str, int | None]


def _encode_items(items: dict[str, Item]) -> bytes:
    files = {name: item for name, item in items.items() if isinstance(item, Version)}
    folders = {name: item.mode for name, item in items.items() if isinstance(item, Subfolder)}
    return msgspec.msgpack.encode(_SavedPage(files, folders))


def _decode_items(value: bytes) -> dict[str, Item]:
    """Return the items of a saved page, sorted by name."""
    saved = msgspec.msgpack.decode(value, type=_SavedPage)
    folders = {name: Subfolder(mode) for name, mode in saved.folders.items()}
    items: dict[str, Item] = {**saved.files, **folders}
    return dict(sorted(items.items()))


class Listings:
    """The listings of one mount. Its methods raise OSError."""

    def __init__(self, connection: ReconnectingClient, cache: DiskCache) -> None:
        self._connection = connection
        self._cache = cache
        self._table = PageTable()
        self.dates = self._table.dates
        self._fetching: dict[Place, asyncio.Task[Page]] = {}
        # For each running fetch, the changes that were reported since it began, or None if some of them were lost.
        self._changes_meanwhile: dict[Place, list[KeyEntry] | None] = {}
        self._last_parent: Place | None = None  # of the directory whose subtree was requested last
        self._history_length_ms = 0.0  # how far back the cluster has all files; 0 if that is not known
        self._history_checked_at = float("-inf")
        connection.on_change = self._note_change
        connection.on_gap = self._note_gap

    # -- queries

    async def find(self, place: Place, *names: str) -> Item | None:
        """Return the item for the first of `names` that exists, or None. The names differ only in a final slash."""
        for name in names:
            try:
                page = await self._page_with(place, name)
            except OSError as error:
                if not is_offline_error(error):
                    raise
                offline_page = await self._offline_page(place, name)
                if offline_page is None:
                    raise
                items = offline_page.items
                return next((items[candidate] for candidate in names if candidate in items), None)
            if name in page.items:
                return page.items[name]
        return None

    async def batches(self, place: Place, start: str = "") -> AsyncIterator[dict[str, Item]]:
        """Yield the items whose names are at least `start`, in order."""
        after = just_before(start)
        while after != END:
            try:
                page = await self._page_after(place, after, PAGE_ITEMS)
            except OSError as error:
                offline_page = self._table.continuing(place, after) or await self._load(place)
                if not is_offline_error(error) or offline_page is None:
                    raise
                page = offline_page
            yield {name: item for name, item in page.items.items() if name > after}
            after = page.last

    def is_current(self, place: Place, version: Version) -> bool:
        """Return whether the batch that contained `version` is still right about all its names. Sends no request."""
        name = version.key.removeprefix(place.prefix)
        page = self._table.covering(place, name)
        return page is not None and page.items.get(name) is version and page.is_current()

    def files_near(self, place: Place, name: str) -> list[Version]:
        """Return the other files in the page of `name`, beginning with those after it. Sends no request."""
        page = self._table.covering(place, name)
        if page is None:
            return []
        files = [(other, item) for other, item in page.items.items() if isinstance(item, Version)]
        later = [item for other, item in files if other > name]
        earlier = [item for other, item in files if other < name]
        return later + earlier

    async def own_mode(self, place: Place) -> int:
        """Return the stored mode of a folder whose parent is not listed, or 0."""
        page = await self._page_after(place, just_before(FOLDER_PART), limit=1, name=FOLDER_PART)
        return mode_in(page.items)

    async def mode_of(self, place: Place, name: str, folder: Subfolder) -> int:
        """Return the stored mode of a subfolder, or 0. The modes of the next subfolders are fetched with it."""
        if folder.mode is None and self._connection.online:
            folders = {name: folder}
            folders.update(islice(self._later_folders_without_mode(place, name), _MODES_AT_ONCE - 1))
            prefixes = [place.prefix + folder_name for folder_name in folders]
            try:
                modes = await self._connection.call(lambda client: fetch_modes(client, prefixes, place.view))
            except OSError as error:
                if not is_offline_error(error):
                    raise
                return _UNKNOWN_MODE
            for item, mode in zip(folders.values(), modes, strict=True):
                item.mode = mode
        return _UNKNOWN_MODE if folder.mode is None else folder.mode

    def _later_folders_without_mode(self, place: Place, name: str) -> Iterator[tuple[str, Subfolder]]:
        page = self._table.covering(place, name)
        if page is None:
            return
        for other, item in page.items.items():
            if other > name and isinstance(item, Subfolder) and item.mode is None:
                yield other, item

    async def kept_since_ms(self) -> float:
        """Return the earliest point in time for which the cluster has all files, or 0 if it is not known."""
        if self._connection.online and time.monotonic() - self._history_checked_at > _KEPT_SINCE_VALID_S:
            since = await self._connection.call(lambda client: client.kept_since())
            self._history_length_ms = (time.time() - since.timestamp()) * 1000
            self._history_checked_at = time.monotonic()
        if not self._history_length_ms:
            return 0
        return time.time() * 1000 - self._history_length_ms

    async def check_kept(self, view: int) -> None:
        """Raise ENODATA for a point in time that is too old, because its listings would silently lack files."""
        if view > 0 and view < await self.kept_since_ms():
            raise os_error(errno.ENODATA)

    # -- events

    def _note_gap(self) -> None:
        """Distrust all pages, also those that are being fetched, because events were lost."""
        self._table.outdate_all()
        self._changes_meanwhile = dict.fromkeys(self._changes_meanwhile, None)

    def _note_change(self, entry: KeyEntry) -> None:
        self._table.note_change(entry)
        for place, changes in self._changes_meanwhile.items():
            if changes is not None and len(changes) < PAGE_ITEMS:
                changes.append(entry)
            else:
                self._changes_meanwhile[place] = None

    # -- fetching

    def _try_page(self, page: Page, name: str) -> bool:
        """Note that `page` is in use, and outdate it if it has expired. Return whether it may answer for `name`."""
        self._table.note_use(page)
        if page.place.view == VERSIONS and time.monotonic() - page.received_at > _VERSIONS_VALID_S:
            page.outdated = True
        if page.place.view != PRESENT and page.received_at <= self._table.purged_at:
            page.outdated = True  # the event of a purge does not have the file's earlier names
        return page.is_current(name) or not self._connection.online

    async def _page_with(self, place: Place, name: str) -> Page:
        """Return a page in whose range `name` lies. The start of a directory is tried first, since most are small."""
        cached_page = self._table.covering(place, name)
        if cached_page is not None and self._try_page(cached_page, name):
            return cached_page
        if not self._connection.online:
            offline_page = await self._offline_page(place, name)
            if offline_page is not None:
                return offline_page
        any_page = cached_page or self._table.continuing(place, "")
        is_known_large = any_page is not None and not any_page.is_complete
        if not is_known_large:
            first_page = await self._page_after(place, "", PAGE_ITEMS, name)
            if name <= first_page.last:
                return first_page
        page = await self._page_after(place, just_before(name), _LOOKUP_ITEMS, name)
        while page.last < name:
            page = await self._page_after(place, page.last, _LOOKUP_ITEMS, name)
        return page

    async def _page_after(self, place: Place, after: str, limit: int, name: str = "") -> Page:
        """Return a page with the names that follow `after`. With `name`, it need only be right about that name."""
        while True:
            page = self._table.continuing(place, after)
            if page is not None and self._try_page(page, name):
                return page
            if not self._connection.online:
                saved_page = await self._load(place)
                if saved_page is not None:
                    return saved_page
            if place not in self._fetching:
                break
            await shield(self._fetching[place])  # it may bring the wanted page
        task = asyncio.create_task(self._fetch(place, after, limit))
        self._fetching[place] = task
        return await shield(task)

    async def _fetch(self, place: Place, after: str, limit: int) -> Page:
        """Fetch a page. Changes that arrive in the meantime may be newer than it, so they are applied to it."""
        self._changes_meanwhile[place] = []
        try:
            await self.check_kept(place.view)
            pages = await self._request(place, after, limit)
        finally:
            del self._fetching[place]
            changes = self._changes_meanwhile.pop(place)
        for page in pages:
            page.outdated = changes is None
            self._table.add(page)
        for entry in changes or ():
            self._table.note_change(entry)
        return pages[-1]

    async def _request(self, place: Place, after: str, limit: int) -> list[Page]:
        """Return the wanted page, preceded by any other pages that came with it."""
        call = self._connection.call
        if place.view == VERSIONS:
            return [await call(lambda client: fetch_versions(client, place, self._connection.note_progress))]
        pages: list[Page] = []
        if not after and self._is_worth_a_subtree(place):
            pages = await self._request_subtree(place)
        has_wanted_page = bool(pages) and pages[-1].place == place
        if not has_wanted_page:
            pages.append(await call(lambda client: fetch_level(client, place, after, limit)))
        return pages

    def _is_worth_a_subtree(self, place: Place) -> bool:
        """Return whether to fetch a directory with its subfolders: if it is not in memory, or small and outdated."""
        if place.view == REMOVED:
            return False
        first_page = self._table.continuing(place, "")
        return first_page is None or (first_page.outdated and first_page.is_complete)

    async def _request_subtree(self, place: Place) -> list[Page]:
        parent = None
        if place.prefix:
            parent_prefix, _ = next(steps_up(place.prefix))
            parent = Place(parent_prefix, place.view)
        scope = place.prefix
        # A program that lists two directories with the same parent probably walks the whole tree.
        if parent is not None and parent == self._last_parent:
            scope = parent.prefix
        self._last_parent = parent
        return await self._connection.call(lambda client: fetch_subtree(client, place, scope))

    # -- pages on disk

    async def save_path(self, key: str, view: int) -> None:
        """Save what is needed to find `key` without a connection: small directories whole, else the single name."""
        values = []
        for prefix, name in steps_up(key):
            page = self._table.covering(Place(prefix, view), name)
            if page is None or page.saved or name not in page.items:
                continue
            if page.is_complete:
                page.saved = True
                values.append((self._cache_name(page.place, ""), _encode_items(page.items)))
            else:
                values.append((self._cache_name(page.place, name), _encode_items({name: page.items[name]})))
        if values:
            await self._cache.put(values)

    async def _offline_page(self, place: Place, name: str) -> Page | None:
        """Return the newest page for `name` that needs no connection, or None."""
        return self._table.covering(place, name) or await self._load(place, name) or await self._load(place)

    async def _load(self, place: Place, name: str = "") -> Page | None:
        """Return the saved page of a whole directory or, with `name`, of that name. Returns None if there is none."""
        (value,) = await self._cache.get([self._cache_name(place, name)])
        if value is None:
            return None
        page = Page(place, "", END, _decode_items(value), outdated=True, saved=True, received_at=float("-inf"))
        is_whole_directory = not name
        if is_whole_directory and not self._connection.online and self._table.continuing(place, "") is None:
            self._table.add(page)  # so that it is not read again for each name
        return page

    def _cache_name(self, place: Place, name: str) -> str:
        return f"listing {self._connection.cluster} {place.view} {place.prefix}{name.rstrip('/')}"
