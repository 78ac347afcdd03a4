"""Storing files: cutting, encrypting and sending chunks, and committing the version.

A store first makes all chunks durable on enough holders, then commits the version, and returns when it is applied on
this node. If it ends early, only unreferenced chunks remain, which are collected later, and the log entries that
`Abandon` ends.

The data in flight is bounded, so a slow holder slows stores down instead of using memory. Chunks that a holder already
has are not sent.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply import CONDEMNED_REASONS
from dfs_core.crypto.seal import Sealed, content_token, seal, seal_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import Abandon, AnyCommand, Commit, KeepSnapshot, ManifestPage, Outcome, Refer, Settle
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import (
    ChunksCondemned,
    DfsError,
    FileChanged,
    NotEnoughCopies,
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
    STORE_WINDOW_BYTES,
    STORES_WINDOW_BYTES,
)
from dfs_core.model.chunking import pad
from dfs_core.model.ids import Address, VersionId, split_addresses
from dfs_core.model.manifest import Attributes, ChunkRef, Head, Page, encode_head, encode_page
from dfs_core.replication.chunks.budget import Budget, Buffers, Share, Windows, untouched
from dfs_core.replication.chunks.copy_recount import renew
from dfs_core.replication.chunks.manager import ChunkManager
from dfs_core.replication.files.chunk_batch import ChunkBatch, Progress, Sent, sealed_size
from dfs_core.replication.log.context import FullContext
from dfs_core.store.blocking_io import finish_in_thread, finished

_DISCARD = "discard"  # the name of tasks that delete what a failed store has sent
BATCH_BYTES = 2 * MIB  # of small chunks that are sent together, or a third of the window; each large one is sent alone


class ByteSource(Protocol):
    """The data of a file."""

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` and return the number of bytes; fewer than its size means the end."""
        ...


class BytesSource:
    """Data in memory."""

    def __init__(self, data: bytes) -> None:
        self._rest = memoryview(data)

    async def read_into(self, buffer: memoryview) -> int:
        """Copy the next bytes."""
        part, self._rest = self._rest[: len(buffer)], self._rest[len(buffer) :]
        buffer[: len(part)] = part
        return len(part)


