"""Keep a copy of some state on every full node, without the log, so that it also works without a majority.

Each node saves its copy and reports a checksum of it. Nodes with different checksums exchange their copies and merge
them. A merge must be commutative, associative and idempotent, so that all copies become equal. Vaults take no part.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Generic, TypeVar

import msgspec
from blake3 import blake3

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.util.task_record import TaskRecord

MERGE_INTERVAL_S = 2.0
MERGE_TIMEOUT_S = 3.0
PARTNERS_MAX = 4  # in one round in the background; each node passes a change on, so more would only repeat it

T = TypeVar("T")


def checksum(value: object) -> str:
    """Return a short hash of `value`. The last release computes it in the same way."""
    return blake3(msgspec.msgpack.encode(value, order="deterministic")).hexdigest(8)


def latest(records: Iterable[T], key: Callable[[T], object], order: Callable[[T], tuple[object, ...]]) -> list[T]:
    """Return the record with the greatest `order` for each `key`."""
    return list({key(each): each for each in sorted(records, key=order)}.values())


class SharedState(ABC, Generic[T]):
    """This full node's copy of the state. A subclass defines how it is merged, saved and sent."""

    def __init__(self, context: FullContext, name: str, work: str, saved: T) -> None:
        """`name` and `work` are those of the task's record."""
        self._context = context
        self._saved = saved
        self._saving = asyncio.Lock()
        self._watch = context.watch(MERGE_INTERVAL_S)
        self._task = context.tasks.add(TaskRecord(name, work, retry=self._watch.check_soon))
        self._last_partner = context.node
        self.value = saved
        self._changed()

    @abstractmethod
    def _merged(self, one: T, other: T) -> T: ...

    @abstractmethod
    def _write(self, value: T) -> None:
        """Save `value`. Does blocking I/O."""

    @abstractmethod
    def _changed(self) -> None:
        """Compute the checksum of the new value, for this node's report."""

    @abstractmethod
    def _differs(self, report: NodeReport) -> bool:
        """Return whether `report` has another checksum than this copy."""

    @abstractmethod
    async def _exchange(self, node: NodeId) -> T:
        """Send this node's copy to `node`, and return that node's."""

    async def change(self, update: T) -> None:
        """Save `update`, and share it, so that the owner's next command sees it on any node.

        Raises StoreError, and changes nothing, if this node cannot save it.
        """
        await self._save(update)
        self._adopt(update)
        await self.synchronize()

    def note(self, update: T) -> None:
        """Apply `update` at once, and save and share it in the background. This works although the disk has failed."""
        if self._adopt(update):
            self._watch.check_now()

    async def run(self) -> None:
        """Save changes, and merge with the nodes that have another copy, until cancelled."""
        while True:
            await self._watch.wait()
            with self._task.attempt():
                if self.value is self._saved:
                    await self._merge_with_all(self._next_partners())
                else:  # side by side, because the disk may hang
                    await _all_of(self._save(self.value), self._merge_with_all(self._next_partners()))

    async def synchronize(self) -> None:
        """Merge with the reachable full nodes that report another copy. `run` repeats a merge that fails."""
        with suppress(DfsError):
            await self._merge_with_all(self._differing())

    def _differing(self) -> list[NodeId]:
        context = self._context
        alive = context.peers.alive()
        return sorted(
            node
            for node, report in context.reports.items()
            if node in alive and self._differs(report) and context.members.layout.has_role(node, "full")
        )

    def _next_partners(self) -> list[NodeId]:
        """Return a few of the nodes with another copy. They take turns, since a merge with some of them may fail."""
        partners = self._differing()
        if len(partners) > PARTNERS_MAX:
            partners = sorted(partners, key=lambda node: node <= self._last_partner)[:PARTNERS_MAX]
            self._last_partner = partners[-1]
        return partners

    async def _merge_with_all(self, nodes: Sequence[NodeId]) -> None:
        if nodes:
            self._watch.check_soon()
            await _all_of(*map(self._merge_with, nodes))

    async def _merge_with(self, node: NodeId) -> None:
        self.note(await self._exchange(node))

    async def _accept(self, update: T) -> None:
        """Apply and save a peer's copy. `run` repeats a save that fails."""
        self.note(update)
        with suppress(DfsError):
            await self._save(self.value)

    def _adopt(self, update: T) -> bool:
        merged = self._merged(self.value, update)
        if merged == self.value:
            return False
        self.value = merged
        self._changed()
        self._context.changes.notify()
        return True

    async def _save(self, update: T) -> None:
        async with self._saving:
            merged = self._merged(self._saved, update)
            if merged != self._saved:
                await asyncio.to_thread(self._write, merged)
            self._saved = update if merged == update else merged


async def _all_of(*work: Awaitable[None]) -> None:
    """Let all of `work` finish, and then raise its first error."""
    for error in await asyncio.gather(*work, return_exceptions=True):
        if error is not None:
            raise error
