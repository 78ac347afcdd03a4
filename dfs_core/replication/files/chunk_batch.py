"""The way of chunks from a file's content to their holders, whatever the size of the file.

A `ChunkBatch` encrypts chunks into memory, sends them together, and counts their copies. All chunks of a group of small
files are one batch; a large file is a row of them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Protocol

from dfs_core.crypto.seal import Sealed
from dfs_core.errors import DfsError
from dfs_core.limits import SEAL_OVERHEAD_BYTES
from dfs_core.model.chunking import padded_size
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.manifest import ChunkRef
from dfs_core.replication.chunks.budget import Buffers
from dfs_core.replication.chunks.manager import ChunkManager, OutgoingChunk, Placed

# Called with: bytes that are safe now, nodes that stored one more chunk, bytes that now have all copies.
Progress = Callable[[int, Collection[NodeId], int], None]


def sealed_size(length: int) -> int:
    """The encrypted size of a chunk with `length` bytes."""
    return padded_size(length) + SEAL_OVERHEAD_BYTES


class ChunkWriter(Protocol):
    """What a batch needs of `FileWriter`."""

    chunks: ChunkManager
    buffers: Buffers

    def seal_chunk(self, buffer: bytearray | memoryview, length: int, epoch: int, into: memoryview) -> Sealed: ...
    def finish_in_background(self, task: asyncio.Task[None]) -> None: ...


@dataclass(slots=True)
class _Told:
    """A chunk, and what its progress was told of it."""

    address: Address
    length: int  # without padding
    progress: Progress
    holders: frozenset[NodeId] = frozenset()
    everywhere: bool = False


@dataclass(slots=True)
class Sent:
    """What it took to store some chunks. `copies`: of the one that had the fewest."""

    chunks: int = 0
    new_chunks: int = 0
    sent_bytes: int = 0
    copies: int = 10**6

    def add(self, chunks: int, placed: Iterable[Placed]) -> None:
        """Count `chunks` more, of which `placed` are the different ones that nobody has counted."""
        self.chunks += chunks
        for each in placed:
            self.new_chunks += each.sent > 0
            self.sent_bytes += each.sent
            self.copies = min(self.copies, len(each.holders))


class ChunkBatch:
    """Chunks that are sent together. Call `seal` for each, `send`, wait with `settled` or `safe`, and then `release`.

    Copies that nobody waits for are made in the background, also after `release`.
    """

    def __init__(
        self,
        writer: ChunkWriter,
        room: int,
        needed: int,
        freed: Callable[[], None],
        under_way: dict[Address, ChunkBatch] | None = None,
        *,
        copies: int = 0,
    ) -> None:
        """`room`: the sum of `sealed_size` of the chunks. `needed`: the durable copies that make one safe. `copies`:
        how many are to be made; 0: the setting.

        `freed()` is called when the memory is free again. `under_way` is shared by all batches of a file, so that none
        sends a chunk that another one is sending.
        """
        self._writer, self._needed, self._copies = writer, needed, copies
        self._under_way = {} if under_way is None else under_way
        self._memory = ExitStack()
        self._memory.callback(freed)
        self._room = self._memory.enter_context(writer.buffers.lent(room))
        self._used = 0
        self._data: dict[Address, memoryview] = {}  # the different chunks, in the order of their places in memory
        self._told: list[_Told] = []
        self._placed: dict[Address, asyncio.Future[Placed]] = {}
        self._followers: list[ChunkBatch] = []  # those with a chunk that this one sends
        self._sending: set[asyncio.Task[None]] = set()
        self._is_released = False
        self.refs: list[ChunkRef] = []  # in the order of `seal`
        self.own: list[Address] = []  # the chunks that this batch sends, after `send`

    def has_room(self, length: int) -> bool:
        """Whether another chunk with so many bytes fits."""
        return self._used + sealed_size(length) <= len(self._room)

    def seal(self, buffer: bytearray | memoryview, length: int, epoch: int, progress: Progress) -> ChunkRef:
        """Encrypt the first `length` bytes of `buffer`, as `FileWriter.seal_chunk`. Pure work for a thread."""
        into = self._room[self._used : self._used + sealed_size(length)]
        sealed = self._writer.seal_chunk(buffer, length, epoch, into)
        self._used += len(into)
        self._data.setdefault(sealed.address, into)
        self._told.append(_Told(sealed.address, length, progress))
        ref = ChunkRef(sealed.address.digest, sealed.secret, length)
        self.refs.append(ref)
        return ref

    def send(self, *, hurry: bool = True) -> asyncio.Task[None]:
        """Send all chunks to their holders. `hurry`: see `ChunkManager.spread`. Cancel the task to stop."""
        for address in self._data:
            sender = self._under_way.setdefault(address, self)
            if sender is self:
                self.own.append(address)
                self._placed[address] = asyncio.get_running_loop().create_future()
            else:
                self._placed[address] = sender._placed[address]
                sender._followers.append(self)
        enough = asyncio.gather(*self._placed.values(), return_exceptions=True)
        enough.add_done_callback(lambda _: self._tell())
        return self._begin(self.own, hurry=hurry)

    async def settled(self) -> dict[Address, DfsError]:
        """Wait until no chunk can become safe any more that is not. Returns why some have too few copies."""
        if self._placed:
            await asyncio.wait(self._placed.values())
        if any(enough.cancelled() for enough in self._placed.values()):
            raise asyncio.CancelledError
        return self.errors()

    def errors(self) -> dict[Address, DfsError]:
        """Why some chunks have too few copies, as far as it is known."""
        done = {address: enough for address, enough in self._placed.items() if enough.done() and not enough.cancelled()}
        errors = {address: enough.exception() for address, enough in done.items()}
        return {address: error for address, error in errors.items() if isinstance(error, DfsError)}

    async def safe(self) -> None:
        """Wait until all chunks are safe. NotEnoughCopies."""
        for error in (await self.settled()).values():
            raise error

    async def again(self, addresses: Collection[Address]) -> int:
        """Make these chunks safe again from memory, after the log refused them: some were condemned meanwhile.

        Returns the new `as_of`. NotEnoughCopies.
        """
        for address in addresses:
            self._placed[address] = asyncio.get_running_loop().create_future()
        self._begin(addresses, newest=True)
        return min([(await self._placed[address]).as_of for address in addresses])

    def release(self) -> None:
        """Nobody calls `again`: the memory is free once all sends have ended."""
        self._is_released = True
        self._free()

    def sizes(self) -> dict[bytes, int]:
        """The different chunks with their encrypted sizes."""
        return {ref.address: sealed_size(ref.length) for ref in self.refs}

    def decide(self) -> None:
        """The log refers to the chunks, or nobody wants them any more: others may delete them."""
        self._writer.chunks.relied.end(self)

    @property
    def as_of(self) -> int:
        """The log index with which the holders of the safe chunks were asked."""
        return min((placed.as_of for placed in self.placed(self._placed)), default=self._writer.chunks.fence.newest)

    def placed(self, addresses: Iterable[Address]) -> list[Placed]:
        """The copies of those of these chunks that are safe."""
        found = (_result(self._placed[address]) for address in addresses)
        return [placed for placed in found if placed is not None]

    def _begin(self, addresses: Iterable[Address], *, hurry: bool = True, newest: bool = False) -> asyncio.Task[None]:
        parcels = [OutgoingChunk(address, self._data[address], self._placed[address]) for address in addresses]
        self._writer.chunks.relied.add(self, addresses)
        sending = asyncio.create_task(self._spread(parcels, hurry=hurry, newest=newest), name="spread")
        self._sending.add(sending)
        sending.add_done_callback(lambda _: self._ended(sending, parcels))
        self._writer.finish_in_background(sending)
        return sending

    async def _spread(self, parcels: Sequence[OutgoingChunk], *, hurry: bool, newest: bool) -> None:
        if not parcels:
            return
        chunks, needed = self._writer.chunks, self._needed
        addresses, size = [parcel.address for parcel in parcels], sum(len(parcel.data) for parcel in parcels)
        try:
            await chunks.relied.settled(addresses)
            as_of = chunks.fence.newest if newest else await chunks.fence.as_of(addresses)
            known = await chunks.held_by_next(addresses, needed, as_of, size, copies=self._copies)
            whole = self._room[:size] if size == self._used else None
            await chunks.spread(parcels, known, needed, as_of, copies=self._copies, whole=whole, hurry=hurry)
        except DfsError as error:
            for parcel in parcels:
                if not parcel.enough.done():
                    parcel.enough.set_exception(error)
        for parcel in parcels:
            if (placed := _result(parcel.enough)) is not None:
                self._expect_late(placed)

    def _expect_late(self, placed: Placed) -> None:
        """Count the copies that are synced later, once they are."""
        chunks = self._writer.chunks

        def came(node: NodeId) -> None:
            placed.holders.add(node)
            placed.everywhere = len(placed.holders) >= chunks.layout().wanted_copies(self._copies)
            self._tell_all()

        for node in placed.late:
            chunks.late.expect(node, placed.address, placed.as_of, came)

    def _ended(self, sending: asyncio.Task[None], parcels: Iterable[OutgoingChunk]) -> None:
        self._sending.discard(sending)
        for address, _, enough in parcels:
            enough.cancel()  # if the task was cancelled
            if self._under_way.get(address) is self:
                del self._under_way[address]
        self._tell_all()
        self._free()

    def _free(self) -> None:
        if self._is_released and not self._sending:
            self._room = memoryview(b"")
            self._data.clear()
            self._memory.close()

    def _tell_all(self) -> None:
        for batch in (self, *self._followers):
            batch._tell()

    def _tell(self) -> None:
        """Tell each progress what is new."""
        totals: dict[Progress, tuple[int, list[NodeId], int]] = {}
        for chunk in self._told:
            placed = _result(self._placed[chunk.address])
            if placed is None:
                continue
            safe, holders, copied = totals.get(chunk.progress, (0, [], 0))
            safe += 0 if chunk.holders else chunk.length
            copied += chunk.length if placed.everywhere and not chunk.everywhere else 0
            totals[chunk.progress] = safe, [*holders, *(placed.holders - chunk.holders)], copied
            chunk.holders |= placed.holders
            chunk.everywhere |= placed.everywhere
        for progress, moved in totals.items():
            if any(moved):
                progress(*moved)


def _result(enough: asyncio.Future[Placed]) -> Placed | None:
    """The copies of a chunk, if it is safe."""
    return enough.result() if enough.done() and not enough.cancelled() and enough.exception() is None else None
