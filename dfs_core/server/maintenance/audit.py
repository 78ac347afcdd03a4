"""Set up the chunk audit on a full node, and serve the queries that use its results.

The audit runs on the leader and counts the copies of every chunk in the cluster. Other nodes forward queries to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.admin_messages import AskItems, ItemsListed, ListItems
from dfs_core.encoding.control_messages import Drilled
from dfs_core.encoding.peer_messages import AskRepairs
from dfs_core.errors import InvalidInput, NotLeader
from dfs_core.limits import ASK_CHUNKS_MAX, LIST_PAGE_MAX
from dfs_core.model.audit.health import LatestSnapshot
from dfs_core.model.audit.surplus_copies import GracePeriod
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.expected_summaries import SummarySource
from dfs_core.replication.chunks.inventory_checksums import InventoryReports
from dfs_core.replication.files.copyless_versions import copyless_versions
from dfs_core.replication.files.under_replicated import under_replicated_versions
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.audit import Audit
from dfs_core.replication.workers.repair_backlog import RepairBacklog
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.maintenance.follower_lag import FollowerLag
from dfs_core.server.maintenance.health import HealthSharer
from dfs_core.transport.exchange import Exchange

ITEMS_TIMEOUT_S = 10.0

ONLY_ON_TIMEOUT_S = 50.0  # the client's timeout is longer

ONLY_ON_SEARCH_S = 30.0  # after this time, the search for the affected files returns those that it has found

ONLY_ON_CHUNKS_MAX = 65_536  # enough to name some of the affected files


def _check_limit(limit: int) -> None:
    if not 0 < limit <= LIST_PAGE_MAX:
        raise InvalidInput(f"the limit of a listing must be 1 to {LIST_PAGE_MAX} items per page, not {limit}")


class AuditService:
    """Build the audit worker, and handle requests that list under-replicated versions."""

    def __init__(
        self,
        context: FullContext,
        *,
        chunk_service: ChunkService,
        applier: Applier,
        summaries: SummarySource,
        add_command: str,
        sealed: Callable[[], LatestSnapshot] = LatestSnapshot,
        drilled: Callable[[], Drilled] = Drilled,
        grace: Callable[[], GracePeriod] = GracePeriod,
    ) -> None:
        """The callbacks supply what the audit cannot find out itself.

        - `sealed()` returns the newest catalog snapshot that the vaults know of.
        - `drilled()` returns the result of the last restore drill.
        - `grace()` returns the grace period of surplus copies.

        `add_command` is the command that the health report advises for adding a node.
        """
        self._consensus, self._catalog = context.consensus, context.catalog
        self._members, self._peers, self._clock = context.members, context.peers, context.clock
        self._chunks = chunk_service.chunks
        self._without_space = chunk_service.without_space
        reports = InventoryReports(
            node=context.node, inventory=chunk_service.inventory, store=chunk_service.store, peers=context.peers
        )
        sharer = HealthSharer(
            context,
            chunk_service.health_board,
            without_space=chunk_service.filled,
            crowded=chunk_service.crowded,
            has_room=chunk_service.chunks.space.has_room,
            behind=FollowerLag(context).behind,
            sealed=sealed,
            drilled=drilled,
            add_command=add_command,
            chunk_bytes=lambda: chunk_service.agreed.chunk_bytes,
        )
        backlog = RepairBacklog(
            context,
            own=chunk_service.repair_requests.announced,
            nonce=reports.nonce_of,
            condemned_at=lambda: applier.condemned_at,
            has_folder_copies=lambda: applier.chooses_copies,
        )
        self.audit = Audit(
            context,
            summaries=summaries,
            reports=reports,
            backlog=backlog,
            audited=sharer.share,
            without_space=chunk_service.without_space,
            grace=grace,
            has_failed_disks=chunk_service.has_failed_disks,
            basis=chunk_service.count_basis,
        )
        chunk_service.repair_requests.own_backlog = self.audit.repairs_for

    def has_all(self, node: NodeId) -> bool:
        """Return whether `node` has all chunks that belong on it, as far as the leader's audit knows."""
        if node not in self.audit.counted_nodes() or node in self._without_space():
            return False
        totals = self.audit.totals()
        return not totals.uncounted_partitions and node not in totals.left_on

    @answers(AskRepairs)
    async def _ask_repairs(self, exchange: Exchange, request: AskRepairs) -> None:
        assert exchange.link.peer is not None, "only nodes send this request"
        await exchange.respond(await self.audit.repairs_for(exchange.link.peer, request))

    @answers(AskItems)
    async def _ask_items(self, exchange: Exchange, request: AskItems) -> None:
        if not self._consensus.leads:
            leader = self._consensus.leader
            raise NotLeader(str(leader) if leader else "")
        await exchange.respond(await self._items(request))

    @answers(ListItems)
    async def _list_items(self, exchange: Exchange, request: ListItems) -> None:
        key, version, limit = request.key, request.version, request.limit
        if request.copyless:
            _check_limit(limit)
            await catch_up_or_fail(self._consensus)
            page = await copyless_versions(self._catalog, self._chunks, key=key, version=version, limit=limit)
        else:
            page = await self._query_leader(AskItems(key, version, limit), ITEMS_TIMEOUT_S)
        await exchange.respond(page)

    async def only_on(self, node: NodeId, limit: int) -> ItemsListed:
        """Return up to `limit` versions that would be lost without `node`.

        The search may stop early, and then sets `key` in the result. Removing `node` is therefore safe only if both
        `items` and `key` are empty. Raises NoMajority if there is no leader, and PeerError if a node did not respond.
        Raises NotLeader if the leader has changed. Raises Refused("searching") if the search takes long; the next call
        continues it.
        """
        return await self._query_leader(AskItems(limit=limit, only_on=str(node)), ONLY_ON_TIMEOUT_S)

    async def _query_leader(self, request: AskItems, timeout_s: float) -> ItemsListed:
        leader = self._consensus.leader
        if leader is None:
            raise self._consensus.no_majority()
        if self._consensus.leads:
            return await self._items(request)
        return await self._peers.call(leader, request, timeout_s=timeout_s)

    async def _items(self, request: AskItems) -> ItemsListed:
        _check_limit(request.limit)
        if request.only_on:
            return await self._items_only_on(request)
        return await self._page(request, await self.audit.under_replicated(), self.audit.lost())

    async def _items_only_on(self, request: AskItems) -> ItemsListed:
        """List the versions that have a chunk whose only reachable copy is on the node `request.only_on`.

        Several pages of the catalog are searched, because in a large catalog most pages contain no such version.
        """
        await catch_up_or_fail(self._consensus)  # a new leader may not have applied all uploads yet
        deadline = self._clock.now() + ONLY_ON_SEARCH_S
        node = NodeId.parse(request.only_on)
        chunks = await self.audit.only_on({node}, ONLY_ON_CHUNKS_MAX)
        absent = await self._absent_on(node, chunks[:ASK_CHUNKS_MAX])
        copies = {address.digest: 0 if address in absent else 1 for address in chunks}
        found = await self._page(request, copies)
        while found.key and len(found.items) < request.limit and self._clock.now() < deadline:
            page = await self._page(AskItems(found.key, found.version, request.limit - len(found.items)), copies)
            found = ItemsListed([*found.items, *page.items], page.key, page.version, page.wanted)
        return found

    async def _absent_on(self, node: NodeId, chunks: list[Address]) -> set[Address]:
        """Return those of `chunks` that `node` lacks, so that a drain cannot move them, or none if it is silent."""
        held = await self._chunks.held_by(chunks, [node], 0)
        return set(chunks) - held[node] if node in held else set()

    async def _page(self, request: AskItems, copies: Mapping[bytes, int], lost: Collection[bytes] = ()) -> ItemsListed:
        return await asyncio.to_thread(
            under_replicated_versions,
            self._catalog,
            copies,
            lost=lost,
            target_copies=self._members.layout.copies,
            key=request.key,
            version=request.version,
            limit=request.limit,
        )
