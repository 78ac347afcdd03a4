"""Handle client requests to show, preview and change the layout: each node's settings, and placement groups."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import compress
from typing import NamedTuple

from dfs_core.encoding.admin_messages import (
    SEARCHING,
    ChangeLayout,
    GetLayout,
    ItemsListed,
    LayoutFound,
    LayoutNode,
    LayoutPreviewed,
    MemberChange,
    NodeBytes,
    PreviewLayout,
)
from dfs_core.encoding.commands import AnyCommand, PlaceGroups, SetMember, SetPresence
from dfs_core.encoding.message_base import CLIENTS
from dfs_core.encoding.peer_messages import AskChunks
from dfs_core.errors import DfsError, InvalidInput, NotLeader, Refused, StaleLayout
from dfs_core.limits import ASK_CHUNKS_MAX, AWAY_S_MAX
from dfs_core.model.copies.capacity import estimate_capacity
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.layout_preview import SAMPLE_CHUNKS, MemberEdit, Preview, edited_layout, preview
from dfs_core.model.copies.second_copy import spreads_only_copy
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.members.member import Member, check_state
from dfs_core.replication.log.copies_guard import protect_only_copy, second_node_refusal
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.members.membership import RemovalCheck
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.space.cluster_space import cluster_capacity, lacking_bytes, spaces_if_empty
from dfs_core.transport.exchange import Exchange

HeldBy = Callable[[NodeId], int]

OnlyOn = Callable[[NodeId, int], Awaitable[ItemsListed]]

HeldHere = Callable[[Sequence[Address]], Awaitable[Sequence[bool]]]

LEADER_TIMEOUT_S = 5.0

HOLDER_TIMEOUT_S = 2.0

LOST_FILES_MAX = 100  # in the preview of a removal

_HOUR_MS = 3_600_000

_DAY_S = 86_400


class _Losses(NamedTuple):
    """The result of searching for the files that the removals in a previewed change would lose."""

    listings: list[ItemsListed]  # one for each removed node, or none if a search has failed
    why_unknown: str = ""
    search_progress: str = ""  # set if the search is still running


class _Shares(NamedTuple):
    """The bytes that belong on each node, and the size of one copy of all chunks."""

    basis: tuple[tuple[int, int], Layout]  # the index and term of the catalog's last log entry, and the layout
    placed_bytes: dict[NodeId, int]
    stored_bytes: int


class LayoutApi:
    """Handle layout requests on a full node. A change is a log entry, so all nodes apply it at the same log index."""

    def __init__(
        self,
        context: FullContext,
        info: NodeInfo,
        held_by: HeldBy,
        only_on: OnlyOn,
        removal: RemovalCheck,
        held_here: HeldHere,
        lock_refusal: Callable[[Layout, Layout], Awaitable[str]],
    ) -> None:
        """`held_by(node)` returns how many referenced chunks that node holds, or -1 if that is unknown.

        Only the leader has these counts. `only_on` is `AuditService.only_on`, and `held_here` is `ChunkStore.which`.
        `lock_refusal` is `LockAdmission.layout_refusal`.
        """
        self._context = context
        self._consensus = context.consensus
        self._catalog = context.catalog
        self._peers = context.peers
        self._events = context.events
        self._token = context.token
        self._info = info
        self._held_by = held_by
        self._only_on = only_on
        self._removal = removal
        self._held_here = held_here
        self._lock_refusal = lock_refusal
        self._last_shares: _Shares | None = None

    @answers(GetLayout)
    async def _get(self, exchange: Exchange, _request: GetLayout) -> None:
        stale = not await self._consensus.catch_up()
        layout = await asyncio.to_thread(self._catalog.layout)
        _, placed_bytes, stored_bytes = await self._shares(layout)
        reports = self._info.all_reports()
        space = await asyncio.to_thread(cluster_capacity, layout, reports)
        empty = await asyncio.to_thread(estimate_capacity, layout, spaces_if_empty(layout, reports, layout))
        held_by = self._held_by
        if exchange.link.role in CLIENTS:  # a request from a node is not forwarded again
            held_by = await self._leader_counts()
        nodes = [
            self._node(member, placed_bytes.get(member.node, 0), held_by(member.node))
            for member in layout.members
            if member.is_node
        ]
        copies = layout.target_copies()
        most_copies = max(copies, await self._folder_copies(layout))
        usable = empty.free_bytes
        await exchange.respond(
            LayoutFound(
                layout.revision, copies, nodes, usable, stored_bytes, stale, space, most_copies, layout.placement_groups
            )
        )

    async def _shares(self, layout: Layout) -> _Shares:
        """Return the bytes that `layout` places on each node.

        The result is reused until the catalog changes, because `drain` asks every second, for hours.
        """
        basis = await asyncio.to_thread(self._catalog.applied), layout
        if self._last_shares is None or self._last_shares.basis != basis:
            estimate, stored_bytes, _exact = await self._estimate(layout, layout)
            placed_bytes = {share.node: share.before_bytes for share in estimate.shares}
            self._last_shares = _Shares(basis, placed_bytes, stored_bytes)
        return self._last_shares

    async def _folder_copies(self, layout: Layout) -> int:
        """Return the highest number of copies of a folder with files, as far as `layout` has nodes for it, or 0."""
        in_use = await asyncio.to_thread(self._catalog.copies_in_use)
        return max((layout.target_copies(copies) for path, copies in in_use.items() if path), default=0)

    async def _leader_counts(self) -> HeldBy:
        """Return a function that gives the number of chunks that a node holds, according to the leader.

        Falls back to this node's own `held_by` if the leader is unreachable.
        """
        leader = self._consensus.leader
        if leader is None or self._consensus.leads:
            return self._held_by
        try:
            response = await self._peers.call(leader, GetLayout(), timeout_s=LEADER_TIMEOUT_S)
        except DfsError:
            return self._held_by
        held = {listed.node: listed.held_chunks for listed in response.nodes}
        return lambda node: held.get(str(node), -1)

    def _node(self, member: Member, placed_bytes: int, held_chunks: int) -> LayoutNode:
        is_this_node = member.node == self._info.node
        report = self._info.reports.own if is_this_node else self._info.reports.of_peers.get(member.node)
        return LayoutNode(
            node=str(member.node),
            role=member.role,
            zone=member.zone,
            capacity=member.capacity,
            state=member.state,
            up=is_this_node or member.node in self._peers.alive(),
            chunks=report.chunks if report else -1,
            bytes=report.bytes if report else -1,
            placed_bytes=placed_bytes,
            held_chunks=held_chunks,
            name=self._info.names.label(member.node),
            away_s=member.away_ms / 1000,
            witness=member.witness,
        )

    @answers(PreviewLayout)
    async def _preview(self, exchange: Exchange, request: PreviewLayout) -> None:
        await self._consensus.catch_up()
        before = await asyncio.to_thread(self._catalog.layout)
        edits = _edits(request.changes)
        after = edited_layout(before, edits, request.copies or None)
        refusal = await self._refusal(before, after)
        if spreads_only_copy(before, after):
            after = replace(after, copies=2)
        switches_to_groups = request.placement_groups and not before.placement_groups
        if switches_to_groups:
            after = replace(after, placement_groups=True)
        estimate, _, exact = await self._estimate(before, after)
        estimate = await self._without_existing_copies(estimate)
        removed_nodes = [node for node, edit in edits.items() if edit.state == "removed"]
        losses = await self._search_losses(removed_nodes)
        at_risk_chunks = estimate.at_risk_chunks
        lost_chunks = estimate.lost_chunks
        removal_refusal = ""
        removal_refusal_kind = ""
        if len(edits) == 1 and removed_nodes:  # a preview of `dfs-core remove`
            listing = losses.listings[0] if losses.listings else None
            removal_refusal, removal_refusal_kind = await self._removal_refusal(removed_nodes[0], listing)
            if losses.search_progress and not removal_refusal:
                removal_refusal = losses.search_progress
                removal_refusal_kind = SEARCHING
            if listing is not None and not listing.items and not listing.key:
                # The estimate assumes that chunks are where they belong. The search has found copies on other nodes.
                at_risk_chunks += lost_chunks
                lost_chunks = 0
        lost_files = [item for listing in losses.listings for item in listing.items]
        has_further_pages = any(listing.key for listing in losses.listings)  # `key` begins the next page
        await exchange.respond(
            LayoutPreviewed(
                revision=before.revision,
                copies_before=before.target_copies(),
                copies_after=after.target_copies(),
                moved_chunks=estimate.moved_chunks,
                moved_bytes=estimate.moved_bytes,
                usable_before=estimate.usable_before,
                usable_after=estimate.usable_after,
                at_risk_chunks=at_risk_chunks,
                lost_chunks=lost_chunks,
                nodes=[NodeBytes(str(share.node), share.before_bytes, share.after_bytes) for share in estimate.shares],
                exact=exact,
                refused=refusal,
                storing_after=len(after.storing()),
                lost_files=lost_files[:LOST_FILES_MAX],
                more_lost=has_further_pages or len(lost_files) > LOST_FILES_MAX,
                lost_unknown=self._info.names.in_text(losses.why_unknown),
                removal_refused=removal_refusal,
                removal_refusal_kind=removal_refusal_kind,
                folder_copies=await self._folder_copies(before),
                lacking_bytes=self._lacking_for(before, estimate) if switches_to_groups else {},
            )
        )

    async def _refusal(self, before: Layout, after: Layout) -> str:
        """Return why the change to `after` must be rejected, or "" if it is acceptable."""
        reason = rejection_reason(after) or self._info.names.in_text(await self._lock_refusal(before, after))
        return reason or str(await second_node_refusal(self._context, before, after) or "")

    async def _without_existing_copies(self, estimate: Preview) -> Preview:
        """Return `estimate` without the moves to nodes that hold those chunks already."""
        moves = estimate.sampled_moves
        held = await asyncio.gather(*(self._held_on(node, list(sizes)) for node, sizes in moves.items()))
        return estimate.without(dict(zip(moves, held, strict=True)))

    async def _search_losses(self, removed_nodes: Sequence[NodeId]) -> _Losses:
        try:
            return _Losses([await self._only_on(node, LOST_FILES_MAX) for node in removed_nodes])
        except NotLeader:
            return _Losses([], "the copies are still being counted")
        except DfsError as error:
            if isinstance(error, Refused) and error.reason == SEARCHING:
                return _Losses([], error.problem, search_progress=str(error))
            return _Losses([], error.problem)

    def _lacking_for(self, layout: Layout, estimate: Preview) -> dict[str, int]:
        """Return the space that each node lacks for its new copies, if it deletes no old ones in the meantime."""
        lacking = lacking_bytes(layout, self._info.all_reports(), estimate.received_bytes())
        return {str(node): size for node, size in lacking.items()}

    async def _held_on(self, node: NodeId, addresses: Sequence[bytes]) -> list[bytes]:
        """Return those of `addresses` that `node` holds, as far as it responds."""
        held: list[bytes] = []
        with suppress(DfsError):
            if node == self._info.node:
                return [*compress(addresses, await self._held_here([*map(Address, addresses)]))]
            if node not in self._peers.alive():
                return []
            for start in range(0, len(addresses), ASK_CHUNKS_MAX):
                part = addresses[start : start + ASK_CHUNKS_MAX]
                reply = await self._peers.call(node, AskChunks(b"".join(part)), timeout_s=HOLDER_TIMEOUT_S)
                held += compress(part, reply.held)
        return held

    async def _removal_refusal(self, node: NodeId, lost: ItemsListed | None) -> tuple[str, str]:
        """Return the message and the kind of the refusal to remove `node` without force, or "" twice if there is none.

        If the files that would be `lost` are not known, only the reasons that force does not override are checked.
        """
        force = lost is None
        try:
            async with self._removal.mentioning_drain(node):
                await self._removal.check(node, force, lost)
                self._removal.check_keepers(node)  # last, because the report of a theft ignores this refusal
        except Refused as error:
            return self._info.names.in_text(str(error)), error.reason
        return "", ""

    async def _estimate(self, before: Layout, after: Layout) -> tuple[Preview, int, bool]:
        """Estimate the effect of changing the layout from `before` to `after`.

        Returns the preview, the size of one copy of all chunks, and whether all chunks were counted rather than a
        sample.
        """
        up = {self._info.node, *self._peers.alive()}
        reports = self._info.all_reports()

        def work() -> tuple[Preview, int, bool]:
            sample = self._catalog.sample(SAMPLE_CHUNKS)
            counts = self._catalog.counts()
            estimate = preview(
                before,
                after,
                sample,
                chunks=counts.chunks,
                chunk_bytes=counts.chunk_bytes,
                up=up,
                copies=self._catalog.copies_of(address for address, _ in sample),
                spaces=lambda layout: spaces_if_empty(layout, reports, before),
            )
            return estimate, counts.chunk_bytes, len(sample) >= counts.chunks

        return await asyncio.to_thread(work)

    @answers(ChangeLayout)
    async def _change(self, exchange: Exchange, request: ChangeLayout) -> None:
        await self._consensus.catch_up()
        before = await asyncio.to_thread(self._catalog.layout)
        if request.revision not in (0, before.revision):
            raise StaleLayout(
                f"the layout has changed since the preview, from revision {request.revision} to {before.revision}. "
                "Preview the change again"
            )
        edits = _edits(request.changes)
        after = edited_layout(before, edits)
        if why := await self._refusal(before, after):
            raise Refused("layout", why)
        if any(edit.state == "removed" for edit in edits.values()):
            raise InvalidInput(
                "a layout change cannot remove a node: use 'dfs-core remove', which first checks what would be lost"
            )
        if request.dry_run:
            await catch_up_or_fail(self._consensus)
            return
        if request.placement_groups and not before.placement_groups:
            await self._consensus.propose(PlaceGroups(self._token(16)))
            self._events.record("info", "layout changed: chunks are placed in groups")
        await protect_only_copy(self._context, before, after)
        for node, edit in edits.items():
            member = before.member(node)
            assert member is not None
            commands: list[AnyCommand] = [_command(self._token(16), member, edit)]
            edited = after.member(node)
            assert edited is not None
            if (edited.away_ms, edited.witness) != (member.away_ms, member.witness):
                commands.append(SetPresence(self._token(16), node.digest, edited.away_ms, edited.witness))
            for command in commands:
                outcome = await self._consensus.propose(command)
                if outcome.reason:
                    raise Refused(outcome.reason, outcome.text)
            self._events.record("info", f"layout changed: {_describe_change(member, edit)}")


def rejection_reason(after: Layout) -> str:
    """Return why the layout `after` must be rejected, or "" if it is acceptable."""
    if not after.storing():
        return "after this layout change, no node would be left to store chunks"
    return ""


def _edits(changes: Sequence[MemberChange]) -> dict[NodeId, MemberEdit]:
    """Validate the requested changes and return them by node.

    Raises InvalidInput if a node appears twice, a value is out of range, or the state cannot be set manually.
    """
    edits: dict[NodeId, MemberEdit] = {}
    for change in changes:
        node = NodeId.parse(change.node)
        if node in edits:
            raise InvalidInput(
                f"node {change.node[:12]} is named twice in this layout change; give one change for each node"
            )
        if change.state == "out":
            raise InvalidInput(
                "the state 'out' is set by the cluster itself; use 'dfs-core drain' to move chunks off a node"
            )
        if change.capacity == 0:  # in the log, 0 means unchanged
            raise InvalidInput(
                f"a node's capacity must be at least 1 byte; 'dfs-core drain {node.short}' moves all chunks off a node"
            )
        if change.away_s is not None and not 0 <= change.away_s <= AWAY_S_MAX:  # also refuses NaN
            raise InvalidInput(f"the time that a node may be offline must be at most {AWAY_S_MAX / _DAY_S:.0f} days")
        edits[node] = MemberEdit(
            change.zone,
            change.capacity,
            None if change.state is None else check_state(change.state),
            None if change.away_s is None else int(change.away_s * 1000),
            change.witness,
        )
    return edits


def _command(command_id: bytes, member: Member, edit: MemberEdit) -> SetMember:
    return SetMember(
        command_id,
        member.node.digest,
        zone=edit.zone or "",
        capacity=edit.capacity or 0,
        state=edit.state or "",
        expects=member.state if edit.state else "",
        unzoned=edit.zone == "",
    )


def _describe_change(member: Member, edit: MemberEdit) -> str:
    parts = [member.node.short]
    if edit.zone is not None:
        parts.append(f"zone {edit.zone or 'none'}")
    if edit.capacity is not None:
        parts.append(f"{edit.capacity:,} bytes")
    if edit.state is not None:
        parts.append(edit.state)
    if edit.away_ms is not None:
        parts.append(f"may be offline for {edit.away_ms / _HOUR_MS:,.0f} h" if edit.away_ms else "must stay online")
    if edit.witness is not None:
        parts.append("votes" if edit.witness else "does not vote")
    return ", ".join(parts)
