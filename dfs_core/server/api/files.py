"""Storing and retrieving files for clients, and the transfers that are under way."""

from __future__ import annotations

import asyncio
import secrets
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import aclosing, asynccontextmanager, closing, nullcontext, suppress
from dataclasses import replace
from itertools import accumulate

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.control_messages import (
    DescribeStore,
    FileFollows,
    FileMoved,
    FilesRetrieved,
    FilesStored,
    FileStored,
    RetrieveFile,
    RetrieveFiles,
    SettleStore,
    SmallContent,
    SmallFile,
    SmallFileOutcome,
    StoreFile,
    StoreFiles,
    StoreFileWith,
    StoreSettled,
    Transfer,
    TransferReported,
)
from dfs_core.encoding.lookup_messages import FilesFound, FindFiles, FoundFile
from dfs_core.encoding.message import Done
from dfs_core.errors import (
    Cancelled,
    DfsError,
    FileChanged,
    InvalidInput,
    NoMajority,
    NotEnoughCopies,
    NotFound,
    OutcomeUnknown,
)
from dfs_core.limits import (
    CLIENT_BLOCK_BYTES,
    COPIES_MAX,
    FILE_BYTES_MAX,
    FOUND_FILES_MAX,
    GROUP_BYTES_MAX,
    INLINE_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    MIB,
    SMALL_FILES_MAX,
)
from dfs_core.model.chunking import check_range
from dfs_core.model.ids import NodeId, VersionId, check_key
from dfs_core.model.layout import SERVES_OBJECTS
from dfs_core.model.manifest import Attributes, attributes_of
from dfs_core.model.version import stored_mode
from dfs_core.replication.chunks.budget import Buffers
from dfs_core.replication.events import EventBus
from dfs_core.replication.files.batch_reader import Whole, read_together, retrieved_together
from dfs_core.replication.files.batch_writer import NewFile, UploadBatcher, store_together
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.writer import ByteSource, Confirm, FileWriter, StoreRequest
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.log.feature_level import Levels
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.keys import KeyFacts, Lookup
from dfs_core.server.api.object_lock import ObjectLockApi
from dfs_core.server.api.reservations import SpaceReservations
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.fd_passing import PLACE_BYTES, TOKEN_BYTES, PassedFile, PassedFiles
from dfs_core.util.rate import Rate

REPORT_INTERVAL_S = 0.25  # between two progress reports of a transfer

ENDED_KEPT = 50
AT_HAND_S = 0.5  # a holder that needs longer for a small chunk is slow
PART_BYTES = MIB  # a smaller part of a file is not reported: programs look into files with many such reads


class RunningTransfer:
    """One transfer; the code that runs it reports its progress here."""

    def __init__(self, transfers: Transfers, direction: str, key: str, total: int, *, listed: bool) -> None:
        self.id, self.listed = secrets.token_hex(8), listed
        self._transfers, self._direction, self._key, self._total = transfers, direction, key, total
        self._now = transfers.clock.now
        self._started = self._reported = self._now()
        self._done = self._copied = 0
        self._rate = Rate.begin(self._started)
        self._state, self._error = "active", ""
        self._ended = 0.0
        self._copies: dict[str, int] = {}
        self.task: asyncio.Task[None] | None = None

    def moved(self, count: int, holders: Collection[NodeId] = (), copied: int = 0) -> None:
        """`count` more bytes of the file are done; each of `holders` has confirmed one more chunk.

        `copied` more bytes have all wanted copies. Some of these reports come after the store has ended.
        """
        self._done += count
        self._copied += copied
        for holder in holders:
            self._copies[str(holder)] = self._copies.get(str(holder), 0) + 1
        now = self._now()
        if self._state != "active":
            self._transfers.tell(self)  # report each one: the last one cannot be known, and they are few
        elif now - self._reported >= REPORT_INTERVAL_S:
            self._rate = self._rate.observe(now, self._done)
            self._reported = now
            self._transfers.tell(self)

    def end(self, state: str, error: str = "") -> None:
        """`state`: done, failed or cancelled."""
        self._state, self._error, self._ended = state, error, self._now()
        self._transfers.ended(self)

    def facts(self) -> Transfer:
        """Its state, as clients see it."""
        ended = self._state != "active"
        now = self._ended if ended else self._now()
        elapsed = now - self._started
        return Transfer(
            id=self.id,
            direction=self._direction,
            key=self._key,
            state=self._state,
            bytes_done=self._done,
            bytes_total=self._done if ended and self._total < 0 else self._total,
            rate=self._done / elapsed if ended and elapsed > 0 else self._rate.observe(now, self._done).per_s,
            elapsed_s=elapsed,
            copies=dict(self._copies),
            error=self._error,
            bytes_copied=self._copied,
        )


