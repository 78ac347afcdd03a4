"""Handle clients' uploads and downloads, and track the progress of these transfers.

- `Transfers` lists the node's transfers for dashboards, with one `RunningTransfer` each.
- `PassedFileSource` and `PassedFileTarget` read and write a file whose descriptor a local client has passed. The
  messages call such a file *lent*.
- `DownloadApi` looks up a version, responds with its metadata, and then streams its content from the `FileReader`.
- `FilesApi` adds uploads. It validates the request, reserves space, and passes the content to the `FileWriter`. It
  responds only after the version is committed.

Streaming needs memory, so a node has a limited number of *places* for transfers (`TransferPlaces`). Small files can
travel in batches, with one request for many files. A file is *inline* if its content is stored in the catalog.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, closing, nullcontext
from dataclasses import replace
from functools import partial
from itertools import accumulate
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.clock import Clock
from dfs_core.encoding.batch_lookup_messages import FilesFound, FindFiles, FoundFile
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
from dfs_core.encoding.delta_messages import StoreDelta, StoreFilesDelta
from dfs_core.encoding.message_base import Done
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
    BATCH_BYTES_MAX,
    CLIENT_BLOCK_BYTES,
    COPIES_MAX,
    FILE_BYTES_MAX,
    FRAME_BYTES_MAX,
    INLINE_BYTES_MAX,
    LOOKUP_KEYS_MAX,
    MESSAGE_BYTES_MAX,
    MIB,
    SMALL_FILES_MAX,
)
from dfs_core.model.content.chunking import check_range
from dfs_core.model.content.manifest import Attributes, attributes_of
from dfs_core.model.history.file_version import stored_mode
from dfs_core.model.ids import FOLDER_PART, UPLOADS, NodeId, VersionId, check_key, is_hidden
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.files.batch_reader import WholeFile, read_batch, read_opened_batch
from dfs_core.replication.files.batch_writer import NewFile, UploadBatcher, write_batch
from dfs_core.replication.files.client_memory import ByteSource, OutgoingContent, Prefetch, SpoolingSource
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.writer import Confirm, FileWriter, WriteRequest
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.delta_uploads import BatchRebuilder, DeltaSource
from dfs_core.server.api.jobs import Jobs, Origin
from dfs_core.server.dispatch import answers
from dfs_core.server.files.delta_downloads import DeltaTarget, encode_batch
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.files.transfer_places import TransferPlaces
from dfs_core.server.files.upload_receipts import Receipts
from dfs_core.server.files.version_admission import VersionAdmission
from dfs_core.server.request_author import author_of
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.fd_passing import OFFSET_BYTES, TOKEN_BYTES, PassedFile, PassedFiles
from dfs_core.transport.link import Link
from dfs_core.util.rate_estimator import Rate
from dfs_core.util.traffic_meter import ClientTraffic, TrafficMeter

REPORT_INTERVAL_S = 0.25  # between two progress reports of a transfer

PROGRESS_INTERVAL_BYTES = 4 * MIB  # between two progress messages to a client that has passed a file descriptor
ENDED_KEPT = 50  # how many ended transfers stay in the listing
NO_ORIGIN = Origin()
UNKNOWN_SIZE = -1
PREFETCH_TIMEOUT_S = 0.5  # a node that takes longer to deliver a small chunk counts as slow
UNLISTED_RANGE_BYTES_MAX = MIB  # smaller range reads are not listed as transfers, because programs issue many of them


class RunningTransfer:
    """The progress and state of one transfer. The code that performs the transfer updates it."""

    def __init__(
        self, transfers: Transfers, direction: str, key: str, total: int, *, listed: bool, origin: Origin, files: int
    ) -> None:
        self._origin = origin
        self._files = files
        self.id = secrets.token_hex(8)
        self.listed = listed
        self._transfers = transfers
        self._direction = direction
        self._key = key
        self._total = total
        self._now = transfers.clock.now
        self._started_at = self._reported_at = self._now()
        self._ended_at = 0.0
        self._bytes_done = 0
        self._bytes_copied = 0
        self._rate = Rate.begin(self._started_at)
        self._state = "active"
        self._error = ""
        self._copies: dict[str, int] = {}  # the number of chunks that each holder has confirmed
        self.task: asyncio.Task[None] | None = None
        self.add_to_meter: Callable[[int], None] = lambda size: None  # set if the bytes are a client's traffic

    def advance(self, count: int, holders: Collection[NodeId] = (), copied: int = 0) -> None:
        """Record that `count` more bytes were transferred, and that each of `holders` has confirmed one more chunk.

        `copied` is how many more bytes have reached their target number of copies. Copies are completed in the
        background, so this method may still be called after the upload has ended.
        """
        self._bytes_done += count
        self._bytes_copied += copied
        if count:
            self.add_to_meter(count)
        for holder in holders:
            self._copies[str(holder)] = self._copies.get(str(holder), 0) + 1
        now = self._now()
        if self._state != "active":
            self._transfers.publish(self)  # publish every late update: they are few, and any may be the last
        elif now - self._reported_at >= REPORT_INTERVAL_S:
            self._rate = self._rate.observe(now, self._bytes_done)
            self._reported_at = now
            self._transfers.publish(self)

    def keep_recent(self) -> None:
        """Renew the time of this transfer's last activity in the traffic meter, without adding bytes."""
        self.add_to_meter(0)

    def end(self, state: str, error: str = "") -> None:
        """Mark the transfer as ended. `state` is "done", "failed" or "cancelled"."""
        self._state = state
        self._error = error
        self._ended_at = self._now()
        self._transfers.record_end(self)

    def describe(self) -> Transfer:
        """Return the transfer's current state in the form that is sent to clients."""
        ended = self._state != "active"
        now = self._ended_at if ended else self._now()
        elapsed = now - self._started_at
        shows_mean = ended and elapsed > 0
        rate = self._bytes_done / elapsed if shows_mean else self._rate.observe(now, self._bytes_done).per_s
        return Transfer(
            id=self.id,
            direction=self._direction,
            key=self._key,
            state=self._state,
            bytes_done=self._bytes_done,
            bytes_total=self._bytes_done if ended and self._total < 0 else self._total,
            rate=rate,
            elapsed_s=elapsed,
            copies=dict(self._copies),
            error=self._error,
            bytes_copied=self._bytes_copied,
            source=self._origin.source,
            job=self._origin.job,
            files=self._files,
        )


