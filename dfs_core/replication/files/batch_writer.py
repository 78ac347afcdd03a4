"""Upload many small files as one batch.

The chunks of all files are encrypted in one call and sent in one message per holder, and the versions are committed in
one log entry.

Each file has the same guarantees as with `FileWriter.store`: its chunks reach their write quorum before its version is
proposed, and the version becomes visible completely or not at all. Batches come from clients that upload many files
(`StoreFiles`), and from `UploadBatcher`, which coalesces concurrent single uploads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply import CONDEMNED_REASONS
from dfs_core.encoding.commands import Commit, Outcome
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import DfsError, IntegrityError, OutcomeUnknown, QuotaExceeded, Refused
from dfs_core.limits import BATCH_BYTES_MAX, INLINE_BYTES_MAX, MIB, SMALL_FILES_MAX
from dfs_core.model.content.chunking import chunk_count, chunk_length
from dfs_core.model.content.manifest import ChunkRef, Head
from dfs_core.model.ids import Address
from dfs_core.replication.chunks.counted_copies import CountedCopies
from dfs_core.replication.files.chunk_batch import ChunkBatch, Progress, SendStats
from dfs_core.replication.files.chunk_encoding import ON_LOOP_BYTES_MAX, PLAIN, Encoding, sealed_size
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.compression import FileEncoder
from dfs_core.replication.files.writer import FileWriter, WriteRequest, check_size, refusal_error
from dfs_core.store.blocking_io import finish_in_thread

SEAL_ON_LOOP_MAX = 16  # up to this many manifests are encrypted in the event loop, because a thread would take longer


class NewFile(NamedTuple):
    """One file of a batch upload, with its content in memory.

    The content is the first `request.size` bytes of `memory`, and has at most PAGE_CHUNKS_MAX chunks. Padding may
    overwrite the bytes after it. These bytes may belong to later files of the batch, which is safe because the files
    are encrypted last to first.

    Files that share a `progress` callback are reported in one call, which may list a node once for each of several
    chunks.
    """

    request: WriteRequest
    memory: memoryview
    progress: Progress


class _SealedFile(NamedTuple):
    """A file whose chunks have been encrypted. If `refs` is empty, its content is inline in `head`."""

    request: WriteRequest
    head: Head
    refs: Sequence[ChunkRef]

    @property
    def addresses(self) -> dict[Address, None]:
        """The distinct addresses of the file's chunks and their bases, as an ordered set."""
        return dict.fromkeys(Address(needed.address) for ref in self.refs for needed in ref.needed)


async def write_batch(writer: FileWriter, files: Sequence[NewFile]) -> list[FileStored | DfsError]:
    """Store each of `files` as its own version, and return the result or the error for each.

    All files must have the same `min_copies`. All chunks get the highest target number of copies among the files'
    folders. Repeating the call with the same version ids stores nothing twice.

    Errors that affect the whole batch are raised instead of returned: NotEnoughCopies, NoMajority, OutcomeUnknown, and
    those of `CountedCopies.committing`.
    """
    async with writer.admit([file.request for file in files]) as admitted:
        files = [file._replace(request=request) for file, request in zip(files, admitted, strict=True)]
        return await _write_admitted(writer, files)


async def _write_unrelated(writer: FileWriter, files: Sequence[NewFile]) -> Sequence[FileStored | DfsError]:
    """Store the files of different requests, and return the result or error of each.

    If the batch is not admitted, each file is stored alone, so that only the files at fault are refused.
    """
    try:
        return await write_batch(writer, files)
    except (QuotaExceeded, IntegrityError, Refused) as error:  # a quota, damaged settings, or the date of a lock
        if len(files) == 1:
            return [error]
    except OutcomeUnknown:  # the error names only one version id, so each upload gets its own
        return [OutcomeUnknown(file.request.version_id.digest.hex()) for file in files]
    except DfsError as error:
        return [error] * len(files)
    return list(chain.from_iterable(await asyncio.gather(*(_write_unrelated(writer, [file]) for file in files))))


