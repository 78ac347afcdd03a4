"""Open the disks of a node, add and remove them while it runs, and keep their chunks where they belong.

A disk is in the saved list before its first chunk is written, and leaves it after its last chunk has gone.

The node's capacity in the layout is divided among the disks in proportion to their own. After the list has changed, the
disks keep their own capacities until the layout has taken over their sum (`wanted_capacity`). A disk's *share* is the
part of its capacity that counts, which is less if other disks of the node are on the same file system.
"""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import InvalidInput, NotFound, Refused, StoreError
from dfs_core.model.disk_report import DISKS_MAX, DiskReport
from dfs_core.model.space.fullness import is_full
from dfs_core.model.storage_state import FULL, HUNG_S, TICK_S, WORKING
from dfs_core.problems.advice import ADD_DISK, with_advice
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.data_dir import DataDir
from dfs_core.store.disks import disk_list
from dfs_core.store.disks.disk_list import DiskEntry, DiskList, DiskOwner
from dfs_core.store.disks.disk_mover import DiskMover
from dfs_core.store.disks.multi_disk_store import MultiDiskStore
from dfs_core.store.disks.node_disk import NodeDisk, OpenStore
from dfs_core.store.disks.snapshot_copies import SnapshotCopies
from dfs_core.util.format import format_size
from dfs_core.util.service_manager import is_sandboxed
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

RETRY_S = 15.0  # after chunks could not be moved; the pause doubles each time
RETRY_S_MAX = 3600.0
_PAUSE_FACTOR = 0.25  # each step of a move is followed by a pause of this multiple of its duration


