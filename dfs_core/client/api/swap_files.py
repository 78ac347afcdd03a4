"""Find the swap files and conflict copies that a purge takes together with their documents.

A synced folder or the drive stores an editor's swap or auto-save file while its document is open, and makes a conflict
copy if two people change the document. Both then stay among the deleted files with the document's text, and both count
as a `SwapFile`. A purge must take neither a current file nor another document's text. A name can pass from one document
to another, and two names can have the same swap file, so each version of a swap file is judged separately.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import confirmed_if
from dfs_core.encoding.trash_messages import PlannedRemoval, RemovalPage, SwapFile
from dfs_core.errors import NotFound, VersionChanged
from dfs_core.limits import LIST_PAGE_MAX, METADATA_OPS_IN_FLIGHT
from dfs_core.model.conflict_mark import CONFLICT_MARK, original_name
from dfs_core.model.ids import is_hidden, normal_forms, to_nfc
from dfs_core.model.swap_file_names import (
    FIRST_CHARACTERS,
    VIM_HEADER_BYTES,
    documents_of,
    name_in_vim_header,
    shortened_by_vim,
)

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry


async def with_swap_files(
    client: Client, page: RemovalPage, purged_folder: str, plan_purge: Callable[[str], Awaitable[RemovalPage]]
) -> RemovalPage:
    """Return a page of a purge with the swap files of its files, under all their names.

    The purge of `purged_folder` has those in that folder already. `plan_purge` returns the node's plan for one key,
    and raises Refused if that is locked.
    """
    inside = f"{to_nfc(purged_folder.rstrip('/'))}/"
    names = {name for entry in page.entries for name in (entry.key, *entry.versions)}
    outside = [name for name in names if not to_nfc(name).startswith(inside) and not is_hidden(name)]
    found = await _Search(client, page.entries, outside).run()
    entries = list(page.entries)
    for swap_file in found:
        if not swap_file.is_current and not swap_file.only_versions:
            planned = await plan_purge(swap_file.key)
            entries += [entry for entry in planned.entries if entry.key == swap_file.key and not entry.version]
    return msgspec.structs.replace(page, entries=entries, swap_files=found)


async def purge_swap_files(client: Client, paths: Sequence[str], *, prefix: bool) -> list[str]:
    """Purge the swap files of the files or folders at `paths`, and return the keys of those that are gone.

    Call it before the purge of `paths`, after which nothing tells whose they were. Raises the refusals of that purge.
    """
    paths = [path for path in paths if not is_hidden(path)]
    step = 1 if prefix else LIST_PAGE_MAX
    pages: list[RemovalPage] = []
    with confirmed_if(True):
        for start in range(0, len(paths), step):
            fetch = partial(client.page_removal, paths[start : start + step], prefix=prefix, purge=True)
            pages += [page async for page in pages_after(fetch) if page.swap_files]
    purged: list[str] = []
    for page in pages:
        await delete_from_shared(client, page.swap_files)
        for key in {swap_file.key for swap_file in page.swap_files} & {entry.key for entry in page.entries}:
            with suppress(VersionChanged):  # an editor has just made it again
                purged += (await client.purge_planned(key, page.up_to)).removed
    return sorted(purged)


async def delete_from_shared(client: Client, swap_files: Iterable[SwapFile]) -> None:
    """Permanently delete the purged documents' versions in swap files that stay. It is safe to repeat."""
    for swap_file in swap_files:
        for key, numbers in swap_file.only_versions.items():
            for number in numbers:
                with suppress(NotFound):
                    await client.forget(key, number)


