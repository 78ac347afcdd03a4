"""Keep keys for the disks of full nodes, and give one back if its node satisfies the four rules.

1. The node is still a member.
2. It is not connected, so a copy of a running node gets nothing.
3. It asks from the same network as in its last rehearsal.
4. It has been away for at most `unlock_within` of this node's running time, so a long power cut does not count.

A node asks for its key with a random *ticket*, of which the keeper has only the digest. To renew the key, the running
node offers a new key and ticket, and then asks for that key as a locked node would. Only this *rehearsal* makes the
keeper replace the old key (docs/internals/autolock.md).

A node that keeps no key does nothing in the background.
"""

from __future__ import annotations

import asyncio
import hmac
import ipaddress
import math
import os
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from dfs_core.autolock.slots import KEY_BYTES, derive
from dfs_core.disk.mounts import kernel_id
from dfs_core.encoding.autolock_messages import (
    AllowUnlock,
    AskUnlockKey,
    DropUnlockKey,
    OfferUnlockKey,
    Unlock,
    UnlockAllowed,
    UnlockKeyOffered,
    UnlockKeyTold,
    UnlockRules,
    WaiveUnlockRules,
)
from dfs_core.errors import DfsError, NotAllowed, Refused, RemoteProtocolError, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import split_host_port
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.autolock.kept_keys import KeptKey, KeptKeys, rules_in, save_kept_keys
from dfs_core.server.autolock.key_request import REPLY_TIMEOUT_S, ticket_digest
from dfs_core.server.autolock.member_rules import MemberRules, no_key_error
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import finish_future
from dfs_core.util.task_record import TaskRecord

OFFER_S = 60.0  # from an offer to its rehearsal, which is exempt from the rules
WAIVER_S = 900.0
ASKING_S = 30.0  # a locked node repeats its request well within this time
SAVE_EVERY_S = 60.0  # while a node is away
_CHECK_INTERVAL_S = 1.0
# A kill loses the absence that was counted since the last save. One of these shares bounds the loss.
_UNSAVED_SHARE_OF_LIMIT = 1 / 8
_UNSAVED_SHARE_OF_ABSENCE = 1 / 16


@dataclass(frozen=True, slots=True)
class RefusedRequest:
    """The last request of a locked node. `reason` is a text for people, and continues a sentence about the keeper."""

    node: NodeId
    reason: str
    address: str
    can_be_waived: bool  # by `dfs-core unlock NODE`
    at: float


@dataclass(frozen=True, slots=True)
class _Offer:
    ticket_digest: bytes
    key: bytes
    until: float


@dataclass(frozen=True, slots=True)
class Machine:
    """`digest` is equal for the running nodes of one machine, including a vault in a bucket."""

    digest: bytes
    is_pretended: bool  # by a test, whose nodes share a real machine

    @classmethod
    def of(cls, kernel: str) -> Machine:
        return cls(derive(os.fsencode(kernel), "machine"), kernel != kernel_id())


def network_of(address: str) -> str:
    """Return the /24 or /64 of the address HOST:PORT."""
    host = ipaddress.ip_address(split_host_port(address)[0].partition("%")[0])
    return str(ipaddress.ip_network((host, 24 if host.version == 4 else 64), strict=False))


async def read_rules(context: FullContext) -> UnlockRules:
    """Return the rules according to this node's catalog."""
    cluster = await asyncio.to_thread(context.catalog.cluster)
    return rules_in(cluster.settings if cluster is not None else {})


