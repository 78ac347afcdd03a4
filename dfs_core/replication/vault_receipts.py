"""The leader's side of restore points: offer the newest snapshot to each vault, and record the receipts in the log.

The vaults own their restore points, so nothing here is needed to keep one. A new leader starts from the log and the
vaults' responses. docs/internals/restore-points.md describes the design.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.catalog.query import KeptSnapshot
from dfs_core.encoding.commands import RecordReceipt
from dfs_core.encoding.peer_messages import AskReceipts, ReceiptsTold, SupersedeRestorePoints
from dfs_core.errors import DfsError
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.receipt import Receipt, has_partners
from dfs_core.model.space.fullness import is_full
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.log.changes import LogChanges
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.restore_point_offer import TIMEOUT_S, RestorePointOffers, SnapshotOutdated
from dfs_core.util.task_record import TaskRecord

STEP_S = 0.5
RETRY_S_MIN = 2.0  # doubles with each failure, because an offer reads the whole list of chunks
RETRY_S_MAX = 600.0
_DOUBLINGS_MAX = 16  # enough to reach RETRY_S_MAX
CONFIRM_S = 3600.0  # how often a vault hears that its restore point is still current
# An offer reads the list of all chunks, however few are new. A large upload causes a snapshot every minute, so it
# would slow down with the length of that list. Such snapshots are therefore offered at a limited rate of reading.
LARGE_UPLOAD_CHUNKS = 10_000  # since the last offer
LISTED_CHUNKS_PER_S = 4096


@dataclass
class _Vault:
    """What this leader has exchanged with a connected vault."""

    task: TaskRecord
    response: ReceiptsTold = field(default_factory=ReceiptsTold)  # to the last `AskReceipts`
    asked_in_state: tuple[int, int] | None = None  # the vault's boot and its count of changes; None to ask again
    last_superseding: object = None  # what was last sent in `SupersedeRestorePoints`, and in which period
    last_joint_offer: object = None  # what `_offer_jointly` has last sent for this vault
    joint_offer_at: float = 0.0
    failures: int = 0  # in a row
    retry_at: float = 0.0


class _JointOffer(NamedTuple):
    """The vaults whose offers are made together, so that the others stand in for those that are `full`."""

    vaults: tuple[NodeId, ...] = ()
    full: tuple[NodeId, ...] = ()


class _LastOffer(NamedTuple):
    """The snapshot that this leader has offered last, and the number of chunks at that time."""

    root: bytes = b""
    chunks: int = 0
    pause_ends_at: float = 0.0


def _new_vault(node: NodeId) -> _Vault:
    return _Vault(TaskRecord(f"receipts {node.short}", f"update the restore point of vault {node.short}"))


class VaultReceipts:
    """Offers restore points and collects the receipts. Does nothing unless this node is the leader."""

    def __init__(self, context: FullContext, offers: RestorePointOffers, changes: LogChanges) -> None:
        self._context = context
        self._catalog = context.catalog
        self._peers = context.peers
        self._offers = offers
        self._changes = changes
        self._vaults: dict[NodeId, _Vault] = {}
        self._joint = _JointOffer()
        self._last_offer = _LastOffer()
        self._postponed_until = math.inf
        self.outdated = b""  # the root of a snapshot that can no longer be offered
        context.tasks.add_source(self._tasks)

    def _tasks(self) -> list[TaskRecord]:
        """Return the record for each vault, unless its failed storage explains its errors."""
        return [vault.task for node, vault in self._vaults.items() if self._context.storage_of(node).state != FAILED]

    async def run(self) -> None:
        """Keep the vaults' restore points and the log's receipts up to date, until cancelled."""
        watch = self._context.watch(STEP_S)
        while True:
            next_confirmation_at = (self._context.clock.now() // CONFIRM_S + 1) * CONFIRM_S
            await watch.wait(min(next_confirmation_at, self._postponed_until))
            self._postponed_until = math.inf
            layout = self._context.members.layout
            self._vaults = {node: self._vaults.get(node) or _new_vault(node) for node in self._vaults_to_serve(layout)}
            self._joint = self._joint_offer(layout)
            await asyncio.gather(*(self._serve(node, vault, layout) for node, vault in self._vaults.items()))
            if any(vault.asked_in_state is None for vault in self._vaults.values()):
                watch.check_soon()

    def _vaults_to_serve(self, layout: Layout) -> list[NodeId]:
        """Return the vaults that are connected and have sent a report, or none if this node does not lead."""
        if not self._context.consensus.leads:
            return []
        return sorted(layout.vaults & self._peers.alive() & self._context.reports.keys())

    def _joint_offer(self, layout: Layout) -> _JointOffer:
        """Return no vaults unless one of several is full, and all that share the chunks can take an offer now."""
        reports = {node: self._context.reports[node] for node in self._vaults if node in layout.storing_nodes}
        working = {node: each for node, each in reports.items() if each.storage != FAILED}
        full = tuple(node for node, each in working.items() if is_full(each.free, each.capacity, each.chunk_bytes))
        if full and len(working) > 1 and layout.sharing_vaults <= working.keys():
            return _JointOffer(tuple(working), full)
        return _JointOffer()

    async def _serve(self, node: NodeId, vault: _Vault, layout: Layout) -> None:
        clock = self._context.clock
        if clock.now() < vault.retry_at or not self._peers.is_linked(node):
            return
        try:
            snapshots = await asyncio.to_thread(self._catalog.snapshots)
            await self._ask(node, vault)
            await self._record(node, vault, snapshots)
            if snapshots and layout.vault_copies and node in layout.storing_nodes:
                await self._offer(node, vault, snapshots[-1], layout)
            vault.failures = 0
            vault.task.succeeded()
        except DfsError as error:
            if vault.failures:  # a single one is usually a restart
                vault.task.failed(error)
            delay_s = RETRY_S_MIN * 2 ** min(vault.failures, _DOUBLINGS_MAX)
            vault.retry_at = clock.now() + min(RETRY_S_MAX, delay_s)
            vault.failures += 1
            vault.asked_in_state = None

    async def _ask(self, node: NodeId, vault: _Vault) -> None:
        """Fetch the vault's receipts if its report shows that they may have changed."""
        report = self._context.reports[node]
        state = (report.boot, report.restore_points)
        if vault.asked_in_state != state:
            vault.response = await self._peers.call(node, AskReceipts(), timeout_s=TIMEOUT_S)
            vault.asked_in_state = state
            self._context.changes.notify()

    async def _offer(self, node: NodeId, vault: _Vault, newest: KeptSnapshot, layout: Layout) -> None:
        if newest.root == self.outdated:
            return
        if await self._is_too_early(newest):
            self._postponed_until = self._last_offer.pause_ends_at
            return
        if node in self._joint.vaults:
            if node == min(self._joint.full):
                await self._offer_jointly(vault, newest, layout)
            return
        vault.last_joint_offer = None
        last_offer = vault.response.last_offer
        if not last_offer or last_offer.offer != (newest.root, layout.revision):
            await self._send([node], newest, layout)

    async def _is_too_early(self, newest: KeptSnapshot) -> bool:
        """Return whether `newest` was taken during a large upload that has gone on, soon after the last offer.

        A snapshot that one vault was offered is never too early for another, because they must complete the same one.
        """
        last = self._last_offer
        if newest.root == last.root or self._context.clock.now() >= last.pause_ends_at:
            return False
        counts = await asyncio.to_thread(self._catalog.counts)
        is_large_upload = counts.chunks - last.chunks >= LARGE_UPLOAD_CHUNKS
        return is_large_upload and await asyncio.to_thread(self._changes.exist_after, newest.taken_at)

    async def _offer_jointly(self, vault: _Vault, newest: KeptSnapshot, layout: Layout) -> None:
        """Make the offers of all vaults at once, on behalf of the full `vault`.

        They are repeated now and then until they are complete, because a chunk may reach another vault than planned.
        """
        subject, now = (newest.root, layout.revision, self._joint), self._context.clock.now()
        if subject == vault.last_joint_offer:
            if now < vault.joint_offer_at + RETRY_S_MAX:
                return
            recorded = (await asyncio.to_thread(self._catalog.receipts)).get(min(self._joint.full))
            if recorded and recorded.root == newest.root:
                return
        await self._send(self._joint.vaults, newest, layout, self._joint.full)
        vault.last_joint_offer, vault.joint_offer_at = subject, now

    async def _send(
        self, nodes: Sequence[NodeId], newest: KeptSnapshot, layout: Layout, full: Sequence[NodeId] = ()
    ) -> None:
        chunks = (await asyncio.to_thread(self._catalog.counts)).chunks
        if newest.root != self._last_offer.root:
            self._last_offer = _LastOffer(newest.root, chunks, self._context.clock.now() + chunks / LISTED_CHUNKS_PER_S)
        try:
            await self._offers.send(nodes, newest, layout, full)
        except SnapshotOutdated:
            self.outdated = newest.root
        for node in nodes:
            self._vaults[node].asked_in_state = None

    async def _record(self, node: NodeId, vault: _Vault, snapshots: Sequence[KeptSnapshot]) -> None:
        """Record the vault's receipt if it has changed. Only then are its earlier restore points superseded."""
        recorded = await asyncio.to_thread(self._catalog.receipts)
        receipt = await asyncio.to_thread(self._receipt_of, node, vault, recorded.get(node), snapshots)
        if receipt is None:
            return
        if receipt != recorded.get(node):
            await self._context.consensus.propose(RecordReceipt(self._context.token(16), node.digest, receipt))
        is_newest = bool(snapshots) and receipt.root == snapshots[-1].root
        is_current = is_newest and not await asyncio.to_thread(self._changes.exist_after, receipt.taken_at)
        period = self._context.clock.now() // CONFIRM_S  # an unchanged request is repeated once in each
        superseding = (receipt.offer, is_current, vault.asked_in_state, period)
        if receipt.is_intact and superseding != vault.last_superseding:
            chunks = await asyncio.to_thread(self._snapshot_chunks, receipt, snapshots)
            request = SupersedeRestorePoints(*receipt.offer, is_current, chunks)
            await self._peers.call(node, request, timeout_s=TIMEOUT_S)
            vault.last_superseding = superseding

    def _snapshot_chunks(self, receipt: Receipt, snapshots: Sequence[KeptSnapshot]) -> bytes:
        """Return the addresses of the snapshot of `receipt`, or nothing if it was dropped. Does blocking I/O."""
        for snapshot in snapshots:
            if snapshot.root == receipt.root:
                return b"".join(page.addresses for page in self._catalog.pages(snapshot.snapshot_id))
        return b""

    def current(self, snapshots: Sequence[KeptSnapshot]) -> dict[NodeId, Receipt]:
        """Return each vault's receipt: the recorded one, unless the vault has sent another. Does blocking I/O."""
        receipts = self._catalog.receipts()
        for node, vault in list(self._vaults.items()):
            if receipt := self._receipt_of(node, vault, receipts.get(node), snapshots):
                receipts[node] = receipt
        return receipts

    def _receipt_of(
        self, node: NodeId, vault: _Vault, recorded: Receipt | None, snapshots: Sequence[KeptSnapshot]
    ) -> Receipt | None:
        """Return the receipt of the newest restore point from which `vault` can restore this cluster.

        If there is none, the vault's last one is returned, and is marked if the vault has lost a part of it.
        """
        if vault.asked_in_state is None and not vault.response.receipts:  # the vault has not responded yet
            return recorded
        receipts_by_vault = {other_node: other.response.receipts for other_node, other in list(self._vaults.items())}
        roots = {snapshot.root for snapshot in snapshots}
        for receipt in vault.response.receipts:
            if receipt.root not in roots and not self._is_of_this_generation(receipt):
                continue  # a recovery has abandoned that state
            is_recorded = recorded is not None and receipt.offer == recorded.offer
            if is_recorded or has_partners(receipt, receipts_by_vault):
                return receipt
        return recorded.damaged() if recorded else None

    def _is_of_this_generation(self, receipt: Receipt) -> bool:
        return self._catalog.generation(receipt.taken_at).number == self._catalog.generation().number
