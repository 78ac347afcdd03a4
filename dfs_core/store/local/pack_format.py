"""The on-disk format of packs, which are files that each hold many small chunks.

    packs/<16 hex>          records, append-only; the name is the pack's id
    packs/<16 hex>.index    the chunk offsets of a finished pack; if it is missing, the pack is scanned instead

    record = pack id 8 | size u32 | synced u32 | address 32 | check u32 | the chunk

Each record begins with the pack's random id, so a scan can find the next record after damaged bytes, and no chunk can
imitate a record. `synced` is how much of the pack had been fsynced when the record was written: after a crash, only
records from that offset on may be incomplete. `check` is the CRC-32 of the preceding fields; the chunk itself is
verified by its address.

    index = "dfsP1" | check 16 | end u32 | for each chunk: address 32, offset u32, size u32

Here `check` is a prefix of the BLAKE3 digest of the rest, and `end` is the size of the pack.
"""

from __future__ import annotations

import os
import struct
import zlib
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk.io_error_classification import is_damage
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer

ID_BYTES = 8
_HEAD = struct.Struct(f">{ID_BYTES}sII32s")
_CHECK = struct.Struct(">I")
RECORD_BYTES = _HEAD.size + _CHECK.size  # the size of a record's header
ENTRY = struct.Struct(">32sII")  # address, offset of the chunk, its size
BLOCK_BYTES = 4096  # the amount of data that one bad sector makes unreadable
_INDEX_MARKER = b"dfsP1"
_INDEX_CHECK_BYTES = 16
_INDEX_END = struct.Struct(">I")

OnError = Callable[[OSError], None]


class PackRecord(NamedTuple):
    """The decoded header of a record in a pack. `at` is the offset of the chunk's data, after the header."""

    digest: bytes
    at: int
    size: int
    synced: int


def encode_records(
    pack: bytes, start: int, synced: int, chunks: Sequence[tuple[Address, Buffer]]
) -> tuple[list[Buffer], bytes]:
    """Encode chunks as records. Return the parts to append to the pack at offset `start`, and their index entries."""
    parts: list[Buffer] = []
    entries = bytearray()
    at = start
    for address, data in chunks:
        size_bytes = len(data)
        head = _HEAD.pack(pack, size_bytes, synced, address.digest)
        parts += (head + _CHECK.pack(zlib.crc32(head)), data)
        entries += ENTRY.pack(address.digest, at + RECORD_BYTES, size_bytes)
        at += RECORD_BYTES + size_bytes
    return parts, bytes(entries)


def read_records(file: int, pack: bytes, start: int, end: int, on_error: OnError | None = None) -> Iterator[PackRecord]:
    """Yield the records of an open pack between offsets `start` and `end`, skipping damaged ones. May raise OSError.

    `on_error` is as for `read_readable`.
    """
    at = start
    while at + RECORD_BYTES <= end:
        found = _record_at(file, pack, at, end, on_error)
        if found is None:
            at = _next_id(file, pack, at + 1, end, on_error)
            continue
        yield found
        at = found.at + found.size


def read_readable(file: int, size: int, at: int, on_error: OnError | None = None) -> bytes:
    """Read up to `size` bytes at offset `at`. A block that cannot be read gives zeros, and a call of `on_error`."""
    data = bytearray()
    by_block = False
    while rest := size - len(data):
        start = at + len(data)
        length = min(rest, BLOCK_BYTES - start % BLOCK_BYTES) if by_block else rest
        try:
            part = os.pread(file, length, start)  # may end before a bad sector
        except OSError as error:
            if not is_damage(error):
                raise
            if not by_block:
                by_block = True
                continue
            if on_error:
                on_error(error)
            part = bytes(length)
        if not part:
            break
        data += part
    return bytes(data)


def _record_at(file: int, pack: bytes, at: int, end: int, on_error: OnError | None) -> PackRecord | None:
    head = read_readable(file, RECORD_BYTES, at, on_error)
    if len(head) < RECORD_BYTES or head[_HEAD.size :] != _CHECK.pack(zlib.crc32(head[: _HEAD.size])):
        return None
    found_pack, size, synced, digest = _HEAD.unpack_from(head)
    start = at + RECORD_BYTES
    return PackRecord(digest, start, size, synced) if found_pack == pack and start + size <= end else None


def _next_id(file: int, pack: bytes, start: int, end: int, on_error: OnError | None) -> int:
    """Return the offset of the next occurrence of the pack id `pack` from `start` on, or `end` if there is none."""
    at = start
    while at < end:
        found = read_readable(file, MIB, at, on_error).find(pack)
        if found >= 0:
            return at + found
        at += MIB - len(pack) + 1
    return end


def encode_index(end: int, entries: Buffer) -> bytes:
    """Return the content of the index file for a pack of size `end`."""
    body = b"".join((_INDEX_END.pack(end), entries))
    return _INDEX_MARKER + blake3(body).digest(_INDEX_CHECK_BYTES) + body


def decode_index(data: bytes) -> tuple[int, bytes] | None:
    """Decode an index file into the pack's size and the entries. Returns None if it is damaged."""
    check, body = data[len(_INDEX_MARKER) :][:_INDEX_CHECK_BYTES], data[len(_INDEX_MARKER) + _INDEX_CHECK_BYTES :]
    if not data.startswith(_INDEX_MARKER) or blake3(body).digest(_INDEX_CHECK_BYTES) != check:
        return None
    if (len(body) - _INDEX_END.size) % ENTRY.size:
        return None
    return _INDEX_END.unpack_from(body)[0], body[_INDEX_END.size :]
