"""Space reservations: reject an upload before it sends any data if the cluster cannot hold it.

An upload reserves space before it reads its file. A stream of unknown size reserves again before each large section.
The leader grants a reservation if it fits in the free space minus what other uploads still need. Every second, each
node reports how much its uploads still need; the leader adds its own recent grants until the reports include them. A
reservation therefore needs no release: it ends when its upload ends, or when its node disconnects or restarts. A slow
upload keeps only a part of it (`reserved_source.py`).
Reservations are advisory: without one, an upload that does not fit just fails later.

Small uploads skip the request while there is plenty of free space. A node that cannot reach a leader, or whose leader
does not support reservations, uploads without one. In the second case, it first has the chunks of failed uploads
deleted if it needs their space.

Two kinds of used space can be *reclaimed*: the chunks of failed uploads, and deleted chunks that are still inside
packs. The leader waits for both before it refuses an upload. It learns all this from these fields of a `NodeReport`:

- `bytes` is the size of the node's chunks, and `dead` that of the deleted chunks in its packs.
- `coming` is what the node's uploads still need: its `reserved_bytes()`. The sum over all nodes is *outstanding*.
- `left_over` is the size of the node's failed uploads, and `left_over_on` lists the nodes that store their chunks.

Throughout, `quorum` is an upload's write quorum, and `target_copies` its target number of copies, or 0 for the
cluster's setting. The request `PromiseRoom` calls them `copies` and `wanted`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import NamedTuple

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import MakeRoom, PromiseRoom, Reservation, RoomPromised
from dfs_core.errors import (
    NO_ROOM,
    NotAllowed,
    NotEnoughCopies,
    PeerError,
    StaleLayout,
)
from dfs_core.limits import CHUNK_BYTES_MAX, FILE_BYTES_MAX, INLINE_BYTES_MAX, REPORT_LAG_S
from dfs_core.model.audit.health import space_advice
from dfs_core.model.copies.capacity import CapacityEstimate, NodeSpace, estimate_capacity, storable_bytes
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.advice import FREE_SPACE, explained
from dfs_core.problems.disk_advice import lost_disk_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.stored_content import StoredContent
from dfs_core.replication.files.writer import WriteRequest
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.space_admission import LogAdmission
from dfs_core.server.dispatch import answers
from dfs_core.server.space.cluster_space import free_spaces, spaces_if_empty
from dfs_core.server.space.reserved_source import (
    ReservedSource,
    largest_reservations,
    reported_reservations,
)
from dfs_core.transport.exchange import Exchange
from dfs_core.util.format import format_size

SMALL_UPLOAD_BYTES = CHUNK_BYTES_MAX  # up to this size, an upload contacts the leader only if space is low
POLL_INTERVAL_S = 1.0  # the same as the interval of node reports
WAIT_S = 3.0  # how long to wait before refusing an upload, in case something was just deleted
CLEANUP_WAIT_S = 8.0  # the same, while the chunks of failed uploads are being deleted or packs are compacted
WAIT_S_MAX = 40.0  # both waits begin again whenever space becomes free, but end after this time
START_WAIT_S = 5.0  # how long an upload waits for a leader and the first reports
START_POLL_S = 0.05
CHECKS_MIN = 3  # before a refusal: the first, one after space was reclaimed, and one after all nodes have reported it
REQUEST_TIMEOUT_S = 10.0
OVERHEAD_DIVISOR = 64  # 1/64 of the free space is left for padding, encryption and the log


class _Grant(NamedTuple):
    """A reservation of `size` bytes that the leader granted to `node`."""

    node: NodeId
    size: int
    uptime_s: float  # of the node, according to its latest report at the time of the grant

    def is_outdated(self, report: NodeReport | None) -> bool:
        """Return whether the node's newest `report` must include this grant, or shows that the node has restarted."""
        age_s = _uptime_s(report) - self.uptime_s
        return not 0 <= age_s < REPORT_LAG_S  # a restart resets the uptime, so that the age is negative


class _Write(NamedTuple):
    """Bytes that an upload of this node has written."""

    time: float
    size: int