Confirm = Callable[[bytes], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class StoreRequest:
    """The properties of a version to store. `size` -1: unknown. `min_copies` 0: the cluster's usual number.

    `confirm` is called with the content's hash before the commit; if it raises, nothing is stored. `expects`: as in
    `Commit`. `attributes()` is called at the end of the stream; attributes need the cluster level SERVES_OBJECTS.
    `content_hash`: for `FileCopier.compose`, if the client knows it.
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


class DiscardChunks(Protocol):
    """Deletes chunks, given with their sizes: at once, or when somebody needs the room."""

    def __call__(self, chunks: Mapping[bytes, int], *, at_once: bool) -> Awaitable[None]: ...


Claim = Refer | Commit | KeepSnapshot


def check_size(request: StoreRequest, size: int) -> None:
    """FileChanged: the stream does not have the announced size."""
    if size > FILE_BYTES_MAX:
        raise FileChanged(f"{request.key!r} is larger than the {FILE_BYTES_MAX} bytes that a file may have")
    if request.size not in (-1, size):
        raise FileChanged(
            f"{request.key!r} changed while it was read: {request.size} bytes were announced, {size} came; "
            "nothing was stored, try again"
        )


class Upload:
    """The chunks of one large file: encrypted, sent, counted, and collected into manifest pages.

    `take` reads the stream and fills one batch after the other. The log refers to each full page once its chunks are
    safe. `last_page` waits for the rest.
    """

    def __init__(
        self,
        writer: FileWriter,
        request: StoreRequest,
        epoch: int,
        chunk_bytes: int,
        progress: Progress,
        copies: int = 0,
    ) -> None:
        """`copies`: how many are to be made of each chunk; 0: the setting."""
        self._writer, self._request, self._epoch, self._progress = writer, request, epoch, progress
        self._chunk_bytes, self._copies, self._needed = chunk_bytes, copies, writer.needed(request, copies)
        self._hash = blake3()
        self._memory = Share(writer.windows.store, writer.window)  # for chunks until they are sent
        self._filling: ChunkBatch | None = None
        self._page: list[ChunkBatch] = []
        self._undecided: list[ChunkBatch] = []  # those with chunks that the log does not refer to
        self._older: set[bytes] = set()  # chunks that were part of a file before
        self._pages = 0
        self._under_way: dict[Address, ChunkBatch] = {}
        self._sending: set[asyncio.Task[None]] = set()
        self._referring: asyncio.Task[None] | None = None
        self._failure: DfsError | None = None
        self._referred = False
        self.size = 0
        self.sent = Sent()

    def content_hash(self) -> bytes:
        return self._hash.digest()

    async def take(self, buffer: bytearray | memoryview, length: int, source: ByteSource) -> None:
        """Read the stream to its end. Afterwards all chunks are encrypted and being sent."""
        if 0 < length == len(buffer) < self._chunk_bytes:
            raise FileChanged(f"{self._request.key!r} grew while it was read; nothing was stored, try again")
        spare: bytearray | memoryview = untouched(self._chunk_bytes)
        while length:
            batch = await self._with_room(length)
            sealing = asyncio.create_task(finish_in_thread(self._seal, batch, buffer, length))
            try:
                following = await source.read_into(memoryview(spare)) if length == self._chunk_bytes else 0
            finally:
                await finished(sealing)  # until then, the thread uses `buffer` and the memory of the batch
            self.size += length
            if not batch.has_room(self._chunk_bytes):
                self._send()
            buffer, spare, length = spare, buffer, following
        check_size(self._request, self.size)
        self._send()

    def _seal(self, batch: ChunkBatch, buffer: bytearray | memoryview, length: int) -> None:
        self._hash.update(memoryview(buffer)[:length])
        batch.seal(buffer, length, self._epoch, self._progress)

    async def _with_room(self, length: int) -> ChunkBatch:
        """The batch for the next chunk. All others are being sent while this waits for memory, so that they end."""
        if self._failure is not None:
            raise self._failure
        if self._filling is not None:
            return self._filling
        in_page = sum(len(batch.refs) for batch in self._page)
        if in_page == PAGE_CHUNKS_MAX:
            await self._refer()
            in_page = 0
        room = sealed_size(length)
        if length == self._chunk_bytes:  # more may follow
            room *= max(1, min(BATCH_BYTES // room, self._writer.windows.store // 3 // room, PAGE_CHUNKS_MAX - in_page))
        await self._memory.take(room)
        freed = partial(self._memory.give_back, room)
        self._filling = ChunkBatch(self._writer, room, self._needed, freed, self._under_way, copies=self._copies)
        return self._filling

    def _send(self) -> None:
        if self._filling is None:
            return
        batch, self._filling = self._filling, None
        self._page.append(batch)
        self._undecided.append(batch)
        sending = batch.send(hurry=self.size <= self._writer.windows.hurried)
        self._sending.add(sending)
        sending.add_done_callback(lambda _: self._ended(sending, batch))
        batch.release()

    def _ended(self, sending: asyncio.Task[None], batch: ChunkBatch) -> None:
        self._sending.discard(sending)
        self._failure = self._failure or next(iter(batch.errors().values()), None)

    async def _refer(self) -> None:
        """The page is full: once its chunks are safe, refer to them in the log. One page at a time."""
        page, self._page = self._page, []
        if self._referring is not None:
            await self._referring
        self._pages += 1
        self._referring = asyncio.create_task(self._refer_page(page, self._pages), name=f"refer-{self._pages}")

    async def _refer_page(self, batches: Sequence[ChunkBatch], number: int) -> None:
        page = await self._safe_page(batches, number)
        self._older |= await asyncio.to_thread(self._writer.known, split_addresses(page.addresses))
        self._referred = True
        id_ = self._request.version_id.digest
        command = Refer(self._writer.command_id(), id_, page, _as_of(batches), self._copies)
        await self._writer.claim(command, lambda: self._renew(batches))
        self._decide(batches)

    def _decide(self, batches: Sequence[ChunkBatch]) -> None:
        for batch in batches:
            batch.decide()
        self._undecided = [batch for batch in self._undecided if batch not in batches]

    def end(self) -> None:
        """The version is committed."""
        self._decide(self._undecided)

    async def last_page(self) -> ManifestPage:
        """Wait until every chunk is safe, and return the page for the commit, which is never empty."""
        if self._referring is not None:
            await self._referring
        self._pages += 1
        return await self._safe_page(self._page, self._pages)

    async def _safe_page(self, batches: Sequence[ChunkBatch], number: int) -> ManifestPage:
        await asyncio.gather(*(batch.safe() for batch in batches))
        for batch in batches:
            self.sent.add(len(batch.refs), batch.placed(batch.own))
        refs = [ref for batch in batches for ref in batch.refs]
        return await asyncio.to_thread(self._writer.seal_page, refs, number, self._request, self._epoch)

    @property
    def as_of(self) -> int:
        """The log index with which the last page's holders were asked."""
        return _as_of(self._page)

    async def renew_last(self) -> int:
        """Count the copies of the last page again. Returns the new log index; see `renew`."""
        return await self._renew(self._page)

    async def _renew(self, batches: Sequence[ChunkBatch]) -> int:
        addresses = list(dict.fromkeys(Address(ref.address) for batch in batches for ref in batch.refs))
        return await renew(addresses, self._needed, chunks=self._writer.chunks, window=self._writer.window)

    async def give_up(self, error: BaseException) -> None:
        """Stop sending, and delete what was sent in the background, so that the caller gets the error at once."""
        tasks = [task for task in (*self._sending, self._referring) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._filling is not None:
            self._filling.release()
        chunks = {address: size for batch in self._undecided for address, size in batch.sizes().items()}
        self._decide(self._undecided)
        self._writer.discard(self._request, chunks, error, self._older if self._referred else None)


def _as_of(batches: Sequence[ChunkBatch]) -> int:
    return min(batch.as_of for batch in batches)


assert SEALED_BYTES_MAX <= STORE_WINDOW_BYTES <= STORES_WINDOW_BYTES


_log = logging.getLogger(__name__)


CLAIMS_MAX = 4  # attempts to refer to a page; each failure means that another entry condemned one of its chunks


class FileWriter:
    """Stores files through one node. Supports concurrent stores."""

    def __init__(
        self,
        context: FullContext,
        *,
        secrets: Callable[[], ClusterSecrets],
        chunks: ChunkManager,
        durable_copies: Callable[[int], int],
        chunk_bytes: Callable[[], int],
        windows: Windows | None = None,
        throw_away: DiscardChunks | None = None,
    ) -> None:
        """`durable_copies(copies)`: how many each chunk must have before the commit, if so many are wanted; 0: the
        setting. `chunk_bytes()`: the size into which new files are cut. `throw_away` deletes chunks that were never
        part of a file.
        """
        self._throw_away = throw_away
        self._context, self._secrets, self._durable_copies = context, secrets, durable_copies
        self.consensus, self.chunks, self.chunk_bytes = context.consensus, chunks, chunk_bytes
        self.windows = windows or Windows()
        self.window = Budget(self.windows.stores)  # for the chunks of all stores
        self.buffers = Buffers()
        self.background: set[asyncio.Task[None]] = set()

    async def store(self, request: StoreRequest, source: ByteSource, progress: Progress) -> FileStored:
        """Store `source` as a new version of the key. Returns when it is committed and applied on this node.

        A version id is stored at most once. After a failure or a cancellation before the commit nothing is listed, and
        chunks that were sent need not be sent again. FileChanged: the stream has another size than announced.
        VersionChanged: `expects` does not hold. NotEnoughCopies, NoMajority, OutcomeUnknown, Refused.
        """
        epoch = self.epoch
        chunk_bytes = self.cut(request.size)
        first = untouched(min(chunk_bytes, request.size + 1) if request.size >= 0 else chunk_bytes)
        length = await source.read_into(first)
        if length <= INLINE_BYTES_MAX and length < len(first) and self.may_inline(request, length):
            check_size(request, length)
            content = bytes(first[:length])
            progress(length, frozenset(), 0)
            head = Head(chunk_bytes, length, blake3(content).digest(), content, request.attributes())
            return await self._commit(request, epoch, head, [], 0, None)
        copies = await self.chunks.wanted.for_keys([request.key])
        upload = Upload(self, request, epoch, chunk_bytes, progress, copies)
        try:
            await upload.take(first, length, source)
            head = Head(chunk_bytes, upload.size, upload.content_hash(), None, request.attributes())
            last_page = await upload.last_page()
            stored = await self._commit(request, epoch, head, [last_page], last_page.number, upload)
        except BaseException as error:
            await upload.give_up(error)
            raise
        upload.end()
        return stored

    def cut(self, size: int) -> int:
        """The size of the chunks of a new file of `size` bytes; -1: unknown.

        If the largest possible chunk can hold it, a second one would only cost more. Whoever sets smaller chunks than
        usual wants them.
        """
        chunk_bytes = self.chunk_bytes()
        return CHUNK_BYTES_MAX if CHUNK_BYTES_DEFAULT <= chunk_bytes < size <= CHUNK_BYTES_MAX else chunk_bytes

    def may_inline(self, request: StoreRequest, length: int) -> bool:
        """Whether the log alone makes enough copies. Otherwise a small file is stored as a chunk.

        An empty file has no chunks. NotEnoughCopies: there are too few nodes.
        """
        if request.min_copies <= self.log_copies:
            return True
        if not length:
            self.chunks.check_room_for(request.min_copies)
        return not length

    async def _commit(
        self,
        request: StoreRequest,
        epoch: int,
        head: Head,
        pages: list[ManifestPage],
        page_count: int,
        upload: Upload | None,
    ) -> FileStored:
        if request.confirm is not None:
            await request.confirm(head.content_hash)
        as_of = upload.as_of if upload else self.chunks.fence.newest
        command = self.commit_of(request, epoch, head, pages, page_count, as_of)
        outcome = await (self.claim(command, upload.renew_last) if upload else self.decide(command))
        return self.stored(request, head, outcome, upload.sent if upload else Sent())

    def stored(self, request: StoreRequest, head: Head, outcome: Outcome, sent: Sent) -> FileStored:
        """The answer for a committed version. Without chunks, the log has its content."""
        return FileStored(
            key=request.key,
            version=outcome.version,
            size=head.size,
            hash=head.content_hash.hex(),
            chunks=sent.chunks,
            new_chunks=sent.new_chunks,
            sent_bytes=sent.sent_bytes if sent.chunks else head.size,
            copies=sent.copies if sent.chunks else self.log_copies,
        )

    def commit_of(
        self, request: StoreRequest, epoch: int, head: Head, pages: list[ManifestPage], page_count: int, as_of: int
    ) -> Commit:
        return Commit(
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

    async def decide(self, command: AnyCommand) -> Outcome:
        """Commit `command`. Refused: applying it failed. VersionChanged: another version is current."""
        outcome = await self.consensus.propose(command)
        if outcome.reason:
            raise refusal(outcome)
        return outcome

    async def claim(self, command: Claim, renew: Callable[[], Awaitable[int]]) -> Outcome:
        """Commit a command that relies on the answers of holders.

        If chunks were condemned meanwhile, it is repeated a few times with a new `as_of` from `renew`. After Refused,
        ChunksCondemned or an error of `renew`, it is not committed and never will be.
        """
        for attempt in range(1, CLAIMS_MAX + 1):
            try:
                return await self.decide(command)
            except ChunksCondemned as refused:
                try:
                    if attempt == CLAIMS_MAX:
                        raise
                    command = msgspec.structs.replace(command, as_of=await renew())
                except DfsError as error:
                    if isinstance(command, Commit | KeepSnapshot) and (outcome := await self._settle(command, error)):
                        return outcome
                    raise error from refused
        raise AssertionError("the last attempt returns or raises")

    async def _settle(self, commit: Commit | KeepSnapshot, error: DfsError) -> Outcome | None:
        """Ensure that a refused commit is not applied later, since it may have been proposed twice.

        Returns its outcome if it was applied after all. OutcomeUnknown: there is no majority.
        """
        try:
            outcome = await self.consensus.propose(Settle(self.command_id(), commit.id))
        except DfsError:
            raise OutcomeUnknown(commit.id.hex()) from error
        return None if outcome.reason else outcome

    def prevent(self, version_id: VersionId) -> None:
        """Ensure in the background that a cancelled store is not committed later."""
        self.finish_in_background(asyncio.create_task(self._prevent(version_id), name="prevent"))

    async def _prevent(self, version_id: VersionId) -> None:
        with contextlib.suppress(DfsError):
            await self.consensus.propose(Settle(self.command_id(), version_id.digest))

    def known(self, addresses: Collection[bytes]) -> set[bytes]:
        """Which of these chunks are or were part of a file or of another store. Blocks."""
        return self._context.catalog.known_chunks(addresses)

    def discard(
        self,
        request: StoreRequest,
        chunks: Mapping[bytes, int],
        error: BaseException,
        older: Collection[bytes] | None = None,
    ) -> None:
        """Delete what a failed store has sent, in the background.

        `chunks`: those that the log does not refer to, with their sizes. `older`: those that were known before the log
        referred to them; None: it refers to none.
        """
        if chunks or older is not None:
            here = self.chunks.reachable()
            is_whole = all(member.node in here for member in self.chunks.layout().storing())
            is_full = isinstance(error, NotEnoughCopies) and is_whole
            work = self._discard(request.version_id, chunks, older, at_once=is_full)
            self.finish_in_background(asyncio.create_task(work, name=_DISCARD))

    @property
    def is_discarding(self) -> bool:
        """Whether chunks of a failed store are being deleted, or copies of them may still arrive."""
        return any(task.get_name() == _DISCARD for task in self.background)

    async def _discard(
        self, version_id: VersionId, chunks: Mapping[bytes, int], older: Collection[bytes] | None, *, at_once: bool
    ) -> None:
        known = await asyncio.to_thread(self.known, list(chunks)) if chunks else set()
        unused = {address: size for address, size in chunks.items() if address not in known}
        if older is not None:
            referred = await asyncio.to_thread(lambda: dict(self._context.catalog.chunks_of(version_id.digest)))
            await self._abandon(version_id)
            unused |= {address: size for address, size in referred.items() if address not in older}
        if unused and self._throw_away is not None:
            await self._throw_away(unused, at_once=at_once)

    def discard_unreferenced(self, chunks: Mapping[bytes, int]) -> None:
        """Delete, in the background, those of these chunks of uploads that nothing refers to any more."""
        if chunks and self._throw_away is not None:
            self.finish_in_background(asyncio.create_task(self._discard_unreferenced(chunks), name=_DISCARD))

    async def _discard_unreferenced(self, chunks: Mapping[bytes, int]) -> None:
        counts = await asyncio.to_thread(self._context.catalog.references, list(chunks))
        unused = {address: size for address, size in chunks.items() if not counts[address]}
        if unused and self._throw_away is not None:
            await self._throw_away(unused, at_once=False)

    def abandon(self, version_id: VersionId) -> None:
        """Delete the references of a failed store in the background."""
        self.finish_in_background(asyncio.create_task(self._abandon(version_id), name="abandon"))

    async def _abandon(self, version_id: VersionId) -> None:
        try:
            await self.decide(Abandon(self.command_id(), version_id.digest))
        except DfsError as error:  # otherwise the upload expires
            _log.info("upload %s stays open for now: %s", version_id, error)

    def command_id(self) -> bytes:
        """A fresh id for a command."""
        return self._context.token(16)

    def seal_page(self, refs: Sequence[ChunkRef], number: int, request: StoreRequest, epoch: int) -> ManifestPage:
        """The manifest page `number` with these chunks, as the catalog has it."""
        page = Page(epoch, tuple(refs))
        return ManifestPage(
            number=number,
            addresses=b"".join(page.addresses),
            chunk_bytes=sealed_size(refs[0].length),
            tail_bytes=sealed_size(refs[-1].length),
            sealed=self.seal_part(encode_page(page), request.key, request.version_id, number, epoch),
        )

    def seal_part(self, plain: bytes, key: str, version_id: VersionId, part: int, epoch: int) -> bytes:
        """Seal one part of a version's manifest."""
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
    ) -> Sealed:
        """Pad and seal one chunk, as `seal`. Pure work for a thread."""
        cluster = self._context.cluster
        return seal(pad(buffer, length), secrets=self._secrets(), epoch=epoch, cluster_id=cluster, into=into)

    async def is_stored(self, contents: Sequence[memoryview]) -> bool:
        """Whether the cluster has the first chunk of each of these files: then it probably has all of them."""

        def addresses() -> list[bytes]:
            first = [content[: self.cut(len(content))] for content in contents]
            return [self.seal_chunk(chunk, len(chunk), self.epoch).address.digest for chunk in first]

        counts = await asyncio.to_thread(lambda: self._context.catalog.references(addresses()))
        return all(counts.values())

    def finish_in_background(self, task: asyncio.Task[None]) -> None:
        """Let a send that its store no longer waits for finish in the background."""
        self.background.add(task)
        task.add_done_callback(self.background.discard)

    async def close(self) -> None:
        """Stop what still goes on in the background; resync finds what it left out."""
        for task in list(self.background):
            task.cancel()
        await asyncio.gather(*self.background, return_exceptions=True)

    @property
    def epoch(self) -> int:
        """The secret epoch that new versions are sealed under."""
        return self._secrets().current

    @property
    def log_copies(self) -> int:
        """The minimum number of disks that have an entry after it is committed."""
        return len(self.consensus.configuration.voters) // 2 + 1

    def needed(self, request: StoreRequest | None = None, copies: int = 0) -> int:
        """How many durable copies each chunk of this store must have, if it wants `copies`; 0: the setting.

        Without a request: of a usual one.
        """
        return (request.min_copies if request is not None else 0) or self._durable_copies(copies)


def refusal(outcome: Outcome) -> Refused:
    """The error for a command that the log has refused."""
    if outcome.reason in CONDEMNED_REASONS:
        addresses = [address.hex() for address in split_addresses(outcome.addresses)]
        return ChunksCondemned(outcome.reason, outcome.text, addresses)
    return VersionChanged(outcome.text) if outcome.reason == "changed" else Refused(outcome.reason, outcome.text)