class Transfers:
    """All transfers of this node: those under way, and the last ones that ended."""

    def __init__(self, clock: Clock, events: EventBus) -> None:
        self.clock, self._events = clock, events
        self.lent = PassedFiles()  # files that clients have lent and no transfer uses yet
        self._active: dict[str, RunningTransfer] = {}
        self._ended: deque[RunningTransfer] = deque(maxlen=ENDED_KEPT)

    def begin(self, direction: str, key: str, total: int, *, listed: bool = True) -> RunningTransfer:
        """`direction`: store, retrieve or repair; `total` bytes, -1 unknown. `cancel` cancels the current task.

        Nobody is told of a transfer that is not `listed`.
        """
        transfer = RunningTransfer(self, direction, key, total, listed=listed)
        transfer.task = asyncio.current_task()
        if listed:
            self._active[transfer.id] = transfer
        self.tell(transfer)
        return transfer

    @asynccontextmanager
    async def running(
        self, direction: str, key: str, total: int, exchange: Exchange, cancelled: str, *, listed: bool = True
    ) -> AsyncIterator[RunningTransfer]:
        """A transfer that ends with this block. If it is not the client that cancels it, it is told `cancelled`."""
        transfer = self.begin(direction, key, total, listed=listed)
        try:
            yield transfer
        except DfsError as error:
            transfer.end("failed", str(error))
            raise
        except asyncio.CancelledError:
            transfer.end("cancelled")
            if not exchange.cancelled.is_set():
                await exchange.reset(Cancelled(cancelled))
            raise
        transfer.end("done")

    def tell(self, transfer: RunningTransfer) -> None:
        if transfer.listed and self._events.watched:
            self._events.publish(TransferReported(transfer.facts()))

    def ended(self, transfer: RunningTransfer) -> None:
        self._active.pop(transfer.id, None)
        transfer.task = None
        if transfer.listed:
            self._ended.append(transfer)
        self.tell(transfer)

    def cancel(self, transfer_id: str) -> bool:
        """Cancel the task of a transfer. False: no such transfer is under way."""
        transfer = self._active.get(transfer_id)
        if transfer is None or transfer.task is None:
            return False
        transfer.task.cancel()
        return True

    def listing(self) -> list[Transfer]:
        """Those under way, oldest first, then those that ended, newest first."""
        return [transfer.facts() for transfer in (*self._active.values(), *reversed(self._ended))]


TOLD_BYTES = 4 * MIB  # between two progress messages to the client


class LentSource:
    """The first `size` bytes of a file that the client has lent, as the source of a store."""

    def __init__(self, file: PassedFile, size: int, exchange: Exchange) -> None:
        self._file, self._size, self._exchange = file, size, exchange
        self._done = self._told = 0

    async def read_into(self, buffer: memoryview) -> int:
        """Fill `buffer` with the next bytes of the file."""
        count = await asyncio.to_thread(self._file.read_into, buffer[: self._size - self._done], self._done)
        self._done += count
        if self._done - self._told >= TOLD_BYTES:
            self._told = self._done
            await self._exchange.event(FileMoved(self._done))
        return count

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    async def confirm(self, content_hash: bytes) -> None:
        """Let the client confirm that the file did not change while it was read. Raises the client's error."""
        await self._exchange.event(FileMoved(self._done, content_hash.hex()))
        if await self._exchange.read(1):
            raise InvalidInput("a store of a lent file must not send bytes on its stream")


