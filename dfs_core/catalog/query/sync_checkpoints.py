"""The query for the checkpoint of a sync base."""

from __future__ import annotations

from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.model.copies.layout import LEVEL_SYNC_CHECKPOINTS
from dfs_core.model.sync_checkpoint import CheckpointRow


class SyncCheckpointQueries(ConnectionPool):
    """The queries of `CatalogReader` about the checkpoints of syncs."""

    def sync_checkpoint(self, base: bytes) -> CheckpointRow | None:
        """Return the checkpoint of the sync base with the id `base`, or None if the catalog has none."""
        with self._borrowed() as connection:
            if counter(connection, "level") < LEVEL_SYNC_CHECKPOINTS:
                return None
            row = connection.execute("SELECT * FROM sync_checkpoint WHERE base = ?", (base,)).fetchone()
        return CheckpointRow(*row) if row else None
