"""Run a vault's deletion hold: set its duration, release it on request, and find the vault's own problems.

With a deletion hold, a vault keeps chunks for some time after the cluster has deleted them. This protects against an
attacker who controls the full nodes, so no message from a full node may shorten the hold. Everything is decided on the
vault's machine, from its settings, its running time and its disk.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from dfs_core.clock import Clock
from dfs_core.encoding.admin_messages import FindHeld, HeldDay, HeldFound
from dfs_core.encoding.peer_messages import Arrival, ArrivalsTold, AskArrivals
from dfs_core.errors import ConfigError, NotAllowed, StoreError
from dfs_core.limits import ARRIVALS_MAX
from dfs_core.model.ids import Address
from dfs_core.model.space.fullness import is_full
from dfs_core.problems import node_kinds
from dfs_core.problems.advice import ADD_VAULT, CHECK_DELETION, FIT_CAPACITY, HOLD, SEE_HELD, explained
from dfs_core.problems.problem import Problem
from dfs_core.problems.suggestion_kinds import NO_HOLD
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.workers.catalog_snapshots import BYTES_S
from dfs_core.server.config import NodeConfig
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.restore_points import RestorePoints
from dfs_core.server.node_facts import HoldFacts
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.base import ChunkStore
from dfs_core.store.data_dir import DataDir
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import (
    HELD_NAME,
    DeletionHoldIndex,
    SnapshotRoot,
    open_hold_index,
    read_roots,
)
from dfs_core.store.hold.snapshot_arrival_times import RootArrival
from dfs_core.store.vault_reader import open_vault_reader
from dfs_core.transport.exchange import Exchange
from dfs_core.util.task_record import TaskRecord

DAY_S = 86_400.0
HOLD_S_DEFAULT = 30 * DAY_S  # for a new vault
CHECK_INTERVAL_S = 60.0
MASS_DELETION_FRACTION = 0.1  # the fraction of the vault's data whose deletion within a day is a problem
SNAPSHOTS_BYTES = int(BYTES_S * DAY_S)  # normal daily deletions: superseded catalog snapshots
NO_SNAPSHOT_S = 2 * DAY_S
ISOLATED_S = 3600.0
SEARCH_PACE = 2.0  # each step of the search for snapshots is followed by a pause this many times as long
_END = object()


async def with_hold(store: ChunkStore, data_dir: DataDir, config: NodeConfig, clock: Clock) -> ChunkStore:
    """Wrap `store` in a `DeletionHoldStore` if this node is a vault; otherwise return it as is.

    New vaults have a hold. A vault created by an older release keeps only its restore point, until the setting `hold`
    gives it one. Nodes without a hold ignore the setting `capacity`, because DFS_CAPACITY may still be set from their
    'init' or 'join'. Raises ConfigError if `hold` is set on a node that is not a vault.
    """
    marker = data_dir.marker
    if marker.role != "vault":
        if config.hold:
            raise ConfigError(
                f"{data_dir.path}: the setting 'hold' is only for vaults, and this is a {marker.role} node"
            )
        return store
    has_hold = marker.has_deletion_hold or bool(config.hold_s)
    if has_hold:
        await asyncio.to_thread(data_dir.enable_deletion_hold)
    index = await asyncio.to_thread(open_hold_index, data_dir.path / HELD_NAME)
    if not has_hold:
        return DeletionHoldStore(store, index, clock)
    hold_s = HOLD_S_DEFAULT if index.hold_s is None else index.hold_s  # the hold must survive a lost config file
    await asyncio.to_thread(index.set_hold, hold_s if config.hold_s is None else config.hold_s)
    ceiling_bytes = marker.capacity if config.capacity_bytes is None else config.capacity_bytes
    holding = DeletionHoldStore(store, index, clock, ceiling_bytes=ceiling_bytes)
    holding.set_capacity(ceiling_bytes)
    return holding


class VaultHold:
    """Free a vault's held chunks when their deletion hold expires, and report signs of an attack."""

    def __init__(
        self,
        context: NodeContext,
        store: DeletionHoldStore,
        info: NodeInfo,
        reporting: ChunkStore,
        saved_snapshot: Callable[[], int],
    ) -> None:
        """`reporting` is the node's `ReportingStore` around `store`.

        `saved_snapshot()` returns the number of the newest catalog snapshot to which the node has saved a pointer.
        """
        self.store, self._index, self._info = store, store.index, info
        self._events, self._clock, self._members = context.events, context.clock, context.members
        self._peers, self._full_node_seen_at = context.peers, context.clock.now()
        self._problems: list[Problem] = []
        self._must_search = asyncio.Event()
        self.points = RestorePoints(store, context.clock, info, reporting)
        self._saved_snapshot = saved_snapshot
        self._past_ms = 0
        self._hold_s = -1.0 if self._index.hold_s is None else self._index.hold_s
        self._search_task = context.tasks.add(TaskRecord("snapshot_search", "search this vault for catalog snapshots"))
        self._watch_task = context.tasks.add(TaskRecord("deletion_watch", "check for suspicious deletions"))
        for task in (self.points.task, store.save_task, store.free_task):
            context.tasks.add(task)

    def facts(self) -> HoldFacts:
        return HoldFacts(self._hold_s, self._past_ms, self.points.changes)

    def problems(self) -> list[Problem]:
        if self._hold_s > 0:
            return self._problems
        summary = "no deletion hold: anyone who controls the cluster can delete this vault's data immediately"
        return [*self._problems, NO_HOLD(summary, HOLD(file=self._info.config.data_dir / "node.toml"))]

    async def record_known_roots(self, roots: Mapping[Address, int]) -> None:
        """Record the arrival of known catalog snapshots on this vault, unless it is already recorded.

        `roots` maps the address of each snapshot's root chunk to its size. Roots that the vault does not have are
        skipped. `run` searches the vault for roots that are not listed here.
        """
        await self.store.import_arrival_files()
        for root, size_bytes in roots.items():
            if await self.store.has(root):  # an existing record is not overwritten
                now = self.store.up_s, self._clock.wall()
                await asyncio.to_thread(self._index.add_root, root, size_bytes, *now)

    async def run(self) -> None:
        """Complete restore points, free held chunks, look for problems and search for roots, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.store.run(self._freed))
            group.create_task(self.points.run())
            group.create_task(self._watch())
            group.create_task(self._find_roots())
            if not self._index.arrival_files.are_complete:
                self.search_for_roots()

    def search_for_roots(self) -> None:
        """Have all chunks scanned for the roots of catalog snapshots, because some may not be recorded.

        A recovery starts from such a root, so without one no file can be recovered.
        """
        self._index.arrival_files.mark_unfinished()
        self._must_search.set()

    async def _find_roots(self) -> None:
        while await self._must_search.wait():
            self._must_search.clear()
            with self._search_task.attempt():
                reader = await asyncio.to_thread(open_vault_reader, self._info.config.chunks or self._index.path.parent)
                await self._record_roots(reader.scan_for_roots())
            if self._search_task.error:
                await self._clock.sleep(CHECK_INTERVAL_S)
                self._must_search.set()
            if not self._must_search.is_set():
                self._index.arrival_files.finish()

    async def _record_roots(self, found: Iterator[SnapshotRoot | None]) -> None:
        while True:
            began = self._clock.now()
            root = await asyncio.to_thread(next, found, _END)
            if isinstance(root, SnapshotRoot):
                await self.store.record_older_roots({root.address: RootArrival(root.size_bytes, root.wall_s)})
            elif root is None:
                await self._clock.sleep(SEARCH_PACE * (self._clock.now() - began))
            else:
                return

    def _freed(self, chunks: int) -> None:
        self._events.record("info", f"{chunks} chunks were freed at the end of their deletion hold")

    # -- problems

    async def _watch(self) -> None:
        while True:
            with self._watch_task.attempt(StoreError):
                await self.find_problems()
            await self._clock.sleep(CHECK_INTERVAL_S)

    async def find_problems(self) -> None:
        """Check for signs that an attacker is deleting this vault's data, filling its disk or isolating it.

        The cluster's health report is not enough for this, because full nodes may be compromised.
        """
        usage, now = await self.store.usage(), self._clock.now()
        up_s, index = self.store.up_s, self._index
        await index.write_using_reserve(index.set_snapshot, self._saved_snapshot(), up_s)
        self._past_ms = int(await asyncio.to_thread(index.oldest_root) * 1000)
        gone = await asyncio.to_thread(index.count_matching, up_s - DAY_S)
        linked = [self._members.member(node) for node in self._peers.alive()]
        if any(member is not None and member.role == "full" for member in linked):
            self._full_node_seen_at = now
        own = self._members.member(self._info.node)
        offered, ceiling = own.capacity if own else 0, self.store.ceiling_bytes
        whole = usage.stored_bytes + usage.held_bytes
        found = []
        if gone.size_bytes > MASS_DELETION_FRACTION * whole + SNAPSHOTS_BYTES:
            summary = f"{gone.size_bytes * 100 // whole}% of this vault's data was deleted by the cluster within a day"
            found.append(node_kinds.MASS_DELETION(summary, CHECK_DELETION()))
        if up_s - index.snapshot_s > NO_SNAPSHOT_S:
            found.append(node_kinds.NO_SNAPSHOTS("this vault has received no new catalog snapshot for two days"))
        if usage.held_bytes and is_full(usage.free_bytes, usage.capacity_bytes):
            details = "this vault is full, partly with deleted chunks under its deletion hold"
            found.append(
                node_kinds.HOLD_FULL("this vault is full, partly with deleted files", SEE_HELD(), details=details)
            )
        if now - self._full_node_seen_at > ISOLATED_S:
            found.append(node_kinds.VAULT_ISOLATED("no full node has connected to this vault for an hour"))
        if ceiling is not None and offered > ceiling:
            summary = (
                f"the layout gives this vault a capacity of {offered >> 20:,} MiB, but the vault's own"
                f" configuration allows only {ceiling >> 20:,} MiB"
            )
            advice = FIT_CAPACITY(node=self._info.node.short, mib=ceiling >> 20)
            found.append(node_kinds.CAPACITY_EXCEEDED(summary, advice))
        known = {each.kind for each in self._problems}
        for problem in found:
            if problem.kind not in known:
                self._events.record("warning", problem.text)
        self._problems = found


class HoldApi:
    """Handle requests about the deletion hold, from local clients and from the owner of the recovery sheet."""

    def __init__(self, store: ChunkStore, data_dir: DataDir, events: EventBus) -> None:
        self._store = store if isinstance(store, DeletionHoldStore) else None
        self._data_dir, self._events = data_dir.path, events

    @answers(FindHeld)
    async def _find(self, exchange: Exchange, request: FindHeld) -> None:
        if self._store is None:
            raise NotAllowed(
                explained(
                    "this is a full node, and only vaults have a deletion hold",
                    "run this command on the machine of a vault",
                    ADD_VAULT(),
                )
            )
        await self._store.save()
        found = await self._store.index.write_using_reserve(_find_held, self._store.index, request)
        if request.release:
            self._events.record("warning", f"{found.chunks} held chunks are being deleted now, on a local request")
            await self._store.free()
        await exchange.respond(found)

    @answers(AskArrivals)
    async def _ask_arrivals(self, exchange: Exchange, request: AskArrivals) -> None:
        roots: list[SnapshotRoot] = []
        if self._store is not None:
            with suppress(StoreError):  # the ages are then too low
                await self._store.save()
            roots = await asyncio.to_thread(read_roots, self._data_dir / HELD_NAME, max(0, request.skip), ARRIVALS_MAX)
        arrivals = [
            Arrival(root.address.digest, root.size_bytes, root.age_s, int(root.wall_s * 1000)) for root in roots
        ]
        await exchange.respond(ArrivalsTold(arrivals))


def _find_held(index: DeletionHoldIndex, request: FindHeld) -> HeldFound:
    """Count the held chunks that match `request`, and end their hold if `request.release` is set. Does blocking I/O."""
    hold_s = index.hold_s or 0.0
    deleted_s, arrived_s = (
        index.running_time_at(wall_ms / 1000) if wall_ms else None
        for wall_ms in (request.deleted_after_ms, request.arrived_after_ms)
    )
    kept = index.count_matching(deleted_s, arrived_s, kept=True)
    found = index.count_matching(deleted_s, arrived_s, release=request.release)
    days = [
        HeldDay(day * DAY_S, max(0.0, hold_s - day * DAY_S), held.chunks, held.size_bytes)
        for day, held in index.by_day()
    ]
    return HeldFound(hold_s, found.chunks, found.size_bytes, days, kept.chunks)