class _Search:
    """The search for the swap files of `names`, which are present and earlier keys of the `purged` files."""

    def __init__(self, client: Client, purged: Sequence[PlannedRemoval], names: Sequence[str]) -> None:
        self._client = client
        self._purged = {entry.key for entry in purged}
        self._names = {to_nfc(form) for name in names for form in (name, shortened_by_vim(name))}
        self._copy_prefixes: defaultdict[str, set[str]] = defaultdict(set)  # by folder
        for name in names:
            folder = _folder_of(name)
            stems = normal_forms(PurePosixPath(name).stem)
            self._copy_prefixes[folder].update(folder + stem + CONFLICT_MARK for stem in stems)
        self._histories: dict[str, list[KeyEntry]] = {}
        self._found: dict[str, SwapFile] = {}

    async def run(self) -> list[SwapFile]:
        listings = [
            partial(self._search, folder + first, removed=removed)
            for folder in self._copy_prefixes
            for first in FIRST_CHARACTERS
            for removed in (True, False)
        ]
        listings += [
            partial(self._search_copies, sorted(prefixes), removed=removed)
            for prefixes in self._copy_prefixes.values()
            for removed in (True, False)
        ]
        await run_concurrently(as_async(listings), lambda search: search(), METADATA_OPS_IN_FLIGHT)
        return [swap_file for _, swap_file in sorted(self._found.items())]

    async def _search_copies(self, prefixes: Sequence[str], *, removed: bool) -> None:
        """Examine the conflict copies whose keys begin with one of the sorted `prefixes`, which are in one folder."""
        page = await self._client.list_level(os.path.commonprefix(prefixes), "/", removed=removed)  # noqa: RUF071
        if page.after and len(prefixes) > 1:  # the folder may be far larger than the purge
            half = len(prefixes) // 2
            await self._search_copies(prefixes[:half], removed=removed)
            await self._search_copies(prefixes[half:], removed=removed)
            return
        entries = list(page.entries)
        if page.after:
            fetch = partial(self._client.list_level, prefixes[0], "/", removed=removed)
            entries += [entry async for later in pages_after(fetch, page.after) for entry in later.entries]
        for entry in entries:
            is_named_so = not self._names.isdisjoint(map(to_nfc, _originals_of(entry.key)))
            if is_named_so and not entry.renamed_to and entry.key not in self._purged:
                await self._examine_copy(entry, is_current=not removed)

    async def _examine_copy(self, entry: KeyEntry, *, is_current: bool) -> None:
        """Judge a conflict copy by the time at which it was made, since its name never passes to another file."""
        rows = [row async for row in history_rows(self._client, entry.key, follow=True)]  # newest first
        first = next((row for row in reversed(rows) if not row.removed and _originals_of(row.key)), None)
        if first is None:
            return
        is_current = is_current or rows[0].version > entry.version  # it has just been restored
        for name in _originals_of(first.key):
            if (document := await self._file_at(name, first.version)) in self._purged:
                self._found[entry.key] = SwapFile(entry.key, document, is_current, is_conflict_copy=True)
                return

    async def _search(self, prefix: str, *, removed: bool) -> None:
        async for page in pages_after(partial(self._client.list_level, prefix, "/", removed=removed)):
            for entry in page.entries:
                is_named_so = not self._names.isdisjoint(map(to_nfc, _documents_of(entry.key, is_of_vim=True)))
                if is_named_so and not entry.renamed_to and entry.key not in self._purged:
                    await (self._examine_deleted if removed else self._examine_current)(entry)

    async def _examine_current(self, entry: KeyEntry) -> None:
        if entry.size and (document := await self._purged_document(entry)):
            self._found[entry.key] = SwapFile(entry.key, document, is_current=True)

    async def _examine_deleted(self, tombstone: KeyEntry) -> None:
        document, is_shared = "", False
        versions: dict[str, list[int]] = {}
        async for row in history_rows(self._client, tombstone.key, follow=True):
            if row.version > tombstone.version:  # an editor has just made it again
                return
            if row.removed:
                continue
            if found := await self._purged_document(row):
                document = found
                versions.setdefault(row.key, []).append(row.version)
            elif row.size:
                is_shared = True
        if document:
            self._found[tombstone.key] = SwapFile(tombstone.key, document, only_versions=versions if is_shared else {})

    async def _purged_document(self, version: KeyEntry) -> str:
        """Return the key of the purged file whose text is in this version, or "" if it may be another file's."""
        recorded_name = name_in_vim_header(await self._header(version))
        names = _documents_of(version.key, is_of_vim=recorded_name is not None)
        if recorded_name:  # it matches none if vim was given a symlink
            recorded = _folder_of(version.key) + recorded_name
            if to_nfc(shortened_by_vim(recorded)) in map(to_nfc, names):
                names = [recorded]
        files = [file for name in names if (file := await self._file_at(name, version.version))]
        return files[0] if files and self._purged.issuperset(files) else ""

    async def _header(self, version: KeyEntry) -> bytes:
        """Return the start of a version, or b"" if it cannot be read."""
        with suppress(*PER_FILE_ERRORS):
            end = min(version.size, VIM_HEADER_BYTES)
            async with self._client.retrieve_stream(version.key, version=version.version, end=end) as file:
                return b"".join([block async for block in file])
        return b""

    async def _file_at(self, name: str, number: int) -> str:
        """Return the present key of the file that had `name` when version `number` was stored, or "" if none ever had.

        The next row under that name decides, because an editor writes the swap file before it saves a new document.
        """
        if name not in self._histories:
            self._histories[name] = [row async for row in history_rows(self._client, name, latest_keys=True)]
        rows = self._histories[name]  # newest first
        row = next((row for row in reversed(rows) if row.version > number), rows[0] if rows else None)
        return (row.renamed_to or row.key) if row else ""


def _documents_of(key: str, *, is_of_vim: bool) -> list[str]:
    """Return `documents_of`, also for the conflict copy that a sync makes if two machines edit one document."""
    original = original_name(key.rpartition("/")[2])
    keys = [key, _folder_of(key) + original] if original else [key]
    return [document for each in keys for document in documents_of(each, is_of_vim=is_of_vim)]


def _originals_of(key: str) -> list[str]:
    """Return the key of which `key` is a conflict copy, then the key of which that is one, and so on."""
    original = original_name(key.rpartition("/")[2])
    return [(key := _folder_of(key) + original), *_originals_of(key)] if original else []


def _folder_of(key: str) -> str:
    return key[: key.rfind("/") + 1]
