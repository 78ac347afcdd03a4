"""Keep keys for the nodes under the cluster lock while this node runs, whether it is encrypted itself or not.

Offers and rehearsals work as in `keeper.py`. A key goes to any request with its ticket that is on-link, unless its node
is removed or connected. Only a removal, a rehearsal that succeeds, or the node itself takes a key away.
"""

from __future__ import annotations

import asyncio
import socket
from dataclasses import dataclass

from dfs_core.autolock.slots import KEY_BYTES
from dfs_core.crypto.identity import SEED_BYTES
from dfs_core.encoding.cluster_lock_node_messages import DropLockKey, LockKeyOffered, OfferLockKey
from dfs_core.errors import RemoteProtocolError, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.autolock.keeper import OFFER_S, Machine
from dfs_core.server.autolock.key_request import ticket_digest
from dfs_core.server.autolock.key_service import KeyRequest, KeyService
from dfs_core.server.autolock.lock_keys import LockKey, LockKeys, save_lock_keys
from dfs_core.server.autolock.member_rules import MemberRules, no_key_error
from dfs_core.server.dispatch import answers
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import finish_future
from dfs_core.util.task_record import TaskRecord

_CHECK_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True)
class _Offer:
    key: LockKey
    until: float


class LockKeeper:
    """The keeper of one running node. It does nothing until it is offered a key."""

    def __init__(
        self, context: NodeContext, directory: DataDir, kept: LockKeys | None, rules: MemberRules, machine: Machine
    ) -> None:
        self._context, self._directory, self._rules, self._machine = context, directory, rules, machine
        self._kept = kept or LockKeys(bytes(SEED_BYTES))
        self._service = KeyService(kept.seed, self._key_for) if kept else None
        self._offers: dict[NodeId, _Offer] = {}
        self._changing = asyncio.Lock()
        self._has_key = asyncio.Event()
        if self._kept.keys:
            self._has_key.set()
        self._task = context.tasks.add(
            TaskRecord("lock keeper", "delete the key of a removed node", retry=context.changes.notify)
        )

    async def serve_if_key_request(self, accepted: socket.socket) -> bool:
        return self._service is not None and await self._service.serve_if_key_request(accepted)

    @answers(OfferLockKey)
    async def _take_offer(self, exchange: Exchange, request: OfferLockKey) -> None:
        node = exchange.link.peer
        assert node is not None, "only full nodes send this request"
        if len(request.key) != KEY_BYTES:
            raise RemoteProtocolError(f"malformed request: a key has {KEY_BYTES} bytes")
        if request.machine == self._machine.digest:
            await exchange.respond(LockKeyOffered(b"", b""))
            return
        key = LockKey(ticket_digest(request.ticket), request.key, request.is_test_machine or self._machine.is_pretended)
        async with self._changing:  # a rehearsal that is being saved decides which key is held
            if self._service is None:
                self._kept = LockKeys(self._context.token(SEED_BYTES))
                self._service = KeyService(self._kept.seed, self._key_for)
            self._offers[node] = _Offer(key, self._context.clock.now() + OFFER_S)
            held = self._kept.keys.get(node.digest)
        await exchange.respond(LockKeyOffered(held.ticket_digest if held else b"", self._service.pin))

    @answers(DropLockKey)
    async def _drop(self, exchange: Exchange, _: DropLockKey) -> None:
        node = exchange.link.peer
        assert node is not None, "only full nodes send this request"
        async with self._changing:
            self._offers.pop(node, None)
            await self._save({owner: key for owner, key in self._kept.keys.items() if owner != node.digest})

    async def _key_for(self, request: KeyRequest) -> bytes:
        return await self._accept_rehearsal(request) or await self._key_for_locked_node(request)

    async def _accept_rehearsal(self, request: KeyRequest) -> bytes | None:
        """Replace a node's key by the one that it has offered with this ticket. Returns None if there is no offer."""
        async with self._changing:
            for node, offer in self._offers.items():
                is_open = self._context.clock.now() < offer.until and self._context.peers.link(node) is not None
                if is_open and offer.key.ticket_digest == request.digest:
                    key = request.check(offer.key)
                    del self._offers[node]
                    kept = LockKey(request.digest, key, is_for_test=request.is_loopback)
                    await self._save(self._kept.keys | {node.digest: kept})
                    self._has_key.set()
                    return key
        return None

    async def _key_for_locked_node(self, request: KeyRequest) -> bytes:
        rules, owner = self._rules, self._kept.owner(request.digest)
        if owner is None:
            raise no_key_error()
        key, node = request.check(self._kept.keys[owner]), NodeId(owner)
        await rules.wait_for_startup()
        await rules.catch_up()
        # A witness that has lost its member list gets it back only from a node that it unlocks.
        if not rules.is_member(node) and (rules.is_removed(owner) or rules.is_member(self._context.node)):
            raise no_key_error()
        await rules.check_with_peers(node)
        rules.check_absent(node)
        self._context.events.record("info", f"unlocked {node.short}, which asked from {request.host}")
        return key

    async def _save(self, keys: dict[bytes, LockKey]) -> None:
        """Make `keys` durable and then use them, even if the caller is cancelled. The caller holds `_changing`."""

        async def save() -> None:
            kept = LockKeys(self._kept.seed, keys)
            await asyncio.to_thread(save_lock_keys, self._directory, kept)
            self._kept = kept

        if keys != self._kept.keys:
            await finish_future(save())

    async def run(self) -> None:
        """Delete the keys of removed nodes until cancelled. While this node is locked, it cannot read its members."""
        await self._has_key.wait()
        watch, is_removed = self._context.watch(_CHECK_INTERVAL_S), self._rules.is_removed
        while True:
            with self._task.attempt(StoreError):
                async with self._changing:
                    await self._save({owner: key for owner, key in self._kept.keys.items() if not is_removed(owner)})
            await watch.wait()
