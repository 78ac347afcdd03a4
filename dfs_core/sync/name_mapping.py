"""Match local files with their keys when the name on disk differs from the name in the cluster.

Names differ for two reasons:

- Unicode normalization. On a Mac, names are composed (NFC); a directory that was copied from an old Mac to Linux has
  decomposed names (NFD). Both look the same, so a file that the cluster has in one form must not be stored again in the
  other.
- A file whose name the file system rejected was downloaded under a substitute name (`local_files.substitute_names`).

Except on a Mac, a directory can also hold two files whose names differ only in their normal form. Each then keeps its
own name.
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
from typing import NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.filename_key_mapping import file_name, folders_above, is_below, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.substitute_names import SupportedNames, substitute_name
from dfs_core.client.tree import Root
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.model.ids import normal_forms

# The names directly under a key prefix. The value is None for a subfolder, or if the entry is not known for certain.
FolderListing = Mapping[str, KeyEntry | None]
_SUBSTITUTE_NAME = re.compile(r"~[0-9a-f]{8}(?:\.[^/]*)?(?:/|$)")


def looks_like_substitute(name: str) -> bool:
    """Return whether this local name, or a part of this path, has the form of a substitute for a rejected name."""
    return "~" in name and _SUBSTITUTE_NAME.search(name) is not None


def substitutes_for(keys: Iterable[str], local_keys: Iterable[str]) -> dict[str, str]:
    """Map each component of `local_keys` that is the substitute name of a component of `keys` to that component."""
    local_substitutes = {part for key in local_keys for part in key.split("/") if looks_like_substitute(part)}
    real_names: dict[str, str] = {}
    previous_parts: list[str] = []
    for key in keys:
        parts = key.split("/")
        for part in parts:
            if part in previous_parts:  # neighbours share most of their directories
                continue
            substitute = _substitute_part(part)
            if substitute in local_substitutes:
                real_names[substitute] = part
        previous_parts = parts
    return real_names


def _substitute_part(part: str) -> str:
    """Return the substitute name for the key component `part`, as a key component."""
    return key_part(substitute_name(file_name(part)))


def _other_forms(part: str) -> Sequence[str]:
    """Return the Unicode normal forms of `part`, apart from `part` itself."""
    return normal_forms(part)[1:]


def name_on_disk(folder: str, part: str, *, or_file: bool = False) -> str:
    """Return the name of the subdirectory of `folder` that stands for the key component `part`. Does blocking I/O.

    With `or_file`, a file counts too. Returns the name that `part` implies if there is no such directory.
    """
    name = file_name(part)
    if disk.lexists(Path(folder, name)):
        return name
    other_names = [*map(file_name, _other_forms(part)), substitute_name(name)]
    exists = disk.lexists if or_file else disk.is_dir
    for other_name in other_names:
        if exists(Path(folder, other_name)):
            return other_name
    return name


def may_differ(name: str) -> bool:
    """Return whether this local name or path may be spelled differently in the cluster.

    That is the case if it looks like a substitute for a rejected name, or has more than one Unicode normal form.
    """
    return looks_like_substitute(name) or (not name.isascii() and len(normal_forms(name)) > 1)


class _Prefixes(NamedTuple):
    """The key prefixes in the cluster that stand for one local directory."""

    local: str  # as derived from the path of the directory
    stored: list[str]  # those that may be spellings of it, with the exact spelling first
    for_new_files: str


class NameMapper:
    """Finds the key of a local file whose name is spelled differently in the cluster.

    The two names may be in different Unicode normal forms, or the local name may be a substitute for one that the file
    system rejected. Lookups are fastest in key order, because only the listings along the current path are cached.
    """

    def __init__(
        self,
        root: Root,
        names_in: Callable[[str], Awaitable[FolderListing]],
        refused_names: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        """`root.key` must be spelled as in the cluster. `names_in` lists the names directly under a key prefix.

        `refused_names` returns the result of `substitutes_for` for keys in any folder, and may block. With it, a file
        keeps its real name when the user moves or copies it to another directory under its substitute name.
        """
        self._root = root
        self._names_in = names_in
        self._refused_names = refused_names
        self._listings: dict[str, FolderListing] = {}
        self._substitutes: dict[str, dict[str, str]] = {}  # per key prefix: substitute name -> stored name
        self._last_prefixes = _Prefixes(root.key, [root.key], root.key)

    def may_differ(self, key: str) -> bool:
        """Return whether the cluster may spell `key` differently. `key` is derived from the path of a local file."""
        return may_differ(key[len(self._root.key) :])

    async def find(self, key: str) -> tuple[str, KeyEntry | None]:
        """Look for a local file in the cluster under other spellings. Return the key to use and its stored version.

        `key` is derived from the file's path, and the caller has found that it does not exist in the cluster. If no
        other spelling exists either, the version is None. The returned key can then still differ from `key`, because it
        uses the cluster's spelling of the parent folders.
        """
        if not self.may_differ(key):
            return key, None
        local_folder, _, part = key.rpartition("/")
        prefixes = await self._matching_prefixes(local_folder)
        for folder in prefixes.stored:
            if folder == local_folder and not may_differ(part):
                continue  # the only spelling in this folder is `key` itself
            for name in await self._matching_names(part, folder):
                stored_key = f"{folder}/{name}"
                if await self._is_free(stored_key, key):
                    return stored_key, self._listings[folder][name]
        for name in (await self._real_name(part), part):
            new_key = f"{prefixes.for_new_files}/{name}"
            if await self._is_free(new_key, key):
                return new_key, None
        return key, None

    async def _real_name(self, part: str) -> str:
        """Return the name for which `part` is a substitute, or `part` itself if no such name is known."""
        if not looks_like_substitute(part):
            return part
        real_names = await asyncio.to_thread(self._refused_names)
        return real_names.get(part, part)

    async def _is_free(self, stored: str, key: str) -> bool:
        """Return whether a local file may be matched with the stored key `stored`. `key` is derived from its path.

        Returns False if another local file has exactly the spelling of `stored`, since the key belongs to that file.
        """
        if stored == key:
            return True
        stored_path = self._path(stored)
        local_path = self._path(key)
        sibling = local_path.parent / stored_path.name  # the parent directories may be spelled differently too
        is_taken = await asyncio.to_thread(
            lambda: is_other_file(local_path, stored_path) or is_other_file(local_path, sibling)
        )
        return not is_taken

    def _path(self, key: str) -> Path:
        return Path(self._root.path, *map(file_name, self._parts_below_root(key)))

    def _parts_below_root(self, key: str) -> list[str]:
        if key == self._root.key:
            return []
        return key[len(self._root.key) + 1 :].split("/")

    async def _matching_prefixes(self, key: str) -> _Prefixes:
        """Find the key prefixes in the cluster that may be spellings of the local directory `key`."""
        if key == self._last_prefixes.local:
            return self._last_prefixes
        stored = [self._root.key]
        for_new_files = self._root.key
        for part in self._parts_below_root(key):
            if may_differ(part):
                stored = [f"{folder}/{name}" for folder in stored for name in await self._matching_names(part, folder)]
            else:
                stored = [f"{folder}/{part}" for folder in stored]
            if stored:
                for_new_files = stored[0]
            else:
                real_name = await self._real_name(part)
                for_new_files = f"{for_new_files}/{real_name}"
        self._last_prefixes = _Prefixes(key, stored, for_new_files)
        self._keep_listings_along([*stored, for_new_files])
        return self._last_prefixes

    def _keep_listings_along(self, prefixes: Sequence[str]) -> None:
        """Drop all cached listings but those of `prefixes` and of the folders above them."""
        needed = {folder for prefix in prefixes for folder in (prefix, *folders_above(prefix))}
        self._listings = {folder: listing for folder, listing in self._listings.items() if folder in needed}
        self._substitutes = {folder: names for folder, names in self._substitutes.items() if folder in needed}

    async def _matching_names(self, part: str, folder: str) -> list[str]:
        """Return the names under the key prefix `folder` that may be spellings of the local name `part`.

        An exact match comes first.
        """
        if folder not in self._listings:
            self._listings[folder] = await self._names_in(folder)
        listing = self._listings[folder]
        forms = normal_forms(part)
        names = [form for form in forms if form in listing]
        if looks_like_substitute(part):
            if folder not in self._substitutes:
                self._substitutes[folder] = {_substitute_part(name): name for name in listing}
            real_names = self._substitutes[folder]
            names += [real_names[form] for form in forms if form in real_names and real_names[form] not in names]
        return names


class LocalNameFinder:
    """Finds local files and directories whose names match a key except for their Unicode normal form.

    A download then writes to the existing file, instead of creating a second file whose name looks the same. This does
    not apply if the cluster has both forms of the name.
    """

    def __init__(self, folder: Path, prefix: str, names_in: Callable[[str], Awaitable[FolderListing]]) -> None:
        """`folder` is the local directory into which the keys below `prefix` are downloaded."""
        self._folder = folder
        self._prefix = prefix
        self._names_in = names_in
        self._listed_prefix = ""  # the last key prefix that was listed
        self._listing: FolderListing = {}
        self._resolved_prefix = prefix  # the last key prefix that was resolved
        self._resolved_directory = folder

    async def find(self, key: str, alike: dict[Path, Path]) -> None:
        """Check whether `key` or one of its parent folders exists on disk under another Unicode form.

        Each match is added to the dictionary `alike`, which maps the path that the key implies to the path on disk.
        """
        above, _, part = key.rpartition("/")
        if above != self._resolved_prefix:
            self._resolved_directory = await self._resolve_prefix(above, alike)
            self._resolved_prefix = above
        await self._resolve_part(above, part, self._resolved_directory, alike)

    async def _resolve_prefix(self, prefix: str, alike: dict[Path, Path]) -> Path:
        """Return the local directory for the key prefix `prefix`."""
        directory = self._folder
        above = self._prefix
        for part in prefix[len(self._prefix) :].strip("/").split("/"):
            directory = await self._resolve_part(above, part, directory, alike)
            above = f"{above}/{part}" if above else part
        return directory

    async def _resolve_part(self, above: str, part: str, directory: Path, alike: dict[Path, Path]) -> Path:
        """Return the path for the key component `part`. `directory` is the path for the key prefix `above`."""
        path = directory / file_name(part)
        if path in alike:
            return alike[path]
        if part.isascii() or not _other_forms(part):
            return path
        variant = await asyncio.to_thread(_existing_variant, path, _other_forms(part))
        if variant is None:
            return path
        if self._listed_prefix != above:
            self._listing = await self._names_in(above)
            self._listed_prefix = above
        if key_part(variant.name) in self._listing:  # the cluster has both forms, so the variant belongs to another key
            return path
        alike[path] = variant
        return variant


def _existing_variant(path: Path, forms: Iterable[str]) -> Path | None:
    """Return an existing path that differs from `path` only by having one of `forms` as its last component.

    Returns None if there is none, or if `path` itself exists. Does blocking I/O.
    """
    if disk.lexists(path):
        return None
    for form in forms:
        variant = path.with_name(file_name(form))
        if disk.lexists(variant):
            return variant
    return None


async def fetch_listing(client: Client, folder: str) -> FolderListing:
    """Fetch the names directly under the key prefix `folder` from the node."""
    listing: dict[str, KeyEntry | None] = {}
    prefix = f"{folder}/" if folder else ""
    async for page in pages_after(partial(client.list_level, prefix, folders=True, hashes=True)):
        listing |= {name.removeprefix(prefix).rstrip("/"): None for name in page.folders}
        listing |= {entry.key.removeprefix(prefix): None if page.stale else entry for entry in page.entries}
    return listing


def listings_from_keys(keys: Iterable[tuple[str, KeyEntry | None]]) -> Mapping[str, FolderListing]:
    """Build the listing of each key prefix from keys that are already known, without a request to the node."""
    listings: defaultdict[str, dict[str, KeyEntry | None]] = defaultdict(dict)
    for key, entry in keys:
        above, _, part = key.rpartition("/")
        listings[above][part] = entry or listings[above].get(part)
        while above:  # each folder above the key is a name in the listing of its parent
            above, _, part = above.rpartition("/")
            if part in listings[above]:
                break
            listings[above][part] = None
    return listings


async def resolve_root(client: Client, root: Root, others: Sequence[Root] = ()) -> tuple[Root, bool]:
    """Return `root` with its key spelled as in the cluster, and whether that key prefix exists.

    The key is left unchanged if another local directory already has the cluster's spelling: either a sibling of `root`,
    or one of `others`, the roots that are uploaded in the same call.
    """
    stored_key, exists = await find_folder(client, root.key)
    if stored_key != root.key and any(other.key == stored_key for other in others):
        return root, False
    stored_name = stored_key.rpartition("/")[2]
    own_name = root.key.rpartition("/")[2]
    if stored_name != own_name and await asyncio.to_thread(_has_sibling, root.path, stored_name):
        return root, False
    return root._replace(key=stored_key), exists


def _has_sibling(folder: str, part: str) -> bool:
    """Return whether `folder` has a sibling whose name corresponds to the key component `part`. Does blocking I/O."""
    path = Path(os.path.normpath(Path(folder).absolute()))
    with disk.confined_to(path.parent):
        return is_other_file(path, path.parent / file_name(part))


async def find_folder(client: Client, key: str) -> tuple[str, bool]:
    """Return the key prefix `key` as it is spelled in the cluster, and whether it exists.

    Each part of the path may be in a different Unicode normal form. If the prefix does not exist, its existing parents
    still get the cluster's spelling.
    """
    first_key = await _first_below(client, key)
    if first_key:
        stored_key = next((form for form in normal_forms(key) if is_below(first_key, form)), key)
        return stored_key, True
    # The node has tried the normal forms of the whole key. Its parts may still be in different forms.
    parent, slash, part = key.rpartition("/")
    if not slash or key.isascii():
        return key, False
    stored_parent, parent_exists = await find_folder(client, parent)
    if parent_exists:
        for form in normal_forms(part):
            candidate = f"{stored_parent}/{form}"
            if is_below(await _first_below(client, candidate), candidate):
                return candidate, True
    return f"{stored_parent}/{part}", False


async def _first_below(client: Client, key: str) -> str:
    """Return the first key below the prefix `key` or another Unicode form of it, or "" if there is none."""
    entries = (await client.page_keys(f"{key}/", limit=1, folders=True)).entries
    return entries[0].key if entries else ""


def is_other_file(path: Path, named: Path) -> bool:
    """Return whether `named` exists and is a different file (or directory) than `path`. Does blocking I/O."""
    try:
        named_stat = disk.lstat(named)
    except OSError:
        return False
    try:
        path_stat = disk.lstat(path)
    except OSError:  # the file was just removed
        return True
    if os.path.samestat(named_stat, path_stat) or stat.S_ISDIR(named_stat.st_mode) != stat.S_ISDIR(path_stat.st_mode):
        return False  # the disk treats both forms as one name, or `path` was renamed because a directory has this name
    return SupportedNames().is_exact_name(named)  # a case-insensitive disk also finds names that differ in case
