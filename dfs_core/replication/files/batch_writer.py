"""Storing many files together: their chunks are encrypted in one call and sent with one message to each holder, and
their versions are committed in one log entry.

For each file, the same holds as after `FileWriter.store`: its chunks are durable on enough holders before its version
is proposed, and it is listed completely or not at all. Groups come from clients that store many files (`StoreFiles`),
and from `UploadBatcher`, which forms them of single stores.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply import CONDEMNED_REASONS
from dfs_core.encoding.commands import Commit, Outcome
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import DfsError, OutcomeUnknown
from dfs_core.limits import GROUP_BYTES_MAX, INLINE_BYTES_MAX, MIB, SMALL_FILES_MAX
from dfs_core.model.chunking import chunk_count, chunk_length
from dfs_core.model.ids import Address
from dfs_core.model.manifest import ChunkRef, Head
from dfs_core.replication.chunks.budget import untouched
from dfs_core.replication.files.chunk_batch import ChunkBatch, Progress, Sent, sealed_size
from dfs_core.replication.files.writer import ByteSource, FileWriter, StoreRequest, check_size, refusal
from dfs_core.store.blocking_io import finish_in_thread

SEALED_AT_ONCE = 16  # manifests; for so few, a thread takes longer


class NewFile(NamedTuple):
    """A file to store.

    `memory` begins with its complete content, of `request.size` bytes and at most PAGE_CHUNKS_MAX chunks. What follows
    there may be overwritten by padding, once the files behind this one are encrypted. Files with the same `progress`
    are reported together, so it may be called with a node for each of several chunks.
    """

    request: StoreRequest
    memory: memoryview
    progress: Progress


class _Sealed(NamedTuple):
    """An encrypted file. Without `refs`, its content is in the head."""

    request: StoreRequest
    head: Head
    refs: Sequence[ChunkRef]

    @property
    def addresses(self) -> dict[Address, None]:
        """Of its different chunks."""
        return dict.fromkeys(Address(ref.address) for ref in self.refs)


async def store_together(writer: FileWriter, files: Sequence[NewFile]) -> list[FileStored | DfsError]:
    """Store files, each as a version of its own, with as many copies as the folder wants that wants most.

    All have the same `min_copies`. Returns the result or the error of each.

    Repeating the call with the same ids stores nothing twice. Errors that concern all files are raised:
    NotEnoughCopies, NoMajority, OutcomeUnknown.
    """
    group = _Group(writer, files)
    size = sum(file.request.size for file in files)
    copies = await writer.chunks.wanted.for_keys([file.request.key for file in files])
    needed = writer.needed(files[0].request, copies)
    await writer.window.take(size)
    batch = ChunkBatch(writer, group.room, needed, partial(writer.window.give_back, size), copies=copies)
    try:
        results = await group.store(batch)
        if errors := [result for result in results if isinstance(result, DfsError)]:
            writer.discard(files[0].request, batch.sizes(), errors[0])
        return results
    except BaseException as error:
        writer.discard(files[0].request, batch.sizes(), error)
        raise
    finally:
        batch.decide()
        batch.release()


class _Group:
    """One call of `store_together`. The batch has the chunks of all files, so that condemned ones can be sent again."""

    _batch: ChunkBatch

    def __init__(self, writer: FileWriter, files: Sequence[NewFile]) -> None:
        """NotEnoughCopies: there are too few nodes for an empty file."""
        self._writer, self._epoch, self._files = writer, writer.epoch, files
        self._chunk_bytes = [writer.cut(file.request.size) for file in files]
        self._lengths = [self._cut(file.request, size) for file, size in zip(files, self._chunk_bytes, strict=True)]
        self.room = sum(map(sealed_size, chain.from_iterable(self._lengths)))  # for the encrypted chunks

    def _cut(self, request: StoreRequest, chunk_bytes: int) -> list[int]:
        """The lengths of a file's chunks; empty if its content is in the head."""
        if request.size <= INLINE_BYTES_MAX and self._writer.may_inline(request, request.size):
            return []
        count = chunk_count(request.size, chunk_bytes)
        return [chunk_length(number, request.size, chunk_bytes) for number in range(count)]

    async def store(self, batch: ChunkBatch) -> list[FileStored | DfsError]:
        """As `store_together`. `batch` is empty."""
        self._batch = batch
        count = sum(map(len, self._lengths))
        self._writer.chunks.prepare(count)
        if not count and len(self._files) <= SEALED_AT_ONCE:
            sealed = self._seal_all()
        else:  # also when cancelled, the memory is only released after this
            sealed = await finish_in_thread(self._seal_all)
        self._batch.send()
        failed, made = await asyncio.gather(self._batch.settled(), self._make_commits(sealed))
        errors = [next((failed[address] for address in one.addresses if address in failed), None) for one in sealed]
        if all(errors):
            raise next(error for error in errors if error is not None)
        as_of = self._batch.as_of
        commits = [
            msgspec.structs.replace(commit, as_of=as_of)
            for commit, error in zip(made, errors, strict=True)
            if error is None
        ]
        outcomes = await self._writer.consensus.propose_all(commits)
        for file, one in zip(self._files, sealed, strict=True):
            if not one.refs:
                file.progress(one.head.size, (), one.head.size)
        decided = iter(zip(commits, outcomes, strict=True))
        return [error or await self._decided(one, *next(decided)) for one, error in zip(sealed, errors, strict=True)]

    def _seal_all(self) -> Sequence[_Sealed]:
        """Encrypt the chunks of all files. The last file first, see `NewFile`."""
        sealed = []
        cut = zip(self._files, self._chunk_bytes, self._lengths, strict=True)
        for (request, memory, progress), chunk_bytes, lengths in reversed([*cut]):
            content = memory[: request.size]
            content_hash, inline = blake3(content).digest(), None if lengths else bytes(content)
            refs = [
                self._batch.seal(memory[number * chunk_bytes :], length, self._epoch, progress)
                for number, length in reversed([*enumerate(lengths)])
            ]
            head = Head(chunk_bytes, request.size, content_hash, inline, request.attributes())
            sealed.append(_Sealed(request, head, refs[::-1]))
        return sealed[::-1]

    async def _make_commits(self, sealed: Sequence[_Sealed]) -> Sequence[Commit]:
        """The commits of all files, without `as_of`."""
        if len(sealed) <= SEALED_AT_ONCE:
            return [*map(self._commit_of, sealed)]
        return await asyncio.to_thread(lambda: [*map(self._commit_of, sealed)])

    def _commit_of(self, one: _Sealed) -> Commit:
        pages = [self._writer.seal_page(one.refs, 1, one.request, self._epoch)] if one.refs else []
        return self._writer.commit_of(one.request, self._epoch, one.head, pages, len(pages), as_of=0)

    async def _decided(self, one: _Sealed, commit: Commit, outcome: Outcome) -> FileStored | DfsError:
        """The result. If chunks were condemned meanwhile, they are sent again, and the file is committed alone."""
        try:
            if outcome.reason in CONDEMNED_REASONS:
                outcome = await self._writer.claim(commit, partial(self._batch.again, one.addresses))
        except DfsError as error:
            return error
        if outcome.reason:
            return refusal(outcome)
        sent = Sent()
        sent.add(len(one.refs), self._batch.placed(one.addresses))
        return self._writer.stored(one.request, one.head, outcome, sent)


