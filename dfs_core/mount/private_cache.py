"""The cache of one mount, which ends with the mount's process, however that ends.

It is one file without a name, so the system frees it even after a kill or a power cut. The values are encrypted with a
key that exists only in memory, so the freed blocks of the disk show nothing either.

The file is a ring: at its limit, new values overwrite the oldest. A reader may meet a value that is being overwritten,
and then takes it for missing, because it does not decrypt.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import IO, NamedTuple

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from dfs_core.mount.disk_cache import DiskCache, has_room, on_disk

_NONCE_BYTES = 12
_ID_BYTES = 16


class _Slot(NamedTuple):
    """Where the encrypted value with this `id` is. Its `number` is its nonce, and is never used again."""

    id: bytes
    offset: int
    size: int
    number: int


class PrivateCache(DiskCache):
    """The file of a mount without `--keep-cache`. Values take whole disk blocks, which also bounds the index."""

    def __init__(self, directory: Path, limit: int) -> None:
        super().__init__(directory, limit)
        self._cipher = ChaCha20Poly1305(ChaCha20Poly1305.generate_key())
        self._file: IO[bytes] | None = None
        self._slots: dict[bytes, _Slot] = {}
        self._by_age = deque[_Slot]()
        self._position = self._file_bytes = self._written = 0
        with contextlib.suppress(OSError):
            self._file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115 - `close` closes it

    async def close(self) -> None:
        await super().close()
        if self._file is not None:
            self._file.close()

    def _read(self, name: str) -> bytes | None:
        slot = self._slots.get(_id_of(name))
        if slot is None or self._file is None:
            return None
        try:
            encrypted = os.pread(self._file.fileno(), slot.size, slot.offset)
            return self._cipher.decrypt(slot.number.to_bytes(_NONCE_BYTES), encrypted, None)
        except (OSError, InvalidTag):
            return None

    def _write(self, values: Sequence[tuple[str, bytes]]) -> None:
        if self._file is None or not self._limit:
            return
        with contextlib.suppress(OSError):
            for name, value in values:
                self._append(self._file.fileno(), _id_of(name), value)

    def _append(self, file: int, id_: bytes, value: bytes) -> None:
        self._written += 1
        encrypted = self._cipher.encrypt(self._written.to_bytes(_NONCE_BYTES), value, None)
        size = on_disk(len(encrypted))
        if not self._may_reach(file, self._position + size):
            if not self._may_reach(file, size):
                return
            self._give_up_until(self._file_bytes)
            self._position = 0
        slot = _Slot(id_, self._position, len(encrypted), self._written)
        self._give_up_until(slot.offset + size)
        os.pwrite(file, encrypted, slot.offset)
        self._position += size
        self._file_bytes = max(self._file_bytes, self._position)
        self._slots[id_] = slot
        self._by_age.append(slot)

    def _may_reach(self, file: int, end: int) -> bool:
        return end <= self._file_bytes or (end <= self._limit and has_room(file, end - self._file_bytes))

    def _give_up_until(self, end: int) -> None:
        """Forget the values that begin between the position of the next write and `end`. They are the oldest."""
        while self._by_age and self._position <= self._by_age[0].offset < end:
            slot = self._by_age.popleft()
            if self._slots.get(slot.id) is slot:  # otherwise the name has a newer value
                del self._slots[slot.id]


def _id_of(name: str) -> bytes:
    return blake3(name.encode()).digest(_ID_BYTES)
