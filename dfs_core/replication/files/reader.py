"""The read path: look up a version, decrypt its manifest, and stream its chunks.

A version is described by its encrypted *manifest*. The manifest's *head* has the file's size, hash and attributes, and
its *pages* list the chunks. A download calls `FileReader.find`, which decrypts the head, and then `FileReader.stream`,
which decrypts one page after another, fetches the chunks in parallel, and returns them in order. A chunk may be a
*delta*, which can be decompressed only with the content of other chunks, its *bases*.

To *open* means to decrypt, and an `epoch` is the number of the cluster secret that encrypted the data. Decryption
authenticates each chunk, so a download returns exactly the stored data or fails. The client also verifies the whole
file against the hash in the head.

A node that is still catching up may lack a file's cluster secret, or know a version that the others have deleted.
Neither is damage, so neither may be reported as IntegrityError or ChunkNotFound.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Protocol

from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.seal import content_tokens, open_chunk, open_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import (
    ChunkNotFound,
    IntegrityError,
    InvalidInput,
    KeyNotFound,
    NotFound,
    PeerError,
    SealBroken,
    VersionNotFound,
)
from dfs_core.limits import CHUNK_BASES_MAX, DOWNLOADS_HELD_BYTES, DOWNLOADS_WORKING_BYTES
from dfs_core.model.content.chunking import check_range
from dfs_core.model.content.compression import decompress
from dfs_core.model.content.manifest import ChunkRef, Head, Page, check_lengths, decode_head, decode_page
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import Address, ClusterId, VersionId, split_addresses
from dfs_core.problems.advice import Explanation
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.replication.files.client_memory import ClientMemory, OutgoingContent
from dfs_core.replication.files.recent_content import RecentContent
from dfs_core.store.blocking_io import InlineRunner
from dfs_core.util.shield import shield


class ChunkSource(Protocol):
    """A source of encrypted chunks for a `FileReader`, usually the node's `ChunkFetcher`."""

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """Return the encrypted chunk, checked against its address if `verify` is set.

        Raises ChunkNotFound if there is no copy, ChunkCorrupt if all copies are damaged, and PeerError if a node that
        may have a copy is unreachable.
        """
        ...


CACHED_HEADS_MAX = 2048
_CACHED_HEAD_BYTES_MAX = 2048  # larger heads are not cached, so the cache holds at most 4 MiB

FetchMany = Callable[[Mapping[Address, int]], Awaitable[Mapping[Address, bytes | memoryview]]]
_ReadBase = Callable[[ChunkRef, int], Awaitable[memoryview]]  # returns the content of a base, given its epoch


@dataclass(frozen=True, slots=True)
class OpenVersion:
    """A file version with its decrypted manifest head, which holds the size, hash and attributes of the file.

    `stale` is true if the version may be out of date, because it was looked up without confirmation from a leader.
    """

    version: Version
    head: Head
    stale: bool


def not_caught_up(key: str, *, lacks_secret: bool = False) -> PeerError:
    """Return the error for a file that seems damaged to a node that has not caught up with the others."""
    problem = f"cannot read {key!r} until it has caught up with the cluster"
    if lacks_secret:
        problem += ", because it lacks a cluster secret"
    return PeerError("this node", Explanation(problem, "try again in a moment, or use another node", "; "))


class _ChunkRange(NamedTuple):
    """The byte range from `start` to `end` (exclusive) within one chunk."""

    ref: ChunkRef
    epoch: int
    start: int
    end: int

    @property
    def memory_bytes(self) -> int:
        """The memory that reading the chunk takes: the size of its content and of its bases."""
        return sum(ref.length for ref in self.ref.needed)


class _RecentBases:
    """Reads the bases of one download's deltas, and keeps the last few.

    If content has shifted within a file, neighbouring chunks share a base.
    """

    def __init__(self, reader: FileReader) -> None:
        self._reader = reader
        self._recent: dict[ChunkRef, asyncio.Task[memoryview]] = {}  # the least recently used base comes first
        self._running: set[asyncio.Task[memoryview]] = set()

    def read(self, base: ChunkRef, epoch: int) -> Awaitable[memoryview]:
        task = self._recent.pop(base, None)
        if task is None:
            task = asyncio.create_task(self._reader.read_chunk(base, epoch))
            self._running.add(task)
            task.add_done_callback(self._on_read)
        self._recent[base] = task
        if len(self._recent) > CHUNK_BASES_MAX:
            oldest = next(iter(self._recent))
            del self._recent[oldest]
        return shield(task)  # several deltas may wait for the same task

    def _on_read(self, task: asyncio.Task[memoryview]) -> None:
        self._running.discard(task)
        if not task.cancelled():
            task.exception()  # asyncio would log the error if the download was cancelled just before it

    async def clear(self) -> None:
        """Forget all bases, and cancel the reads in progress."""
        self._recent.clear()
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


