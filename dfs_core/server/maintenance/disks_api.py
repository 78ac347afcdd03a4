"""Handle the requests about this node's disks, and tell the rest of the node when one is lost or returns."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.encoding.disk_messages import AddDisk, DiskChanged, DisksListed, ListDisks, RemoveDisk
from dfs_core.errors import InvalidInput
from dfs_core.limits import MIB
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.creation.cluster_init import capacity_of_disk
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.vault_hold import VaultHold
from dfs_core.store.disks.node_disk import NodeDisk
from dfs_core.store.disks.node_disks import NodeDisks
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.transport.exchange import Exchange

if TYPE_CHECKING:
    from dfs_core.server.startup.open_data_dir import LocalState

_CAPACITY_MAX = 1 << 56  # the sum of all disks must fit into the layout


class DisksApi:
    """Lists, adds and removes the disks of a full node or a vault."""

    def __init__(self, context: NodeContext, local: LocalState, hold: VaultHold | None) -> None:
        self._context, self._local, self._disks = context, local, local.info.disks
        self._hold = hold
        self._lost: set[Path] = set()

    async def run(self) -> None:
        """Watch the disks and move chunks between them until cancelled."""
        if self._disks is not None:
            self._disks.listen(self._chunks_changed)
            if not all(disk.works for disk in self._disks.store.disks):
                self._chunks_changed()
            await self._disks.run(self._capacity_in_layout)

    def _capacity_in_layout(self) -> int:
        member = self._context.members.member(self._context.node)
        return member.capacity if member else 0

    def _chunks_changed(self) -> None:
        assert self._disks is not None
        self._local.watched_store.forget_sample()
        self._local.chunk_store.report_unknown_changes()
        self._notice_lost_disks(self._disks)

    def _notice_lost_disks(self, disks: NodeDisks) -> None:
        events = self._context.events
        for disk in disks.store.disks:
            if not disk.works and disk.path not in self._lost:
                events.record("error", f"the disk {disk.path} cannot be used: {disk.storage.reason}")
            elif disk.works and disk.path in self._lost:
                events.record("info", f"the disk {disk.path} works again")
        self._lost = {disk.path for disk in disks.store.disks if not disk.works}
        if len(self._lost) == len(disks.store.disks):
            self._context.storage.suspect()

    @answers(ListDisks)
    async def _list(self, exchange: Exchange, _: ListDisks) -> None:
        if self._disks is not None:
            await self._disks.store.usage()
        await exchange.respond(DisksListed(self._disks.reports() if self._disks else []))

    @answers(AddDisk)
    async def _add(self, exchange: Exchange, request: AddDisk) -> None:
        disks, path = self._checked(request.path)
        if request.capacity is not None and not MIB <= request.capacity <= _CAPACITY_MAX:
            raise InvalidInput(f"a disk cannot have a capacity of {request.capacity:,} bytes: write for example 4T")
        if request.capacity is not None and path not in self._lost:  # a failed disk could hang, and `add` refuses it
            await asyncio.to_thread(capacity_of_disk, path, request.capacity)
        members = [str(each.node) for each in self._context.members.layout.members if each.listed]
        known = disks.store.disks
        disk = await disks.add(path, request.capacity, capacity_of_disk, members)
        if self._hold is not None and disk not in known and disk.last_usage.chunks:
            self._hold.search_for_roots()
        self._context.events.record("info", f"this node now keeps chunks on the disk {disk.path}")
        await self._respond(exchange, disks, disk)

    @answers(RemoveDisk)
    async def _remove(self, exchange: Exchange, request: RemoveDisk) -> None:
        disks, path = self._checked(request.path)
        disk = await disks.remove(path)
        self._context.events.record("info", f"the disk {disk.path} is removed from this node, on request")
        await self._respond(exchange, disks, disk)

    def _checked(self, path: str) -> tuple[NodeDisks, Path]:
        if self._disks is None:
            raise InvalidInput("this node keeps its chunks in object storage, so it cannot use disks")
        if not path.startswith("/") or not path.isprintable():
            raise InvalidInput(f"the path of a disk must be absolute and printable, which {path!r} is not")
        return self._disks, Path(path)

    async def _respond(self, exchange: Exchange, disks: NodeDisks, disk: NodeDisk) -> None:
        hold = self._local.backend
        has_own_limit = self._local.info.config.capacity_bytes is not None
        if isinstance(hold, DeletionHoldStore) and hold.ceiling_bytes is not None and not has_own_limit:
            hold.ceiling_bytes = disks.capacity
        beside = [str(each.path) for each in disks.beside(disk)]
        await exchange.respond(DiskChanged(disks.report(disk), disks.capacity, beside))
