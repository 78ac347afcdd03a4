"""Tell the chunks of catalog snapshots from those of files."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.catalog.query import CatalogReader, KeptSnapshot
from dfs_core.limits import SNAPSHOTS_KEPT


class SnapshotChunks:
    """Reads the addresses of snapshots' chunks, and remembers the last result. Its methods do blocking I/O."""

    def __init__(self, catalog: CatalogReader) -> None:
        self._catalog = catalog
        self._last: tuple[Sequence[KeptSnapshot], frozenset[bytes]] = ([], frozenset())

    def of(self, snapshots: Sequence[KeptSnapshot]) -> frozenset[bytes]:
        if snapshots != self._last[0]:
            chunks = (address for each in snapshots for address, _ in self._catalog.chunks_of(each.snapshot_id))
            self._last = snapshots, frozenset(chunks)
        return self._last[1]

    def of_newest(self) -> frozenset[bytes]:
        """Return the chunks of the snapshots to which the nodes keep pointers."""
        return self.of(self._catalog.snapshots()[-SNAPSHOTS_KEPT:])
