"""The hold of a vault in its node: how long it lasts, who may end it, and the alarms that the vault raises by itself.

All of this is decided on the vault's machine: by its settings, its running time and its disk. Full nodes may be in the
hands of the one against whom the vault holds its chunks, so nothing that they say makes the hold shorter.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from pathlib import Path

from dfs_core.advice import FIT_CAPACITY, HOLD, SEE_HELD, advised
from dfs_core.clock import Clock
from dfs_core.encoding.admin_messages import FindHeld, HeldDay, HeldFound
from dfs_core.encoding.peer_messages import Arrival, ArrivalsTold, AskArrivals
from dfs_core.errors import ConfigError, DfsError, NotAllowed, StoreError
from dfs_core.limits import ARRIVALS_MAX
from dfs_core.model.ids import Address
from dfs_core.replication.events import EventBus
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.workers.catalog_snapshots import BYTES_S
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.status import NodeFacts
from dfs_core.server.config import CONFIG_NAME, NodeConfig
from dfs_core.store.base import ChunkStore
from dfs_core.store.data_dir import HOLDING, DataFolder
from dfs_core.store.deletion_hold import HoldingStore
from dfs_core.store.deletion_hold_index import HELD_NAME, HeldIndex, Root, open_held, read_roots
from dfs_core.store.snapshot_arrivals import Noted
from dfs_core.store.vault_reader import open_past
from dfs_core.transport.exchange import Exchange

DAY_S = 86_400.0
HOLD_S_DEFAULT = 30 * DAY_S  # of a new vault
LOOK_S = 60.0
MUCH = 0.1  # of what the vault has, ordered away within a day
SNAPSHOTS_BYTES = int(BYTES_S * DAY_S)  # replaced catalog snapshots are ordered away every day
NO_SNAPSHOT_S = 2 * DAY_S
ALONE_S = 3600.0
SEARCH_PACE = 2.0  # a step of looking for snapshots is followed by a pause this many times as long
_END = object()


async def with_hold(store: ChunkStore, folder: DataFolder, config: NodeConfig, clock: Clock) -> ChunkStore:
    """`store`, or a `HoldingStore` on a vault that has a hold.

    New vaults have one. One that was made by an older program gets it with the setting `hold`. Other nodes ignore the
    setting `capacity`: DFS_CAPACITY may still be set from their 'init' or 'join'. ConfigError: only vaults have a hold.
    """
    marker = folder.marker
    if marker.role != "vault":
        if config.hold:
            raise ConfigError(f"{folder.path}: 'hold' is a setting of vaults; this is a {marker.role} node")
        return store
    if marker.format < HOLDING and not config.hold_s:
        return store
    await asyncio.to_thread(folder.hold)
    index = await asyncio.to_thread(open_held, folder.path / HELD_NAME)
    hold_s = HOLD_S_DEFAULT if index.hold_s is None else index.hold_s  # settings may be lost, the hold must not be
    await asyncio.to_thread(index.set_hold, hold_s if config.hold_s is None else config.hold_s)
    ceiling_bytes = marker.capacity if config.capacity_bytes is None else config.capacity_bytes
    holding = HoldingStore(store, index, clock, ceiling_bytes=ceiling_bytes)
    holding.set_capacity(ceiling_bytes)
    return holding


class VaultHold:
    """Lets the hold of this vault pass, and raises alarms."""

    def __init__(self, context: NodeContext, store: HoldingStore, facts: NodeFacts) -> None:
        self.store, self._index, self._facts = store, store.index, facts
        self._events, self._clock, self._members = context.events, context.clock, context.members
        self._peers, self._near_at = context.peers, context.clock.now()
        self._alarms: dict[str, str] = {}
        facts.hold_s = self._index.hold_s or 0.0

    def alarms(self) -> list[str]:
        return list(self._alarms.values())

    async def note_known_roots(self, roots: Mapping[Address, int]) -> None:
        """Note the roots of snapshots, with their sizes, that the record of arrivals lacks. `run` finds all others."""
        await self.store.take_over_notes()
        for root, size_bytes in roots.items():
            if await self.store.has(root):  # the first record counts
                now = self.store.up_s, self._clock.wall()
                await asyncio.to_thread(self._index.add_root, root, size_bytes, *now)

    async def run(self) -> None:
        """Work for ever."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.store.run(self._freed))
            group.create_task(self._watch())
            if not self._index.notes.are_complete:
                group.create_task(self._find_roots())

    async def _find_roots(self) -> None:
        """Note the roots among all chunks, once: without them, what a vault has cannot be had back."""
        notes = self._index.notes
        notes.begin()
        while not notes.are_complete:
            try:
                past = await asyncio.to_thread(open_past, self._facts.config.chunks or self._index.path.parent)
                await self._note_roots(past.look_through())
                notes.finish()
            except DfsError as error:
                self._events.record("warning", f"this vault cannot look for catalog snapshots yet: {error}")
            await self._clock.sleep(LOOK_S)

    async def _note_roots(self, found: Iterator[Root | None]) -> None:
        while True:
            began = self._clock.now()
            root = await asyncio.to_thread(next, found, _END)
            if isinstance(root, Root):
                await self.store.note_older_roots({root.address: Noted(root.size_bytes, root.wall_s)})
            elif root is None:
                await self._clock.sleep(SEARCH_PACE * (self._clock.now() - began))
            else:
                return

    def _freed(self, chunks: int) -> None:
        self._events.record("info", f"{chunks} chunks were deleted after their hold")

    # -- alarms

    async def _watch(self) -> None:
        while True:
            try:
                await self.update_alarms()
            except StoreError as error:
                self._events.record("warning", f"this vault cannot watch over its chunks: {error}")
            await self._clock.sleep(LOOK_S)

    async def update_alarms(self) -> None:
        """Look for signs that somebody deletes, fills or cuts off. Full nodes may lie, so `health` is not enough."""
        usage, now = await self.store.usage(), self._clock.now()
        up_s, index = self.store.up_s, self._index
        await asyncio.to_thread(index.set_snapshot, self._facts.snapshot, up_s)
        self._facts.past_ms = int(await asyncio.to_thread(index.oldest_root) * 1000)
        gone = await asyncio.to_thread(index.chosen, up_s - DAY_S)
        linked = [self._members.member(node) for node in self._peers.alive()]
        if any(member is not None and member.role == "full" for member in linked):
            self._near_at = now
        own = self._members.member(self._facts.node)
        offered, ceiling = own.capacity if own else 0, self.store.ceiling_bytes or 0
        whole = usage.stored_bytes + usage.held_bytes
        found = {
            "deleted": f"{gone.size_bytes * 100 // whole}% of what this vault has was ordered away within a day"
            if gone.size_bytes > MUCH * whole + SNAPSHOTS_BYTES
            else "",
            "snapshots": "this vault has heard of no new catalog snapshot for two days"
            if up_s - index.snapshot_s > NO_SNAPSHOT_S
            else "",
            "full": advised("this vault is full, also of chunks that were ordered away and are still held", SEE_HELD())
            if usage.held_bytes and not usage.free_bytes
            else "",
            "alone": "no full node has had a link to this vault for an hour" if now - self._near_at > ALONE_S else "",
        }
        if offered > ceiling:
            found["capacity"] = advised(
                f"the layout counts on {offered >> 20:,} MiB here, and this vault stores at most {ceiling >> 20:,} MiB",
                FIT_CAPACITY(node=self._facts.node.short, mib=ceiling >> 20),
            )
        for kind, text in found.items():
            if text and kind not in self._alarms:
                self._events.record("warning", text)
        self._alarms = {kind: text for kind, text in found.items() if text}


