"""Follow what the catalog records about recovery: the cluster secrets, and the generation of the log.

The catalog is the source of truth. The keyring has one secret for each *epoch*, and each rotation starts a new epoch.
A recovery starts a new *generation*, in which garbage collection is paused at first (`gc_pause.py`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from dfs_core.catalog.apply_context import ApplyResult, RecoveryChanged
from dfs_core.catalog.query import GenerationRecord, SecretEpochRecord
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.vault_comparison import VaultComparison

_log = logging.getLogger(__name__)


class RecoveryState:
    """Pass each change of these records on to the parts of a full node that depend on them."""

    def __init__(
        self,
        context: FullContext,
        keyring: Keyring,
        pointers: PointerRegistry,
        vault_comparison: VaultComparison,
        abandoned_files: AbandonedFiles,
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._keyring = keyring
        self._pointers = pointers
        self._vault_comparison = vault_comparison
        self._abandoned_files = abandoned_files
        self._changed = asyncio.Event()
        self.cluster_lock = ClusterLock()
        self.is_gc_paused = False
        self.is_rolled_back = False  # the pause began because log entries were lost, and not with a recovery

    def load(self) -> None:
        """Read the catalog. Does blocking I/O. Raises StoreError if this node's secrets belong to another cluster."""
        self._update(*self._read())

    async def refresh(self) -> None:
        """Reload from the catalog the cluster secrets, the cluster lock, and whether garbage collection is paused."""
        self._update(*await asyncio.to_thread(self._read))

    async def run(self) -> None:
        """Refresh after each change, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            await self.refresh()

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Schedule a refresh if the applied entries changed the recovery state. Runs in the event loop."""
        if any(isinstance(change, RecoveryChanged) for result in results for change in result.changes):
            self._changed.set()

    def reload_soon(self) -> None:
        """Schedule a refresh after a snapshot has replaced the catalog."""
        self._changed.set()
        self._abandoned_files.reload_soon()

    def _read(self) -> tuple[Sequence[SecretEpochRecord], GenerationRecord, ClusterLock]:
        return self._catalog.secret_epochs(), self._catalog.generation(), self._catalog.cluster_lock()

    def _update(self, epochs: Sequence[SecretEpochRecord], generation: GenerationRecord, lock: ClusterLock) -> None:
        self.cluster_lock = lock
        self.is_gc_paused = generation.held
        self.is_rolled_back = generation.is_rolled_back
        self._vault_comparison.follow(generation)
        earlier_epoch = self._keyring.current
        self._keyring.follow(epochs)
        if self._keyring.current != earlier_epoch:
            _log.info("version %d of the cluster secret (epoch) is now active", self._keyring.current)
        epoch, authority = self._keyring.authority
        if authority:
            self._pointers.set_authority(epoch, authority)
        self._context.changes.notify()
