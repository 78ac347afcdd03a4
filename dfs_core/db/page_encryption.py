"""Encrypt and authenticate every page of a database and of its write-ahead log, with SQLite3 Multiple Ciphers.

The scheme is its `chacha20`: ChaCha20 and Poly1305 under one-time keys. The last 32 bytes of a page are a random nonce
and the tag, which does the work of a page checksum. The first 24 bytes of the file are not encrypted: an unused salt
and the page size. The checksums in a write-ahead log cover the encrypted pages, so `wal_check` needs no key.

Decision 0120 says why this library was chosen.
"""

from __future__ import annotations

import struct
import sys
from pathlib import Path

import apsw
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import ChaCha20

from dfs_core.autolock.slots import derive
from dfs_core.errors import StoreError
from dfs_core.util.installation import how_to_install

HAS_WHEEL = sys.version_info < (3, 15)  # as in pyproject.toml
VFS = "multipleciphers-unix"
SQLITE_HEADER = b"SQLite format 3\0"
_CLEAR_BYTES = 24  # at the start of page 1
_NONCE_BYTES = _TAG_BYTES = 16
_BLOCK_BYTES, _COUNTER_END = 64, 2**32  # of ChaCha20


def is_supported() -> bool:
    return VFS in apsw.vfs_names()


def require_support() -> None:
    """Raise StoreError unless SQLite can encrypt. One that cannot would silently ignore the key."""
    if is_supported():
        return
    if not HAS_WHEEL:
        raise StoreError("autolock needs Python 3.11 to 3.14: install dfs with one of these, or from its package")
    raise StoreError(
        f"autolock needs the Python package apsw-sqlite3mc, but the package apsw has replaced its files in"
        f" {Path(apsw.__file__).parent}. Uninstall both, then {how_to_install('apsw-sqlite3mc!=3.54.0.0')}"
    )


def _page_key(disk_key: bytes) -> bytes:
    return derive(disk_key, "databases")


def key_text(disk_key: bytes) -> str:
    """Return the key as `PRAGMA key` and `ATTACH` take it. A raw key is not stretched at each connection."""
    return f"raw:{_page_key(disk_key).hex()}"


def choose_cipher(connection: apsw.Connection) -> None:
    """Select the cipher for the databases that the connection opens. The library's default may change."""
    connection.execute("SELECT sqlite3mc_config('default:cipher', 'chacha20')").fetchall()


def set_key(connection: apsw.Connection, disk_key: bytes) -> None:
    """Make a new connection encrypt and decrypt its database."""
    connection.pragma("cipher", "chacha20")
    connection.pragma("key", key_text(disk_key))


def decrypt_page(disk_key: bytes, number: int, page: bytes) -> bytes:
    """Return the plaintext of page `number` without checking its tag. SQLite would refuse a damaged page."""
    end = len(page) - _NONCE_BYTES - _TAG_BYTES
    nonce = page[end:-_TAG_BYTES]
    counter = int.from_bytes(nonce[12:], "little") ^ number
    one_time = _chacha20(_page_key(disk_key), nonce[:12], counter, bytes(64))
    clear = _CLEAR_BYTES if number == 1 else 0
    plain = page[:clear] + _chacha20(one_time[32:], nonce[:12], counter + 1, page[clear:end]) + page[end:]
    if number == 1:
        plain = SQLITE_HEADER + plain[len(SQLITE_HEADER) :]
    return plain


def _chacha20(key: bytes, nonce: bytes, counter: int, data: bytes) -> bytes:
    counter %= _COUNTER_END
    before_wrap = (_COUNTER_END - counter) * _BLOCK_BYTES
    if len(data) > before_wrap:  # the counter of Multiple Ciphers wraps around, which `cryptography` refuses
        return _chacha20(key, nonce, counter, data[:before_wrap]) + _chacha20(key, nonce, 0, data[before_wrap:])
    start = struct.pack("<I", counter) + nonce
    return Cipher(ChaCha20(key, start), None).encryptor().update(data)
