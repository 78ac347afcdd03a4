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
    LARGEST_RESERVATIONS,
    NO_ROOM,
    NotAllowed,
    NotEnoughCopies,
    PeerError,
    PeerTooOld,
    StaleLayout,
)
from dfs_core.limits import CHUNK_BYTES_MAX, FILE_BYTES_MAX, INLINE_BYTES_MAX, REPORT_LAG_S
from dfs_core.model.audit.health import space_advice
from dfs_core.model.copies.capacity import CapacityEstimate, NodeSpace, estimate_capacity, storable_bytes
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.problems.advice import FREE_SPACE, START, explained
from dfs_core.problems.disk_advice import lost_disk_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.stored_content import StoredContent
from dfs_core.replication.files.writer import UploadRequest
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
START_WAIT_S, START_POLL_S = 5.0, 0.05  # how long an upload waits for a leader and the first reports
RECHECKS_MIN = 2  # before refusing: one after those chunks are deleted, one after all nodes have reported that
REQUEST_TIMEOUT_S = 10.0
OVERHEAD_DIVISOR = 64  # 1/64 of the free space is left for padding, encryption and the log


class _Grant(NamedTuple):
    """A reservation of `size` bytes that the leader granted to `node`.

    `at` is the timestamp of that node's latest report at the time of the grant.
    """

    node: NodeId
    size: int
    at: float


