"""The chunk store interface, which every backend implements.

A chunk store holds encrypted chunks and finds them by address, which is the hash of a chunk's bytes. Chunks are
immutable, so there are no updates, locks or transactions: a chunk exists completely or not at all.

Backends verify a chunk in the thread that reads or writes it, since hashing 1 MiB takes only about 0.15 ms. `put`
rejects data that does not match its address, and `get` returns correct data or raises. Pass `verify=False` only for
data that was just hashed.

`dfs_core.testing.store_contract` tests these guarantees, and every backend runs it.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, Protocol

from blake3 import blake3

from dfs_core.errors import ChunkCorrupt, ChunkNotFound
from dfs_core.limits import RESERVE_BYTES_MIN, RESERVE_PERCENT, SEALED_BYTES_MAX
from dfs_core.model.ids import EMPTY_SUM, Address, PartitionSum, before_partition

Buffer = bytes | bytearray | memoryview
# The names of a partition's directory and of a chunk's file. Other programs put files beside them.
PARTITION_GLOB, CHUNK_GLOB = "[0-9a-f]" * 3, "[0-9a-f]" * 2 * Address.size

Durability = Literal["durable", "relaxed"]  # relaxed: a power cut may undo the changes of the last half minute
SUMMARIZED_PAGE = 1024  # chunks per page, if `summarize` has to list them


@dataclass(frozen=True, slots=True)
class Usage:
    """The used and free space of a chunk store. Quarantined copies are not counted."""

    chunks: int
    stored_bytes: int
    capacity_bytes: int
    free_bytes: int  # space for new chunks, excluding the reserve
    held_chunks: int = 0  # deleted, but under a vault's deletion hold; not included in the counts above
    held_bytes: int = 0
    disk: str = ""  # identifies the disk (`mounts.disk_id`); empty if the space is not shared
    disk_free_bytes: int = 0  # space for chunks on that disk, ignoring the capacity
    disk_is_pool: bool = False  # a quota may hide a part of that disk's free space (`mounts.is_in_pool`)
    dead_bytes: int = 0  # deleted chunks that are still inside packs, until compaction; not included in `stored_bytes`
    header_bytes: int = 0  # the record headers of the chunks in packs; not included in `stored_bytes`
    reserve_bytes: int = 0  # disk space that chunks must leave free; 0 if the chunks are not on the node's disk
    reserve_used_bytes: int = 0  # the part of it that the log or other data has taken
    slack_bytes: int = 0  # the unused parts of the last blocks of chunk files, and their directories
    vanished_chunks: int = 0  # found missing, and so subtracted from `chunks`, since the last `recount`
    checks_due: int = 0  # the number of disks that ask for a call of `take_loss`, even if they are idle


_DELETIONS_AT_ONCE = 8  # more would occupy the threads or connections that uploads need


class Count(NamedTuple):
    """A number of chunks and their total size."""

    chunks: int
    stored_bytes: int


class Summaries(NamedTuple):
    """The checksums of a range of partitions that stops before `end`. Empty partitions are omitted.

    A partition in `unknown` has no valid checksum here, and must be listed.
    """

    end: int
    sums: Mapping[int, PartitionSum]
    unknown: frozenset[int] = frozenset()

    def plus(self, other: Summaries) -> Summaries:
        """Add the summaries of other chunks, for a range with the same start. The result covers the shorter range."""
        end = min(self.end, other.end)
        sums = {
            partition: self.sums.get(partition, EMPTY_SUM).joined(other.sums.get(partition, EMPTY_SUM))
            for partition in self.sums.keys() | other.sums.keys()
            if partition < end
        }
        return Summaries(end, sums, frozenset(each for each in self.unknown | other.unknown if each < end))


class ChunkStore(Protocol):
    """Storage for chunks, keyed by address. Calls may run concurrently, even for the same address.

    Every call may raise StoreError if the disk is unusable (not mounted, not writable, failing). Such an error does not
    mean that the chunk is missing or damaged.
    """

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        """Store a chunk. Return True if it is new, or False if an intact copy already existed.

        In both cases the chunk survives a power cut once this returns, unless durability is "relaxed". Readers never
        see a partial chunk. Of several concurrent calls for a new chunk, exactly one returns True. A damaged copy is
        quarantined and replaced. If cancelled, the call completes its work before it raises CancelledError. `data` must
        not change until the call returns or raises.

        Raises ChunkCorrupt if `verify` is set and `data` does not match `address`. Raises StoreFull if the chunk would
        use the disk's reserve or exceed the capacity, or if the disk is full. Raises ValueError if `data` is larger
        than any encrypted chunk. In these cases nothing is stored.
        """
        ...

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        """Store several chunks, which a backend may flush in one batch. Return for each chunk whether it is new.

        Errors and cancellation are as for `put`. After any error, including StoreFull, each chunk is either stored as
        by `put` or not stored at all; call `which` to find out. A chunk that does not fit does not undo the others, and
        the call is safe to repeat. If an address occurs twice, it is reported as new at most once.
        """
        return await _all(self.put(address, data, verify=verify) for address, data in chunks)

    async def settle(self, addresses: Sequence[Address]) -> None:
        """Wait for the writes of these chunks that `get` can already read, but that are not durable yet."""
        return

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        """Return the chunk's bytes, verified against `address` if `verify` is set. Safe to cancel.

        Raises ChunkNotFound if there is no copy. Raises ChunkCorrupt if the copy is damaged, too large or unreadable;
        the caller should then call `quarantine` and fetch another copy.
        """
        ...

    async def get_range(self, address: Address, start: int, length: int) -> bytes:
        """Return up to `length` bytes of a chunk, starting at offset `start`. Safe to cancel.

        The bytes are **not verified**: the caller must verify the complete chunk. Raises ChunkNotFound if there is no
        copy. This default reads the complete chunk.
        """
        if start < 0 or length < 0:
            raise ValueError(
                f"cannot read part of a chunk: start and length must be at or above 0, got {start} and {length}"
            )
        return (await self.get(address, verify=False))[start : start + length]

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        """Read several small chunks in one call, up to `size_max` bytes in total. Safe to cancel.

        The chunks are **not verified**: the caller must verify each one. The result has None for each chunk that was
        not read; call `get` for those. Such a chunk may be large, damaged, missing or beyond `size_max`, or the backend
        may not support batched reads, as in this default.
        """
        return [None] * len(addresses)

    async def recall(self, address: Address) -> bytes:
        """Return the verified bytes of a deleted chunk that is still under a deletion hold.

        Only vaults have a deletion hold (`DeletionHoldStore`). Raises ChunkNotFound if the chunk is not held, and
        ChunkCorrupt if it is damaged.
        """
        raise ChunkNotFound(str(address), "this node has no copy")

    async def list_held(self, after: bytes, limit: int) -> Sequence[Address]:
        """Return up to `limit` addresses of chunks under a deletion hold, in address order.

        `after` is the digest of the last address on the previous page, or empty for the first page.
        """
        return []

    async def has(self, address: Address) -> bool:
        """Return whether there is a durable copy of the chunk, without reading its content. Safe to cancel."""
        ...

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each of `addresses` whether there is a durable copy. This is the batched form of `has`."""
        ...

    async def which_here(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each of `addresses` whether there is a copy, even a deleted one that a vault still retains."""
        return await self.which(addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each of `addresses` whether the chunk is stored in a pack, and so appears in `list_packed`."""
        return [False] * len(addresses)

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        """Return (position, address, size in bytes) for up to `limit` chunks stored in packs, in their order on disk.

        Reading all chunks in this order is faster than reading them in address order. A position is a cursor: pass the
        last one as `after` to continue, or b"" to start. Positions are evenly distributed, so they can serve to
        estimate progress. Chunks that are stored or moved during the listing may be missing or appear twice. A backend
        without packs returns nothing, as this default does.
        """
        return []

    async def delete(self, address: Address) -> bool:
        """Delete a chunk. Return False if there is no copy, or if the file system refuses to delete this one file.

        A deleted chunk does not reappear after a power cut. Works on a full disk. Cancellation is as for `put`.
        """
        ...

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete several chunks, which a backend may flush in one batch. Return for each chunk whether it existed.

        After an error, any subset of the chunks may have been deleted. Cancellation is as for `put`.
        """
        existed: list[bool] = []
        for start in range(0, len(addresses), _DELETIONS_AT_ONCE):
            existed += await _all(self.delete(address) for address in addresses[start : start + _DELETIONS_AT_ONCE])
        return existed

    async def quarantine(self, address: Address) -> bool:
        """Move a damaged copy to quarantine, so that an intact one can be stored. Return whether it was moved.

        The copy is verified again first and stays if it is intact, since another task may have replaced it. The move is
        durable, and cancellation is as for `put`. Quarantined copies are never deleted, since one may be the last copy.

        A copy that cannot be read is not known to be damaged, so it stays in place. The result is True all the same: it
        counts as missing until it is replaced, or until `take_loss` finds that it can be read again.
        """
        ...

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        """List chunks like `list`, but only those in partition `bucket` (the first 12 bits of the address)."""
        page = await self.list(after or before_partition(bucket), limit)
        return [(address, size_bytes) for address, size_bytes in page if address.partition == bucket]

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        """Return (address, size in bytes) for up to `limit` chunks following `after`, in address order.

        An empty page marks the end. A chunk that exists throughout the listing appears exactly once; a chunk that is
        stored or deleted during the listing appears at most once.
        """
        ...

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        """Return the checksums of the first few of `partitions`: at least one, and as many as take a short time.

        The checksums are those of a listing, but a backend may use saved ones. With `reread` it must examine the
        storage, and correct what it has saved. A partition that has a chunk of an impossible size is unknown. The
        checksum of a partition that changes during the call may be wrong. Safe to cancel.
        """
        if reread:
            return Summaries(partitions.stop, {}, frozenset(partitions))
        sums: dict[int, PartitionSum] = {}
        unknown, end, after = set(), partitions.stop, before_partition(partitions.start)
        while page := await self.list(after, SUMMARIZED_PAGE):
            for address, size_bytes in page:
                sums[address.partition] = sums.get(address.partition, EMPTY_SUM).plus(address.digest)
                if not is_possible_size(size_bytes):
                    unknown.add(address.partition)
            after = page[-1][0]
            if after.partition >= end or (after.partition > partitions.start and len(page) == SUMMARIZED_PAGE):
                end = min(end, after.partition)
                break
        return Summaries(end, {}).plus(Summaries(end, sums, frozenset(unknown)))

    def set_capacity(self, capacity_bytes: int) -> None:
        """Change the capacity. Existing chunks stay, even if they exceed it. Never blocks."""
        ...

    async def usage(self) -> Usage:
        """Return the number of stored chunks, their total size, and the free space."""
        ...

    async def reclaim(self) -> None:
        """Free all disk space that deleted chunks still occupy, and wait until that is done.

        If the call is cancelled, the work continues in the background. A backend that frees the space when it deletes a
        chunk does nothing, as this default does.
        """
        return

    async def recount(self) -> None:
        """Recount the chunks on disk for `usage`, in case another program changed the files.

        The old counts may be kept if chunks are constantly being written or deleted. Safe to cancel and to repeat.
        """
        ...

    async def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        """Return those of `addresses` that have no copy, according to the disk or the service and not to an index.

        Raises StoreError if the store is not in its place, even if `addresses` is empty.
        """
        return [address for address, found in zip(addresses, await self.which(addresses), strict=True) if not found]

    async def take_loss(self) -> bool:
        """Return whether chunks have vanished or returned since the last call, without a caller being told.

        Another program may have deleted them, the store itself may have found them damaged, or they may have become
        readable again. Raises StoreError if the store is unusable.
        """
        return False

    async def probe(self, data: bytes) -> None:
        """Test the storage: write the random bytes `data` durably, read them back, and delete them.

        Raises what `put` and `get` raise. Only one call may be in progress. This default stores them as a chunk.
        """
        address = Address.of(data)
        await self.put(address, data)
        try:
            await self.get(address)
        finally:
            await self.delete(address)

    async def close(self) -> None:
        """Close the chunk store. No other call may be in progress or follow."""
        ...


async def _all(calls: Iterable[Awaitable[bool]]) -> list[bool]:
    """Run the calls concurrently and wait until all have finished, even if cancelled. Raise the first error."""
    done = await asyncio.gather(*calls, return_exceptions=True)
    for result in done:
        if isinstance(result, BaseException):
            raise result
    return [result is True for result in done]


def check_content(address: Address, data: Buffer, where: str = "") -> None:
    """Raise ChunkCorrupt unless `data` hashes to `address`. Takes about 0.15 ms per MiB, so call it in a thread."""
    if blake3(data).digest() != address.digest:
        raise ChunkCorrupt(str(address), where)


def size_of(data: Buffer) -> int:
    """Return the size of `data` in bytes. Raises ValueError if it is larger than any encrypted chunk can be."""
    size_bytes = memoryview(data).nbytes
    if size_bytes > SEALED_BYTES_MAX:
        raise ValueError(f"an encrypted chunk can have at most {SEALED_BYTES_MAX} bytes, got {size_bytes}")
    return size_bytes


def is_possible_size(size_bytes: int) -> bool:
    """Return whether an intact chunk can have this size. A listing reports a file that is unreadable as empty."""
    return 0 < size_bytes <= SEALED_BYTES_MAX


def reserve_bytes(capacity_bytes: int) -> int:
    """Return how much disk space a chunk store of this capacity must leave free."""
    return max(RESERVE_BYTES_MIN, capacity_bytes * RESERVE_PERCENT // 100)


def free_above_reserve(disk: os.statvfs_result, capacity_bytes: int) -> int:
    """Return the free disk space, minus the reserve that a chunk store of this capacity must leave free.

    Returns 0 if few inodes are left, since tiny files can use up the inodes before the disk is full.
    """
    if disk.f_files and disk.f_favail < disk.f_files * RESERVE_PERCENT // 100:
        return 0
    capacity_bytes = min(capacity_bytes, disk.f_blocks * disk.f_frsize)  # the configured value may be a typo
    return disk.f_bavail * disk.f_frsize - reserve_bytes(capacity_bytes)


def intact(addresses: Sequence[Address], found: Sequence[Buffer | None], size_max: int = sys.maxsize) -> list[Buffer]:
    """Verify the chunks that `get_many` has read (`found`) against their `addresses`.

    Returns one item per address: the chunk, or b"" if it is missing, is damaged, or would bring the total above
    `size_max` bytes.
    """
    parts: list[Buffer] = []
    for address, data in zip(addresses, found, strict=True):
        good = data is not None and len(data) <= size_max and Address.of(data) == address
        parts.append(data if data is not None and good else b"")
        size_max -= len(parts[-1])
    return parts
