"""The content of a *segment* of a catalog snapshot: consecutive log entries, which are applied to an earlier catalog.

Applying is deterministic, also across releases, so the result has the rows of the catalog that the snapshot describes.
A segment is a sequence of records:

    index u64 | term u64 | kind u8 | length of the data u32 | data
"""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Iterable

from dfs_core.errors import IntegrityError
from dfs_core.limits import ENTRY_BYTES_MAX, MESSAGE_BYTES_MAX
from dfs_core.model.consensus.raft_types import LogEntry
from dfs_core.replication.snapshot_delta import ReadRange

_RECORD = struct.Struct(">QQBI")


def encode_entries(entries: Iterable[LogEntry]) -> bytes:
    return b"".join(_RECORD.pack(each.index, each.term, each.kind, len(each.data)) + each.data for each in entries)


async def decode_entries(read: ReadRange, after: int) -> AsyncIterator[list[LogEntry]]:
    """Yield the entries of a segment in batches. Raises IntegrityError unless they follow the log index `after`."""
    batch: list[LogEntry] = []
    at = began = 0
    while header := await read(at, _RECORD.size):
        index, term, kind, length = _RECORD.unpack(header.ljust(_RECORD.size, b"\0"))
        data = await read(at + _RECORD.size, min(length, MESSAGE_BYTES_MAX))
        if (index, len(header), len(data)) != (after + 1, _RECORD.size, length) or term >> 63:
            raise IntegrityError(f"the catalog snapshot is invalid: log entry {after + 1} is missing or malformed")
        batch.append(LogEntry(index, term, kind, data))
        at, after = at + _RECORD.size + length, index
        if at - began >= ENTRY_BYTES_MAX:
            yield batch
            batch, began = [], at
    yield batch
