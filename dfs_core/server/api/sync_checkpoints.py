"""Keep one version number for each sync base that uses this node (`sync/record/sync_checkpoint.py`).

The numbers are stored in the node's own state, so that a rollback of its disk also rolls them back.
"""

from __future__ import annotations

import asyncio
import threading

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.sync_checkpoint_messages import BASE_ID_BYTES, GetSyncCheckpoint, SyncCheckpointFound
from dfs_core.errors import InvalidInput
from dfs_core.server.dispatch import answers
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

CHECKPOINTS_MAX = 4096  # beyond this, the one that was advanced longest ago is dropped
_DOCUMENT = "sync checkpoints"  # in state.sqlite


class SyncCheckpointsApi:
    """Reads and advances the checkpoints of sync bases. Each full node has one instance."""

    def __init__(self, catalog: CatalogReader, state: NodeState) -> None:
        self._catalog = catalog
        self._document = SavedDocument(state, _DOCUMENT, dict[bytes, int])
        self._lock = threading.Lock()

    @answers(GetSyncCheckpoint)
    async def _get(self, exchange: Exchange, request: GetSyncCheckpoint) -> None:
        if len(request.base) != BASE_ID_BYTES:
            raise InvalidInput(f"the id of a sync base must be {BASE_ID_BYTES} bytes")
        await exchange.respond(SyncCheckpointFound(await asyncio.to_thread(self._checkpoint, request)))

    def _checkpoint(self, request: GetSyncCheckpoint) -> int:
        with self._lock:
            last_version = self._catalog.last_version()
            saved = self._document.load() or {}
            version = saved.pop(request.base, 0)
            if request.advance and version != last_version:
                newest = [*saved.items(), (request.base, last_version)][-CHECKPOINTS_MAX:]
                self._document.save(dict(newest))
                return last_version
            return min(version, last_version)  # the catalog alone may have been rolled back