class Transfers:
    """Tracks the transfers of this node: the active ones and those that ended most recently."""

    def __init__(self, clock: Clock, events: EventBus, spool_directory: Path | None = None) -> None:
        self.clock = clock
        self._events = events
        self.places = TransferPlaces(spool_directory)
        self.jobs = Jobs(clock, events)
        self.passed_files = PassedFiles()  # files that clients have passed and that no transfer uses yet
        self._meter = TrafficMeter()
        self._active: dict[str, RunningTransfer] = {}
        self._ended: deque[RunningTransfer] = deque(maxlen=ENDED_KEPT)

    def begin(
        self, direction: str, key: str, total: int, *, listed: bool = True, origin: Origin = NO_ORIGIN, files: int = 1
    ) -> RunningTransfer:
        """Register a transfer that the current task performs. `Transfers.cancel` cancels that task.

        `direction` is "store", "retrieve" or "repair". `total` is the size in bytes, or UNKNOWN_SIZE. Unless
        `listed` is true, the transfer appears in no listing or event.
        """
        transfer = RunningTransfer(self, direction, key, total, listed=listed, origin=origin, files=files)
        transfer.task = asyncio.current_task()
        if listed:
            self._active[transfer.id] = transfer
        self.publish(transfer)
        return transfer

    @asynccontextmanager
    async def running(
        self,
        direction: str,
        key: str,
        total: int,
        exchange: Exchange,
        cancel_text: str,
        *,
        listed: bool = True,
        is_traffic: bool = True,
    ) -> AsyncIterator[RunningTransfer]:
        """Track a transfer for the duration of the block, and record whether it succeeded, failed or was cancelled.

        `cancel_text` is the error that the client receives if someone else cancels its transfer. `is_traffic` is false
        if the bytes do not travel between the client and the node.
        """
        origin = self.jobs.origin(exchange.link, key, direction) if listed else NO_ORIGIN
        transfer = self.begin(direction, key, total, listed=listed, origin=origin)
        if is_traffic:
            transfer.add_to_meter = partial(self.count_traffic, exchange.link, direction, key, listed=listed)
        async with _ending_on_error(transfer, exchange, cancel_text):
            yield transfer
        if listed:
            self._show_as_latest(exchange.link, direction, key)
        transfer.end("done")

    @asynccontextmanager
    async def running_batch(
        self, direction: str, keys: list[str], total: int, exchange: Exchange, cancel_text: str
    ) -> AsyncIterator[RunningTransfer]:
        """Like `running`, for a batch of files. The batch is one transfer, named after the files' common folder."""
        name = _batch_name(keys)
        file_keys = [key for key in keys if not key.endswith(FOLDER_PART)]  # a folder's entry is not a file
        last_key = file_keys[-1] if file_keys else keys[-1]  # stands for the batch in the traffic meter
        origin = self.jobs.origin(exchange.link, name, direction)
        transfer = self.begin(direction, name, total, origin=origin, files=max(len(file_keys), 1))
        transfer.add_to_meter = partial(self.count_traffic, exchange.link, direction, last_key, listed=True)
        async with _ending_on_error(transfer, exchange, cancel_text):
            yield transfer
        self._show_as_latest(exchange.link, direction, last_key)
        transfer.end("done")

    def _show_as_latest(self, link: Link, direction: str, key: str) -> None:
        """Make `key` the client's latest file in the traffic meter, even if none of its bytes were counted."""
        self.count_traffic(link, direction, key, size=0, listed=True)

    def count_traffic(self, link: Link, direction: str, key: str, size: int, *, listed: bool) -> None:
        """Count `size` bytes of the file `key` that the client on `link` has stored or retrieved.

        Bytes without a label count only in the node's total. If the transfer is not `listed`, only a client that has
        named its program, such as the S3 gateway, has a label.
        """
        label = "" if key.endswith(FOLDER_PART) else self.jobs.traffic_label(link, only_named=not listed)
        if is_hidden(key):
            # A part of a multipart upload has a key like UPLOADS + "folder~id". The file's name comes only at the end.
            folder, _, _ = key.removeprefix(UPLOADS).rpartition("~")
            key = f"a part of a file in {folder}/"
        self._meter.count(direction, size, label, key, self.clock.now())

    def traffic(self, boot: int) -> ClientTraffic:
        """Return the recent traffic of this node's clients. `boot` identifies this run of the node."""
        for transfer in self._active.values():
            transfer.keep_recent()  # a slow transfer must not look idle between two chunks
        return self._meter.measure(self.clock.now(), boot)

    def publish(self, transfer: RunningTransfer) -> None:
        if transfer.listed and self._events.watched:
            self._events.publish(TransferReported(transfer.describe()))

    def record_end(self, transfer: RunningTransfer) -> None:
        self._active.pop(transfer.id, None)
        transfer.task = None
        if transfer.listed:
            self._ended.append(transfer)
        self.publish(transfer)

    def cancel(self, transfer_id: str) -> bool:
        """Cancel the task of a transfer. Returns False if no active transfer has this id."""
        transfer = self._active.get(transfer_id)
        if transfer is None or transfer.task is None:
            return False
        transfer.task.cancel()
        return True

    def listing(self) -> list[Transfer]:
        """Return the active transfers, oldest first, followed by the ended ones, newest first."""
        return [transfer.describe() for transfer in (*self._active.values(), *reversed(self._ended))]


