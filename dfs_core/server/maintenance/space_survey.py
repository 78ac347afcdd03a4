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
        self._context = context
        self._info = info
        self._meter = meter
        self._reader = reader
        self._interrupted_uploads = interrupted_uploads
        self._summaries = summaries
        self._inventories = inventories
        self._pins = pins
        self._erasures = erasures
        self._surplus_kept_s = surplus_kept_s
        self._forbidden = forbidden
        self._counting = asyncio.Lock()  # one census at a time, to bound memory

    @answers(MeasureSpace)
    async def _measure(self, exchange: Exchange, request: MeasureSpace) -> None:
        async with reporting_progress(exchange) as progress:
            survey = await self._measure_on_leader(request, progress)
        await exchange.respond(survey)

    async def _measure_on_leader(self, request: MeasureSpace, progress: WorkProgress) -> FreeableFound:
        """Forward the request to the leader, or measure here if that is impossible."""
        context = self._context
        leader = context.consensus.leader
        # Only the leader knows how long it keeps surplus copies. Any other full node can measure the rest.
        if leader is not None and leader != context.node and not request.forwarded:
            with suppress(DfsError):
                forwarded = replace(request, forwarded=True)
                return await context.peers.call_with_progress(
                    leader, forwarded, progress.set, timeout_s=SURVEY_TIMEOUT_S
                )
        is_current = await context.consensus.catch_up()
        survey = await self.measure(progress, request.folder, directories=True)
        return replace(survey, stale=not is_current)

    async def measure(self, progress: WorkProgress, folder: str, *, directories: bool) -> FreeableFound:
        """Return the accounts and the reclaimable data, of `folder` alone unless that is empty.

        Without `directories`, no data directory is walked.
        """
        context = self._context
        layout = context.members.layout
        members = [member for member in layout.members if member.is_node and member.listed]
        alive = context.peers.alive() | {context.node}
        async with self._counting:
            as_of = await asyncio.to_thread(context.catalog.last_version)
            reclaimable = Reclaimable(self._reader, await self._interrupted_uploads(), progress.set, folder=folder)
            census = ChunkCensus(
                context.catalog, layout, self._summaries, reclaimable, self._inventories.empty_copy(), self._pinned
            )
            await census.run([member.node for member in members if member.node in alive], progress.set)
        measurements = await asyncio.gather(
            *(self._node_space(member.node, walk=directories and member.node in census.listed) for member in members)
        )
        spaces = {member.node: space for member, space in zip(members, measurements, strict=True)}
        accounts = [self._account(member, spaces[member.node].account, census) for member in members]
        accounts.sort(key=lambda account: natural_key(account.name))
        held = [HeldOn(account.node, account.used[HELD]) for account in accounts if HELD in account.used]
        freeables = self._freeable(census, spaces, await self._expiries())
        is_full_node_absent = any(
            member.holds_secrets and member.state != "out" and member.node not in alive for member in members
        )
        folder_copies = await asyncio.to_thread(context.catalog.folder_copies)
        if is_full_node_absent and folder_copies and not self._forbidden():
            # Every full node must then approve the deletion of a surplus copy (`SurplusCopies`).
            freeables[KINDS.index(COPIES)] = Freeable(COPIES, 0, 0, 0, "within 1 h, as a node is offline")
        largest = await asyncio.to_thread(census.folders.largest, reclaimable.folder)
        folders = [FreeableFolder(path, dict(sizes)) for path, sizes in largest.items()]
        why_paused = self._forbidden()
        if why_paused:
            freeables = [Freeable(freeable.kind, 0, 0, 0, freeable.expiry) for freeable in freeables]
            folders = []
        survey = FreeableFound(freeables, held, accounts, as_of=as_of, paused=why_paused, folders=folders)
        if not folder:
            return await self._erasures.mark_pending(survey)
        history = [freeable for freeable in freeables if freeable.kind in HISTORY_KINDS]
        return replace(survey, kinds=history, folder=folder, moved_in=census.moved_in)

    async def _node_space(self, node: NodeId, *, walk: bool) -> NodeSpaceKnown:
        if walk:
            with suppress(DfsError):  # the node has just failed
                if node == self._context.node:
                    return await self._meter.measure()
                return await self._context.peers.call(node, AskNodeSpace(), timeout_s=WALK_TIMEOUT_S)
        return as_reported(str(node), self._info.all_reports().get(node))

    def _account(self, member: Member, measured: SpaceAccount, census: ChunkCensus) -> SpaceAccount:
        node = member.node
        is_witness = member.role == "vault" and not member.capacity
        used = measured.used
        if node in census.listed:  # the census has put each of its chunks into a category
            used = {**used, UNLISTED: 0, **census.tally.used[node]}
        capacity = member.capacity
        if measured.free >= 0:  # otherwise the node's disk is unknown
            capacity = min(capacity, measured.capacity)
        return replace(
            measured,
            node=str(node),
            name=self._info.names.label(node),
            role="witness" if is_witness else member.role,
            used=in_order(used),
            capacity=capacity,
            reachable=node in census.listed,
        )

    def _freeable(
        self, census: ChunkCensus, spaces: Mapping[NodeId, NodeSpaceKnown], expiries: Mapping[str, str]
    ) -> list[Freeable]:
        """Return what deleting each kind of data would free, in the order of KINDS."""
        layout = self._context.members.layout
        tally = census.tally
        copies = max(1, layout.target_copies())
        counts = {**census.counts, DELETED: tally.orphans, COPIES: tally.surplus_copies}
        nodes_without_hold = [node for node in census.listed if not spaces[node].holds_deleted]
        catalog_count = sum(1 for node in census.listed if layout.has_role(node, "full"))
        # This data is deleted already, but the nodes have not yet given its space back.
        dead_bytes = sum(spaces[node].account.used.get(DEAD, 0) + spaces[node].releasable for node in census.listed)
        freeables = []
        for kind in KINDS:
            inline_bytes = census.inline_bytes.get(kind, 0)
            one_copy_bytes = tally.one_copy_bytes[kind] + inline_bytes
            freed_bytes = sum(tally.freeable[kind][node] for node in nodes_without_hold)
            freed_bytes += max(0, inline_bytes - CATALOG_SLACK_BYTES) * catalog_count
            if kind == DELETED:
                one_copy_bytes += dead_bytes // copies
                freed_bytes += dead_bytes
            freeables.append(Freeable(kind, counts.get(kind, 0), one_copy_bytes, freed_bytes, expiries.get(kind, "")))
        return freeables

    async def _expiries(self) -> Mapping[str, str]:
        """Return for each kind when such data is deleted automatically."""
        cluster = await asyncio.to_thread(self._context.catalog.cluster)
        if cluster is None:
            return {}
        if self._forbidden():
            return dict.fromkeys(KINDS, "not until 'dfs-core recovery lift'")
        settings = cluster.settings
        surplus_s = self._surplus_kept_s()
        orphans_ms = max(settings["grace_ms"], leftovers_kept_ms(settings))
        versions_expiry = f"after {_duration(settings['history_ms'])}"
        if settings["history_versions"] > 1:
            versions_expiry += f", except the newest {settings['history_versions']}"
        return {
            DELETED: f"within {_duration(orphans_ms)}",
            UNFINISHED: f"if idle {_duration(settings['upload_silence_ms'])}; S3 parts {_duration(PARTS_KEPT_MS)}",
            COPIES: f"in {format_duration(surplus_s)}, as a node was away" if surplus_s > 0 else "now",
            REMOVED: f"{_duration(settings['removed_ms'])} after their removal",
            VERSIONS: versions_expiry,
        }

    # -- chunks of uploads in progress, which the catalog does not know yet

    @answers(AskPinned)
    async def _ask_pinned(self, exchange: Exchange, request: AskPinned) -> None:
        addresses = addresses_in(request.addresses, PIN_QUERY_CHUNKS_MAX)
        await exchange.respond(PinnedKnown(bytes(map(self._pins.is_pinned, addresses))))

    async def _pinned(self, addresses: Sequence[bytes]) -> set[bytes]:
        """Return those of `addresses` that an upload on any full node uses, or may use."""
        peers = self._context.peers
        layout = self._context.members.layout
        pinned = {address for address in addresses if self._pins.is_pinned(Address(address))}
        for node in sorted(node for node in peers.alive() if layout.has_role(node, "full")):
            try:
                for start in range(0, len(addresses), PIN_QUERY_CHUNKS_MAX):
                    part = addresses[start : start + PIN_QUERY_CHUNKS_MAX]
                    pinned.update(compress(part, await self._pinned_on(node, b"".join(part))))
            except DfsError:  # that node may use any chunk that the catalog does not know, so `free` spares them all
                pinned |= {*addresses} - await asyncio.to_thread(self._context.catalog.known_chunks, addresses)
        return pinned

    async def _pinned_on(self, node: NodeId, addresses: bytes) -> Sequence[int]:
        answer = await self._context.peers.call(node, AskPinned(addresses), timeout_s=PIN_QUERY_TIMEOUT_S)
        return answer.pinned


def _duration(milliseconds: int) -> str:
    return format_duration(milliseconds / 1000)
