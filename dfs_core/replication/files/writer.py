"""The write path: split a file into chunks, encrypt and replicate them, and commit the new version.

`FileWriter.store` is the entry point. An upload has three steps:

1. `Upload` reads the stream, encrypts the chunks, and sends them to their holders in batches (`chunk_batch.py`). Chunks
   that a holder already has are not sent.
2. When all chunks of a full manifest page are durable on a write quorum, a `Refer` command records the page in the log,
   which protects its chunks from garbage collection.
3. A `Commit` command adds the last page and creates the version. The upload returns once this node has applied it.

Chunks are compressed, or stored as deltas against the previous version, if the cluster allows it (`compression.py`).
A very small file has no chunks: its content is stored inline, in the head of its manifest.

Invariant: the log never references a chunk before the chunk has reached its write quorum. An upload that ends early
leaves only unreferenced chunks, which are deleted later, and the references from its `Refer` commands, which `Abandon`
drops. The quorum must also be on nodes that stay in the cluster (`counted_copies.py`).

The amount of data in flight is bounded. A holder that would slow uploads down falls behind (`lagging_holders.py`).
All uploads wait for one window, so a batch takes its share only after the client has sent all of its content.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply import CONDEMNED_REASONS
from dfs_core.crypto.seal import SealedChunk, content_fingerprint, content_token, seal, seal_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import (
    AnyCommand,
    Commit,
    CommitLocked,
    KeepSnapshot,
    ManifestPage,
    Outcome,
    Refer,
    Settle,
)
from dfs_core.encoding.control_messages import FileStored, VersionLock
from dfs_core.errors import (
    ChunksCondemned,
    DfsError,
    FileChanged,
    OutcomeUnknown,
    Refused,
    VersionChanged,
)
from dfs_core.limits import (
    CHUNK_BYTES_DEFAULT,
    CHUNK_BYTES_MAX,
    FILE_BYTES_MAX,
    INLINE_BYTES_MAX,
    MIB,
    PAGE_CHUNKS_MAX,
    SEALED_BYTES_MAX,
    UPLOAD_WINDOW_BYTES,
    UPLOADS_HELD_BYTES,
    UPLOADS_WINDOW_BYTES,
    UPLOADS_WORKING_BYTES,
)
from dfs_core.model.content.chunking import pad
from dfs_core.model.content.manifest import Attributes, ChunkRef, Head, Page, encode_head, encode_page
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import Address, VersionId, split_addresses
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
from dfs_core.replication.chunks.counted_copies import CountedCopies
from dfs_core.replication.chunks.transfer_limits import Budget, BudgetShare, WindowSizes
from dfs_core.replication.files.chunk_batch import ChunkBatch, Progress, SendStats
from dfs_core.replication.files.chunk_encoding import PLAIN, sealed_size
from dfs_core.replication.files.client_memory import ByteSource, ClientMemory, Prefetch, Section
from dfs_core.replication.files.compression import Compression, FileEncoder
from dfs_core.replication.log.node_context import FullContext
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.util.shield import finish_future

# Small chunks are sent in batches of up to this size, or of a third of the upload's window if that is less. A larger
# chunk is a batch of its own.
BATCH_BYTES = 2 * MIB


class BytesSource:
    """A `ByteSource` that reads from bytes in memory."""

    def __init__(self, data: bytes) -> None:
        self._rest = memoryview(data)

    async def read_into(self, buffer: memoryview) -> int:
        """Copy the next bytes into `buffer` and return how many were copied."""
        part, self._rest = self._rest[: len(buffer)], self._rest[len(buffer) :]
        buffer[: len(part)] = part
        return len(part)


Confirm = Callable[[bytes], Awaitable[None]]


class SentSection(NamedTuple):
    """The `length` bytes from `start` of an upload, which `batch` is sending. `hash` is their BLAKE3."""

    start: int
    length: int
    hash: bytes
    epoch: int
    batch: ChunkBatch


@dataclass(frozen=True, slots=True)
class UploadRequest:
    """The parameters of one upload: the key, id and metadata of the new version.

    - `size` is the announced size in bytes, or -1 if it is unknown.
    - `min_copies` is the write quorum, or 0 for the cluster's default.
    - `confirm` is called with the content hash before the commit. If it raises, nothing is stored.
    - `expects` is the version number that the key must currently have: 0 if it must not exist, -1 for no condition.
    - `attributes()` is called at the end of the stream. Attributes require the feature level LEVEL_S3.
    - `content_hash` is used only by `FileCopier.compose`, and is empty unless the client knows the hash.
    - `lock` is the Object Lock of the new version.
    - `source` is the version of which the new one is a copy with the same attributes.
    - `moved_from` is the key that the same commit removes.
    - `is_from_older_client` says that the client's protocol is older than NODE_LOCKS_PROTOCOL.
    - `committed` is called with the number of the new version, before the client gets it.
    - `sent` is called for each batch of chunks, in order, when it starts on its way to the holders.
    - `prefetch` must be given if the source waits for a client (`client_memory.py`).
    """

    key: str
    version_id: VersionId
    size: int
    mtime_ns: int
    mode: int
    min_copies: int = 0
    confirm: Confirm | None = None
    expects: int = -1
    attributes: Callable[[], Attributes] = tuple
    content_hash: bytes = b""
    lock: VersionLock | None = None
    source: Version | None = None
    is_from_older_client: bool = False
    committed: Callable[[int], Awaitable[None]] | None = None
    sent: Callable[[SentSection], None] | None = None
    prefetch: Prefetch | None = None
    moved_from: str = ""


Admitted = contextlib.AbstractAsyncContextManager[Sequence[UploadRequest]]
Admit = Callable[[Sequence[UploadRequest]], Admitted]


class Leftovers(Protocol):
    """Receives the chunks that uploads have left behind, as a mapping from address to size, and deletes them later."""

    def failed(self, chunks: Mapping[bytes, int], error: BaseException, recorded: VersionId | None = None) -> None:
        """Take the `chunks` that a failed upload has sent, and the id of the upload if it has pages in the log."""

    async def released(self, chunks: Mapping[bytes, int]) -> None:
        """Take the chunks of purged multipart parts, which need no grace period."""


ReferencingCommand = Refer | Commit | KeepSnapshot


def check_size(request: UploadRequest, size: int) -> None:
    """Raise FileChanged if `size`, the number of bytes read, exceeds the maximum file size or differs from the
    announced size.
    """
    if size > FILE_BYTES_MAX:
        raise FileChanged(f"{request.key!r} is larger than the maximum file size of {FILE_BYTES_MAX} bytes")
    if request.size not in (-1, size):
        raise FileChanged(
            f"{request.key!r} changed while it was read: {request.size} bytes were announced, {size} arrived; "
            "nothing was stored, try again"
        )


class Upload:
    """One upload in progress: encrypts a file's chunks, sends them, and lists them in the file's manifest.

    Call `read_stream`, which fills and sends one `ChunkBatch` after another. The manifest is built in sections called
    pages, and each full page is recorded in the log as soon as its chunks are durable. Then call `last_page` to wait
    for the remaining chunks, commit the version, and call `finish`. After an error, call `abort` instead.
    """

    def __init__(
        self,
        writer: FileWriter,
        request: UploadRequest,
        epoch: int,
        chunk_bytes: int,
        progress: Progress,
        copies: int = 0,
        encoder: FileEncoder | None = None,
    ) -> None:
        """Prepare the upload. `copies` is the target number of copies per chunk, or 0 for the cluster's setting.

        Without an `encoder`, no chunk is compressed.
        """
        self._encoder = encoder
        self._writer, self._request, self._epoch, self._progress = writer, request, epoch, progress
        self._chunk_bytes, self._copies, self._needed = chunk_bytes, copies, writer.write_quorum(request, copies)
        self._hash, self._batch_hash = blake3(), blake3()
        self._memory = BudgetShare(writer.windows.upload, writer.window)  # limits the chunks that are still being sent
        self._open_batch: ChunkBatch | None = None
        self._page: list[ChunkBatch] = []
        self._unreferenced: list[ChunkBatch] = []  # batches whose chunks the log does not reference yet
        self._uncounted: set[ChunkBatch] = set()  # batches that are not in `counted` yet
        self._pages = 0
        self._in_flight: dict[Address, ChunkBatch] = {}
        self._sending: set[asyncio.Task[None]] = set()
        self._referring: asyncio.Task[None] | None = None
        self._failure: DfsError | None = None
        self._referred = False
        self.size = 0
        self.stats = SendStats()
        self.counted = CountedCopies(writer, self._needed, copies)

    def content_hash(self) -> bytes:
        return self._hash.digest()

    async def read_stream(self, section: Section, source: ByteSource) -> None:
        """Read `source` to its end. Each section is encrypted as one batch, and sent, while the next one is read.

        `section` is the result of `FileWriter.first_section`. Sends may still be running on return. Raises FileChanged
        if the stream does not have the announced size, and NotEnoughCopies if a chunk that was sent earlier has failed
        to reach its write quorum.
        """
        adding: asyncio.Task[None] | None = None
        previous = section
        try:
            while section.length == self._writer.section_bytes(self._chunk_bytes, self.size):
                next_bytes = self._writer.section_bytes(self._chunk_bytes, self.size + section.length)
                adding = asyncio.create_task(self._add_section(await self._next_batch(section.length), section))
                previous = section
                section = await self._writer.memory.receive(
                    source, next_bytes, self._request.prefetch, step=self._chunk_bytes
                )
                await adding
            if section.length == len(section.buffer):
                raise FileChanged(f"{self._request.key!r} grew while it was read; nothing was stored, try again")
            check_size(self._request, self.size + section.length)
            if section.length:
                await self._add_section(await self._next_batch(section.length), section)
        finally:
            with previous, section:
                if adding is not None:
                    adding.cancel()  # its thread uses its section and the batch's memory until it finishes
                    await finish_future(asyncio.gather(adding, return_exceptions=True))

    async def _add_section(self, batch: ChunkBatch, section: Section) -> None:
        try:
            with section:
                for at in range(0, section.length, self._chunk_bytes):
                    length = min(self._chunk_bytes, section.length - at)
                    await self._add_chunk(batch, section.buffer[at:], length)
            self._send()
        finally:
            self._drop_open_batch()  # now, because a stalled client would delay `abort`

    def _drop_open_batch(self) -> None:
        batch, self._open_batch = self._open_batch, None
        if batch is not None:
            batch.unpin()
            batch.release()

    async def _add_chunk(self, batch: ChunkBatch, buffer: memoryview, length: int) -> None:
        content = buffer[:length]
        encoding = await self._encoder.encoding_of(self.size, content) if self._encoder else PLAIN
        batch.reuse(encoding.reused)

        def seal_and_hash() -> None:
            self._hash.update(content)
            if self._request.sent is not None:
                self._batch_hash.update(content)
            batch.seal(buffer, length, self._epoch, self._progress, encoding)

        await finish_in_thread(seal_and_hash)
        self.size += length

    async def _next_batch(self, length: int) -> ChunkBatch:
        """Start the batch for the next section, which has `length` bytes.

        It may have to wait for memory. This cannot deadlock: all earlier batches are already being sent, and they free
        their memory when they finish. Raises the error of an earlier batch if one has failed.
        """
        if self._failure is not None:
            raise self._failure
        await self.counted.restore_quorum()  # now, while a draining node still runs
        if sum(len(batch.refs) for batch in self._page) == PAGE_CHUNKS_MAX:
            await self._refer()
        starts = range(0, length, self._chunk_bytes)
        batch_bytes = sum(sealed_size(min(self._chunk_bytes, length - at)) for at in starts)
        with self._writer.chunks.lagging.waiting():
            await self._memory.acquire(batch_bytes)
        on_freed = partial(self._memory.release, batch_bytes)
        self._open_batch = ChunkBatch(
            self._writer, batch_bytes, self._needed, on_freed, self._in_flight, copies=self._copies
        )
        return self._open_batch

    def _send(self) -> None:
        batch, self._open_batch = self._open_batch, None
        assert batch is not None
        self._page.append(batch)
        self._unreferenced.append(batch)
        self._uncounted.add(batch)
        sending = batch.send()
        self._sending.add(sending)
        sending.add_done_callback(lambda _: self._on_sent(sending, batch))
        batch.release()
        if self._request.sent is not None:
            length = sum(ref.length for ref in batch.refs)
            self._request.sent(SentSection(self.size - length, length, self._batch_hash.digest(), self._epoch, batch))
            self._batch_hash.reset()

    def _on_sent(self, sending: asyncio.Task[None], batch: ChunkBatch) -> None:
        self._sending.discard(sending)
        self._failure = self._failure or next(iter(batch.errors().values()), None)
        self._count(batch)

    def _count(self, batch: ChunkBatch) -> None:
        """Record the holders of a batch once: when its sends have ended, or earlier if its page is complete."""
        if batch in self._uncounted:
            self._uncounted.remove(batch)
            self.counted.add(batch.counted_placements())

    async def _refer(self) -> None:
        """Start a task that records the current, full manifest page in the log once its chunks are durable.

        Waits for the previous page first, so only one such task runs at a time.
        """
        page, self._page = self._page, []
        if self._referring is not None:
            await self._referring
        self._pages += 1
        self._referring = asyncio.create_task(self._refer_page(page, self._pages), name=f"refer-{self._pages}")

    async def _refer_page(self, batches: Sequence[ChunkBatch], number: int) -> None:
        page = await self._durable_page(batches, number)
        self._referred = True
        id_ = self._request.version_id.digest
        self._writer.chunks.pins.pin_upload(self, id_)
        command = Refer(self._writer.command_id(), id_, page, _as_of(batches), self._copies)
        await self._writer.commit_references(command, lambda: self._recount(batches))
        self._unpin(batches)

    def _unpin(self, batches: Sequence[ChunkBatch]) -> None:
        for batch in batches:
            batch.unpin()
        self._unreferenced = [batch for batch in self._unreferenced if batch not in batches]

    def finish(self) -> None:
        """Unpin the remaining chunks. Call this after the version has been committed."""
        self._unpin(self._unreferenced)
        self._writer.chunks.pins.unpin(self)
        if self._encoder is not None:
            self._encoder.release()

    async def last_page(self) -> ManifestPage:
        """Wait until every chunk has reached its write quorum, and return the last manifest page for the commit.

        The page is never empty. Raises NotEnoughCopies if a chunk cannot reach its quorum.
        """
        if self._referring is not None:
            await self._referring
        self._pages += 1
        return await self._durable_page(self._page, self._pages)

    async def _durable_page(self, batches: Sequence[ChunkBatch], number: int) -> ManifestPage:
        await asyncio.gather(*(batch.wait_durable() for batch in batches))
        for batch in batches:
            self.stats.add(len(batch.refs), batch.counted_placements())
            self._count(batch)
        refs = [ref for batch in batches for ref in batch.refs]
        return await asyncio.to_thread(self._writer.seal_page, refs, number, self._request, self._epoch)

    @property
    def as_of(self) -> int:
        """The log index as of which the copies of the last manifest page's chunks were confirmed (see
        `gc_fence.py`).
        """
        return _as_of(self._page)

    async def recount_last_page(self) -> int:
        """Restore the write quorum of the last manifest page's chunks, after garbage collection interfered with them.

        Returns the log index as of which the copies were confirmed.
        """
        return await self._recount(self._page)

    async def _recount(self, batches: Sequence[ChunkBatch]) -> int:
        refs = (needed for batch in batches for ref in batch.refs for needed in ref.needed)
        addresses = list(dict.fromkeys(Address(ref.address) for ref in refs))
        self.stats.copies = min(self.stats.copies, self._needed)  # the other copies may have been deleted
        return await self.counted.recount(addresses)

    async def abort(self, error: BaseException) -> None:
        """Stop sending after the upload failed with `error`.

        Chunks that were already sent are deleted in the background, so that the caller can report the error
        immediately.
        """
        tasks = [task for task in (*self._sending, self._referring) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._drop_open_batch()
        chunks = {address: size for batch in self._unreferenced for address, size in batch.sizes().items()}
        self.finish()
        self._writer.leftovers.failed(chunks, error, self._request.version_id if self._referred else None)


def _as_of(batches: Sequence[ChunkBatch]) -> int:
    return min(batch.as_of for batch in batches)


assert SEALED_BYTES_MAX <= UPLOAD_WINDOW_BYTES <= UPLOADS_WINDOW_BYTES


# Retries of a command that references chunks. Each one means that another log entry condemned one of the chunks.
REFERENCE_RETRIES_MAX = 3


class FileWriter:
    """Uploads files to the cluster through this node. Many uploads can run concurrently.

    Besides `store`, it provides the steps (encrypting, building and proposing commits) that batch uploads, copies
    and catalog snapshots share with it.
    """

    def __init__(
        self,
        context: FullContext,
        *,
        secrets: Callable[[], ClusterSecrets],
        chunks: ChunkManager,
        durable_copies: Callable[[int], int],
        chunk_bytes: Callable[[], int],
        leftovers: Leftovers,
        windows: WindowSizes | None = None,
        compression: Compression | None = None,
        admit: Admit | None = None,
        members_applied: Callable[[], Awaitable[None]] | None = None,
        spool_directory: Path | None = None,
    ) -> None:
        """Create the writer of a full node.

        - `durable_copies(copies)` returns the default write quorum for a target number of copies (0 means the cluster's
          setting).
        - `chunk_bytes()` returns the configured chunk size for new files.
        - Without `compression`, all chunks are stored uncompressed.
        - `admit` decides the attributes, modes and locks of new versions.
        - `members_applied()` returns once the layout of `chunks` reflects every log entry that this node has applied.
        """
        self._admit, self.members_applied = admit, members_applied
        self.leftovers, self.compression = leftovers, compression
        self._context, self._secrets, self._durable_copies = context, secrets, durable_copies
        self.consensus, self.chunks, self.chunk_bytes = context.consensus, chunks, chunk_bytes
        self.windows = windows or WindowSizes()
        self.window = Budget(self.windows.uploads)  # memory for the chunks of all uploads together
        self.memory = ClientMemory(UPLOADS_HELD_BYTES, UPLOADS_WORKING_BYTES, spool_directory)  # for their content
        self.background: set[asyncio.Task[None]] = set()

    async def store(self, request: UploadRequest, source: ByteSource, progress: Progress) -> FileStored:
        """Store `source` as a new version of `request.key`, and return once this node has applied the commit.

        A version id is committed at most once. If the upload fails or is cancelled before the commit, no version
        becomes visible, and a retry does not have to resend the chunks that arrived.

        Raises:

        - FileChanged if the stream does not have the announced size.
        - VersionChanged if the key's current version is not `request.expects`.
        - NotEnoughCopies if a chunk cannot reach its write quorum.
        - NoMajority if no majority of the voters is reachable.
        - OutcomeUnknown if the commit was proposed but may or may not have been applied.
        - Refused if the catalog rejects the commit for another reason. With the reason HOLDER_LEFT, the version was
          committed, but a holder has left at the same moment and its copies cannot be replaced.
        """
        chunk_bytes = self.chunk_size_for(request.size)
        epoch = self.epoch
        with await self.first_section(request, source, chunk_bytes) as first:
            length = first.length
            if length > INLINE_BYTES_MAX or length == len(first.buffer) or not self.may_inline(request, length):
                return await self._store_chunks(request, first, source, progress, epoch, chunk_bytes)
            content = bytes(first.buffer[:length])
        check_size(request, length)
        progress(length, frozenset(), 0)
        async with self.admit([replace(request, size=length)]) as (admitted,):
            head = Head(chunk_bytes, length, blake3(content).digest(), content, admitted.attributes())
            return await self._commit(admitted, epoch, head, [], 0, None)

    async def first_section(self, request: UploadRequest, source: ByteSource, chunk_bytes: int) -> Section:
        """Read the first section of an upload. The buffer of a small file has one more byte, to show that it grew."""
        size = self.section_bytes(chunk_bytes, 0)
        if request.size >= 0:
            size = min(size, request.size + 1)
        return await self.memory.receive(source, size, request.prefetch, step=chunk_bytes)

    def section_bytes(self, chunk_bytes: int, offset: int) -> int:
        """Return how many bytes of a file, from `offset` on, make one batch. A batch ends with its manifest page."""
        chunks = min(BATCH_BYTES, self.windows.upload // 3) // sealed_size(chunk_bytes)
        left_in_page = PAGE_CHUNKS_MAX - offset // chunk_bytes % PAGE_CHUNKS_MAX
        return chunk_bytes * max(1, min(chunks, left_in_page))

    async def _store_chunks(
        self,
        request: UploadRequest,
        first: Section,
        source: ByteSource,
        progress: Progress,
        epoch: int,
        chunk_bytes: int,
    ) -> FileStored:
        copies = await self.chunks.target_copies.for_keys([request.key])
        encoder = None
        if self.compression is not None:
            needed = self.write_quorum(request, copies)
            encoder = await self.compression.encoder(self, request.key, request.size, epoch, needed, copies)
        upload = Upload(self, request, epoch, chunk_bytes, progress, copies, encoder)
        try:
            await upload.read_stream(first, source)
            last_page = await upload.last_page()
            async with self.admit([replace(request, size=upload.size)]) as (admitted,):
                head = Head(chunk_bytes, upload.size, upload.content_hash(), None, admitted.attributes())
                stored = await self._commit(admitted, epoch, head, [last_page], last_page.number, upload)
        except BaseException as error:
            await upload.abort(error)
            raise
        upload.finish()
        return stored

    def admit(self, requests: Sequence[UploadRequest]) -> Admitted:
        """Yield the requests that the block must commit. Call this with their real sizes, once they have arrived."""
        return self._admit(requests) if self._admit else contextlib.nullcontext(requests)

    def chunk_size_for(self, size: int) -> int:
        """Return the chunk size for a new file of `size` bytes (-1 if unknown).

        A file that fits into a chunk of the maximum size is not split, because a second chunk would only add overhead.
        This does not apply if the configured chunk size is below the default: the user then wants small chunks.
        """
        chunk_bytes = self.chunk_bytes()
        return CHUNK_BYTES_MAX if CHUNK_BYTES_DEFAULT <= chunk_bytes < size <= CHUNK_BYTES_MAX else chunk_bytes

    def may_inline(self, request: UploadRequest, length: int) -> bool:
        """Return whether a small file of `length` bytes may be stored inline in the log instead of as a chunk.

        That is the case if a committed log entry is on at least `request.min_copies` nodes. An empty file has no chunks
        and is always inline; for it, this raises NotEnoughCopies if fewer than `request.min_copies` nodes are
        reachable.
        """
        if request.min_copies <= self.log_copies:
            return True
        if not length:
            self.chunks.check_enough_nodes(request.min_copies)
        return not length

    async def _commit(
        self,
        request: UploadRequest,
        epoch: int,
        head: Head,
        pages: list[ManifestPage],
        page_count: int,
        upload: Upload | None,
    ) -> FileStored:
        if request.confirm is not None:
            await request.confirm(head.content_hash)
        as_of = upload.as_of if upload else self.chunks.fence.newest
        command = self.make_commit(request, epoch, head, pages, page_count, as_of)
        if upload is None:
            outcome = await self.propose(command)
        else:
            async with upload.counted.committing():
                outcome = await self.commit_references(command, upload.recount_last_page)
        if request.committed is not None:
            await request.committed(outcome.version)
        return self.make_result(request, head, outcome, upload.stats if upload else SendStats())

    def make_result(self, request: UploadRequest, head: Head, outcome: Outcome, stats: SendStats) -> FileStored:
        """Build the response for a committed upload.

        A file that is stored inline in the log has no chunks, so its number of copies is that of a committed log entry.
        """
        return FileStored(
            key=request.key,
            version=outcome.version,
            size=head.size,
            hash=head.content_hash.hex(),
            chunks=stats.chunks,
            new_chunks=stats.new_chunks,
            sent_bytes=stats.sent_bytes if stats.chunks else head.size,
            copies=stats.copies if stats.chunks else self.log_copies,
        )

    def make_commit(
        self, request: UploadRequest, epoch: int, head: Head, pages: list[ManifestPage], page_count: int, as_of: int
    ) -> Commit:
        commit = Commit(
            id=request.version_id.digest,
            version_id=request.version_id.digest,
            key=request.key,
            size=head.size,
            mtime_ns=request.mtime_ns,
            mode=request.mode,
            content_token=content_token(head.content_hash, secrets=self._secrets(), epoch=epoch),
            head=self.seal_part(encode_head(head), request.key, request.version_id, 0, epoch),
            pages=pages,
            page_count=page_count,
            as_of=as_of,
            stored_by=self._context.node.digest,
            wall_ms=int(self._context.clock.wall() * 1000),
            expects=request.expects,
        )
        if (lock := request.lock) is None:
            return commit
        fields = msgspec.structs.asdict(commit)
        return CommitLocked(**fields, lock_mode=lock.mode, until_ms=lock.until_ms, hold=lock.hold)

    async def propose(self, command: AnyCommand) -> Outcome:
        """Propose `command` to the log, wait until it is applied, and return its outcome.

        Raises Refused if the catalog rejects it, or its subclass VersionChanged if the key has another version than
        expected.
        """
        outcome = await self.consensus.propose(command)
        if outcome.reason:
            raise refusal_error(outcome)
        return outcome

    async def commit_references(self, command: ReferencingCommand, recount: Callable[[], Awaitable[int]]) -> Outcome:
        """Commit a command that references chunks, and retry if garbage collection interferes.

        The copies of the chunks were counted as of the log index `command.as_of`. The catalog rejects the command if
        one of them has been marked for deletion since then. In that case, `recount()` restores the write quorum and
        returns a new `as_of`, and the command is retried a few times.

        If this raises anything but OutcomeUnknown, the command is not committed and never will be.
        """
        try:
            return await self.propose(command)
        except ChunksCondemned as refused:
            try:
                return await self._retry_commit(command, recount)
            except OutcomeUnknown:
                raise
            except DfsError as error:
                if isinstance(command, Commit | KeepSnapshot) and (outcome := await self._settle(command, error)):
                    return outcome
                raise error from refused

    async def _retry_commit(self, command: ReferencingCommand, recount: Callable[[], Awaitable[int]]) -> Outcome:
        retries_left = REFERENCE_RETRIES_MAX
        while True:
            retries_left -= 1
            recounted = msgspec.structs.replace(command, as_of=await recount())
            try:
                return await self.propose(recounted)
            except ChunksCondemned:
                if not retries_left:
                    raise

    async def _settle(self, commit: Commit | KeepSnapshot, error: DfsError) -> Outcome | None:
        """Make sure that a rejected commit cannot be applied later, since a duplicate of it may still be in flight.

        Returns the commit's outcome if it was applied after all, and None otherwise. Raises OutcomeUnknown if this
        cannot be decided, for example without a majority.
        """
        try:
            outcome = await self.consensus.propose(Settle(self.command_id(), commit.id))
        except DfsError:
            raise OutcomeUnknown(commit.id.hex()) from error
        return None if outcome.reason else outcome

    def prevent_commit(self, version_id: VersionId) -> None:
        """Make sure, in the background, that the cancelled upload `version_id` is not committed later."""
        self.finish_in_background(asyncio.create_task(self._prevent_commit(version_id), name="prevent"))

    async def _prevent_commit(self, version_id: VersionId) -> None:
        with contextlib.suppress(DfsError):
            await self.consensus.propose(Settle(self.command_id(), version_id.digest))

    def command_id(self) -> bytes:
        """Return a new random id for a log command."""
        return self._context.token(16)

    def seal_page(self, refs: Sequence[ChunkRef], number: int, request: UploadRequest, epoch: int) -> ManifestPage:
        """Build page `number` of the upload's manifest from `refs`, in the encrypted form that the catalog stores."""
        page = Page(epoch, tuple(refs))
        addresses = b"".join(page.addresses)
        encrypted = self.seal_part(encode_page(page), request.key, request.version_id, number, epoch)
        if page.is_compressed:
            sizes = [sealed_size(ref.stored_length) for ref in (*refs, *page.bases)]
            return ManifestPage.with_sizes(number, addresses, sizes, encrypted)
        return ManifestPage(number, addresses, sealed_size(refs[0].length), sealed_size(refs[-1].length), encrypted)

    def seal_part(self, plain: bytes, key: str, version_id: VersionId, part: int, epoch: int) -> bytes:
        """Encrypt one part of a version's manifest. `part` is 0 for the head, and otherwise the page number."""
        return seal_manifest_part(
            plain,
            secrets=self._secrets(),
            epoch=epoch,
            cluster_id=self._context.cluster,
            key=key,
            version_id=version_id,
            part=part,
        )

    def seal_chunk(
        self, buffer: bytearray | memoryview, length: int, epoch: int, into: memoryview | None = None
    ) -> SealedChunk:
        """Pad and encrypt the first `length` bytes of `buffer` as one chunk, writing the result to `into` if given.

        Padding may overwrite the bytes of `buffer` after `length`. This is CPU-bound, so call it in a thread.
        """
        cluster = self._context.cluster
        return seal(pad(buffer, length), secrets=self._secrets(), epoch=epoch, cluster_id=cluster, into=into)

    def fingerprint(self, content: memoryview, epoch: int) -> bytes:
        """Return the fingerprint of a chunk's content. This is CPU-bound, so call it in a thread."""
        return content_fingerprint(content, secrets=self._secrets(), epoch=epoch, cluster_id=self._context.cluster)

    def finish_in_background(self, task: asyncio.Task[None]) -> None:
        """Keep `task` running after its upload has stopped waiting for it. `close` cancels it."""
        self.background.add(task)
        task.add_done_callback(self.background.discard)

    async def close(self) -> None:
        """Cancel all background tasks. The resync worker later makes the copies that they did not finish."""
        for task in list(self.background):
            task.cancel()
        await asyncio.gather(*self.background, return_exceptions=True)

    @property
    def epoch(self) -> int:
        """The number (epoch) of the current cluster secret, with which new versions are encrypted."""
        return self._secrets().current

    @property
    def log_copies(self) -> int:
        """The minimum number of nodes that store a committed log entry: a majority of the voters."""
        return len(self.consensus.configuration.voters) // 2 + 1

    def write_quorum(self, request: UploadRequest | None = None, copies: int = 0) -> int:
        """Return the write quorum: the number of durable copies that each chunk needs before the commit.

        This is `request.min_copies` if it is set, and otherwise the default quorum for a target of `copies` copies (0
        means the cluster's setting).
        """
        return (request.min_copies if request is not None else 0) or self._durable_copies(copies)


def refusal_error(outcome: Outcome) -> Refused:
    """Return the exception for a command that the catalog rejected with `outcome`."""
    if outcome.reason in CONDEMNED_REASONS:
        addresses = [address.hex() for address in split_addresses(outcome.addresses)]
        return ChunksCondemned(outcome.reason, outcome.text, addresses)
    return VersionChanged(outcome.text) if outcome.reason == "changed" else Refused(outcome.reason, outcome.text)