class NodeDisks:
    """The disks of a node, which together are the chunk store `store`. Closing that store closes them."""

    def __init__(self, data_dir: DataDir, disks: DiskList, open_store: OpenStore) -> None:
        """Do not call this directly; use `open`."""
        self._data_dir = data_dir
        self._list = disks
        self._open_store = open_store
        self._owner = DiskOwner(str(data_dir.marker.cluster), str(data_dir.marker.node))
        self._layout_capacity = data_dir.marker.capacity
        self._listeners: list[Callable[[], None]] = []
        self._editing = asyncio.Lock()
        self._movers: dict[NodeDisk, DiskMover] = {}
        self._must_plan = asyncio.Event()  # the disks or their chunks have changed, so the moves must start over
        self._has_other_disks = asyncio.Event()
        self.have_changed = asyncio.Event()  # a disk was added, removed, lost or has returned; one waiter clears it
        self.store = MultiDiskStore(self._set_capacity)
        self.snapshot_copies = SnapshotCopies(self.store, data_dir.path)
        self.store.disks = [self._new_disk(entry) for entry in disks.disks]
        self._move_task = TaskRecord("disk_moves", "move chunks between this node's disks")
        self._save_task = TaskRecord("disk_list", "save the list of this node's disks")

    @classmethod
    async def open(cls, data_dir: DataDir, open_store: OpenStore) -> NodeDisks:
        """Open all disks that work. Raises StoreError only if the data directory is unusable."""
        with translate_os_errors(data_dir.path):
            saved = await asyncio.to_thread(disk_list.read_disk_list, data_dir.path)
        if saved is None and data_dir.marker.has_added_disks:
            _log.warning("the list of this node's disks is lost: add each of them again with 'dfs-core disk add'")
        disks = cls(data_dir, saved or DiskList.of_data_dir(data_dir.marker.capacity), open_store)
        disks._set_capacity(data_dir.marker.capacity)
        if disks._list.is_only_data_dir:
            await disks.store.disks[0].open_alone()
        elif opening := [disk.open_soon() for disk in disks.store.disks]:
            await asyncio.wait(opening, timeout=HUNG_S)
        disks._list_changed()
        return disks

    def _new_disk(self, entry: DiskEntry) -> NodeDisk:
        return NodeDisk(entry, self._data_dir.path, self._owner, self._open_store, self._chunks_changed)

    def listen(self, callback: Callable[[], None]) -> None:
        """Call `callback` whenever chunks have vanished or appeared, as when a disk fails or returns."""
        self._listeners.append(callback)

    def _chunks_changed(self) -> None:
        self._must_plan.set()
        self.have_changed.set()
        for callback in self._listeners:
            callback()

    def _list_changed(self) -> None:
        self._set_capacity(self._layout_capacity)
        self._must_plan.set()
        self.have_changed.set()
        self._movers = {}
        if not self._list.is_only_data_dir:
            self._has_other_disks.set()

    # -- capacity

    @property
    def capacity(self) -> int:
        """The sum of the capacities of the disks that stay."""
        return self._list.capacity

    @property
    def wanted_capacity(self) -> int:
        """The capacity that the layout should give this node because its disks have changed, or else 0."""
        return 0 if self._list.is_in_layout else self.capacity

    async def _confirm_capacity(self, in_layout: Callable[[], int]) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            async with self._editing:
                if self.wanted_capacity and self.wanted_capacity == in_layout():
                    with self._save_task.attempt(StoreError):
                        await self._save(replace(self._list, is_in_layout=True))
                        self._set_capacity(self._layout_capacity)
                else:
                    self._save_task.succeeded()

    def _scaled(self, size_bytes: int) -> int:
        """Convert a part of the disks' own capacity into the same part of the node's capacity in the layout."""
        if not self._list.is_in_layout:
            return size_bytes
        if not self.capacity:
            return self._layout_capacity
        return size_bytes * self._layout_capacity // self.capacity

    def _set_capacity(self, capacity_bytes: int) -> None:
        """Divide the node's capacity in the layout among the disks that stay."""
        self._layout_capacity = capacity_bytes
        earlier_shares = 0  # running totals are scaled, so that rounding loses nothing
        for disk in self.store.disks:
            share = disk.entry.share
            if disk.entry.leaving:
                disk.set_limit(share)
            elif not self.capacity:
                disk.set_limit(self._scaled(share))
            else:
                disk.set_limit(self._scaled(earlier_shares + share) - self._scaled(earlier_shares))
                earlier_shares += share

    # -- changing the list

    def _entries(self) -> dict[NodeDisk, DiskEntry]:
        """Return the entry of each disk, with the capacity that the layout has given it."""
        return {disk: replace(disk.entry, capacity=self._scaled(disk.entry.capacity)) for disk in self.store.disks}

    def _find(self, path: Path) -> NodeDisk | None:
        """Return the disk at `path`. Does blocking I/O, but touches no disk if `path` is spelled as in the list."""
        for disk in self.store.disks:
            if path == disk.path:
                return disk
        real_path = Path(os.path.realpath(path))
        data_dir_path = Path(os.path.realpath(self._data_dir.path))
        return next((disk for disk in self.store.disks if real_path == disk.entry.location(data_dir_path)), None)

    async def add(
        self, path: Path, capacity: int | None, offer: Callable[[Path], int], members: Collection[str]
    ) -> NodeDisk:
        """Start using the disk at `path`: a new one, one that is being removed, or one of this or a former node.

        `offer` returns the default capacity of a directory, and `members` has the ids of the cluster's current nodes.
        Raises InvalidInput or StoreError, and changes nothing, if the directory cannot be used.
        """
        async with self._editing:
            if any(disk.works and not disk.can_move_chunks for disk in self.store.disks):
                raise InvalidInput("this node does not keep its chunks on a disk")
            await self.store.usage()
            entries = self._entries()
            disk = await asyncio.to_thread(self._find, path)
            if disk is not None and disk.works:
                if capacity is None and not disk.entry.leaving:
                    raise InvalidInput(f"{disk.path} is already a disk of this node; --capacity changes its capacity")
                entries[disk] = replace(entries[disk], capacity=capacity or entries[disk].capacity, leaving=False)
                await self._replace_list(entries)
                return disk
            if disk is not None:
                raise InvalidInput(
                    f"{disk.path} is already a disk of this node, but {disk.storage.reason}. The node uses it again as"
                    " soon as it works. To put another disk in its place, first remove it with 'dfs-core disk remove'"
                )
            disk = self._new_disk(await finish_in_thread(self._prepare, path, capacity, offer, members))
            await self._open_and_list(disk, capacity, entries)
            return disk

    async def _open_and_list(self, disk: NodeDisk, capacity: int | None, entries: dict[NodeDisk, DiskEntry]) -> None:
        """Open `disk`, and save a list that has it beside `entries`. Close it again if that fails."""
        await asyncio.wait([disk.open_soon()])
        try:
            if not disk.works:
                raise StoreError(f"cannot use {disk.path}: {disk.storage.reason}")
            usage = await disk.usage()
            at_former_path = next((listed for listed in entries if listed.entry.id == disk.entry.id), None)
            if at_former_path:
                default_capacity = entries.pop(at_former_path).capacity
            else:
                default_capacity = disk.entry.capacity + usage.stored_bytes
            await self._replace_list({**entries, disk: replace(disk.entry, capacity=capacity or default_capacity)})
        except BaseException:
            if disk not in self.store.disks:
                await disk.close()
            raise
        if usage.chunks or at_former_path:
            self._chunks_changed()

    def _prepare(
        self, path: Path, capacity: int | None, offer: Callable[[Path], int], members: Collection[str]
    ) -> DiskEntry:
        """Check the directory `path`, create the disk's directory in it if there is none, and return its entry."""
        path = Path(os.path.realpath(path))
        data_dir_path = Path(os.path.realpath(self._data_dir.path))
        if path == data_dir_path:
            size = capacity or offer(path)
            return DiskEntry(id="", path="", capacity=size, share=size)
        if not str(path).isprintable():
            raise InvalidInput(f"the path of a disk must be printable, which {str(path)!r} is not")
        if len(self.store.disks) >= DISKS_MAX:
            raise InvalidInput(f"a node can have at most {DISKS_MAX} disks")
        disk_list.check_not_nested(path, [data_dir_path, *(disk.path for disk in self.store.disks if disk.entry.id)])
        listed_ids = [entry.id for entry in self._list.disks]
        existing_id = disk_list.find_usable_disk(path, self._owner, listed_ids, members)
        if existing_id:
            for disk in self.store.disks:
                if disk.entry.id == existing_id and disk.works:
                    raise InvalidInput(f"{path} is the same disk as {disk.path}, or a copy of it; nothing was changed")
            size = capacity or _offer_or_nothing(offer, path)
            return DiskEntry(existing_id, str(path), capacity=size, share=size)
        size = capacity or offer(path)
        entry = DiskEntry(secrets.token_hex(disk_list.ID_BYTES), str(path), capacity=size, share=size)
        disk_list.create_disk_directory(entry.directory(data_dir_path), self._owner)
        return entry

    async def remove(self, path: Path) -> NodeDisk:
        """Start moving the chunks off the disk at `path`. A disk that does not work is dropped at once, untouched.

        Raises NotFound if there is no such disk, and Refused if its chunks do not fit on the others.
        """
        async with self._editing:
            await self.store.usage()
            entries = self._entries()
            disk = await asyncio.to_thread(self._find, path)
            if disk is None:
                paths = ", ".join(str(listed.path) for listed in self.store.disks)
                raise NotFound(f"{path} is not a disk of this node, which has: {paths}")
            if not disk.works:
                del entries[disk]
            elif disk.entry.leaving:
                self._list_changed()  # try again now
                return disk
            else:
                entries[disk] = replace(entries[disk], leaving=True)
                _check_room(disk, _with_shares(entries))
            await self._replace_list(entries)
            return disk

    async def _replace_list(self, entries: dict[NodeDisk, DiskEntry]) -> None:
        entries = _with_shares(entries)
        is_unchanged = DiskList([*entries.values()]).capacity == self._layout_capacity
        await self._use(entries, is_in_layout=self._list.is_in_layout and is_unchanged)

    async def _use(self, entries: dict[NodeDisk, DiskEntry], *, is_in_layout: bool) -> None:
        """Save a new list, use its disks from now on, and close the others."""
        new_list = DiskList([*entries.values()], is_in_layout)
        await self._save(new_list)
        dropped = [disk for disk in self.store.disks if disk not in entries]
        for disk, entry in entries.items():
            disk.entry = entry
            disk.is_watched = not new_list.is_only_data_dir or not disk.works
        self.store.disks = [*entries]
        self._list_changed()
        await self.store.wait_for_calls()
        for disk in dropped:
            await disk.close()

    async def _save(self, disks: DiskList) -> None:
        await finish_in_thread(disk_list.save_disk_list, self._data_dir, disks)
        self._list = disks

    # -- background work

    async def run(self, capacity_in_layout: Callable[[], int]) -> None:
        """Watch the disks and move chunks until cancelled. This touches no disk that works while nothing is due."""
        await self._has_other_disks.wait()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._move_when_due(), name="move chunks")
            group.create_task(self._confirm_capacity(capacity_in_layout), name="capacity of disks")
            loop = asyncio.get_running_loop()
            while True:
                began = loop.time()
                await asyncio.sleep(TICK_S)
                for disk in self.store.disks:
                    disk.tick(loop.time() - began)

    async def _move_when_due(self) -> None:
        retry_s = RETRY_S
        while True:
            is_done = await self.move_chunks()
            failures = [f"{disk.path}: {mover.failure}" for disk, mover in self._movers.items() if mover.failure]
            if failures and not is_done:
                self._move_task.failed(StoreError("; ".join(failures)))
            else:
                self._move_task.succeeded()
            with suppress(TimeoutError):
                async with asyncio.timeout(None if is_done else retry_s):
                    await self._must_plan.wait()
            retry_s = RETRY_S if self._must_plan.is_set() else min(2 * retry_s, RETRY_S_MAX)

    async def move_chunks(self) -> bool:
        """Move misplaced chunks until the disks change, and drop emptied disks. Return whether all are in place."""
        self._must_plan.clear()
        if self._list.is_only_data_dir:
            return True
        loop = asyncio.get_running_loop()
        await self.store.usage()
        working = [disk for disk in self.store.disks if disk.works]
        leaving_first = sorted(working, key=lambda disk: not disk.entry.leaving)
        movers = {disk: DiskMover(self.store, disk, self._chunks_changed) for disk in leaving_first}
        self._movers = movers
        for disk, mover in movers.items():
            try:
                while mover.has_work and not self._must_plan.is_set():
                    began = loop.time()
                    await mover.step()
                    await asyncio.sleep(_PAUSE_FACTOR * (loop.time() - began))
                if disk.entry.leaving:
                    await mover.wait_for_repair(self._must_plan)
                if disk.entry.leaving and not self._must_plan.is_set():
                    await self._drop_if_empty(disk, mover)
            except StoreError as error:
                mover.give_up(str(error))
        return not any(mover.problem for mover in movers.values())

    async def _drop_if_empty(self, disk: NodeDisk, mover: DiskMover) -> None:
        await disk.call_unwatched(lambda store: store.reclaim())
        async with self._editing:
            if not disk.entry.leaving or disk not in self.store.disks or not await mover.is_source_empty():
                return
            others = {other: other.entry for other in self.store.disks if other is not disk}
            await self._use(others, is_in_layout=self._list.is_in_layout)
            self._chunks_changed()  # the move has passed over the chunks that had vanished from this disk
            if disk.entry.id:
                try:
                    await finish_in_thread(disk_list.delete_disk_directory, disk.directory, self._data_dir.path)
                except OSError as error:
                    _log.warning("cannot delete %s, which is no longer used: %s", disk.directory, error)

    # -- reporting

    @property
    def is_only_data_dir(self) -> bool:
        return self._list.is_only_data_dir

    def tasks(self) -> list[TaskRecord]:
        """Return the records of the background work on the disks."""
        compactions = filter(None, (disk.compaction_task for disk in self.store.disks))
        return [self._move_task, self._save_task, self.snapshot_copies.task, *compactions]

    def reports(self) -> list[DiskReport]:
        """Describe each disk, as of the last call of `store.usage`. This does no I/O."""
        return [self.report(disk) for disk in self.store.disks]

    def report(self, disk: NodeDisk) -> DiskReport:
        usage = disk.last_usage
        storage = disk.storage
        mover = self._movers.get(disk) if disk.works else None
        state = storage.state
        if state == WORKING and not disk.entry.leaving and is_full(usage.free_bytes, usage.capacity_bytes):
            state = FULL
        why_stuck = ""
        if mover and disk.entry.leaving and mover.has_failed:
            why_stuck = mover.problem
        moving_bytes = 0
        if disk.entry.leaving and disk.works:
            moving_bytes = usage.stored_bytes
        elif mover:
            moving_bytes = min(mover.remaining_bytes, usage.stored_bytes)
        return DiskReport(
            path=str(disk.path),
            state=state,
            reason=storage.reason or why_stuck,
            chunks=usage.chunks if disk.works else -1,
            bytes=usage.stored_bytes if disk.works else -1,
            capacity=disk.limit_bytes,
            free=usage.free_bytes if disk.takes_chunks else 0,
            leaving=disk.entry.leaving,
            moving_bytes=moving_bytes,
            is_data_dir=not disk.entry.id,
            needs_restart=not disk.works and is_sandboxed(),
        )

    def beside(self, disk: NodeDisk) -> Sequence[NodeDisk]:
        """Return the other disks of this node that are on the same file system as `disk`."""
        return [other for other in _on_one_file_system(disk, self.store.disks) if other is not disk]