class LentTarget:
    """A lent file that a retrieve writes to, instead of sending the bytes on the link."""

    def __init__(self, file: PassedFile, at: int, exchange: Exchange) -> None:
        self._file, self._exchange = file, exchange
        self._at = self._told = at

    async def send(self, part: memoryview) -> None:
        """Append `part`. FileUnusable: the disk is full or failed."""
        await asyncio.to_thread(self._file.write, part, self._at)
        self._at += len(part)
        if self._at - self._told >= TOLD_BYTES:
            self._told = self._at
            await self._exchange.event(FileMoved(self._at))

    async def finish(self) -> None:
        """Tell the client that everything is written."""
        await self._exchange.event(FileMoved(self._at))
        await self._exchange.finish()

    def close(self) -> None:
        """Close the file."""
        self._file.close()


async def target_of(exchange: Exchange, lent: PassedFiles) -> LentTarget | None:
    """The lent file that the client names as the target of a retrieve. None: the client reads the bytes from its
    stream.
    """
    said = bytearray(TOKEN_BYTES + PLACE_BYTES)
    if not await exchange.read_into(said):
        return None
    token, at = bytes(said[:TOKEN_BYTES]), int.from_bytes(said[TOKEN_BYTES:])
    if at > FILE_BYTES_MAX:
        raise InvalidInput(f"position {at} is beyond the largest file")
    return LentTarget(lent.take(token), at, exchange)


