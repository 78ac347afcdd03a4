"""Handlers for clients' requests to list, look up, remove, copy and move keys and their versions."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from heapq import nlargest
from itertools import accumulate, islice
from typing import NamedTuple, Protocol, TypeVar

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
    ChunkHolders,
    CopyKey,
    FindKeys,
    GetHistory,
    KeyDetail,
    KeyEntry,
    KeyPage,
    KeysRemoved,
    LevelPage,
    ListKeys,
    ListLevel,
    RemoveKeys,
    StatKey,
    VersionPage,
)
from dfs_core.encoding.space_messages import FoldersMeasured, MeasureFolders
from dfs_core.encoding.trash_messages import DeletedEntry, DeletedPage, ListDeleted, PlanRemoval, RemovalPage
from dfs_core.errors import DfsError, IntegrityError, InvalidInput, KeyNotFound, StoreFull, VersionNotFound
from dfs_core.limits import (
    CHUNKS_LISTED_MAX,
    KEY_BYTES_MAX,
    LARGE_HEAD_BYTES_MAX,
    LIST_PAGE_MAX,
    MESSAGE_BYTES_MAX,
    METADATA_OPS_IN_FLIGHT,
    PURGE_NAMES_MAX,
)
from dfs_core.model.bucket_settings import bucket_of_entry
from dfs_core.model.file_version import Version
from dfs_core.model.ids import (
    FOLDER_PART,
    UPLOADS,
    Address,
    NodeId,
    VersionId,
    check_key,
    is_hidden,
    known_normal_form,
    normal_forms,
    split_addresses,
)
from dfs_core.model.layout import LEVEL_MOVES
from dfs_core.model.manifest import Attributes, Head
from dfs_core.model.object_acl import has_public_acl
from dfs_core.model.placement import holders
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.stored_buckets import StoredBuckets
from dfs_core.replication.files.version_operations import FileCopier, KeyRemover
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.bucket_renames import BucketRenames
from dfs_core.server.api.bucket_settings import BucketSettings
from dfs_core.server.api.catching_up import LogProgress, catch_up_or_fail, catch_up_with_retries
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.prepared_pages import PreparedPages, next_request
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.transport.exchange import Exchange
from dfs_core.util.batcher import Batcher

COUNTED_CHUNKS_MAX = 20_000  # a page of a listing with copies ends after this many chunks, so that it stays fast


HISTORY_MAX = 100

PAGES_PER_READ = 16

UNKNOWN = -1

RETRY_WINDOW_S = 600  # a client retries an unanswered request for a few minutes at most


class Holders(Protocol):
    """The methods of `ChunkManager` that find out which nodes hold a chunk."""

    def reachable(self) -> frozenset[NodeId]: ...
    async def held_by(
        self, addresses: Sequence[Address], nodes: Iterable[NodeId], as_of: int
    ) -> dict[NodeId, set[Address]]: ...


class ListedHead(NamedTuple):
    """The fields of a version's head that a listing needs. `size_bytes` is its encrypted size without content."""

    content_hash: bytes
    attributes: Attributes
    size_bytes: int


