"""Send the snapshot pointers to the peers that lack them.

A *pointer* is a signed record that tells a recovery where a catalog snapshot starts. The same message carries the
certificate by which a node recognizes the current recovery sheet.
"""

from __future__ import annotations

from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.vault_backup import VaultBackup
from dfs_core.replication.vault_receipts import VaultReceipts

SHARE_PAUSE_S = 1.0  # matches the interval of the peers' reports


class PointerSharing:
    """Keep the peers of a full node up to date, and with them `backup`, which describes what the vaults hold."""

    def __init__(self, context: FullContext, pointers: PointerRegistry, receipts: VaultReceipts) -> None:
        self._context = context
        self._peers = context.peers
        self._pointers = pointers
        self.backup = VaultBackup(context, receipts)

    async def run(self) -> None:
        """Send the pointers until cancelled."""
        watch = self._context.watch(SHARE_PAUSE_S)
        while True:
            message = self._pointers.to_share()
            for node in sorted(self._peers_behind()):
                self._peers.notify(node, message)
                watch.check_soon()
            await self.backup.update()
            await watch.wait()

    def newest_snapshot_on(self, node: NodeId) -> int:
        """Return the number of the newest catalog snapshot that `node` knows of, according to its last report.

        Returns 0 if it has saved no snapshot pointer or is unreachable.
        """
        if node == self._context.node:
            return self._pointers.saved().snapshot
        report = self._context.reports.get(node)
        if report is None or node not in self._peers.alive():
            return 0
        return report.snapshot

    def _peers_behind(self) -> set[NodeId]:
        """Return the reachable peers whose reports lack this node's newest pointer, or the epoch of its secret."""
        reports = self._context.reports
        return {
            node
            for node in self._peers.alive() & reports.keys()
            if reports[node].snapshot < self._pointers.newest or reports[node].secret_epoch < self._pointers.epoch
        }