async def _write_admitted(writer: FileWriter, files: Sequence[NewFile]) -> list[FileStored | DfsError]:
    file_batch = _FileBatch(writer, files)
    size = sum(file.request.size for file in files)
    copies = await writer.chunks.target_copies.for_keys([file.request.key for file in files])
    needed = writer.write_quorum(files[0].request, copies)
    with writer.chunks.lagging.waiting():
        await writer.window.acquire(size)
    batch = ChunkBatch(writer, file_batch.sealed_bytes, needed, partial(writer.window.release, size), copies=copies)
    try:
        await file_batch.choose_encodings(batch, needed, copies)
        results = await file_batch.store(batch, CountedCopies(writer, needed, copies))
        if errors := [result for result in results if isinstance(result, DfsError)]:
            writer.leftovers.failed(batch.sizes(), errors[0])
        return results
    except BaseException as error:
        writer.leftovers.failed(batch.sizes(), error)
        raise
    finally:
        file_batch.release()
        batch.unpin()
        batch.release()


class _FileBatch:
    """The state of one `write_batch` call.

    Its `ChunkBatch` keeps the chunks of all files in memory until the end, so that they can be sent again if garbage
    collection condemns them before the commit.
    """

    _batch: ChunkBatch
    _counted: CountedCopies

    def __init__(self, writer: FileWriter, files: Sequence[NewFile]) -> None:
        """Compute the chunk sizes of all files.

        Raises NotEnoughCopies if a file is empty and fewer nodes than its `min_copies` are reachable.
        """
        self._writer, self._epoch, self._files = writer, writer.epoch, files
        self._chunk_bytes = [writer.chunk_size_for(file.request.size) for file in files]
        self._lengths = [
            self._chunk_lengths(file.request, size) for file, size in zip(files, self._chunk_bytes, strict=True)
        ]
        self.sealed_bytes = sum(map(sealed_size, chain.from_iterable(self._lengths)))  # of all encrypted chunks
        self._default_encoding = PLAIN
        self._encoders: Mapping[int, FileEncoder] = {}  # of the files that have a previous version, by position
        self._encodings: dict[tuple[int, int], Encoding] = {}  # of their chunks, by position and chunk number

    def _chunk_lengths(self, request: WriteRequest, chunk_bytes: int) -> list[int]:
        """Return the lengths of a file's chunks, or an empty list if the file is stored inline."""
        if request.size <= INLINE_BYTES_MAX and self._writer.may_inline(request, request.size):
            return []
        count = chunk_count(request.size, chunk_bytes)
        return [chunk_length(number, request.size, chunk_bytes) for number in range(count)]

    async def choose_encodings(self, batch: ChunkBatch, needed: int, copies: int) -> None:
        """Decide how each chunk is stored, and tell `batch` about the existing chunks that are reused."""
        compression = self._writer.compression
        if compression is None or not self.sealed_bytes:
            return
        self._default_encoding = compression.default_encoding()
        files = [(file.request.key, file.request.size) for file in self._files]
        self._encoders = await compression.encoders(self._writer, files, self._epoch, needed, copies)
        choosing = (self._choose_for_file(at, encoder, batch) for at, encoder in self._encoders.items())
        # A TaskGroup would hide a DfsError from the callers in an ExceptionGroup.
        for error in await asyncio.gather(*choosing, return_exceptions=True):
            if error is not None:
                raise error

    async def _choose_for_file(self, at: int, encoder: FileEncoder, batch: ChunkBatch) -> None:
        for number, length in enumerate(self._lengths[at]):
            offset = number * self._chunk_bytes[at]
            encoding = await encoder.encoding_of(offset, self._files[at].memory[offset : offset + length])
            batch.reuse(encoding.reused)
            self._encodings[at, number] = encoding

    def release(self) -> None:
        """Unpin the chunks of the previous versions."""
        for encoder in self._encoders.values():
            encoder.release()

    async def store(self, batch: ChunkBatch, counted: CountedCopies) -> list[FileStored | DfsError]:
        """Encrypt, send and commit all files using the empty `batch`, and return the result or the error for each."""
        self._batch, self._counted = batch, counted
        count = sum(map(len, self._lengths))
        self._writer.chunks.prepare(count)
        if self.sealed_bytes <= ON_LOOP_BYTES_MAX and not self._encodings and len(self._files) <= SEAL_ON_LOOP_MAX:
            sealed = self._seal_all()
        else:  # even if cancelled, this waits for the thread, so the buffer is not freed while in use
            sealed = await finish_in_thread(self._seal_all)
        self._batch.send()
        failed, made = await asyncio.gather(self._batch.wait_finished(), self._make_commits(sealed))
        errors = [next((failed[address] for address in one.addresses if address in failed), None) for one in sealed]
        if all(errors):
            raise next(error for error in errors if error is not None)
        as_of = self._batch.as_of
        commits = [
            msgspec.structs.replace(commit, as_of=as_of)
            for commit, error in zip(made, errors, strict=True)
            if error is None
        ]
        counted.add(self._batch.counted_placements())
        async with counted.committing():
            outcomes = await self._writer.consensus.propose_all(commits)
        for file, one in zip(self._files, sealed, strict=True):
            if not one.refs:
                file.progress(one.head.size, (), one.head.size)
        decided = iter(zip(commits, outcomes, strict=True))
        return [error or await self._result_of(one, *next(decided)) for one, error in zip(sealed, errors, strict=True)]

    def _seal_all(self) -> Sequence[_SealedFile]:
        """Encrypt the chunks of all files, last to first, because padding a chunk overwrites the bytes that follow
        it.
        """
        sealed = []
        cut = zip(self._files, self._chunk_bytes, self._lengths, strict=True)
        for at, ((request, memory, progress), chunk_bytes, lengths) in reversed([*enumerate(cut)]):
            content = memory[: request.size]
            content_hash, inline = blake3(content).digest(), None if lengths else bytes(content)
            refs = [
                self._batch.seal(
                    memory[number * chunk_bytes :],
                    length,
                    self._epoch,
                    progress,
                    self._encodings.get((at, number), self._default_encoding),
                )
                for number, length in reversed([*enumerate(lengths)])
            ]
            head = Head(chunk_bytes, request.size, content_hash, inline, request.attributes())
            sealed.append(_SealedFile(request, head, refs[::-1]))
        return sealed[::-1]

    async def _make_commits(self, sealed: Sequence[_SealedFile]) -> Sequence[Commit]:
        """Build the log command that commits each file. The caller must still set the `as_of` field of each command."""
        if len(sealed) <= SEAL_ON_LOOP_MAX:
            return [*map(self._make_commit, sealed)]
        return await asyncio.to_thread(lambda: [*map(self._make_commit, sealed)])

    def _make_commit(self, sealed_file: _SealedFile) -> Commit:
        pages = (
            [self._writer.seal_page(sealed_file.refs, 1, sealed_file.request, self._epoch)] if sealed_file.refs else []
        )
        return self._writer.make_commit(sealed_file.request, self._epoch, sealed_file.head, pages, len(pages), as_of=0)

    async def _result_of(self, sealed_file: _SealedFile, commit: Commit, outcome: Outcome) -> FileStored | DfsError:
        """Return the result or the error for one file, given the outcome of its commit.

        If garbage collection condemned some of its chunks before the commit, they are sent again and the file is
        committed on its own.
        """
        stats = SendStats()
        try:
            if outcome.reason in CONDEMNED_REASONS:
                stats.copies = self._batch.needed  # the other copies may have been deleted
                resend = partial(self._batch.resend, sealed_file.addresses, self._counted)
                async with self._counted.committing():
                    outcome = await self._writer.commit_references(commit, resend)
        except DfsError as error:
            return error
        if outcome.reason:
            return refusal_error(outcome)
        stats.add(len(sealed_file.refs), self._batch.placements(sealed_file.addresses))
        return self._writer.make_result(sealed_file.request, sealed_file.head, outcome, stats)


