"""Serve the holder of the recovery sheet, who restores a cluster from the nodes that are left.

A *pointer* is a signed record that tells a recovery where a catalog snapshot starts.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.peer_messages import (
    AskRecovery,
    Introduce,
    RecoveryKept,
)
from dfs_core.errors import NotAllowed, Refused
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.server.recovery.running_full_nodes import connected_full_nodes, running_too_old
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.transport.exchange import Exchange


class PointersApi:
    """List the pointers to catalog snapshots, or accept a member list.

    The TLS handshake has already proved that the sender has the key that is derived from the recovery sheet.
    """

    def __init__(
        self,
        context: NodeContext,
        pointers: PointerRegistry,
        names: NameRegistry,
        *,
        arrivals: bool,
        disks: NodeDisks | None,
    ) -> None:
        """`arrivals` is true on a vault with a deletion hold, which records when each snapshot arrived."""
        self._context = context
        self._members = context.members
        self._events = context.events
        self._pointers = pointers
        self._names = names
        self._arrivals = arrivals
        self._disks = disks
        self._follows_log = isinstance(context, FullContext)  # a full node takes members only from its catalog

    @answers(AskRecovery)
    async def _list_pointers(self, exchange: Exchange, request: AskRecovery) -> None:
        connected: list[str] = []
        too_old: list[str] = []
        if request.with_full_nodes:
            context = self._context
            connected, too_old = await asyncio.gather(connected_full_nodes(context), running_too_old(context))
        pointers = [pointer.encode() for pointer in self._pointers.pointers]
        disks = self._disks.reports() if self._disks else []
        lost_disks = [disk.path for disk in disks if disk.is_lost]
        full_nodes, names = [*connected, *too_old], self._names.to_save()
        await exchange.respond(RecoveryKept(pointers, self._arrivals, lost_disks, full_nodes, too_old, names))

    @answers(Introduce)
    async def _accept_members(self, exchange: Exchange, request: Introduce) -> None:
        if self._follows_log:
            raise NotAllowed("the member list was refused: a full node accepts member lists only from its log")
        if self._members.refuses(request.members):
            raise Refused("rival", "the member list was refused: this node belongs to another restore")
        if request.members.revision < self._members.revision:
            raise Refused(
                "stale", f"the member list was refused: this node has a newer one, of revision {self._members.revision}"
            )
        if self._members.offer(request.members):
            self._events.record(
                "warning", "this node accepted a new member list from a holder of the recovery sheet's key"
            )
        self._pointers.set_authority(request.epoch, request.authority)
