"""Measure the space account of every node (`model/space/space_account.py`), and what `dfs-core free` can reclaim.

The survey reads all old versions, and lists the partitions that differ, so it runs only on request. It needs no
majority.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import compress

from msgspec.structs import replace

from dfs_core.encoding.space_messages import (
    AskNodeSpace,
    AskPinned,
    AskRelied,
    ErasePurged,
    Freeable,
    FreeableFolder,
    FreeableFound,
    HeldOn,
    MeasureSpace,
    NodeSpaceKnown,
    PinnedKnown,
)
from dfs_core.errors import DfsError
from dfs_core.limits import MIB, PARTS_KEPT_MS
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import Member
from dfs_core.model.space.space_account import (
    COPIES,
    DEAD,
    DELETED,
    HELD,
    HISTORY_KINDS,
    KINDS,
    REMOVED,
    UNFINISHED,
    UNLISTED,
    VERSIONS,
    SpaceAccount,
    in_order,
)
from dfs_core.natural_order import natural_key
from dfs_core.replication.chunks.expected_summaries import SummarySource
from dfs_core.replication.chunks.inventory_checksums import InventoryReports
from dfs_core.replication.chunks.pins import PIN_QUERY_CHUNKS_MAX, PIN_QUERY_TIMEOUT_S, ChunkPins
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.gc import leftovers_kept_ms
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.chunk_census import ChunkCensus
from dfs_core.server.maintenance.erasure_requests import ErasureRequests
from dfs_core.server.maintenance.node_space import NodeSpaceMeter, as_reported
from dfs_core.server.maintenance.reclaimable import Reclaimable
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.peer_api import addresses_in
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.progress import WorkProgress, reporting_progress
from dfs_core.util.format import format_duration

SURVEY_TIMEOUT_S = 570.0  # less than a client waits
WALK_TIMEOUT_S = 300.0  # after this long, a node's account is taken from its report
# Deleting this much from a catalog may free nothing: few empty pages are not released, and deletions need space too.
CATALOG_SLACK_BYTES = 2 * MIB


class SpaceSurvey:
    """Measures the accounts of all nodes. Each full node has one."""

    def __init__(
        self,
        context: FullContext,
        *,
        info: NodeInfo,
        meter: NodeSpaceMeter,
        reader: FileReader,
        interrupted_uploads: Callable[[], Awaitable[Collection[bytes]]],
        summaries: SummarySource,
        inventories: InventoryReports,
        pins: ChunkPins,
        erasures: ErasureRequests,
        surplus_kept_s: Callable[[], float],
        forbidden: Callable[[], str],
    ) -> None:
        """`surplus_kept_s()` returns how much longer surplus copies are kept.

        `forbidden()` returns why garbage collection is paused, or "" if it is not.
        """
        self._context, self._info, self._meter, self._reader = context, info, meter, reader
        self._inventories, self._pins, self._interrupted_uploads = inventories, pins, interrupted_uploads
        self._summaries, self._surplus_kept_s, self._forbidden = summaries, surplus_kept_s, forbidden
        self._erasures = erasures
        self._counting = asyncio.Lock()  # one census at a time, to bound memory

    @answers(MeasureSpace)
    async def _measure(self, exchange: Exchange, request: MeasureSpace) -> None:
        async with reporting_progress(exchange) as progress:
            found = await self._measure_on_leader(request, progress)
        await exchange.respond(found)

    async def _measure_on_leader(self, request: MeasureSpace, progress: WorkProgress) -> FreeableFound:
        context, leader = self._context, self._context.consensus.leader
        # Only the leader knows how long it keeps surplus copies. Any other full node can measure the rest.
        if leader is not None and leader != context.node and not request.forwarded:
            with suppress(DfsError):
                forwarded = replace(request, forwarded=True)
                found = await context.peers.call_with_progress(
                    leader, forwarded, progress.set, timeout_s=SURVEY_TIMEOUT_S
                )
                return (
                    found if context.peers.supports(leader, ErasePurged) else await self._erasures.mark_pending(found)
                )
        is_current = await context.consensus.catch_up()
        return replace(await self.measure(progress, request.folder, directories=True), stale=not is_current)

    async def measure(self, progress: WorkProgress, folder: str, *, directories: bool) -> FreeableFound:
        """Return the accounts and the reclaimable data, of `folder` alone unless that is empty.

        Without `directories`, no data directory is walked.
        """
        context, layout = self._context, self._context.members.layout
        members = [each for each in layout.members if each.is_node and each.listed]
        alive = context.peers.alive() | {context.node}
        async with self._counting:
            as_of = await asyncio.to_thread(context.catalog.last_version)
            reclaimable = Reclaimable(self._reader, await self._interrupted_uploads(), progress.set, folder=folder)
            census = ChunkCensus(
                context.catalog, layout, self._summaries, reclaimable, self._inventories.empty_copy(), self._pinned
            )
            await census.run([each.node for each in members if each.node in alive], progress.set)
        measured = await asyncio.gather(
            *(self._node_space(each.node, walk=directories and each.node in census.listed) for each in members)
        )
        known = {member.node: each for member, each in zip(members, measured, strict=True)}
        accounts = [self._account(member, known[member.node].account, census) for member in members]
        accounts.sort(key=lambda each: natural_key(each.name))
        held = [HeldOn(each.node, each.used[HELD]) for each in accounts if HELD in each.used]
        kinds = self._freeable(census, known, await self._expiries())
        absent = any(each.holds_secrets and each.state != "out" and each.node not in alive for each in members)
        folder_copies = await asyncio.to_thread(context.catalog.folder_copies)
        if absent and folder_copies and not self._forbidden():
            # Every full node must then approve the deletion of a surplus copy (`SurplusCopies`).
            kinds[KINDS.index(COPIES)] = Freeable(COPIES, 0, 0, 0, "within 1 h, as a node is offline")
        largest = await asyncio.to_thread(census.folders.largest, reclaimable.folder)
        folders = [FreeableFolder(path, dict(sizes)) for path, sizes in largest.items()]
        if paused := self._forbidden():
            kinds = [Freeable(each.kind, 0, 0, 0, each.expiry) for each in kinds]
            folders = []
        found = FreeableFound(kinds, held, accounts, as_of=as_of, paused=paused, folders=folders)
        if not folder:
            return await self._erasures.mark_pending(found)
        history = [each for each in kinds if each.kind in HISTORY_KINDS]
        return replace(found, kinds=history, folder=folder, moved_in=census.moved_in)

    async def _node_space(self, node: NodeId, *, walk: bool) -> NodeSpaceKnown:
        if walk:
            with suppress(DfsError):  # it is older, or has just failed
                if node == self._context.node:
                    return await self._meter.measure()
                return await self._context.peers.call(node, AskNodeSpace(), timeout_s=WALK_TIMEOUT_S)
        return as_reported(str(node), self._info.all_reports().get(node))

    def _account(self, member: Member, measured: SpaceAccount, census: ChunkCensus) -> SpaceAccount:
        node, used = member.node, measured.used
        return replace(
            measured,
            node=str(node),
            name=self._info.names.label(node),
            role="witness" if member.role == "vault" and not member.capacity else member.role,
            used=in_order({**used, UNLISTED: 0, **census.tally.used[node]} if node in census.listed else used),
            capacity=min(member.capacity, measured.capacity) if measured.free >= 0 else member.capacity,
            reachable=node in census.listed,
        )

    def _freeable(
        self, census: ChunkCensus, known: Mapping[NodeId, NodeSpaceKnown], expiries: Mapping[str, str]
    ) -> list[Freeable]:
        layout = self._context.members.layout
        tally, copies = census.tally, max(1, layout.target_copies())
        counts = {**census.counts, DELETED: tally.orphans, COPIES: tally.surplus_copies}
        freeing = [node for node in census.listed if not known[node].holds_deleted]
        dead = {DELETED: sum(known[node].account.used.get(DEAD, 0) + known[node].releasable for node in census.listed)}
        inline, catalogs = census.inline_bytes, sum(layout.has_role(node, "full") for node in census.listed)
        return [
            Freeable(
                kind,
                counts.get(kind, 0),
                tally.one_copy_bytes[kind] + dead.get(kind, 0) // copies + inline.get(kind, 0),
                sum(tally.freeable[kind][node] for node in freeing)
                + dead.get(kind, 0)
                + max(0, inline.get(kind, 0) - CATALOG_SLACK_BYTES) * catalogs,
                expiries.get(kind, ""),
            )
            for kind in KINDS
        ]

    async def _expiries(self) -> Mapping[str, str]:
        """Return for each kind when such data is deleted automatically."""
        cluster = await asyncio.to_thread(self._context.catalog.cluster)
        if cluster is None:
            return {}
        if self._forbidden():
            return dict.fromkeys(KINDS, "not until 'dfs-core recovery lift'")
        kept = {name: format_duration(ms / 1000) for name, ms in cluster.settings.items() if name.endswith("_ms")}
        surplus_s, newest = self._surplus_kept_s(), cluster.settings["history_versions"]
        orphans_ms = max(cluster.settings["grace_ms"], leftovers_kept_ms(cluster.settings))
        return {
            DELETED: f"within {format_duration(orphans_ms / 1000)}",
            UNFINISHED: f"if idle {kept['upload_silence_ms']}; S3 parts {format_duration(PARTS_KEPT_MS / 1000)}",
            COPIES: f"in {format_duration(surplus_s)}, as a node was away" if surplus_s > 0 else "now",
            REMOVED: f"{kept['removed_ms']} after their removal",
            VERSIONS: f"after {kept['history_ms']}" + (f", except the newest {newest}" if newest > 1 else ""),
        }

    # -- chunks of uploads in progress, which the catalog does not know yet

    @answers(AskPinned)
    async def _ask_pinned(self, exchange: Exchange, request: AskPinned) -> None:
        addresses = addresses_in(request.addresses, PIN_QUERY_CHUNKS_MAX)
        await exchange.respond(PinnedKnown(bytes(map(self._pins.is_pinned, addresses))))

    async def _pinned(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` that an upload on any full node uses, or may use."""
        peers, layout = self._context.peers, self._context.members.layout
        pinned = {address for address in addresses if self._pins.is_pinned(Address(address))}
        for node in sorted(node for node in peers.alive() if layout.has_role(node, "full")):
            try:
                for start in range(0, len(addresses), PIN_QUERY_CHUNKS_MAX):
                    part = addresses[start : start + PIN_QUERY_CHUNKS_MAX]
                    pinned.update(compress(part, await self._pinned_on(node, b"".join(part))))
            except DfsError:  # `free` then deletes only chunks that were in a file
                pinned |= {*addresses} - await asyncio.to_thread(self._context.catalog.known_chunks, addresses)
        return pinned

    async def _pinned_on(self, node: NodeId, addresses: bytes) -> Sequence[int]:
        peers = self._context.peers
        if peers.supports(node, AskPinned):
            answer = await peers.call(node, AskPinned(addresses), timeout_s=PIN_QUERY_TIMEOUT_S)
            return answer.pinned
        # An older node takes this for an announced deletion, so a new upload of an orphan waits a few seconds there.
        relied = await peers.call(node, AskRelied(addresses), timeout_s=PIN_QUERY_TIMEOUT_S)
        return [not is_free for is_free in relied.free]