class KeyDescriber:
    """Builds the descriptions of keys that clients receive: catalog entries, and which nodes hold the chunks."""

    def __init__(
        self,
        *,
        catalog: CatalogReader,
        chunks: Holders,
        members: MemberList,
        full_nodes_up: Callable[[], int],
    ) -> None:
        """`full_nodes_up()` returns the number of reachable full nodes.

        A small file is stored inline in every full node's catalog, so this is also its number of copies.
        """
        self._catalog, self._chunks, self._members = catalog, chunks, members
        self._full_nodes_up = full_nodes_up

    def entry(self, version: Version, head: Head | ListedHead | None = None) -> KeyEntry:
        """Return the listing entry for a version.

        The file's hash and attributes are included only if `head`, its decrypted metadata, is given.
        """
        return KeyEntry(
            key=version.key,
            version=version.number,
            size=version.size,
            mtime_ns=version.mtime_ns,
            mode=version.mode,
            stored_ms=version.stored_ms,
            chunks=version.chunks,
            removed=version.removed,
            hash=head.content_hash.hex() if head else "",
            stored_by=version.stored_by.hex(),
            copies=UNKNOWN,
            attributes=dict(head.attributes) if head else {},
            log_ms=version.log_ms,
            renamed_from=version.renamed_from,
            renamed_to=version.renamed_to,
        )

    async def with_copies(self, versions: Sequence[Version], entries: Sequence[KeyEntry]) -> list[KeyEntry]:
        """Return `entries` with the field `copies` filled in. This queries every reachable node.

        A version counts as having as many copies as its least replicated chunk.
        """
        addresses = await asyncio.to_thread(lambda: [self._read_addresses(version) for version in versions])
        counts = await self._count({address for part in addresses for address in part})
        inline = self._full_nodes_up()
        return [
            msgspec.structs.replace(entry, copies=min((counts[address] for address in mine), default=inline))
            for mine, entry in zip(addresses, entries, strict=True)
        ]

    async def addresses(self, version: Version) -> list[Address]:
        """Return the addresses of a version's chunks, including duplicates and the bases of deltas."""
        return await asyncio.to_thread(self._read_addresses, version) if version.page_count else []

    def _read_addresses(self, version: Version) -> list[Address]:
        found: list[Address] = []
        for first in range(1, version.page_count + 1, PAGES_PER_READ):
            pages = self._catalog.pages(version.version_id, first, PAGES_PER_READ)
            found.extend(Address(raw) for page in pages for raw in split_addresses(page.addresses))
        return found

    def _read_lengths(self, opened: OpenVersion) -> list[int]:
        """Return for each of a version's addresses how many bytes of the file it holds, which is 0 for a base."""
        found: list[int] = []
        for page in self._catalog.pages(opened.version.version_id, 1, opened.version.page_count):
            lengths = opened.head.lengths(page.number - 1)
            found += lengths + [0] * (len(page.sizes()) - len(lengths))
        return found

    async def _holders(self, addresses: set[Address]) -> dict[NodeId, set[Address]]:
        if not addresses:
            return {}
        nodes = {member.node for member in self._members.layout.members if member.stores_chunks and member.listed}
        # `as_of` is 0 because the result is only displayed, and no decision depends on it.
        return await self._chunks.held_by(sorted(addresses), nodes & self._chunks.reachable(), 0)

    async def _count(self, addresses: set[Address]) -> Counter[Address]:
        held = await self._holders(addresses)
        return Counter(address for part in held.values() for address in part)

    async def detail(self, opened: OpenVersion, *, chunk_list: bool) -> KeyDetail:
        """Describe one version in full: the nodes that hold its chunks, those that should, and the history of its key.

        Raises InvalidInput if `chunk_list` is set and the version has too many chunks to list.
        """
        version, head = opened.version, opened.head
        if chunk_list and version.chunks > CHUNKS_LISTED_MAX:
            raise InvalidInput(
                f"{version.key!r} has {version.chunks} chunks; at most {CHUNKS_LISTED_MAX} can be listed. Leave out "
                "--chunks"
            )
        addresses = await self.addresses(version)
        held = await self._holders(set(addresses))
        wanted = await asyncio.to_thread(self._catalog.copies_of, [address.digest for address in addresses])
        layout = self._members.layout
        placed: Counter[str] = Counter()
        chunks: list[ChunkHolders] = []
        least = self._full_nodes_up() if not addresses else None
        lengths = await asyncio.to_thread(self._read_lengths, opened) if chunk_list else []
        for index, address in enumerate(addresses):
            where = [str(node) for node in holders(address.digest, layout, wanted.get(address.digest, 0))]
            here = [str(node) for node, part in held.items() if address in part]
            placed.update(where)
            least = len(here) if least is None else min(least, len(here))
            if chunk_list:
                length = lengths[index]
                chunks.append(ChunkHolders(str(address), length, here, where))
        history = await asyncio.to_thread(self._catalog.file_history, version.key, HISTORY_MAX)
        return KeyDetail(
            entry=msgspec.structs.replace(self.entry(version, head), copies=least or 0),
            holders={str(node): sum(address in part for address in addresses) for node, part in held.items()},
            placed=dict(placed),
            chunks=chunks,
            history=[self.entry(older) for older in history],
            stale=opened.stale,
            parts=[part.size for part in head.parts],
        )


