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
_MISSES_PER_GAP_BLOCK = 4  # the gap between two searches grows by one block after this many blocks without a match
_HELD_BYTES_MAX = 4 * MIB  # unmatched bytes that are kept, because a later search may show that they do match
# Limits for one search, so that repetitive data is not slow. A *candidate* is a position with the ends of a block.
_CANDIDATES_MAX = 256  # examined for each of the 8 alignments
_HASHES_MAX = 32
_HASHES_PER_ENDS_MAX = 2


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
        near_square_root = 1 << ((size.bit_length() + 2) // 2)  # a power of two, about twice the root of `size`
        for_blocks_max = 1 << (size // BLOCKS_MAX).bit_length()  # with this, `BLOCKS_MAX` blocks cover the base
        block_bytes = min(max(BLOCK_BYTES_MIN, near_square_root, for_blocks_max), BLOCK_BYTES_MAX)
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
        self._signature = signature
        self._block_bytes = layout.block_bytes
        words = memoryview(signature).cast("Q")  # three for each block
        self._ends = set(zip(words[::3], words[1::3], strict=True))
        # Reversed, so that the first of several equal blocks wins.
        self._numbers_by_hash = {self._hash_of(number): number for number in reversed(range(layout.blocks))}
        self._held = b""  # the bytes that were fed, and are in no piece yet
        self._at = 0  # the next position to try, in `_held`
        self._expected = 0  # the block that is at this position if nothing has moved
        self._misses = 0  # the number of blocks since the last match
        self._next_search = 0  # the next search is due when `_misses` reaches this

    def feed(self, more: bytes | memoryview, *, last: bool = False) -> list[Piece]:
        """Return the next pieces of the file. Some bytes are held back for the next call, unless `last` is set."""
        data = memoryview(self._held + more)
        block_bytes = self._block_bytes
        needed_bytes = block_bytes if last else (_LOOKAHEAD_BLOCKS + 1) * block_bytes  # to try one position
        pieces: list[Piece] = []
        emitted = 0  # the data before this position is in `pieces`
        at = self._at
        while at + needed_bytes <= len(data):
            match = self._find(data, at)
            if match is None:
                at += block_bytes
                self._expected += 1
                self._misses += 1
                continue
            start, number = match
            at = start + block_bytes
            self._expected = number + 1
            self._misses = 0
            self._next_search = 0
            if start > emitted:
                start, number = self._extend_backwards(data, start, number, limit=emitted)
            if start > emitted:
                pieces.append(data[emitted:start])
            _append_copy(pieces, Copy(number * block_bytes, at - start))
            emitted = at
        if last:
            held_from = len(data)
        else:
            held_bytes_max = min(_SEARCH_GAP_BLOCKS_MAX * block_bytes, _HELD_BYTES_MAX)
            held_from = max(emitted, at - held_bytes_max)
        if held_from > emitted:
            pieces.append(data[emitted:held_from])
        self._held = bytes(data[held_from:])
        self._at = at - held_from
        return pieces

    def _extend_backwards(self, data: memoryview, start: int, number: int, limit: int) -> tuple[int, int]:
        """Return the position and number of the first block in the run that ends with block `number` at `start`.

        Searches leave gaps, so the blocks before a match may match too. The run begins at `limit` at the earliest.
        """
        while number > 0 and start - self._block_bytes >= limit:
            previous_block = data[start - self._block_bytes : start]
            if _hash(previous_block) != self._hash_of(number - 1):
                break
            start -= self._block_bytes
            number -= 1
        return start, number

    def _hash_of(self, number: int) -> bytes:
        """Return the hash of one of the base's blocks. It is empty for a number beyond the last block."""
        entry_end = (number + 1) * ENTRY_BYTES
        return self._signature[entry_end - _WORD : entry_end]

    def _find(self, data: memoryview, at: int) -> tuple[int, int] | None:
        """Return the position and number of a block of the base that begins at `at` or soon after it."""
        if (number := self._number_at(data, at, self._expected)) is not None:
            return at, number
        if self._misses < self._next_search:
            return None
        self._next_search = self._misses + min(1 + self._misses // _MISSES_PER_GAP_BLOCK, _SEARCH_GAP_BLOCKS_MAX)
        for ahead in range(1, _LOOKAHEAD_BLOCKS + 1):
            place = at + ahead * self._block_bytes
            expected = self._expected + ahead
            if self._number_at(data, place, expected) == expected:
                return place, expected
        for place in islice(self._candidates(data, at), _HASHES_MAX):
            if (number := self._number_at(data, place, self._expected)) is not None:
                return place, number
        return None

    def _number_at(self, data: memoryview, at: int, expected: int) -> int | None:
        """Return the number of the base's block that is at `at`, or None. Among equal blocks, `expected` wins."""
        block = data[at : at + self._block_bytes]
        if len(block) < self._block_bytes or _ends_of(block) not in self._ends:
            return None
        hashed = _hash(block)
        if hashed == self._hash_of(expected):
            return expected
        return self._numbers_by_hash.get(hashed)

    def _candidates(self, data: memoryview, at: int) -> Iterator[int]:
        """Yield the positions, up to one block after `at`, where the data has the ends of one of the base's blocks.

        No Python code runs for a position that fails: for each of the 8 alignments, the data is read as words, and
        iterators written in C look up all pairs of words that would be the ends of a block.
        """
        block_bytes = self._block_bytes
        places_end = min(at + block_bytes, len(data) - block_bytes + 1)
        occurrences = Counter[tuple[int, int]]()
        for start in range(at, at + _WORD):
            places = range(start, places_end, _WORD)
            if not places:
                return
            length = len(places) * _WORD
            tail = start + block_bytes - _WORD  # the last word of a block that begins at `start`
            first_words = data[start : start + length].cast("Q")
            last_words = data[tail : tail + length].cast("Q")
            are_ends = map(self._ends.__contains__, zip(first_words, last_words, strict=True))
            for place in islice(compress(places, are_ends), _CANDIDATES_MAX):
                ends = _ends_of(data[place : place + block_bytes])
                occurrences[ends] += 1
                if occurrences[ends] <= _HASHES_PER_ENDS_MAX:
                    yield place


def _ends_of(block: memoryview) -> tuple[int, int]:
    words = block.cast("Q")
    return words[0], words[-1]


def _append_copy(pieces: list[Piece], copy: Copy) -> None:
    """Append `copy`, or lengthen the last piece if `copy` continues it."""
    previous = pieces[-1] if pieces else None
    if isinstance(previous, Copy) and previous.offset + previous.length == copy.offset:
        pieces[-1] = Copy(previous.offset, previous.length + copy.length)
    else:
        pieces.append(copy)
