"""Admit a full node to a locked cluster only if it is encrypted and will find a keeper, or if its owner declines.

The epoch that ends a locking also ends all invitations, so no node slips in between this check and the log entry. A
node that joins during a locking is not encrypted, gets no new secret, and is converted like the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

from dfs_core.encoding.peer_messages import MemberRecord, Redeem
from dfs_core.errors import NotAllowed
from dfs_core.model.cluster_lock_offer import JOINS_WITH_AUTOLOCK, JOINS_WITH_LOCK, JOINS_WITHOUT_LOCK
from dfs_core.model.copies.layout import Layout
from dfs_core.problems.advice import GET_NEW_INVITATION, RETRY_SOON, explained
from dfs_core.problems.suggestion_kinds import NO_CLUSTER_LOCK
from dfs_core.replication.log.member_list import member_of
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.autolock.sheet_slots import SecretOf
from dfs_core.server.creation.locked_creation import cannot_join_lock
from dfs_core.server.lock_membership.offer import LockOffer
from dfs_core.transport.link import Link


class LockAdmission:
    """The part of an admission that concerns the cluster lock. `dismissed()` returns the dismissed suggestions."""

    def __init__(
        self, context: FullContext, offer: LockOffer, secret_of: SecretOf, dismissed: Callable[[], Collection[str]]
    ) -> None:
        self._catalog, self._offer, self._secret_of, self._dismissed = context.catalog, offer, secret_of, dismissed

    async def check(self, record: MemberRecord, request: Redeem, link: Link) -> None:
        """Raise NotAllowed if the node must not join in this way. Its invitation then stays valid."""
        if record.role != "full":
            return
        lock = await asyncio.to_thread(self._catalog.cluster_lock)
        if request.lock == JOINS_WITH_AUTOLOCK and lock.is_on:
            raise NotAllowed("a cluster has one kind of lock, and this one has the cluster lock: join without autolock")
        if lock.state != "locked":
            if request.lock == JOINS_WITH_LOCK:
                raise NotAllowed(explained("the cluster is no longer locked", GET_NEW_INVITATION()))
            return
        if request.lock == JOINS_WITHOUT_LOCK:
            return
        if request.lock != JOINS_WITH_LOCK:
            raise NotAllowed("the cluster is locked, and this node would not be: upgrade dfs on this machine")
        if not await self._offer.is_local(link, request.lock_readiness):
            raise NotAllowed(cannot_join_lock("is not connected to the inviting node by one Ethernet or Wi-Fi network"))
        if self._secret_of(lock.epoch, lock.hash) is None:  # an older sheet would open the new node
            raise NotAllowed(explained("the inviting node is still fetching the cluster's secret", RETRY_SOON()))

    async def layout_refusal(self, before: Layout, after: Layout) -> str:
        """Return why the change would strand a node under the lock, or "". Such a node could not have joined either."""
        away = {each.node for each in before.members if each.is_intermittent}
        setups = self._offer.last_setups()
        for member in after.members:
            if not (member.holds_secrets and member.is_intermittent) or member.node in away:
                continue
            setup = setups.get(member.node)
            if setup.is_cluster_lock if setup else (await asyncio.to_thread(self._catalog.cluster_lock)).is_on:
                name = member.node.short
                problem = f"{name} is under the cluster lock, and would stay locked away from its network"
                return f"{problem}: first run 'dfs-core autolock off' on {name}"
        return ""

    async def is_lock_next(self, record: MemberRecord, request: Redeem, link: Link) -> bool:
        """Return whether To do will offer the lock once the node that was just admitted runs."""
        if record.role == "operator" or NO_CLUSTER_LOCK.name in self._dismissed():
            return False
        if (await asyncio.to_thread(self._catalog.cluster_lock)).state != "none":
            return False
        has_autolock = request.lock == JOINS_WITH_AUTOLOCK
        return await self._offer.qualifies_with(
            member_of(record), link, request.lock_readiness, has_autolock=has_autolock
        )