@asynccontextmanager
async def _ending_on_error(transfer: RunningTransfer, exchange: Exchange, cancel_text: str) -> AsyncIterator[None]:
    """End `transfer` if the block fails or is cancelled."""
    try:
        yield
    except DfsError as error:
        transfer.end("failed", str(error))
        raise
    except asyncio.CancelledError:
        transfer.end("cancelled")
        if not exchange.cancelled.is_set():  # someone else has cancelled, so the client does not know yet
            await exchange.reset(Cancelled(cancel_text))
        raise


class PassedFileSource:
    """An upload source that reads the first `size` bytes from a file descriptor that the client has passed."""

    def __init__(self, file: PassedFile, size: int, exchange: Exchange) -> None:
        self._file = file
        self._size = size
        self._exchange = exchange
        self._bytes_done = self._last_progress = 0

    async def read_into(self, buffer: memoryview) -> int:
        """Read the next bytes of the file into `buffer`, and return how many were read."""
        count = await asyncio.to_thread(self._file.read_into, buffer[: self._size - self._bytes_done], self._bytes_done)
        self._bytes_done += count
        if self._bytes_done - self._last_progress >= PROGRESS_INTERVAL_BYTES:
            self._last_progress = self._bytes_done
            await self._exchange.event(FileMoved(self._bytes_done))
        return count

    async def read_at(self, buffer: memoryview, offset: int) -> int:
        """Read ahead from `offset` into `buffer`, and return how many bytes were read."""
        return await asyncio.to_thread(self._file.read_into, buffer[: self._size - offset], offset)

    def close(self) -> None:
        self._file.close()

    async def confirm(self, content_hash: bytes) -> None:
        """Send the client the hash of the data read, and wait for it to confirm that the file did not change meanwhile.

        Raises the error that the client reports if the file did change.
        """
        await self._exchange.event(FileMoved(self._bytes_done, content_hash.hex()))
        if await self._exchange.read(1):
            raise InvalidInput("malformed request: an upload that passes a file descriptor must not also send data")