BATCHED_FILE_BYTES_MAX = MIB  # larger files gain nothing from batching
CONCURRENT_BATCHES = 2  # one batch is sent while the other is committed


class _QueuedUpload(NamedTuple):
    file: NewFile
    copies: int  # the target number of copies of the file's folder
    done: asyncio.Future[FileStored]


class UploadBatcher:
    """Coalesces concurrent uploads of small files, such as those from the S3 gateway, into batches.

    Only uploads with the same write quorum and target number of copies share a batch. An upload starts immediately
    unless `CONCURRENT_BATCHES` batches are already running.
    """

    def __init__(self, writer: FileWriter) -> None:
        self._writer = writer
        self._waiting: list[_QueuedUpload] = []
        self._running_batches = 0

    async def store(self, request: WriteRequest, source: ByteSource, progress: Progress) -> FileStored:
        """Store a file like `FileWriter.store`, batching it with concurrent uploads if it is small but not inline."""
        has_chunks = request.size > INLINE_BYTES_MAX or request.min_copies > self._writer.log_copies
        if not 0 < request.size <= BATCHED_FILE_BYTES_MAX or not has_chunks or request.confirm is not None:
            return await self._writer.store(request, source, progress)
        with await self._writer.memory.receive(source, request.size + 1, request.prefetch) as section:
            check_size(request, section.length)
            attributes = request.attributes()  # called now, because an error later would fail the whole batch
            try:
                return await self.store_from_memory(
                    NewFile(replace(request, attributes=lambda: attributes), section.buffer, progress)
                )
            except asyncio.CancelledError:
                self._writer.prevent_commit(request.version_id)
                raise

    async def store_from_memory(self, file: NewFile) -> FileStored:
        """Queue a small file that is already in memory for the next batch, and return its result.

        The file's memory must not change afterwards. If this call is cancelled, the file may still be stored, and the
        call can be repeated with the same version id. Raises the same errors as `FileWriter.store`.
        """
        copies = await self._writer.chunks.target_copies.for_keys([file.request.key])
        upload = _QueuedUpload(file, copies, asyncio.get_running_loop().create_future())
        self._waiting.append(upload)
        self._start_batch()
        return await upload.done

    def _start_batch(self) -> None:
        if self._running_batches == CONCURRENT_BATCHES:
            return
        waiting = [upload for upload in self._waiting if not upload.done.cancelled()]
        self._waiting.clear()
        batch: list[_QueuedUpload] = []
        bytes_left = BATCH_BYTES_MAX
        for upload in waiting:
            request = upload.file.request
            if not batch or (
                (request.min_copies, upload.copies) == (batch[0].file.request.min_copies, batch[0].copies)
                and request.size <= bytes_left
                and len(batch) < SMALL_FILES_MAX
            ):
                batch.append(upload)
                bytes_left -= request.size
            else:
                self._waiting.append(upload)
        if not batch:
            return
        self._running_batches += 1
        self._writer.finish_in_background(asyncio.create_task(self._store(batch), name="store-collected"))

    async def _store(self, batch: Sequence[_QueuedUpload]) -> None:
        try:
            results = await _write_unrelated(self._writer, [upload.file for upload in batch])
        except BaseException:
            for upload in batch:
                upload.done.cancel()
            raise
        finally:
            self._running_batches -= 1
            self._start_batch()
        for upload, result in zip(batch, results, strict=True):
            if upload.done.cancelled():
                continue
            if isinstance(result, DfsError):
                upload.done.set_exception(result)
            else:
                upload.done.set_result(result)
