"""Keep data that waits for a client in a temporary file instead of in memory.

Invariant: nothing reaches the disk in plaintext. The file has no name, and its key exists only in memory.

A full or failing disk fails no write: the piece then stays in memory, and the node admits fewer transfers
(`server/files/transfer_places.py`).
"""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
import threading
from collections import deque
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import IO, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from dfs_core.errors import StoreError
from dfs_core.limits import SEAL_OVERHEAD_BYTES, SPOOL_FREE_BYTES_MIN, SPOOL_PIECE_BYTES
from dfs_core.store.blocking_io import finish_in_thread

_SLOT_BYTES = SPOOL_PIECE_BYTES + SEAL_OVERHEAD_BYTES
_NONCE_BYTES = 12


def has_room(directory: Path | None) -> bool:
    """Return whether data may be spooled in `directory`. Does blocking I/O."""
    try:
        return directory is not None and shutil.disk_usage(directory).free >= SPOOL_FREE_BYTES_MIN
    except OSError:
        return False


class _Written(NamedTuple):
    slot: int
    nonce: bytes
    length: int


_Piece = _Written | bytes


class SpoolFile:
    """The temporary file, with one slot for each piece. All spools share it, so that they need one descriptor."""

    def __init__(self, directory: Path | None) -> None:
        """Without a `directory`, all pieces stay in memory."""
        self._directory = directory
        self._cipher = AESGCM(AESGCM.generate_key(256))  # no simulation can observe the key, so it is not injected
        self._nonces = count()
        self._file: IO[bytes] | None = None
        self._opening = threading.Lock()
        self._slots = 0
        self._free: list[int] = []

    async def write(self, parts: Sequence[memoryview]) -> list[_Piece]:
        """Return a piece for each of `parts`, which have up to SPOOL_PIECE_BYTES. Pass each one to `free` later."""
        planned = [_Written(self._take_slot(), next(self._nonces).to_bytes(_NONCE_BYTES), len(one)) for one in parts]
        written = 0
        try:
            written = await finish_in_thread(self._write, planned, parts)
        finally:
            for unused in planned[written:]:
                self.free(unused)
        return [*planned[:written], *map(bytes, parts[written:])]

    def _take_slot(self) -> int:
        if self._free:
            return self._free.pop()
        self._slots += 1
        return self._slots - 1

    def _write(self, planned: Sequence[_Written], parts: Sequence[memoryview]) -> int:
        """Write as many of `parts` as the disk takes, and return their number."""
        if not has_room(self._directory):
            return 0
        for written, (piece, part) in enumerate(zip(planned, parts, strict=True)):
            sealed = self._cipher.encrypt(piece.nonce, part, None)
            try:
                if os.pwrite(self._descriptor(), sealed, piece.slot * _SLOT_BYTES) < len(sealed):
                    return written
            except OSError:
                return written
        return len(parts)

    def _descriptor(self) -> int:
        with self._opening:
            if self._file is None:
                self._file = tempfile.TemporaryFile(dir=self._directory, buffering=0)  # noqa: SIM115 - see `free`
            return self._file.fileno()

    def read_into(self, pieces: Sequence[_Piece], buffer: memoryview) -> None:
        """Fill the start of `buffer` with `pieces`. Does blocking I/O. Raises StoreError if the disk has lost one."""
        for piece in pieces:
            target, buffer = buffer[: _length_of(piece)], buffer[_length_of(piece) :]
            if isinstance(piece, bytes):
                target[:] = piece
                continue
            try:
                sealed = os.pread(self._descriptor(), piece.length + SEAL_OVERHEAD_BYTES, piece.slot * _SLOT_BYTES)
                self._cipher.decrypt_into(piece.nonce, sealed, None, target)
            except (OSError, InvalidTag, ValueError) as error:
                raise StoreError(f"a temporary file in {self._directory} cannot be read; check that disk") from error

    def free(self, piece: _Piece) -> None:
        """Give up a piece. The file is deleted with its last one."""
        if isinstance(piece, bytes):
            return
        self._free.append(piece.slot)
        if len(self._free) == self._slots:
            file, self._file = self._file, None
            self._slots, self._free = 0, []
            if file is not None:
                asyncio.get_running_loop().run_in_executor(None, file.close)  # deleting a large file takes time


def _length_of(piece: _Piece) -> int:
    return len(piece) if isinstance(piece, bytes) else piece.length


class Spool:
    """A queue of bytes in a `SpoolFile`. It must be closed."""

    def __init__(self, file: SpoolFile) -> None:
        self._file = file
        self._pieces: deque[_Piece] = deque()

    def __bool__(self) -> bool:
        return bool(self._pieces)

    async def write(self, data: bytes | memoryview) -> None:
        """Append `data`. If it is the only piece and a short one, it is not worth a call to the disk."""
        view = memoryview(data)
        parts = [view[at : at + SPOOL_PIECE_BYTES] for at in range(0, len(view), SPOOL_PIECE_BYTES)]
        if not self._pieces and len(view) < SPOOL_PIECE_BYTES:
            self._pieces += map(bytes, parts)
        elif parts:
            self._pieces += await self._file.write(parts)

    async def read(self) -> memoryview:
        """Remove and return the next piece. The spool must not be empty."""
        buffer = memoryview(bytearray(_length_of(self._pieces[0])))
        await self.read_into(buffer)
        return buffer

    async def read_into(self, buffer: memoryview) -> int:
        """Move the next bytes into `buffer`, and return their number, which is smaller only if the spool is empty."""
        taken: list[_Piece] = []
        length = 0
        while self._pieces and length + _length_of(self._pieces[0]) <= len(buffer):
            taken.append(self._pieces.popleft())
            length += _length_of(taken[-1])
        try:
            await finish_in_thread(self._file.read_into, taken, buffer)
        finally:
            for piece in taken:
                self._file.free(piece)
        if not self._pieces or length == len(buffer):
            return length
        divided = await self.read()
        buffer[length:] = divided[: len(buffer) - length]
        self._pieces.appendleft(bytes(divided[len(buffer) - length :]))
        return len(buffer)

    def close(self) -> None:
        while self._pieces:
            self._file.free(self._pieces.pop())