class PassedFileTarget:
    """A download target that writes to a file descriptor that the client has passed, bypassing the connection."""

    def __init__(self, file: PassedFile, offset: int, exchange: Exchange, *, hashes: bool) -> None:
        """With `hashes`, the progress messages contain the hash of the bytes written so far."""
        self._file = file
        self._exchange = exchange
        self._hasher = blake3() if hashes and offset == 0 else None  # only the client can hash a whole resumed file
        self._offset = self._last_progress = offset

    async def send(self, part: memoryview) -> None:
        """Append `part` to the file. Raises FileUnusable if the disk is full or fails."""
        if self._hasher is None:
            await asyncio.to_thread(self._file.write, part, self._offset)
        else:
            writing = asyncio.to_thread(self._file.write, part, self._offset, exclusive=True)
            await asyncio.gather(writing, asyncio.to_thread(self._hasher.update, part))
        self._offset += len(part)
        if self._offset - self._last_progress >= PROGRESS_INTERVAL_BYTES:
            await self._report_progress()

    async def finish(self) -> None:
        """Notify the client that all data has been written."""
        await self._report_progress()
        await self._exchange.finish()

    async def _report_progress(self) -> None:
        self._last_progress = self._offset
        await self._exchange.event(FileMoved(self._offset, "" if self._hasher is None else self._hasher.hexdigest()))

    def close(self) -> None:
        self._file.close()


DownloadTarget = PassedFileTarget | DeltaTarget | Exchange


async def receive_target(exchange: Exchange, passed_files: PassedFiles, *, hashes: bool) -> PassedFileTarget | None:
    """Read from the client where a download should go, and return a target for the file descriptor that it passed.

    Returns None if the client wants to receive the data over the connection instead.
    """
    header = bytearray(TOKEN_BYTES + OFFSET_BYTES)
    if not await exchange.read_into(header):
        return None
    token = bytes(header[:TOKEN_BYTES])
    offset = int.from_bytes(header[TOKEN_BYTES:])
    if offset > FILE_BYTES_MAX:
        raise InvalidInput(f"cannot write the download at offset {offset}, which exceeds the maximum file size")
    return PassedFileTarget(passed_files.take(token), offset, exchange, hashes=hashes)


