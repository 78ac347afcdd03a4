"""The encoding of packs: files that hold many small chunks each.

    packs/<16 hex>          records, only ever appended; the name is the pack's id
    packs/<16 hex>.index    where the chunks of a finished pack are; without it, the pack is read instead

    record = pack id 8 | size u32 | synced u32 | address 32 | check u32 | the chunk

The id is random and begins each record, so the next record is found behind damaged bytes, and no chunk can imitate a
record. `synced` is how much of the pack was on disk when the record was written: after a crash, only records from there
on may be incomplete. `check` is the CRC-32 of the fields before it; the chunk's own check is its address.

    index = "dfsP1" | check 16 | end u32 | for each chunk: address 32, offset u32, size u32

The check is the start of the BLAKE3 digest of the rest. `end` is the size of the pack.
"""

from __future__ import annotations

import os
import struct
import zlib
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk.errors import is_damage
from dfs_core.limits import MIB
from dfs_core.model.ids import Address
from dfs_core.store.base import Buffer

ID_BYTES = 8
_HEAD = struct.Struct(f">{ID_BYTES}sII32s")
_CHECK = struct.Struct(">I")
RECORD_BYTES = _HEAD.size + _CHECK.size  # of a record without its chunk
ENTRY = struct.Struct(">32sII")  # address, offset of the chunk, its size
BLOCK_BYTES = 4096  # what a bad sector makes unreadable
_INDEX_MARKER = b"dfsP1"
_INDEX_CHECK_BYTES = 16
_INDEX_END = struct.Struct(">I")


class PackRecord(NamedTuple):
    """A record. `at` is the offset of the chunk itself."""

    digest: bytes
    at: int
    size: int
    synced: int


def encode_records(
    pack: bytes, start: int, synced: int, chunks: Sequence[tuple[Address, Buffer]]
) -> tuple[bytes, bytes]:
    """The bytes to append at offset `start` of a pack, and the entries of its index."""
    parts: list[Buffer] = []
    entries = bytearray()
    at = start
    for address, data in chunks:
        size_bytes = len(data)
        head = _HEAD.pack(pack, size_bytes, synced, address.digest)
        parts += (head, _CHECK.pack(zlib.crc32(head)), data)
        entries += ENTRY.pack(address.digest, at + RECORD_BYTES, size_bytes)
        at += RECORD_BYTES + size_bytes
    return b"".join(parts), bytes(entries)


def read_records(file: int, pack: bytes, start: int, end: int) -> Iterator[PackRecord]:
    """The records of an open pack from `start` to `end`. Damaged ones are skipped. Raises OSError."""
    at = start
    while at + RECORD_BYTES <= end:
        found = _record_at(file, pack, at, end)
        if found is None:
            at = _next_id(file, pack, at + 1, end)
            continue
        yield found
        at = found.at + found.size


def read_readable(file: int, size: int, at: int) -> bytes:
    """Read `size` bytes, or up to the end of the file, with zeros for blocks that cannot be read."""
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
            part = bytes(length)
        if not part:
            break
        data += part
    return bytes(data)


def _record_at(file: int, pack: bytes, at: int, end: int) -> PackRecord | None:
    head = read_readable(file, RECORD_BYTES, at)
    if len(head) < RECORD_BYTES or head[_HEAD.size :] != _CHECK.pack(zlib.crc32(head[: _HEAD.size])):
        return None
    found_pack, size, synced, digest = _HEAD.unpack_from(head)
    start = at + RECORD_BYTES
    return PackRecord(digest, start, size, synced) if found_pack == pack and start + size <= end else None


def _next_id(file: int, pack: bytes, start: int, end: int) -> int:
    """The offset of the next place where `pack` occurs; `end` if there is none."""
    at = start
    while at < end:
        found = read_readable(file, MIB, at).find(pack)
        if found >= 0:
            return at + found
        at += MIB - len(pack) + 1
    return end


def encode_index(end: int, entries: Buffer) -> bytes:
    """The content of an index."""
    body = b"".join((_INDEX_END.pack(end), entries))
    return _INDEX_MARKER + blake3(body).digest(_INDEX_CHECK_BYTES) + body


def decode_index(data: bytes) -> tuple[int, bytes] | None:
    """The size of the pack, and the entries. None: it is damaged."""
    check, body = data[len(_INDEX_MARKER) :][:_INDEX_CHECK_BYTES], data[len(_INDEX_MARKER) + _INDEX_CHECK_BYTES :]
    if not data.startswith(_INDEX_MARKER) or blake3(body).digest(_INDEX_CHECK_BYTES) != check:
        return None
    if (len(body) - _INDEX_END.size) % ENTRY.size:
        return None
    return _INDEX_END.unpack_from(body)[0], body[_INDEX_END.size :]
