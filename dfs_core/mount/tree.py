"""The files and directories of a mount, and how keys become their names.

Each version of a file is a `File` of its own, with its own inode number. The kernel keeps a size and cached pages for
each inode, so a program that has opened or mapped one version never sees anything of another.

A key that cannot be a file name gets the substitute name that `retrieve -r` gives it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import stat
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from functools import lru_cache
from typing import NamedTuple

from blake3 import blake3

from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, key_part
from dfs_core.client.local_files.file_metadata import permissions
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.mount.connection import os_error
from dfs_core.mount.listings import Listings
from dfs_core.mount.pages import PRESENT, Item, Place, Subfolder, Version
from dfs_core.sync.name_mapping import looks_like_substitute

ROOT_INODE = 1
NAME_BYTES_MAX = 255
_LINK_BYTES_MAX = 4095
_FOLDER_PERMISSIONS = 0o755
_MOMENT_IDLE_S = 2.0
_MAY_DIFFER = re.compile(r"[^A-Za-z0-9-]")  # before this, a substitute name is certainly the same as the original
_permissions = lru_cache(permissions)  # for a file without a mode, as from S3, it reads the umask in /proc


class View:
    """The point in time that a tree shows, as a view of `listings`."""

    def __init__(self, listings: Listings, fixed: int = PRESENT) -> None:
        self.listings = listings
        self.open_handles = 0
        self._view = fixed

    def use(self) -> int:
        """Return the view for an access that happens now."""
        return self._view


class RelativeView(View):
    """A point in time such as "two days ago". It stands still while it is in use, so that a copy is consistent."""

    def __init__(self, listings: Listings, ago_ms: int) -> None:
        super().__init__(listings)
        self._ago_ms, self._used_at = ago_ms, float("-inf")

    def use(self) -> int:
        if not self.open_handles and time.monotonic() - self._used_at > _MOMENT_IDLE_S:
            self._view = max(1, round(time.time() * 1000) - self._ago_ms)
        self._used_at = time.monotonic()
        return self._view


class DirectoryEntry(NamedTuple):
    """A line of a directory listing. `kind` is the file type part of a mode, and a directory has no `version`."""

    name: str
    inode: int
    kind: int
    version: Version | None = None


class Node:
    """A file, symlink or directory. `references` counts the kernel's lookups, and `uses` open handles and children."""

    __slots__ = ("inode", "mode", "name", "parent", "references", "uses", "view")

    def __init__(self, parent: Directory | None, name: str, inode: int, mode: int, view: View) -> None:
        self.parent, self.name, self.inode, self.mode, self.view = parent, name, inode, mode, view
        self.references = self.uses = 0


class File(Node):
    """One version of a file or symlink."""

    __slots__ = ("version",)

    def __init__(self, parent: Directory, name: str, version: Version, inode: int = 0) -> None:
        """`inode` saves computing that number again."""
        kind = _kind_of(version)
        mode = kind | (0o777 if kind == stat.S_IFLNK else _permissions(version.mode))
        super().__init__(parent, name, inode or parent.inode_of(name, version), mode, parent.view)
        self.version = version


class Directory(Node, ABC):
    """A directory. Subclasses decide which names it has."""

    __slots__ = ()

    def __init__(self, parent: Directory | None, name: str, mode: int, view: View) -> None:
        super().__init__(parent, name, parent.inode_of(name) if parent else ROOT_INODE, stat.S_IFDIR | mode, view)

    @property
    def listings(self) -> Listings:
        return self.view.listings

    @property
    @abstractmethod
    def modified_ns(self) -> int:
        """A time that changes whenever the entries do."""

    @abstractmethod
    async def lookup(self, name: str) -> Node:
        """Return the child with this name. Raises ENOENT if there is none."""

    @abstractmethod
    def entries(self) -> AsyncIterator[list[DirectoryEntry]]:
        """Yield the directory's listing in batches."""

    async def refresh(self) -> None:
        """Bring `mode` up to date."""

    def is_current(self, version: Version) -> bool:
        """Return whether lookups would still find the files of the batch that listed `version`. Sends no request."""
        return False

    def inode_of(self, name: str, version: Version | None = None) -> int:
        """Return the inode number of a child. It depends only on the path and the version, so it needs no table."""
        identity = f"{self.inode}/{name}/{version.number}/{version.stored_ms}" if version else f"{self.inode}/{name}"
        return int.from_bytes(blake3(os.fsencode(identity)).digest(8)) >> 1 | 2

    def entry_for(self, name: str, version: Version | None = None) -> DirectoryEntry:
        """Return the listing's line for a version, or else for a subdirectory."""
        kind = _kind_of(version) if version else stat.S_IFDIR
        return DirectoryEntry(name, self.inode_of(name, version), kind, version)


