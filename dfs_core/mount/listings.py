"""List directories and look up names, from memory if possible, and otherwise with as few requests as possible.

Without a connection, pages are used even if they are outdated. The pages that lead to a file that was opened are also
saved in the disk cache, so that the file can be found without a connection after they have left the memory.
"""

from __future__ import annotations

import asyncio
import errno
import stat
import time
from collections.abc import AsyncIterator
from itertools import islice

import msgspec

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.mount.connection import ReconnectingClient, is_offline_error, os_error
from dfs_core.mount.disk_cache import DiskCache
from dfs_core.mount.page_requests import PAGE_ITEMS, fetch_level, fetch_modes, fetch_subtree, fetch_versions, mode_in
from dfs_core.mount.pages import (
    END,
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


class Listings:
    """The listings of one mount. Its methods raise OSError."""

    def __init__(self, connection: ReconnectingClient, cache: DiskCache) -> None:
        self._connection, self._cache = connection, cache
        self._table = PageTable()
        self.dates = self._table.dates
        self._fetching: dict[Place, asyncio.Task[Page]] = {}
        self._changes_meanwhile: dict[Place, list[KeyEntry] | None] = {}  # for each fetch; None if some are missing
        self._last_parent: Place | None = None
        self._kept_ms, self._kept_checked_at = 0.0, float("-inf")
        connection.on_change, connection.on_gap = self._note_change, self._note_gap

    # -- queries

    async def find(self, place: Place, *names: str) -> Item | None:
        """Return the item for the first of `names` that exists, or None. The names differ only in a final slash."""
        for name in names:
            try:
                page = await self._page_with(place, name)
            except OSError as error:
                if not is_offline_error(error) or (known := await self._known_page(place, name)) is None:
                    raise
                return next((known.items[one] for one in names if one in known.items), None)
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
                known = self._table.continuing(place, after) or await self._load(place)
                if not is_offline_error(error) or known is None:
                    raise
                page = known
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
        files = [(other, item) for other, item in (page.items.items() if page else ()) if isinstance(item, Version)]
        return [item for other, item in files if other > name] + [item for other, item in files if other < name]

    async def own_mode(self, place: Place) -> int:
        """Return the stored mode of a folder whose parent is not listed, or 0."""
        return mode_in((await self._page_after(place, just_before(FOLDER_PART), 1, FOLDER_PART)).items)

    async def mode_of(self, place: Place, name: str, folder: Subfolder) -> int:
        """Return the stored mode of a subfolder, or 0. The modes of the next subfolders are fetched with it."""
        if folder.mode is None and self._connection.online:
            page = self._table.covering(place, name)
            following = (
                (other, item)
                for other, item in (page.items.items() if page else ())
                if other > name and isinstance(item, Subfolder) and item.mode is None
            )
            unknown = {name: folder, **dict(islice(following, _MODES_AT_ONCE - 1))}
            prefixes = [place.prefix + other for other in unknown]
            try:
                modes = await self._connection.call(lambda client: fetch_modes(client, prefixes, place.view))
            except OSError as error:
                if not is_offline_error(error):
                    raise
                return _UNKNOWN_MODE
            for item, mode in zip(unknown.values(), modes, strict=True):
                item.mode = mode
        return _UNKNOWN_MODE if folder.mode is None else folder.mode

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

    # -- events

    def _note_gap(self) -> None:
        self._table.outdate_all()
        self._changes_meanwhile = dict.fromkeys(self._changes_meanwhile)

    def _note_change(self, entry: KeyEntry) -> None:
        self._table.note_change(entry)
        for place, changes in self._changes_meanwhile.items():
            if changes is not None and len(changes) < PAGE_ITEMS:
                changes.append(entry)
            else:
                self._changes_meanwhile[place] = None

    # -- fetching

    def _is_usable(self, page: Page, name: str) -> bool:
        self._table.note_use(page)
        if page.place.view == VERSIONS and time.monotonic() - page.received_at > _VERSIONS_VALID_S:
            page.outdated = True
        return page.is_current(name) or not self._connection.online

    async def _page_with(self, place: Place, name: str) -> Page:
        """Return a page in whose range `name` lies. The start of a directory is tried first, since most are small."""
        old = self._table.covering(place, name)
        if old is not None and self._is_usable(old, name):
            return old
        if not self._connection.online and (saved := await self._known_page(place, name)):
            return saved
        is_small = old.is_complete if old else self._table.continuing(place, "") is None
        if is_small and name <= (page := await self._page_after(place, "", PAGE_ITEMS, name)).last:
            return page
        after = just_before(name)
        while (page := await self._page_after(place, after, _LOOKUP_ITEMS, name)).last < name:
            after = page.last
        return page

    async def _page_after(self, place: Place, after: str, limit: int, name: str = "") -> Page:
        """Return a page with the names that follow `after`. With `name`, it need only be right about that name."""
        while True:
            page = self._table.continuing(place, after)
            if page is not None and self._is_usable(page, name):
                return page
            if not self._connection.online and (page := await self._load(place)):
                return page
            if (other := self._fetching.get(place)) is None:
                break
            await shield(other)
        task = self._fetching[place] = asyncio.create_task(self._fetch(place, after, limit))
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
        call, pages = self._connection.call, []
        if place.view == VERSIONS:
            return [await call(lambda client: fetch_versions(client, place, self._connection.note_progress))]
        old = self._table.continuing(place, "")
        if not after and place.view != REMOVED and (old is None or (old.outdated and old.is_complete)):
            # A program that lists two directories with the same parent probably walks the whole tree.
            parent = Place(next(steps_up(place.prefix))[0], place.view) if place.prefix else None
            scope = parent.prefix if parent and parent == self._last_parent else place.prefix
            self._last_parent = parent
            pages = await call(lambda client: fetch_subtree(client, place, scope))
        if not pages or pages[-1].place != place:
            pages.append(await call(lambda client: fetch_level(client, place, after, limit)))
        return pages

    # -- pages on disk

    async def save_path(self, key: str, view: int) -> None:
        """Save what is needed to find `key` without a connection: small directories whole, else the single name."""
        values = []
        for prefix, name in steps_up(key):
            page = self._table.covering(Place(prefix, view), name)
            if page is None or page.saved or name not in page.items:
                continue
            page.saved = page.is_complete
            items = page.items if page.is_complete else {name: page.items[name]}
            files = {one: item for one, item in items.items() if isinstance(item, Version)}
            folders = {one: item.mode for one, item in items.items() if isinstance(item, Subfolder)}
            cache_name = self._cache_name(page.place, "" if page.is_complete else name)
            values.append((cache_name, msgspec.msgpack.encode(_SavedPage(files, folders))))
        if values:
            await self._cache.put(values)

    async def _known_page(self, place: Place, name: str) -> Page | None:
        """Return the newest page for `name` that needs no connection, or None."""
        return self._table.covering(place, name) or await self._load(place, name) or await self._load(place)

    async def _load(self, place: Place, name: str = "") -> Page | None:
        """Return the saved page of a whole directory or, with `name`, of that name. Returns None if there is none."""
        (value,) = await self._cache.get([self._cache_name(place, name)])
        if value is None:
            return None
        saved = msgspec.msgpack.decode(value, type=_SavedPage)
        items: dict[str, Item] = {**saved.files, **{one: Subfolder(mode) for one, mode in saved.folders.items()}}
        page = Page(place, "", END, dict(sorted(items.items())), outdated=True, saved=True, received_at=float("-inf"))
        if not name and not self._connection.online and self._table.continuing(place, "") is None:
            self._table.add(page)
        return page

    def _cache_name(self, place: Place, name: str) -> str:
        return f"listing {self._connection.cluster} {place.view} {place.prefix}{name.rstrip('/')}"