COLLECTED_BYTES_MAX = MIB  # larger files gain nothing
GROUPS_AT_ONCE = 2  # one is sent while another one is committed


class _Waiting(NamedTuple):
    file: NewFile
    copies: int  # that its folder wants
    done: asyncio.Future[FileStored]


class UploadBatcher:
    """Stores that wait at the same time and want equally many copies, such as those of an object storage, form groups.

    Without others, a store begins at once.
    """

    def __init__(self, writer: FileWriter) -> None:
        self._writer = writer
        self._waiting: list[_Waiting] = []
        self._groups = 0

    async def store(self, request: StoreRequest, source: ByteSource, progress: Progress) -> FileStored:
        """As `FileWriter.store`."""
        has_chunks = request.size > INLINE_BYTES_MAX or request.min_copies > self._writer.log_copies
        if not 0 < request.size <= COLLECTED_BYTES_MAX or not has_chunks or request.confirm is not None:
            return await self._writer.store(request, source, progress)
        data = untouched(request.size + 1)
        check_size(request, await source.read_into(data))
        attributes = request.attributes()  # now: a later error would fail the whole group
        try:
            return await self.store_whole(NewFile(replace(request, attributes=lambda: attributes), data, progress))
        except asyncio.CancelledError:
            self._writer.prevent(request.version_id)
            raise

    async def store_whole(self, file: NewFile) -> FileStored:
        """As `FileWriter.store`, for a small file in memory that nobody changes any more.

        After a cancellation it may still be stored, and the call can be repeated with the same id.
        """
        copies = await self._writer.chunks.wanted.for_keys([file.request.key])
        one = _Waiting(file, copies, asyncio.get_running_loop().create_future())
        self._waiting.append(one)
        self._begin()
        return await one.done

    def _begin(self) -> None:
        if self._groups == GROUPS_AT_ONCE:
            return
        waiting = [one for one in self._waiting if not one.done.cancelled()]
        self._waiting.clear()
        group: list[_Waiting] = []
        room = GROUP_BYTES_MAX
        for one in waiting:
            request = one.file.request
            if not group or (
                (request.min_copies, one.copies) == (group[0].file.request.min_copies, group[0].copies)
                and request.size <= room
                and len(group) < SMALL_FILES_MAX
            ):
                group.append(one)
                room -= request.size
            else:
                self._waiting.append(one)
        if not group:
            return
        self._groups += 1
        self._writer.finish_in_background(asyncio.create_task(self._store(group), name="store-collected"))

    async def _store(self, group: Sequence[_Waiting]) -> None:
        results: Sequence[FileStored | DfsError]
        try:
            results = await store_together(self._writer, [one.file for one in group])
        except OutcomeUnknown:  # it names one of them
            results = [OutcomeUnknown(one.file.request.version_id.digest.hex()) for one in group]
        except DfsError as error:
            results = [error] * len(group)
        except BaseException:
            for one in group:
                one.done.cancel()
            raise
        finally:
            self._groups -= 1
            self._begin()
        for one, result in zip(group, results, strict=True):
            if one.done.cancelled():
                continue
            if isinstance(result, DfsError):
                one.done.set_exception(result)
            else:
                one.done.set_result(result)