class DownloadApi:
    """Handles clients' requests to look up and download files."""

    def __init__(
        self,
        *,
        reader: FileReader,
        lookup: Lookup,
        describer: KeyDescriber,
        transfers: Transfers,
        count_bytes: Callable[[int, int], None],
    ) -> None:
        """`count_bytes(uploaded, downloaded)` updates the node's byte counters."""
        self._reader = reader
        self._lookup = lookup
        self._describer = describer
        self._transfers = transfers
        self._count_bytes = count_bytes

    def _count_downloaded(self, size: int) -> None:
        self._count_bytes(0, size)

    # -- one file

    @answers(RetrieveFile)
    async def _retrieve_file(self, exchange: Exchange, request: RetrieveFile) -> None:
        """Look up a version, and send its metadata and the requested range of its content."""
        if request.rate:
            exchange.give_up_credit()
        opened = await self._lookup.find(request.key, request.hash, request.version)
        start, end = check_range(request.start, None if request.end < 0 else request.end, opened.head.size)
        length = end - start
        accepts_descriptor = request.lends and not request.delta and length >= CLIENT_BLOCK_BYTES
        entry = self._describer.entry(opened.version, opened.head)
        follows = FileFollows(entry, start, length, stale=opened.stale, waits=accepts_descriptor)

        wants_only_metadata = length == 0 and opened.head.size > 0
        if wants_only_metadata:
            await exchange.respond(follows)
            await exchange.finish()
        elif request.at_once and opened.head.inline is not None:
            # The response itself carries the content, so the transfer needs no place.
            async with self._track_download(exchange, request, opened, length) as transfer:
                await exchange.respond(msgspec.structs.replace(follows, content=opened.head.inline[start:end]))
                await exchange.finish()
                transfer.advance(length)
                self._count_downloaded(length)
        else:
            async with (
                self._transfers.places.place_for(exchange),
                self._track_download(exchange, request, opened, length) as transfer,
            ):
                await exchange.respond(follows)
                async with self._open_target(exchange, request, accepts_descriptor=accepts_descriptor) as target:
                    await self._stream_range(opened, start, end, transfer, target)
            self._count_downloaded(length)

    def _track_download(
        self, exchange: Exchange, request: RetrieveFile, opened: OpenVersion, length: int
    ) -> AbstractAsyncContextManager[RunningTransfer]:
        key = opened.version.key
        cancel_text = f"the download of {key!r} was cancelled"
        is_whole_file = request.end < 0 and length == opened.head.size
        listed = is_whole_file or length > UNLISTED_RANGE_BYTES_MAX
        return self._transfers.running("retrieve", key, length, exchange, cancel_text, listed=listed)

    @asynccontextmanager
    async def _open_target(
        self, exchange: Exchange, request: RetrieveFile, *, accepts_descriptor: bool
    ) -> AsyncIterator[DownloadTarget]:
        """Choose how the content reaches the client."""
        passed = None
        if accepts_descriptor:
            passed = await receive_target(exchange, self._transfers.passed_files, hashes=request.hashes)
        if passed is not None:  # straight into the client's file
            with closing(passed):
                yield passed
        elif request.delta:  # over the connection, without the parts that the client's older file has
            yield await DeltaTarget.open(exchange, request.base_size, request.rate)
        else:  # over the connection
            yield exchange

    async def _stream_range(
        self, opened: OpenVersion, start: int, end: int, transfer: RunningTransfer, target: DownloadTarget
    ) -> None:
        async with aclosing(self._reader.stream(opened, start, end)) as parts:
            async for part in parts:
                await target.send(part)
                transfer.advance(len(part))
                del part  # do not keep the chunk in memory while waiting for the next one
        await target.finish()

    # -- batches

    @answers(FindFiles)
    async def _find_files(self, exchange: Exchange, request: FindFiles) -> None:
        if not 0 < len(request.keys) <= LOOKUP_KEYS_MAX:
            raise InvalidInput(f"malformed request: a batch lookup must name 1 to {LOOKUP_KEYS_MAX} files")
        found = await self._lookup.find_currents(request.keys)
        files = [self._found_file(result) for result in found]
        if request.size_max:
            files = await self._with_contents(files, found, request.size_max)
            for key, file in zip(request.keys, files, strict=True):
                if file.content:
                    self._transfers.count_traffic(exchange.link, "retrieve", key, len(file.content), listed=False)
        self._count_downloaded(sum(len(file.content) for file in files))
        is_stale = any(isinstance(result, OpenVersion) and result.stale for result in found)
        await exchange.respond(FilesFound(files, is_stale))

    def _found_file(self, result: OpenVersion | DfsError) -> FoundFile:
        if isinstance(result, DfsError):
            return FoundFile(code=result.code, text=str(result), facts=result.facts())
        return FoundFile(self._describer.entry(result.version, result.head), result.head.inline or b"")

    async def _with_contents(
        self, files: list[FoundFile], found: Sequence[OpenVersion | DfsError], size_max: int
    ) -> list[FoundFile]:
        """Add the content of small files to the lookup results `files`, to save the client a second request.

        If any content is slow to arrive, none is added, because many callers wait for this one response. The client
        then downloads the files individually.
        """
        wanted = _choose_small_files(found, size_max)
        if not any(wanted):
            return files
        try:
            async with asyncio.timeout(PREFETCH_TIMEOUT_S), read_opened_batch(self._reader, wanted) as contents:
                return [_with_content(file, whole) for file, whole in zip(files, contents, strict=True)]
        except TimeoutError:
            return files

    @answers(RetrieveFiles)
    async def _retrieve_files(self, exchange: Exchange, request: RetrieveFiles) -> None:
        if not 0 < len(request.files) <= SMALL_FILES_MAX:
            raise InvalidInput(f"malformed request: a batch download must name 1 to {SMALL_FILES_MAX} files")
        if not 0 <= request.size_max <= BATCH_BYTES_MAX:
            raise InvalidInput(
                f"malformed request: a batch download can have at most {BATCH_BYTES_MAX} bytes, not {request.size_max}"
            )
        if request.rate:
            exchange.give_up_credit()
        keys = [file.key for file in request.files]
        cancel_text = "the download was cancelled"
        async with (
            self._transfers.places.place_for(exchange),
            self._transfers.running_batch("retrieve", keys, UNKNOWN_SIZE, exchange, cancel_text) as transfer,
        ):
            with closing(OutgoingContent(self._reader.memory)) as outgoing:
                wants_only_inline_files = request.size_max == 0
                if wants_only_inline_files:
                    reply, size = await self._read_into_reply(request)
                else:
                    reply, size = await self._read_into_stream(request, outgoing)
                await exchange.respond(reply)
                async for part in outgoing.parts():
                    await exchange.send(part)
            transfer.advance(size)
        self._count_downloaded(size)

    async def _read_into_reply(self, request: RetrieveFiles) -> tuple[FilesRetrieved, int]:
        """Read the inline files of a batch. Return a reply that contains them, and their total size."""
        files = [(file.key, file.version) for file in request.files]
        async with read_batch(self._reader, files, len(files) * INLINE_BYTES_MAX) as found:
            total = sum(file.head.size for file in found if file is not None)
            return FilesRetrieved([_small_content(file, inline=True) for file in found]), total

    async def _read_into_stream(self, request: RetrieveFiles, outgoing: OutgoingContent) -> tuple[FilesRetrieved, int]:
        """Read the files of a batch into `outgoing`. Return a reply that describes them, and their total size."""
        files = [(file.key, file.version) for file in request.files]
        async with read_batch(self._reader, files, request.size_max) as found:
            sizes = [0 if file is None else file.head.size for file in found]
            total = sum(sizes)
            parts = [part for file in found if file is not None for part in file.content]
            if request.delta:
                parts = await asyncio.to_thread(encode_batch, parts)
            elif total < len(parts) * FRAME_BYTES_MAX:  # small parts need fewer frames if they are joined
                parts = [await asyncio.to_thread(b"".join, parts)]
            await outgoing.keep(parts, total)
            return FilesRetrieved([_small_content(file) for file in found], sizes), total


