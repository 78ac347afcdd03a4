"""The directory `.history`, which shows a folder at earlier points in time, and all versions of its files.

No listing includes `.history`, so that `find`, `du` and backups do not walk into it.
"""

from __future__ import annotations

import errno
import os
import re
import time
from collections.abc import AsyncIterator
from datetime import date, datetime, timedelta

from dfs_core.client import InvalidInput, parse_moment
from dfs_core.client.api.version_history import wall_ms
from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, key_part
from dfs_core.mount.connection import os_error
from dfs_core.mount.listings import Listings
from dfs_core.mount.pages import PRESENT, REMOVED, VERSIONS, Place, Version, version_item_name
from dfs_core.mount.tree import (
    NAME_BYTES_MAX,
    Directory,
    DirectoryEntry,
    File,
    Folder,
    Node,
    RelativeView,
    View,
    candidates_for,
    shown_name,
)
from dfs_core.sync.name_mapping import looks_like_substitute

_HISTORY_NAME = re.compile(r"\.history~*")  # a stored `.history` has priority, so the others lead here too
_VERSIONS_NAME = "versions"
_LISTED_AGES = ("1h-ago", "1d-ago", "7d-ago")
_LISTED_DAYS_MAX = 366
_VERSION_NAME = re.compile(r"\d{4}-\d\d-\d\d \d\d.\d\d.\d\d v(\d{1,20}) ")
_PERMISSIONS = 0o755
_MINUTE_NS = 60 * 10**9


class PresentFolder(Folder):
    """A folder as it is now, with its `.history`."""

    __slots__ = ()

    async def lookup(self, name: str) -> Node:
        try:
            return await super().lookup(name)
        except FileNotFoundError:
            if not _HISTORY_NAME.fullmatch(name):
                raise
        return History(self, name)


class History(Directory):
    """The directory `.history`. It lists some points in time, and accepts every one that `--at` accepts."""

    __slots__ = ("_prefix",)

    def __init__(self, folder: Folder, name: str) -> None:
        super().__init__(folder, name, _PERMISSIONS, folder.view)
        self.inode = folder.inode_of(f"{name}/")  # a stored folder may take the name while the kernel knows this node
        self._prefix = folder.prefix

    @property
    def modified_ns(self) -> int:
        return time.time_ns() // _MINUTE_NS * _MINUTE_NS  # the listed points in time come and go by themselves

    async def lookup(self, name: str) -> Node:
        if name == _VERSIONS_NAME:
            return Versions(self, name, "", self._prefix)
        view = _view_named(self.listings, name)
        await self.listings.check_kept(view.use())
        return Folder(self, name, self._prefix, view)

    async def entries(self) -> AsyncIterator[list[DirectoryEntry]]:
        since_ms = await self.listings.kept_since_ms()
        days = [str(date.today() - timedelta(days=back)) for back in range(_LISTED_DAYS_MAX)]
        kept = [name for name in (*_LISTED_AGES, *days) if _view_named(self.listings, name).use() > since_ms]
        yield [self.entry_for(name) for name in (_VERSIONS_NAME, *kept)]


class Versions(Directory):
    """The versions of the file `key`, and a directory like this one for each current or removed name below `prefix`."""

    __slots__ = ("_key", "_prefix")

    def __init__(self, parent: Directory, name: str, key: str, prefix: str) -> None:
        super().__init__(parent, name, _PERMISSIONS, parent.view)
        self._key, self._prefix = key, prefix

    @property
    def modified_ns(self) -> int:
        return max(map(self.listings.dates.of, (self._prefix, self._key[: self._key.rfind("/") + 1])))

    async def lookup(self, name: str) -> Node:
        if self._key and (numbered := _VERSION_NAME.match(name)):
            version = await self.listings.find(Place(self._key, VERSIONS), version_item_name(int(numbered[1])))
            if isinstance(version, Version) and _version_name(version) == name:
                return File(self, name, version)
        part = key_part(name)
        if not await self._listed_as(part):
            part = await self._find_by_substitute(name)
        return Versions(self, name, self._prefix + part, f"{self._prefix}{part}/")

    async def entries(self) -> AsyncIterator[list[DirectoryEntry]]:
        if self._key:
            async for batch in self.listings.batches(Place(self._key, VERSIONS)):
                yield [self.entry_for(_version_name(one), one) for one in batch.values() if isinstance(one, Version)]
        for view in (PRESENT, REMOVED):
            async for batch in self.listings.batches(Place(self._prefix, view)):
                yield [
                    self.entry_for(shown_name(part.removesuffix("/")))
                    for part in batch
                    if part != FOLDER_PART and await self._listed_as(part.removesuffix("/")) == (view, part)
                ]

    async def _listed_as(self, part: str) -> tuple[int, str] | None:
        """Return the first view and item name under which `part` exists, or None."""
        for view in (PRESENT, REMOVED):
            for name in (part, f"{part}/"):
                if await self.listings.find(Place(self._prefix, view), name) is not None:
                    return view, name
        return None

    async def _find_by_substitute(self, name: str) -> str:
        for view in (PRESENT, REMOVED) if looks_like_substitute(name) else ():
            async for part, _ in candidates_for(self.listings, Place(self._prefix, view), name):
                if name == shown_name(part.removesuffix("/")):
                    return part.removesuffix("/")
        raise os_error(errno.ENOENT)


def _view_named(listings: Listings, name: str) -> View:
    """Return the view for a name such as "2026-12-23" or "2d-ago". Raises ENOENT if it is no time in the past."""
    try:
        moment = parse_moment(name)
    except InvalidInput:
        raise os_error(errno.ENOENT) from None
    if parse_moment(name) == moment:  # a duration gives a later moment each time
        return View(listings, wall_ms(moment))
    return RelativeView(listings, round((time.time() - moment.timestamp()) * 1000))


def _version_name(version: Version) -> str:
    """Return a name that sorts by time, and ends like the file's so that programs recognize its type."""
    stored = datetime.fromtimestamp(version.stored_ms / 1000)
    start, name = f"{stored:%Y-%m-%d %H.%M.%S} v{version.number} ", file_name(version.key.rpartition("/")[2])
    return start + os.fsdecode(os.fsencode(name)[len(start) - NAME_BYTES_MAX :])
