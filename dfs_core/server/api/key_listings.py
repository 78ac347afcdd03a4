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
    ListNewest,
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
CACHED_HEADS_MAX = 8192  # an approximate limit, at which the cache takes 8 MiB
CACHED_HEAD_BYTES_MAX = 512  # larger heads are not cached
_MEASURED_FOLDER_BYTES = 16  # the size of a measured folder in a message, without its name
_TREE_FOLDER_BYTES = 80  # the same with its totals
FOLDERS_MAX = 100_000  # in one reply, since the protocol limits a list or map to 131,072 items


class KeyListings:
    """Handles clients' requests to list and search keys. Every listing first catches up with the log."""

    def __init__(self, *, log: LogProgress, catalog: CatalogReader, lookup: Lookup, describer: KeyDescriber) -> None:
        self._log = log
        self._catalog = catalog
        self._lookup = lookup
        self._describer = describer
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
        hashes = request.hashes and not request.removed
        heads = self._head_cache()
        query = partial(self._catalog.list, heads=hashes, known=heads, removed=request.removed, at_ms=request.at_ms)
        prefix = await asyncio.to_thread(_listed_prefix, query, request.prefix, request.after)
        versions = await asyncio.to_thread(_visible_page, partial(query, prefix), request.after, request.limit, prefix)
        if request.removed:
            versions = await asyncio.to_thread(self._catalog.with_new_keys, versions)
        versions, more = _fitting_versions(versions, request.limit, heads)
        if request.copies and (countable := _countable(versions)) < len(versions):
            versions, more = versions[:countable], True
        entries = await self._entries(versions, heads, hashes=hashes)
        if request.copies and not request.removed:
            entries = await self._describer.with_copies(versions, entries)
        await exchange.respond(KeyPage(entries, versions[-1].key if more else "", stale))

    @answers(ListLevel)
    async def _list_level(self, exchange: Exchange, request: ListLevel) -> None:
        _check_limit(request.limit)
        stale = not await self._log.catch_up()
        # Listings of removed keys or of the past also scan versions that they do not return.
        is_quick = request.limit <= _INLINE_LIMIT and not (request.removed or request.at_ms)
        run = self._inline.run if is_quick else asyncio.to_thread
        read_ahead = await self._prepared.take(request)
        page = read_ahead or await run(self._list_with_delimiter, request)
        await exchange.respond(msgspec.structs.replace(page, stale=stale))
        if following := next_request(request, page):
            await exchange.finish()
            await self._prepared.prepare(following)

    def _list_with_delimiter(self, request: ListLevel) -> LevelPage:
        hashes = request.hashes and not request.removed
        heads = self._head_cache()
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
        items = _visible_page(partial(query, prefix, until=request.until), request.after, request.limit, prefix)
        more = len(items) == request.limit
        entries: list[KeyEntry] = []
        folders: list[str] = []
        last_name = ""
        page_bytes = 0
        for item in items:
            name = _name(item)
            page_bytes += len(name.encode()) + ENTRY_BYTES
            entry = None  # a subfolder has only a name
            if not isinstance(item, str):
                entry = self._with_hash(item, heads) if hashes else self._describer.entry(item)
                page_bytes += _head_bytes(item, heads)
            if page_bytes > PAGE_BYTES_MAX:
                more = True
                break
            last_name = name
            if entry is None:
                folders.append(name)
            else:
                entries.append(entry)
        continue_after = last_name if more else ""
        above = None
        if request.above and not (request.removed or request.at_ms):
            above = self._entries_above(continue_after, prefix)
        return LevelPage(entries, folders, continue_after, stale=False, above=above)

    def _entries_above(self, key: str, prefix: str) -> list[KeyEntry]:
        """Return the entries that hold the metadata of the folders above `key`, limited to those under `prefix`."""
        entry_keys = [f"{key[: end + 1]}{FOLDER_PART}" for end, character in enumerate(key) if character == "/"]
        versions = self._catalog.currents([entry_key for entry_key in entry_keys if entry_key.startswith(prefix)])
        return [self._with_hash(version, {}) for version in versions if version is not None]

    def _names(self, request: ListKeys) -> tuple[str, str]:
        """Return as many keys as fit in one message, joined by NUL, and the key to continue after ("" at the end)."""
        query = partial(self._catalog.names, at_ms=request.at_ms)
        prefix = _listed_prefix(query, request.prefix, request.after)
        keys = _visible_page(partial(query, prefix), request.after, request.limit, prefix)
        more = len(keys) == request.limit
        while len(text := "\0".join(keys)) > PAGE_CHARACTERS_MAX:
            keys = keys[: len(keys) // 2]
            more = True
        return text, keys[-1] if more else ""

    def _head_cache(self) -> HeadCache:
        """Return the cache of decrypted file metadata (heads) that listings share.

        If it is full, start a new one with the newest quarter, which includes a page that was read ahead.
        """
        if len(self._heads) > CACHED_HEADS_MAX:  # listings in progress keep using the old cache
            heads = self._heads.copy()
            self._heads = dict(islice(heads.items(), len(heads) - CACHED_HEADS_MAX // 4, None))
        return self._heads

    async def _entries(self, versions: Sequence[Version], heads: HeadCache, *, hashes: bool) -> list[KeyEntry]:
        """Return the listing entries for `versions`. With `hashes`, their heads are decrypted in a thread."""
        if hashes:
            return await asyncio.to_thread(self._with_hashes, versions, heads)
        return [self._describer.entry(version) for version in versions]

    def _with_hashes(self, versions: Sequence[Version], heads: HeadCache) -> list[KeyEntry]:
        return [self._with_hash(version, heads) for version in versions]

    def _with_hash(self, version: Version, heads: HeadCache) -> KeyEntry:
        """Return the listing entry for a version, including its content hash.

        The hash is left out if the version is a tombstone or its metadata is damaged.
        """
        return self._describer.entry(version, self._listed_head(version, heads))

    def _listed_head(self, version: Version, heads: HeadCache) -> ListedHead | None:
        if cached := heads.get(version.version_id):
            return cached
        if version.removed:
            return None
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

        def has_keys(spelling: str) -> bool:
            return bool(self._catalog.names(spelling, "", 1, at_ms=request.at_ms))

        folder = await asyncio.to_thread(known_normal_form, request.folder, has_keys)
        sums, after = await asyncio.to_thread(
            self._catalog.folder_sums, folder, request.after, FOLDERS_MAX, at_ms=request.at_ms
        )
        totals = [FolderTotal(*total) for total in sums if is_hidden(folder) or not is_hidden(total.folder)]
        await exchange.respond(FoldersSummed(totals, after, stale))

    @answers(MeasureFolders)
    async def _measure_folders(self, exchange: Exchange, request: MeasureFolders) -> None:
        await self._log.catch_up()
        if request.depth > 1:
            room = min(PAGE_BYTES_MAX // _TREE_FOLDER_BYTES, FOLDERS_MAX)
            tree = await asyncio.to_thread(self._catalog.tree_sizes, request.folder, request.depth, request.at_ms, room)
            tree_bytes = sum(len(folder.name.encode()) + _TREE_FOLDER_BYTES for folder in tree)
            if tree and tree_bytes <= PAGE_BYTES_MAX:
                await exchange.respond(FoldersMeasured({}, tree))
                return
        sizes: dict[str, int] = {}
        with contextlib.suppress(StoreFull):  # sorting very many files needs a temporary file
            sizes = await asyncio.to_thread(self._catalog.physical_folder_sizes, request.folder, request.at_ms)
        longest_name_bytes = max((len(folder.encode()) for folder in sizes), default=0)
        folders_max = min(PAGE_BYTES_MAX // (longest_name_bytes + _MEASURED_FOLDER_BYTES), FOLDERS_MAX)
        # Among equal sizes the shorter name wins, so that a folder comes before its subfolders.
        largest = nlargest(folders_max, sizes, key=lambda folder: (sizes[folder], -len(folder)))
        await exchange.respond(FoldersMeasured({folder: sizes[folder] for folder in largest}))

    @answers(ListChanges)
    async def _list_changes(self, exchange: Exchange, request: ListChanges) -> None:
        _check_limit(request.limit)
        stale = not await self._log.catch_up()
        await exchange.respond(await asyncio.to_thread(self._changes, request, stale))

    def _changes(self, request: ListChanges, stale: bool) -> ChangesListed:
        query = partial(self._catalog.changes, from_ms=request.from_ms, to_ms=request.to_ms)
        prefix = _listed_prefix(query, request.prefix, request.after)
        pairs = query(prefix, request.after, request.limit)
        renames = self._catalog.renames(pairs, from_ms=request.from_ms, to_ms=request.to_ms)
        changes: list[KeyChange] = []
        last_key = ""
        page_bytes = 0
        for (before, now), (origin, destination) in zip(pairs, renames, strict=True):
            versions = (before, now, origin, destination)
            existing = [version for version in versions if version is not None]
            page_bytes += sum(len(version.key.encode()) + ENTRY_BYTES + len(version.head) for version in existing)
            if page_bytes > PAGE_BYTES_MAX and changes:
                return ChangesListed(changes, last_key, stale)
            last_key = existing[0].key  # that of `before` or `now`
            if is_hidden(prefix) or not is_hidden(last_key):
                entries = [self._with_hash(version, {}) if version else None for version in versions]
                changes.append(KeyChange(*entries))
        more = len(pairs) == request.limit
        return ChangesListed(changes, last_key if more else "", stale)

    @answers(FindKeys)
    async def _find_keys(self, exchange: Exchange, request: FindKeys) -> None:
        _check_limit(request.limit)
        if not request.text:
            raise InvalidInput("enter some text to search for; 'dfs-core ls' lists all keys")
        stale = not await self._log.catch_up()
        prefixes = exchange.folder_limit.spellings() if exchange.folder_limit else [""]
        query = partial(self._catalog.find, request.text, at_ms=request.at_ms, prefixes=prefixes)
        matches = await asyncio.to_thread(_visible_page, query, request.after, request.limit)
        versions, more = _fitting_versions(matches, request.limit, {})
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
        history = await asyncio.to_thread(query, key, request.limit, request.before, heads=request.hashes)
        if not history and not request.before:
            raise KeyNotFound(key).set_stale(stale)
        if request.latest_keys:
            history = await asyncio.to_thread(self._catalog.with_latest_keys, key, history)
        versions, more = _fitting_versions(history, request.limit, {})
        if request.copies and (countable := _countable(versions)) < len(versions):
            versions, more = versions[:countable], True
        entries = await self._entries(versions, {}, hashes=request.hashes)
        if request.copies:
            entries = await self._describer.with_copies(versions, entries)
        if request.in_bucket:
            entries = [msgspec.structs.replace(entry, key=key) for entry in entries]
        await exchange.respond(VersionPage(entries, versions[-1].number if more else 0, stale))

    @answers(ListNewest)
    async def _list_newest(self, exchange: Exchange, request: ListNewest) -> None:
        _check_limit(request.limit)
        if not 0 <= request.before <= VERSION_MAX:
            raise InvalidInput("cannot continue the list of changes: `before` must be that of the previous page")
        stale = not await self._log.catch_up()
        is_shown = exchange.folder_limit.contains if exchange.folder_limit else bool
        query = partial(self._catalog.newest_changes, current=request.current, is_shown=is_shown)
        found, before = await asyncio.to_thread(query, request.before, request.limit)
        versions, _ = _fitting_versions(found, request.limit, {})
        if len(versions) < len(found):
            before = versions[-1].number
        await exchange.respond(VersionPage([self._describer.entry(version) for version in versions], before, stale))

    @answers(ListDeleted)
    async def _list_deleted(self, exchange: Exchange, request: ListDeleted) -> None:
        _check_limit(request.limit)
        if not 0 <= request.before <= VERSION_MAX:
            raise InvalidInput("cannot continue the list of deleted files: `before` must be that of the previous page")
        stale = not await self._log.catch_up()
        await exchange.respond(await asyncio.to_thread(self._deleted, request, stale))

    def _deleted(self, request: ListDeleted, stale: bool) -> DeletedPage:
        prefix = known_normal_form(request.prefix, lambda spelling: self._catalog.names_with_history(spelling, "", 1))
        rows = self._catalog.deleted(
            prefix, request.before, request.limit, flat=request.flat, by_subfolder=request.by_subfolder
        )
        authors = self._catalog.authors_of_tombstones(row.number for row, _ in rows)
        entries: list[DeletedEntry] = []
        last_number = 0
        page_bytes = 0
        for row, last_version in rows:
            page_bytes += 2 * len(row.key.encode()) + ENTRY_BYTES  # the entry of the last version repeats the key
            if page_bytes > PAGE_BYTES_MAX:
                return DeletedPage(entries, last_number, stale)
            last_number = row.number
            entry = self._describer.entry(last_version) if last_version else None
            by = authors.get(row.number, b"")  # the tombstone may just have been purged
            name = self._describer.author_name(by)
            entries.append(DeletedEntry(row.key, row.deleted_ms, row.size, row.files, entry, by.hex(), name))
        more = len(rows) == request.limit
        return DeletedPage(entries, last_number if more else 0, stale)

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
    return known_normal_form(prefix, lambda spelling: any(query(spelling, start, 1) for start in starts))


def _visible_page(
    query: Callable[[str, int], Sequence[Item]], after: str, limit: int, prefix: str = ""
) -> Sequence[Item]:
    """Run `query` for the page after the key `after`, leaving out hidden keys (the parts of multipart uploads).

    Hidden keys are kept if `prefix` itself is hidden. Otherwise the page is filled up with the keys that follow them,
    so an empty page always means the end of the listing.
    """
    page = query(after, limit)
    if is_hidden(prefix):
        return page
    for position, item in enumerate(page):
        if is_hidden(_name(item)):
            rest = query(_AFTER_MULTIPART_KEYS, limit - position)
            return [*page[:position], *(later for later in rest if not is_hidden(_name(later)))]
    return page


def _name(listed: Version | str) -> str:
    return listed if isinstance(listed, str) else listed.key


def _head_bytes(version: Version, heads: HeadCache) -> int:
    """Estimate how many bytes a version's attributes add to its listing entry, from its stored metadata."""
    return heads[version.version_id].size_bytes if version.version_id in heads else len(version.head)


def _countable(versions: Sequence[Version]) -> int:
    """Return how many of the leading versions have at most COUNTED_CHUNKS_MAX chunks together, but at least 1."""
    running_chunks = list(accumulate(version.chunks for version in versions))
    return max(bisect_right(running_chunks, COUNTED_CHUNKS_MAX), 1)


def _fitting_versions(versions: Sequence[Version], limit: int, heads: HeadCache) -> tuple[Sequence[Version], bool]:
    """Return the leading `versions` that surely fit in one message, and whether more may follow."""
    page_bytes = 0
    for position, version in enumerate(versions):
        names = version.key + version.renamed_from + version.renamed_to
        page_bytes += len(names.encode()) + ENTRY_BYTES + _head_bytes(version, heads)
        if page_bytes > PAGE_BYTES_MAX:
            return versions[:position], True
    return versions, len(versions) == limit


assert 2 * KEY_BYTES_MAX + ENTRY_BYTES + LARGE_HEAD_BYTES_MAX <= PAGE_BYTES_MAX, "a page must fit at least one entry"

assert KEY_BYTES_MAX <= PAGE_CHARACTERS_MAX, "a page must fit at least one name"