class FilesApi(DownloadApi):
    """Handles clients' uploads on a full node, in addition to the downloads of its base class."""

    def __init__(
        self,
        context: FullContext,
        *,
        writer: FileWriter,
        reader: FileReader,
        lookup: Lookup,
        describer: KeyDescriber,
        transfers: Transfers,
        count_bytes: Callable[[int, int], None],
        admission: VersionAdmission,
    ) -> None:
        """`count_bytes(uploaded, downloaded)` updates the node's byte counters."""
        super().__init__(
            reader=reader, lookup=lookup, describer=describer, transfers=transfers, count_bytes=count_bytes
        )
        self._admission = admission
        self._consensus = context.consensus
        self._random_bytes = context.token
        self._writer = writer
        self._batcher = UploadBatcher(writer)
        self._rebuilder = BatchRebuilder(lookup, reader)
        self._receipts = Receipts(writer, reader)
        self._attributes: dict[bytes, Attributes] = {}  # the attributes of uploads in progress, by upload id

    def _count_uploaded(self, size: int) -> None:
        self._count_bytes(size, 0)

    # -- one file

    @answers(StoreFile)
    async def _store_file(self, exchange: Exchange, request: StoreFile) -> None:
        """Store a file, which the client either passes as a descriptor or sends over the connection."""
        _check_upload(request)
        if request.lent:
            passed = self._transfers.passed_files.take(request.lent)
            with closing(PassedFileSource(passed, request.size, exchange)) as file:
                # The node reads the file itself, so there is no slow client whose bytes it must prefetch.
                await self._store(exchange, request, file, confirm=file.confirm, prefetch=None)
        else:
            with closing(SpoolingSource(exchange, self._writer.memory, exchange.set_pressure)) as source:
                await self._store(exchange, request, source, confirm=None, prefetch=source.prefetch)

    @answers(StoreFileWith)
    async def _store_file_with(self, exchange: Exchange, request: StoreFileWith) -> None:
        """Store a file with attributes."""
        async with self._keeping_attributes(request):
            await self._store_file(exchange, request)

    @answers(StoreDelta)
    async def _store_delta(self, exchange: Exchange, request: StoreDelta) -> None:
        """Store a file with attributes, of which the client sends only the parts that the cluster lacks."""
        async with self._keeping_attributes(request):
            _check_upload(request)
            delta = await DeltaSource.open(exchange, request, self._lookup, self._reader, self._receipts)
            with closing(SpoolingSource(delta, self._writer.memory, exchange.set_pressure)) as source:
                await self._store(exchange, request, source, delta.confirm, source.prefetch, receipts=request.receipts)

    async def _store(
        self,
        exchange: Exchange,
        request: StoreFile,
        source: ByteSource,
        confirm: Confirm | None,
        prefetch: Prefetch | None,
        *,
        receipts: bool = False,
    ) -> None:
        """Reserve space, store the content of `source` as a new version, and respond with the result.

        With `receipts`, the client is told which chunks are stored already, so that it can resume the upload.
        """
        upload = WriteRequest(
            key=check_key(request.key),
            version_id=VersionId(request.id),
            size=request.size,
            mtime_ns=request.mtime_ns,
            mode=stored_mode(request.mode),
            min_copies=request.min_copies,
            confirm=confirm,
            prefetch=prefetch,
            author=author_of(exchange, request.access_key),
        )
        if isinstance(request, StoreFileWith):  # which includes `StoreDelta`
            upload = replace(
                upload, expects=request.expects, attributes=lambda: self._attributes[request.id], lock=request.lock
            )
        cancel_text = f"the upload of {upload.key!r} was cancelled; nothing was stored"
        async with (
            self._transfers.places.place_for(exchange),
            self._transfers.running("store", upload.key, upload.size, exchange, cancel_text) as transfer,
            self._admission.reserve(upload, source) as reserved_source,
            self._receipts.issuing(exchange) if receipts else nullcontext() as issue_receipt,
        ):
            upload = replace(upload, sent=issue_receipt)  # None, or a callback for each section that is sent
            progress = reserved_source.track_progress(transfer.advance)
            stored = await self._batcher.store(upload, reserved_source, progress)
        self._count_uploaded(stored.size)
        await exchange.respond(stored)

    @asynccontextmanager
    async def _keeping_attributes(self, request: StoreFileWith) -> AsyncIterator[None]:
        """Keep an upload's attributes during the block, so that `DescribeStore` can replace them meanwhile."""
        try:
            await self._set_attributes(request.id, request.attributes)
            yield
        finally:
            self._attributes.pop(request.id, None)

    @answers(DescribeStore)
    async def _describe_store(self, exchange: Exchange, request: DescribeStore) -> None:
        if request.id not in self._attributes:
            raise NotFound("cannot set an upload's attributes: it is not in progress, or does not accept attributes")
        await self._set_attributes(request.id, request.attributes)
        await exchange.respond(Done())

    async def _set_attributes(self, upload_id: bytes, attributes: dict[str, str]) -> None:
        self._attributes[upload_id] = attributes_of(attributes)  # before any await, so that the last request wins

    @answers(SettleStore)
    async def _settle_store(self, exchange: Exchange, request: SettleStore) -> None:
        """Report whether an upload with an unknown outcome was committed. If it was not, it never will be."""
        target = VersionId(request.id)
        outcome = await self._consensus.settle(target.digest, command_id=self._random_bytes(VersionId.size))
        await exchange.respond(StoreSettled(stored=not outcome.reason, version=outcome.version))

    # -- batches

    @answers(StoreFiles)
    async def _store_files(self, exchange: Exchange, request: StoreFiles) -> None:
        """Store a batch. A request that announces sizes is followed by the contents; any other contains them."""
        if request.sizes:
            _check_batch(request.files, request.sizes)
            async with self._transfers.places.place_for(exchange):
                stored = await self._receive_and_store(exchange, request)
        else:
            contents = [memoryview(file.content) for file in request.files]
            sizes = [len(content) for content in contents]
            _check_batch(request.files, sizes)
            stored = await self._store_batch(exchange, request.files, sizes, contents)
        await exchange.respond(stored)

    async def _receive_and_store(self, exchange: Exchange, request: StoreFiles) -> FilesStored:
        """Receive the contents of a batch from the request's stream into one buffer, and store the files."""
        sizes = request.sizes
        size = sum(request.sizes)
        stream_bytes = BatchRebuilder.stream_bytes(size) if isinstance(request, StoreFilesDelta) else size
        with (
            closing(SpoolingSource(exchange, self._writer.memory, exchange.set_pressure)) as source,
            await self._writer.memory.receive(source, stream_bytes, source.prefetch) as section,
        ):
            if isinstance(request, StoreFilesDelta):
                await self._rebuilder.rebuild(request, section)
            if section.length != size:
                raise FileChanged("the client sent fewer bytes than it had announced; nothing was stored")
            # Each view runs to the end of the buffer, since the writer pads a file in place (see `NewFile`).
            starts = accumulate(sizes[:-1], initial=0)
            contents = [section.buffer[start:] for start in starts]
            return await self._store_batch(exchange, request.files, sizes, contents)

    @answers(StoreFilesDelta)
    async def _store_files_delta(self, exchange: Exchange, request: StoreFilesDelta) -> None:
        await self._store_files(exchange, request)

    async def _store_batch(
        self, exchange: Exchange, files: Sequence[SmallFile], sizes: Sequence[int], contents: Sequence[memoryview]
    ) -> FilesStored:
        """Reserve space for a batch of small files, store them, and return the outcome of each."""
        uploads = [_upload_or_error(file, size, exchange) for file, size in zip(files, sizes, strict=True)]
        total = sum(sizes)
        keys = [file.key for file in files]
        cancel_text = "the upload was cancelled"
        async with self._transfers.running_batch("store", keys, total, exchange, cancel_text) as transfer:
            # A view in `contents` may extend beyond the end of its file.
            trimmed_contents = [content[:size] for content, size in zip(contents, sizes, strict=True)]
            async with self._admission.reserve_batch(keys, trimmed_contents):
                results = await self._store_uploads(uploads, contents, transfer)
        self._count_uploaded(total)
        return FilesStored([_outcome(result) for result in results], self._writer.log_copies)

    async def _store_uploads(
        self, uploads: Sequence[WriteRequest | InvalidInput], contents: Sequence[memoryview], transfer: RunningTransfer
    ) -> list[FileStored | DfsError]:
        """Store the valid uploads. Return one result for each upload; that of an invalid upload is its error."""
        valid: dict[int, NewFile] = {}  # both by position in the batch
        results: dict[int, FileStored | DfsError] = {}
        for position, upload in enumerate(uploads):
            if isinstance(upload, WriteRequest):
                valid[position] = NewFile(upload, contents[position], transfer.advance)
            else:
                results[position] = upload
        if valid:
            stored = await self._store_valid(list(valid.values()))
            results.update(zip(valid, stored, strict=True))
        return [results[position] for position in range(len(uploads))]

    async def _store_valid(self, files: Sequence[NewFile]) -> Sequence[FileStored | DfsError]:
        """Store validated files, and return the result or the error of each."""
        if len(files) > 1 or not _may_join_shared_batch(files[0]):
            return await write_batch(self._writer, files)
        try:
            return [await self._batcher.store_from_memory(files[0])]
        except (NoMajority, NotEnoughCopies, OutcomeUnknown):  # as in `write_batch`, these fail the whole request
            raise
        except DfsError as error:
            return [error]


