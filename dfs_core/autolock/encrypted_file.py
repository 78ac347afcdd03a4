"""Encrypted files other than a node's own databases: keys, secrets, backups of its state, and snapshots in transit.

    file     "dfsE1" | salt 16 | blocks
    block    nonce 12 | up to 4,096 bytes, encrypted with AES-256-GCM | tag 16

This is the layout of gocryptfs. Each file has its own key, derived from the disk key and the salt. Each write of a
block has a new random nonce, and the block's number is its associated data. A file that was cut after a whole block
looks intact, so the content must have a check of its own.

The functions that take a path work with and without autolock.
"""

from __future__ import annotations

import errno
import io
import os
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Literal, cast

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from dfs_core.autolock.disk_key import key_for
from dfs_core.autolock.slots import derive
from dfs_core.errors import StoreError

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

PREFIX = b"dfsE1"
_HEADER_BYTES = len(PREFIX) + 16
_BLOCK_BYTES, _NONCE_BYTES, _TAG_BYTES = 4096, 12, 16
_STORED_BYTES = _NONCE_BYTES + _BLOCK_BYTES + _TAG_BYTES
_BUFFER_BYTES = 64 * _BLOCK_BYTES

BinaryFile = io.BufferedRandom  # or a BufferedReader, if the file is only read


class BlockDamaged(OSError):
    """A block of an encrypted file is not what was written."""

    def __init__(self) -> None:
        super().__init__(errno.EBADMSG, "a part of the encrypted file is damaged")


class EncryptedFile(io.RawIOBase):
    """The plaintext of the encrypted file `stored`, which is closed with it. An empty file gets its header at once."""

    def __init__(self, stored: BinaryIO, disk_key: bytes) -> None:
        self._stored, self._position = stored, 0
        header = stored.read(_HEADER_BYTES)
        if not header and stored.writable():
            header = PREFIX + secrets.token_bytes(_HEADER_BYTES - len(PREFIX))
            stored.write(header)
        self._cipher = AESGCM(derive(disk_key + header, "file"))

    def readable(self) -> bool:
        return True

    def writable(self) -> bool:
        return self._stored.writable()

    def seekable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._stored.fileno()

    def flush(self) -> None:
        self._stored.flush()

    def close(self) -> None:
        try:
            super().close()
        finally:
            self._stored.close()

    def size(self) -> int:
        blocks, rest = divmod(max(0, self._stored.seek(0, os.SEEK_END) - _HEADER_BYTES), _STORED_BYTES)
        return blocks * _BLOCK_BYTES + max(0, rest - _NONCE_BYTES - _TAG_BYTES)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        start = self.size() if whence == os.SEEK_END else self._position if whence == os.SEEK_CUR else 0
        self._position = start + offset
        return self._position

    def readinto(self, buffer: WriteableBuffer) -> int:
        view = memoryview(buffer).cast("B")
        data = self.read_at(self._position, len(view))
        view[: len(data)] = data
        self._position += len(data)
        return len(data)

    def write(self, data: ReadableBuffer) -> int:
        content = bytes(data)
        self.write_at(self._position, content)
        self._position += len(content)
        return len(content)

    def truncate(self, size: int | None = None) -> int:
        size = self._position if size is None else size
        if size < self.size():
            number, kept = divmod(size, _BLOCK_BYTES)
            tail = self.read_at(size - kept, kept)
            self._stored.truncate(_HEADER_BYTES + number * _STORED_BYTES)
            self.write_at(size - kept, tail)
        else:
            self.write_at(size, b"")
        return size

    def read_at(self, offset: int, length: int) -> bytes:
        """Return a range, which is short only at the end of the file. Raises BlockDamaged."""
        end = min(offset + length, self.size())
        if end <= offset:
            return b""
        numbers = range(offset // _BLOCK_BYTES, -(-end // _BLOCK_BYTES))
        self._stored.seek(_HEADER_BYTES + numbers.start * _STORED_BYTES)
        plain = b"".join(self._decrypt(number, self._stored.read(_STORED_BYTES)) for number in numbers)
        return plain[offset % _BLOCK_BYTES :][: end - offset]

    def write_at(self, offset: int, data: bytes) -> None:
        """Write a range. A gap before it is filled with zeros. Raises BlockDamaged for a partly replaced block."""
        if offset > (size := self.size()):
            offset, data = size, bytes(offset - size) + data
        first, kept = divmod(offset, _BLOCK_BYTES)
        end = offset + len(data)
        plain = self.read_at(offset - kept, kept) + data + self.read_at(end, -end % _BLOCK_BYTES)
        self._stored.seek(_HEADER_BYTES + first * _STORED_BYTES)
        for number, start in enumerate(range(0, len(plain), _BLOCK_BYTES), first):
            self._stored.write(self._encrypt(number, plain[start : start + _BLOCK_BYTES]))
        self._stored.flush()

    def _encrypt(self, number: int, plain: bytes) -> bytes:
        nonce = secrets.token_bytes(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, plain, number.to_bytes(8, "big"))

    def _decrypt(self, number: int, block: bytes) -> bytes:
        try:
            return self._cipher.decrypt(block[:_NONCE_BYTES], block[_NONCE_BYTES:], number.to_bytes(8, "big"))
        except (InvalidTag, ValueError):
            raise BlockDamaged from None


def open_private(path: Path, mode: Literal["rb", "wb", "r+b"]) -> BinaryFile:
    """Open a file whose content must not lie in the clear in a directory with autolock, and return its plaintext."""
    disk_key = key_for(path)
    if disk_key is None:
        return cast(BinaryFile, path.open(mode))
    plain = EncryptedFile(path.open("w+b" if mode == "wb" else mode), disk_key)
    return cast(BinaryFile, (io.BufferedReader if mode == "rb" else io.BufferedRandom)(plain, _BUFFER_BYTES))


def content_size(path: Path) -> int:
    """Return the size of the plaintext of a file that `open_private` has written."""
    with open_private(path, "rb") as file:
        return file.seek(0, os.SEEK_END)


def to_stored(path: Path, content: bytes) -> bytes:
    """Return what to write to the small file `path`, so that `from_stored` gives `content`."""
    disk_key = key_for(path)
    if disk_key is None:
        return content
    stored = io.BytesIO()
    with EncryptedFile(stored, disk_key) as file:
        file.write_at(0, content)
        return stored.getvalue()


def from_stored(path: Path, stored: bytes) -> bytes:
    """Return the content of the small file `path`, which holds `stored`. It is empty if the file is damaged.

    Raises NodeLocked or StoreError if the key is missing.
    """
    if not stored.startswith(PREFIX):
        return stored
    disk_key = key_for(path)
    if disk_key is None:
        raise StoreError(f"{path} is encrypted, but is not in the data directory that has its key: move it back")
    with EncryptedFile(io.BytesIO(stored), disk_key) as file:
        try:
            return file.read_at(0, len(stored))
        except BlockDamaged:
            return b""
