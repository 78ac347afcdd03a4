"""Choose the block size of each transfer, so that a lone client is fast and a crowd needs little memory.

A few transfers of the process have large blocks, which cost less CPU time per byte. The others use small ones until
such a place is free. No transfer waits for a place, so stalled clients that have them all stop nobody.
"""

from __future__ import annotations

LARGE_TRANSFERS_MAX = 16
SMALL_BLOCK_BYTES = 64 * 1024

_large: set[TransferBuffers] = set()
_small: set[TransferBuffers] = set()


def is_crowded() -> bool:
    """Return whether any transfer has to do with small blocks."""
    return bool(_small)


class TransferBuffers:
    """The claim of one transfer to blocks of `large_bytes`. It ends with the `with` block."""

    def __init__(self, large_bytes: int) -> None:
        self._large_bytes = large_bytes

    def __enter__(self) -> TransferBuffers:
        return self

    def __exit__(self, *_: object) -> None:
        _large.discard(self)
        _small.discard(self)

    def block_bytes(self) -> int:
        """Return the size of the next block. It never shrinks."""
        if len(_large) < LARGE_TRANSFERS_MAX:
            _large.add(self)
            _small.discard(self)
        if self in _large:
            return self._large_bytes
        _small.add(self)
        return SMALL_BLOCK_BYTES
