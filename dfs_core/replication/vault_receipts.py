"""The leader's side of restore points: offer the newest snapshot to each vault, and record the receipts in the log.

The vaults own their restore points, so nothing here is needed to keep one. A new leader starts from the log and the
vaults' responses. docs/internals/restore-points.md describes the design.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from dfs_core.catalog.query import KeptSnapshot
from dfs_core.encoding.commands import RecordReceipt
from dfs_core.encoding.peer_messages import AskReceipts, ReceiptsTold, SupersedeRestorePoints
from dfs_core.errors import DfsError
from dfs_core.model.copies.layout import LEVEL_RECEIPTS, Layout, members_below
from dfs_core.model.ids import NodeId
from dfs_core.model.receipt import Receipt, has_partners
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.log.changes import LogChanges
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.restore_point_offer import TIMEOUT_S, RestorePointOffers, SnapshotOutdated
from dfs_core.util.task_record import TaskRecord

STEP_S = 0.5
RETRY_S_MIN, RETRY_S_MAX = 2.0, 600.0  # an offer reads the whole list of chunks
CONFIRM_S = 3600.0  # how often a vault hears that its restore point is still current


@dataclass
class _Vault:
    """What this leader has exchanged with a connected vault."""

    task: TaskRecord
    told: ReceiptsTold = field(default_factory=ReceiptsTold)
    asked: tuple[int, int] | None = None  # the vault's incarnation and its count of changes, when it was asked
    superseded: object = None  # what was last sent in `SupersedeRestorePoints`, and when
    failures: int = 0
    not_before: float = 0.0


def _new_vault(node: NodeId) -> _Vault:
    return _Vault(TaskRecord(f"receipts {node.short}", f"update the restore point of vault {node.short}"))


class VaultReceipts:
    """Offers restore points and collects the receipts. Does nothing unless this node is the leader."""

    def __init__(
        self, context: FullContext, offers: RestorePointOffers, levels: FeatureLevels, changes: LogChanges
    ) -> None:
        self._context, self._catalog, self._peers = context, context.catalog, context.peers
        self._offers, self._levels, self._changes = offers, levels, changes
        self._vaults: dict[NodeId, _Vault] = {}
        self.outdated = b""  # the root of a snapshot that can no longer be offered
        context.tasks.add_source(self._tasks)

    def issues_receipts(self, vault: NodeId) -> bool:
        """Return False if `vault` is known to run a release without restore points."""
        report = self._context.reports.get(vault)
        return report is None or report.level >= LEVEL_RECEIPTS

    def _tasks(self) -> list[TaskRecord]:
        """Return the record for each vault, unless its failed storage explains its errors."""
        return [vault.task for node, vault in self._vaults.items() if self._context.storage_of(node).state != FAILED]

    async def run(self) -> None:
        """Keep the vaults' restore points and the log's receipts up to date, until cancelled."""
        watch = self._context.watch(STEP_S)
        while True:
            await watch.wait((self._context.clock.now() // CONFIRM_S + 1) * CONFIRM_S)
            layout, reports = self._context.members.layout, self._context.reports
            vaults = layout.vaults & self._peers.alive() & reports.keys() if self._context.consensus.leads else ()
            self._vaults = {node: self._vaults.get(node) or _new_vault(node) for node in sorted(vaults)}
            await asyncio.gather(*(self._serve(node, vault, layout) for node, vault in self._vaults.items()))
            if any(vault.asked is None and self.issues_receipts(node) for node, vault in self._vaults.items()):
                watch.check_soon()

    async def _serve(self, node: NodeId, vault: _Vault, layout: Layout) -> None:
        clock = self._context.clock
        if clock.now() < vault.not_before or not self._peers.supports(node, AskReceipts):
            return
        try:
            kept = await asyncio.to_thread(self._catalog.snapshots)
            await self._ask(node, vault)
            await self._record(node, vault, kept)
            if kept and layout.vault_copies and node in layout.storing_nodes:
                await self._offer(node, vault, kept[-1], layout)
            vault.failures = 0
            vault.task.succeeded()
        except DfsError as error:
            if vault.failures:  # a single one is usually a restart
                vault.task.failed(error)
            vault.not_before = clock.now() + min(RETRY_S_MAX, RETRY_S_MIN * 2 ** min(vault.failures, 16))
            vault.failures, vault.asked = vault.failures + 1, None

    async def _ask(self, node: NodeId, vault: _Vault) -> None:
        report = self._context.reports[node]
        if vault.asked != (report.boot, report.restore_points):
            told = await self._peers.call(node, AskReceipts(), timeout_s=TIMEOUT_S)
            vault.told, vault.asked = told, (report.boot, report.restore_points)
            self._context.changes.notify()

    async def _offer(self, node: NodeId, vault: _Vault, newest: KeptSnapshot, layout: Layout) -> None:
        last = vault.told.last_offer
        if newest.root == self.outdated or (last and last.offer == (newest.root, layout.revision)):
            return
        try:
            await self._offers.send(node, newest, layout)
        except SnapshotOutdated:
            self.outdated = newest.root
        vault.asked = None

    async def _record(self, node: NodeId, vault: _Vault, kept: Sequence[KeptSnapshot]) -> None:
        """Record the vault's receipt if it has changed. Only then are its earlier restore points superseded."""
        recorded = await asyncio.to_thread(self._catalog.receipts)
        receipt = await asyncio.to_thread(self._receipt_of, node, vault, recorded.get(node), kept)
        if receipt is None:
            return
        if receipt != recorded.get(node) and await self._can_record():
            await self._context.consensus.propose(RecordReceipt(self._context.token(16), node.digest, receipt))
        is_newest = bool(kept) and receipt.root == kept[-1].root
        is_current = is_newest and not await asyncio.to_thread(self._changes.exist_after, receipt.taken_at)
        subject = receipt.offer, is_current, vault.asked, self._context.clock.now() // CONFIRM_S
        if receipt.is_intact and subject != vault.superseded:
            chunks = await asyncio.to_thread(self._snapshot_chunks, receipt, kept)
            request = SupersedeRestorePoints(*receipt.offer, is_current, chunks)
            await self._peers.call(node, request, timeout_s=TIMEOUT_S)
            vault.superseded = subject

    def _snapshot_chunks(self, receipt: Receipt, kept: Sequence[KeptSnapshot]) -> bytes:
        """Return the addresses of the snapshot of `receipt`, or nothing if it was dropped. Does blocking I/O."""
        for snapshot in kept:
            if snapshot.root == receipt.root:
                return b"".join(page.addresses for page in self._catalog.pages(snapshot.snapshot_id))
        return b""

    async def _can_record(self) -> bool:
        """Raise the feature level if all nodes support it, and return whether the log can record receipts."""
        layout, level = await self._levels.read()
        if level < LEVEL_RECEIPTS and not members_below(layout, LEVEL_RECEIPTS, self._levels.member_levels()):
            await self._levels.require(LEVEL_RECEIPTS)
            return True
        return level >= LEVEL_RECEIPTS

    def current(self, kept: Sequence[KeptSnapshot]) -> dict[NodeId, Receipt]:
        """Return each vault's receipt: the recorded one, unless the vault has sent another. Does blocking I/O."""
        receipts = self._catalog.receipts()
        for node, vault in list(self._vaults.items()):
            if receipt := self._receipt_of(node, vault, receipts.get(node), kept):
                receipts[node] = receipt
        return receipts

    def _receipt_of(
        self, node: NodeId, vault: _Vault, recorded: Receipt | None, kept: Sequence[KeptSnapshot]
    ) -> Receipt | None:
        """Return the receipt of the newest restore point from which `vault` can restore this cluster.

        If there is none, the vault's last one is returned, and is marked if the vault has lost a part of it.
        """
        if vault.asked is None and not vault.told.receipts:
            return recorded
        issued = {each: other.told.receipts for each, other in list(self._vaults.items())}
        roots, generation = {each.root for each in kept}, self._catalog.generation
        for receipt in vault.told.receipts:
            if receipt.root not in roots and generation(receipt.taken_at).number != generation().number:
                continue  # a recovery has abandoned that state
            if (recorded and receipt.offer == recorded.offer) or has_partners(receipt, issued):
                return receipt
        return recorded.damaged() if recorded else None