def _check_upload(request: StoreFile) -> None:
    size_min = 0 if request.lent else UNKNOWN_SIZE  # only a stream can have an unknown size
    if not size_min <= request.size <= FILE_BYTES_MAX:
        raise InvalidInput(
            f"the size of an upload must be 0 to {FILE_BYTES_MAX} bytes, or -1 for a stream of unknown length"
        )
    if not 0 <= request.min_copies <= COPIES_MAX:
        raise InvalidInput(f"--min-copies must be between 1 and {COPIES_MAX}")


def _check_batch(files: Sequence[SmallFile], sizes: Sequence[int]) -> None:
    has_valid_count = 0 < len(files) <= SMALL_FILES_MAX
    if not has_valid_count or len(sizes) != len(files):
        raise InvalidInput(f"malformed request: a batch must have 1 to {SMALL_FILES_MAX} files, and one size per file")
    size = sum(sizes)
    if min(sizes) < 0 or size > BATCH_BYTES_MAX:
        raise InvalidInput(f"malformed request: a batch upload can have at most {BATCH_BYTES_MAX} bytes, not {size}")


def _may_join_shared_batch(file: NewFile) -> bool:
    """Return whether a file that came alone may be written together with concurrent uploads of other clients."""
    is_inline = file.request.size <= INLINE_BYTES_MAX
    # A pooled buffer is reused when its client disconnects, while a shared batch would still be writing from it.
    is_pooled = not file.memory.readonly  # only pooled buffers are writable
    return not is_inline and not is_pooled


