"""Encrypt a batch of chunks, send it to the holders, and track each chunk's write quorum.

The chunks of every upload take this path, whatever the size of the file. A large file is a sequence of batches
(`writer.py`), while many small files share one batch (`batch_writer.py`).

Each chunk has a future that resolves to its `ChunkPlacement`, the record of its copies, once it has its write quorum.
A chunk gets there in one of three ways: this batch sends it, another batch of the same file is already sending it, or
it is *reused* from the file's previous version and needs no sending.

Until the log references a chunk, nothing else shows that it is in use. The batch therefore *pins* its chunks, which
protects them from deletion (`chunks/pins.py`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from dfs_core.errors import DfsError
from dfs_core.model.content.manifest import ChunkRef
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.counted_copies import CountedCopies
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement, OutgoingChunk
from dfs_core.replication.files.chunk_encoding import PLAIN, Encoding, Sealer, encode_chunk, sealed_size
from dfs_core.util.buffers import recycled_buffer

# A progress callback. Each call reports what is new since the last one: the bytes that reached their write quorum, the
# nodes that stored a chunk (once per chunk), and the bytes that reached their target number of copies.
Progress = Callable[[int, Collection[NodeId], int], None]


class ChunkWriter(Sealer, Protocol):
    """The subset of `FileWriter` that a `ChunkBatch` uses."""

    chunks: ChunkManager

    def finish_in_background(self, task: asyncio.Task[None]) -> None: ...


@dataclass(slots=True)
class _ChunkProgress:
    """The progress that has been reported for one chunk so far, so that nothing is reported twice."""

    address: Address
    length: int  # without padding
    progress: Progress  # the callback of the chunk's file
    holders: frozenset[NodeId] = frozenset()
    fully_replicated: bool = False


@dataclass(slots=True)
class _ProgressChange:
    """The arguments of one call of a `Progress` callback."""

    durable_bytes: int = 0
    holders: list[NodeId] = field(default_factory=list)
    replicated_bytes: int = 0


@dataclass(slots=True)
class SendStats:
    """Statistics of an upload. `copies` is the lowest number of durable copies among its chunks."""

    chunks: int = 0
    new_chunks: int = 0
    sent_bytes: int = 0
    copies: int = 10**6  # more than any real number, until the first chunk is added

    def add(self, chunks: int, placements: Iterable[ChunkPlacement]) -> None:
        """Count `chunks` more chunks, and add the bytes sent and the copies made according to `placements`.

        `placements` must leave out duplicate chunks, so that their bytes are counted only once.
        """
        self.chunks += chunks
        for placement in placements:
            if placement.sent_bytes > 0:
                self.new_chunks += 1
            self.sent_bytes += placement.sent_bytes
            self.copies = min(self.copies, len(placement.holders))


class ChunkBatch:
    """A group of chunks that are encrypted into one buffer and sent to their holders together.

    For each chunk, call `reuse` with the existing chunks that it depends on, and then `seal`. Then call `send`, and
    wait with `wait_finished` or `wait_durable`. Call `release` to let the buffer be freed, and `unpin` once the log
    references the chunks or the upload has failed. Copies beyond the write quorum are completed in the background,
    even after `release`.
    """

    def __init__(
        self,
        writer: ChunkWriter,
        size_bytes: int,
        needed: int,
        on_freed: Callable[[], None],
        in_flight: dict[Address, ChunkBatch] | None = None,
        *,
        copies: int = 0,
    ) -> None:
        """Create an empty batch with its buffer.

        - `size_bytes` is the size of the buffer: the sum of `sealed_size` over all chunks.
        - `needed` is the write quorum.
        - `on_freed()` is called when the batch gives up its buffer. Only sends to lagging holders may still use it.
        - `in_flight` maps each chunk that is being sent to its batch. All batches of a file share it, so that a chunk
          that occurs twice is not sent twice concurrently.
        - `copies` is the target number of copies, or 0 for the cluster's setting.
        """
        self._writer = writer
        self.needed = needed
        self._copies = copies
        self._in_flight = {} if in_flight is None else in_flight
        self._on_freed: Callable[[], None] | None = on_freed
        self._buffer = recycled_buffer(size_bytes)  # only the first `_used_bytes` bytes may be sent
        self._used_bytes = 0
        self._reused: dict[Address, ChunkPlacement] = {}  # existing chunks that the batch depends on
        self._data: dict[Address, memoryview] = {}  # the distinct chunks, in their order in the buffer
        self._reported: list[_ChunkProgress] = []  # one for each call of `seal`
        self._placements: dict[Address, asyncio.Future[ChunkPlacement]] = {}
        self._followers: list[ChunkBatch] = []  # other batches that wait for a chunk that this batch sends
        self._send_tasks: set[asyncio.Task[None]] = set()
        self._is_released = False
        self.refs: list[ChunkRef] = []  # one for each call of `seal`, in order
        self.own_addresses: list[Address] = []  # the chunks that this batch sends itself; set by `send`

    def reuse(self, placements: Sequence[ChunkPlacement]) -> None:
        """Pin existing chunks that are known to have their write quorum, and treat them as chunks of this batch.

        Such a chunk is an unchanged chunk of the previous version, or the base of a delta.
        """
        if placements:
            self._reused.update((placement.address, placement) for placement in placements)
            self._writer.chunks.pins.pin(self, (placement.address for placement in placements))

    def seal(
        self, buffer: bytearray | memoryview, length: int, epoch: int, progress: Progress, encoding: Encoding = PLAIN
    ) -> ChunkRef:
        """Encrypt the first `length` bytes of `buffer`, add them to the batch as a chunk, and return its reference.

        Padding may overwrite the bytes of `buffer` after `length`. This is CPU-bound, so call it in a thread.
        """
        ref = encoding.unchanged  # the previous version's chunk, if it has the same content
        if ref is None:
            ref, sealed = encode_chunk(self._writer, buffer, length, epoch, encoding, self._buffer[self._used_bytes :])
            self._used_bytes += len(sealed.data)
            self._data.setdefault(sealed.address, memoryview(sealed.data))
        self._reported.append(_ChunkProgress(Address(ref.address), length, progress))
        self.refs.append(ref)
        return ref

    def send(self) -> asyncio.Task[None]:
        """Start sending all chunks to their holders, and return the task that does so. Cancel it to stop."""
        for address in self._data:
            sender = self._in_flight.setdefault(address, self)
            if sender is self:
                self.own_addresses.append(address)
                self._placements[address] = asyncio.get_running_loop().create_future()
            else:
                self._placements[address] = sender._placements[address]
                sender._followers.append(self)
        for address, placement in self._reused.items():
            if address not in self._placements:
                self._placements[address] = asyncio.get_running_loop().create_future()
                self._placements[address].set_result(placement)
        all_finished = asyncio.gather(*self._placements.values(), return_exceptions=True)
        all_finished.add_done_callback(lambda _: self._report_progress())
        return self._start_sending(self.own_addresses)

    async def wait_finished(self) -> dict[Address, DfsError]:
        """Wait until every chunk has reached its write quorum or failed, and return the errors by address."""
        if self._placements:
            await asyncio.wait(self._placements.values())
        if any(future.cancelled() for future in self._placements.values()):
            raise asyncio.CancelledError
        return self.errors()

    def errors(self) -> dict[Address, DfsError]:
        """Return, by address, the errors of the chunks that have failed to reach their write quorum so far."""
        errors = {}
        for address, future in self._placements.items():
            if future.done() and not future.cancelled():
                error = future.exception()
                if isinstance(error, DfsError):
                    errors[address] = error
        return errors

    async def wait_durable(self) -> None:
        """Wait until every chunk has reached its write quorum. Raises NotEnoughCopies if one cannot."""
        errors = await self.wait_finished()
        if errors:
            raise next(iter(errors.values()))

    async def resend(self, addresses: Collection[Address], counted: CountedCopies) -> int:
        """Send these chunks again, because garbage collection marked some of them for deletion before the commit.

        Waits until they have reached their write quorum again, adds them to `counted`, and returns the log index as of
        which the copies were confirmed. Raises NotEnoughCopies if a chunk cannot reach its quorum, and ChunksCondemned
        if a reused chunk has no copy left.
        """
        log_indexes = []
        if reused := [address for address in addresses if address not in self._data]:
            log_indexes.append(await counted.recount(reused))
        # In the order of the buffer, because `_replicate` sends the buffer as it is if these are all its chunks.
        in_buffer = [address for address in self._data if address in addresses]
        for address in in_buffer:
            self._placements[address] = asyncio.get_running_loop().create_future()
        self._start_sending(in_buffer, is_resend=True)
        placements = [await self._placements[address] for address in in_buffer]
        counted.add(placements)
        log_indexes += [placement.as_of for placement in placements]
        return min(log_indexes)

    def release(self) -> None:
        """Free the buffer as soon as the sends have ended. `resend` must not be called afterwards.

        Sends to lagging holders are not waited for. They have views of the buffer, which keep their data alive.
        """
        self._is_released = True
        self._free_if_done()

    def sizes(self) -> dict[bytes, int]:
        """Return the encrypted size of each distinct chunk that is not reused, by address."""
        new = (ref for ref in self.refs if Address(ref.address) not in self._reused)
        return {ref.address: sealed_size(ref.stored_length) for ref in new}

    def counted_placements(self) -> list[ChunkPlacement]:
        """Return the placements of the durable chunks that this batch has sent itself or has reused."""
        return [*self.placements(self.own_addresses), *self._reused.values()]

    def unpin(self) -> None:
        """Unpin the batch's chunks. Call this once the log references them or the upload has failed."""
        self._writer.chunks.pins.unpin(self)

    @property
    def as_of(self) -> int:
        """The log index as of which the copies of this batch were confirmed; the lowest one, if its chunks differ.

        The commit is rejected if garbage collection marked one of the chunks for deletion after this index
        (`chunks/gc_fence.py`).
        """
        placements = self.placements(self._placements.keys())
        return min((placement.as_of for placement in placements), default=self._writer.chunks.fence.newest)

    def placements(self, addresses: Iterable[Address]) -> list[ChunkPlacement]:
        """Return the placement of each chunk in `addresses` that has reached its write quorum."""
        found = (_placement_if_durable(self._placements[address]) for address in addresses)
        return [placement for placement in found if placement is not None]

    def _start_sending(self, addresses: Iterable[Address], *, is_resend: bool = False) -> asyncio.Task[None]:
        outgoing = [OutgoingChunk(address, self._data[address], self._placements[address]) for address in addresses]
        self._writer.chunks.pins.pin(self, addresses)
        task = asyncio.create_task(self._replicate(outgoing, is_resend=is_resend), name="spread")
        self._send_tasks.add(task)
        task.add_done_callback(lambda _: self._on_sent(task, outgoing))
        self._writer.finish_in_background(task)
        return task

    async def _replicate(self, outgoing: Sequence[OutgoingChunk], *, is_resend: bool) -> None:
        """Ask the holders which of the chunks they have, and send the others. Errors go to the chunks' futures."""
        if not outgoing:
            return
        manager = self._writer.chunks
        addresses = [chunk.address for chunk in outgoing]
        size = sum(len(chunk.data) for chunk in outgoing)
        try:
            # The pins stop new deletions of these chunks. One that was approved before the pins must finish first.
            await manager.pins.wait_for_deletion(addresses)
            # Before they confirm a copy, holders carry out the deletions in the log up to the index `as_of`.
            # `fence.as_of` spares them the deletions that concern none of these chunks. A resend follows a commit that
            # was rejected because of a deletion, so it has them carry out all known deletions.
            as_of = manager.fence.newest if is_resend else await manager.fence.as_of(addresses)
            existing = await manager.held_by_targets(addresses, self.needed, as_of, size, copies=self._copies)
            sends_whole_buffer = size == self._used_bytes  # no chunk is a duplicate or is left to another batch
            contiguous = self._buffer[:size] if sends_whole_buffer else None
            await manager.replicate(outgoing, existing, self.needed, as_of, copies=self._copies, contiguous=contiguous)
        except DfsError as error:
            for chunk in outgoing:
                if not chunk.durable.done():
                    chunk.durable.set_exception(error)

    def _on_sent(self, task: asyncio.Task[None], outgoing: Iterable[OutgoingChunk]) -> None:
        self._send_tasks.discard(task)
        for address, _, future in outgoing:
            future.cancel()  # has an effect only if the task ended before the chunk had a result
            if self._in_flight.get(address) is self:
                del self._in_flight[address]
        for batch in (self, *self._followers):
            batch._report_progress()
        self._free_if_done()

    def _free_if_done(self) -> None:
        if not self._is_released or self._send_tasks:
            return
        self._buffer = memoryview(b"")
        self._data.clear()
        on_freed = self._on_freed
        self._on_freed = None  # so that it is called only once
        if on_freed is not None:
            on_freed()

    def _report_progress(self) -> None:
        """Call the progress callback of each file with what has changed since its last call."""
        changes: defaultdict[Progress, _ProgressChange] = defaultdict(_ProgressChange)
        for reported in self._reported:
            placement = _placement_if_durable(self._placements[reported.address])
            if placement is None:
                continue
            change = changes[reported.progress]
            if not reported.holders:  # this is the chunk's first report
                change.durable_bytes += reported.length
            if placement.fully_replicated and not reported.fully_replicated:
                change.replicated_bytes += reported.length
                reported.fully_replicated = True
            change.holders.extend(placement.holders - reported.holders)
            reported.holders |= placement.holders
        for progress, change in changes.items():
            if change.durable_bytes or change.holders or change.replicated_bytes:
                progress(change.durable_bytes, change.holders, change.replicated_bytes)


def _placement_if_durable(future: asyncio.Future[ChunkPlacement]) -> ChunkPlacement | None:
    """Return the chunk's placement if it has reached its write quorum, or None if it is pending or has failed."""
    return future.result() if future.done() and not future.cancelled() and future.exception() is None else None
