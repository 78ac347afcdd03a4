"""The encrypted record layer of a lane (a connection for chunk data), with one key for each direction.

See docs/internals/protocol.md, "Lanes".

    secret   32 random bytes, exchanged under TLS, used for one connection
    key      BLAKE3 derive_key(secret), with a different context for each direction
    cipher   AES-256-GCM, or ChaCha20-Poly1305 (`chacha`), agreed together with the secret
    record   length u32 | ciphertext | tag 16; the length covers the rest, and is the associated data
    nonce    number of the record u96, from 0

No nonce is used twice with a key. A record that is modified, replayed, dropped, reordered or reflected fails to
decrypt. Both classes release the GIL while they work, so call them in threads.
"""

from __future__ import annotations

import struct

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from dfs_core.errors import SealBroken
from dfs_core.limits import RECORD_BYTES_MAX, SEAL_OVERHEAD_BYTES

HEADER_BYTES = 4
OVERHEAD_BYTES = HEADER_BYTES + SEAL_OVERHEAD_BYTES
_LENGTH = struct.Struct(">I")
_FROM_DIALLER = "dfs v1 lane, from the dialler"
_FROM_LISTENER = "dfs v1 lane, from the listener"


class RecordWriter:
    """Encrypts the outgoing records of a lane, which is a connection between nodes that carries only chunk data."""

    def __init__(self, secret: bytes, *, dialled: bool, chacha: bool = False) -> None:
        """Derive the sending key. `dialled` is true if this side opened the connection."""
        self._cipher = _cipher(secret, dialled, chacha)
        self._count = 0

    def seal(self, data: bytes | memoryview, buffer: memoryview) -> memoryview:
        """Encrypt `data` (at most RECORD_BYTES_MAX bytes) into the start of `buffer`, and return the record."""
        header, record = _LENGTH.pack(len(data) + SEAL_OVERHEAD_BYTES), buffer[: len(data) + OVERHEAD_BYTES]
        record[:HEADER_BYTES] = header
        self._cipher.encrypt_into(_nonce(self._count), data, header, record[HEADER_BYTES:])
        self._count += 1
        return record


class RecordReader:
    """Decrypts the incoming records of a lane, which is a connection between nodes that carries only chunk data."""

    def __init__(self, secret: bytes, *, dialled: bool, chacha: bool = False) -> None:
        """Derive the receiving key. `dialled` is true if this side opened the connection."""
        self._cipher = _cipher(secret, not dialled, chacha)
        self._count = 0

    def open(self, record: memoryview, target: memoryview) -> None:
        """Decrypt a complete record into `target`.

        Raises SealBroken if it was modified, is not the next record, or its content is not exactly as long as `target`.
        """
        header = bytes(record[:HEADER_BYTES])
        if header != _LENGTH.pack(len(target) + SEAL_OVERHEAD_BYTES) or len(record) != len(target) + OVERHEAD_BYTES:
            raise SealBroken("cannot decrypt chunk data from a peer: a record has an unexpected length")
        try:
            self._cipher.decrypt_into(_nonce(self._count), record[HEADER_BYTES:], header, target)
        except InvalidTag:
            raise SealBroken(
                "chunk data from a peer cannot be decrypted; it may have been altered in transit"
            ) from None
        self._count += 1


def length_of(header: bytes | memoryview) -> int:
    """Return the content length of a record from its header. Raises SealBroken if the length is out of range."""
    (length,) = _LENGTH.unpack(header)
    if not SEAL_OVERHEAD_BYTES <= length <= RECORD_BYTES_MAX + SEAL_OVERHEAD_BYTES:
        raise SealBroken(f"cannot decrypt chunk data from a peer: a record has an invalid length of {length} bytes")
    return int(length) - SEAL_OVERHEAD_BYTES


def _cipher(secret: bytes, from_dialler: bool, chacha: bool) -> AESGCM | ChaCha20Poly1305:
    context = _FROM_DIALLER if from_dialler else _FROM_LISTENER
    key = blake3(secret, derive_key_context=context).digest()
    return ChaCha20Poly1305(key) if chacha else AESGCM(key)


def _nonce(count: int) -> bytes:
    return count.to_bytes(12, "big")
