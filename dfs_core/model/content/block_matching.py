"""Find the blocks of an older file, the *base*, in a newer one, given only the base's signature.

As in rsync, a signature describes each whole block of the base. An entry has the block's first 8 bytes, its last 8
bytes, and 8 bytes of its BLAKE3. A rolling hash would be too slow in Python. Instead the matcher follows the blocks as
long as they match, and after a mismatch searches one block's length for the ends of any block. The longer nothing
matches, the more rarely it searches, so unrelated data costs little.

A match is very likely, but not certain. Callers must compare the hash of the whole file.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import compress, islice
from typing import NamedTuple

from blake3 import blake3

from dfs_core.errors import InvalidInput
from dfs_core.limits import KIB, MIB

_WORD = 8
ENTRY_BYTES = 3 * _WORD
BLOCK_BYTES_MIN, BLOCK_BYTES_MAX = KIB, 4 * MIB
BLOCKS_MAX = 1 << 17  # limits a matcher's memory to about 40 MB; blocks beyond 512 GiB are not signed

_LOOKAHEAD_BLOCKS = 2  # after a mismatch, these are tried before a search, since most edits move nothing
_SEARCH_GAP_BLOCKS_MAX = 64
_HELD_BYTES_MAX = 4 * MIB  # unmatched bytes that are kept, because a later search may show that they do match
_CANDIDATES_MAX, _HASHES_MAX, _HASHES_PER_ENDS_MAX = 256, 32, 2  # for one search, so that repetitive data is not slow


class Copy(NamedTuple):
    """A range of the base."""

    offset: int
    length: int


Piece = Copy | memoryview  # a range of the base, or new bytes


class BlockLayout(NamedTuple):
    """The size and number of the blocks in a signature."""

    block_bytes: int
    blocks: int

    @classmethod
    def of(cls, size: int) -> BlockLayout:
        """Return the layout for a base of `size` bytes. The signature then costs about as much as ten changed blocks.

        Clients and nodes both calculate this, so it is part of the protocol.
        """
        wanted = max(BLOCK_BYTES_MIN, 1 << (size.bit_length() + 2) // 2, 1 << (size // BLOCKS_MAX).bit_length())
        block_bytes = min(wanted, BLOCK_BYTES_MAX)
        return cls(block_bytes, min(size // block_bytes, BLOCKS_MAX))

    @property
    def signed_bytes(self) -> int:
        return self.blocks * self.block_bytes

    @property
    def signature_bytes(self) -> int:
        return self.blocks * ENTRY_BYTES


def sign(data: bytes | memoryview, block_bytes: int) -> bytes:
    """Return the signature of the whole blocks in `data`."""
    view = memoryview(data)
    blocks = (view[at : at + block_bytes] for at in range(0, len(view) - block_bytes + 1, block_bytes))
    return b"".join(part for block in blocks for part in (block[:_WORD], block[-_WORD:], _hash(block)))


def _hash(block: memoryview) -> bytes:
    return blake3(block).digest(_WORD)


class BlockMatcher:
    """Splits a file, which is fed to it in order, into ranges of the base and new bytes. All methods are CPU-bound."""

    def __init__(self, signature: bytes, base_size: int) -> None:
        """Raises InvalidInput if `signature` does not have the length for a base of `base_size` bytes."""
        layout = BlockLayout.of(base_size)
        if len(signature) != layout.signature_bytes:
            raise InvalidInput(f"malformed signature: it has {len(signature)} bytes, not {layout.signature_bytes}")
        self._signature, self._block = signature, layout.block_bytes
        words = memoryview(signature).cast("Q")
        self._ends = set(zip(words[::3], words[1::3], strict=True))
        self._numbers = {self._hash_of(number): number for number in reversed(range(layout.blocks))}
        self._held = b""
        self._at = 0  # the next position to try, in `_held`
        self._expected = 0  # the block that is at this position if nothing has moved
        self._misses = self._next_search = 0  # both count blocks since the last match

    def feed(self, more: bytes | memoryview, *, last: bool = False) -> list[Piece]:
        """Return the next pieces of the file. Some bytes are held back for the next call, unless `last` is set."""
        data, block = memoryview(self._held + more), self._block
        pieces: list[Piece] = []
        at, done = self._at, 0
        while at + (block if last else (_LOOKAHEAD_BLOCKS + 1) * block) <= len(data):
            found = self._find(data, at)
            if found is None:
                at, self._expected, self._misses = at + block, self._expected + 1, self._misses + 1
                continue
            place, number = found
            at, self._expected, self._misses, self._next_search = place + block, number + 1, 0, 0
            while place - block >= done and number and _hash(data[place - block : place]) == self._hash_of(number - 1):
                place, number = place - block, number - 1
            if place > done:
                pieces.append(data[done:place])
            _append_copy(pieces, Copy(number * block, at - place))
            done = at
        end = len(data) if last else max(done, at - min(_SEARCH_GAP_BLOCKS_MAX * block, _HELD_BYTES_MAX))
        if end > done:
            pieces.append(data[done:end])
        self._held, self._at = bytes(data[end:]), at - end
        return pieces

    def _hash_of(self, number: int) -> bytes:
        return self._signature[(number + 1) * ENTRY_BYTES - _WORD : (number + 1) * ENTRY_BYTES]

    def _find(self, data: memoryview, at: int) -> tuple[int, int] | None:
        """Return the position and number of a block of the base that begins at `at` or soon after it."""
        if (number := self._number_at(data, at, self._expected)) is not None:
            return at, number
        if self._misses < self._next_search:
            return None
        self._next_search = self._misses + min(1 + self._misses // 4, _SEARCH_GAP_BLOCKS_MAX)
        for ahead in range(1, _LOOKAHEAD_BLOCKS + 1):
            place, expected = at + ahead * self._block, self._expected + ahead
            if self._number_at(data, place, expected) == expected:
                return place, expected
        for place in islice(self._candidates(data, at), _HASHES_MAX):
            if (number := self._number_at(data, place, self._expected)) is not None:
                return place, number
        return None

    def _number_at(self, data: memoryview, at: int, expected: int) -> int | None:
        """Return the number of the base's block that is at `at`, or None. Among equal blocks, `expected` wins."""
        block = data[at : at + self._block]
        if len(block) < self._block or _ends_of(block) not in self._ends:
            return None
        hashed = _hash(block)
        return expected if hashed == self._hash_of(expected) else self._numbers.get(hashed)

    def _candidates(self, data: memoryview, at: int) -> Iterator[int]:
        """Yield the positions, up to one block after `at`, where the data has the ends of one of the base's blocks."""
        block, seen = self._block, Counter[tuple[int, int]]()
        for start in range(at, at + _WORD):
            places = range(start, min(at + block, len(data) - block + 1), _WORD)
            if not places:
                return
            length, tail = len(places) * _WORD, start + block - _WORD
            ends = zip(data[start : start + length].cast("Q"), data[tail : tail + length].cast("Q"), strict=True)
            for place in islice(compress(places, map(self._ends.__contains__, ends)), _CANDIDATES_MAX):
                found = _ends_of(data[place : place + block])
                seen[found] += 1
                if seen[found] <= _HASHES_PER_ENDS_MAX:
                    yield place


def _ends_of(block: memoryview) -> tuple[int, int]:
    words = block.cast("Q")
    return words[0], words[-1]


def _append_copy(pieces: list[Piece], copy: Copy) -> None:
    if pieces and isinstance(before := pieces[-1], Copy) and before.offset + before.length == copy.offset:
        pieces[-1] = Copy(before.offset, before.length + copy.length)
    else:
        pieces.append(copy)