class _CleanupProgress:
    """Tracks whether the nodes are still freeing space, which takes long on a slow or busy machine."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._started_at = self._last_progress_at = clock.now()
        self._smallest_sizes: dict[tuple[NodeId, str], int] = {}  # so far, by node and kind of size

    def has_stalled(self, reports: Mapping[NodeId, NodeReport], wait_s: float) -> bool:
        """Return whether no node's chunks or packs have shrunk for `wait_s`, or `WAIT_S_MAX` has passed."""
        now = self._clock.now()
        for node, report in reports.items():
            sizes = {"chunks": report.bytes, "with packs": report.bytes + max(0, report.dead)}
            for kind, size in sizes.items():
                smallest = self._smallest_sizes.setdefault((node, kind), size)
                if size < smallest:
                    self._smallest_sizes[node, kind] = size
                    self._last_progress_at = now
        return now - self._last_progress_at >= wait_s or now - self._started_at >= WAIT_S_MAX


class SpaceReservations:
    """Reserves space for this node's uploads and, while this node is the leader, grants reservations to all nodes.

    Each full node has one instance.
    """

    def __init__(
        self,
        context: FullContext,
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        stored: StoredContent,
        admission: LogAdmission,
        reclaim_space: Callable[[NodeId], Awaitable[None]],
    ) -> None:
        """`reports()` returns the newest report of each node, including this one.

        `reclaim_space(node)` deletes the chunks of this node's failed uploads, and then sends `node` a fresh report.
        """
        self._reclaim_space = reclaim_space
        self._context = context
        self._reports = reports
        self._clock = context.clock
        self.stored = stored
        self._admission = admission
        self._grants: list[_Grant] = []
        self._uploads: set[ReservedSource] = set()
        self._batch_bytes = 0  # bytes of the small files that are being uploaded in batches
        self._recent_writes: deque[_Write] = deque()
        # The bytes that small uploads may use until the next check, by write quorum, which differs between folders.
        self._small_budgets: dict[int, int] = {}
        self._checked_at: dict[int, float] = {}

    def reserved_bytes(self) -> int:
        """Return the bytes that this node's uploads have reserved and not yet written.

        Bytes written in the last second are included, because the reports of the receiving nodes may not show them yet.
        """
        while self._recent_writes and self._recent_writes[0].time < self._clock.now() - POLL_INTERVAL_S:
            self._recent_writes.popleft()
        unwritten = sum(upload.left for upload in self._uploads) + self._batch_bytes
        return unwritten + sum(write.size for write in self._recent_writes)

    def largest(self) -> list[Reservation]:
        """Return the largest reservations of this node's uploads."""
        reservations = [Reservation(upload.key, upload.left, str(self._context.node)) for upload in self._uploads]
        return largest_reservations(reservations)

    def record_written(self, size: int) -> None:
        """Record that an upload has just written `size` bytes."""
        self._recent_writes.append(_Write(self._clock.now(), size))

    # -- requesting reservations

    @contextmanager
    def for_upload(
        self, source: ByteSource, request: WriteRequest, quorum: int, target_copies: int = 0
    ) -> Iterator[ReservedSource]:
        """Wrap an upload's `source` so that space is reserved before it is read. The reservation ends with the block.

        Raises NotEnoughCopies if the log has no room for the commit.
        """
        is_inline = 0 <= request.size <= INLINE_BYTES_MAX
        if not is_inline:  # every commit is checked, but a larger file should fail before its transfer
            self._admission.check()
        upload = ReservedSource(self, self._clock, source, request, quorum, target_copies)
        self._uploads.add(upload)
        try:
            yield upload
        finally:
            self._uploads.discard(upload)

    async def reserve(self, size: int, quorum: int, target_copies: int = 0) -> None:
        """Reserve space for a whole file or batch, unless it is small and there is plenty of free space.

        Raises NotEnoughCopies if it does not fit.
        """
        if size > SMALL_UPLOAD_BYTES or not await self._take_from_small_budget(size, quorum):
            await self.request(size, quorum, least=size, target_copies=target_copies)

    @asynccontextmanager
    async def for_batch(
        self, contents: Sequence[memoryview], quorum: int, target_copies: int = 0
    ) -> AsyncIterator[None]:
        """Reserve space for a batch of small files for the duration of the block.

        Raises NotEnoughCopies if the content that the cluster does not store yet does not fit.
        """
        size = sum(map(len, contents))
        if size:
            self._admission.check()
            try:
                await self.reserve(size, quorum, target_copies)
            except NotEnoughCopies:  # try again without the chunks that the cluster already has
                new_bytes = await self.stored.new_bytes(contents, target_copies)
                if new_bytes == size:
                    raise
                size = new_bytes
                if size:
                    await self.request(size, quorum, least=size, target_copies=target_copies)
        self._batch_bytes += size
        try:
            yield
        finally:
            self._batch_bytes -= size
            self.record_written(size)

    async def request(self, size: int, quorum: int, least: int, target_copies: int = 0, key: str = "") -> int:
        """Ask the leader to reserve `size` bytes, or failing that at least `least`. Return the number of bytes granted.

        An upload that already has a reservation passes its `key`, so that a refusal does not list it as another upload.
        Returns `size` if no leader can be queried. Raises NotEnoughCopies if not even `least` bytes fit.
        """
        request = PromiseRoom(size, least, copies=quorum, wanted=target_copies, key=key)
        deadline = self._clock.now() + START_WAIT_S
        while await self._is_too_early(request) and self._clock.now() < deadline:
            await self._clock.sleep(START_POLL_S)
        leader = self._context.consensus.leader
        if leader == self._context.node:
            return await self._grant(leader, request)
        if leader is None:
            return size
        try:
            answer = await self._context.peers.call(leader, request, timeout_s=WAIT_S_MAX + REQUEST_TIMEOUT_S)
        except (PeerError, NotAllowed, StaleLayout):  # the upload itself will report any real problem
            return size
        return answer.size

    async def room(self, quorum: int, target_copies: int = 0) -> int:
        """Return how many bytes an upload could reserve, according to the reports that this node has."""
        estimate = await self._estimate_capacity(quorum, target_copies)
        return max(0, estimate.free_bytes - self._outstanding_bytes())

    async def _is_too_early(self, request: PromiseRoom) -> bool:
        """Return whether an upload should wait for the first reports or for a leader, as it must just after a start.

        Without a reservation, the upload would fail on full disks even if space could be reclaimed.
        """
        context = self._context
        nodes_without_report = context.members.layout.storing_nodes - self._reports().keys()
        if context.consensus.leader is not None:
            connected_nodes = context.peers.alive() | {context.node}
            return bool(nodes_without_report & connected_nodes)
        if nodes_without_report & self._available_nodes():
            return True
        # Only a leader reclaims space, so an upload that does not fit waits for one.
        estimate = await self._estimate_for(request)
        return estimate.free_bytes < request.least

    async def wait_for_space(self, fits: Callable[[], Awaitable[bool]]) -> None:
        """Make all nodes delete the chunks of failed uploads, until `fits()` or no more space becomes free."""
        cleanup = _CleanupProgress(self._clock)
        while not await fits():
            is_cleaning = any(report.left_over or report.dead > 0 for report in self._reports().values())
            if cleanup.has_stalled(self._reports(), CLEANUP_WAIT_S if is_cleaning else WAIT_S):
                return
            await self._reclaim_on_all_nodes()
            await self._clock.sleep(POLL_INTERVAL_S)

    async def _take_from_small_budget(self, size: int, quorum: int) -> bool:
        """Subtract `size` from the bytes that small uploads may use without a request. Return whether they sufficed.

        The budget is a quarter of the free space minus all reservations, and is renewed once per `POLL_INTERVAL_S`.
        """
        now = self._clock.now()
        if now - self._checked_at.get(quorum, -POLL_INTERVAL_S) >= POLL_INTERVAL_S:
            self._checked_at[quorum] = now
            # While failed uploads take space, plan for all copies: only a request has their chunks deleted.
            copies = self._possible_copies() if self._has_left_over() else quorum
            estimate = await self._estimate_capacity(copies)
            self._small_budgets[quorum] = estimate.free_bytes // 4 - self._outstanding_bytes()
        self._small_budgets[quorum] = self._small_budgets.get(quorum, 0) - size
        return self._small_budgets[quorum] >= 0

    # -- granting reservations, on the leader

    @answers(PromiseRoom)
    async def _handle_reservation(self, exchange: Exchange, request: PromiseRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes request reservations"
        await exchange.respond(RoomPromised(await self._grant(exchange.link.peer, request)))

    async def _grant(self, node: NodeId, request: PromiseRoom) -> int:
        """Reserve space for an upload of `node`, and return the number of bytes granted.

        While the upload does not fit, this method reclaims space and checks again. Raises NotEnoughCopies once no more
        space becomes free, or if the upload can never fit.
        """
        await self._make_room_for_all_copies(request)
        cleanup = _CleanupProgress(self._clock)
        checks = 0
        all_responded = True
        while True:
            checks += 1
            estimate = await self._estimate_for(request)
            outstanding = self._outstanding_bytes()
            granted = min(request.size, estimate.free_bytes - outstanding)
            if granted >= request.least:
                self._grants.append(_Grant(node, granted, _uptime_s(self._reports().get(node))))
                return granted
            reports = self._reports()
            reclaimable = sum(report.left_over + max(0, report.dead) for report in reports.values())
            wait_s = CLEANUP_WAIT_S if reclaimable or not all_responded else WAIT_S
            # The first reports may count bytes twice, as written and as outstanding, so always check again.
            has_waited_enough = cleanup.has_stalled(reports, wait_s) and checks >= CHECKS_MIN
            if has_waited_enough or not await self._may_fit_soon(request, in_flux=outstanding + reclaimable):
                raise self._does_not_fit(node, request, estimate, outstanding)
            if checks > 1:  # the first time, reclaim space at once
                await self._clock.sleep(POLL_INTERVAL_S)
            all_responded = await self._reclaim_on_all_nodes()  # in every round: another upload may have failed since

    async def _make_room_for_all_copies(self, request: PromiseRoom) -> None:
        """Delete the chunks of failed uploads if the upload needs their space to reach its target number of copies.

        A reservation needs room only for the write quorum, so `_grant` alone would leave those chunks in the way.
        """
        if self._has_left_over():
            layout = self._context.members.layout
            copies = self._possible_copies(request.wanted)
            free_bytes = await asyncio.to_thread(
                storable_bytes, layout, self._available_spaces(), copies, CHUNK_BYTES_MAX, request.wanted
            )
            if free_bytes - self._outstanding_bytes() < request.size:
                await self._reclaim_on_all_nodes()

    def _has_left_over(self) -> bool:
        """Return whether any node is known to store chunks of failed uploads."""
        return any(report.left_over_on for report in self._reports().values())

    def _possible_copies(self, target_copies: int = 0) -> int:
        """Return how many of `target_copies` the available nodes can store."""
        layout = self._context.members.layout.without_intermittent
        available = self._available_nodes()
        return min(layout.target_copies(target_copies), len(layout.storing_nodes.intersection(available)))

    async def _reclaim_on_all_nodes(self) -> bool:
        """Make all reachable full nodes delete the chunks of their failed uploads and send a fresh report.

        A fresh report shows how much space a node really needs, so the earlier grants to that node are dropped. Returns
        False if a node did not respond. Its grants then still count, although they may be unused.
        """
        peers = self._context.peers
        this_node = self._context.node
        full_peers = [node for node in peers.alive() if self._context.members.layout.has_role(node, "full")]
        calls = (peers.call(node, MakeRoom(), timeout_s=REQUEST_TIMEOUT_S / 4) for node in full_peers)
        results = await asyncio.gather(self._reclaim_space(this_node), *calls, return_exceptions=True)
        nodes = [this_node, *full_peers]
        responded = {node for node, result in zip(nodes, results, strict=True) if not isinstance(result, BaseException)}
        self._grants = [grant for grant in self._grants if grant.node not in responded]
        return len(responded) == len(nodes)

    async def _may_fit_soon(self, request: PromiseRoom, in_flux: int) -> bool:
        """Return whether the upload in `request` might fit once space is freed, so that waiting is worthwhile.

        It might if it would fit into the empty cluster. That capacity is computed from the reports, as free space plus
        stored chunks. Data that is being written or deleted may count as neither, so its size, `in_flux`, is added.
        """
        layout = self._context.members.layout
        reports = self._reports()
        empty_spaces = spaces_if_empty(layout, reports, layout)
        if_empty = await asyncio.to_thread(estimate_capacity, layout, empty_spaces, request.copies, request.wanted)
        return request.least <= if_empty.free_bytes + in_flux

    def _outstanding_bytes(self) -> int:
        """Return the bytes that the uploads in progress on all nodes still need, and drop the grants that are over."""
        reports = self._reports()
        available = self._available_nodes()
        self._grants = [
            grant
            for grant in self._grants
            if grant.node in available and not grant.is_outdated(reports.get(grant.node))
        ]
        total = 0
        for node in available:
            reported = reports[node].coming if node in reports else 0
            granted = sum(grant.size for grant in self._grants if grant.node == node)
            total += max(reported, granted)  # the report may already include the grants
        return total

    def _available_nodes(self) -> frozenset[NodeId]:
        """Return the nodes that are connected or are expected to reconnect shortly, including this one."""
        return self._context.peers.alive() | self._context.peers.returning() | {self._context.node}

    def _available_spaces(self) -> dict[NodeId, NodeSpace]:
        spaces = free_spaces(self._context.members.layout, self._reports())
        available = self._available_nodes()
        return {node: space for node, space in spaces.items() if node in available}

    async def _estimate_for(self, request: PromiseRoom) -> CapacityEstimate:
        return await self._estimate_capacity(copies=request.copies, target_copies=request.wanted)

    async def _estimate_capacity(self, copies: int, target_copies: int = 0) -> CapacityEstimate:
        """Estimate how many more bytes the available nodes can store with at least `copies` copies."""
        layout = self._context.members.layout
        available = self._available_nodes()
        storing = layout.without_intermittent.storing()
        available_members = [member for member in storing if member.node in available]
        if len(available_members) < min(copies, len(storing)):
            # Too few nodes are reachable. The upload reports that itself, so no lack of space must refuse it first.
            return CapacityEstimate(FILE_BYTES_MAX, frozenset(), 0)
        estimate = await asyncio.to_thread(estimate_capacity, layout, self._available_spaces(), copies, target_copies)
        return estimate._replace(free_bytes=estimate.free_bytes - estimate.free_bytes // OVERHEAD_DIVISOR)

    # -- wording a refusal

    def _does_not_fit(
        self, node: NodeId, request: PromiseRoom, estimate: CapacityEstimate, outstanding: int
    ) -> NotEnoughCopies:
        """Build the error that refuses an upload of `node`. Other uploads still need `outstanding` bytes."""
        layout = self._context.members.layout
        nodes_without_room = sorted(estimate.full)
        target_copies = layout.target_copies(request.wanted)
        even_with = f", even with {request.copies} of {target_copies} copies" if request.copies < target_copies else ""
        if request.least < request.size:  # a stream of unknown size
            problem = f"the rest of the upload does not fit{even_with}: {_names(nodes_without_room)} would be full"
        else:
            missing = request.least - max(0, estimate.free_bytes - outstanding)
            problem = f"{format_size(request.least)} do not fit{even_with}: "
            problem += f"{_names(nodes_without_room)} would be full, {format_size(missing)} more are needed"
        size_text, keys_text = self._other_uploads_text(node, request, outstanding)
        problem += size_text
        reasons = dict.fromkeys(map(str, nodes_without_room), NO_ROOM)
        error = NotEnoughCopies(request.copies, 0, reasons, layout.node_count)
        return error.reword(explained(problem + keys_text, *self._advice(nodes_without_room), public_problem=problem))

    def _advice(self, nodes_without_room: list[NodeId]) -> list[str]:
        """Return the steps that make room: start the unreachable holders, replace lost disks, and free or add space."""
        layout = self._context.members.layout
        reports = self._reports()
        unreachable = sorted(layout.possible_holders - self._available_nodes())
        to_start = [node for node in unreachable if not _is_draining(layout.member(node))]
        without_disks = [node for node in nodes_without_room if node in reports and are_all_lost(reports[node].disks)]
        with_disks = [node for node in nodes_without_room if node not in without_disks]
        space_steps = [
            *(lost_disk_advice(reports[node].disks[0], where=f" on {node.short}") for node in without_disks),
            *space_advice(with_disks, crowded_nodes(reports)),
        ]
        return [*self._context.peers.absence(to_start).steps(named=True), *(space_steps or [FREE_SPACE()])]

    def _other_uploads_text(self, node: NodeId, request: PromiseRoom, outstanding: int) -> tuple[str, str]:
        """Return two parts of a refusal: the size of the other uploads, and their keys. A part is "" if unknown."""
        if not outstanding:
            return "", ""
        reported = reported_reservations(self._reports(), self._available_nodes())
        others = [each for each in reported if (each.node, each.key) != (str(node), request.key)]
        if request.key:  # `outstanding` includes what this upload has reserved and written
            outstanding = sum(each.bytes for each in others)
        if not outstanding:
            return "", ""
        names = (f"{each.key!r} on {NodeId.parse(each.node).short}: {format_size(each.bytes)}" for each in others)
        keys_text = f" (the largest: {', '.join(names)})" if others else ""
        return f", and other uploads need {format_size(outstanding)}", keys_text


def _uptime_s(report: NodeReport | None) -> float:
    """Return how long a node had been running when it sent `report`, or 0 if there is no report."""
    return report.started_s if report is not None else 0.0


def _is_draining(member: Member | None) -> bool:
    return member is not None and member.state == "draining"


def _names(nodes: list[NodeId]) -> str:
    return some_names(node.short for node in nodes) or "all nodes"