class HoldApi:
    """Handlers about what this node holds: for its owner on this machine, and for the owner of the recovery sheet."""

    def __init__(self, store: ChunkStore, folder: Path, events: EventBus) -> None:
        self._store = store if isinstance(store, HoldingStore) else None
        self._folder, self._events = folder, events

    @answers(FindHeld)
    async def _find(self, exchange: Exchange, request: FindHeld) -> None:
        if self._store is None:
            raise NotAllowed(
                advised(
                    "this node deletes at once what it is ordered to. Only vaults can hold it",
                    HOLD(file=self._folder / CONFIG_NAME),
                )
            )
        await self._store.save()
        found = await asyncio.to_thread(_choose, self._store.index, request)
        if request.release:
            self._events.record("warning", f"{found.chunks} held chunks are deleted now, as asked on this machine")
            await self._store.free()
        await exchange.respond(found)

    @answers(AskArrivals)
    async def _ask_arrivals(self, exchange: Exchange, request: AskArrivals) -> None:
        roots: list[Root] = []
        if self._store is not None:
            roots = await asyncio.to_thread(read_roots, self._folder / HELD_NAME, max(0, request.skip), ARRIVALS_MAX)
        told = [Arrival(root.address.digest, root.size_bytes, root.age_s, int(root.wall_s * 1000)) for root in roots]
        await exchange.respond(ArrivalsTold(told))


def _choose(index: HeldIndex, request: FindHeld) -> HeldFound:
    """Blocks. What is chosen is due from then on, if it is to be released."""
    hold_s = index.hold_s or 0.0
    deleted_s, arrived_s = (
        index.up_at(wall_ms / 1000) if wall_ms else None
        for wall_ms in (request.deleted_after_ms, request.arrived_after_ms)
    )
    found = index.chosen(deleted_s, arrived_s, release=request.release)
    days = [
        HeldDay(day * DAY_S, max(0.0, hold_s - day * DAY_S), held.chunks, held.size_bytes)
        for day, held in index.by_day()
    ]
    return HeldFound(hold_s, found.chunks, found.size_bytes, days)
