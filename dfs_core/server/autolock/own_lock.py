"""Put this full node under the cluster lock.

The node is encrypted only with a disk key that two keepers have just handed back. That key and its slots are in memory
until the conversion commits, so a kill before that leaves the node as it was. The secret of the sheet is never written.
"""

from __future__ import annotations

import asyncio
from functools import partial

from msgspec.structs import replace

from dfs_core.autolock.disk_key import key_in_use
from dfs_core.autolock.slots import KEY_BYTES, KeeperSlot, KeySlots, SheetSlot, id_of
from dfs_core.db import page_encryption
from dfs_core.encoding.autolock_switch_messages import AutolockSwitched
from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock, LockPrepared, PrepareLock
from dfs_core.errors import DfsError, InvalidInput, Refused
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.conversion import turn_on
from dfs_core.server.autolock.conversion_restart import Conversions
from dfs_core.server.autolock.keeper import Machine
from dfs_core.server.autolock.kept_keys import rules_in
from dfs_core.server.autolock.key_offers import SAME_MACHINE, KeyOffers, rehearsal_problem
from dfs_core.server.autolock.key_request import ask_keeper
from dfs_core.server.autolock.slot_renewal import SlotRenewal
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange

KEEPERS_MIN = 2
CONNECT_S = 5.0  # a keeper may just have restarted after its own conversion
_POLL_S = 0.1


class OwnLock:
    """Handles PrepareLock and ConvertToLock. `renewal` is None unless the node is encrypted."""

    def __init__(
        self,
        context: FullContext,
        directory: DataDir,
        names: NameRegistry,
        machine: Machine,
        renewal: SlotRenewal | None,
        conversions: Conversions,
    ) -> None:
        self._context, self._directory, self._names = context, directory, names
        self._renewal, self._conversions = renewal, conversions
        self._offers = KeyOffers(context, machine, is_cluster_lock=True)

    async def prepare(self) -> LockPrepared:
        """Rehearse with each keeper. A node that is under the lock reports its last rehearsals instead."""
        self._check_lockable()
        if self._renewal is not None:  # a rehearsal with another disk key would take its keys away
            problems = {self._names.label(node): text for node, text in self._renewal.problems().items()}
            return LockPrepared([node.digest for node in self._renewal.rehearsed_keepers()], problems)
        async with self._conversions.changing:
            if self._conversions.is_stopping:  # likewise
                raise Refused("lock", "this node is being encrypted: try again in a moment")
            slots, problems = await self._rehearse(self._context.token(KEY_BYTES))
        return LockPrepared([slot.keeper for slot in slots], problems)

    async def convert(self, request: ConvertToLock) -> AutolockSwitched:
        """Begin the conversion, which restarts this node's parts, or report that it is done."""
        self._check_lockable()
        if request.epoch < 1 or len(request.secret) != KEY_BYTES:
            raise InvalidInput(f"a cluster secret has {KEY_BYTES} bytes, and an epoch of at least 1")
        begin = self._begin_conversion if self._directory.slots is None else self._add_sheet_slot
        return AutolockSwitched(await self._conversions.change(request.id, partial(begin, request)))

    def _check_lockable(self) -> None:
        if self._directory.slots is not None and not self._directory.slots.is_cluster_lock:
            raise Refused("lock", "this node has autolock, and a cluster has only one kind of lock")
        page_encryption.require_support()

    async def _begin_conversion(self, request: ConvertToLock) -> None:
        disk_key = self._context.token(KEY_BYTES)
        keepers, problems = await self._rehearse(disk_key)
        if len(keepers) < KEEPERS_MIN:
            reasons = "".join(f"; {name} {problem}" for name, problem in sorted(problems.items()))
            name = self._names.label(self._context.node)
            raise Refused("keepers", f"{name} was not locked, because fewer than two machines can unlock it{reasons}")
        sheet = SheetSlot.new(disk_key, request.epoch, request.secret)
        slots = KeySlots(id_of(disk_key), (sheet,), keepers=keepers, is_cluster_lock=True)
        convert = partial(turn_on, disk_key=disk_key, slots=slots)
        self._conversions.restart(request.id, "encrypting the node under the cluster lock", convert)

    async def _add_sheet_slot(self, request: ConvertToLock) -> None:
        """Let this secret open the node too. The other slots stay until the log says which sheet is proved."""
        disk_key = key_in_use(self._directory.path)
        assert disk_key is not None, "the node has started"

        def with_slot(slots: KeySlots) -> KeySlots:
            if slots.open_with_secrets({request.epoch: request.secret}):
                return slots
            return replace(slots, sheets=(*slots.sheets, SheetSlot.new(disk_key, request.epoch, request.secret)))

        await asyncio.to_thread(self._directory.update_slots, with_slot)

    async def _rehearse(self, disk_key: bytes) -> tuple[tuple[KeeperSlot, ...], dict[str, str]]:
        """Return the slots that the keepers have opened, and the problems of the other keepers by name."""
        members = {each.node for each in self._context.members.layout.members if each.listed and each.is_node}
        chosen = sorted(self._offers.choose(members))
        outcomes = await asyncio.gather(*(self._rehearse_with(node, disk_key) for node in chosen))
        named = zip(map(self._names.label, chosen), outcomes, strict=True)
        problems = {name: outcome for name, outcome in named if isinstance(outcome, str)}
        return tuple(each for each in outcomes if isinstance(each, KeeperSlot)), problems

    async def _rehearse_with(self, node: NodeId, disk_key: bytes) -> KeeperSlot | str:
        clock = self._context.clock
        deadline = clock.now() + CONNECT_S
        while (link := self._context.peers.link(node)) is None:
            if clock.now() >= deadline:
                return "is not connected"
            await clock.sleep(_POLL_S)
        addresses = self._offers.addresses(node, link)
        try:
            offered = await self._offers.offer(node, disk_key, addresses, self._names.label(node), rules_in({}))
            if offered is None:
                return SAME_MACHINE
            await ask_keeper(offered.slot, addresses)
        except DfsError as error:
            return rehearsal_problem(error)
        return replace(offered.slot, is_rehearsed=True)

    @answers(PrepareLock)
    async def _answer_prepare(self, exchange: Exchange, _: PrepareLock) -> None:
        await exchange.respond(await self.prepare())

    @answers(ConvertToLock)
    async def _answer_convert(self, exchange: Exchange, request: ConvertToLock) -> None:
        await exchange.respond(await self.convert(request))
