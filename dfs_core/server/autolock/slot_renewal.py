"""Keep the slots of a running node with autolock up to date: those of its keepers, and that of the recovery sheet.

A keeper gets a new key each day and on each new connection, since either side may have moved or lost its files:

1. The node offers the key, and learns which one the keeper holds.
2. It writes the new slot beside the slot of that key.
3. It asks for the new key as a locked node would. Only this rehearsal makes the keeper replace its key.
4. It deletes the old slot.

So at every moment, the disk has a slot for the key that each keeper holds, and older copies of the disk have none.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from dfs_core.autolock.disk_key import available_key
from dfs_core.autolock.slots import KeeperSlot, KeySlots
from dfs_core.encoding.autolock_messages import UnlockRules
from dfs_core.errors import DfsError, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.keeper import Machine, read_rules
from dfs_core.server.autolock.key_offers import SAME_MACHINE, KeyOffers, rehearsal_problem
from dfs_core.server.autolock.key_request import ask_keeper, ticket_digest
from dfs_core.server.autolock.sheet_slots import SecretOf, wanted_sheet_slots
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.link import Link
from dfs_core.util.task_record import TaskRecord

RENEW_S = 86_400.0
RETRY_S_MIN, RETRY_S_MAX = 2.0, 3600.0


@dataclass(frozen=True, slots=True)
class _Circumstances:
    """What a keeper's slot depends on. A change calls for a new rehearsal."""

    link: Link
    addresses: tuple[str, ...]
    name: str
    rules: UnlockRules
    is_chosen: bool


@dataclass(frozen=True, slots=True)
class _Attempt:
    circumstances: _Circumstances
    due_at: float
    retry_s: float = 0.0  # 0 after a success