def _upload_or_error(file: SmallFile, size: int, exchange: Exchange) -> WriteRequest | InvalidInput:
    try:
        attributes = attributes_of(file.attributes)
        return WriteRequest(
            key=check_key(file.key),
            version_id=VersionId(file.id),
            size=size,
            mtime_ns=file.mtime_ns,
            mode=stored_mode(file.mode),
            expects=file.expects,
            attributes=lambda: attributes,
            author=author_of(exchange, file.access_key),
        )
    except InvalidInput as error:
        return error


def _outcome(result: FileStored | DfsError) -> SmallFileOutcome:
    if isinstance(result, DfsError):
        return SmallFileOutcome(code=result.code, text=str(result), facts=result.facts())
    return SmallFileOutcome(
        version=result.version,
        hash=result.hash,
        chunks=result.chunks,
        new_chunks=result.new_chunks,
        sent_bytes=result.sent_bytes,
        copies=result.copies,
    )


def _choose_small_files(found: Sequence[OpenVersion | DfsError], size_max: int) -> list[OpenVersion | None]:
    """Choose the files whose content travels with a lookup's response. Each other result is replaced by None."""
    chosen: list[OpenVersion | None] = [None] * len(found)
    bytes_left = MESSAGE_BYTES_MAX // 2  # the rest is for the entries
    for position, result in enumerate(found):
        if not isinstance(result, OpenVersion):
            continue
        has_few_chunks = result.version.page_count == 1  # one manifest page lists them; an inline file has none
        if has_few_chunks and result.head.size <= min(size_max, bytes_left):
            chosen[position] = result
            bytes_left -= result.head.size
    return chosen


def _with_content(file: FoundFile, whole: WholeFile | None) -> FoundFile:
    if whole is None:
        return file
    return msgspec.structs.replace(file, content=b"".join(whole.content))


def _small_content(file: WholeFile | None, *, inline: bool = False) -> SmallContent:
    if file is None:
        return SmallContent()
    return SmallContent(b"".join(file.content) if inline else b"", file.head.content_hash.hex(), known=True)


def _batch_name(keys: list[str]) -> str:
    """Return the name under which a batch is listed: its only key, or the deepest folder that contains all `keys`.

    A folder ends with a slash, and is "/" if the keys have no folder in common.
    """
    if len(keys) == 1:
        return keys[0]
    folder, _, _ = os.path.commonprefix(keys).rpartition("/")  # noqa: RUF071 - the result is cut at a slash
    return folder + "/"