class Lookup:
    """Looks up file versions after catching up with the log, so that clients see each other's writes.

    If there is no leader, results come from this node's catalog as it is and are marked as stale.
    """

    def __init__(self, log: LogProgress, reader: FileReader) -> None:
        self._log, self._reader = log, reader
        self._currents_for_change = Batcher(self._find_currents_for_change, concurrency=METADATA_OPS_IN_FLIGHT)

    async def find(self, key: str, content_hash: str = "", version: int = 0) -> OpenVersion:
        """Find a version by `content_hash` if that is given, otherwise by `key` and `version` (0 means the current
        one).

        Raises NotFound if there is no such version, and InvalidInput if the key or the hash is malformed.
        """
        stale = not await self._log.catch_up()
        if content_hash:
            try:
                digest = bytes.fromhex(content_hash)
            except ValueError:
                digest = b""
            if len(digest) != 32:
                raise InvalidInput("a content hash must be 'b3:' followed by 64 hex digits")
            return await self._reader.find_content(digest, stale=stale)
        return await self._find(key, version, stale=stale)

    def head_of(self, version: Version) -> Head:
        """Decrypt and return the head (metadata) of a version from a listing. Does no I/O.

        Raises IntegrityError if the head is damaged.
        """
        return self._reader.head_of(version)

    async def find_for_change(self, key: str, version: int = 0) -> OpenVersion:
        """Find a version like `find`, but never return a stale result, because a write depends on it.

        Raises NoMajority if no leader confirms that this node is up to date.
        """
        if not version:
            return await self._currents_for_change.submit(key)
        with contextlib.suppress(VersionNotFound):  # a numbered version never changes
            return await self.find(key, version=version)
        await catch_up_or_fail(self._log)
        return await self._find(key, version, stale=False)

    async def _find_currents_for_change(self, keys: Sequence[str]) -> list[OpenVersion | DfsError]:
        """Find the current version of each key, never a stale one. For a key that fails, the list contains the error.

        Concurrent requests, such as those of a folder move, are batched so that they share one catch-up with the log
        and one query.
        """
        await catch_up_or_fail(self._log)
        return await self._open_currents(keys, stale=False)

    async def find_all(self, wanted: Sequence[tuple[str, int]]) -> list[OpenVersion]:
        """Find the version for each (key, version number) pair, after catching up with the log once.

        Results are never stale. Raises NoMajority if no leader confirms that this node is up to date.
        """
        await catch_up_or_fail(self._log)
        return [await self._find(key, version, stale=False) for key, version in wanted]

    async def find_currents(self, keys: Sequence[str]) -> list[OpenVersion | DfsError]:
        """Find the current version of each key. For a key that fails, the list contains the error instead."""
        return await self._open_currents(keys, stale=not await self._log.catch_up())

    async def _open_currents(self, keys: Sequence[str], *, stale: bool) -> list[OpenVersion | DfsError]:
        versions = await self._reader.current_versions(keys)
        return [
            await self._open_or_error(key, version, stale=stale) for key, version in zip(keys, versions, strict=True)
        ]

    async def _open_or_error(self, key: str, version: Version | None, *, stale: bool) -> OpenVersion | DfsError:
        try:
            if version is None:
                return await self._find(key, 0, stale=stale)
            return await self._reader.open(version, stale=stale)
        except DfsError as error:
            return error

    async def _find(self, key: str, version: int, *, stale: bool) -> OpenVersion:
        """Find a version of `key`. If the key does not exist as spelled, try its other Unicode normal form."""
        first, *others = normal_forms(check_key(key))
        try:
            return await self._reader.find(first, version, stale=stale)
        except (KeyNotFound, VersionNotFound):
            for other in others:
                with contextlib.suppress(KeyNotFound, VersionNotFound):
                    return await self._reader.find(other, version, stale=stale)
            if version:
                for row in await asyncio.to_thread(self._under_former_name, first, version):
                    return await self._reader.find(row.key, row.number, stale=stale)
            raise

    def _under_former_name(self, key: str, number: int) -> list[Version]:
        return StoredBuckets(self._reader).history(key).with_stand_ins(number)[:1]

    def bucket_history(self, key: str, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """Return the versions of `key` under all names of its bucket, newest first. Does blocking I/O."""
        rows = StoredBuckets(self._reader).history(key, heads=heads).rows
        return [row for row in rows if not 0 < before <= row.number][:limit]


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
        stale = not await (catch_up_with_retries(self._log) if request.patient else self._log.catch_up())
        if request.names:
            names, after = await asyncio.to_thread(self._names, request)
            await exchange.respond(KeyPage([], after, stale, names))
            return
        hashes, heads = request.hashes and not request.removed, self._head_cache()
        query = partial(self._catalog.list, heads=hashes, known=heads, removed=request.removed, at_ms=request.at_ms)
        prefix = await asyncio.to_thread(known_normal_form, request.prefix, lambda one: query(one, "", 1))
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
        prefix = known_normal_form(request.prefix, lambda one: query(one, "", 1))
        found = _visible_page(partial(query, prefix), request.after, request.limit, prefix)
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
        prefix = known_normal_form(request.prefix, lambda one: names(one, "", 1))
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
        prefix = known_normal_form(request.prefix, lambda one: query(one, "", 1))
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


class KeysApi(KeyListings):
    """Handles clients' requests to remove, copy and move keys on a full node, in addition to the listings."""

    def __init__(
        self,
        context: FullContext,
        *,
        lookup: Lookup,
        copier: FileCopier,
        remover: KeyRemover,
        describer: KeyDescriber,
        moving_file: Callable[[str, str], contextlib.AbstractAsyncContextManager[None]],
        levels: FeatureLevels,
        buckets: BucketSettings,
        renames: BucketRenames,
    ) -> None:
        """`moving_file` is the method of `FolderMovesApi` that moves a file's own number of copies with it."""
        super().__init__(log=context.consensus, catalog=context.catalog, lookup=lookup, describer=describer)
        self._copier, self._remover, self._token = copier, remover, context.token
        self._moving_file, self._levels = moving_file, levels
        self._buckets, self._renames = buckets, renames

    @answers(RemoveKeys)
    async def _remove_keys(self, exchange: Exchange, request: RemoveKeys) -> None:
        keys = [check_key(key.rstrip("/") if request.prefix else key) for key in request.keys]
        if request.prefix:
            await catch_up_or_fail(self._log)  # otherwise files that were just stored would silently be missed
            found: list[str] = []
            missing: list[str] = []
            for key in keys:
                folder = await self._folder_to_remove(key, purge=request.purge)
                below = await self._remover.keys_below(folder, purge=request.purge)
                found.extend(below)
                if not below:
                    missing.append(key)
        else:
            found, missing = keys if request.up_to else await self._all_to_remove(keys), []
        found = await self._buckets.removable(list(dict.fromkeys(found)))
        if not request.purge:
            removed, absent = await self._remover.remove(found)
            await exchange.respond(KeysRemoved(removed, missing + absent))
            return
        if not request.prefix and not all(map(is_hidden, found)):
            await self._log.catch_up()  # otherwise the reply could miss a recent rename
        # The log refuses each key separately, so it would purge the others, and it does not name the lock.
        if len(found) > 1 or request.up_to or not all(map(is_hidden, found)):
            await asyncio.to_thread(self._catalog.planned_removals, found, purge=True, up_to=request.up_to)
        earlier = await asyncio.to_thread(self._catalog.earlier_keys, found, PURGE_NAMES_MAX)
        removed, absent = await self._remover.remove(found, purge=True, up_to=request.up_to)
        paths = keys if request.prefix else found
        kept = await asyncio.to_thread(self._catalog.moved_away, paths, PURGE_NAMES_MAX, folders=request.prefix)
        await exchange.respond(KeysRemoved(removed, missing + absent, [*earlier], {now: old for old, now in kept}))

    @answers(PlanRemoval)
    async def _plan_removal(self, exchange: Exchange, request: PlanRemoval) -> None:
        names = [check_key(key.rstrip("/") if request.prefix else key) for key in request.keys]
        if not 1 <= len(names) <= (1 if request.prefix else LIST_PAGE_MAX):
            raise InvalidInput(f"a removal is planned for one folder, or for 1 to {LIST_PAGE_MAX} keys")
        await catch_up_or_fail(self._log)
        if request.prefix:
            paths = [await self._folder_to_remove(names[0], purge=request.purge)]
            await self._buckets.check_unlocked(paths[0])
            keys = await asyncio.to_thread(self._remover.page_below, paths[0], request.after, request.purge)
        else:
            paths = await self._all_to_remove(names)
            keys = sorted({key for key in await self._buckets.removable(paths) if key > request.after})
        entries, up_to = await asyncio.to_thread(self._catalog.planned_removals, keys, purge=request.purge)
        found = {entry.key for entry in entries}
        missing = names * (not keys) if request.prefix else [key for key in keys if key not in found]
        kept: Sequence[tuple[str, str]] = ()
        if request.purge and not request.after:
            kept = await asyncio.to_thread(self._catalog.moved_away, paths, PURGE_NAMES_MAX, folders=request.prefix)
        sizes = accumulate(len(msgspec.msgpack.encode(entry)) for entry in entries)
        fitting = entries[: max(bisect_right([*sizes], PAGE_BYTES_MAX // 4), 1)]
        after = keys[-1] if request.prefix and len(keys) == LIST_PAGE_MAX else ""
        after = fitting[-1].key if len(fitting) < len(entries) else after
        missing = [] if request.after else missing
        await exchange.respond(RemovalPage(fitting, after, missing, {now: old for old, now in kept}, up_to))

    async def _folder_to_remove(self, folder: str, *, purge: bool) -> str:
        """Return the folder to remove: `folder` as the cluster spells it.

        As in `_to_remove`, the folder's other Unicode normal form is tried if the given one is unknown. A purge cannot
        be undone, so with `purge` the other form is not tried if the given one has any history at all.
        """
        cutoff_ms = 0 if purge else self._retry_cutoff_ms()

        def is_known(one: str) -> bool:
            return bool(self._catalog.names(f"{one}/", "", 1)) or self._catalog.changed_ms(f"{one}/") >= cutoff_ms

        return await asyncio.to_thread(known_normal_form, folder, is_known)

    async def _to_remove(self, key: str) -> str:
        """Return the key to remove: `key` as the cluster spells it, in Unicode NFC or NFD.

        If `key` itself was removed within the last RETRY_WINDOW_S, it is returned unchanged. The client may be retrying
        that removal after a lost response, and the retry must not remove a second file that has the other spelling.
        """
        return (await self._all_to_remove([key]))[0]

    async def _all_to_remove(self, keys: list[str]) -> list[str]:
        if all(len(normal_forms(key)) == 1 for key in keys):
            return keys
        await catch_up_or_fail(self._log)
        return await asyncio.to_thread(lambda: [*map(self._normal_form, keys)])

    def _normal_form(self, key: str) -> str:
        cutoff_ms = self._retry_cutoff_ms()

        def is_known(one: str) -> bool:
            found = self._catalog.newest(one)
            return found is not None and (not found.removed or found.log_ms >= cutoff_ms)

        return known_normal_form(key, is_known)

    def _retry_cutoff_ms(self) -> int:
        """Return the time RETRY_WINDOW_S ago by the log's clock. A client may still be retrying any later removal."""
        cluster = self._catalog.cluster()
        return max(cluster.log_ms - 1000 * RETRY_WINDOW_S, 0) if cluster else 0

    @answers(CopyKey)
    async def _copy_key(self, exchange: Exchange, request: CopyKey) -> None:
        target = check_key(request.target)
        if request.move and target == request.source:
            raise InvalidInput("nothing to move: source and target are the same key")
        version_id = VersionId(request.id or self._token(VersionId.size))
        opened = await self._lookup.find_for_change(request.source, request.version)
        if request.move and opened.version.key != await self._to_remove(request.source):
            raise KeyNotFound(request.source)
        if target == request.source:
            await self._renames.before_restore(target, opened.version.number)
        if request.version and has_public_acl(dict(opened.head.attributes)):
            await catch_up_or_fail(self._log)  # the target may just have been made private
        if request.move and opened.version.key == target:
            raise InvalidInput(f"nothing to move: the source key is already called {target!r}")
        source, move, expects = opened.version.key, request.move, request.expects
        if move and (bucket := bucket_of_entry(source)):
            move = bool(await self._buckets.removable([source]))  # or the end of the folder's move removes it
            if new_name := bucket_of_entry(target):
                await self._renames.begin(bucket, new_name)
                if await self._renames.is_rename(bucket, new_name):
                    expects = -1  # the rename has created the target
        if move and not is_hidden(target):
            await self._levels.raise_if_supported(LEVEL_MOVES)
        async with self._moving_file(source, target) if move else contextlib.nullcontext():
            stored = await self._copier.copy(opened, target, version_id, move=move, expects=expects)
        await exchange.respond(stored)


Item = TypeVar("Item", bound=Version | str)


def _check_limit(limit: int) -> None:
    if not 1 <= limit <= LIST_PAGE_MAX:
        raise InvalidInput(f"the limit of a listing must be 1 to {LIST_PAGE_MAX} entries per page")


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