class SlotRenewal:
    """Renews the slots of this node. Only a full node with autolock and a catalog has one."""

    def __init__(
        self, context: FullContext, directory: DataDir, secret_of: SecretOf, names: NameRegistry, machine: Machine
    ) -> None:
        self._context, self._directory, self._secret_of, self._names = context, directory, secret_of, names
        self._offers, self._watch = KeyOffers(context, machine, self._slots.is_cluster_lock), context.watch(1.0)
        self._disk_key = b""
        self._attempts: dict[NodeId, _Attempt] = {}
        self._running: set[NodeId] = set()
        self._problems: dict[NodeId, str] = {}
        self._task = context.tasks.add(TaskRecord("slots", "update the ways to unlock this node"))
        self._rehearsals: dict[NodeId, TaskRecord] = {}
        context.tasks.add_source(self._rehearsals.values)

    def rehearsed_keepers(self) -> list[NodeId]:
        """Return the members whose last rehearsal has succeeded, also if they are not running now."""
        keepers = {NodeId(slot.keeper) for slot in self._slots.keepers if slot.is_rehearsed}
        return sorted(keepers & self._members() - self._problems.keys())

    def reached_keepers(self) -> list[NodeId]:
        """Return the rehearsed keepers that are connected now."""
        alive = self._context.peers.alive()
        return [node for node in self.rehearsed_keepers() if node in alive]

    def problems(self) -> Mapping[NodeId, str]:
        """Return why members cannot be keepers. Each text continues a sentence that begins with the member."""
        return self._problems

    @property
    def _slots(self) -> KeySlots:
        assert self._directory.slots is not None
        return self._directory.slots

    def _members(self) -> set[NodeId]:
        return {each.node for each in self._context.members.layout.members if each.listed and each.is_node}

    async def run(self) -> None:
        disk_key = await asyncio.to_thread(available_key, self._directory.path, self._slots)
        assert disk_key is not None, "the node has started"
        self._disk_key = disk_key
        async with asyncio.TaskGroup() as group:
            while True:
                now = self._context.clock.now()
                with self._task.attempt(StoreError):
                    await self._follow_rotation()
                    await self._forget_removed()
                    for node, circumstances in self._due(await read_rules(self._context)).items():
                        self._running.add(node)
                        group.create_task(self._attempt(node, circumstances))
                if self._task.error:
                    self._watch.check_soon()
                deadlines = (each.due_at for each in self._attempts.values() if each.due_at > now)
                await self._watch.wait(min(deadlines, default=math.inf))

    async def _update(self, change: Callable[[KeySlots], KeySlots]) -> None:
        if change(self._slots) != self._slots:
            await asyncio.to_thread(self._directory.update_slots, change)

    # -- the recovery sheet

    async def _follow_rotation(self) -> None:
        sheets = await wanted_sheet_slots(self._context, self._slots, self._disk_key, self._secret_of)
        if sheets is None:
            self._watch.check_soon()
            return
        await self._update(lambda slots: replace(slots, sheets=sheets))

    # -- keepers

    async def _forget_removed(self) -> None:
        members = self._members()
        if self._context.node not in members:  # it has lost its member list
            return
        self._problems = {node: problem for node, problem in self._problems.items() if node in members}
        self._attempts = {node: attempt for node, attempt in self._attempts.items() if node in members}
        await self._update(
            lambda slots: replace(
                slots, keepers=tuple(each for each in slots.keepers if NodeId(each.keeper) in members)
            )
        )

    def _due(self, rules: UnlockRules) -> dict[NodeId, _Circumstances]:
        """Return the running members that should now get a new key, or drop theirs."""
        context, due = self._context, {}
        links = {node: link for node in context.peers.alive() if (link := context.peers.link(node))}
        self._note_restarts(links)
        unable = {node for node, problem in self._problems.items() if problem == SAME_MACHINE}
        chosen = self._offers.choose(self._members() - unable)
        wanted = chosen | {NodeId(slot.keeper) for slot in self._slots.keepers}
        if self._slots.is_cluster_lock and chosen.isdisjoint(self.rehearsed_keepers()):
            chosen = wanted - unable  # a former keeper stays until another one works
        for node in self._rehearsals.keys() - (wanted & links.keys()):
            del self._rehearsals[node]
        for node in wanted & links.keys() - self._running:
            link, last = links[node], self._attempts.get(node)
            now = _Circumstances(
                link, self._offers.addresses(node, link), self._names.label(node), rules, node in chosen
            )
            is_due = last is None or last.circumstances != now or last.due_at <= context.clock.now()
            if is_due:
                due[node] = now
        return due

    def _note_restarts(self, links: Mapping[NodeId, Link]) -> None:
        """Give the members that have restarted another chance."""
        for node, link in links.items():
            last, problem = self._attempts.get(node), self._problems.get(node)
            if problem and last and last.circumstances.link.hello.boot != link.hello.boot:
                del self._problems[node]

    async def _attempt(self, node: NodeId, circumstances: _Circumstances) -> None:
        context, last = self._context, self._attempts.get(node)
        before, retry_s = (self.rehearsed_keepers(), dict(self._problems)), 0.0
        new = TaskRecord(f"rehearsal {node.short}", f"renew the key that {node.short} keeps", is_essential=False)
        task = self._rehearsals.setdefault(node, new)
        try:
            await (self._renew(node, circumstances) if circumstances.is_chosen else self._dismiss(node))
            task.succeeded()
        except DfsError as error:
            retry_s = min(max(2 * last.retry_s if last else 0.0, RETRY_S_MIN), RETRY_S_MAX)
            if node in context.peers.alive():  # a keeper that has just stopped still has its key
                self._problems[node] = rehearsal_problem(error)
                has_worked = any(slot.keeper == node.digest and slot.is_rehearsed for slot in self._slots.keepers)
                if has_worked or isinstance(error, StoreError):  # a member without an open port is just no keeper
                    task.failed(error)
        self._attempts[node] = _Attempt(circumstances, context.clock.now() + (retry_s or RENEW_S), retry_s)
        self._running.remove(node)
        self._watch.check_soon()
        if before != (self.rehearsed_keepers(), self._problems):
            context.changes.notify()

    async def _renew(self, node: NodeId, circumstances: _Circumstances) -> None:
        offered = await self._offers.offer(
            node, self._disk_key, circumstances.addresses, circumstances.name, circumstances.rules
        )
        if offered is None:
            self._problems[node] = SAME_MACHINE
            await self._dismiss(node)  # the offered key has no slot, so it opens nothing
            return
        new, mine = offered.slot, (slot for slot in self._slots.keepers if slot.keeper == node.digest)
        await self._set_slots(node, *(slot for slot in mine if ticket_digest(slot.ticket) == offered.held), new)
        await ask_keeper(new, new.addresses)
        await self._set_slots(node, replace(new, is_rehearsed=True))
        self._problems.pop(node, None)

    async def _dismiss(self, node: NodeId) -> None:
        """Make a keeper delete its key, which would otherwise go on opening older copies of this disk."""
        await self._offers.withdraw(node)
        await self._set_slots(node)

    async def _set_slots(self, node: NodeId, *new: KeeperSlot) -> None:
        def change(slots: KeySlots) -> KeySlots:
            return replace(slots, keepers=(*(each for each in slots.keepers if each.keeper != node.digest), *new))

        await self._update(change)
