"""The parts of a full node that keep its cluster recoverable. `startup/full_node_parts.py` builds them."""

from __future__ import annotations

from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any

from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.vault_receipts import VaultReceipts
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.gc_pause import GcPause
from dfs_core.server.recovery.introducer import Introducer
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.pointer_sharing import PointerSharing
from dfs_core.server.recovery.recovery_state import RecoveryState
from dfs_core.server.recovery.secret_rotation import Rotation
from dfs_core.server.recovery.secrets_api import SecretsApi
from dfs_core.server.recovery.snapshots_api import SnapshotsApi
from dfs_core.server.recovery.vault_comparison import VaultComparison


@dataclass(frozen=True, kw_only=True)
class RecoveryParts:
    """The parts by subject, and the tasks and handlers that they need."""

    state: RecoveryState

    # The cluster secrets, from which the recovery sheet is made.
    keyring: Keyring
    rotation: Rotation
    secrets_api: SecretsApi

    # The catalog snapshots, from which a restore starts.
    pointers: PointerRegistry
    sharing: PointerSharing
    receipts: VaultReceipts
    snapshot_worker: SnapshotWorker
    snapshots_api: SnapshotsApi

    # The work after a recovery.
    gc_pause: GcPause
    abandoned_files: AbandonedFiles
    vault_comparison: VaultComparison
    introducer: Introducer
    introduces: bool  # false in a simulation, because the introducer needs TLS

    def handlers(self) -> list[object]:
        return [self.secrets_api, self.snapshots_api, self.gc_pause]

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        """Return the coroutines that run as long as the node does."""
        tasks = [
            self.state.run(),
            self.sharing.run(),
            self.rotation.run(),
            self.abandoned_files.run(),
            self.receipts.run(),
            self.vault_comparison.run(),
        ]
        if self.introduces:
            tasks.append(self.introducer.run())
        return tasks

    async def ask_vaults(self) -> None:
        """Return once this node has tried to reach its disconnected vaults."""
        if self.introduces:
            await self.introducer.ask_once()