class FileReader:
    """Reads files from the cluster through this node. Many downloads can run concurrently."""

    def __init__(
        self,
        *,
        cluster: ClusterId,
        secrets: Callable[[], ClusterSecrets],
        chunks: ChunkSource,
        catalog: CatalogReader,
        windows: WindowSizes | None = None,
        fetch_many: FetchMany | None = None,
        spool_directory: Path | None = None,
        fetch_secrets: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """Create a reader.

        - `fetch_many` is `ChunkFetcher.fetch_many`, or None if `chunks` cannot fetch in batches.
        - `spool_directory` is where content waits for slow clients while memory is short.
        - `fetch_secrets()` fetches the cluster secrets that this node lacks, and returns False if one may still arrive
          later. It is None if there is nowhere to fetch them from.
        """
        self._cluster = cluster
        self.secrets = secrets
        self._chunks = chunks
        self.catalog = catalog
        self.fetch_many = fetch_many
        self._fetch_secrets = fetch_secrets
        self._windows = windows or WindowSizes()  # limit the read-ahead: `download` of one download, `downloads` of all
        self.memory = ClientMemory(DOWNLOADS_HELD_BYTES, DOWNLOADS_WORKING_BYTES, spool_directory)
        self.recent = RecentContent()  # a cache of the chunks that were read only in part
        self.runner = InlineRunner()  # for short catalog queries
        self._heads: dict[bytes, Head] = {}  # a cache of small heads by version id; heads are immutable

    async def find(self, key: str, number: int, *, stale: bool) -> OpenVersion:
        """Look up version `number` of `key`, or the current version if `number` is 0, and decrypt its metadata (head).

        If the file was renamed, `number` may also be a version from before the rename. Raises KeyNotFound or
        VersionNotFound if the version does not exist, and NotFound if it is a tombstone.
        """
        if number:
            version = await self.runner.run(self.catalog.version_of_file, key, number)
            if version is None:
                raise VersionNotFound(key, number).set_stale(stale)
            if version.removed:
                raise NotFound(f"version {number} of {key!r} only marks the file as removed, and has no content")
        else:
            version = await self.runner.run(self.catalog.current, key)
            if version is None:
                raise KeyNotFound(key).set_stale(stale)
        return await self.open(version, stale=stale)

    async def current_versions(self, keys: Sequence[str]) -> Sequence[Version | None]:
        """Return the current version of each of `keys`, with None for a key that does not exist."""
        return await self.runner.run(self.catalog.currents, keys)

    async def find_content(self, content_hash: bytes, *, stale: bool) -> OpenVersion:
        """Return a version whose content has this BLAKE3 hash. Raises NotFound if there is none."""
        version = (await self.versions_with_contents([content_hash])).get(content_hash)
        if version is None:
            raise NotFound(f"no stored file has the hash b3:{content_hash.hex()}").set_stale(stale)
        return await self.open(version, stale=stale)

    async def versions_with_contents(self, hashes: Sequence[bytes]) -> dict[bytes, Version]:
        """Map each of these BLAKE3 hashes to a version with that content, if one exists.

        The catalog knows a content only by its token, a keyed hash that differs for each cluster secret. A version with
        the newest secret is preferred.
        """
        secrets = self.secrets()
        hash_by_token = {token: each for each in hashes for token in content_tokens(each, secrets)}
        if not hash_by_token:
            return {}
        versions = await asyncio.to_thread(self.catalog.by_contents, list(hash_by_token))
        found: dict[bytes, Version] = {}
        for token, content_hash in hash_by_token.items():
            if token in versions:
                found.setdefault(content_hash, versions[token])
        return found

    async def open(self, version: Version, *, stale: bool = False) -> OpenVersion:
        """Return `version` with its decrypted head. Raises SealBroken or IntegrityError if the head is damaged."""
        head = self._heads.get(version.version_id)
        if head is None:
            try:
                head = self.head_of(version)
            except SealBroken:
                head = await self._head_with_fetched_secrets(version)
            if len(version.head) <= _CACHED_HEAD_BYTES_MAX:
                if len(self._heads) >= CACHED_HEADS_MAX:
                    self._heads.clear()
                self._heads[version.version_id] = head
        return OpenVersion(version, head, stale)

    async def _head_with_fetched_secrets(self, version: Version) -> Head:
        """Fetch the missing cluster secrets and decrypt the head again, since a missing secret looks like damage."""
        expects_more_secrets = self._fetch_secrets is not None and not await self._fetch_secrets()
        try:
            return self.head_of(version)
        except SealBroken as error:
            if expects_more_secrets:
                raise not_caught_up(version.key, lacks_secret=True) from error
            raise

    def head_of(self, version: Version) -> Head:
        """Decrypt and decode the manifest head of `version`, bypassing the cache.

        This is CPU-bound, so call it in a thread for many versions. Raises IntegrityError if the head is damaged.
        """
        plain = self.open_part(version, version.head, 0)
        try:
            return decode_head(plain)
        except InvalidInput as error:
            raise IntegrityError(f"the manifest of {version.key!r} is damaged: {error}") from error

    def open_part(self, version: Version, sealed: bytes, part: int) -> bytes:
        """Decrypt one part of a version's manifest. `part` is 0 for the head, and otherwise the page number."""
        return self.open_sealed(sealed, version.key, VersionId(version.version_id), part)

    def open_sealed(self, sealed: bytes, key: str, version_id: VersionId, part: int) -> bytes:
        """Decrypt the result of `FileWriter.seal_part`. Raises SealBroken if it was made with other arguments."""
        return open_manifest_part(
            sealed, secrets=self.secrets(), cluster_id=self._cluster, key=key, version_id=version_id, part=part
        )

    async def page(self, opened: OpenVersion, number: int) -> tuple[Page, ManifestPage]:
        """Return manifest page `number` (counted from 1) in both forms: decrypted, and as the catalog stores it.

        Raises IntegrityError if the page is missing or damaged, and VersionNotFound if the version was just deleted.
        """
        version = opened.version
        pages = await asyncio.to_thread(self.catalog.pages, version.version_id, number, 1)
        if not pages or pages[0].number != number:
            if await asyncio.to_thread(self.catalog.version, version.key, version.number) is None:
                raise VersionNotFound(version.key, version.number)
            raise IntegrityError(f"the manifest of {version.key!r} is incomplete: the catalog lacks its page {number}")
        return self.open_page(opened, pages[0]), pages[0]

    def open_page(self, opened: OpenVersion, stored: ManifestPage) -> Page:
        """Decrypt and validate a manifest page from the catalog. Raises IntegrityError if the page is damaged."""
        try:
            plain = self.open_part(opened.version, stored.encrypted, stored.number)
            page = decode_page(plain, split_addresses(stored.addresses))
            check_lengths(opened.head, stored.number - 1, page)
        except InvalidInput as error:
            raise IntegrityError(f"the manifest of {opened.version.key!r} is damaged: {error}") from error
        return page

    async def stream(self, opened: OpenVersion, start: int, end: int | None) -> AsyncGenerator[memoryview, None]:
        """Yield the file's bytes from `start` to `end` (exclusive, or None for the end), at most one chunk at a time.

        Later chunks are read ahead. Each chunk counts against the memory for downloads until the caller requests the
        next one. The caller must therefore drop the chunk before that, and use `contextlib.aclosing` if it may stop
        early.

        Raises InvalidInput if the range is outside the file. An error from `ChunkSource.fetch` is raised when the
        stream reaches the affected chunk.
        """
        start, end = check_range(start, end, opened.head.size)
        if opened.head.inline is not None:
            if end > start:
                yield memoryview(opened.head.inline)[start:end]
            return
        ranges = self._chunk_ranges(opened, start, end)
        next_range = await anext(ranges, None)
        reads: deque[asyncio.Task[memoryview]] = deque()  # the chunks that are being read ahead, in order
        reservations: deque[int] = deque()  # the bytes reserved for each of them, and for the chunk that the caller has
        reserved_bytes = 0  # the sum of `reservations`
        bases = _RecentBases(self)
        try:
            while next_range is not None or reads:
                while next_range is not None:  # read ahead as far as memory allows
                    size = next_range.memory_bytes
                    if not self._try_reserve(size, reserved_bytes):
                        break
                    reserved_bytes += size
                    reservations.append(size)
                    reads.append(asyncio.create_task(self._read_range(next_range, bases.read)))
                    next_range = await anext(ranges, None)
                if reads:
                    yield await reads.popleft()  # no variable keeps the chunk, so the caller's drop frees it
                    size = reservations.popleft()
                    reserved_bytes -= size
                    self.memory.held.release(size)
                elif next_range is not None:  # there is no memory for even one chunk
                    await bases.clear()
                    async with aclosing(self._stream_without_reservation(next_range)) as pieces:
                        async for piece in pieces:
                            yield piece
                            del piece  # free it before the next piece is read
                    next_range = await anext(ranges, None)
        except ChunkNotFound as error:
            if opened.stale:  # the version may be deleted, or its chunks may be on nodes that have joined since
                raise not_caught_up(opened.version.key) from error
            raise
        finally:
            for task in reads:
                task.cancel()
            self.memory.held.release(reserved_bytes)
            await asyncio.gather(*reads, bases.clear(), return_exceptions=True)

    def _try_reserve(self, size: int, reserved_bytes: int) -> bool:
        """Try to reserve `size` bytes for a chunk of a download that has already reserved `reserved_bytes`."""
        budget = self.memory.held
        if reserved_bytes:  # the windows limit only reading ahead, so that every download can get one chunk
            if reserved_bytes >= self._windows.download:
                return False
            if budget.used + size > self._windows.downloads:
                return False
        return budget.try_acquire(size)

    async def _stream_without_reservation(self, part: _ChunkRange) -> AsyncGenerator[memoryview, None]:
        """Yield a range of a chunk for which no memory could be reserved.

        The chunk is read with the `working` budget, which nothing may occupy while it waits for a client. The content
        then waits on disk, unless memory has become free (`client_memory.py`).
        """
        with closing(OutgoingContent(self.memory)) as outgoing:
            async with self.memory.working.holding(part.memory_bytes):
                await outgoing.keep([await self._read_range(part, self.read_chunk)], part.memory_bytes)
            async for piece in outgoing.parts():
                yield piece

    async def _chunk_ranges(self, opened: OpenVersion, start: int, end: int) -> AsyncIterator[_ChunkRange]:
        """Yield the chunk ranges that cover the bytes `start` to `end`, loading one manifest page at a time."""
        page: Page | None = None
        page_number = 0
        for piece in opened.head.pieces(start, end):
            if page is None or piece.page + 1 != page_number:
                page_number = piece.page + 1  # `piece.page` counts from 0
                page, _ = await self.page(opened, page_number)
            yield _ChunkRange(page.refs[piece.place], page.epoch, piece.start, piece.end)

    async def _read_range(self, part: _ChunkRange, read_base: _ReadBase) -> memoryview:
        """Read a range of a chunk. If the range ends early, cache the chunk, since the next request often continues."""
        is_whole = part.end - part.start == part.ref.length
        content = None if is_whole else self.recent.get(part.ref)
        if content is None:
            content = await self._read_chunk(part.ref, part.epoch, read_base)
            if part.end < part.ref.length:
                self.recent.put(part.ref, content)
        return content[part.start : part.end]

    async def read_chunk(self, ref: ChunkRef, epoch: int) -> memoryview:
        """Return the content of one chunk.

        Raises the errors of `ChunkSource.fetch` if the chunk or one of its bases has no good copy.
        """
        return await self._read_chunk(ref, epoch, self.read_chunk)

    async def _read_chunk(self, ref: ChunkRef, epoch: int, read_base: _ReadBase) -> memoryview:
        if not ref.bases:
            return await self._fetch_and_decrypt(ref, epoch)
        reads = (self._fetch_and_decrypt(ref, epoch), *(read_base(base, epoch) for base in ref.bases))
        contents = []
        for result in await asyncio.gather(*reads, return_exceptions=True):  # even after an error, all reads end
            if isinstance(result, BaseException):
                raise result
            contents.append(result)
        delta, *bases = contents
        return memoryview(await asyncio.to_thread(decompress, delta, ref.length, bases))

    async def _fetch_and_decrypt(self, ref: ChunkRef, epoch: int) -> memoryview:
        address = Address(ref.address)
        try:
            # Decryption detects damage, so the first attempt saves checking the chunk against its address.
            return await asyncio.to_thread(self.decrypt, ref, epoch, await self._chunks.fetch(address, verify=False))
        except SealBroken:  # a damaged copy: a verifying fetch finds a good one and triggers a repair
            return await asyncio.to_thread(self.decrypt, ref, epoch, await self._chunks.fetch(address))

    def decrypt(self, ref: ChunkRef, epoch: int, sealed: bytes | bytearray | memoryview) -> memoryview:
        """Decrypt and decompress a chunk, and return its content. A delta stays compressed, since it needs its bases.

        Raises SealBroken if this copy of the chunk is damaged, and IntegrityError if the compressed data is malformed.
        """
        stored = open_chunk(sealed, secret=ref.secret, epoch=epoch, cluster_id=self._cluster, length=ref.stored_length)
        is_compressed = ref.frame_length > 0
        if is_compressed and not ref.bases:
            return memoryview(decompress(stored, ref.length))
        return stored
