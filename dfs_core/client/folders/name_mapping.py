"""Which key the store has for a file that has another name on disk.

- On a Mac, names are composed; a folder that was copied from an old Mac to Linux has decomposed ones. Both look the
  same, so a file that the store has in one form is not stored beside it in the other.
- A file whose name the disk refused has the one that `writing.other_name` makes.

Outside of a Mac, a folder may also have two files whose names only differ in their form. Each then keeps its own name.
"""

from __future__ import annotations

import asyncio
import os
import re
import stat
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.filenames import file_name, folders_above, is_below, key_part
from dfs_core.client.local_writer import PossibleNames, other_name
from dfs_core.client.tree import Root
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import Refused
from dfs_core.model.ids import spellings

Level = Mapping[str, KeyEntry | None]  # names directly in a key folder; None: a folder, or nothing certain is known
_OTHER_NAME = re.compile(r"~[0-9a-f]{8}(?:\.[^/]*)?(?:/|$)")


def _may_differ(name: str) -> bool:
    """Whether the store may have a file with this name, or path, under another one."""
    is_odd = "~" in name and _OTHER_NAME.search(name) is not None
    return is_odd or (not name.isascii() and len(spellings(name)) > 1)


class NameMapper:
    """Finds the keys of files in a folder. It is fastest in the order of the files' own keys."""

    def __init__(self, root: Root, names_in: Callable[[str], Awaitable[Level]]) -> None:
        """`root.key`: as in the store. `names_in`: what the store has in a key folder."""
        self._root, self._names_in = root, names_in
        self._levels: dict[str, Level] = {}
        self._others: dict[str, dict[str, str]] = {}  # by folder: the names that disks have instead of those in a level
        self._folder = root.key, [root.key], root.key  # the last one of `_folders`

    def may_differ(self, key: str) -> bool:
        """Whether the store may have the file on disk with this key under another one."""
        return _may_differ(key[len(self._root.key) :])

    async def find(self, key: str) -> tuple[str, KeyEntry | None]:
        """The key for a file that would have this one by its name, which the store has not, and the entry.

        Without an entry it is a new file, whose folder may still have another name in the store.
        """
        if not self.may_differ(key):
            return key, None
        above, _, part = key.rpartition("/")
        there, new = await self._folders(above)
        for folder in there:
            if folder != above or _may_differ(part):
                for name in await self._alike(part, folder):
                    if await self._is_free(f"{folder}/{name}", key):
                        return f"{folder}/{name}", self._levels[folder][name]
        return f"{new}/{part}" if await self._is_free(f"{new}/{part}", key) else key, None

    async def _is_free(self, stored: str, key: str) -> bool:
        """Whether no file on this disk but that of `key` has the names of a stored key."""
        if stored == key:
            return True
        named, path = (self._path(one) for one in (stored, key))
        return not await asyncio.to_thread(
            lambda: is_another(path, named) or is_another(path, path.parent / named.name)
        )

    def _path(self, key: str) -> Path:
        return Path(self._root.path, *map(file_name, key[len(self._root.key) + 1 :].split("/")))

    async def _folders(self, key: str) -> tuple[list[str], str]:
        """The key folders that look like a folder on disk, its own name first, and the one for its new files."""
        if key != self._folder[0]:
            root = new = self._root.key
            there = [root]
            for part in key[len(root) + 1 :].split("/") if key != root else ():
                if _may_differ(part):
                    there = [f"{one}/{name}" for one in there for name in await self._alike(part, one)]
                else:
                    there = [f"{one}/{part}" for one in there]
                new = there[0] if there else f"{new}/{part}"
            self._folder = key, there, new
            above = {one for name in (*there, new) for one in (name, *folders_above(name))}
            self._levels = {folder: level for folder, level in self._levels.items() if folder in above}
            self._others = {folder: names for folder, names in self._others.items() if folder in above}
        return self._folder[1:]

    async def _alike(self, part: str, folder: str) -> list[str]:
        """The names in a key folder that a file or folder may have that has this one on disk, its own first."""
        if folder not in self._levels:
            self._levels[folder] = await self._names_in(folder)
        level, forms = self._levels[folder], spellings(part)
        found = [one for one in forms if one in level]
        if _OTHER_NAME.search(part):
            if folder not in self._others:
                self._others[folder] = {key_part(other_name(file_name(one))): one for one in level}
            refused = self._others[folder]
            found += [refused[one] for one in forms if one in refused and refused[one] not in found]
        return found