class _CleanupProgress:
    """Tracks whether the nodes are still freeing space, which takes long on a slow or busy machine."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._begun = self._progressed = clock.now()
        self._least: dict[tuple[NodeId, str], int] = {}

    def has_stalled(self, reports: Mapping[NodeId, NodeReport], wait_s: float) -> bool:
        """Return whether no node's chunks or packs have shrunk for `wait_s`, or `WAIT_S_MAX` has passed."""
        now = self._clock.now()
        for node, report in reports.items():
            for name, size in (("chunks", report.bytes), ("with packs", report.bytes + max(0, report.dead))):
                if size < self._least.setdefault((node, name), size):
                    self._least[node, name], self._progressed = size, now
        return now - self._progressed >= wait_s or now - self._begun >= WAIT_S_MAX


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
        left_over: Callable[[], int],
    ) -> None:
        """`reports()` returns the newest report of each node, including this one.

        `reclaim_space(node)` deletes the chunks of this node's failed uploads, and then sends `node` a fresh report.
        `left_over()` returns the current size of those chunks.
        """
        self._reclaim_space, self._left_over = reclaim_space, left_over
        self._context, self._reports, self._clock = context, reports, context.clock
        self.stored, self._admission = stored, admission
        self._grants: list[_Grant] = []
        self._uploads: set[ReservedSource] = set()
        self._batch_bytes = 0  # bytes of the small files that are being uploaded in batches
        self._written: deque[tuple[float, int]] = deque()
        # The bytes that small uploads may use until the next check, by write quorum, which differs between folders.
        self._small_budgets: dict[int, int] = {}
        self._checked_at: dict[int, float] = {}

    def reserved_bytes(self) -> int:
        """Return the bytes that this node's uploads have reserved and not yet written.

        Bytes written in the last second are included, because the reports of the receiving nodes may not show them yet.
        """
        while self._written and self._written[0][0] < self._clock.now() - POLL_INTERVAL_S:
            self._written.popleft()
        return sum(upload.left for upload in self._uploads) + self._batch_bytes + sum(size for _, size in self._written)

    def largest(self) -> list[Reservation]:
        """Return the largest reservations of this node's uploads."""
        found = [Reservation(upload.key, upload.left, str(self._context.node)) for upload in self._uploads]
        return largest_reservations(found)

    def record_written(self, size: int) -> None:
        """Record that an upload has just written `size` bytes."""
        self._written.append((self._clock.now(), size))

    # -- requesting reservations

    @contextmanager
    def for_upload(
        self, source: ByteSource, request: UploadRequest, copies: int, wanted: int = 0
    ) -> Iterator[ReservedSource]:
        """Wrap an upload's `source` so that space is reserved before it is read. The reservation ends with the block.

        `copies` is the upload's write quorum, and `wanted` its target number of copies (0 means the cluster's setting).
        Raises NotEnoughCopies if the log has no room for the commit.
        """
        if not 0 <= request.size <= INLINE_BYTES_MAX:  # the commit is checked in any case, but only after the transfer
            self._admission.check()
        upload = ReservedSource(self, self._clock, source, request, copies, wanted)
        self._uploads.add(upload)
        try:
            yield upload
        finally:
            self._uploads.discard(upload)

    async def reserve(self, size: int, copies: int, wanted: int = 0) -> None:
        """Reserve space for a whole file or batch, unless it is small and there is plenty of free space.

        Raises NotEnoughCopies if it does not fit.
        """
        if size > SMALL_UPLOAD_BYTES or not await self._is_plenty(size, copies):
            await self.request(size, copies, size, wanted)

    @asynccontextmanager
    async def for_batch(self, contents: Sequence[memoryview], copies: int, wanted: int = 0) -> AsyncIterator[None]:
        """Reserve space for a batch of small files for the duration of the block.

        Raises NotEnoughCopies if the content that the cluster does not store yet does not fit.
        """
        if size := sum(map(len, contents)):
            self._admission.check()
            try:
                await self.reserve(size, copies, wanted)
            except NotEnoughCopies:
                whole, size = size, await self.stored.new_bytes(contents, wanted)
                if size == whole:
                    raise
                if size:
                    await self.request(size, copies, size, wanted)
        self._batch_bytes += size
        try:
            yield
        finally:
            self._batch_bytes -= size
            self.record_written(size)

    async def request(self, size: int, copies: int, least: int, wanted: int = 0, key: str = "") -> int:
        """Ask the leader to reserve `size` bytes, or failing that at least `least`. Return the number of bytes granted.

        `key` is as in `PromiseRoom`. Returns `size` if no leader can be queried. Raises NotEnoughCopies if not even
        `least` bytes fit.
        """
        request, deadline = PromiseRoom(size, least, copies, wanted, key), self._clock.now() + START_WAIT_S
        while await self._is_too_early(request) and self._clock.now() < deadline:
            await self._clock.sleep(START_POLL_S)
        leader = self._context.consensus.leader
        if leader == self._context.node:
            return await self._grant(leader, request)
        if leader is None:
            return size
        try:
            answer = await self._context.peers.call(leader, request, timeout_s=WAIT_S_MAX + REQUEST_TIMEOUT_S)
        except PeerTooOld:
            await self._reclaim_if_needed(request)
            return size
        except (PeerError, NotAllowed, StaleLayout):  # the upload itself will report any real problem
            return size
        assert isinstance(answer, RoomPromised)
        return answer.size

    async def room(self, copies: int, wanted: int = 0) -> int:
        """Return how many bytes an upload could reserve, according to the reports that this node has."""
        return max(0, (await self._estimate_capacity(copies, wanted)).stored_bytes - self._needed())

    async def _is_too_early(self, request: PromiseRoom) -> bool:
        """Return whether an upload should wait for the first reports or for a leader, as it must just after a start.

        Without a reservation it would fail on full disks, even if the space of failed uploads could be reclaimed.
        """
        context = self._context
        unreported = context.members.layout.storing_nodes - self._reports().keys()
        if context.consensus.leader is not None:
            return bool(unreported & (context.peers.alive() | {context.node}))
        if unreported & self._available_nodes():
            return True
        return (await self._estimate_capacity(request.copies, request.wanted)).stored_bytes < request.least

    async def _reclaim_if_needed(self, request: PromiseRoom) -> None:
        """Make all nodes delete the chunks of failed uploads if the upload in `request` needs their space.

        This is normally the leader's job, but a leader that runs an older release does not do it.
        """
        cleanup = _CleanupProgress(self._clock)
        while not cleanup.has_stalled(self._reports(), CLEANUP_WAIT_S):
            others = (report for node, report in self._reports().items() if node != self._context.node)
            left_over = self._left_over() + sum(report.left_over for report in others)
            if not left_over:
                return
            estimate = await self._estimate_capacity(request.copies, request.wanted)
            # The newest reports of the holders may not count those chunks as used space yet.
            if estimate.stored_bytes - self._needed() - left_over >= request.size:
                return
            await self._reclaim_on_all_nodes()
            await self._clock.sleep(POLL_INTERVAL_S)

    async def wait_for_space(self, fits: Callable[[], Awaitable[bool]]) -> None:
        """Make all nodes delete the chunks of failed uploads, until `fits()` or no more space becomes free."""
        cleanup = _CleanupProgress(self._clock)
        while not await fits():
            is_cleaning = any(report.left_over or report.dead > 0 for report in self._reports().values())
            if cleanup.has_stalled(self._reports(), CLEANUP_WAIT_S if is_cleaning else WAIT_S):
                return
            await self._reclaim_on_all_nodes()
            await self._clock.sleep(POLL_INTERVAL_S)

    async def _is_plenty(self, size: int, copies: int) -> bool:
        now = self._clock.now()
        if now - self._checked_at.get(copies, -POLL_INTERVAL_S) >= POLL_INTERVAL_S:
            self._checked_at[copies] = now
            estimate = await self._estimate_capacity(self._all_copies() if self._has_left_over() else copies)
            self._small_budgets[copies] = estimate.stored_bytes // 4 - self._needed()
        self._small_budgets[copies] = self._small_budgets.get(copies, 0) - size
        return self._small_budgets[copies] >= 0

    # -- granting reservations, on the leader

    @answers(PromiseRoom)
    async def _handle_reservation(self, exchange: Exchange, request: PromiseRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes request reservations"
        await exchange.respond(RoomPromised(await self._grant(exchange.link.peer, request)))

    async def _grant(self, node: NodeId, request: PromiseRoom) -> int:
        await self._make_room_for_all_copies(request)
        cleanup, checks, all_responded = _CleanupProgress(self._clock), 0, True
        while True:
            checks += 1
            estimate = await self._estimate_capacity(request.copies, request.wanted)
            needed = self._needed()
            granted = min(request.size, estimate.stored_bytes - needed)
            if granted >= request.least:
                self._grants.append(_Grant(node, granted, _time_of(self._reports().get(node))))
                return granted
            reports = self._reports()
            reclaimable = sum(report.left_over + max(0, report.dead) for report in reports.values())
            in_flux = needed + reclaimable  # data that is being written or deleted counts as neither free nor stored
            is_cleaning = reclaimable or not all_responded
            # The first reports may count bytes twice, so always check again.
            is_late = cleanup.has_stalled(reports, CLEANUP_WAIT_S if is_cleaning else WAIT_S) and checks > RECHECKS_MIN
            if is_late or not await self._may_fit_soon(request, in_flux):
                raise self._does_not_fit(node, request, estimate, needed)
            if checks >= RECHECKS_MIN:
                await self._clock.sleep(POLL_INTERVAL_S)
            all_responded = await self._reclaim_on_all_nodes()  # in every round: another upload may have failed since

    async def _make_room_for_all_copies(self, request: PromiseRoom) -> None:
        """Delete the chunks of failed uploads if they are in the way of any copy, since they count as free space.

        A reservation needs room only for the write quorum, so it would be granted without that.
        """
        if self._has_left_over():
            layout, copies = self._context.members.layout, self._all_copies(request.wanted)
            free_bytes = await asyncio.to_thread(
                storable_bytes, layout, self._available_spaces(), copies, CHUNK_BYTES_MAX, request.wanted
            )
            if free_bytes - self._needed() < request.size:
                await self._reclaim_on_all_nodes()

    def _has_left_over(self) -> bool:
        return any(report.left_over_on for report in self._reports().values())

    def _all_copies(self, wanted: int = 0) -> int:
        """Return how many of `wanted` copies the available nodes can make."""
        layout, available = self._context.members.layout.without_intermittent, self._available_nodes()
        return min(layout.target_copies(wanted), len(layout.storing_nodes.intersection(available)))

    async def _reclaim_on_all_nodes(self) -> bool:
        """Make all reachable full nodes delete the chunks of their failed uploads and send a fresh report.

        A fresh report shows how much space a node really needs, so the earlier grants to that node are dropped. Returns
        False if a node did not respond. Its grants then still count, although they may be unused.
        """
        peers, here = self._context.peers, self._context.node
        asked = [node for node in peers.alive() if self._context.members.layout.has_role(node, "full")]
        able = [node for node in asked if peers.supports(node, MakeRoom)]
        calls = (peers.call(node, MakeRoom(), timeout_s=REQUEST_TIMEOUT_S / 4) for node in able)
        answers = await asyncio.gather(self._reclaim_space(here), *calls, return_exceptions=True)
        responded = {
            node for node, answer in zip((here, *able), answers, strict=True) if not isinstance(answer, BaseException)
        }
        self._grants = [each for each in self._grants if each.node not in responded]
        return len(responded) == len(able) + 1

    async def _may_fit_soon(self, request: PromiseRoom, in_flux: int) -> bool:
        """Return whether the upload in `request` might fit once space is freed, so that waiting is worthwhile.

        It might if it is no larger than the capacity of the empty cluster plus `in_flux`, the bytes that are currently
        being written or deleted.
        """
        layout, reports = self._context.members.layout, self._reports()
        whole = await asyncio.to_thread(
            estimate_capacity, layout, spaces_if_empty(layout, reports, layout), request.copies, request.wanted
        )
        return request.least <= whole.stored_bytes + in_flux

    def _needed(self) -> int:
        """Return the bytes that the uploads in progress on all nodes still need."""
        reports, available = self._reports(), self._available_nodes()
        self._grants = [
            each
            for each in self._grants
            if each.node in available and 0 <= _time_of(reports.get(each.node)) - each.at < REPORT_LAG_S
        ]
        return sum(
            max(
                reports[node].coming if node in reports else 0,
                sum(each.size for each in self._grants if each.node == node),
            )
            for node in available
        )

    def _available_nodes(self) -> frozenset[NodeId]:
        """Return the nodes that are connected or are expected to reconnect shortly, including this one."""
        return self._context.peers.alive() | self._context.peers.returning() | {self._context.node}

    def _available_spaces(self) -> dict[NodeId, NodeSpace]:
        spaces, available = free_spaces(self._context.members.layout, self._reports()), self._available_nodes()
        return {node: space for node, space in spaces.items() if node in available}

    async def _estimate_capacity(self, copies: int, wanted: int = 0) -> CapacityEstimate:
        layout, available = self._context.members.layout, self._available_nodes()
        storing = layout.without_intermittent.storing()
        if sum(each.node in available for each in storing) < min(copies, len(storing)):
            # Too few nodes are reachable, and the upload will report that itself.
            return CapacityEstimate(FILE_BYTES_MAX, frozenset(), 0)
        estimate = await asyncio.to_thread(estimate_capacity, layout, self._available_spaces(), copies, wanted)
        return estimate._replace(stored_bytes=estimate.stored_bytes - estimate.stored_bytes // OVERHEAD_DIVISOR)

    def _does_not_fit(
        self, node: NodeId, request: PromiseRoom, estimate: CapacityEstimate, needed: int
    ) -> NotEnoughCopies:
        missing = request.least - max(0, estimate.stored_bytes - needed)
        full, available, layout = sorted(estimate.full), self._available_nodes(), self._context.members.layout
        wanted = layout.target_copies(request.wanted)
        even = f", even with {request.copies} of {wanted} copies" if request.copies < wanted else ""
        if request.least < request.size:  # a stream of unknown size
            problem = f"the rest of the upload does not fit{even}: {_names(full)} would be full"
        else:
            problem = f"{format_size(request.least)} do not fit{even}: {_names(full)} would be full, "
            problem += f"{format_size(missing)} more are needed"
        others, keys = self._other_uploads_text(node, request, needed) if needed else ("", "")
        unreachable = [
            each for each in sorted(layout.possible_holders - available) if not _is_draining(layout.member(each))
        ]
        error = NotEnoughCopies(request.copies, 0, dict.fromkeys(map(str, full), NO_ROOM), layout.node_count)
        reports = self._reports()
        diskless = {each: reports[each] for each in full if each in reports and are_all_lost(reports[each].disks)}
        for_space = [
            *(lost_disk_advice(each.disks[0], where=f" on {node.short}") for node, each in diskless.items()),
            *space_advice([each for each in full if each not in diskless], crowded_nodes(reports)),
        ] or [FREE_SPACE()]
        steps = (START(it=_names(unreachable)) if unreachable else "", *for_space)
        return error.reword(explained(problem + others + keys, *steps, public_problem=problem + others))

    def _other_uploads_text(self, node: NodeId, request: PromiseRoom, needed: int) -> tuple[str, str]:
        """Return the parts of a refusal that give the size and the keys of other uploads, or "" if none is known."""
        reported = reported_reservations(self._reports(), self._available_nodes())
        largest = [each for each in reported if (each.node, each.key) != (str(node), request.key)]
        if request.key:  # `needed` includes what this upload has reserved and written
            needed = sum(each.bytes for each in largest)
        names = (f"{each.key!r} on {NodeId.parse(each.node).short}: {format_size(each.bytes)}" for each in largest)
        named = f"{LARGEST_RESERVATIONS}{', '.join(names)})" if largest else ""
        return (f", and other uploads need {format_size(needed)}", named) if needed else ("", "")


def _time_of(report: NodeReport | None) -> float:
    """Return the timestamp of a report, which is its node's uptime in seconds, or 0 if there is no report."""
    return report.started_s if report is not None else 0.0


def _is_draining(member: Member | None) -> bool:
    return member is not None and member.state == "draining"


def _names(nodes: list[NodeId]) -> str:
    return some_names(node.short for node in nodes) or "all nodes"