class RetrievingApi:
    """Handlers that return files."""

    def __init__(
        self,
        *,
        reader: FileReader,
        lookup: Lookup,
        facts: KeyFacts,
        transfers: Transfers,
        moved: Callable[[int, int], None],
    ) -> None:
        """`moved(stored, retrieved)` counts bytes."""
        self._reader, self._lookup, self._facts = reader, lookup, facts
        self._transfers, self._moved = transfers, moved

    @answers(RetrieveFile)
    async def _retrieve_file(self, exchange: Exchange, request: RetrieveFile) -> None:
        opened = await self._lookup.find(request.key, request.hash, request.version)
        start, end = check_range(request.start, None if request.end < 0 else request.end, opened.head.size)
        waits = request.lends and end - start >= CLIENT_BLOCK_BYTES
        follows = FileFollows(self._facts.entry(opened.version, opened.head), start, end - start, opened.stale, waits)
        if start == end and opened.head.size:  # only the entry was asked for: nothing is transferred
            await exchange.respond(follows)
            await exchange.finish()
            return
        key = opened.version.key
        cancelled = f"retrieving {key!r} was cancelled"
        whole = request.end < 0 and end - start == opened.head.size
        listed = whole or end - start > PART_BYTES
        async with self._transfers.running(
            "retrieve", key, end - start, exchange, cancelled, listed=listed
        ) as transfer:
            if request.at_once and opened.head.inline is not None:
                await exchange.respond(msgspec.structs.replace(follows, content=opened.head.inline[start:end]))
                await exchange.finish()
                transfer.moved(end - start)
                self._moved(0, end - start)
                return
            await exchange.respond(follows)
            lent = await target_of(exchange, self._transfers.lent) if waits else None
            with closing(lent) if lent is not None else nullcontext(exchange) as target:
                async with aclosing(self._reader.stream(opened, start, end)) as parts:
                    async for part in parts:
                        await target.send(part)
                        transfer.moved(len(part))
                await target.finish()
        self._moved(0, end - start)

    @answers(FindFiles)
    async def _find_files(self, exchange: Exchange, request: FindFiles) -> None:
        if not 0 < len(request.keys) <= FOUND_FILES_MAX:
            raise InvalidInput(f"a request finds 1 to {FOUND_FILES_MAX} files")
        found = await self._lookup.find_currents(request.keys)
        files = [*map(self._found, found)]
        if request.size_max:
            files = await self._with_contents(files, found, request.size_max)
        self._moved(0, sum(len(file.content) for file in files))
        await exchange.respond(FilesFound(files, any(isinstance(one, OpenVersion) and one.stale for one in found)))

    def _found(self, one: OpenVersion | DfsError) -> FoundFile:
        if isinstance(one, DfsError):
            return FoundFile(code=one.code, text=str(one), facts=one.facts())
        return FoundFile(self._facts.entry(one.version, one.head), one.head.inline or b"")

    async def _with_contents(
        self, files: list[FoundFile], found: Sequence[OpenVersion | DfsError], size_max: int
    ) -> list[FoundFile]:
        """The same with the contents of those that have chunks, but at most `size_max` bytes.

        Many wait for this answer. If one content is not at hand, none comes, and clients retrieve them one by one.
        """
        wanted: list[OpenVersion | None] = []
        room = MESSAGE_BYTES_MAX // 2  # the rest is for the entries
        for one in found:
            if isinstance(one, OpenVersion) and one.version.page_count == 1 and one.head.size <= min(size_max, room):
                wanted.append(one)
                room -= one.head.size
            else:
                wanted.append(None)
        if not any(wanted):
            return files
        with suppress(TimeoutError):
            async with asyncio.timeout(AT_HAND_S), read_together(self._reader, wanted) as contents:
                return [
                    file if whole is None else msgspec.structs.replace(file, content=b"".join(whole.content))
                    for file, whole in zip(files, contents, strict=True)
                ]
        return files

    @answers(RetrieveFiles)
    async def _retrieve_files(self, exchange: Exchange, request: RetrieveFiles) -> None:
        if not 0 < len(request.files) <= SMALL_FILES_MAX:
            raise InvalidInput(f"a request retrieves 1 to {SMALL_FILES_MAX} files")
        if not 0 <= request.size_max <= GROUP_BYTES_MAX:
            raise InvalidInput(f"a request retrieves at most {GROUP_BYTES_MAX} bytes, not {request.size_max}")
        key = _folder_of([file.key for file in request.files])
        files = [(file.key, file.version) for file in request.files]
        size_max = request.size_max or len(files) * INLINE_BYTES_MAX
        async with (
            self._transfers.running("retrieve", key, -1, exchange, "retrieving was cancelled") as transfer,
            retrieved_together(self._reader, files, size_max) as found,
        ):
            size = sum(one.head.size for one in found if one is not None)
            if request.size_max:
                answers = [_described(one) for one in found]
                await exchange.respond(FilesRetrieved(answers, [0 if one is None else one.head.size for one in found]))
                parts = [part for one in found if one is not None for part in one.content]
                await exchange.send(await asyncio.to_thread(b"".join, parts), last=True)
            else:
                await exchange.respond(FilesRetrieved([_described(one, inline=True) for one in found]))
            transfer.moved(size)
        self._moved(0, size)