class DiskForms:
    """Finds the files and folders on disk that look like those of the store, but have another Unicode form.

    They take what is retrieved for them, unless the store has a file or folder for either form.
    """

    def __init__(self, folder: Path, prefix: str, names_in: Callable[[str], Awaitable[Level]]) -> None:
        """`folder`: what is below the key folder `prefix` is retrieved into it."""
        self._folder, self._prefix, self._names_in = folder, prefix, names_in
        self._level: tuple[str, Level] = "", {}
        self._last = prefix, folder  # a key folder, and where it is on disk

    async def find(self, key: str, alike: dict[Path, Path]) -> None:
        """Add to `alike` which file or folder on disk has the place of `key`, or of a folder above it."""
        above, _, part = key.rpartition("/")
        if above != self._last[0]:
            path, folder = self._folder, self._prefix
            for one in above[len(folder) :].strip("/").split("/"):
                path = await self._of(folder, one, path, alike)
                folder = f"{folder}/{one}" if folder else one
            self._last = above, path
        await self._of(above, part, self._last[1], alike)

    async def _of(self, above: str, part: str, folder: Path, alike: dict[Path, Path]) -> Path:
        path = folder / file_name(part)
        if path in alike:
            return alike[path]
        forms = () if part.isascii() else spellings(part)[1:]
        if forms and (found := await asyncio.to_thread(_in_form, path, forms)):
            if self._level[0] != above:
                self._level = above, await self._names_in(above)
            if key_part(found.name) not in self._level[1]:
                alike[path] = found
                return found
        return path


def _in_form(path: Path, forms: Iterable[str]) -> Path | None:
    """The file or folder with one of these names, if there is none with the name of `path`. Blocks."""
    if os.path.lexists(path):
        return None
    return next((one for one in map(path.with_name, map(file_name, forms)) if os.path.lexists(one)), None)


async def listed(client: Client, folder: str) -> Level:
    """What the node says of a key folder."""
    found: dict[str, KeyEntry | None] = {}
    prefix, after = f"{folder}/" if folder else "", ""
    while True:
        try:
            page = await lasting(partial(client.list_level, prefix, after=after, folders=True, hashes=True))
        except Refused as error:
            if error.reason != "version":
                raise
            return {}  # the node runs 0.1.0
        found |= {name.removeprefix(prefix).rstrip("/"): None for name in page.folders}
        found |= {entry.key.removeprefix(prefix): None if page.stale else entry for entry in page.entries}
        after = page.after
        if not after:
            return found


def levels_of(keys: Iterable[tuple[str, KeyEntry | None]]) -> Mapping[str, Level]:
    """The same from known keys and key folders, by folder."""
    found: defaultdict[str, dict[str, KeyEntry | None]] = defaultdict(dict)
    for key, entry in keys:
        above, _, part = key.rpartition("/")
        found[above][part] = entry or found[above].get(part)
        while above:
            above, _, part = above.rpartition("/")
            if part in found[above]:
                break
            found[above][part] = None
    return found


async def in_store(client: Client, root: Root, others: Sequence[Root] = ()) -> tuple[Root, bool]:
    """A folder with the key as the store spells it, and whether that exists. `others`: what is stored with it."""
    key, exists = await find_folder(client, root.key)
    name, own = (one.rpartition("/")[2] for one in (key, root.key))
    if any(other.key == key != root.key for other in others) or (
        name != own and await asyncio.to_thread(_has_brother, root.path, name)
    ):
        return root, False  # the store has another folder of this disk
    return root._replace(key=key), exists


def _has_brother(folder: str, part: str) -> bool:
    """Whether another folder beside this one has the name for a part of a key. Blocks."""
    path = Path(os.path.normpath(Path(folder).absolute()))
    return is_another(path, path.parent / file_name(part))


async def find_folder(client: Client, key: str) -> tuple[str, bool]:
    """The key folder that looks like `key`, and whether it exists. Each part may have another normal form.

    If it does not exist, it is in the existing folder that looks like the one above it.
    """
    if first := await _first_below(client, key):
        return next((one for one in spellings(key) if is_below(first, one)), key), True
    above, slash, part = key.rpartition("/")
    if not slash or key.isascii():
        return key, False
    above, exists = await find_folder(client, above)
    for one in spellings(part) if exists else ():
        if is_below(await _first_below(client, f"{above}/{one}"), f"{above}/{one}"):
            return f"{above}/{one}", True
    return f"{above}/{part}", False


async def _first_below(client: Client, key: str) -> str:
    """The first key in a folder, which the node also finds in another normal form; empty if there is none."""
    entries = (await lasting(partial(client.page_keys, f"{key}/", limit=1, folders=True))).entries
    return entries[0].key if entries else ""


def is_another(path: Path, named: Path) -> bool:
    """Whether the name `named` belongs to another file than `path`, or to another folder. Blocks."""
    try:
        there = named.lstat()
    except OSError:
        return False
    try:
        here = path.lstat()
    except OSError:  # it was just removed
        return True
    if os.path.samestat(there, here) or stat.S_ISDIR(there.st_mode) != stat.S_ISDIR(here.st_mode):
        return False  # this disk does not distinguish the two forms, or `path` had to leave this name to a folder
    return PossibleNames().is_own(named)  # a disk may find it for a name that differs in upper and lower case