def _offer_or_nothing(offer: Callable[[Path], int], path: Path) -> int:
    with suppress(StoreError):  # the node's own chunks have filled the disk
        return offer(path)
    return 0


def _on_one_file_system(disk: NodeDisk, disks: Sequence[NodeDisk]) -> list[NodeDisk]:
    return [other for other in disks if other is disk or (other.works and disk.works and _same_space(other, disk))]


def _same_space(one: NodeDisk, other: NodeDisk) -> bool:
    return one.last_usage.disk == other.last_usage.disk


def _with_shares(entries: dict[NodeDisk, DiskEntry]) -> dict[NodeDisk, DiskEntry]:
    """Set the share of each disk, so that those on one file system do not offer its space several times."""
    with_shares = {}
    for disk, entry in entries.items():
        group = _on_one_file_system(disk, [*entries])
        capacities = [entries[member].capacity for member in group if not entries[member].leaving]
        room = disk.last_usage.disk_free_bytes + sum(member.last_usage.stored_bytes for member in group)
        # Together they offer the room of the file system, but at least what the largest of them would offer alone.
        group_capacity = min(sum(capacities), max([room, *capacities]))
        share = entry.capacity
        if group_capacity:
            share = entry.capacity * group_capacity // sum(capacities)
        with_shares[disk] = replace(entry, share=share)
    return with_shares


def _check_room(leaving_disk: NodeDisk, entries: dict[NodeDisk, DiskEntry]) -> None:
    """Raise Refused unless the disks that stay have room for the chunks of those that leave."""
    staying = [disk for disk, entry in entries.items() if disk.works and not entry.leaving]
    if not staying:
        raise Refused("room", with_advice(f"{leaving_disk.path} is the only working disk of this node", ADD_DISK()))
    needed = sum(disk.last_usage.stored_bytes for disk, entry in entries.items() if disk.works and entry.leaving)
    room = 0
    for disk in staying:
        unused_share = entries[disk].share - disk.last_usage.stored_bytes
        free_bytes = disk.last_usage.disk_free_bytes
        if _same_space(disk, leaving_disk):  # the move frees as much of this file system as it fills
            free_bytes += needed
        room += max(0, min(unused_share, free_bytes))
    if needed > room:
        problem = f"the other disks of this node have room for {format_size(room)}, but {format_size(needed)} must move"
        raise Refused("room", with_advice(problem, ADD_DISK()))
