"""Handlers for clients' requests to list, search and inspect keys and their versions, one page at a time."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import partial
from heapq import nlargest
from itertools import accumulate, islice
from typing import TypeVar

import msgspec

from dfs_core.catalog.query import VERSION_MAX, CatalogReader
from dfs_core.encoding.admin_messages import (
    ChangesListed,
    FoldersSummed,
    FolderTotal,
    KeyChange,
    ListChanges,
    SumFolders,
)
from dfs_core.encoding.control_messages import (
    FindKeys,
    GetHistory,
    KeyDetail,
    KeyEntry,
    KeyPage,
    LevelPage,
    ListKeys,
    ListLevel,
    StatKey,
    VersionPage,
)
from dfs_core.encoding.space_messages import FoldersMeasured, MeasureFolders
from dfs_core.encoding.trash_messages import DeletedEntry, DeletedPage, ListDeleted
from dfs_core.errors import IntegrityError, InvalidInput, KeyNotFound, StoreFull
from dfs_core.limits import (
    KEY_BYTES_MAX,
    LARGE_HEAD_BYTES_MAX,
    LIST_PAGE_MAX,
    MESSAGE_BYTES_MAX,
)
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import (
    FOLDER_PART,
    UPLOADS,
    check_key,
    is_hidden,
    known_normal_form,
)
from dfs_core.server.catching_up import LogProgress
from dfs_core.server.dispatch import answers
from dfs_core.server.files.key_describer import KeyDescriber, ListedHead
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.files.prepared_pages import PreparedPages, next_request
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.transport.exchange import Exchange

COUNTED_CHUNKS_MAX = 20_000  # a page of a listing with copies ends after this many chunks, so that it stays fast

PAGE_BYTES_MAX = MESSAGE_BYTES_MAX // 2

PAGE_CHARACTERS_MAX = PAGE_BYTES_MAX // 4  # a character has at most four bytes in UTF-8

_AFTER_MULTIPART_KEYS = UPLOADS + chr(sys.maxunicode)
# Listings with at most this many entries are faster to run inline than in a thread. Programs use them to check whether
# a folder is empty.
_INLINE_LIMIT = 8
ENTRY_BYTES = 512  # the size of an entry in a message, without its key

# A cache of decrypted heads, by version id, oldest first.
# Versions never change, and reading and decrypting heads is most of the work of a listing.
HeadCache = dict[bytes, ListedHead]
CACHED_HEADS_MAX, CACHED_HEAD_BYTES_MAX = 8192, 512  # the cache's approximate limit, and the largest head in it: 8 MiB


class KeyListings:
    """Handles clients' requests to list and search keys. Every listing first catches up with the log."""

    def __init__(self, *, log: LogProgress, catalog: CatalogReader, lookup: Lookup, describer: KeyDescriber) -> None:
        self._log, self._catalog, self._lookup, self._describer = log, catalog, lookup, describer
        self._inline = InlineRunner()
        self._heads: HeadCache = {}
        self._prepared = PreparedPages(catalog, self._list_with_delimiter)

    @answers(ListKeys)
    async def _list_keys(self, exchange: Exchange, request: ListKeys) -> None:
        _check_limit(request.limit)
        stale = not await self._log.catch_up(patient=request.patient)
        if request.names:
            names, after = await asyncio.to_thread(self._names, request)
            await exchange.respond(KeyPage([], after, stale, names))
            return
        hashes, heads = request.hashes and not request.removed, self._head_cache()
        query = partial(self._catalog.list, heads=hashes, known=heads, removed=request.removed, at_ms=request.at_ms)
        prefix = await asyncio.to_thread(_listed_prefix, query, request.prefix, request.after)
        found = await asyncio.to_thread(_visible_page, partial(query, prefix), request.after, request.limit, prefix)
        if request.removed:
            found = await asyncio.to_thread(self._catalog.with_new_keys, found)
        versions, more = _page_of(found, request.limit, heads)
        if request.copies and (countable := _countable(versions)) < len(versions):
            versions, more = versions[:countable], True
        entries = (
            await asyncio.to_thread(self._with_hashes, versions, heads)
            if hashes
            else [*map(self._describer.entry, versions)]
        )
        if request.copies and not request.removed:
            entries = await self._describer.with_copies(versions, entries)
        await exchange.respond(KeyPage(entries, versions[-1].key if more else "", stale))

    @answers(ListLevel)
    async def _list_level(self, exchange: Exchange, request: ListLevel) -> None:
        _check_limit(request.limit)
        stale = not await self._log.catch_up()
        # Listings of removed keys or of the past also scan versions that they do not return.
        few = request.limit <= _INLINE_LIMIT and not (request.removed or request.at_ms)
        run = self._inline.run if few else asyncio.to_thread
        page = await self._prepared.take(request) or await run(self._list_with_delimiter, request)
        await exchange.respond(msgspec.structs.replace(page, stale=stale))
        if following := next_request(request, page):
            await exchange.finish()
            await self._prepared.prepare(following)

    def _list_with_delimiter(self, request: ListLevel) -> LevelPage:
        hashes, heads = request.hashes and not request.removed, self._head_cache()
        query = partial(
            self._catalog.list_with_delimiter,
            delimiter=request.delimiter,
            heads=hashes,
            known=heads,
            removed=request.removed,
            at_ms=request.at_ms,
        )
        # A listing with `until` complements one of current keys, so it must spell the prefix like that one.
        prefix = _listed_prefix(self._catalog.names if request.until else query, request.prefix, request.after)
        found = _visible_page(partial(query, prefix, until=request.until), request.after, request.limit, prefix)
        entries: list[KeyEntry] = []
        folders: list[str] = []
        last, size = "", 0
        for one in found:
            name = _name(one)
            size += len(name.encode()) + ENTRY_BYTES
            if isinstance(one, str):
                entry = None
            else:
                entry = self._with_hash(one, heads) if hashes else self._describer.entry(one)
                size += _head_bytes(one, heads)
            if size > PAGE_BYTES_MAX:
                break
            last = name
            if entry is None:
                folders.append(name)
            else:
                entries.append(entry)
        else:
            last = last if len(found) == request.limit else ""
        above = self._entries_above(last, prefix) if request.above and not (request.removed or request.at_ms) else None
        return LevelPage(entries, folders, last, stale=False, above=above)

    def _entries_above(self, key: str, prefix: str) -> list[KeyEntry]:
        """Return the entries that hold the metadata of the folders above `key`, limited to those under `prefix`."""
        entries = [f"{key[: end + 1]}{FOLDER_PART}" for end, character in enumerate(key) if character == "/"]
        found = self._catalog.currents([entry for entry in entries if entry.startswith(prefix)])
        return [self._with_hash(version, {}) for version in found if version is not None]

    def _names(self, request: ListKeys) -> tuple[str, str]:
        """Return as many keys as fit in one message, joined by NUL, and the key to continue after (empty at the
        end).
        """
        names = partial(self._catalog.names, at_ms=request.at_ms)
        prefix = _listed_prefix(names, request.prefix, request.after)
        found = _visible_page(partial(names, prefix), request.after, request.limit, prefix)
        more = len(found) == request.limit
        while len(text := "\0".join(found)) > PAGE_CHARACTERS_MAX:
            found, more = found[: len(found) // 2], True
        return text, found[-1] if more else ""

    def _head_cache(self) -> HeadCache:
        """Return the cache of decrypted file metadata (heads) that listings share.

        If it is full, start a new one with the newest quarter, which includes a page that was read ahead.
        """
        if len(self._heads) > CACHED_HEADS_MAX:  # listings in progress keep using the old cache
            heads = self._heads.copy()
            self._heads = dict(islice(heads.items(), len(heads) - CACHED_HEADS_MAX // 4, None))
        return self._heads

    def _with_hashes(self, versions: Sequence[Version], heads: HeadCache) -> list[KeyEntry]:
        return [self._with_hash(version, heads) for version in versions]

    def _with_hash(self, version: Version, heads: HeadCache) -> KeyEntry:
        """Return the listing entry for a version, including its content hash.

        The hash is left out if the version is a tombstone or its metadata is damaged.
        """
        return self._describer.entry(version, self._listed_head(version, heads))

    def _listed_head(self, version: Version, heads: HeadCache) -> ListedHead | None:
        if (known := heads.get(version.version_id)) or version.removed:
            return known
        try:
            head = self._lookup.head_of(version)
        except IntegrityError:
            return None
        listed = ListedHead(head.content_hash, head.attributes, len(version.head) - len(head.inline or b""))
        if listed.size_bytes <= CACHED_HEAD_BYTES_MAX:
            heads[version.version_id] = listed
        return listed

    @answers(SumFolders)
    async def _sum_folders(self, exchange: Exchange, request: SumFolders) -> None:
        stale = not await self._log.catch_up()
        sums = partial(self._catalog.folder_sums, at_ms=request.at_ms)
        folder = await asyncio.to_thread(
            known_normal_form, request.folder, lambda one: self._catalog.names(one, "", 1, at_ms=request.at_ms)
        )
        found, after = await asyncio.to_thread(sums, folder, request.after)
        shown = [FolderTotal(*one) for one in found if is_hidden(folder) or not is_hidden(one.folder)]
        await exchange.respond(FoldersSummed(shown, after, stale))

    @answers(MeasureFolders)
    async def _measure_folders(self, exchange: Exchange, request: MeasureFolders) -> None:
        await self._log.catch_up()
        sizes: dict[str, int] = {}
        with contextlib.suppress(StoreFull):  # sorting very many files needs a temporary file
            sizes = await asyncio.to_thread(self._catalog.physical_folder_sizes, request.folder, request.at_ms)
        fitting = PAGE_BYTES_MAX // (max((len(folder.encode()) for folder in sizes), default=0) + 16)
        largest = nlargest(fitting, sizes.items(), key=lambda each: (each[1], -len(each[0])))
        await exchange.respond(FoldersMeasured(dict(largest)))

    @answers(ListChanges)
    async def _list_changes(self, exchange: Exchange, request: ListChanges) -> None:
        _check_limit(request.limit)
        stale = not await self._log.catch_up()
        await exchange.respond(await asyncio.to_thread(self._changes, request, stale))

    def _changes(self, request: ListChanges, stale: bool) -> ChangesListed:
        query = partial(self._catalog.changes, from_ms=request.from_ms, to_ms=request.to_ms)
        prefix = _listed_prefix(query, request.prefix, request.after)
        found = query(prefix, request.after, request.limit)
        changes: list[KeyChange] = []
        last, size = "", 0
        renames = self._catalog.renames(found, from_ms=request.from_ms, to_ms=request.to_ms)
        for own, renamed in zip(found, renames, strict=True):
            present = [one for one in (*own, *renamed) if one is not None]
            size += sum(len(one.key.encode()) + ENTRY_BYTES + len(one.head) for one in present)
            if size > PAGE_BYTES_MAX and changes:
                return ChangesListed(changes, last, stale)
            last = present[0].key
            if is_hidden(prefix) or not is_hidden(last):
                changes.append(KeyChange(*(self._with_hash(one, {}) if one else None for one in (*own, *renamed))))
        return ChangesListed(changes, last if len(found) == request.limit else "", stale)

    @answers(FindKeys)
    async def _find_keys(self, exchange: Exchange, request: FindKeys) -> None:
        _check_limit(request.limit)
        if not request.text:
            raise InvalidInput("enter some text to search for; 'dfs-core ls' lists all keys")
        stale = not await self._log.catch_up()
        query = partial(self._catalog.find, request.text, at_ms=request.at_ms)
        found = await asyncio.to_thread(_visible_page, query, request.after, request.limit)
        versions, more = _page_of(found, request.limit, {})
        entries = [self._describer.entry(version) for version in versions]
        await exchange.respond(KeyPage(entries, versions[-1].key if more else "", stale))

    @answers(GetHistory)
    async def _get_history(self, exchange: Exchange, request: GetHistory) -> None:
        _check_limit(request.limit)
        key = check_key(request.key)
        if request.before < 0:
            raise InvalidInput("a version number must be at least 1")
        stale = not await self._log.catch_up()
        key = await asyncio.to_thread(known_normal_form, key, self._catalog.newest)
        query = self._catalog.file_history if request.follow else self._catalog.history
        if request.in_bucket:
            query = self._lookup.bucket_history
        found = await asyncio.to_thread(query, key, request.limit, request.before, heads=request.hashes)
        if not found and not request.before:
            raise KeyNotFound(key).set_stale(stale)
        if request.latest_keys:
            found = await asyncio.to_thread(self._catalog.with_latest_keys, key, found)
        versions, more = _page_of(found, request.limit, {})
        entries = (
            await asyncio.to_thread(self._with_hashes, versions, {})
            if request.hashes
            else [*map(self._describer.entry, versions)]
        )
        if request.in_bucket:
            entries = [msgspec.structs.replace(entry, key=key) for entry in entries]
        await exchange.respond(VersionPage(entries, versions[-1].number if more else 0, stale))

    @answers(ListDeleted)
    async def _list_deleted(self, exchange: Exchange, request: ListDeleted) -> None:
        _check_limit(request.limit)
        if not 0 <= request.before <= VERSION_MAX:
            raise InvalidInput("cannot continue the list of deleted files: `before` must be that of the previous page")
        stale = not await self._log.catch_up()
        await exchange.respond(await asyncio.to_thread(self._deleted, request, stale))

    def _deleted(self, request: ListDeleted, stale: bool) -> DeletedPage:
        prefix = known_normal_form(request.prefix, lambda one: self._catalog.names_with_history(one, "", 1))
        found = self._catalog.deleted(
            prefix, request.before, request.limit, flat=request.flat, by_subfolder=request.by_subfolder
        )
        entries: list[DeletedEntry] = []
        before, size = 0, 0
        for row, last in found:
            size += 2 * len(row.key.encode()) + ENTRY_BYTES
            if size > PAGE_BYTES_MAX:
                return DeletedPage(entries, before, stale)
            before, entry = row.number, self._describer.entry(last) if last else None
            entries.append(DeletedEntry(row.key, row.deleted_ms, row.size, row.files, entry))
        return DeletedPage(entries, before if len(found) == request.limit else 0, stale)

    @answers(StatKey)
    async def _stat_key(self, exchange: Exchange, request: StatKey) -> None:
        opened = await self._lookup.find(request.key, version=request.version)
        if not request.holders:
            entry = self._describer.entry(opened.version, opened.head)
            await exchange.respond(
                KeyDetail(entry, {}, {}, [], [], opened.stale, [part.size for part in opened.head.parts])
            )
            return
        await exchange.respond(await self._describer.detail(opened, chunk_list=request.chunk_list))


Item = TypeVar("Item", bound=Version | str)


def _check_limit(limit: int) -> None:
    if not 1 <= limit <= LIST_PAGE_MAX:
        raise InvalidInput(f"the limit of a listing must be 1 to {LIST_PAGE_MAX} entries per page")


def _listed_prefix(query: Callable[[str, str, int], Sequence[object]], prefix: str, after: str) -> str:
    """Return `prefix` in the Unicode normal form for which the listing `query` has any result.

    The search begins at the page after `after`, because the first result may be far from the start of the folder.
    """
    starts = (after, "") if after else ("",)
    return known_normal_form(prefix, lambda one: any(query(one, start, 1) for start in starts))


def _visible_page(
    query: Callable[[str, int], Sequence[Item]], after: str, limit: int, prefix: str = ""
) -> Sequence[Item]:
    """Run `query` for the page after the key `after`, leaving out hidden keys (the parts of multipart uploads).

    Hidden keys are kept if `prefix` itself is hidden. Otherwise the page is filled up with the keys that follow them,
    so an empty page always means the end of the listing.
    """
    found = query(after, limit)
    if is_hidden(prefix):
        return found
    for at, one in enumerate(found):
        if is_hidden(_name(one)):
            following = (one for one in query(_AFTER_MULTIPART_KEYS, limit - at) if not is_hidden(_name(one)))
            return [*found[:at], *following]
    return found


def _name(listed: Version | str) -> str:
    return listed if isinstance(listed, str) else listed.key


def _head_bytes(version: Version, heads: HeadCache) -> int:
    """Estimate how many bytes a version's attributes add to its listing entry, from its stored metadata."""
    return heads[version.version_id].size_bytes if version.version_id in heads else len(version.head)


def _countable(versions: Sequence[Version]) -> int:
    """Return how many of the leading versions have at most COUNTED_CHUNKS_MAX chunks together, but at least 1."""
    return max(bisect_right(list(accumulate(version.chunks for version in versions)), COUNTED_CHUNKS_MAX), 1)


def _page_of(found: Sequence[Version], limit: int, heads: HeadCache) -> tuple[Sequence[Version], bool]:
    """Return the leading versions of `found` that surely fit in one message, and whether more may follow."""
    size = 0
    for index, version in enumerate(found):
        names = version.key + version.renamed_from + version.renamed_to
        size += len(names.encode()) + ENTRY_BYTES + _head_bytes(version, heads)
        if size > PAGE_BYTES_MAX:
            return found[:index], True
    return found, len(found) == limit


assert 2 * KEY_BYTES_MAX + ENTRY_BYTES + LARGE_HEAD_BYTES_MAX <= PAGE_BYTES_MAX, "a page must fit at least one entry"

assert KEY_BYTES_MAX <= PAGE_CHARACTERS_MAX, "a page must fit at least one name"
