"""Facts about a catalog snapshot for which the catalog's table `snapshot` has no column.

They are stored in the manifest page that lists the snapshot's root chunk, where a file's page has its secrets. Older
releases write only the marker there and never read it.
"""

from __future__ import annotations

import msgspec

_MARKER = b"root"


class SnapshotNote(msgspec.Struct, frozen=True):
    """Facts about a catalog snapshot that every full node can read without fetching a chunk."""

    taken_ms: int  # by the clock of the node that took it; log time cannot tell this, since it stops in an outage
    deleted: int  # its `CatalogReader.deleted_versions`
    log_ms: int = 0  # its log time; 0 if unknown
    base: tuple[int, int] | None = None  # `taken_ms` and `deleted` of its base, if it has one
    verified_week: int = 0  # the week of its base's age in which the holders last read their copies
    unverified: list[bytes] = []  # the holders that were unreachable then, and have not read theirs since

    def encode(self) -> bytes:
        return _MARKER + msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, data: bytes) -> SnapshotNote | None:
        """Decode a note. Returns None if an older release took the snapshot."""
        try:
            return msgspec.msgpack.decode(data.removeprefix(_MARKER), type=cls)
        except msgspec.DecodeError:
            return None
