"""Encrypt a batch of chunks, send it to the holders, and track each chunk's write quorum.

The chunks of every upload take this path, whatever the size of the file. A large file is a sequence of batches
(`writer.py`), while many small files share one batch (`batch_writer.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from dfs_core.errors import DfsError
from dfs_core.model.content.manifest import ChunkRef
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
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
    progress: Progress
    holders: frozenset[NodeId] = frozenset()
    fully_replicated: bool = False


@dataclass(slots=True)
class SendStats:
    """Statistics of an upload. `copies` is the lowest number of durable copies among its chunks."""

    chunks: int = 0
    new_chunks: int = 0
    sent_bytes: int = 0
    copies: int = 10**6

    def add(self, chunks: int, placed: Iterable[ChunkPlacement]) -> None:
        """Count `chunks` more chunks, and add the bytes sent and the copies made for the chunks in `placed`.

        `placed` must leave out duplicate chunks, so that their bytes are counted only once.
        """
        self.chunks += chunks
        for each in placed:
            self.new_chunks += each.sent_bytes > 0
            self.sent_bytes += each.sent_bytes
            self.copies = min(self.copies, len(each.holders))


class ChunkBatch:
    """A group of chunks that are encrypted into one buffer and sent to their holders together.

    Call `reuse` and `seal` for each chunk, then `send`, and wait with `wait_settled` or `wait_durable`. Call `release`
    to let the buffer be freed, and `unpin` once the log references the chunks or the upload has failed. Copies beyond
    the write quorum are completed in the background, even after `release`.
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
        - `on_freed()` is called when the buffer has been freed, or only holders that are behind still use it.
        - `in_flight` maps each chunk that is being sent to its batch. All batches of a file share it, so that a chunk
          that occurs twice is not sent twice concurrently.
        - `copies` is the target number of copies, or 0 for the cluster's setting.
        """
        self._writer, self.needed, self._copies = writer, needed, copies
        self._in_flight = {} if in_flight is None else in_flight
        self._on_freed: Callable[[], None] | None = on_freed
        self._buffer = recycled_buffer(size_bytes)  # only the first `_used` bytes may be sent
        self._used = 0
        self._reused: dict[Address, ChunkPlacement] = {}  # existing chunks that the batch depends on
        self._data: dict[Address, memoryview] = {}  # the distinct chunks, in their order in the buffer
        self._reported: list[_ChunkProgress] = []
        self._placements: dict[Address, asyncio.Future[ChunkPlacement]] = {}
        self._followers: list[ChunkBatch] = []  # other batches that wait for a chunk that this batch sends
        self._sending: set[asyncio.Task[None]] = set()
        self._is_released = False
        self.refs: list[ChunkRef] = []  # one for each call of `seal`, in order
        self.own_addresses: list[Address] = []  # the chunks that this batch sends itself; set by `send`

    def reuse(self, placements: Sequence[ChunkPlacement]) -> None:
        """Pin existing chunks whose copies were already counted, and treat them as durable chunks of this batch."""
        if placements:
            self._reused.update((placed.address, placed) for placed in placements)
            self._writer.chunks.pins.pin(self, (placed.address for placed in placements))

    def seal(
        self, buffer: bytearray | memoryview, length: int, epoch: int, progress: Progress, encoding: Encoding = PLAIN
    ) -> ChunkRef:
        """Encrypt the first `length` bytes of `buffer`, add them to the batch as a chunk, and return its reference.

        Padding may overwrite the bytes of `buffer` after `length`. This is CPU-bound, so call it in a thread.
        """
        ref = encoding.unchanged
        if ref is None:
            ref, sealed = encode_chunk(self._writer, buffer, length, epoch, encoding, self._buffer[self._used :])
            self._used += len(sealed.data)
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
        for address, placed in self._reused.items():
            if address not in self._placements:
                self._placements[address] = asyncio.get_running_loop().create_future()
                self._placements[address].set_result(placed)
        all_settled = asyncio.gather(*self._placements.values(), return_exceptions=True)
        all_settled.add_done_callback(lambda _: self._report_progress())
        return self._start_sending(self.own_addresses)

    async def wait_settled(self) -> dict[Address, DfsError]:
        """Wait until every chunk has reached its write quorum or failed, and return the errors by address."""
        if self._placements:
            await asyncio.wait(self._placements.values())
        if any(future.cancelled() for future in self._placements.values()):
            raise asyncio.CancelledError
        return self.errors()

    def errors(self) -> dict[Address, DfsError]:
        """Return, by address, the errors of the chunks that have failed to reach their write quorum so far."""
        done = {
            address: future for address, future in self._placements.items() if future.done() and not future.cancelled()
        }
        errors = {address: future.exception() for address, future in done.items()}
        return {address: error for address, error in errors.items() if isinstance(error, DfsError)}

    async def wait_durable(self) -> None:
        """Wait until every chunk has reached its write quorum. Raises NotEnoughCopies if one cannot."""
        for error in (await self.wait_settled()).values():
            raise error

    async def resend(self, addresses: Collection[Address], counted: CountedCopies) -> int:
        """Send these chunks again, because garbage collection marked some of them for deletion before the commit.

        Waits until they have reached their write quorum again, adds them to `counted`, and returns the log index as of
        which the copies were confirmed. Raises NotEnoughCopies if a chunk cannot reach its quorum, and ChunksCondemned
        if a reused chunk has no copy left.
        """
        confirmed = []
        if reused := [address for address in addresses if address not in self._data]:
            confirmed.append(await counted.recount(reused))
        # In the order of the buffer, because `_replicate` sends the buffer as it is if these are all its chunks.
        own = [address for address in self._data if address in addresses]
        for address in own:
            self._placements[address] = asyncio.get_running_loop().create_future()
        self._start_sending(own, newest=True)
        placements = [await self._placements[address] for address in own]
        counted.add(placements)
        return min(confirmed + [placed.as_of for placed in placements])

    def release(self) -> None:
        """Free the buffer as soon as all sends have ended. `resend` must not be called afterwards."""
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
        (`gc_fence.py`).
        """
        return min(
            (placed.as_of for placed in self.placements(self._placements)), default=self._writer.chunks.fence.newest
        )

    def placements(self, addresses: Iterable[Address]) -> list[ChunkPlacement]:
        """Return the placement of each chunk in `addresses` that has reached its write quorum."""
        found = (_placement_if_durable(self._placements[address]) for address in addresses)
        return [placed for placed in found if placed is not None]

    def _start_sending(self, addresses: Iterable[Address], *, newest: bool = False) -> asyncio.Task[None]:
        outgoing = [OutgoingChunk(address, self._data[address], self._placements[address]) for address in addresses]
        self._writer.chunks.pins.pin(self, addresses)
        sending = asyncio.create_task(self._replicate(outgoing, newest=newest), name="spread")
        self._sending.add(sending)
        sending.add_done_callback(lambda _: self._on_sent(sending, outgoing))
        self._writer.finish_in_background(sending)
        return sending

    async def _replicate(self, outgoing: Sequence[OutgoingChunk], *, newest: bool) -> None:
        if not outgoing:
            return
        chunks, needed = self._writer.chunks, self.needed
        addresses, size = [chunk.address for chunk in outgoing], sum(len(chunk.data) for chunk in outgoing)
        try:
            await chunks.pins.wait_for_deletion(addresses)
            as_of = chunks.fence.newest if newest else await chunks.fence.as_of(addresses)
            known = await chunks.held_by_targets(addresses, needed, as_of, size, copies=self._copies)
            whole = self._buffer[:size] if size == self._used else None
            await chunks.replicate(outgoing, known, needed, as_of, copies=self._copies, contiguous=whole)
        except DfsError as error:
            for chunk in outgoing:
                if not chunk.durable.done():
                    chunk.durable.set_exception(error)

    def _on_sent(self, sending: asyncio.Task[None], outgoing: Iterable[OutgoingChunk]) -> None:
        self._sending.discard(sending)
        for address, _, future in outgoing:
            future.cancel()  # has an effect only if the task ended before the chunk had a result
            if self._in_flight.get(address) is self:
                del self._in_flight[address]
        for batch in (self, *self._followers):
            batch._report_progress()
        self._free_if_done()

    def _free_if_done(self) -> None:
        if not self._is_released or self._sending:
            return
        self._buffer = memoryview(b"")
        self._data.clear()
        on_freed, self._on_freed = self._on_freed, None
        if on_freed is not None:
            on_freed()

    def _report_progress(self) -> None:
        """Call the progress callback of each file with what has changed since its last call."""
        totals: dict[Progress, tuple[int, list[NodeId], int]] = {}
        for chunk in self._reported:
            placed = _placement_if_durable(self._placements[chunk.address])
            if placed is None:
                continue
            durable, holders, copied = totals.get(chunk.progress, (0, [], 0))
            durable += 0 if chunk.holders else chunk.length
            copied += chunk.length if placed.fully_replicated and not chunk.fully_replicated else 0
            totals[chunk.progress] = durable, [*holders, *(placed.holders - chunk.holders)], copied
            chunk.holders |= placed.holders
            chunk.fully_replicated |= placed.fully_replicated
        for progress, changes in totals.items():
            if any(changes):
                progress(*changes)


def _placement_if_durable(future: asyncio.Future[ChunkPlacement]) -> ChunkPlacement | None:
    """Return the chunk's placement if it has reached its write quorum, or None if it is pending or has failed."""
    return future.result() if future.done() and not future.cancelled() and future.exception() is None else None
