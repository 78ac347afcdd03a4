"""Describe what the vaults could restore, for the leader's health report. `status` shows it as "vault backup"."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import replace

from dfs_core.catalog.query import KeptSnapshot
from dfs_core.model.audit.health import LatestSnapshot
from dfs_core.model.ids import NodeId
from dfs_core.model.receipt import Receipt, has_partners
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_chunks import SnapshotChunks
from dfs_core.replication.vault_receipts import VaultReceipts


class VaultBackup:
    """Chooses the receipt to quote, and counts the changes since its restore point."""

    def __init__(self, context: FullContext, receipts: VaultReceipts) -> None:
        self._context, self._catalog, self._receipts = context, context.catalog, receipts
        self._chunks = SnapshotChunks(context.catalog)
        self._stored = (0, 0), 0
        self._estimated_ms: dict[int, int] = {}  # by snapshot number, for snapshots without a note
        self.latest = LatestSnapshot()

    async def update(self) -> None:
        """Update `latest`. Does nothing unless this node is the leader."""
        context = self._context
        if context.consensus.leads:
            latest = await asyncio.to_thread(self._describe, context.usable_nodes(), context.failed_nodes())
            if latest != self.latest:
                self.latest = latest
                context.changes.notify()

    def _describe(self, usable: frozenset[NodeId], failed: Collection[NodeId]) -> LatestSnapshot:
        """Describe the newest restore point that a receipt vouches for. Runs in a thread."""
        catalog, vaults = self._catalog, self._context.members.layout.vaults
        kept = catalog.snapshots()
        receipts = {node: each for node, each in self._receipts.current(kept).items() if node in vaults}
        receipts |= {node: receipts[node].damaged() for node in failed if node in receipts}
        numbers = {each.root: each.number for each in kept}
        found = LatestSnapshot(
            files=catalog.counts().files,
            current=kept[-1].number if kept else 0,
            complete_on={
                node: numbers.get(receipts[node].root, 0) if node in receipts and receipts[node].is_intact else 0
                for node in sorted(vaults & usable)
            },
            chunks=self._chunks.of(kept),
            receipts=receipts,
        )
        if not receipts:
            return found
        issuer = max(sorted(receipts), key=lambda node: (*_state(node, receipts, usable), receipts[node].taken_at))
        quoted, (is_intact, is_reachable) = receipts[issuer], _state(issuer, receipts, usable)
        issuers = tuple(map(NodeId, quoted.vaults)) or (issuer,)
        found = replace(found, issuers=issuers, is_intact=is_intact, is_reachable=is_reachable)
        snapshot = next((each for each in kept if each.root == quoted.root), None)
        return self._since(replace(found, taken_ms=quoted.taken_ms), quoted.taken_at, snapshot)

    def _since(self, found: LatestSnapshot, taken_at: int, snapshot: KeptSnapshot | None) -> LatestSnapshot:
        deleted = self._catalog.deleted_since(snapshot) if snapshot else 0
        subject = taken_at, self._catalog.last_version()
        if subject != self._stored[0]:  # counting reads all versions
            self._stored = subject, self._catalog.stored_since(taken_at)
        return replace(found, newer=self._stored[1] + deleted, deleted=deleted)

    def taken_ms(self, snapshot: KeptSnapshot) -> int:
        """Return the wall clock time at which `snapshot` was taken. Does blocking I/O.

        For a snapshot of an older release this is an estimate, which is too late by the length of any outage since.
        """
        if note := self._catalog.snapshot_note(snapshot):
            return note.taken_ms
        cluster = self._catalog.cluster()
        passed_ms = cluster.log_ms - snapshot.log_ms if cluster else 0
        return self._estimated_ms.setdefault(snapshot.number, int(self._context.clock.wall() * 1000) - passed_ms)


def _state(vault: NodeId, receipts: Mapping[NodeId, Receipt], usable: frozenset[NodeId]) -> tuple[bool, bool]:
    """Return whether the restore point of `vault` is intact, and whether it is reachable, with all its partners."""
    receipt = receipts[vault]
    is_intact = receipt.is_intact and has_partners(receipt, {node: [each] for node, each in receipts.items()})
    return is_intact, usable.issuperset([vault, *map(NodeId, receipt.vaults)])