class FilesApi(RetrievingApi):
    """All handlers for a client's files on a full node."""

    def __init__(
        self,
        context: FullContext,
        *,
        writer: FileWriter,
        reader: FileReader,
        lookup: Lookup,
        facts: KeyFacts,
        transfers: Transfers,
        moved: Callable[[int, int], None],
        levels: Levels,
        promises: SpaceReservations,
        locking: ObjectLockApi,
    ) -> None:
        """`moved(stored, retrieved)` counts bytes."""
        super().__init__(reader=reader, lookup=lookup, facts=facts, transfers=transfers, moved=moved)
        self._promises, self._locking = promises, locking
        self._consensus, self._token, self._writer, self._levels = context.consensus, context.token, writer, levels
        self._collector, self._buffers = UploadBatcher(writer), Buffers()
        self._described: dict[bytes, Attributes] = {}  # of stores under way, by their ids

    @answers(StoreFile)
    async def _store_file(self, exchange: Exchange, request: StoreFile) -> None:
        if not (0 if request.lent else -1) <= request.size <= FILE_BYTES_MAX:
            raise InvalidInput(f"a file has 0 to {FILE_BYTES_MAX} bytes, or -1 for a stream of unknown length")
        if not 0 <= request.min_copies <= COPIES_MAX:
            raise InvalidInput(f"--min-copies must be between 1 and {COPIES_MAX}")
        if not request.lent:
            await self._store(exchange, request, exchange)
            return
        with closing(LentSource(self._transfers.lent.take(request.lent), request.size, exchange)) as source:
            await self._store(exchange, request, source, source.confirm)

    @answers(StoreFileWith)
    async def _store_file_with(self, exchange: Exchange, request: StoreFileWith) -> None:
        try:
            await self._describe(request.id, request.attributes)
            await self._store_file(exchange, request)
        finally:
            self._described.pop(request.id, None)

    async def _store(
        self, exchange: Exchange, request: StoreFile, source: ByteSource, confirm: Confirm | None = None
    ) -> None:
        store = StoreRequest(
            key=check_key(request.key),
            version_id=VersionId(request.id),
            size=request.size,
            mtime_ns=request.mtime_ns,
            mode=stored_mode(request.mode),
            min_copies=request.min_copies,
            confirm=confirm,
        )
        if isinstance(request, StoreFileWith):
            store = replace(store, expects=request.expects, attributes=lambda: self._described[request.id])
        cancelled = f"storing {store.key!r} was cancelled; nothing was stored"
        async with self._transfers.running("store", store.key, store.size, exchange, cancelled) as transfer:
            copies = await self._writer.chunks.wanted.for_keys([store.key])
            needed = self._writer.needed(store, copies)
            with self._promises.of_store(source, store.size, needed, copies) as promised:
                stored = await self._collector.store(store, promised, promised.following(transfer.moved))
                if not store.attributes():
                    await self._locking.lock_new(stored)
        self._moved(stored.size, 0)
        await exchange.respond(stored)

    @answers(DescribeStore)
    async def _describe_store(self, exchange: Exchange, request: DescribeStore) -> None:
        if request.id not in self._described:
            raise NotFound("no store that takes attributes is under way with this id")
        await self._describe(request.id, request.attributes)
        await exchange.respond(Done())

    async def _describe(self, store_id: bytes, given: dict[str, str]) -> None:
        self._described[store_id] = attributes_of(given)  # before any wait: later ones replace it
        if given:
            await self._levels.reach(SERVES_OBJECTS)

    @answers(StoreFiles)
    async def _store_files(self, exchange: Exchange, request: StoreFiles) -> None:
        contents = [memoryview(file.content) for file in request.files]
        sizes = request.sizes or [len(content) for content in contents]
        if not 0 < len(request.files) == len(sizes) <= SMALL_FILES_MAX:
            raise InvalidInput(f"a request stores 1 to {SMALL_FILES_MAX} files, each with its size")
        size = sum(sizes)
        if min(sizes) < 0 or size > GROUP_BYTES_MAX:
            raise InvalidInput(f"a request stores at most {GROUP_BYTES_MAX} bytes, not {size}")
        if not request.sizes:
            await exchange.respond(await self._store_group(exchange, request.files, sizes, contents))
            return
        with self._buffers.lent(size) as data:
            if await exchange.read_into(data) != size:
                raise FileChanged("the client sent fewer bytes than it had announced; nothing was stored")
            contents = [data[end - length :] for length, end in zip(sizes, accumulate(sizes), strict=True)]
            stored = await self._store_group(exchange, request.files, sizes, contents)
        await exchange.respond(stored)

    async def _store_group(
        self, exchange: Exchange, files: Sequence[SmallFile], sizes: Sequence[int], contents: Sequence[memoryview]
    ) -> FilesStored:
        """All files of a request are shown as one transfer, under the name of their folder."""
        results = [*map(_requested, files, sizes)]
        if any(file.attributes for file in files):
            await self._levels.reach(SERVES_OBJECTS)
        size = sum(sizes)
        key = _folder_of([file.key for file in files])
        async with self._transfers.running("store", key, size, exchange, "storing was cancelled") as transfer:
            chunks = [part[:length] for part, length in zip(contents, sizes, strict=True) if length > INLINE_BYTES_MAX]
            copies = await self._writer.chunks.wanted.for_keys([file.key for file in files]) if chunks else 0
            valid = [
                NewFile(one, content, transfer.moved)
                for one, content in zip(results, contents, strict=True)
                if isinstance(one, StoreRequest)
            ]
            async with self._promises.of_group(chunks, self._writer.needed(copies=copies), copies):
                results_of_valid = await self._store_valid(valid) if valid else ()
            await self._locking.lock_new(
                *(
                    result
                    for file, result in zip(valid, results_of_valid, strict=True)
                    if isinstance(result, FileStored) and not file.request.attributes()
                )
            )
            stored = iter(results_of_valid)
        self._moved(size, 0)
        outcomes = [_outcome(next(stored) if isinstance(one, StoreRequest) else one) for one in results]
        return FilesStored(outcomes, self._writer.log_copies)

    async def _store_valid(self, files: Sequence[NewFile]) -> Sequence[FileStored | DfsError]:
        """As `store_together`. A lone file with chunks joins those that others store at the same time."""
        # Memory that was lent is given back when the client leaves, but the others' files are still being stored.
        if len(files) != 1 or files[0].request.size <= INLINE_BYTES_MAX or not files[0].memory.readonly:
            return await store_together(self._writer, files)
        try:
            return [await self._collector.store_whole(files[0])]
        except (NoMajority, NotEnoughCopies, OutcomeUnknown):
            raise
        except DfsError as error:
            return [error]

    @answers(SettleStore)
    async def _settle_store(self, exchange: Exchange, request: SettleStore) -> None:
        target = VersionId(request.id)
        outcome = await self._consensus.settle(target.digest, self._token(VersionId.size))
        await exchange.respond(StoreSettled(stored=not outcome.reason, version=outcome.version))