class Keeper:
    """The keeper of one node. Every node has one, whatever its role."""

    def __init__(
        self,
        context: NodeContext,
        directory: DataDir,
        kept: KeptKeys,
        names: NameRegistry,
        machine: Machine,
        member_rules: MemberRules,
    ) -> None:
        self._member_rules = member_rules
        self._context = context
        self._clock = context.clock
        self._directory = directory
        self._kept = kept
        self._names = names
        self._machine = machine
        self._saved = msgspec.msgpack.encode(kept)
        self._changing = asyncio.Lock()
        self._has_key = asyncio.Event()
        self._offers: dict[NodeId, _Offer] = {}
        self._waived_until: dict[NodeId, float] = {}
        self._refused: dict[NodeId, RefusedRequest] = {}
        self._counted_at: dict[NodeId, float] = {}  # for each node that is away, the time up to which `away_s` counts
        if kept.keys:
            self._has_key.set()
        self._task = context.tasks.add(
            TaskRecord("keeper", "save the keys that this node keeps for others", retry=context.changes.notify)
        )

    def asking(self) -> list[RefusedRequest]:
        """Return the locked nodes that are asking this node in vain."""
        if not self._refused:
            return []
        since = self._clock.now() - ASKING_S
        alive = self._context.peers.alive()
        return [request for node, request in sorted(self._refused.items()) if request.at > since and node not in alive]

    @property
    def keeps_keys(self) -> bool:
        return bool(self._kept.keys)

    def keeps_key_for(self, node: NodeId) -> bool:
        return node.digest in self._kept.keys and self._member_rules.is_member(node)

    # -- renewal

    @answers(OfferUnlockKey)
    async def _take_offer(self, exchange: Exchange, request: OfferUnlockKey) -> None:
        node = exchange.link.peer
        assert node is not None, "only full nodes send this request"
        if len(request.key) != KEY_BYTES:
            raise RemoteProtocolError(f"malformed request: a key has {KEY_BYTES} bytes")
        async with self._changing:  # a rehearsal that is being saved decides which key is held
            self._offers[node] = _Offer(ticket_digest(request.ticket), request.key, self._clock.now() + OFFER_S)
            self._kept.rules = request.rules
            old_key = self._kept.keys.get(node.digest)
        await exchange.respond(UnlockKeyOffered(old_key.ticket_digest if old_key else b"", self._machine.digest))

    async def _accept_rehearsal(self, digest: bytes, address: str) -> bytes | None:
        """Replace a node's key by the one that it has offered with this ticket. Returns None if there is no offer.

        An offer ends with the connection of its node, which would otherwise be unlocked without any rule.
        """
        async with self._changing:
            for node, offer in self._offers.items():
                is_open = self._clock.now() < offer.until and self._context.peers.link(node) is not None
                if is_open and hmac.compare_digest(offer.ticket_digest, digest):
                    del self._offers[node]
                    new_key = KeptKey(digest, offer.key, network_of(address))
                    await self._save(self._kept.keys | {node.digest: new_key})
                    self._has_key.set()
                    return offer.key
        return None

    @answers(DropUnlockKey)
    async def _drop(self, exchange: Exchange, _: DropUnlockKey) -> None:
        node = exchange.link.peer
        assert node is not None, "only full nodes send this request"
        async with self._changing:
            self._offers.pop(node, None)
            await self._save({owner: key for owner, key in self._kept.keys.items() if owner != node.digest})

    async def _save(self, keys: dict[bytes, KeptKey]) -> None:
        """Make `keys` durable and then use them, even if the caller is cancelled. The caller holds `_changing`."""

        async def save() -> None:
            encoded = msgspec.msgpack.encode(KeptKeys(keys, self._kept.rules))
            has_or_had_keys = bool(keys or self._kept.keys)  # otherwise new rules alone would create the file
            if encoded != self._saved and has_or_had_keys:
                await asyncio.to_thread(save_kept_keys, self._directory, encoded)
            self._kept.keys = keys
            self._saved = encoded

        await finish_future(save())

    # -- unlocking

    @answers(AskUnlockKey)
    async def _send_key(self, exchange: Exchange, request: AskUnlockKey) -> None:
        digest = ticket_digest(request.ticket)
        address = exchange.link.address
        key = await self._accept_rehearsal(digest, address)
        if key is None:
            key = await self._key_for_locked_node(digest, address)
        await exchange.respond(UnlockKeyTold(key))

    async def _key_for_locked_node(self, digest: bytes, address: str) -> bytes:
        """Apply the four rules, and return the key for a ticket's `digest`. Raises NotAllowed with the reason."""
        context = self._context
        await self._member_rules.wait_for_startup()
        rules = await self._current_rules(digest)
        node = self._owner(digest)
        if node is None or not self._member_rules.is_member(node):
            raise no_key_error()
        context.peers.releases.record_compatible(node)  # a locked node has no other handshake after its upgrade
        self._member_rules.check_absent(node)
        self._member_rules.check_caught_up()
        self._count_absences()
        kept_key = self._kept.keys[node.digest]
        waived_until = self._waived_until.pop(node, -math.inf)  # a waiver serves one request
        if waived_until <= self._clock.now():
            reason = _broken_rule(kept_key, network_of(address), rules)
            if reason:
                self._record_refusal(RefusedRequest(node, reason, address, can_be_waived=True, at=self._clock.now()))
                raise NotAllowed(f"{reason} ('dfs-core unlock {self._names.label(node)}' on a running node allows it)")
        self._refused.pop(node, None)
        context.events.record("info", f"unlocked {node.short}, which asked from {split_host_port(address)[0]}")
        return kept_key.key

    async def _current_rules(self, digest: bytes) -> UnlockRules:
        """Return the rules. A full node first catches up with the log, and so also updates its member list."""
        context = self._context
        if not isinstance(context, FullContext):
            return self._kept.rules
        if self._owner(digest) is None:  # anybody can send an unknown ticket, so it must cause no work
            return self._kept.rules
        await self._member_rules.catch_up()
        return await read_rules(context)

    def _owner(self, digest: bytes) -> NodeId | None:
        """Return the node whose ticket has this `digest`, or None if no key is kept for it."""
        for owner, key in self._kept.keys.items():
            if key.ticket_digest == digest:
                return NodeId(owner)
        return None

    def _record_refusal(self, refused: RefusedRequest) -> None:
        is_new = not any(other.node == refused.node and other.reason == refused.reason for other in self.asking())
        self._refused[refused.node] = refused
        if is_new:
            self._context.events.record("warning", f"{refused.node.short} stays locked: this node {refused.reason}")
            self._context.changes.notify()

    @answers(Unlock)
    async def _ignore_unlock(self, exchange: Exchange, _: Unlock) -> None:
        """Succeed, since a keeper may have unlocked this node while its owner was typing."""

    @answers(AllowUnlock)
    async def _allow(self, exchange: Exchange, request: AllowUnlock) -> None:
        context = self._context
        node = self._names.resolve(request.node)
        alive = context.peers.alive()
        if node == context.node or node in alive:
            raise Refused("running", f"{node.short} is running, so it is not locked")
        if self._directory.marker.has_cluster_lock:
            raise Refused(
                "keepers",
                f"under the cluster lock, {node.short} unlocks itself on the network of the other machines. Elsewhere,"
                " run 'dfs-core unlock' on its machine, with the recovery sheet",
            )
        keepers = [context.node] if self._waive(node) else []

        async def pass_on(peer: NodeId) -> None:
            with suppress(DfsError):  # it is no keeper of this node
                await context.peers.call(peer, WaiveUnlockRules(node.digest), timeout_s=REPLY_TIMEOUT_S)
                keepers.append(peer)

        if self._directory.marker.role == "full":  # a vault decides only for itself
            await asyncio.gather(*map(pass_on, alive))
        if not keepers:
            advice = "start one of its keepers, or run 'dfs-core unlock' on its machine"
            raise Refused("keepers", f"no node that was asked keeps a key for {node.short}: {advice}")
        await exchange.respond(UnlockAllowed(sorted(map(self._names.label, keepers))))

    @answers(WaiveUnlockRules)
    async def _waive_for_peer(self, exchange: Exchange, request: WaiveUnlockRules) -> None:
        if not self._waive(NodeId(request.node)):
            raise NotAllowed("this node keeps no key for that node")

    def _waive(self, node: NodeId) -> bool:
        """Waive rules 3 and 4 for the next request of `node`. Returns False if this node has no key for it."""
        if not self.keeps_key_for(node):
            return False
        self._waived_until[node] = self._clock.now() + WAIVER_S
        return True

    # -- absences and removals

    async def run(self) -> None:
        """Count how long each node is away, and delete the keys of removed nodes, until cancelled."""
        await self._has_key.wait()
        watch = self._context.watch(_CHECK_INTERVAL_S)
        saved_at = self._clock.now()
        while True:
            were_away = set(self._counted_at)
            self._count_absences()
            now = self._clock.now()
            interval_s = self._save_interval_s()
            has_changed = were_away != set(self._counted_at) or any(map(self._member_rules.is_removed, self._kept.keys))
            if has_changed or self._task.error or now - saved_at >= interval_s:
                await self._save_without_removed()
                saved_at = now
            await watch.wait(saved_at + interval_s)

    def _save_interval_s(self) -> float:
        """Return how often to save the absences: more seldom as they grow, and never while no node is away."""
        if not self._counted_at:
            return math.inf
        limit_s = self._kept.rules.within_ms / 1000
        shortest_absence_s = min(self._kept.keys[node.digest].away_s for node in self._counted_at)
        at_first_s = min(SAVE_EVERY_S, limit_s * _UNSAVED_SHARE_OF_LIMIT)
        return max(at_first_s, shortest_absence_s * _UNSAVED_SHARE_OF_ABSENCE)

    async def _save_without_removed(self) -> None:
        with self._task.attempt(StoreError):
            async with self._changing:
                await self._save(
                    {owner: key for owner, key in self._kept.keys.items() if not self._member_rules.is_removed(owner)}
                )

    def _count_absences(self) -> None:
        now = self._clock.now()
        alive = self._context.peers.alive()
        last_counted_at = self._counted_at
        self._counted_at = {}
        for owner, key in self._kept.keys.items():
            node = NodeId(owner)
            if node in alive:
                key.away_s = 0.0
                self._waived_until.pop(node, None)
                self._refused.pop(node, None)
            else:
                key.away_s += now - last_counted_at.get(node, now)
                self._counted_at[node] = now


def _broken_rule(key: KeptKey, network: str, rules: UnlockRules) -> str:
    """Return why rule 3 or 4 keeps a node locked, or ""."""
    if network != key.network and not rules.from_anywhere:
        return f"refuses it, because it asks from another network, {network} instead of {key.network}"
    if key.away_s * 1000 > rules.within_ms:
        return "refuses it, because it has been away for longer than the setting unlock_within allows"
    return ""
