"""Lock the cluster: record the proof of a new sheet, convert one node at a time, and then begin the sheet's epoch.

Disks keep remnants of the earlier secrets, so only the sheet's new secret may open a node, and that secret is saved
only once every full node is encrypted. Until then it exists on paper and in the requests. A node keeps nothing between
two requests: each one finds the next step from the log and the nodes, so any full node can continue after a kill.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dfs_core.crypto.recovery import RecoverySheet, recovery_authority
from dfs_core.encoding.cluster_lock_messages import AdvanceLock, LockProgress
from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock, PrepareLock
from dfs_core.encoding.peer_messages import AskSecret, HoldSecret
from dfs_core.errors import NoMajority, PeerTimeout, PeerUnreachable, Refused, StaleLayout
from dfs_core.model.cluster_lock_offer import LockObstacle, is_undecided, not_offered_text
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FINISH_LOCKING, explained
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.own_lock import KEEPERS_MIN, OwnLock
from dfs_core.server.cluster_lock.sheet_proof import SheetProof
from dfs_core.server.dispatch import answers
from dfs_core.server.lock_membership.offer import LockOffer
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.recovery.recovery_parts import RecoveryParts
from dfs_core.server.recovery.secret_rotation import TRANSFER_TIMEOUT_S
from dfs_core.transport.exchange import Exchange

_PASSING = (PeerUnreachable, PeerTimeout, StaleLayout, NoMajority)  # usual while a node restarts


class ClusterLocking:
    """Takes one step of the locking for each request of the owner."""

    def __init__(
        self,
        context: FullContext,
        info: NodeInfo,
        recovery: RecoveryParts,
        proof: SheetProof,
        offer: LockOffer,
        own: OwnLock,
    ) -> None:
        self._context, self._info, self._recovery = context, info, recovery
        self._proof, self._offer, self._own = proof, offer, own
        self._advancing = asyncio.Lock()

    @answers(AdvanceLock)
    async def _advance(self, exchange: Exchange, request: AdvanceLock) -> None:
        async with self._advancing:
            progress = await self._take_step(request.id, RecoverySheet.parse(request.sheet))
        await exchange.respond(progress)

    async def _take_step(self, request_id: bytes, sheet: RecoverySheet) -> LockProgress:
        is_current = await self._context.consensus.catch_up()
        layout = await asyncio.to_thread(self._context.catalog.layout)
        # Every node uses this order, so that two owners at once do not stop two nodes.
        nodes = sorted(each.node for each in layout.members if each.holds_secrets)
        current, epoch = await self._proof.check(sheet), sheet.secrets.current
        lock = self._recovery.state.cluster_lock
        if lock.state == "locked" and epoch == current:
            await self._proof.record("locked", sheet, epoch)
            return LockProgress("the cluster is locked", len(nodes), len(nodes), is_done=True)
        if lock.state != "locking":
            if epoch != current + 1:
                raise Refused("sheet", "this is not the new sheet: the lock needs one that 'dfs-core lock' has made")
            await self._begin(sheet, nodes, layout.revision)
            return self._progress("the sheet is proved", nodes)
        if (epoch, sheet.secrets.hash(epoch)) != (lock.epoch, lock.hash):
            raise Refused("sheet", explained("the locking has begun with another sheet", FINISH_LOCKING()))
        if not is_current:
            return self._progress("waiting for a majority of the nodes", nodes)
        convert = ConvertToLock(request_id, epoch, sheet.secrets.epochs[epoch])
        return await self._convert_next(convert, nodes) or await self._finish(sheet, nodes, layout.revision)

    def _progress(self, text: str, nodes: Sequence[NodeId]) -> LockProgress:
        return LockProgress(text, sum(map(self._reports_lock, nodes)), len(nodes))

    def _reports_lock(self, node: NodeId) -> bool:
        reports = self._info.reports
        report = reports.own if node == self._info.node else reports.of_peers.get(node)
        return bool(report and report.autolock and report.autolock.is_cluster_lock)

    async def _obstacles(self) -> list[LockObstacle]:
        await self._offer.refresh()
        return self._offer.obstacles()

    # -- the proof

    async def _begin(self, sheet: RecoverySheet, nodes: Sequence[NodeId], revision: int) -> None:
        if obstacles := await self._obstacles():
            raise Refused("obstacles", not_offered_text(obstacles))
        epoch = sheet.secrets.current
        for node in nodes:
            if await self._has_saved(node, epoch, sheet.secrets.hash(epoch)):
                raise Refused(
                    "sheet",
                    f"the new secret of this sheet has been on the disk of {self._info.names.label(node)}: make another"
                    " sheet with 'dfs-core lock'",
                )
            if not self._reports_lock(node) and (problem := await self._rehearse(node)):
                raise Refused("keepers", f"nothing was locked: {problem}")
        await self._proof.record("locking", sheet, epoch, revision)
        self._context.events.record("info", "the owner has proved to have a new recovery sheet, and the locking begins")

    async def _has_saved(self, node: NodeId, epoch: int, secret_hash: bytes) -> bool:
        """Return whether a node has the secret, which happens if a locking was given up at its very end."""
        if node == self._info.node:
            return self._recovery.keyring.get(epoch, secret_hash) is not None
        try:
            await self._context.peers.call(node, AskSecret(epoch, secret_hash), timeout_s=TRANSFER_TIMEOUT_S)
        except Refused:
            return False
        return True

    async def _rehearse(self, node: NodeId) -> str:
        """Return why too few keepers would unlock `node`, or "" if there are enough."""
        if node == self._info.node:
            prepared = await self._own.prepare()
        else:
            prepared = await self._context.peers.call(node, PrepareLock(), timeout_s=TRANSFER_TIMEOUT_S)
        if len(prepared.keepers) >= KEEPERS_MIN:
            return ""
        reasons = [f"{name} {problem}" for name, problem in prepared.problems.items()]
        return "; ".join([f"fewer than {KEEPERS_MIN} machines could unlock {self._info.names.label(node)}", *reasons])

    # -- the conversion

    async def _convert_next(self, request: ConvertToLock, nodes: Sequence[NodeId]) -> LockProgress | None:
        """Let the first node convert that the sheet does not open yet. Returns None if there is none."""
        obstacles = [] if all(map(self._reports_lock, nodes)) else await self._obstacles()
        if is_undecided(obstacles):
            return self._progress(f"waiting, because {obstacles[0].text}", nodes)
        if obstacles:
            raise Refused("obstacles", explained(not_offered_text(obstacles), FINISH_LOCKING()))
        for node in nodes:
            name = self._info.names.label(node)
            try:
                if not await self._convert(node, request):
                    return self._progress(f"encrypting {name}, which restarts", nodes)
            except _PASSING:
                return self._progress(f"waiting for {name}", nodes)
            except Refused as refused:
                if refused.reason != "keepers":
                    raise
                return self._progress(f"waiting for the keepers of {name}: {refused}", nodes)  # one has just restarted
        return None

    async def _convert(self, node: NodeId, request: ConvertToLock) -> bool:
        if node == self._info.node:
            return (await self._own.convert(request)).is_done
        return (await self._context.peers.call(node, request, timeout_s=TRANSFER_TIMEOUT_S)).is_done

    # -- the epoch

    async def _finish(self, sheet: RecoverySheet, nodes: Sequence[NodeId], revision: int) -> LockProgress:
        """Save the new secret on the converted `nodes`, and begin its epoch unless another node has joined."""
        epoch = sheet.secrets.current
        hold = HoldSecret(epoch, sheet.secrets.epochs[epoch])
        try:
            await asyncio.to_thread(self._recovery.keyring.save, hold.number, hold.secret)
            for node in nodes:
                if node != self._info.node:
                    await self._context.peers.call(node, hold, timeout_s=TRANSFER_TIMEOUT_S)
            authority = recovery_authority(sheet.secrets, epoch).certificate
            await self._proof.record("locked", sheet, epoch, revision, authority)
        except _PASSING as error:
            return self._progress(f"waiting to begin the new secret: {error}", nodes)
        except Refused as refused:
            if refused.reason not in ("state", "epoch"):  # another owner may have finished first
                raise
            return self._progress("the cluster has changed in the meantime", nodes)
        self._context.events.record("info", "the cluster is locked")
        return LockProgress("the cluster is locked", len(nodes), len(nodes), is_done=True)