def _requested(file: SmallFile, size: int) -> StoreRequest | InvalidInput:
    try:
        attributes = attributes_of(file.attributes)
        return StoreRequest(
            key=check_key(file.key),
            version_id=VersionId(file.id),
            size=size,
            mtime_ns=file.mtime_ns,
            mode=stored_mode(file.mode),
            expects=file.expects,
            attributes=lambda: attributes,
        )
    except InvalidInput as error:
        return error


def _outcome(result: FileStored | DfsError) -> SmallFileOutcome:
    if isinstance(result, DfsError):
        return SmallFileOutcome(code=result.code, text=str(result), facts=result.facts())
    counts = (result.chunks, result.new_chunks, result.sent_bytes, result.copies)
    return SmallFileOutcome(result.version, result.hash, "", "", {}, *counts)


def _described(one: Whole | None, *, inline: bool = False) -> SmallContent:
    if one is None:
        return SmallContent()
    return SmallContent(b"".join(one.content) if inline else b"", one.head.content_hash.hex(), known=True)


def _folder_of(keys: list[str]) -> str:
    """The only key, or the deepest folder that contains all keys, with a slash; empty if there is none."""
    if len(keys) == 1:
        return keys[0]
    first, last = min(keys), max(keys)
    same = next((at for at, char in enumerate(first) if last[at : at + 1] != char), len(first))
    return first[:same].rpartition("/")[0] + "/"