class Folder(Directory):
    """The keys below `prefix`, now or at a point in time."""

    __slots__ = ("prefix",)

    def __init__(self, parent: Directory | None, name: str, prefix: str, view: View, mode: int = 0) -> None:
        super().__init__(parent, name, _folder_permissions(mode), view)
        self.prefix = prefix

    @property
    def modified_ns(self) -> int:
        view = self.view.use()
        return self.listings.dates.of(self.prefix) if view == PRESENT else view * 10**6

    async def lookup(self, name: str) -> Node:
        place, part = Place(self.prefix, self.view.use()), key_part(name)
        item = await self.listings.find(place, f"{part}/", part)
        if item is None and looks_like_substitute(name):
            part, item = await self._find_by_substitute(place, name)
        if isinstance(item, Subfolder):
            mode = await self.listings.mode_of(place, f"{part}/", item)
            return type(self)(self, name, f"{self.prefix}{part}/", self.view, mode)
        if item is None:
            raise os_error(errno.ENOENT)
        return File(self, name, item)

    async def entries(self) -> AsyncIterator[list[DirectoryEntry]]:
        place = Place(self.prefix, self.view.use())
        async for batch in self.listings.batches(place):
            yield [
                self.entry_for(await self._name_of(place, part, batch), item if isinstance(item, Version) else None)
                for part, item in batch.items()
                if not is_folder_entry(part, item)
            ]

    def is_current(self, version: Version) -> bool:
        return self.listings.is_current(Place(self.prefix, self.view.use()), version)

    async def refresh(self) -> None:
        if self.prefix and not isinstance(self.parent, Folder):  # a lookup in the parent does this for the others
            with contextlib.suppress(OSError):  # the mount point must remain accessible
                mode = await self.listings.own_mode(Place(self.prefix, self.view.use()))
                self.mode = stat.S_IFDIR | _folder_permissions(mode)

    async def _name_of(self, place: Place, part: str, batch: dict[str, Item]) -> str:
        """Return the name of the item `part` of `batch`. A folder keeps its name if a file has the same."""
        if part.endswith("/"):
            return shown_name(part[:-1])
        folder = f"{part}/"
        is_shadowed = folder in batch or (folder > next(reversed(batch)) and await self.listings.find(place, folder))
        return substitute_name(file_name(part)) if is_shadowed else shown_name(part)

    async def _find_by_substitute(self, place: Place, name: str) -> tuple[str, Item | None]:
        async for part, item in candidates_for(self.listings, place, name):
            if await self._name_of(place, part, {part: item}) == name:
                return part.removesuffix("/"), item
        return "", None


class SharedFolder(Folder):
    """A folder in a mount for all users. They may enter the mounted folder itself, since its owner has chosen it."""

    __slots__ = ()

    async def refresh(self) -> None:
        """Keep the default permissions of the mounted folder. A lookup in the parent sets those of the others."""


def shown_name(part: str) -> str:
    """Return the file name for a key component, or a substitute if it is too long or would lead to another key."""
    if part.isascii() and len(part) <= NAME_BYTES_MAX:
        return part
    name = file_name(part)
    if key_part(name) != part:
        return substitute_name(part)
    return name if len(os.fsencode(name)) <= NAME_BYTES_MAX else substitute_name(name)


def is_folder_entry(part: str, item: Item) -> bool:
    """Return whether `item` only records the existence and mode of its directory."""
    return part == FOLDER_PART and isinstance(item, Version) and not item.size


async def candidates_for(listings: Listings, place: Place, substitute: str) -> AsyncIterator[tuple[str, Item]]:
    """Yield the items for which `substitute` may be the substitute name."""
    start = _MAY_DIFFER.split(substitute, maxsplit=1)[0]
    async for batch in listings.batches(place, start):
        for part, item in batch.items():
            if part.startswith(start):
                yield part, item
            elif part > start:
                return


def _kind_of(version: Version) -> int:
    return stat.S_IFLNK if stat.S_ISLNK(version.mode) and 0 < version.size <= _LINK_BYTES_MAX else stat.S_IFREG


def _folder_permissions(stored_mode: int) -> int:
    return stat.S_IMODE(stored_mode) if stored_mode else _FOLDER_PERMISSIONS
