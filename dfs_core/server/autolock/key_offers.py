"""Offer a keeper a new key for this node's disk. The keeper takes it only when `ask_keeper` rehearses the slot."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from dfs_core.autolock.slots import KEY_BYTES, KeeperSlot
from dfs_core.encoding.autolock_messages import DropUnlockKey, OfferUnlockKey, UnlockRules
from dfs_core.encoding.cluster_lock_node_messages import DropLockKey, OfferLockKey
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.keeper import Machine
from dfs_core.server.autolock.keeper_choice import choose_keepers, choose_lock_keepers
from dfs_core.server.autolock.key_request import REPLY_TIMEOUT_S, reason_of
from dfs_core.transport.key_channel import TICKET_BYTES
from dfs_core.transport.link import Link

SAME_MACHINE = "is on the same machine, and would be stolen with it"


def rehearsal_problem(error: DfsError) -> str:
    return f"failed the rehearsal: {reason_of(error)}"


@dataclass(frozen=True, slots=True)
class OfferedSlot:
    """The slot for an offered key. `held` is the digest of the ticket whose key the keeper has until the rehearsal."""

    slot: KeeperSlot
    held: bytes


@dataclass(frozen=True, slots=True)
class KeyOffers:
    """Chooses this node's keepers and sends them keys, as its kind of lock calls for."""

    context: FullContext
    machine: Machine
    is_cluster_lock: bool

    def choose(self, able: set[NodeId]) -> set[NodeId]:
        context = self.context
        candidates = [each for each in context.members.layout.members if each.node in able]
        if self.is_cluster_lock:
            return choose_lock_keepers(context.node, candidates, context.consensus.configuration.voters)
        return choose_keepers(context.node, candidates)

    def addresses(self, node: NodeId, link: Link) -> tuple[str, ...]:
        dialled = (link.address,) if link.dialled and link.via is None else ()
        return tuple(dict.fromkeys((*dialled, *self.context.peers.addresses(node))))

    async def offer(
        self, node: NodeId, disk_key: bytes, addresses: tuple[str, ...], name: str, rules: UnlockRules
    ) -> OfferedSlot | None:
        """Return None if `node` cannot be a keeper because it is on this machine. The cluster lock has no `rules`."""
        context, machine = self.context, self.machine
        ticket, key = context.token(TICKET_BYTES), context.token(KEY_BYTES)
        slot = replace(KeeperSlot.new(disk_key, node.digest, addresses, ticket, key), name=name)
        if self.is_cluster_lock:
            offer = OfferLockKey(ticket, key, machine.digest, machine.is_pretended)
            taken = await context.peers.call(node, offer, timeout_s=REPLY_TIMEOUT_S)
            return OfferedSlot(replace(slot, pin=taken.pin), taken.held) if taken.pin else None
        answer = await context.peers.call(node, OfferUnlockKey(ticket, key, rules), timeout_s=REPLY_TIMEOUT_S)
        is_beside = answer.machine == machine.digest and not context.members.layout.has_role(node, "full")
        return None if is_beside else OfferedSlot(slot, answer.held)

    async def withdraw(self, node: NodeId) -> None:
        """Make a keeper delete its key."""
        request = DropLockKey() if self.is_cluster_lock else DropUnlockKey()
        await self.context.peers.call(node, request, timeout_s=REPLY_TIMEOUT_S)
