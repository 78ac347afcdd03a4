"""The in-memory index that maps a chunk's address to its location in a pack, with entries of 44 bytes.

Each of the 4,096 partitions is an unsorted byte array of entries. With a million chunks, searching one array takes
about two microseconds; a dictionary would use four times the memory. With the slack of the arrays and of the
allocator, each chunk takes about 60 bytes of resident memory.
"""

from __future__ import annotations

import struct
import sys
from array import array
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from dfs_core.model.ids import Address, PartitionSum

_ENTRY = struct.Struct(">32sIII")  # address, offset, size (as in a pack's index file), then the pack number
_LOCATION = struct.Struct(">III")
_DIGEST_BYTES = 32
_SIZE = _ENTRY.size


class ChunkLocation(NamedTuple):
    """The location of a chunk: its offset `at` and size within a pack.

    `pack` is a number that identifies the pack only until the node stops.
    """

    at: int
    size: int
    pack: int


class PackIndex:
    """An in-memory map from chunk addresses to their locations in packs. Not thread-safe."""

    def __init__(self) -> None:
        self._partitions: dict[int, bytearray] = {}
        self._numbers: list[int] = []  # the numbers of the non-empty partitions, sorted

    def add_all(self, entries: bytes | bytearray, pack: int) -> None:
        """Add the entries of a pack's index file (`pack_format.ENTRY`) under the pack number `pack`."""
        partitions, ending = self._partitions, struct.pack(">I", pack)
        length = _SIZE - len(ending)
        for at in range(0, len(entries), length):
            entry = entries[at : at + length]
            number = entry[0] << 4 | entry[1] >> 4
            if number in partitions:
                partitions[number] += entry + ending
            else:
                partitions[number] = bytearray(entry + ending)
                insort(self._numbers, number)

    def find(self, digest: bytes) -> ChunkLocation | None:
        """Return the location of a chunk, or None if it is not in any pack."""
        partition, at = self._entry(digest)
        return None if at < 0 else ChunkLocation(*_LOCATION.unpack_from(partition, at + _DIGEST_BYTES))

    def has_partition(self, partition: int) -> bool:
        return partition in self._partitions

    def remove(self, digest: bytes) -> ChunkLocation | None:
        """Remove a chunk from the index. Return its former location, or None if it was not indexed."""
        partition, at = self._entry(digest)
        if at < 0:
            return None
        location = ChunkLocation(*_LOCATION.unpack_from(partition, at + _DIGEST_BYTES))
        partition[at : at + _SIZE] = partition[-_SIZE:]
        del partition[-_SIZE:]
        if not partition:
            number = digest[0] << 4 | digest[1] >> 4
            del self._partitions[number], self._numbers[bisect_left(self._numbers, number)]
        return location

    def _entry(self, digest: bytes) -> tuple[bytearray, int]:
        partition = self._partitions.get(digest[0] << 4 | digest[1] >> 4, bytearray())
        at = partition.find(digest)
        while at > 0 and at % _SIZE:  # a false match that straddles two entries
            at = partition.find(digest, at + 1)
        return partition, at

    def page(self, after: bytes, limit: int, end: int) -> list[tuple[Address, int]]:
        """Return (address, size) for up to `limit` chunks following `after`, in address order.

        Only partitions with a number below `end` are listed.
        """
        page: list[tuple[Address, int]] = []
        first = after[0] << 4 | after[1] >> 4 if after else 0
        for number in self._numbers[bisect_left(self._numbers, first) : bisect_left(self._numbers, end)]:
            for digest, _, size, _ in sorted(_ENTRY.iter_unpack(self._partitions[number])):
                if digest > after:
                    page.append((Address(digest), size))
                    if len(page) == limit:
                        return page
        return page

    def sums(self, partitions: range) -> dict[int, PartitionSum]:
        """Return the checksums of those of `partitions` that are not empty."""
        sums = {}
        first, end = (bisect_left(self._numbers, each) for each in (partitions.start, partitions.stop))
        for number in self._numbers[first:end]:
            words = array("I", self._partitions[number])  # adding columns is ten times faster than adding entries
            if sys.byteorder == "little":
                words.byteswap()
            digest = sum(sum(words[column :: _SIZE // 4]) << 32 * (7 - column) for column in range(4, 8))
            sums[number] = PartitionSum(digest % 2**128, len(words) * 4 // _SIZE)
        return sums

    def chunks_in(self, pack: int) -> list[tuple[bytes, int, int]]:
        """Return (digest, offset, size) for each chunk in a pack. Scans the whole index."""
        entries = (entry for partition in self._partitions.values() for entry in _ENTRY.iter_unpack(partition))
        return [(digest, at, size) for digest, at, size, number in entries if number == pack]

    def duplicates(self) -> Iterator[bytes]:
        """Yield the digests of chunks that are indexed more than once."""
        for partition in self._partitions.values():
            digests = [digest for digest, _, _, _ in _ENTRY.iter_unpack(partition)]
            if len(set(digests)) < len(digests):
                yield from (digest for digest, count in Counter(digests).items() if count > 1)
